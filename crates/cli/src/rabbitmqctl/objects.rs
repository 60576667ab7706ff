//! Commands that act on queues, connections and definitions.

use std::time::Duration;

use management_api::api_path;

use crate::command_context::CommandContext;
use crate::commands::close;
use crate::commands::definitions;
use crate::failure::{EX_DATAERR, EX_USAGE, Failure, Result, optional};
use crate::output::count_of;
use crate::queue_counts;
use crate::terminal::print;

use super::command_line::CommandLine;
use super::options::named_node;

pub(super) fn delete_queue(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [queue] = command_line.exact_arguments(["queue_name"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!("Deleting queue '{queue}' on vhost '{vhost}' ..."));
    let client = context.client()?;
    let path = api_path(["queues", vhost, queue]);
    let (if_empty, if_unused) = (command_line.has("if-empty"), command_line.has("if-unused"));
    let deleted = client.get(&path).and_then(|found| {
        client.delete(&format!("{path}?if-empty={if_empty}&if-unused={if_unused}"))?;
        Ok(found)
    });
    let Some(deleted) = optional(deleted)? else {
        return Err(Failure::new(EX_USAGE, "No such queue was found").next_step("list_queues"));
    };
    let ready = queue_counts::known(&deleted, "messages_ready");
    let with = ready.map(|count| format!(" with {}", count_of(count, "ready messages")));
    let with = with.unwrap_or_default();
    print(&format!("Queue was successfully deleted{with}\n"));
    Ok(())
}

pub(super) fn purge_queue(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [queue] = command_line.exact_arguments(["queue"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!("Purging queue '{queue}' in vhost '{vhost}' ..."));
    let path = api_path(["queues", vhost, queue, "contents"]);
    optional(context.client()?.delete(&path))?.ok_or_else(|| {
        let what = "Object (queue, stream, exchange, etc) was not found";
        Failure::new(EX_DATAERR, what).next_step("list_queues")
    })
}

pub(super) fn close_connection(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let (name, reason) = match command_line.arguments() {
        [name] => (name.as_str(), ""),
        _ => {
            let [name, reason] = command_line.exact_arguments(["connectionpid", "explanation"])?;
            (name, reason)
        }
    };
    command_line.banner(&format!("Closing connection {name}, reason: {reason}..."));
    // Accept the full name, or the `pid` of `list_connections`, which has no spaces.
    let name = if name.contains(' ') {
        name.to_owned()
    } else {
        name.replace("->", " -> ")
    };
    let client = close::client(context, Some(reason))?;
    optional(client.delete(&api_path(["connections", &name]))).map(drop)
}

pub(super) fn close_all_connections(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    // rabbitmq: --global means every virtual host, on one node
    let only_node = command_line
        .has("global")
        .then(|| named_node(context, command_line))
        .transpose()?;
    let delay_ms = command_line.number::<u64>("per-connection-delay")?;
    let selection = close::ConnectionSelection {
        vhost: command_line.option("vhost").filter(|_| only_node.is_none()),
        node: only_node.as_deref(),
        // rabbitmq: 0 means no limit
        limit: command_line
            .number::<usize>("limit")?
            .filter(|limit| *limit > 0),
        delay: Duration::from_millis(delay_ms.unwrap_or_default()),
    };
    let reason = command_line.arguments().first().map(String::as_str);
    command_line.banner("Closing all connections ...");
    let closed = close::close_selected(context, &selection, reason)?;
    print(&format!("Closed {closed} connections\n"));
    Ok(())
}

pub(super) fn close_all_user_connections(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let mut words = command_line.arguments().iter().map(String::as_str);
    let user = words.next().unwrap_or_default();
    command_line.banner(&format!("Closing connections of user {user} ..."));
    let client = close::client(context, words.next())?;
    optional(client.delete(&api_path(["connections", "username", user]))).map(drop)
}

fn require_json(command_line: &CommandLine) -> Result<()> {
    match command_line.option("format") {
        Some(format) if !format.eq_ignore_ascii_case("json") => {
            let what = format!("definitions in the format '{format}' are not supported");
            Err(Failure::new(EX_USAGE, what).next_step("use --format json"))
        }
        _ => Ok(()),
    }
}

pub(super) fn export_definitions(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    require_json(command_line)?;
    let file = command_line.arguments().first().map_or("-", String::as_str);
    if file != "-" {
        command_line.banner(&format!(
            "Exporting definitions in JSON to a file at \"{file}\" ..."
        ));
    }
    definitions::export(context, file)
}

pub(super) fn import_definitions(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    require_json(command_line)?;
    let file = command_line.arguments().first().map_or("-", String::as_str);
    command_line.banner(&format!(
        "Importing definitions in JSON from a file at \"{file}\" ..."
    ));
    super::import::import(context, file, context.explicit_vhost())?;
    command_line.banner("Successfully started definition import. This process is asynchronous and can take some time.");
    Ok(())
}
