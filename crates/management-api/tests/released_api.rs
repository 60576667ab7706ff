//! Every public item of release 0.4.0. If this file does not compile, a change breaks programs that
//! use the library: correct the change, not this file. `crates/README.md` has the rules.
//!
//! The hidden module `risk_checks` is not part of the API.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use management_api::definitions::{Difference, FieldFormat};
use management_api::*;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use test_kit::released_api::Plain;
use test_kit::{enums, functions, implements, structs};

/// The traits of most bodies of requests and responses.
trait Json: Plain + Clone + Debug + PartialEq + Serialize + DeserializeOwned + JsonSchema {}

impl<T: Plain + Clone + Debug + PartialEq + Serialize + DeserializeOwned + JsonSchema> Json for T {}

const _: &[&str] = &[
    AUDIT_INCOMPLETE,
    DEFAULT_DEAD_LETTER_QUEUE,
    FederationLink::ERROR,
    FederationLink::EXCHANGE,
    FederationLink::QUEUE,
    FederationLink::RUNNING,
    FederationLink::STARTING,
    KEY_FILE_NAME,
    KEY_FILE_ROUTE,
    LOGIN_TEST_ROUTE,
    OPERATOR,
    OPERATOR_KEY_HEADER,
    Problem::CRITICAL,
    Problem::WARNING,
    REASON_HEADER,
    Risk::HINT,
    Risk::NOW,
    Risk::SKIPPED,
    Risk::SOON,
    SHOVEL_COMPONENT,
    Shovel::PAUSED,
    Shovel::RUNNING,
    Shovel::STARTING,
    Shovel::TERMINATED,
    UPSTREAM_COMPONENT,
];
const _: [(&str, &[&str]); 11] = definitions::LISTS;

const _: FieldFormat = |_: Option<&Value>| String::new();
const _: fn(MoveRequest) -> MoveBatch<MessageFilter> = |same| same;

implements! { [Send + Sync + Unpin + Clone + Debug] Client }
implements! { [Json + Default] MoveRequest }
implements! { [From<Option<u64>>] Remaining }

functions! {
    Client {
        fn new(options: ClientOptions) -> Result<Client, ClientError>;
        fn with_certificate(options: ClientOptions, chain: &[u8], key: &[u8])
            -> Result<Client, ClientError>;
        fn as_local_operator(this: Client) -> Client;
        fn with_credentials(this: Client, user: &str, password: &str) -> Client;
        fn with_access_token(this: Client, token: &str) -> Result<Client, ClientError>;
        fn with_reason(this: Client, reason: &str) -> Client;
        fn url(this: &Client) -> &str;
        fn get(this: &Client, path: &str) -> Result<Value, ClientError>;
        fn put(this: &Client, path: &str, body: &Value) -> Result<bool, ClientError>;
        fn post(this: &Client, path: &str, body: &Value) -> Result<Value, ClientError>;
        fn delete(this: &Client, path: &str) -> Result<(), ClientError>;
        fn delete_with(this: &Client, path: &str, body: &Value) -> Result<Value, ClientError>;
        fn probe(this: &Client, path: &str) -> Result<(), ClientError>;
        fn lines(this: &Client, path: &str)
            -> Result<impl Iterator<Item = io::Result<String>>, ClientError>;
        fn download(this: &Client, path: &str) -> Result<(u64, impl Read + use<>), ClientError>;
        fn send(this: &Client, method: &str, path: &str, body: Option<&Value>)
            -> Result<Answered, ClientError>;
    }
    ExplainedSettings {
        fn new(
            effective: QueueSettings, ignored: Vec<IgnoredSetting>, other_policies: Vec<OtherPolicy>
        ) -> ExplainedSettings;
    }
    FederationLink {
        fn list_path(vhost: Option<&str>) -> String;
        fn down_path(vhost: Option<&str>) -> String;
        fn restart_path(this: &FederationLink) -> String;
    }
    FilesStatus {
        fn is_good(this: &FilesStatus) -> bool;
    }
    FoundMessage {
        fn new(state: &str, text: String, details: QueuedMessage) -> FoundMessage;
    }
    Health {
        fn ok() -> Health;
        fn failed(reason: impl Into<String>) -> Health;
    }
    IgnoredSetting {
        fn new(setting: QueueSetting, reason: String) -> IgnoredSetting;
    }
    MoveOutcome {
        fn add_reason(this: &mut MoveOutcome, reason: &str);
    }
    OperatorKey {
        fn generate() -> OperatorKey;
        fn write(this: &OperatorKey, path: &Path) -> io::Result<()>;
        fn write_with_urls(this: &OperatorKey, path: &Path, urls: &[String]) -> io::Result<()>;
    }
    OtherPolicy {
        fn new(kind: String, name: String, reason: String) -> OtherPolicy;
    }
    PolicyPlanWithConsequences {
        fn new(plan: PolicyPlan, consequence_count: usize, consequences: Vec<Consequence>)
            -> PolicyPlanWithConsequences;
    }
    Problem {
        fn is_critical(this: &Problem) -> bool;
    }
    QueueDiagnosis {
        fn new(summary: QueueWhyWithBalance) -> QueueDiagnosis;
    }
    SearchReport {
        fn results(this: &SearchReport) -> usize;
        fn append(this: &mut SearchReport, step: SearchReport);
        fn add_gap(this: &mut SearchReport, kind: &str, text: String, name: String);
    }
    Shovel {
        fn list_path(vhost: Option<&str>) -> String;
        fn path(vhost: &str, name: &str) -> String;
        fn restart_path(vhost: &str, name: &str) -> String;
        fn pause_path(vhost: &str, name: &str) -> String;
        fn resume_path(vhost: &str, name: &str) -> String;
    }
    definitions {
        fn differences(current: &Value, new: &Value, format: FieldFormat) -> Vec<Difference>;
    }
    management_api {
        fn new_secret() -> String;
        fn read_operator_key(path: &Path, port: u16) -> Option<String>;
        fn read_api_urls(path: &Path) -> Vec<String>;
        fn encoded(text: &str) -> String;
    }
    text {
        fn counted(count: impl Display, noun: &str) -> String;
        fn bytes(count: u64) -> String;
        fn usage(usage: &Usage) -> String;
        fn duration_ms(ms: u64) -> String;
        fn version(version: &str, commit: Option<&str>) -> String;
        fn backup_version(release: &str, commit: Option<&str>) -> String;
        fn shell_quoted(word: &str) -> String;
        fn needs_escape(character: char) -> bool;
        fn terminal_safe_json(json: &str) -> Cow<'_, str>;
    }
}

