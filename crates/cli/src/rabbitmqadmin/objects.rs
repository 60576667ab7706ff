//! The changes whose options or defaults differ from those of `sluicectl`.

use std::io::Read;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use management_api::{Client, api_path, encoded};
use serde_json::{Value, json};

use crate::arguments::{merged_object, settings_object};
use crate::command_context::CommandContext;
use crate::commands::{close, definitions};
use crate::failure::{EX_DATAERR, Failure, Result, is_not_found, optional};
use crate::object_kinds::exchange_in_path;
use crate::rabbitmqctl;
use crate::terminal::print;
use crate::untyped::{elements, string};

use super::command_line::{CommandLine, FILE};
use super::forward::forward;

pub(super) fn declare_queue(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let arguments = merged_object(line.get("arguments"), &[])?;
    if line.is_version_1 || line.has("type") || arguments.contains_key("x-queue-type") {
        return forward(context, line, "declare queue");
    }
    // rabbitmq: version 2 does not use the default queue type of the virtual host
    forward(context, line, "declare queue --type=classic")
}

pub(super) fn declare_user(context: &CommandContext, line: &CommandLine) -> Result<()> {
    if line.has("password") == line.has("password-hash") {
        return Err(line.refusal("needs either --password or --password-hash"));
    }
    let line = match line.get("hashing-algorithm") {
        Some(short) if !short.starts_with("rabbit_") => {
            let short = short.replace('-', "").to_ascii_lowercase();
            let name = format!("rabbit_password_hashing_{short}");
            line.with("hashing-algorithm", &name)
        }
        _ => line.clone(),
    };
    forward(context, &line, "declare user")
}

/// Deletes what a path names. With `--idempotently`, it need not exist.
pub(super) fn delete(client: &Client, line: &CommandLine, path: &str) -> Result<()> {
    match client.delete(path) {
        Err(error) if line.is_on("idempotently") && is_not_found(&error) => Ok(()),
        Err(error) => Err(Failure::from(error).while_doing(&format!("delete {path}"))),
        Ok(()) => Ok(()),
    }
}

pub(super) fn delete_permissions(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let path = api_path(["permissions", context.vhost(), line.text("username")]);
    delete(context.client()?, line, &path)
}

pub(super) fn delete_parameter(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let (component, name) = (line.text("component"), line.text("name"));
    let path = api_path(["parameters", component, context.vhost(), name]);
    delete(context.client()?, line, &path)
}

pub(super) fn delete_binding(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let (source, destination) = (line.text("source"), line.text("destination"));
    let kind = match line.text("destination-type") {
        "queue" => "q",
        "exchange" => "e",
        _ => return Err(line.refusal("needs queue or exchange for --destination-type")),
    };
    let (key, client) = (line.text("routing-key"), context.client()?);
    let arguments = Value::Object(settings_object(line.get("arguments"), &[])?);
    let ends = ["e", exchange_in_path(source), kind, destination];
    let path = api_path(["bindings", context.vhost()].into_iter().chain(ends));
    let bindings = optional(client.get(&path))?.unwrap_or_default();
    let mut bindings = elements(&bindings).iter();
    match bindings.find(|row| row["routing_key"] == key && row["arguments"] == arguments) {
        Some(row) => {
            let path = format!("{path}/{}", encoded(string(row, "properties_key")));
            delete(client, line, &path)
        }
        None if line.is_on("idempotently") => Ok(()),
        None => {
            let what = format!("binding '{source}' -> '{destination}' with key '{key}' not found");
            Err(Failure::new(EX_DATAERR, what).next_step("rabbitmqadmin bindings list"))
        }
    }
}

/// Closes one connection, or those of a user.
pub(super) fn close(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let path = match line.get("username") {
        Some(user) => api_path(["connections", "username", user]),
        None => api_path(["connections", line.text("name")]),
    };
    let client = close::client(context, Some("closed via rabbitmqadmin"))?;
    delete(&client, line, &path)
}

