//! `sluicectl top`: shows the busiest queues and refreshes the list.

use clap::{Args, ValueEnum};
use management_api::encoded;

use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::queue_counts;
use crate::terminal::watch;
use crate::untyped::items;

use super::watch::refresh_interval;

/// The metric that queues are sorted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SortMetric {
    /// Ready messages.
    Ready,
    /// Unacknowledged messages.
    Unacked,
    /// Messages published per second.
    In,
    /// Messages delivered per second.
    Out,
    /// Total size of messages in bytes.
    Bytes,
}

impl SortMetric {
    fn field(self) -> &'static str {
        match self {
            Self::Ready => "messages_ready",
            Self::Unacked => "messages_unacknowledged",
            Self::In => "message_stats.publish_details.rate",
            Self::Out => "message_stats.deliver_get_details.rate",
            Self::Bytes => "message_bytes",
        }
    }
}

/// Show the busiest queues, refreshing continuously.
#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Metric to sort by.
    #[arg(long, value_enum, default_value = "ready")]
    by: SortMetric,
    /// Number of queues to show.
    #[arg(short = 'n', long, default_value_t = 20)]
    count: usize,
    /// Seconds between refreshes.
    #[arg(short, long, default_value_t = 2.0, value_parser = crate::arguments::seconds)]
    every: f64,
    /// Print once and exit.
    #[arg(long)]
    once: bool,
}

impl Top {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let every = (!self.once).then(|| refresh_interval(self.every));
        watch(every, || self.show(context))
    }

    fn show(&self, context: &CommandContext) -> Result<()> {
        let list = crate::object_kinds::ObjectKind::Queues.list_path(context.explicit_vhost(), "");
        let size = self.count.clamp(1, 500);
        let sort = encoded(self.by.field());
        let path = format!("{list}?page=1&page_size={size}&sort={sort}&sort_reverse=true");
        let page = context.client()?.get(&path);
        let page = page.map_err(|error| Failure::of_list(error, context.explicit_vhost()))?;
        let rows = items(&page, "items");
        let defaults = [
            ("VHOST", "vhost"),
            ("NAME", "name"),
            ("READY", "messages_ready"),
            ("UNACKED", "messages_unacknowledged"),
            ("BYTES", "message_bytes"),
            ("IN/S", "message_stats.publish_details.rate"),
            ("OUT/S", "message_stats.deliver_get_details.rate"),
            ("ACK/S", "message_stats.ack_details.rate"),
            ("CONSUMERS", "consumers"),
        ];
        context.print_rows(rows, &defaults, "name")?;
        // These queues are sorted last, so they may not be among the rows.
        let unknown = queue_counts::unknown_queues(context.client()?, &list);
        if let Some(note) = unknown.and_then(queue_counts::unknown_text) {
            context.print_status(format!("{note}; see `sluicectl list queues`"));
        }
        Ok(())
    }
}
