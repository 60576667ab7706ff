//! Commands for virtual hosts and their limits.

use management_api::api_path;
use serde_json::{Map, Value, json};

use crate::command_context::CommandContext;
use crate::commands::delete::is_not_found;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::terminal::{print, print_line};

use super::command_line::CommandLine;
use super::limits;
use super::lists::fetch;
use super::rows::{self, Field};
use super::{Handler, HandlerTable};

pub(super) const VERBS: HandlerTable = &[
    ("add_vhost", add_vhost as Handler),
    ("delete_vhost", delete_vhost),
    ("list_vhosts", list_vhosts),
    ("update_vhost_metadata", update_vhost_metadata),
    ("set_vhost_tags", set_vhost_tags),
    ("enable_vhost_deletion_protection", protect),
    ("disable_vhost_deletion_protection", unprotect),
    ("restart_vhost", restart_vhost),
    ("trace_on", trace_on),
    ("trace_off", trace_off),
    ("set_vhost_limits", set_vhost_limits),
    ("clear_vhost_limits", clear_vhost_limits),
    ("list_vhost_limits", list_vhost_limits),
];

fn no_vhost(vhost: &str) -> Failure {
    Failure::new(EX_DATAERR, format!("Virtual host '{vhost}' does not exist"))
        .next_step("list_vhosts")
}

fn existing(shell: &CommandContext, vhost: &str) -> Result<Value> {
    match shell.client()?.get(&api_path(["vhosts", vhost])) {
        Ok(found) => Ok(found),
        Err(error) if is_not_found(&error) => Err(no_vhost(vhost)),
        Err(error) => Err(error.into()),
    }
}

/// Returns the virtual host metadata that the options set.
fn metadata_from_options(asked: &CommandLine) -> Map<String, Value> {
    let names = [
        ("description", "description"),
        ("tags", "tags"),
        ("default-queue-type", "default_queue_type"),
    ];
    let given = names.iter().filter_map(|(option, field)| {
        let value = asked.option(option)?;
        Some(((*field).to_owned(), json!(value)))
    });
    given.collect()
}

// rabbitmq: adding an existing vhost succeeds and changes nothing
fn add_vhost(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [vhost] = asked.exact_arguments(["vhost"])?;
    asked.banner(&format!("Adding vhost \"{vhost}\" ..."));
    let client = shell.client()?;
    match client.get(&api_path(["vhosts", vhost])) {
        Ok(_) => Ok(()),
        Err(error) if is_not_found(&error) => {
            client.put(
                &api_path(["vhosts", vhost]),
                &metadata_from_options(asked).into(),
            )?;
            // rabbitmq: the HTTP API grants the creator permissions, but rabbitmqctl grants none
            let whoami = client.get("/api/whoami")?;
            let user = whoami["name"].as_str().unwrap_or_default();
            match client.delete(&api_path(["permissions", vhost, user])) {
                Err(error) if !is_not_found(&error) => Err(error.into()),
                _ => Ok(()),
            }
        }
        Err(error) => Err(error.into()),
    }
}

fn delete_vhost(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [vhost] = asked.exact_arguments(["vhost"])?;
    asked.banner(&format!("Deleting vhost \"{vhost}\" ..."));
    match shell.client()?.delete(&api_path(["vhosts", vhost])) {
        Ok(()) => Ok(()),
        Err(error) if is_not_found(&error) => Err(no_vhost(vhost)),
        Err(error) => Err(error.into()),
    }
}

