//! Keys that make no difference to this broker.

use super::{Rule, Table};

pub(super) const RULES: Table = &[
    (
        "log.dir log.*.rotation.* log.file.formatter log.exchange.formatter log.syslog.** \
         log.journald.fields",
        Rule::Irrelevant("no log file or other log output exists"),
    ),
    (
        "log.console.stdio log.console.use_colors log.console.color_esc_seqs.* \
         log.summarize_process_state log.error_logger_format_depth \
         log.*.formatter.time_format log.*.formatter.level_format \
         log.*.formatter.single_line log.*.formatter.plaintext.format \
         log.*.formatter.json.field_map log.*.formatter.json.verbosity_map",
        Rule::Irrelevant("the layout of log lines is fixed"),
    ),
    (
        "num_acceptors.tcp num_acceptors.ssl tcp_listen_options tcp_listen_options.backlog \
         tcp_listen_options.nodelay tcp_listen_options.keepalive tcp_listen_options.buffer \
         tcp_listen_options.sndbuf tcp_listen_options.recbuf \
         tcp_listen_options.exit_on_close tcp_listen_options.linger.on \
         tcp_listen_options.linger.timeout tcp_listen_options.send_timeout \
         tcp_listen_options.send_timeout_close tcp_listen_options.delay_send \
         tcp_listen_options.high_watermark tcp_listen_options.low_watermark \
         tcp_listen_options.high_msgq_watermark tcp_listen_options.low_msgq_watermark",
        Rule::Irrelevant("the broker chooses its own socket options"),
    ),
    (
        "management.tcp.compress management.tcp.idle_timeout \
         management.tcp.inactivity_timeout management.tcp.request_timeout \
         management.tcp.shutdown_timeout management.tcp.max_keepalive \
         management.ssl.compress management.ssl.idle_timeout \
         management.ssl.inactivity_timeout management.ssl.request_timeout \
         management.ssl.shutdown_timeout management.ssl.max_keepalive \
         management.listener.server.compress management.listener.server.idle_timeout \
         management.listener.server.inactivity_timeout \
         management.listener.server.request_timeout \
         management.listener.server.shutdown_timeout \
         management.listener.server.max_keepalive prometheus.tcp.compress \
         prometheus.tcp.idle_timeout prometheus.tcp.inactivity_timeout \
         prometheus.tcp.request_timeout prometheus.tcp.shutdown_timeout \
         prometheus.tcp.max_keepalive management.ssl.backlog",
        Rule::Irrelevant("the HTTP server chooses its own timeouts and compression"),
    ),
    (
        "collect_statistics collect_statistics_interval management.rates_mode \
         management.sample_retention_policies.*.* management.disable_stats \
         management.enable_queue_totals management.db_cache_multiplier \
         management_agent.disable_metrics_collector",
        Rule::Irrelevant("statistics are always collected, at a fixed interval"),
    ),
    (
        "hipe_compile erlang.K background_gc_enabled background_gc_target_interval \
         socket_writer.gc_threshold delegate_count default_worker_pool_size \
         vhost_restart_strategy sysmon_handler.**",
        Rule::Irrelevant("there is no Erlang runtime"),
    ),
    (
        "net_ticktime cluster_keepalive_interval distribution.listener.interface \
         distribution.listener.port_range.min distribution.listener.port_range.max",
        Rule::Irrelevant("there is no Erlang distribution; nodes connect to `listeners.cluster`"),
    ),
    (
        "mnesia_table_loading_retry_timeout mnesia_table_loading_retry_limit \
         metadata_store.khepri.default_timeout",
        Rule::Irrelevant("metadata is replicated with Raft, so only a majority can change it"),
    ),
    (
        "vm_memory_high_watermark_paging_ratio vm_memory_calculation_strategy \
         memory_monitor_interval",
        Rule::Irrelevant("the broker has its own memory accounting"),
    ),
    (
        "queue_index_embed_msgs_below classic_queue.default_version \
         message_store_shutdown_timeout mirroring_sync_batch_size \
         mirroring_sync_max_throughput raft.segment_max_entries raft.wal_max_size_bytes \
         raft.wal_max_entries raft.wal_hibernate_after raft.wal_max_batch_size \
         raft.snapshot_chunk_size raft.adaptive_failure_detector.poll_interval \
         quorum_queue.compute_checksums quorum_queue.commands_soft_limit",
        Rule::Irrelevant("it tunes RabbitMQ's storage; see the `storage` section of broker.yaml"),
    ),
    (
        "quorum_queue.continuous_membership_reconciliation.enabled \
         quorum_queue.continuous_membership_reconciliation.auto_remove \
         quorum_queue.continuous_membership_reconciliation.interval \
         quorum_queue.continuous_membership_reconciliation.trigger_interval \
         quorum_queue.continuous_membership_reconciliation.target_group_size",
        Rule::Irrelevant("replica groups follow `cluster.group_size`"),
    ),
    (
        "definitions.hashing.algorithm",
        Rule::Irrelevant("changes are detected with SHA-256"),
    ),
    (
        "ssl_allow_poodle_attack",
        Rule::Irrelevant("SSL 3 is never used"),
    ),
];