pub(super) fn set_protection(
    context: &CommandContext,
    line: &CommandLine,
    method: &str,
) -> Result<()> {
    let path = api_path(["vhosts", line.text("name"), "deletion", "protection"]);
    context.client()?.send(method, &path, None)?;
    Ok(())
}

pub(super) fn rebalance(context: &CommandContext, _: &CommandLine) -> Result<()> {
    context
        .client()?
        .post("/api/rebalance/queues", &json!({}))?;
    Ok(())
}

pub(super) fn enable_feature_flag(context: &CommandContext, line: &CommandLine) -> Result<()> {
    enable(context.client()?, line.text("name"))
}

pub(super) fn enable_stable_feature_flags(context: &CommandContext, _: &CommandLine) -> Result<()> {
    let client = context.client()?;
    for flag in elements(&client.get("/api/feature-flags")?) {
        if flag["state"] == "disabled" && flag["stability"] == "stable" {
            enable(client, string(flag, "name"))?;
        }
    }
    Ok(())
}

fn enable(client: &Client, flag: &str) -> Result<()> {
    let enabled = client.put(&api_path(["feature-flags", flag, "enable"]), &json!({}));
    let failed = |error| Failure::from(error).while_doing(&format!("enable feature flag '{flag}'"));
    enabled.map(drop).map_err(failed)
}

/// Publishes a message. One that reaches no queue is reported, but is no failure.
pub(super) fn publish(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let payload = match (line.get("payload"), line.get("payload-file")) {
        (Some(_), Some(_)) => return Err(line.refusal("takes either --payload or --payload-file")),
        (None, Some("-")) => {
            let mut bytes = Vec::new();
            std::io::stdin().read_to_end(&mut bytes)?;
            bytes
        }
        (None, Some(file)) => crate::input::read(Path::new(file))?,
        (text, None) => text.unwrap_or("test").as_bytes().to_vec(),
    };
    let mut properties = merged_object(line.get("properties"), &[])?;
    // The message is persistent by default, as with `sluicectl publish`.
    properties.entry("delivery_mode").or_insert(json!(2));
    let body = json!({
        "properties": properties,
        "routing_key": line.text("routing-key"),
        "payload": BASE64_STANDARD.encode(payload),
        "payload_encoding": "base64",
    });
    let exchange = exchange_in_path(line.text("exchange"));
    let path = api_path(["exchanges", context.vhost(), exchange, "publish"]);
    let response = context.client()?.post(&path, &body);
    let response = response.map_err(|error| Failure::from(error).while_doing("publish"))?;
    print(if response["routed"] == true {
        "Message published and routed successfully\n"
    } else {
        "Message published but NOT routed\n"
    });
    Ok(())
}

// rabbitmq: version 2 removes the messages by default
pub(super) fn get(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let mode = line.get("ack-mode").unwrap_or("ack_requeue_false");
    forward(context, &line.with("ack-mode", mode), "get")
}

/// Exports the definitions of one virtual host, or of all.
pub(super) fn export(
    context: &CommandContext,
    line: &CommandLine,
    vhost: Option<&str>,
) -> Result<()> {
    if line.has("file") && line.is_on("stdout") {
        return Err(line.refusal("takes either --file or --stdout"));
    }
    definitions::export(&context.with_vhost(vhost), line.get("file").unwrap_or("-"))
}

/// Imports definitions into one virtual host, or into those that they name.
pub(super) fn import(
    context: &CommandContext,
    line: &CommandLine,
    vhost: Option<&str>,
) -> Result<()> {
    let (file, vhost) = match (line.get("file"), line.is_on("stdin"), line.get(FILE)) {
        (Some(file), false, None) => (file, vhost),
        (None, true, None) => ("-", vhost),
        // This is the form of version 1, in which --vhost selects the target.
        (None, false, file) => (file.unwrap_or("-"), vhost.or(context.explicit_vhost())),
        _ => return Err(line.refusal("takes either one file or --stdin")),
    };
    rabbitmqctl::import::import(context, file, vhost)
}
