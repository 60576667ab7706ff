//! Lists, with the columns and the layout that `rabbitmqadmin` gives them.

use management_api::api_path;
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::object_kinds::ObjectKind;
use crate::output::{Table, TableStyle, field_at};
use crate::terminal::print;
use crate::untyped::into_elements;

use super::command_line::CommandLine;

/// The size of a page if only `--page` is given.
const PAGE_SIZE_DEFAULT: usize = 100;

/// Returns the headers of a list. One that differs from its field has the form `header=field`.
fn columns(kind: ObjectKind) -> &'static str {
    match kind {
        ObjectKind::Queues => {
            "name vhost queue_type=type durable auto_delete exclusive arguments node state leader \
             members online memory consumer_count=consumers consumer_utilisation policy \
             operator_policy message_bytes message_count=messages \
             unacknowledged_message_count=messages_unacknowledged"
        }
        ObjectKind::Exchanges => "name vhost exchange_type=type durable auto_delete arguments",
        ObjectKind::Bindings => {
            "vhost source destination destination_type routing_key arguments properties_key"
        }
        ObjectKind::Connections => {
            "name node state protocol username=user connected_at server_hostname=host \
             server_port=port client_hostname=peer_host client_port=peer_port channel_max \
             channel_count=channels"
        }
        ObjectKind::Channels => {
            "id=number name vhost state consumer_count has_publisher_confirms_enabled=confirm \
             prefetch_count messages_unacknowledged messages_unconfirmed"
        }
        ObjectKind::Consumers => {
            "vhost=queue.vhost queue=queue.name consumer_tag manual_ack=ack_required \
             prefetch_count active exclusive arguments delivery_ack_timeout=consumer_timeout"
        }
        ObjectKind::Vhosts => "name tags description default_queue_type protected_from_deletion",
        ObjectKind::Users => "name tags password_hash",
        ObjectKind::Permissions => "user vhost configure read write",
        ObjectKind::Policies | ObjectKind::OperatorPolicies => {
            "name vhost pattern apply_to=apply-to priority definition"
        }
        ObjectKind::Shovels => {
            "node name vhost typ=type state source_uri=src_uri destination_uri=dest_uri \
             source=src_queue destination=dest_queue source_address=src_address \
             destination_address=dest_address source_protocol=src_protocol \
             destination_protocol=dest_protocol"
        }
        ObjectKind::FederationLinks => "node vhost id uri status typ=type upstream consumer_tag",
        ObjectKind::FederationUpstreams => {
            "name vhost uri=value.uri ack_mode=value.ack-mode prefetch_count=value.prefetch-count \
             trust_user_id=value.trust-user-id reconnect_delay=value.reconnect-delay \
             queue=value.queue consumer_tag=value.consumer-tag exchange=value.exchange \
             max_hops=value.max-hops queue_type=value.queue-type expires=value.expires \
             message_ttl=value.message-ttl resource_cleanup_mode=value.resource-cleanup-mode \
             bind_using_nowait=value.bind-nowait channel_use_mode=value.channel-use-mode"
        }
        ObjectKind::Parameters => "name vhost component value",
        ObjectKind::GlobalParameters => "name value",
        ObjectKind::VhostLimits => "vhost limits=value",
        ObjectKind::UserLimits => "username=user limits=value",
        ObjectKind::Nodes => {
            "name uptime run_queue processors os_pid fd_total total_erlang_processes=proc_total \
             memory_high_watermark=mem_limit has_memory_alarm_in_effect=mem_alarm \
             free_disk_space_low_watermark=disk_free_limit \
             has_free_disk_space_alarm_in_effect=disk_free_alarm rates_mode enabled_plugins \
             being_drained rabbitmq_version erlang_version erlang_full_version crypto_lib_version"
        }
        ObjectKind::FeatureFlags => "name state description=desc doc_url stability provided_by",
        ObjectKind::DeprecatedFeatures => {
            "name description=desc deprecation_phase doc_url provided_by state"
        }
        other => other.name_field(),
    }
}

/// Lists the objects of the virtual host, which is `/` by default.
pub(super) fn in_vhost(
    context: &CommandContext,
    line: &CommandLine,
    kind: ObjectKind,
) -> Result<()> {
    list(context, line, kind, Some(context.vhost()))
}

/// Lists the objects of all virtual hosts, unless one is selected.
pub(super) fn of_kind(
    context: &CommandContext,
    line: &CommandLine,
    kind: ObjectKind,
) -> Result<()> {
    list(context, line, kind, context.explicit_vhost())
}

