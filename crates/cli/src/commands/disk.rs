//! `sluicectl disk`: shows disk usage, and the messages and consumers that keep segments from being
//! deleted.

use clap::Args;
use management_api::{DiskPin, NodeDisk, QueueDisk, api_path};
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::output::{Format, Table, bytes, count_of, duration_ms};
use crate::terminal::print;
use crate::untyped::elements;

use super::queue::fetch;
use super::watch::WatchOption;

/// How many segments are listed without `--count`.
const SEGMENTS_DEFAULT: usize = 10;

/// Show disk usage and the messages that prevent space from being reclaimed.
#[derive(Args, Debug)]
pub(crate) struct Disk {
    /// Show only this queue.
    queue: Option<String>,
    /// Number of segments to list, those with the most dead bytes first.
    #[arg(short = 'n', long, default_value_t = SEGMENTS_DEFAULT)]
    count: usize,
    #[command(flatten)]
    watch: WatchOption,
}

impl Disk {
    /// Returns the command `disk QUEUE`, without options.
    pub(super) fn of_queue(name: &str) -> Self {
        Self {
            queue: Some(name.to_owned()),
            count: SEGMENTS_DEFAULT,
            watch: WatchOption::default(),
        }
    }

    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        self.watch.run(|| self.show(context))
    }

    fn show(&self, context: &CommandContext) -> Result<()> {
        let Some(queue) = &self.queue else {
            return self.show_nodes(context);
        };
        let disk = fetch(context, queue, "disk")?;
        context.print_response(&disk, |disk| self.format_queues(std::slice::from_ref(disk)))
    }

    fn show_nodes(&self, context: &CommandContext) -> Result<()> {
        let client = context.client()?;
        let nodes = client.get("/api/nodes")?;
        if elements(&nodes).len() <= 1 {
            let disk = client.get("/api/disk")?;
            return context.print_response(&disk, |disk| self.format_node(disk));
        }
        let report_of = |node: &Value| {
            let name = node["name"].as_str().unwrap_or_default();
            let report = client.get(&api_path(["nodes", name, "disk"]));
            report.unwrap_or_else(|error| {
                let why = Failure::from(error).summary();
                json!({"node": name, "error": why})
            })
        };
        let reports: Vec<Value> = elements(&nodes).iter().map(report_of).collect();
        if context.format() == Format::Table {
            print(&self.format_cluster(reports)?);
            return Ok(());
        }
        // Scripts read the figures of the node that answers at the top level.
        let mut disk = client.get("/api/disk")?;
        if let Some(fields) = disk.as_object_mut() {
            fields.insert("nodes".to_owned(), Value::Array(reports));
        }
        context.print_object(&disk)
    }

    /// Compares the nodes in one table, which the report of each follows.
    fn format_cluster(&self, reports: Vec<Value>) -> Result<String> {
        let mut table = Table::new(["NODE", "FREE", "ALARM BELOW", "BROKER FILES", "STATE"]);
        let mut details = String::new();
        for report in reports {
            if let Some(error) = report["error"].as_str() {
                let name = report["node"].as_str().unwrap_or_default();
                let state = format!("no report: {error}");
                table.push([name, "", "", "", state.as_str()]);
                continue;
            }
            let NodeDisk {
                node,
                queue_count,
                disk,
            } = serde_json::from_value(report)?;
            let state = if disk.publishers_held {
                "BLOCKS PUBLISHERS"
            } else {
                "no alarm"
            };
            table.push([
                node.clone(),
                bytes(disk.free_bytes),
                bytes(threshold_bytes(&disk)),
                bytes(file_bytes(&disk)),
                state.to_owned(),
            ]);
            let mut heading = Table::without_header(1);
            heading.push([match disk.queues.len() {
                shown if shown < queue_count => {
                    format!("node {node}, with the largest {shown} of {queue_count} queues")
                }
                _ => format!("node {node}"),
            }]);
            details.push_str(&format!("\n{heading}{}", self.format_node(&disk)));
        }
        Ok(format!("{table}{details}"))
    }

    fn format_node(&self, disk: &management_api::Disk) -> String {
        let mut text = summary(disk);
        if !disk.queues.is_empty() {
            text.push('\n');
            text.push_str(&self.format_queues(&disk.queues));
        }
        text
    }

    fn format_queues(&self, queues: &[QueueDisk]) -> String {
        let mut table = Table::new([
            "VHOST", "QUEUE", "LIVE", "DEAD", "JOURNAL", "PAGED", "SEGMENTS",
        ]);
        for queue in queues {
            table.push([
                queue.vhost.clone(),
                queue.queue.clone(),
                bytes(queue.live_bytes),
                bytes(queue.dead_bytes),
                bytes(queue.journal_bytes),
                bytes(queue.paged_bytes),
                queue.segments.to_string(),
            ]);
        }
        let mut parts = vec![
            table.to_string(),
            format_forecasts(queues),
            self.format_pinned_segments(queues),
        ];
        parts.retain(|part| !part.is_empty());
        parts.join("\n")
    }

    /// Lists the message that pins each segment. Across all queues, segments with the most dead
    /// bytes come first.
    fn format_pinned_segments(&self, queues: &[QueueDisk]) -> String {
        let mut pins: Vec<(&QueueDisk, &DiskPin)> = queues
            .iter()
            .flat_map(|queue| queue.pinned_by.iter().map(move |pin| (queue, pin)))
            .collect();
        if pins.is_empty() {
            return String::new();
        }
        pins.sort_by_key(|(_, pin)| std::cmp::Reverse(pin.dead_bytes));
        let more = pins.len().saturating_sub(self.count);
        pins.truncate(self.count);
        let mut table = Table::new([
            "QUEUE",
            "SEGMENT",
            "LIVE",
            "DEAD",
            "OLDEST ENTRY",
            "PUBLISHED",
            "STATE",
            "HELD BY",
            "SINCE",
        ]);
        for (queue, pin) in pins {
            table.push([
                queue.queue.clone(),
                pin.segment.to_string(),
                bytes(pin.live_bytes),
                bytes(pin.dead_bytes),
                pin.entry.to_string(),
                pin.published.clone().unwrap_or_default(),
                pin.state.clone(),
                held_by(pin),
                pin.held_since.clone().unwrap_or_default(),
            ]);
        }
        let mut text = table.to_string();
        if more > 0 {
            text.push_str(&format!("and {}\n", count_of(more, "more segments")));
        }
        text
    }
}

