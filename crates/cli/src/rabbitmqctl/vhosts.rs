//! Commands for virtual hosts and their limits.

use management_api::api_path;
use serde_json::{Map, Value, json};

use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, Failure, Result, optional};
use crate::terminal::{print, print_line};
use crate::untyped::string;

use super::command_line::CommandLine;
use super::limits;
use super::lists::fetch;
use super::rows::{self, Columns};

fn no_vhost(vhost: &str) -> Failure {
    Failure::new(EX_DATAERR, format!("Virtual host '{vhost}' does not exist"))
        .next_step("list_vhosts")
}

fn existing(context: &CommandContext, vhost: &str) -> Result<Value> {
    optional(context.client()?.get(&api_path(["vhosts", vhost])))?.ok_or_else(|| no_vhost(vhost))
}

/// Returns the virtual host metadata that the options set.
fn metadata_from_options(command_line: &CommandLine) -> Map<String, Value> {
    let names = [
        ("description", "description"),
        ("tags", "tags"),
        ("default-queue-type", "default_queue_type"),
    ];
    let given = names.iter().filter_map(|(option, field)| {
        let value = command_line.option(option)?;
        Some(((*field).to_owned(), json!(value)))
    });
    given.collect()
}

// rabbitmq: adding an existing vhost succeeds and changes nothing
pub(super) fn add_vhost(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [vhost] = command_line.exact_arguments(["vhost"])?;
    command_line.banner(&format!("Adding vhost \"{vhost}\" ..."));
    let client = context.client()?;
    let path = api_path(["vhosts", vhost]);
    if optional(client.get(&path))?.is_some() {
        return Ok(());
    }
    client.put(&path, &metadata_from_options(command_line).into())?;
    // rabbitmq: the HTTP API grants the creator permissions, but rabbitmqctl grants none
    let whoami = client.get("/api/whoami")?;
    let path = api_path(["permissions", vhost, string(&whoami, "name")]);
    optional(client.delete(&path)).map(drop)
}

pub(super) fn delete_vhost(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [vhost] = command_line.exact_arguments(["vhost"])?;
    command_line.banner(&format!("Deleting vhost \"{vhost}\" ..."));
    let path = api_path(["vhosts", vhost]);
    optional(context.client()?.delete(&path))?.ok_or_else(|| no_vhost(vhost))
}

#[rustfmt::skip]
const VHOSTS: Columns = Columns {
    names: &[
        "name", "tracing", "cluster_state", "description", "tags", "default_queue_type", "metadata",
        "protected_from_deletion",
    ],
    paths: &[],
    defaults: &["name"],
};

pub(super) fn list_vhosts(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let fields = VHOSTS.select(command_line)?;
    command_line.banner("Listing vhosts ...");
    rows::show(command_line, &fetch(context, "/api/vhosts")?, &fields)
}

/// Returns the fields of a virtual host that an update must send again to preserve them.
fn preserved_fields(found: &Value) -> Map<String, Value> {
    let fields = [
        "description",
        "tags",
        "default_queue_type",
        "tracing",
        "protected_from_deletion",
    ];
    let kept = fields.iter().filter_map(|field| {
        let value = found.get(*field).filter(|value| !value.is_null())?;
        Some(((*field).to_owned(), value.clone()))
    });
    kept.collect()
}

fn change(context: &CommandContext, vhost: &str, changes: Map<String, Value>) -> Result<()> {
    let mut body = preserved_fields(&existing(context, vhost)?);
    body.extend(changes);
    context
        .client()?
        .put(&api_path(["vhosts", vhost]), &body.into())?;
    Ok(())
}

fn set_field(context: &CommandContext, vhost: &str, field: &str, value: Value) -> Result<()> {
    change(context, vhost, Map::from_iter([(field.to_owned(), value)]))
}

pub(super) fn update_vhost_metadata(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [vhost] = command_line.exact_arguments(["vhost"])?;
    command_line.banner(&format!("Updating metadata of vhost \"{vhost}\" ..."));
    change(context, vhost, metadata_from_options(command_line))
}

pub(super) fn set_vhost_tags(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let Some((vhost, tags)) = command_line.arguments().split_first() else {
        return command_line.exact_arguments(["vhost"]).map(|_| ());
    };
    let listed = tags.join(", ");
    command_line.banner(&format!(
        "Setting tags for vhost \"{vhost}\" to [{listed}] ..."
    ));
    set_field(context, vhost, "tags", json!(tags))
}

pub(super) fn protect(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [vhost] = command_line.exact_arguments(["vhost"])?;
    command_line.banner(&format!("Protecting vhost \"{vhost}\" from deletion ..."));
    existing(context, vhost)?;
    let path = api_path(["vhosts", vhost, "deletion", "protection"]);
    context.client()?.post(&path, &json!({}))?;
    Ok(())
}

pub(super) fn unprotect(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [vhost] = command_line.exact_arguments(["vhost"])?;
    command_line.banner(&format!(
        "Removing deletion protection from vhost \"{vhost}\" ..."
    ));
    existing(context, vhost)?;
    let path = api_path(["vhosts", vhost, "deletion", "protection"]);
    context.client()?.delete(&path)?;
    Ok(())
}

/// Only checks that the virtual host exists. Virtual hosts never stop on their own in this broker.
pub(super) fn restart_vhost(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let vhost = command_line.vhost();
    command_line.banner(&format!("Trying to restart vhost '{vhost}' ..."));
    existing(context, vhost)?;
    print_line(&format!("Vhost '{vhost}' is running"));
    Ok(())
}

pub(super) fn trace_on(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let vhost = command_line.vhost();
    command_line.banner(&format!("Starting tracing for vhost \"{vhost}\" ..."));
    set_field(context, vhost, "tracing", json!(true))?;
    print_line(&format!("Trace enabled for vhost {vhost}"));
    Ok(())
}

pub(super) fn trace_off(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let vhost = command_line.vhost();
    command_line.banner(&format!("Stopping tracing for vhost \"{vhost}\" ..."));
    set_field(context, vhost, "tracing", json!(false))?;
    print_line(&format!("Trace disabled for vhost {vhost}"));
    Ok(())
}

pub(super) fn set_vhost_limits(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [limits] = command_line.exact_arguments(["definition"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Setting vhost limits to \"{limits}\" for vhost \"{vhost}\" ..."
    ));
    for (name, value) in crate::arguments::json_object(limits)? {
        let path = api_path(["vhost-limits", vhost, &name]);
        context.client()?.put(&path, &json!({"value": value}))?;
    }
    Ok(())
}

pub(super) fn clear_vhost_limits(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let vhost = command_line.vhost();
    command_line.banner(&format!("Clearing vhost \"{vhost}\" limits ..."));
    limits::clear_all(context.client()?, "vhost-limits", vhost)
}

pub(super) fn list_vhost_limits(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    if command_line.has("global") {
        command_line.banner("Listing limits for all vhosts ...");
        let fields = [("vhost", "vhost"), ("limits", "value")];
        return rows::show(command_line, &fetch(context, "/api/vhost-limits")?, &fields);
    }
    let vhost = command_line.vhost();
    command_line.banner(&format!("Listing limits for vhost \"{vhost}\" ..."));
    let value = limits::fetch(context.client()?, "vhost-limits", vhost)?;
    print(&format!("{}\n", Value::Object(value)));
    Ok(())
}
