//! `list_queues` and the other lists of objects.

use management_api::api_path;
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::{Result, optional};
use crate::object_kinds::ObjectKind;
use crate::untyped::{into_elements, string};

use super::command_line::CommandLine;
use super::options::named_node;
use super::rows::{self, Columns};

pub(super) fn fetch(context: &CommandContext, path: &str) -> Result<Vec<Value>> {
    Ok(into_elements(context.client()?.get(path)?))
}

/// Fetches a list of a virtual host. For an unknown virtual host the list is empty.
// rabbitmq: list_queues of an unknown vhost prints nothing and succeeds
fn fetch_in_vhost(
    context: &CommandContext,
    command_line: &CommandLine,
    kind: ObjectKind,
) -> Result<Vec<Value>> {
    let path = kind.list_path(Some(command_line.vhost()), "");
    let list = optional(context.client()?.get(&path))?;
    Ok(list.map(into_elements).unwrap_or_default())
}

#[rustfmt::skip]
const QUEUES: Columns = Columns {
    names: &[
        "name", "durable", "auto_delete", "arguments", "policy", "operator_policy",
        "effective_policy_definition", "pid", "owner_pid", "exclusive", "exclusive_consumer_tag",
        "single_active_consumer_tag", "messages", "messages_ready", "messages_unacknowledged",
        "messages_ram", "messages_ready_ram", "messages_unacknowledged_ram", "messages_persistent",
        "message_bytes", "message_bytes_ready", "message_bytes_unacknowledged", "message_bytes_ram",
        "message_bytes_persistent", "head_message_timestamp", "disk_reads", "disk_writes",
        "consumers", "consumer_utilisation", "consumer_capacity", "memory", "state", "type",
        "leader", "members", "online", "vhost",
    ],
    paths: &[
        ("pid", "node"), ("owner_pid", "owner_pid_details.name"),
        ("disk_reads", "message_stats.disk_reads"), ("disk_writes", "message_stats.disk_writes"),
    ],
    defaults: &["name", "messages"],
};

/// Returns the queues of the virtual host; with `--local`, only those that the node leads.
fn fetch_queues(context: &CommandContext, command_line: &CommandLine) -> Result<Vec<Value>> {
    let mut queues = fetch_in_vhost(context, command_line, ObjectKind::Queues)?;
    if command_line.has("local") {
        let node = named_node(context, command_line)?;
        queues.retain(|queue| queue["node"] == node.as_str());
    }
    Ok(queues)
}

pub(super) fn list_queues(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let fields = QUEUES.select(command_line)?;
    let timeout = context.timeout().as_secs_f64();
    command_line.banner(&format!("Timeout: {timeout:.1} seconds ..."));
    let vhost = command_line.vhost();
    command_line.banner(&format!("Listing queues for vhost {vhost} ..."));
    let mut queues = fetch_queues(context, command_line)?;
    let is_offline = |queue: &Value| !matches!(queue["state"].as_str(), Some("running" | "paused"));
    if command_line.has("offline") {
        queues.retain(is_offline);
    } else if command_line.has("online") {
        queues.retain(|queue| !is_offline(queue));
    }
    rows::show(command_line, &queues, &fields)
}

/// Lists queues that are down or have crashed. Any other queue responds whenever the broker does.
pub(super) fn list_unresponsive_queues(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let columns = Columns {
        defaults: &["name"],
        ..QUEUES
    };
    let fields = columns.select(command_line)?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Listing unresponsive queues for vhost {vhost} ..."
    ));
    let mut queues = fetch_queues(context, command_line)?;
    queues.retain(|queue| matches!(queue["state"].as_str(), Some("down" | "crashed")));
    rows::show(command_line, &queues, &fields)
}

#[rustfmt::skip]
const EXCHANGES: Columns = Columns {
    names: &[
        "name", "type", "durable", "auto_delete", "internal", "arguments", "policy",
        "user_who_performed_action", "vhost",
    ],
    paths: &[],
    defaults: &["name", "type"],
};

pub(super) fn list_exchanges(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let fields = EXCHANGES.select(command_line)?;
    let vhost = command_line.vhost();
    command_line.banner(&format!("Listing exchanges for vhost {vhost} ..."));
    let list = fetch_in_vhost(context, command_line, ObjectKind::Exchanges)?;
    rows::show(command_line, &list, &fields)
}