fn _api_path<S: AsRef<str>>(segments: impl IntoIterator<Item = S>) -> String {
    api_path::<S>(segments)
}

fn _get_as<T: DeserializeOwned>(this: &Client, path: &str) -> Result<T, ClientError> {
    this.get_as::<T>(path)
}

fn _readers_are_send(this: &Client) -> impl Send + Sync + Unpin {
    (this.lines(""), this.download(""))
}

fn _generic_fields<T, F: Default>(page: Page<T>, batch: MoveBatch<F>) -> (Vec<T>, F) {
    (page.items, batch.filter)
}

enums! {
    [Json + Eq]
    Remaining { Count(u64), Unlimited(String) }
}

enums! {
    [Plain + std::error::Error]
    ClientError {
        Options(String), Unreachable { url: String, why: String }, TimedOut { url: String },
        Refused { status: u16, error: String, reason: String },
        Unreadable { url: String, why: String },
    }
}

structs! {
    [Json]
    Binding {
        source: String, vhost: String, destination: String, destination_type: String,
        routing_key: String, arguments: Value, properties_key: String,
    }
    ChangedDefinition { list: String, item: String, fields: Vec<ChangedValue> }
    ChangedValue { field: String, from: Value, to: Value }
    Channel {
        name: String, number: u16, node: String, vhost: String, user: String,
        user_who_performed_action: String, state: String, connection_details: ConnectionDetails,
        prefetch_count: u16, consumer_count: usize, confirm: bool, transactional: bool,
        messages_unacknowledged: u64, messages_unconfirmed: u64, messages_uncommitted: u64,
        acks_uncommitted: u64, pending_raft_commands: u64, cached_segments: u64,
        idle_since: Option<String>, message_stats: Option<MessageStats>, hold: Option<ChannelHold>,
        consumer_details: Option<Vec<Consumer>>, deliveries: Option<Vec<Value>>,
        publishes: Option<Vec<Value>>,
    }
    Connection {
        name: String, user_provided_name: Option<String>, node: String, host: String, port: u16,
        peer_host: String, peer_port: u16, protocol: String, kind: String, state: String,
        vhost: String, user: String, user_who_performed_action: String, auth_mechanism: String,
        connected_at: u64, timeout: u16, frame_max: u32, channel_max: u16, channels: usize,
        client_properties: Value, ssl: bool, ssl_protocol: Option<String>,
        ssl_cipher: Option<String>, ssl_hash: Option<String>, ssl_key_exchange: Option<String>,
        peer_cert_subject: Option<String>, peer_cert_issuer: Option<String>,
        peer_cert_validity: Option<String>, peer_cert_serial_number: Option<String>, recv_oct: u64,
        recv_oct_details: Rate, recv_cnt: u64, send_oct: u64, send_oct_details: Rate, send_cnt: u64,
        send_pend: u64, ingest_bytes: u64, parked_bytes: u64,
    }
    Consumer {
        consumer_tag: String, arguments: Value, ack_required: bool, exclusive: bool, active: bool,
        activity_status: String, prefetch_count: u16, consumer_timeout: u64, queue: QueueRef,
        channel_details: ChannelDetails, client_name: String, messages_unacknowledged: Option<u64>,
        oldest_unacked_ms: Option<u64>, ack_latency_ms: Option<u64>,
    }
    ConsumerLoad {
        consumer_tag: Option<String>, channel: Option<String>, client_name: Option<String>,
        prefetch: u16, unacked: u64, oldest_unacked_ms: Option<u64>, ack_latency_ms: Option<u64>,
        held_by: Option<String>,
    }
    Context { node: Option<String>, description: String, path: String, ip: String, port: String }
    ErrorBody { error: String, reason: Value }
    Exchange {
        name: String, vhost: String, kind: String, durable: bool, auto_delete: bool, internal: bool,
        arguments: Value, unknown_arguments: Vec<String>, user_who_performed_action: String,
        policy: Option<String>, message_stats: Option<MessageStats>, messages_delayed: Option<u64>,
        incoming: Option<Vec<Value>>, outgoing: Option<Vec<Value>>,
    }
    GlobalParameter { name: String, value: Value }
    GotMessage { redelivered: bool, message_count: u32, content: MessageContent }
    HoldReason { kind: String, queue: Option<String>, text: String }
    ImportPlan {
        report: ImportReport, errors: Vec<ImportItem>, differences: Vec<ChangedDefinition>,
    }
    Listener {
        node: String, protocol: String, ip_address: String, port: u16, socket_opts: Value,
        tls: bool,
    }
    Memory { memory: MemoryBreakdown }
    MessageContent {
        payload_bytes: usize, exchange: String, routing_key: String, properties: Value,
        payload: String, payload_encoding: String,
    }
    Node {
        name: String, kind: String, running: bool, being_drained: bool, os_pid: String, uptime: u64,
        run_queue: u64, processors: usize, rates_mode: String, mem_used: u64,
        mem_used_details: Rate, mem_limit: u64, mem_alarm: bool, mem_calculation_strategy: String,
        disk_free: u64, disk_free_details: Rate, disk_free_limit: u64, disk_free_alarm: bool,
        usage: NodeUsage, fd_used: u64, fd_used_details: Rate, fd_total: u64, sockets_used: u64,
        sockets_used_details: Rate, sockets_total: u64, proc_used: u64, proc_used_details: Rate,
        proc_total: u64, partitions: Vec<String>, net_ticktime: u64, db_dir: String,
        config_files: Vec<String>, log_files: Vec<String>, enabled_plugins: Vec<String>,
        exchange_types: Vec<ExchangeType>, auth_mechanisms: Vec<ExchangeType>,
        applications: Vec<Application>, contexts: Vec<Context>, cluster_links: Vec<Value>,
        metrics_gc_queue_length: BTreeMap<String, u64>, ra_open_file_metrics: BTreeMap<String, u64>,
        rabbitmq_version: String, erlang_version: String, erlang_full_version: String,
        crypto_lib_version: String, churn: ChurnRates, counters: BTreeMap<String, Value>,
    }
    Overview {
        management_version: String, rates_mode: String,
        sample_retention_policies: SampleRetentionPolicies, exchange_types: Vec<ExchangeType>,
        product_name: String, product_version: String, rabbitmq_version: String,
        cluster_name: String, cluster_tags: Value, node_tags: Map<String, Value>,
        erlang_version: String, erlang_full_version: String, crypto_lib_version: String,
        disable_stats: bool, default_queue_type: String, is_op_policy_updating_enabled: bool,
        enable_queue_totals: bool, require_definition_json_extension: bool,
        message_stats: MessageStats, churn_rates: ChurnRates, queue_totals: QueueTotals,
        object_totals: ObjectTotals, statistics_db_event_queue: u64, node: Option<String>,
        listeners: Option<Vec<Listener>>, contexts: Option<Vec<Context>>,
    }
    Page<Queue> {
        filtered_count: usize, item_count: usize, items: Vec<Queue>, page: usize, page_count: usize,
        page_size: usize, total_count: usize,
    }
    Parameter { value: Value, vhost: String, component: String, name: String }
    PlannedChange {
        name: String, policy: PolicyNames, operator_policy: PolicyNames, values: Vec<ChangedValue>,
    }
    Policy {
        vhost: String, name: String, pattern: String, apply_to: String, definition: Value,
        priority: Value, origin: Option<String>,
    }
    PolicyPlan {
        queue_count: usize, queues: Vec<PlannedChange>, exchange_count: usize,
        exchanges: Vec<PlannedChange>, overridden_count: usize, overridden: Vec<OverriddenMatch>,
    }
    PublishRequest {
        properties: Map<String, Value>, routing_key: String, payload: String,
        payload_encoding: String,
    }
    PublisherWhy {
        name: String, state: String, text: String, reasons: Vec<HoldReason>,
        hold: Option<ChannelHold>, unconfirmed: u64, unroutable: u64,
    }
    QueueSetting { key: String, value: Value, origin: String }
    QueueSettings {
        settings: Vec<QueueSetting>, policy: Option<String>, operator_policy: Option<String>,
    }
    QueueWhy {
        verdict: String, text: String, next: Option<String>, figures: BTreeMap<String, Value>,
        consumers: Vec<ConsumerLoad>, flow: Option<QueueFlow>,
    }
    QueueWhyWithBalance {
        why: QueueWhy, message_balance: Option<MessageBalance>,
        removal_reasons: BTreeMap<String, RemovalMeaning>,
    }
    QueuedMessage {
        entry: u64, state: String, arrived: Option<String>, bytes: u32, priority: u8,
        persistent: bool, expires_at: Option<u64>, delivery_count: u32, acquired_count: u32,
        consumer_tag: Option<String>, channel_details: Option<ChannelDetails>,
        unacked_since: Option<u64>, delayed_until: Option<u64>, message: Option<MessageContent>,
        death: Option<MessageDeath>, node: Option<String>,
    }
    Vhost {
        name: String, description: String, tags: Vec<String>, default_queue_type: String,
        protected_from_deletion: bool, metadata: VhostMetadata, tracing: bool,
        cluster_state: BTreeMap<String, String>, messages: u64, messages_details: Rate,
        messages_ready: u64, messages_ready_details: Rate, messages_unacknowledged: u64,
        messages_unacknowledged_details: Rate, usage: VhostUsage,
        message_stats: Option<MessageStats>, recv_oct: Option<u64>, recv_oct_details: Option<Rate>,
        send_oct: Option<u64>, send_oct_details: Option<Rate>,
    }
}

