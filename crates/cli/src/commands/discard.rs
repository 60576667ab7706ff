//! `sluicectl discard`: removes chosen messages from a queue or a delayed exchange, one batch per
//! request.

use clap::Args;
use management_api::{DiscardReport, DiscardRequest, api_path};
use serde_json::json;

use super::redrive::MessageSelection;
use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::output::count_of;

/// Remove chosen messages for good, including scheduled and delayed ones.
#[derive(Args, Debug)]
pub(crate) struct Discard {
    /// The queue.
    #[arg(required_unless_present = "exchange", conflicts_with = "exchange")]
    queue: Option<String>,
    /// A delayed exchange, instead of a queue.
    #[arg(short = 'x', long)]
    exchange: Option<String>,
    #[command(flatten)]
    selection: MessageSelection,
}

impl Discard {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let (client, vhost, selection) = (context.client()?, context.vhost(), &self.selection);
        let (kind, name, path) = match (&self.exchange, self.queue.as_deref().unwrap_or_default()) {
            (Some(name), _) => (
                "exchange",
                &**name,
                api_path(["exchanges", vhost, name, "delayed", "discard"]),
            ),
            (None, name) => ("queue", name, api_path(["queues", vhost, name, "discard"])),
        };
        let mut request = DiscardRequest {
            filter: selection.filter()?,
            rate: selection.rate,
            dry_run: selection.dry_run,
            ..DiscardRequest::default()
        };
        let mut sum = DiscardReport {
            dry_run: selection.dry_run,
            more: true,
            ..DiscardReport::default()
        };
        while sum.more && selection.limit != Some(sum.matched) {
            request.limit = selection
                .limit
                .map(|limit| limit.saturating_sub(sum.matched));
            let response = client.post(&path, &json!(request)).map_err(|error| {
                Failure::from(error).while_doing(&format!(
                    "discard messages from {kind} '{name}' in vhost '{vhost}'"
                ))
            })?;
            let part: DiscardReport = serde_json::from_value(response)?;
            (request.after, request.until) = (part.last_entry, request.until.or(part.newest_entry));
            sum.examined += part.examined;
            sum.matched += part.matched;
            sum.discarded += part.discarded;
            sum.more = part.more;
        }
        context.print_result(&json!(sum), || {
            let examined = count_of(sum.examined, "messages");
            if sum.dry_run {
                format!("{} of {examined} would be discarded\n", sum.matched)
            } else {
                format!("{} of {examined} discarded\n", sum.discarded)
            }
        })
    }
}