#[rustfmt::skip]
const BINDINGS: Columns = Columns {
    names: &[
        "source_name", "source_kind", "destination_name", "destination_kind", "routing_key",
        "arguments", "vhost",
    ],
    paths: &[
        ("source_name", "source"), ("destination_name", "destination"),
        ("destination_kind", "destination_type"),
    ],
    defaults: &[
        "source_name", "source_kind", "destination_name", "destination_kind", "routing_key",
        "arguments",
    ],
};

pub(super) fn list_bindings(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let fields = BINDINGS.select(command_line)?;
    let vhost = command_line.vhost();
    command_line.banner(&format!("Listing bindings for vhost {vhost}..."));
    let mut bindings = fetch_in_vhost(context, command_line, ObjectKind::Bindings)?;
    for binding in &mut bindings {
        binding["source_kind"] = json!("exchange");
    }
    rows::show(command_line, &bindings, &fields)
}

#[rustfmt::skip]
const CONNECTIONS: Columns = Columns {
    names: &[
        "pid", "name", "port", "host", "peer_port", "peer_host", "ssl", "ssl_protocol",
        "ssl_key_exchange", "ssl_cipher", "ssl_hash", "peer_cert_subject", "peer_cert_issuer",
        "peer_cert_validity", "state", "channels", "protocol", "auth_mechanism", "user", "vhost",
        "timeout", "frame_max", "channel_max", "client_properties", "user_provided_name",
        "connected_at", "recv_oct", "recv_cnt", "send_oct", "send_cnt", "send_pend", "node",
    ],
    paths: &[],
    defaults: &["user", "peer_host", "peer_port", "state"],
};

pub(super) fn list_connections(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let fields = CONNECTIONS.select(command_line)?;
    command_line.banner("Listing connections ...");
    let mut connections = fetch(context, "/api/connections")?;
    for connection in &mut connections {
        // One word, so that scripts can cut the line into columns.
        let name = string(connection, "name");
        connection["pid"] = name.replace(' ', "").into();
    }
    rows::show(command_line, &connections, &fields)
}

#[rustfmt::skip]
const CHANNELS: Columns = Columns {
    names: &[
        "pid", "connection", "name", "number", "user", "vhost", "transactional", "confirm",
        "consumer_count", "messages_unacknowledged", "messages_uncommitted", "acks_uncommitted",
        "messages_unconfirmed", "prefetch_count", "state",
    ],
    paths: &[("pid", "name"), ("connection", "connection_details.name")],
    defaults: &["pid", "user", "consumer_count", "messages_unacknowledged"],
};

pub(super) fn list_channels(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let fields = CHANNELS.select(command_line)?;
    command_line.banner("Listing channels ...");
    rows::show(command_line, &fetch(context, "/api/channels")?, &fields)
}

#[rustfmt::skip]
const CONSUMERS: Columns = Columns {
    names: &[
        "queue_name", "channel_pid", "consumer_tag", "ack_required", "prefetch_count", "active",
        "activity_status", "arguments", "exclusive", "consumer_timeout",
    ],
    paths: &[("queue_name", "queue.name"), ("channel_pid", "channel_details.name")],
    defaults: &[
        "queue_name", "channel_pid", "consumer_tag", "ack_required", "prefetch_count", "active",
        "arguments",
    ],
};

pub(super) fn list_consumers(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let fields = CONSUMERS.select(command_line)?;
    let vhost = command_line.vhost();
    command_line.banner(&format!("Listing consumers in vhost {vhost} ..."));
    let list = fetch_in_vhost(context, command_line, ObjectKind::Consumers)?;
    rows::show(command_line, &list, &fields)
}

#[rustfmt::skip]
const FEATURE_FLAGS: Columns = Columns {
    names: &["name", "state", "stability", "provided_by", "desc", "doc_url"],
    paths: &[],
    defaults: &["name", "state"],
};

pub(super) fn list_feature_flags(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let fields = FEATURE_FLAGS.select(command_line)?;
    command_line.banner("Listing feature flags ...");
    let list = fetch(context, "/api/feature-flags")?;
    rows::show(command_line, &list, &fields)
}

#[rustfmt::skip]
const DEPRECATED_FEATURES: Columns = Columns {
    names: &["name", "deprecation_phase", "state", "provided_by", "desc"],
    paths: &[],
    defaults: &["name", "deprecation_phase", "state"],
};

pub(super) fn list_deprecated_features(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let fields = DEPRECATED_FEATURES.select(command_line)?;
    command_line.banner("Listing deprecated features ...");
    let path = if command_line.has("used") {
        api_path(["deprecated-features", "used"])
    } else {
        api_path(["deprecated-features"])
    };
    rows::show(command_line, &fetch(context, &path)?, &fields)
}