structs! {
    [Json + Copy + Default]
    AlarmLimits {
        memory_bytes: Option<u64>, memory_share: Option<f64>, disk_free_bytes: Option<u64>,
        disk_free_memory_share: Option<f64>, memory_alarm: Option<bool>, disk_alarm: Option<bool>,
    }
    Usage { used_bytes: u64, limit_bytes: Option<u64>, percent: Option<f64>, reached: bool }
    VhostUsage { memory: Usage, disk: Usage }
}

structs! {
    [Json + Copy + Default + Eq]
    MemoryTotals { rss: u64, allocated: u64, erlang: u64 }
    ObjectTotals {
        channels: usize, consumers: usize, connections: usize, exchanges: usize, queues: usize,
    }
    QueueCountsOnly { messages: u64, messages_ready: u64, messages_unacknowledged: u64 }
}

structs! {
    [Json + Copy + Eq]
    Routed { routed: bool }
    Sample { sample: u64, timestamp: u64 }
}

structs! {
    [Json + Default]
    AuditRecord {
        time: String, event: String, vhost: Option<String>, object: String, user: Option<String>,
        address: Option<String>, interface: String, node: String, details: Map<String, Value>,
    }
    ChurnRates {
        connection_created: u64, connection_created_details: Rate, connection_closed: u64,
        connection_closed_details: Rate, channel_created: u64, channel_created_details: Rate,
        channel_closed: u64, channel_closed_details: Rate, queue_declared: u64,
        queue_declared_details: Rate, queue_created: u64, queue_created_details: Rate,
        queue_deleted: u64, queue_deleted_details: Rate,
    }
    DeduplicationCounts { keys: u64, dropped: u64, replaced: u64 }
    DiscardReport {
        examined: u64, matched: u64, discarded: u64, last_entry: Option<u64>,
        newest_entry: Option<u64>, more: bool, dry_run: bool,
    }
    DiscardRequest {
        filter: MessageSelector, after: Option<u64>, until: Option<u64>, entries: Option<Vec<u64>>,
        limit: Option<u64>, rate: Option<f64>, dry_run: bool,
    }
    FederationLink {
        node: String, vhost: String, id: String, kind: String, upstream: String, uri: String,
        timestamp: String, exchange: Option<String>, upstream_exchange: Option<String>,
        queue: Option<String>, upstream_queue: Option<String>, consumer_tag: Option<String>,
        status: String, error: Option<String>, local_connection: Option<String>,
        local_channel: Option<Value>,
    }
    GroupTotals { count: u64, blocked: u64 }
    Health {
        status: String, reason: Option<String>, alarms: Option<Vec<Alarm>>, port: Option<u16>,
        ports: Option<Vec<u16>>, protocols: Option<Vec<String>>, missing: Option<Value>,
        queues: Option<Vec<Value>>, vhosts: Option<Vec<String>>, expired: Option<Vec<Value>>,
    }
    MessageFilter {
        reason: Option<String>, died_in: Option<String>, application_reason: Option<String>,
        headers: Map<String, Value>, older_than_ms: Option<u64>, newer_than_ms: Option<u64>,
    }
    MessageGroup {
        key: Option<String>, messages_ready: u64, messages_unacknowledged: u64,
        oldest_message_age_ms: Option<u64>,
    }
    MessageSelector {
        reason: Option<String>, died_in: Option<String>, application_reason: Option<String>,
        headers: Map<String, Value>, older_than_ms: Option<u64>, newer_than_ms: Option<u64>,
        message_id: Option<String>, correlation_id: Option<String>,
        deduplication_key: Option<String>,
    }
    MessageStats {
        ack: Option<u64>, ack_details: Option<Rate>, confirm: Option<u64>,
        confirm_details: Option<Rate>, deliver: Option<u64>, deliver_details: Option<Rate>,
        deliver_get: Option<u64>, deliver_get_details: Option<Rate>, deliver_no_ack: Option<u64>,
        deliver_no_ack_details: Option<Rate>, drop_unroutable: Option<u64>,
        drop_unroutable_details: Option<Rate>, get: Option<u64>, get_details: Option<Rate>,
        get_empty: Option<u64>, get_empty_details: Option<Rate>, get_no_ack: Option<u64>,
        get_no_ack_details: Option<Rate>, publish: Option<u64>, publish_details: Option<Rate>,
        publish_in: Option<u64>, publish_in_details: Option<Rate>, publish_out: Option<u64>,
        publish_out_details: Option<Rate>, redeliver: Option<u64>, redeliver_details: Option<Rate>,
        return_unroutable: Option<u64>, return_unroutable_details: Option<Rate>,
        disk_reads: Option<u64>, disk_reads_details: Option<Rate>, disk_writes: Option<u64>,
        disk_writes_details: Option<Rate>,
    }
    MoveBatch {
        to: Option<MoveTarget>, filter: MessageSelector, after: Option<u64>, until: Option<u64>,
        entries: Option<Vec<u64>>, limit: Option<u64>, rate: Option<f64>, dry_run: bool,
    }
    NodeUsage { memory: Usage, store: Usage, temp: Usage, vhosts: BTreeMap<String, VhostUsage> }
    Queue {
        name: String, vhost: String, kind: String, durable: bool, auto_delete: bool,
        exclusive: bool, arguments: Value, unknown_arguments: Vec<String>, node: String,
        state: String, problems: Vec<String>, internal: Option<bool>, internal_owner: Option<bool>,
        policy: Option<Value>, operator_policy: Option<Value>,
        effective_policy_definition: Option<Value>, members: Option<Vec<String>>,
        online: Option<Vec<String>>, leader: Option<String>, delivery_limit: Option<Value>,
        delayed_retry: Option<String>, figures: Option<QueueFigures>,
        totals: Option<QueueCountsOnly>, flow: Option<QueueFlow>,
        owner_pid_details: Option<ConnectionDetails>, consumer_details: Option<Vec<Consumer>>,
        deliveries: Option<Vec<Value>>, incoming: Option<Vec<Value>>,
    }
    QueueFigures {
        messages: u64, messages_details: Rate, messages_ready: u64, messages_ready_details: Rate,
        messages_unacknowledged: u64, messages_unacknowledged_details: Rate,
        messages_persistent: u64, oldest_message_age_ms: Option<u64>, messages_ram: u64,
        messages_ready_ram: Option<u64>, messages_unacknowledged_ram: Option<u64>,
        message_bytes: u64, message_bytes_details: Option<Rate>, blocked_ms: Option<u64>,
        blocked_ms_details: Option<Rate>, message_bytes_ready: u64,
        message_bytes_unacknowledged: u64, message_bytes_ram: u64, message_bytes_persistent: u64,
        consumers: u64, consumer_capacity: f64, consumer_utilisation: f64, at_prefetch: bool,
        at_prefetch_ms: u64, deduplication: Option<DeduplicationCounts>,
        groups: Option<GroupTotals>, throttled_ms: Option<u64>, memory: u64,
        message_stats: Option<MessageStats>, message_balance: Option<MessageBalance>,
        idle_since: Option<String>, single_active_consumer_tag: Option<Value>,
        exclusive_consumer_tag: Option<Value>, head_message_timestamp: Option<Value>,
        storage_version: Option<u8>, messages_active_priorities: Option<u64>,
        messages_by_priority: Option<BTreeMap<String, u64>>, messages_ready_returned: Option<u64>,
        messages_delayed: Option<u64>, next_delayed_at: Option<u64>, last_delayed_at: Option<u64>,
        messages_dlx: Option<u64>, message_bytes_dlx: Option<u64>,
        dead_letters_held: Option<DeadLettersHeld>, messages_dead_lettered: BTreeMap<String, u64>,
        messages_dropped: BTreeMap<String, u64>, late_settles: Option<u64>,
        open_files: Option<BTreeMap<String, u64>>, first_offset: Option<u64>,
        next_offset: Option<u64>, first_timestamp: Option<u64>, last_timestamp: Option<u64>,
        segments: Option<u64>, readers: Option<BTreeMap<String, u64>>,
    }
    QueueTotals {
        messages: Option<u64>, messages_details: Option<Rate>, messages_ready: Option<u64>,
        messages_ready_details: Option<Rate>, messages_unacknowledged: Option<u64>,
        messages_unacknowledged_details: Option<Rate>,
    }
    Rate { rate: f64, avg: Option<f64>, avg_rate: Option<f64>, samples: Option<Vec<Sample>> }
    RouteQuestion { routing_key: String, headers: Map<String, Value> }
}

