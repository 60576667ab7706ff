//! `sluicectl federation`: shows and restarts federation links, and the options that declare an
//! upstream.

use clap::{Args, Subcommand};
use management_api::{Client, FederationLink};
use serde_json::{Value, json};

use crate::arguments::ObjectName;
use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::object_kinds::ObjectKind;

use super::shovel::{LinkOptions, uris};

/// Show or restart federation links.
#[derive(Debug, Subcommand)]
pub(crate) enum Federation {
    /// Show the state of each link.
    Status {
        /// Show only the links that are neither starting nor running.
        #[arg(long)]
        only_down: bool,
    },
    /// Close a link's connection and start it again.
    Restart {
        /// ID of the link, as `federation status` shows it.
        id: String,
    },
}

impl Federation {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let (client, vhost) = (context.client()?, context.explicit_vhost());
        match self {
            Self::Status { only_down } => {
                let rows = links(client, vhost, *only_down)?;
                context.print_rows(&rows, ObjectKind::FederationLinks.columns(), "id")
            }
            Self::Restart { id } => {
                restart(client, vhost, id)?;
                context.print_status(format!("federation link {id}: restarted"));
                Ok(())
            }
        }
    }
}

/// Returns the links of one virtual host, or of all.
pub(crate) fn links(client: &Client, vhost: Option<&str>, only_down: bool) -> Result<Vec<Value>> {
    let path = if only_down {
        FederationLink::down_path(vhost)
    } else {
        FederationLink::list_path(vhost)
    };
    Ok(client.get_as(&path)?)
}

/// Restarts the link with this ID, on whichever node it runs.
pub(crate) fn restart(client: &Client, vhost: Option<&str>, id: &str) -> Result<()> {
    let links: Vec<FederationLink> = client.get_as(&FederationLink::list_path(vhost))?;
    let link = links.iter().find(|link| link.id == id).ok_or_else(|| {
        Failure::new(EX_DATAERR, format!("there is no federation link '{id}'"))
            .next_step("sluicectl federation status")
    })?;
    client
        .delete(&link.restart_path())
        .map_err(|error| Failure::from(error).while_doing(&format!("restart federation link {id}")))
}

/// The definition of a federation upstream.
#[derive(Args, Debug)]
pub(super) struct UpstreamBody {
    #[command(flatten)]
    pub(super) named: ObjectName,
    /// URI of the upstream broker (repeatable), or @FILE to read it from a file.
    #[arg(long, value_name = "URI")]
    uri: Vec<String>,
    /// Name of the exchange on the upstream. Defaults to the local name.
    #[arg(long, alias = "exchange-name", value_name = "NAME")]
    exchange: Option<String>,
    /// Name of the queue on the upstream. Defaults to the local name.
    #[arg(long, alias = "queue-name", value_name = "NAME")]
    queue: Option<String>,
    /// Number of links that a message of an exchange may cross.
    #[arg(long, value_name = "COUNT")]
    max_hops: Option<u32>,
    #[command(flatten)]
    common: LinkOptions,
}

impl UpstreamBody {
    /// Returns the value of the parameter.
    pub(super) fn value(&self) -> Result<Value> {
        let mut value = self.common.keys("prefetch-count")?;
        let options = [
            ("uri", uris(&self.uri)?.unwrap_or_default()),
            ("exchange", json!(self.exchange)),
            ("queue", json!(self.queue)),
            ("max-hops", json!(self.max_hops)),
        ];
        let given = options.into_iter().filter(|(_, value)| !value.is_null());
        value.extend(given.map(|(key, value)| (key.to_owned(), value)));
        if !value.contains_key("uri") {
            return Err(Failure::usage("an upstream needs a URI")
                .next_step("use --uri amqp://USER:PASSWORD@HOST, or --uri @FILE"));
        }
        Ok(Value::Object(value))
    }
}