/// Lists the objects of all virtual hosts.
pub(super) fn everywhere(
    context: &CommandContext,
    line: &CommandLine,
    kind: ObjectKind,
) -> Result<()> {
    list(context, line, kind, None)
}

fn list(
    context: &CommandContext,
    line: &CommandLine,
    kind: ObjectKind,
    vhost: Option<&str>,
) -> Result<()> {
    let path = kind.list_path(vhost, "");
    let mut rows = match page(line)? {
        None => fetch(context, &path)?,
        Some((page, size)) if kind.is_paged() => {
            let path = format!("{path}?page={page}&page_size={size}");
            into_elements(context.client()?.get(&path)?["items"].take())
        }
        Some((page, size)) => {
            let rows = fetch(context, &path)?.into_iter();
            rows.skip(size.saturating_mul(page - 1))
                .take(size)
                .collect()
        }
    };
    if kind == ObjectKind::FederationUpstreams {
        rows.iter_mut().for_each(crate::redact::link);
    }
    show(context, line, kind, &rows);
    Ok(())
}

/// Returns the number and the size of the page, if the line asks for one.
fn page(line: &CommandLine) -> Result<Option<(usize, usize)>> {
    match (
        line.number::<usize>("page")?,
        line.number::<usize>("page-size")?,
    ) {
        (None, None) => Ok(None),
        (Some(0), _) | (_, Some(0)) => Err(line.refusal("needs a --page and --page-size above 0")),
        (page, size) => Ok(Some((page.unwrap_or(1), size.unwrap_or(PAGE_SIZE_DEFAULT)))),
    }
}

pub(super) fn fetch(context: &CommandContext, path: &str) -> Result<Vec<Value>> {
    Ok(into_elements(context.client()?.get(path)?))
}

pub(super) fn queue(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let path = api_path(["queues", context.vhost(), line.text("name")]);
    let queue = context.client()?.get(&path)?;
    show(context, line, ObjectKind::Queues, &[queue]);
    Ok(())
}

pub(super) fn user_limits(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let path = api_path(["user-limits"].into_iter().chain(line.get("username")));
    show(
        context,
        line,
        ObjectKind::UserLimits,
        &fetch(context, &path)?,
    );
    Ok(())
}

pub(super) fn user_connections(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let path = api_path(["connections", "username", line.text("username")]);
    let rows = fetch(context, &path)?;
    print_table(context, line, "name node username=user vhost", &rows);
    Ok(())
}

pub(super) fn parameters(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let component = line.get("component");
    let mut rows = fetch(context, "/api/parameters")?;
    rows.retain(|row| {
        row["vhost"] == context.vhost() && component.is_none_or(|name| row["component"] == name)
    });
    show(context, line, ObjectKind::Parameters, &rows);
    Ok(())
}

pub(super) fn deprecated_features_in_use(
    context: &CommandContext,
    line: &CommandLine,
) -> Result<()> {
    let rows = fetch(context, "/api/deprecated-features/used")?;
    show(context, line, ObjectKind::DeprecatedFeatures, &rows);
    Ok(())
}

pub(super) fn show(context: &CommandContext, line: &CommandLine, kind: ObjectKind, rows: &[Value]) {
    print_table(context, line, columns(kind), rows);
}

fn print_table(context: &CommandContext, line: &CommandLine, columns: &str, rows: &[Value]) {
    let known = columns.split(' ');
    let known = known.map(|column| column.split_once('=').unwrap_or((column, column)));
    let mut columns: Vec<(&str, &str)> = known.collect();
    if let Some(chosen) = line.get("columns") {
        // A name that is no header selects a field of the API, as in `sluicectl`.
        let chosen = chosen.split(',').map(str::trim).map(|name| {
            let mut all = columns.iter().copied();
            let found = all.find(|(header, _)| header.eq_ignore_ascii_case(name));
            found.unwrap_or((name, name))
        });
        columns = chosen.collect();
    }
    let (mut table, style) = if line.is_non_interactive {
        (Table::without_header(columns.len()), TableStyle::Borderless)
    } else {
        let style = context.global_options().table_style;
        let table = Table::new(columns.iter().map(|(header, _)| *header));
        (table, style.unwrap_or(TableStyle::Modern))
    };
    for row in rows {
        let values = columns.iter().map(|(_, field)| field_at(row, field));
        table.push(values.map(|value| value.map(text).unwrap_or_default()));
    }
    print(&table.styled(style));
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        Value::Object(fields) => {
            let pairs = fields.iter().map(|(key, value)| format!("{key}: {value}"));
            pairs.collect::<Vec<_>>().join(",")
        }
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}