structs! {
    [Json + Default + Eq]
    DeathSummary { examined: u64, dead_letters: u64, more: bool, groups: Vec<DeathGroup> }
    Diagnosis { risks: Vec<Risk> }
    DiskPin {
        segment: u32, live_messages: u64, live_bytes: u64, dead_bytes: u64, entry: u64,
        published: Option<String>, state: String, channel: Option<String>,
        consumer_tag: Option<String>, held_since: Option<String>,
    }
    EventShape {
        event: String, time: String, vhost: Option<String>, about: String, user: Option<String>,
        address: Option<String>, interface: Option<String>,
    }
    ImportReport {
        created: Vec<ImportItem>, changed: Vec<ImportItem>, unchanged: u64,
        skipped: Vec<ImportItem>, warnings: Vec<ImportItem>,
    }
    Incident {
        kind: String, time: String, vhost: String, queue: String, text: String,
        consumer_tag: Option<String>, client: Option<String>, user: Option<String>,
        peer_host: Option<String>, channel: Option<u16>, delivery_tag: Option<u64>,
        entry: Option<u64>, returns: Option<u32>, timeout_ms: Option<u64>, action: Option<String>,
    }
    LoginReport {
        accepted: bool, reason: Option<String>, steps: Vec<LoginStep>, user: Option<String>,
        tags: Vec<String>, expires_at: Option<String>, vhosts: Vec<String>,
        permissions: Vec<String>, checks: Vec<PermissionCheck>,
    }
    LoginStep { backend: String, role: String, outcome: String, details: Vec<String> }
    LoginTest {
        username: Option<String>, password: Option<String>, token: Option<String>,
        address: Option<String>, vhost: Option<String>, queue: Option<String>,
        exchange: Option<String>, routing_key: Option<String>,
    }
    MemoryBreakdown { parts: BTreeMap<String, u64>, strategy: String, total: MemoryTotals }
    MessageBalance { entered: u64, present: u64, removed: BTreeMap<String, u64> }
    MoveReport {
        examined: u64, matched: u64, moved: u64, refused: u64, last_entry: Option<u64>,
        newest_entry: Option<u64>, more: bool, dry_run: bool, samples: Vec<MoveSample>,
    }
    MoveSample {
        entry: u64, reason: Option<String>, died_in: Option<String>, to_exchange: String,
        to_routing_key: String,
    }
    MoveTarget { queue: Option<String>, exchange: Option<String>, routing_key: Option<String> }
    PermissionCheck { check: String, allowed: bool }
    Problem {
        kind: String, severity: String, object: ProblemObject, summary: String, cause: String,
        next: String, command: Option<String>, since: String, duration_ms: u64, count: Option<u64>,
        node: String,
    }
    Problems { total: u64, items: Vec<Problem>, unreported_nodes: Vec<String> }
    QueueFlow {
        overfull: bool, overfull_ms: Option<u64>, overfull_total: u64, overfull_ms_total: u64,
        capacity_bytes: Option<u64>, flow_resume_capacity_bytes: Option<u64>,
        capacity_messages: Option<u64>, flow_resume_messages: Option<u64>,
        memory_limit_bytes: Option<u64>, memory_high_water_bytes: Option<u64>,
        over_memory_share: bool, disk_limit: Option<String>, resident_bytes: u64,
        paged_messages: u64, parked_messages: u64, parked_bytes: u64,
        held_channels: Vec<HeldChannel>, held_channels_total: usize,
    }
    RemovalMeaning { text: String, unrequested: bool }
    Risk { grade: String, risk: String, next: String, problem: Option<Problem> }
    Shovel {
        node: String, timestamp: String, name: String, vhost: String, kind: String, state: String,
        reason: Option<String>, paused: bool, src_protocol: Option<String>, src_uri: Option<String>,
        src_queue: Option<String>, src_exchange: Option<String>, src_exchange_key: Option<String>,
        dest_protocol: Option<String>, dest_uri: Option<String>, dest_queue: Option<String>,
        dest_exchange: Option<String>, dest_exchange_key: Option<String>, forwarded: Option<u64>,
        pending: Option<u64>, remaining: Option<Remaining>, remaining_unacked: Option<Remaining>,
        blocked_status: Option<String>,
    }
    VhostMetadata {
        description: String, tags: Vec<String>, default_queue_type: String,
        protected_from_deletion: bool,
    }
}

