//! `sluicectl purge`: removes all ready messages from a queue.

use clap::Args;
use management_api::{Client, api_path};

use crate::arguments::ObjectName;
use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::output::count_of;
use crate::{progress, queue_counts};

/// Remove all ready messages from a queue.
#[derive(Args, Debug)]
pub(crate) struct Purge {
    #[command(flatten)]
    named: ObjectName,
}

impl Purge {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let name = self.named.get();
        let client = context.client()?;
        let path = api_path(["queues", context.vhost(), name]);
        let failed = |error| {
            Failure::from(error).while_doing(&format!(
                "purge queue '{name}' in vhost '{}'",
                context.vhost()
            ))
        };
        let before = ready(client, &path).map_err(failed)?;
        let messages = before.map_or_else(
            || "an unknown number of messages".to_owned(),
            |count| count_of(count, "messages"),
        );
        // A purge is one request, which the broker processes in slices. Show a spinner in case it
        // takes long.
        let bar = progress::spinner(&format!("purging {messages}"), context.quiet());
        let purged = client.delete(&format!("{path}/contents"));
        bar.finish_and_clear();
        purged.map_err(failed)?;
        context.print_status(format!("queue '{name}': purged {messages}"));
        Ok(())
    }
}

fn ready(client: &Client, path: &str) -> Result<Option<u64>, management_api::ClientError> {
    let queue = client.get(path)?;
    Ok(queue_counts::known(&queue, "messages_ready"))
}
