//! Commands for shovels and federation links.

use management_api::{SHOVEL_COMPONENT, Shovel, api_path};
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::commands::federation;
use crate::commands::shovel::{self, Action};
use crate::failure::{Result, optional};

use super::command_line::CommandLine;
use super::rows::{self, Field};

const SHOVEL_FIELDS: [Field; 16] = [
    ("name", "name"),
    ("vhost", "vhost"),
    ("type", "type"),
    ("state", "state"),
    ("source", "src_uri"),
    ("source_protocol", "src_protocol"),
    ("source_queue", "src_queue"),
    ("source_exchange", "src_exchange"),
    ("source_exchange_key", "src_exchange_key"),
    ("destination", "dest_uri"),
    ("destination_protocol", "dest_protocol"),
    ("destination_queue", "dest_queue"),
    ("destination_exchange", "dest_exchange"),
    ("destination_exchange_key", "dest_exchange_key"),
    ("termination_reason", "reason"),
    ("last_changed", "timestamp"),
];

const LINK_FIELDS: [Field; 13] = [
    ("id", "id"),
    ("vhost", "vhost"),
    ("type", "type"),
    ("upstream", "upstream"),
    ("uri", "uri"),
    ("exchange", "exchange"),
    ("upstream_exchange", "upstream_exchange"),
    ("queue", "queue"),
    ("upstream_queue", "upstream_queue"),
    ("status", "status"),
    ("error", "error"),
    ("local_connection", "local_connection"),
    ("last_changed", "timestamp"),
];

pub(super) fn shovel_status(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    command_line.exact_arguments([])?;
    command_line.banner("Shovel status ...");
    let path = Shovel::list_path(command_line.option("vhost"));
    let shovels: Vec<Value> = context.client()?.get_as(&path)?;
    rows::show(command_line, &shovels, &SHOVEL_FIELDS)
}

pub(super) fn restart_shovel(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [name] = command_line.exact_arguments(["name"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Restarting dynamic Shovel {name} in virtual host {vhost}"
    ));
    Action::Restart.apply(context.client()?, vhost, name)
}

pub(super) fn delete_shovel(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [name] = command_line.exact_arguments(["name"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!("Deleting shovel {name} in vhost {vhost}"));
    let path = api_path(["parameters", SHOVEL_COMPONENT, vhost, name]);
    optional(context.client()?.delete(&path))?.ok_or_else(|| shovel::not_found(vhost, name))
}

pub(super) fn federation_status(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    command_line.exact_arguments([])?;
    command_line.banner("Listing federation links ...");
    let (vhost, only_down) = (command_line.option("vhost"), command_line.has("only-down"));
    let links = federation::links(context.client()?, vhost, only_down)?;
    rows::show(command_line, &links, &LINK_FIELDS)
}

pub(super) fn restart_federation_link(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [id] = command_line.exact_arguments(["link_id"])?;
    command_line.banner(&format!("Restarting federation link {id}"));
    federation::restart(context.client()?, command_line.option("vhost"), id)
}