structs! {
    [Json + Default + Eq + Hash]
    ProblemObject { kind: String, name: String, vhost: Option<String>, link: String }
}

structs! {
    [Json + Eq]
    Alarm { node: String, resource: String }
    Application { name: String, description: String, version: String }
    AuthAttempts {
        protocol: String, auth_attempts: u64, auth_attempts_failed: u64,
        auth_attempts_succeeded: u64,
    }
    ChannelDetails {
        connection_name: String, name: String, node: String, number: u16, peer_host: String,
        peer_port: u16, user: String,
    }
    ChannelHold {
        stage: String, held_ms: u64, held_by: Vec<HeldBy>, parked_messages: u64, parked_bytes: u64,
        spilled_bytes: u64, levers: Vec<String>,
    }
    ClusterName { name: String }
    ConnectionDetails { name: String, peer_host: String, peer_port: u16 }
    DeadLettersHeld { why: String, since: String }
    DeathGroup { reason: String, queue: String, application_reason: Option<String>, count: u64 }
    DeliveryAttempt { time: Option<u64>, end: String, held_ms: u64 }
    DeprecatedFeature {
        name: String, state: String, desc: String, deprecation_phase: String, doc_url: String,
        provided_by: String,
    }
    Disk {
        journal_bytes: u64, segment_bytes: u64, paged_bytes: u64, checkpoint_bytes: u64,
        free_bytes: u64, free_limit_bytes: u64, publishers_held: bool,
        forecast: Option<DiskForecast>, queues: Vec<QueueDisk>,
    }
    DiskForecast { growth_bytes_per_s: i64, full_in_s: Option<u64>, watched_s: u64 }
    ExchangeType { name: String, description: String, enabled: bool }
    FeatureFlag {
        name: String, desc: String, doc_url: String, state: String, stability: String,
        require_level: String, experiment_level: String, callbacks: Vec<String>,
        provided_by: String,
    }
    GetRequest { count: u64, ackmode: String, encoding: String, truncate: Option<usize> }
    GroupMember {
        node: String, running: bool, leader: bool, last_index: Option<u64>,
        applied_index: Option<u64>, lag: Option<u64>,
    }
    HeldBy { queue: String, vhost: String, cause: String, held_ms: u64 }
    HeldChannel {
        name: String, user: String, parked_messages: u64, parked_bytes: u64,
        hold: Option<ChannelHold>,
    }
    ImportItem { kind: String, vhost: Option<String>, name: String, reason: Option<String> }
    IncidentCount { kind: String, count: u64 }
    KeyFileLocation { path: PathBuf }
    Limits { vhost: Option<String>, user: Option<String>, value: BTreeMap<String, i64> }
    MemoryPart {
        name: String, description: String, bytes: u64, limit_bytes: Option<u64>,
        high_water_bytes: Option<u64>, children: Vec<MemoryPart>,
    }
    MemoryTree { node: String, tree: MemoryPart, largest_queues: Vec<QueueMemory> }
    MessageDeath {
        reason: String, queue: String, exchange: String, routing_key: String, count: u64,
        time: Option<u64>, consumer_tag: Option<String>, application_reason: Option<String>,
        attempts: Vec<DeliveryAttempt>,
    }
    NamedOffset { name: String, next_offset: u64, lag: u64 }
    NodeDisk { node: String, queue_count: usize, disk: Disk }
    OverriddenMatch { kind: String, name: String, policy: String }
    Permission { user: String, vhost: String, configure: String, write: String, read: String }
    PolicyNames { from: Option<String>, to: Option<String> }
    QueueDisk {
        vhost: String, queue: String, delayed_exchange: bool, recovered: bool, segments: u64,
        live_bytes: u64, dead_bytes: u64, journal_bytes: u64, paged_bytes: u64,
        forecast: Option<QueueDiskForecast>, pinned_by: Vec<DiskPin>,
    }
    QueueDiskForecast {
        incoming_bytes_per_s: u64, growth_bytes_per_s: i64, watched_s: u64,
        worst_case_s: Option<u64>, worst_case_bytes: Option<u64>,
    }
    QueueMemory { vhost: String, name: String, bytes: u64 }
    QueueRef { name: String, vhost: String }
    ReplicaGroup {
        group: u32, queues: usize, leader: Option<String>, has_majority: bool,
        members: Vec<GroupMember>,
    }
    RouteAnswer { routed: bool, queues: Vec<RoutedTo> }
    RoutedTo { queue: String, why: String }
    SampleRetentionPolicies { global: Vec<u64>, basic: Vec<u64>, detailed: Vec<u64> }
    SettingHint {
        name: String, description: String, kind: String, minimum: Option<i64>, maximum: Option<i64>,
        choices: Option<Vec<String>>, unit: Option<String>, applies_to: Vec<String>,
        operator_policy: bool, has_effect: bool,
    }
    SettingHints { policy_keys: Vec<SettingHint>, queue_arguments: Vec<SettingHint> }
    TopicPermission { user: String, vhost: String, exchange: String, write: String, read: String }
    User {
        name: String, password_hash: String, hashing_algorithm: String, tags: Vec<String>,
        limits: BTreeMap<String, i64>,
    }
    UserConnection { name: String, vhost: String, user: String, node: String }
    WhoAmI { name: String, tags: Vec<String>, is_internal_user: bool }
}

