//! `sluicectl bind` and `unbind`: create and delete bindings to queues and exchanges.

use clap::{Args, ValueEnum};
use management_api::api_path;
use serde_json::{Map, Value, json};

use crate::arguments::DeclaredArguments;
use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::object_kinds::exchange_in_path;
use crate::untyped::elements;

/// The type of a binding's destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DestinationType {
    Queue,
    Exchange,
}

/// The arguments that identify a binding.
#[derive(Args, Debug)]
pub(crate) struct Bind {
    /// Source exchange.
    #[arg(required_unless_present = "source_option")]
    source: Option<String>,
    /// Destination queue or exchange.
    #[arg(required_unless_present = "destination_option")]
    destination: Option<String>,
    #[arg(long = "source", hide = true, conflicts_with = "source")]
    source_option: Option<String>,
    #[arg(long = "destination", hide = true, conflicts_with = "destination")]
    destination_option: Option<String>,
    /// Type of the destination.
    #[arg(long, value_enum, default_value = "queue")]
    to: DestinationType,
    /// Binding key.
    #[arg(short, long, default_value = "", alias = "routing-key")]
    key: String,
    #[command(flatten)]
    arguments: DeclaredArguments,
}

impl Bind {
    fn source(&self) -> &str {
        let given = self.source.as_deref().or(self.source_option.as_deref());
        given.unwrap_or_default()
    }

    fn destination(&self) -> &str {
        let given = self.destination.as_deref();
        given
            .or(self.destination_option.as_deref())
            .unwrap_or_default()
    }

    fn path(&self, context: &CommandContext) -> String {
        let (kind, destination) = match self.to {
            DestinationType::Queue => ("q", self.destination()),
            DestinationType::Exchange => ("e", exchange_in_path(self.destination())),
        };
        let source = exchange_in_path(self.source());
        api_path(["bindings", context.vhost(), "e", source, kind, destination])
    }

    /// Returns the path of the binding between the two ends that has this `properties_key`.
    pub(super) fn path_of(&self, context: &CommandContext, key: &str) -> String {
        format!("{}/{}", self.path(context), management_api::encoded(key))
    }

    fn describe(&self) -> String {
        format!(
            "binding '{}' -> '{}' with key '{}'",
            self.source(),
            self.destination(),
            self.key
        )
    }

    pub(crate) fn bind(&self, context: &CommandContext) -> Result<()> {
        let body = json!({"routing_key": self.key, "arguments": self.arguments.object()?});
        context
            .client()?
            .post(&self.path(context), &body)
            .map_err(|error| {
                Failure::from(error).while_doing(&format!("create {}", self.describe()))
            })?;
        context.print_status(format!("{}: created", self.describe()));
        Ok(())
    }

    pub(crate) fn unbind(&self, context: &CommandContext) -> Result<()> {
        let wanted = self.arguments.object()?;
        let client = context.client()?;
        let between = client.get(&self.path(context))?;
        let rows = elements(&between);
        let Some(found) = rows.iter().find(|row| self.matches_row(row, &wanted)) else {
            return Err(
                Failure::new(EX_DATAERR, format!("{} not found", self.describe()))
                    .next_step("sluicectl list bindings"),
            );
        };
        let key = found["properties_key"].as_str().unwrap_or("~");
        client.delete(&self.path_of(context, key))?;
        context.print_status(format!("{}: removed", self.describe()));
        Ok(())
    }

    fn matches_row(&self, row: &Value, arguments: &Map<String, Value>) -> bool {
        let theirs = row["arguments"].as_object().cloned().unwrap_or_default();
        row["routing_key"] == self.key.as_str() && theirs == *arguments
    }
}