/// Lists the rates and the worst case of each queue that has a forecast.
fn format_forecasts(queues: &[QueueDisk]) -> String {
    if queues.iter().all(|queue| queue.forecast.is_none()) {
        return String::new();
    }
    let mut table = Table::new([
        "VHOST",
        "QUEUE",
        "INCOMING",
        "GROWTH",
        "LONGEST STALL",
        "WORST CASE",
    ]);
    let unbounded = || "unbounded".to_owned();
    for queue in queues {
        let Some(forecast) = &queue.forecast else {
            continue;
        };
        table.push([
            queue.vhost.clone(),
            queue.queue.clone(),
            format!("{}/s", bytes(forecast.incoming_bytes_per_s)),
            byte_rate(forecast.growth_bytes_per_s),
            forecast.worst_case_s.map_or_else(unbounded, duration_s),
            forecast.worst_case_bytes.map_or_else(unbounded, bytes),
        ]);
    }
    table.to_string()
}

fn byte_rate(bytes_per_s: i64) -> String {
    let sign = if bytes_per_s < 0 { "-" } else { "" };
    format!("{sign}{}/s", bytes(bytes_per_s.unsigned_abs()))
}

fn duration_s(seconds: u64) -> String {
    duration_ms(seconds.saturating_mul(1000))
}

/// Describes the consumer and channel that hold a message.
fn held_by(pin: &DiskPin) -> String {
    match (&pin.consumer_tag, &pin.channel) {
        (Some(consumer), Some(channel)) => format!("{consumer} on {channel}"),
        (None, Some(channel)) => format!("basic.get on {channel}"),
        (Some(consumer), None) => consumer.clone(),
        (None, None) => String::new(),
    }
}

/// Returns the free space below which publishers are blocked.
fn threshold_bytes(disk: &management_api::Disk) -> u64 {
    disk.free_limit_bytes.saturating_add(disk.reserve_bytes)
}

fn file_bytes(disk: &management_api::Disk) -> u64 {
    disk.journal_bytes + disk.segment_bytes + disk.paged_bytes + disk.checkpoint_bytes
}