fn list_vhosts(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    const FIELDS: &[Field] = &[
        ("name", "name"),
        ("tracing", "tracing"),
        ("cluster_state", "cluster_state"),
        ("description", "description"),
        ("tags", "tags"),
        ("default_queue_type", "default_queue_type"),
        ("metadata", "metadata"),
        ("protected_from_deletion", "protected_from_deletion"),
    ];
    let fields = rows::select_fields(asked, FIELDS, &["name"])?;
    asked.banner("Listing vhosts ...");
    rows::show(asked, &fetch(shell, "/api/vhosts")?, &fields)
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

fn change(shell: &CommandContext, vhost: &str, changes: Map<String, Value>) -> Result<()> {
    let mut body = preserved_fields(&existing(shell, vhost)?);
    body.extend(changes);
    shell
        .client()?
        .put(&api_path(["vhosts", vhost]), &body.into())?;
    Ok(())
}

fn update_vhost_metadata(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [vhost] = asked.exact_arguments(["vhost"])?;
    asked.banner(&format!("Updating metadata of vhost \"{vhost}\" ..."));
    change(shell, vhost, metadata_from_options(asked))
}

fn set_vhost_tags(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let Some((vhost, tags)) = asked.arguments().split_first() else {
        return asked.exact_arguments(["vhost"]).map(|_| ());
    };
    let listed = tags.join(", ");
    asked.banner(&format!(
        "Setting tags for vhost \"{vhost}\" to [{listed}] ..."
    ));
    change(
        shell,
        vhost,
        Map::from_iter([("tags".to_owned(), json!(tags))]),
    )
}

fn protect(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [vhost] = asked.exact_arguments(["vhost"])?;
    asked.banner(&format!("Protecting vhost \"{vhost}\" from deletion ..."));
    existing(shell, vhost)?;
    let path = api_path(["vhosts", vhost, "deletion", "protection"]);
    shell.client()?.post(&path, &json!({}))?;
    Ok(())
}

fn unprotect(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [vhost] = asked.exact_arguments(["vhost"])?;
    asked.banner(&format!(
        "Removing deletion protection from vhost \"{vhost}\" ..."
    ));
    existing(shell, vhost)?;
    let path = api_path(["vhosts", vhost, "deletion", "protection"]);
    shell.client()?.delete(&path)?;
    Ok(())
}

/// Only checks that the virtual host exists. Virtual hosts never stop on their own in this broker.
fn restart_vhost(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let vhost = asked.vhost();
    asked.banner(&format!("Trying to restart vhost '{vhost}' ..."));
    existing(shell, vhost)?;
    print_line(&format!("Vhost '{vhost}' is running"));
    Ok(())
}

fn trace_on(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let vhost = asked.vhost();
    asked.banner(&format!("Starting tracing for vhost \"{vhost}\" ..."));
    change(
        shell,
        vhost,
        Map::from_iter([("tracing".to_owned(), json!(true))]),
    )?;
    print_line(&format!("Trace enabled for vhost {vhost}"));
    Ok(())
}

fn trace_off(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let vhost = asked.vhost();
    asked.banner(&format!("Stopping tracing for vhost \"{vhost}\" ..."));
    change(
        shell,
        vhost,
        Map::from_iter([("tracing".to_owned(), json!(false))]),
    )?;
    print_line(&format!("Trace disabled for vhost {vhost}"));
    Ok(())
}

fn set_vhost_limits(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [limits] = asked.exact_arguments(["definition"])?;
    let vhost = asked.vhost();
    asked.banner(&format!(
        "Setting vhost limits to \"{limits}\" for vhost \"{vhost}\" ..."
    ));
    for (name, value) in crate::arguments::json_object(limits)? {
        let path = api_path(["vhost-limits", vhost, &name]);
        shell.client()?.put(&path, &json!({"value": value}))?;
    }
    Ok(())
}

fn clear_vhost_limits(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let vhost = asked.vhost();
    asked.banner(&format!("Clearing vhost \"{vhost}\" limits ..."));
    limits::clear_all(shell.client()?, "vhost-limits", vhost)
}

fn list_vhost_limits(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    if asked.has("global") {
        asked.banner("Listing limits for all vhosts ...");
        let fields: [&Field; 2] = [&("vhost", "vhost"), &("limits", "value")];
        return rows::show(asked, &fetch(shell, "/api/vhost-limits")?, &fields);
    }
    let vhost = asked.vhost();
    asked.banner(&format!("Listing limits for vhost \"{vhost}\" ..."));
    let value = limits::fetch(shell.client()?, "vhost-limits", vhost)?;
    print(&format!("{}\n", Value::Object(value)));
    Ok(())
}
