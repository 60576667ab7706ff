//! `sluicectl route`: shows which queues a message would be routed to.

use clap::Args;
use management_api::api_path;
use serde_json::json;

use crate::arguments::merged_object;
use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::object_kinds::exchange_in_path;
use crate::untyped::items;

/// Show which queues a message would be routed to, and why.
#[derive(Args, Debug)]
pub(crate) struct Route {
    /// Exchange to publish to; the default exchange if omitted.
    #[arg(short = 'x', long, default_value = "")]
    exchange: String,
    /// Routing key.
    #[arg(short, long, default_value = "", alias = "routing-key")]
    key: String,
    /// Message header (repeatable).
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
}

impl Route {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let headers = merged_object(None, &self.headers)?;
        let exchange = exchange_in_path(&self.exchange);
        let path = api_path(["exchanges", context.vhost(), exchange, "route"]);
        let body = json!({"routing_key": self.key, "headers": headers});
        let response = context.client()?.post(&path, &body).map_err(|error| {
            Failure::from(error)
                .while_doing("find the route")
                .next_step("sluicectl list exchanges")
        })?;
        let rows = items(&response, "queues");
        if rows.is_empty() {
            context.print_status("the message would not be routed to any queue");
        }
        context.print_rows(rows, &[("QUEUE", "queue"), ("WHY", "why")], "queue")
    }
}
