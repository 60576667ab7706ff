//! `list_queues` and the other lists of objects.

use management_api::api_path;
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::{Result, optional};
use crate::object_kinds::ObjectKind;
use crate::untyped::{into_elements, string};

use super::command_line::CommandLine;
use super::options::named_node;
use super::rows::{self, Field};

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

const QUEUE: &[Field] = &[
    ("name", "name"),
    ("durable", "durable"),
    ("auto_delete", "auto_delete"),
    ("arguments", "arguments"),
    ("policy", "policy"),
    ("operator_policy", "operator_policy"),
    ("effective_policy_definition", "effective_policy_definition"),
    ("pid", "node"),
    ("owner_pid", "owner_pid_details.name"),
    ("exclusive", "exclusive"),
    ("exclusive_consumer_tag", "exclusive_consumer_tag"),
    ("single_active_consumer_tag", "single_active_consumer_tag"),
    ("messages", "messages"),
    ("messages_ready", "messages_ready"),
    ("messages_unacknowledged", "messages_unacknowledged"),
    ("messages_ram", "messages_ram"),
    ("messages_ready_ram", "messages_ready_ram"),
    ("messages_unacknowledged_ram", "messages_unacknowledged_ram"),
    ("messages_persistent", "messages_persistent"),
    ("message_bytes", "message_bytes"),
    ("message_bytes_ready", "message_bytes_ready"),
    (
        "message_bytes_unacknowledged",
        "message_bytes_unacknowledged",
    ),
    ("message_bytes_ram", "message_bytes_ram"),
    ("message_bytes_persistent", "message_bytes_persistent"),
    ("head_message_timestamp", "head_message_timestamp"),
    ("disk_reads", "message_stats.disk_reads"),
    ("disk_writes", "message_stats.disk_writes"),
    ("consumers", "consumers"),
    ("consumer_utilisation", "consumer_utilisation"),
    ("consumer_capacity", "consumer_capacity"),
    ("memory", "memory"),
    ("state", "state"),
    ("type", "type"),
    ("leader", "leader"),
    ("members", "members"),
    ("online", "online"),
    ("vhost", "vhost"),
];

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
    let fields = rows::select_fields(command_line, QUEUE, &["name", "messages"])?;
    let timeout = context.timeout().as_secs_f64();
    command_line.banner(&format!("Timeout: {timeout:.1} seconds ..."));
    command_line.banner(&format!(
        "Listing queues for vhost {} ...",
        command_line.vhost()
    ));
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
    let fields = rows::select_fields(command_line, QUEUE, &["name"])?;
    command_line.banner(&format!(
        "Listing unresponsive queues for vhost {} ...",
        command_line.vhost()
    ));
    let mut queues = fetch_queues(context, command_line)?;
    queues.retain(|queue| matches!(queue["state"].as_str(), Some("down" | "crashed")));
    rows::show(command_line, &queues, &fields)
}

pub(super) fn list_exchanges(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    const FIELDS: &[Field] = &[
        ("name", "name"),
        ("type", "type"),
        ("durable", "durable"),
        ("auto_delete", "auto_delete"),
        ("internal", "internal"),
        ("arguments", "arguments"),
        ("policy", "policy"),
        ("user_who_performed_action", "user_who_performed_action"),
        ("vhost", "vhost"),
    ];
    let fields = rows::select_fields(command_line, FIELDS, &["name", "type"])?;
    command_line.banner(&format!(
        "Listing exchanges for vhost {} ...",
        command_line.vhost()
    ));
    rows::show(
        command_line,
        &fetch_in_vhost(context, command_line, ObjectKind::Exchanges)?,
        &fields,
    )
}

pub(super) fn list_bindings(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    const FIELDS: &[Field] = &[
        ("source_name", "source"),
        ("source_kind", "source_kind"),
        ("destination_name", "destination"),
        ("destination_kind", "destination_type"),
        ("routing_key", "routing_key"),
        ("arguments", "arguments"),
        ("vhost", "vhost"),
    ];
    let defaults = [
        "source_name",
        "source_kind",
        "destination_name",
        "destination_kind",
        "routing_key",
        "arguments",
    ];
    let fields = rows::select_fields(command_line, FIELDS, &defaults)?;
    command_line.banner(&format!(
        "Listing bindings for vhost {}...",
        command_line.vhost()
    ));
    let mut bindings = fetch_in_vhost(context, command_line, ObjectKind::Bindings)?;
    for binding in &mut bindings {
        binding["source_kind"] = json!("exchange");
    }
    rows::show(command_line, &bindings, &fields)
}

