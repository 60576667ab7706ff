//! `sluicectl close`: closes client connections.

use std::time::Duration;

use clap::{Args, Subcommand};
use management_api::{Client, api_path};

use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, Failure, Result, is_not_found, optional};
use crate::object_kinds::ObjectKind;
use crate::output::count_of;
use crate::progress;
use crate::untyped::elements;

/// Close client connections.
#[derive(Debug, Subcommand)]
pub(crate) enum Close {
    /// Close one connection by name.
    #[command(alias = "connections")]
    Connection {
        /// Connection name, or the name that its client has given it.
        name: String,
        #[command(flatten)]
        why: CloseReason,
    },
    /// Close all connections of a user.
    User {
        /// User name.
        #[arg(id = "of_user", value_name = "USER")]
        user: String,
        #[command(flatten)]
        why: CloseReason,
    },
    /// Close all connections, or only those in --vhost.
    All {
        #[command(flatten)]
        why: CloseReason,
    },
}

#[derive(Args, Debug)]
pub(crate) struct CloseReason {
    /// Reason sent to the clients.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// Returns a client that sends `reason` with its close requests. Without a reason, the broker uses
/// its default text.
pub(crate) fn client(context: &CommandContext, reason: Option<&str>) -> Result<Client> {
    let client = context.client()?.clone();
    Ok(match reason {
        None | Some("") => client,
        Some(reason) => client.with_reason(reason),
    })
}

impl Close {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        match self {
            Self::Connection { name, why } => {
                let client = client(context, why.reason.as_deref())?;
                let mut closed = client.delete(&api_path(["connections", name]));
                if closed.as_ref().is_err_and(is_not_found)
                    && let Some(found) = connection_of_client(context, name)?
                {
                    closed = client.delete(&api_path(["connections", found.as_str()]));
                }
                closed.map_err(|error| {
                    Failure::from(error)
                        .while_doing(&format!("close connection '{name}'"))
                        .next_step("sluicectl list connections")
                })?;
                context.print_status(format!("connection '{name}': closed"));
            }
            Self::User { user, why } => {
                let client = client(context, why.reason.as_deref())?;
                client.delete(&api_path(["connections", "username", user]))?;
                context.print_status(format!("connections of user '{user}': closed"));
            }
            Self::All { why } => {
                let selection = ConnectionSelection {
                    vhost: context.explicit_vhost(),
                    ..ConnectionSelection::default()
                };
                let closed = close_selected(context, &selection, why.reason.as_deref())?;
                context.print_status(format!("{} closed", count_of(closed, "connections")));
            }
        }
        Ok(())
    }
}

/// Returns the connection that its client has given this name. The instances of an application often
/// share a name, and closing healthy ones would delete their exclusive queues, so several are refused.
fn connection_of_client(context: &CommandContext, client_name: &str) -> Result<Option<String>> {
    let path = ObjectKind::Connections.list_path(context.explicit_vhost(), "");
    let list = context.client()?.get(&path)?;
    let mut names: Vec<String> = elements(&list)
        .iter()
        .filter(|row| row["user_provided_name"] == client_name)
        .filter_map(|row| row["name"].as_str().map(str::to_owned))
        .collect();
    if names.len() <= 1 {
        return Ok(names.pop());
    }
    let what = format!("{} connections have the name '{client_name}'", names.len());
    Err(Failure::new(EX_DATAERR, what)
        .why_each(names)
        .next_step("close one by its addresses; sluicectl list consumers shows what each holds"))
}

/// Which connections to close, and how quickly. The default is all of them at once.
#[derive(Debug, Default)]
pub(crate) struct ConnectionSelection<'a> {
    pub(crate) vhost: Option<&'a str>,
    pub(crate) node: Option<&'a str>,
    /// The maximum number of connections.
    pub(crate) limit: Option<usize>,
    /// The pause between two connections.
    pub(crate) delay: Duration,
}

/// Closes the selected connections and returns their number.
pub(crate) fn close_selected(
    context: &CommandContext,
    selection: &ConnectionSelection<'_>,
    reason: Option<&str>,
) -> Result<u64> {
    let client = client(context, reason)?;
    let list = client.get(&ObjectKind::Connections.list_path(selection.vhost, ""))?;
    let names: Vec<&str> = elements(&list)
        .iter()
        .filter(|row| selection.node.is_none_or(|node| row["node"] == node))
        .filter_map(|row| row["name"].as_str())
        .take(selection.limit.unwrap_or(usize::MAX))
        .collect();
    let bar = progress::bar(names.len() as u64, "closed", context.quiet());
    let mut closed = 0;
    for name in names {
        if closed > 0 {
            std::thread::sleep(selection.delay);
        }
        // The connection may have closed already.
        if optional(client.delete(&api_path(["connections", name])))?.is_some() {
            closed += 1;
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(closed)
}
