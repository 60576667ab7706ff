//! The arguments and description of every command, grouped by topic.

/// A command's name, arguments and description.
pub(super) type HelpEntry = (&'static str, &'static str, &'static str);

/// Every command, by topic.
pub(super) const TOPICS: &[(&str, &[HelpEntry])] = &[
    (
        "Queues and other objects",
        &[
            (
                "list_queues",
                "[-p VHOST] [--online|--offline] [--local] [COLUMN...]",
                "List queues.",
            ),
            (
                "list_unresponsive_queues",
                "[-p VHOST] [--local] [COLUMN...]",
                "List queues that are down or have crashed.",
            ),
            (
                "list_exchanges",
                "[-p VHOST] [COLUMN...]",
                "List exchanges.",
            ),
            ("list_bindings", "[-p VHOST] [COLUMN...]", "List bindings."),
            (
                "list_consumers",
                "[-p VHOST] [COLUMN...]",
                "List consumers.",
            ),
            (
                "delete_queue",
                "[-p VHOST] [--if-empty] [--if-unused] QUEUE",
                "Delete a queue.",
            ),
            (
                "purge_queue",
                "[-p VHOST] QUEUE",
                "Remove all ready messages from a queue.",
            ),
            (
                "export_definitions",
                "[-p VHOST] [--format json] [FILE]",
                "Export definitions to a file or standard output.",
            ),
            (
                "import_definitions",
                "[-p VHOST] [--format json] [FILE]",
                "Import definitions from a file or standard input.",
            ),
        ],
    ),
    (
        "Connections",
        &[
            ("list_connections", "[COLUMN...]", "List connections."),
            ("list_channels", "[COLUMN...]", "List channels."),
            (
                "close_connection",
                "CONNECTION [REASON]",
                "Close a connection.",
            ),
            (
                "close_all_connections",
                "[-p VHOST|--global] [--limit N] [--per-connection-delay MS] [REASON]",
                "Close all connections, or those of one virtual host or node (--global).",
            ),
            (
                "close_all_user_connections",
                "USER [REASON]",
                "Close all connections of a user.",
            ),
        ],
    ),
    (
        "Quorum queues",
        &[
            (
                "quorum_status",
                "[-p VHOST] QUEUE",
                "Show the Raft state of a quorum queue's replicas.",
            ),
            (
                "add_member",
                "[-p VHOST] QUEUE NODE",
                "Add a replica of a quorum queue on a node.",
            ),
            (
                "delete_member",
                "[-p VHOST] QUEUE NODE",
                "Remove a quorum queue's replica from a node.",
            ),
            (
                "transfer_leadership",
                "[-p VHOST] QUEUE NODE",
                "Move a quorum queue's leader to a node.",
            ),
            (
                "grow",
                "NODE all|even [--errors-only]",
                "Add replicas on a node, for all quorum queues or those with an even replica \
                 count.",
            ),
            (
                "shrink",
                "NODE [--errors-only]",
                "Remove all quorum queue replicas from a node.",
            ),
            (
                "rebalance",
                "[all|quorum|stream]",
                "Spread queue leaders evenly across the nodes.",
            ),
        ],
    ),
    (
        "Users and permissions",
        &[
            (
                "add_user",
                "USER [PASSWORD] [--pre-hashed-password]",
                "Create a user. The password defaults to standard input.",
            ),
            ("delete_user", "USER", "Delete a user."),
            (
                "change_password",
                "USER [PASSWORD]",
                "Change a user's password. The password defaults to standard input.",
            ),
            (
                "clear_password",
                "USER",
                "Remove a user's password, which disables password login.",
            ),
            ("set_user_tags", "USER [TAG...]", "Replace a user's tags."),
            (
                "authenticate_user",
                "USER [PASSWORD]",
                "Check a user's password. The password defaults to standard input.",
            ),
            (
                "clear_auth_backend_cache",
                "",
                "Forget the cached answers of the LDAP and HTTP back ends on all nodes.",
            ),
            ("hash_password", "PASSWORD", "Print the hash of a password."),
            ("list_users", "", "List users and their tags."),
            (
                "set_permissions",
                "[-p VHOST] USER CONFIGURE WRITE READ",
                "Set a user's permissions, as three regular expressions.",
            ),
            (
                "clear_permissions",
                "[-p VHOST] USER",
                "Revoke a user's permissions in a virtual host.",
            ),
            (
                "list_permissions",
                "[-p VHOST]",
                "List the permissions in a virtual host.",
            ),
            (
                "list_user_permissions",
                "USER",
                "List a user's permissions.",
            ),
            (
                "set_topic_permissions",
                "[-p VHOST] USER EXCHANGE WRITE READ",
                "Set a user's topic permissions for an exchange.",
            ),
            (
                "clear_topic_permissions",
                "[-p VHOST] USER [EXCHANGE]",
                "Clear a user's topic permissions.",
            ),
            (
                "list_topic_permissions",
                "[-p VHOST]",
                "List the topic permissions in a virtual host.",
            ),
            (
                "list_user_topic_permissions",
                "USER",
                "List a user's topic permissions.",
            ),
            ("set_user_limits", "USER JSON", "Set a user's limits."),
            (
                "clear_user_limits",
                "USER LIMIT|all",
                "Clear one or all of a user's limits.",
            ),
            (
                "list_user_limits",
                "[--user USER|--global]",
                "List the limits of one user or all users.",
            ),
        ],
    ),
    (
        "Virtual hosts",
        &[
            (
                "add_vhost",
                "VHOST [--description TEXT] [--tags TAGS] [--default-queue-type TYPE]",
                "Create a virtual host.",
            ),
            (
                "delete_vhost",
                "VHOST",
                "Delete a virtual host and everything in it.",
            ),
            ("list_vhosts", "[COLUMN...]", "List virtual hosts."),
            (
                "update_vhost_metadata",
                "VHOST [--description TEXT] [--tags TAGS] [--default-queue-type TYPE]",
                "Update a virtual host's metadata.",
            ),
            (
                "set_vhost_tags",
                "VHOST [TAG...]",
                "Replace a virtual host's tags.",
            ),
            (
                "enable_vhost_deletion_protection",
                "VHOST",
                "Protect a virtual host from deletion.",
            ),
            (
                "disable_vhost_deletion_protection",
                "VHOST",
                "Allow a virtual host to be deleted.",
            ),
            (
                "restart_vhost",
                "[-p VHOST]",
                "Check that a virtual host exists; nothing is restarted.",
            ),
            ("trace_on", "[-p VHOST]", "Enable the firehose tracer."),
            ("trace_off", "[-p VHOST]", "Disable the firehose tracer."),
            (
                "set_vhost_limits",
                "[-p VHOST] JSON",
                "Set a virtual host's limits.",
            ),
            (
                "clear_vhost_limits",
                "[-p VHOST]",
                "Clear a virtual host's limits.",
            ),
            (
                "list_vhost_limits",
                "[-p VHOST|--global]",
                "List the limits of one virtual host or all of them.",
            ),
        ],
    ),
    (
        "Policies and parameters",
        &[
            (
                "set_policy",
                "[-p VHOST] [--priority N] [--apply-to KIND] NAME PATTERN JSON",
                "Create or update a policy.",
            ),
            ("clear_policy", "[-p VHOST] NAME", "Delete a policy."),
            ("list_policies", "[-p VHOST]", "List policies."),
            (
                "list_policies_that_match",
                "[-p VHOST] [--object-type queue|exchange] NAME",
                "List the policies that match a queue or exchange.",
            ),
            (
                "set_operator_policy",
                "[-p VHOST] [--priority N] [--apply-to KIND] NAME PATTERN JSON",
                "Create or update an operator policy.",
            ),
            (
                "clear_operator_policy",
                "[-p VHOST] NAME",
                "Delete an operator policy.",
            ),
            (
                "list_operator_policies",
                "[-p VHOST]",
                "List operator policies.",
            ),
            (
                "list_operator_policies_that_match",
                "[-p VHOST] [--object-type queue|exchange] NAME",
                "List the operator policies that match a queue or exchange.",
            ),
            (
                "set_parameter",
                "[-p VHOST] COMPONENT NAME JSON",
                "Set a runtime parameter.",
            ),
            (
                "clear_parameter",
                "[-p VHOST] COMPONENT NAME",
                "Clear a runtime parameter.",
            ),
            ("list_parameters", "[-p VHOST]", "List runtime parameters."),
            (
                "set_global_parameter",
                "NAME JSON",
                "Set a global runtime parameter.",
            ),
            (
                "clear_global_parameter",
                "NAME",
                "Clear a global runtime parameter.",
            ),
            (
                "list_global_parameters",
                "",
                "List global runtime parameters.",
            ),
        ],
    ),
    (
        "Shovels and federation",
        &[
            (
                "shovel_status",
                "[-p VHOST]",
                "List shovels and their state.",
            ),
            ("restart_shovel", "[-p VHOST] NAME", "Restart a shovel."),
            ("delete_shovel", "[-p VHOST] NAME", "Delete a shovel."),
            (
                "federation_status",
                "[-p VHOST] [--only-down]",
                "List federation links and their state.",
            ),
            (
                "restart_federation_link",
                "[-p VHOST] LINK_ID",
                "Restart a federation link.",
            ),
        ],
    ),
    (
        "Health checks",
        &[
            ("ping", "", "Check that the node responds."),
            (
                "check_running",
                "",
                "Check that the node is fully booted and running.",
            ),
            ("is_running", "", "Same as check_running."),
            ("is_booting", "", "Show the node's boot status."),
            ("alarms", "", "List resource alarms."),
            ("check_alarms", "", "Fail if any node has a resource alarm."),
            (
                "check_local_alarms",
                "",
                "Fail if this node has a resource alarm.",
            ),
            ("listeners", "", "List listeners."),
            (
                "check_port_listener",
                "PORT",
                "Check that there is a listener on a port.",
            ),
            (
                "check_protocol_listener",
                "PROTOCOL",
                "Check that there is a listener for a protocol.",
            ),
            (
                "check_port_connectivity",
                "[--address HOST]",
                "Check that every listener accepts TCP connections.",
            ),
            (
                "check_virtual_hosts",
                "",
                "Check that all virtual hosts are running.",
            ),
            (
                "check_certificate_expiration",
                "[--within N] [--unit UNIT]",
                "Fail if a TLS certificate expires soon (default: within 4 weeks).",
            ),
            (
                "check_if_node_is_quorum_critical",
                "",
                "Fail if stopping the node would leave a queue without a quorum.",
            ),
            (
                "check_for_quorum_queues_without_an_elected_leader",
                "[-p VHOST|--all|--across-all-vhosts] [PATTERN]",
                "Fail if a matching quorum queue has no leader.",
            ),
            (
                "check_if_metadata_store_is_initialized",
                "",
                "Check that the metadata store is initialized.",
            ),
            (
                "check_if_metadata_store_is_initialized_with_data",
                "",
                "Check that the metadata store contains a virtual host.",
            ),
            (
                "check_if_any_deprecated_features_are_used",
                "",
                "Fail if a deprecated feature is in use.",
            ),
            (
                "has_reached_target_cluster_size",
                "",
                "Check that the cluster has reached its target size.",
            ),
        ],
    ),
    (
        "Nodes and cluster",
        &[
            ("status", "[--unit UNIT]", "Show the node's status."),
            (
                "cluster_status",
                "",
                "Show the cluster's nodes, alarms, listeners and feature flags.",
            ),
            (
                "report",
                "",
                "Print a status report of the node, the cluster and their objects.",
            ),
            (
                "environment",
                "",
                "Show the node's effective configuration.",
            ),
            (
                "memory_breakdown",
                "[--unit UNIT]",
                "Show the node's memory use by category.",
            ),
            (
                "server_version",
                "",
                "Show the RabbitMQ version that the broker reports.",
            ),
            (
                "version",
                "",
                "Show the RabbitMQ version that this tool is compatible with.",
            ),
            (
                "help",
                "[COMMAND]",
                "List the commands, or show the help of one.",
            ),
            (
                "await_startup",
                "",
                "Wait until the node is ready to serve clients.",
            ),
            (
                "wait",
                "[PID_FILE|--pid PID]",
                "Wait until the node is ready; fail if process PID ends first. PID_FILE is not read.",
            ),
            (
                "await_online_nodes",
                "COUNT",
                "Wait until at least COUNT nodes are running.",
            ),
            (
                "await_online_quorum_plus_one",
                "",
                "Wait until the node can stop without any queue losing its quorum.",
            ),
            (
                "drain",
                "",
                "Put the node into maintenance mode, in which it serves no clients.",
            ),
            ("revive", "", "Take the node out of maintenance mode."),
            (
                "suspend_listeners",
                "",
                "Stop accepting new client connections.",
            ),
            (
                "resume_listeners",
                "",
                "Accept new client connections again.",
            ),
            (
                "forget_cluster_node",
                "NODE [--accept-loss]",
                "Permanently remove a stopped node. This deletes its classic queues.",
            ),
            ("set_cluster_name", "NAME", "Set the cluster name."),
            (
                "set_vm_memory_high_watermark",
                "(FRACTION | absolute SIZE)",
                "Set the memory alarm threshold until the next restart.",
            ),
            (
                "set_disk_free_limit",
                "(SIZE | mem_relative FRACTION)",
                "Set the disk alarm threshold until the next restart.",
            ),
            ("list_feature_flags", "[COLUMN...]", "List feature flags."),
            (
                "enable_feature_flag",
                "FLAG|all [--opt-in|--experimental]",
                "Enable a feature flag.",
            ),
            (
                "list_deprecated_features",
                "[--used] [COLUMN...]",
                "List deprecated features.",
            ),
            (
                "eval",
                "EXPRESSION",
                "Evaluate node(), rabbit:is_running, rabbit:is_booted, rabbit:is_serving, \
                 rabbit_nodes:reached_target_cluster_size, the script of \
                 docker-library/healthcheck, rabbit_alarm:set_alarm, rabbit_alarm:clear_alarm or \
                 rabbit_access_control:check_user_pass_login. Other Erlang expressions are not \
                 supported.",
            ),
        ],
    ),
    (
        "Accepted, but without effect",
        &[
            (
                "node_health_check",
                "",
                "Deprecated; always succeeds. Use check_running and check_alarms.",
            ),
            (
                "post_upgrade",
                "",
                "Does nothing; accepted for existing scripts.",
            ),
            (
                "await_online_synchronized_mirror",
                "",
                "Does nothing: there are no mirrored queues.",
            ),
            (
                "check_if_node_is_mirror_sync_critical",
                "",
                "Does nothing: there are no mirrored queues.",
            ),
        ],
    ),
    (
        "Not supported",
        &[
            (
                "join_cluster",
                "",
                "Not supported. Set cluster.node, cluster.nodes and cluster.secret instead.",
            ),
            (
                "set_log_level",
                "",
                "Not supported. Set log.level in the configuration and send SIGHUP.",
            ),
            (
                "shutdown",
                "",
                "Not supported. Stop the broker with SIGTERM.",
            ),
            ("stop", "", "Not supported. Stop the broker with SIGTERM."),
            (
                "stop_app",
                "",
                "Not supported. Stop the broker with SIGTERM.",
            ),
            (
                "start_app",
                "",
                "Not supported. Start the broker with sluicemq.",
            ),
            (
                "reset",
                "",
                "Not supported. To erase a node, stop it and empty its data directory.",
            ),
            (
                "force_reset",
                "",
                "Not supported. To erase a node, stop it and empty its data directory.",
            ),
        ],
    ),
];