pub(super) fn list_connections(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    const FIELDS: &[Field] = &[
        ("pid", "pid"),
        ("name", "name"),
        ("port", "port"),
        ("host", "host"),
        ("peer_port", "peer_port"),
        ("peer_host", "peer_host"),
        ("ssl", "ssl"),
        ("ssl_protocol", "ssl_protocol"),
        ("ssl_key_exchange", "ssl_key_exchange"),
        ("ssl_cipher", "ssl_cipher"),
        ("ssl_hash", "ssl_hash"),
        ("peer_cert_subject", "peer_cert_subject"),
        ("peer_cert_issuer", "peer_cert_issuer"),
        ("peer_cert_validity", "peer_cert_validity"),
        ("state", "state"),
        ("channels", "channels"),
        ("protocol", "protocol"),
        ("auth_mechanism", "auth_mechanism"),
        ("user", "user"),
        ("vhost", "vhost"),
        ("timeout", "timeout"),
        ("frame_max", "frame_max"),
        ("channel_max", "channel_max"),
        ("client_properties", "client_properties"),
        ("user_provided_name", "user_provided_name"),
        ("connected_at", "connected_at"),
        ("recv_oct", "recv_oct"),
        ("recv_cnt", "recv_cnt"),
        ("send_oct", "send_oct"),
        ("send_cnt", "send_cnt"),
        ("send_pend", "send_pend"),
        ("node", "node"),
    ];
    let fields = rows::select_fields(
        command_line,
        FIELDS,
        &["user", "peer_host", "peer_port", "state"],
    )?;
    command_line.banner("Listing connections ...");
    let mut connections = fetch(context, "/api/connections")?;
    for connection in &mut connections {
        // One word, so that scripts can cut the line into columns.
        let name = string(connection, "name");
        connection["pid"] = name.replace(' ', "").into();
    }
    rows::show(command_line, &connections, &fields)
}

pub(super) fn list_channels(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    const FIELDS: &[Field] = &[
        ("pid", "name"),
        ("connection", "connection_details.name"),
        ("name", "name"),
        ("number", "number"),
        ("user", "user"),
        ("vhost", "vhost"),
        ("transactional", "transactional"),
        ("confirm", "confirm"),
        ("consumer_count", "consumer_count"),
        ("messages_unacknowledged", "messages_unacknowledged"),
        ("messages_uncommitted", "messages_uncommitted"),
        ("acks_uncommitted", "acks_uncommitted"),
        ("messages_unconfirmed", "messages_unconfirmed"),
        ("prefetch_count", "prefetch_count"),
        ("state", "state"),
    ];
    let defaults = ["pid", "user", "consumer_count", "messages_unacknowledged"];
    let fields = rows::select_fields(command_line, FIELDS, &defaults)?;
    command_line.banner("Listing channels ...");
    rows::show(command_line, &fetch(context, "/api/channels")?, &fields)
}

pub(super) fn list_consumers(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    const FIELDS: &[Field] = &[
        ("queue_name", "queue.name"),
        ("channel_pid", "channel_details.name"),
        ("consumer_tag", "consumer_tag"),
        ("ack_required", "ack_required"),
        ("prefetch_count", "prefetch_count"),
        ("active", "active"),
        ("activity_status", "activity_status"),
        ("arguments", "arguments"),
        ("exclusive", "exclusive"),
        ("consumer_timeout", "consumer_timeout"),
    ];
    let defaults = [
        "queue_name",
        "channel_pid",
        "consumer_tag",
        "ack_required",
        "prefetch_count",
        "active",
        "arguments",
    ];
    let fields = rows::select_fields(command_line, FIELDS, &defaults)?;
    command_line.banner(&format!(
        "Listing consumers in vhost {} ...",
        command_line.vhost()
    ));
    rows::show(
        command_line,
        &fetch_in_vhost(context, command_line, ObjectKind::Consumers)?,
        &fields,
    )
}

pub(super) fn list_feature_flags(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    const FIELDS: &[Field] = &[
        ("name", "name"),
        ("state", "state"),
        ("stability", "stability"),
        ("provided_by", "provided_by"),
        ("desc", "desc"),
        ("doc_url", "doc_url"),
    ];
    let fields = rows::select_fields(command_line, FIELDS, &["name", "state"])?;
    command_line.banner("Listing feature flags ...");
    rows::show(
        command_line,
        &fetch(context, "/api/feature-flags")?,
        &fields,
    )
}

pub(super) fn list_deprecated_features(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    const FIELDS: &[Field] = &[
        ("name", "name"),
        ("deprecation_phase", "deprecation_phase"),
        ("state", "state"),
        ("provided_by", "provided_by"),
        ("desc", "desc"),
    ];
    let fields = rows::select_fields(
        command_line,
        FIELDS,
        &["name", "deprecation_phase", "state"],
    )?;
    command_line.banner("Listing deprecated features ...");
    let path = match command_line.has("used") {
        true => api_path(["deprecated-features", "used"]),
        false => api_path(["deprecated-features"]),
    };
    rows::show(command_line, &fetch(context, &path)?, &fields)
}