structs! {
    [Plain + Clone + Debug]
    ClientOptions {
        url: String, credentials: Option<(String, String)>, timeout: Option<Duration>,
        certificates: Vec<u8>, insecure: bool,
    }
}

structs! {
    [Plain + Clone + Debug + Default + DeserializeOwned + Eq + Serialize]
    FilesStatus { files: Vec<String>, loads: u64, failures: u64, faults: Vec<String> }
    ReloadStatus {
        configuration: FilesStatus, policies: FilesStatus, certificate_faults: Vec<String>,
        restart_needed: Vec<String>,
    }
}

structs! {
    [Plain + Clone + Debug + Default + DeserializeOwned + PartialEq + Serialize]
    PolicyFileBody { policies: Vec<Value>, defaults: Vec<Value> }
}

structs! {
    [Plain + Clone + Debug + PartialEq]
    Answered { status: u16, json: Value }
}

structs! {
    [Plain + Debug + PartialEq]
    Difference {
        sign: char, list: &'static str, item: String, fields: Vec<(String, Value, Value)>,
    }
}

structs! {
    [Plain + DeserializeOwned + Serialize]
    OperatorKey { ports: Vec<u16>, key: String }
}

structs! {
    non_exhaustive [Json]
    ExplainedSettings {
        effective: QueueSettings, ignored: Vec<IgnoredSetting>, other_policies: Vec<OtherPolicy>,
    }
    FoundMessage {
        object: String, name: String, state: String, text: String, client: Option<String>,
        details: QueuedMessage,
    }
    IgnoredSetting { setting: QueueSetting, reason: String }
    PolicyPlanWithConsequences {
        plan: PolicyPlan, consequence_count: usize, consequences: Vec<Consequence>,
    }
    QueueDiagnosis {
        summary: QueueWhyWithBalance, counted_since_ms: Option<u64>, wait_times: Option<WaitTimes>,
        publishers: Vec<QueuePublisher>, publishers_since_ms: Option<u64>,
    }
}