fn summary(disk: &management_api::Disk) -> String {
    let mut table = Table::without_header(2);
    let mut line = |label: &str, value: String| table.push([label.to_owned(), value]);
    line("journal", bytes(disk.journal_bytes));
    line("segments", bytes(disk.segment_bytes));
    line("paged out", bytes(disk.paged_bytes));
    line("checkpoints", bytes(disk.checkpoint_bytes));
    line("total", bytes(file_bytes(disk)));
    let blocked = if disk.publishers_held {
        ", PUBLISHERS ARE BLOCKED"
    } else {
        ""
    };
    let (free, threshold) = (bytes(disk.free_bytes), bytes(threshold_bytes(disk)));
    line("free", format!("{free}, alarm below {threshold}{blocked}"));
    if let Some(forecast) = &disk.forecast {
        let mut text = byte_rate(forecast.growth_bytes_per_s);
        if let Some(left) = forecast.full_in_s.map(duration_s) {
            text.push_str(&format!(", publishers will be blocked in {left}"));
        }
        line("growth", text);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn the_threshold_has_the_reserve_that_the_node_reports() {
        let disk = json!({
            "journal_bytes": 0, "segment_bytes": 0, "paged_bytes": 0, "checkpoint_bytes": 0,
            "free_bytes": 900, "free_limit_bytes": 500, "reserve_bytes": 20,
            "publishers_held": false, "queues": [],
        });
        assert_eq!(threshold_bytes(&from_value(disk).unwrap()), 520);
    }

    #[test]
    fn disk_report_lists_pinned_segments() {
        let disk = json!({
            "journal_bytes": 134_221_824, "segment_bytes": 18_874_368, "paged_bytes": 0,
            "checkpoint_bytes": 16, "free_bytes": 5_u64 << 30, "free_limit_bytes": 50_000_000,
            "reserve_bytes": 64 << 20, "publishers_held": false,
            "forecast": {"growth_bytes_per_s": 1_048_576, "full_in_s": 5_000, "watched_s": 60},
            "queues": [
                {"vhost": "/", "queue": "orders", "recovered": true, "segments": 2,
                 "live_bytes": 2_048, "dead_bytes": 18_000_000, "journal_bytes": 512, "paged_bytes": 0,
                 "pinned_by": [
                    {"segment": 1, "live_messages": 1, "live_bytes": 100, "dead_bytes": 10,
                     "entry": 7, "state": "ready"},
                    {"segment": 2, "live_messages": 3, "live_bytes": 300, "dead_bytes": 9_000_000,
                     "entry": 9, "published": "2026-01-01T00:00:00Z", "state": "unacked",
                     "channel": "1.2.3.4:5 -> 6.7.8.9:5672 (1)", "consumer_tag": "c1",
                     "held_since": "2026-01-02T00:00:00Z"}]},
                {"vhost": "/", "queue": "cold", "recovered": true, "segments": 1, "live_bytes": 0,
                 "dead_bytes": 0, "journal_bytes": 0, "paged_bytes": 0, "pinned_by": []}],
        });
        let shown = Disk {
            queue: None,
            count: 1,
            watch: WatchOption::default(),
        };
        insta::assert_snapshot!(shown.format_node(&from_value(disk).unwrap()), @r"
        journal      128.0 MiB
        segments     18.0 MiB
        paged out    0 B
        checkpoints  16 B
        total        146.0 MiB
        free         5.0 GiB, alarm below 111.7 MiB
        growth       1.0 MiB/s, publishers will be blocked in 1 h 23 min

        VHOST  QUEUE   LIVE     DEAD      JOURNAL  PAGED  SEGMENTS
        /      orders  2.0 KiB  17.2 MiB  512 B    0 B           2
        /      cold    0 B      0 B       0 B      0 B           1

        QUEUE   SEGMENT  LIVE   DEAD     OLDEST ENTRY  PUBLISHED             STATE    HELD BY                              SINCE
        orders        2  300 B  8.6 MiB             9  2026-01-01T00:00:00Z  unacked  c1 on 1.2.3.4:5 -> 6.7.8.9:5672 (1)  2026-01-02T00:00:00Z
        and 1 more segment
        ");
    }

    #[test]
    fn a_queue_is_shown_with_its_worst_case() {
        let queue = |name: &str, forecast: Value| {
            let queue = json!({"vhost": "/", "queue": name, "forecast": forecast, "recovered": true,
                "segments": 0, "live_bytes": 0, "dead_bytes": 0, "journal_bytes": 0,
                "paged_bytes": 0, "pinned_by": []});
            from_value(queue).unwrap()
        };
        let bounded = json!({"incoming_bytes_per_s": 1_024, "growth_bytes_per_s": -10,
            "watched_s": 60, "worst_case_s": 37_800, "worst_case_bytes": 38_707_200});
        let open = json!({"incoming_bytes_per_s": 5, "growth_bytes_per_s": 5, "watched_s": 60});
        let queues = [
            queue("orders", bounded),
            queue("logs", open),
            queue("transient", Value::Null),
        ];
        let shown = format_forecasts(&queues);
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let rows: Vec<String> = shown.lines().skip(1).map(words).collect();
        let expected = [
            "/ orders 1.0 KiB/s -10 B/s 10 h 30 min 36.9 MiB",
            "/ logs 5 B/s 5 B/s unbounded unbounded",
        ];
        assert_eq!(rows, expected);
    }
}