structs! {
    non_exhaustive [Json + Default]
    Consequence {
        kind: String, vhost: String, name: String, text: String, is_loss: bool, is_accepted: bool,
        accept_loss: Option<Value>,
    }
    SearchReport {
        messages: Vec<FoundMessage>, removals: Vec<FoundRemoval>, removals_since: Option<u64>,
        not_covered: Vec<SearchGap>, messages_examined: u64, queues_done: u64, queues_total: u64,
        time: u64, cursor: Option<String>,
    }
}

structs! {
    non_exhaustive [Json + Default + Eq]
    FoundRemoval {
        object: String, name: String, certain: bool, time: u64, messages: u64, reason: String,
        text: String, rule: Option<String>, client: Option<String>, message_id: Option<String>,
        correlation_id: Option<String>, routing_key: Option<String>, destinations: Vec<String>,
    }
    MoveOutcome { report: MoveReport, reasons: Vec<String> }
    QueuePublisher { user: String, client: String, messages: u64, last_at_ms: u64 }
    WaitBucket { up_to_ms: Option<u64>, messages: u64 }
    WaitTimes { messages: u64, total_ms: u64, buckets: Vec<WaitBucket> }
}

structs! {
    non_exhaustive [Json + Eq]
    OtherPolicy { kind: String, name: String, reason: String }
    SearchGap { kind: String, text: String, count: u64, names: Vec<String> }
}
