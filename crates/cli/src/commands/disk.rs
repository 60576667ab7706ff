//! `sluicectl disk`: shows disk usage, and the messages and consumers that keep segments from being
//! deleted.

use clap::Args;
use management_api::encoded;
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::Result;
use crate::output::{Table, bytes, cell, count_of, duration_ms};

use super::watch::WatchOption;

/// Show disk usage and the messages that prevent space from being reclaimed.
#[derive(Args, Debug)]
pub(crate) struct Disk {
    /// Show only this queue.
    queue: Option<String>,
    /// Number of segments to list, those with the most dead bytes first.
    #[arg(short = 'n', long, default_value_t = 10)]
    count: usize,
    #[command(flatten)]
    watch: WatchOption,
}

impl Disk {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        self.watch.run(|| self.show(context))
    }

    fn show(&self, context: &CommandContext) -> Result<()> {
        let client = context.client()?;
        let Some(queue) = &self.queue else {
            let disk = client.get("/api/disk")?;
            return context.print_result(&disk, || self.format_node(&disk));
        };
        let vhost = encoded(context.vhost());
        let disk = client.get(&format!("/api/queues/{vhost}/{}/disk", encoded(queue)))?;
        let alone = std::slice::from_ref(&disk);
        context.print_result(&disk, || self.format_queues(alone))
    }

    fn format_node(&self, disk: &Value) -> String {
        let queues = disk["queues"].as_array().map_or(&[][..], Vec::as_slice);
        let mut text = summary(disk);
        if !queues.is_empty() {
            text.push('\n');
            text.push_str(&self.format_queues(queues));
        }
        text
    }

    fn format_queues(&self, queues: &[Value]) -> String {
        let mut table = Table::new([
            "VHOST", "QUEUE", "LIVE", "DEAD", "JOURNAL", "PAGED", "SEGMENTS",
        ]);
        for queue in queues {
            let size = |key: &str| bytes(number(queue, key));
            let segments = match queue["recovered"] == json!(false) {
                true => "not loaded yet".to_owned(),
                false => cell(queue.get("segments")),
            };
            table.push([
                cell(queue.get("vhost")),
                cell(queue.get("queue")),
                size("live_bytes"),
                size("dead_bytes"),
                size("journal_bytes"),
                size("paged_bytes"),
                segments,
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
    fn format_pinned_segments(&self, queues: &[Value]) -> String {
        let pins_of = |queue: &'_ Value| queue["pinned_by"].as_array().cloned().unwrap_or_default();
        let mut pins: Vec<(&Value, Value)> = queues
            .iter()
            .flat_map(|queue| pins_of(queue).into_iter().map(move |pin| (queue, pin)))
            .collect();
        if pins.is_empty() {
            return String::new();
        }
        pins.sort_by_key(|(_, pin)| std::cmp::Reverse(number(pin, "dead_bytes")));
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
        for (queue, pin) in &pins {
            table.push([
                cell(queue.get("queue")),
                cell(pin.get("segment")),
                bytes(number(pin, "live_bytes")),
                bytes(number(pin, "dead_bytes")),
                cell(pin.get("entry")),
                cell(pin.get("published")),
                cell(pin.get("state")),
                holder(pin),
                cell(pin.get("held_since")),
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
fn format_forecasts(queues: &[Value]) -> String {
    let has_forecast = |queue: &Value| queue["forecast"].is_object();
    if !queues.iter().any(has_forecast) {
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
    for queue in queues.iter().filter(|queue| has_forecast(queue)) {
        let forecast = &queue["forecast"];
        let rate = |key: &str| byte_rate(forecast[key].as_i64().unwrap_or_default());
        let bound = |key: &str, format: fn(u64) -> String| {
            forecast[key]
                .as_u64()
                .map_or_else(|| "unbounded".to_owned(), format)
        };
        table.push([
            cell(queue.get("vhost")),
            cell(queue.get("queue")),
            rate("incoming_bytes_per_s"),
            rate("growth_bytes_per_s"),
            bound("worst_case_s", duration_s),
            bound("worst_case_bytes", bytes),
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

fn number(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap_or_default()
}

/// Describes the consumer and channel that hold a message.
fn holder(pin: &Value) -> String {
    let (consumer, channel) = (pin["consumer_tag"].as_str(), pin["channel"].as_str());
    match (consumer, channel) {
        (Some(consumer), Some(channel)) => format!("{consumer} on {channel}"),
        (None, Some(channel)) => format!("basic.get on {channel}"),
        (Some(consumer), None) => consumer.to_owned(),
        (None, None) => String::new(),
    }
}

fn summary(disk: &Value) -> String {
    let mut table = Table::without_header(2);
    let mut line = |head: &str, value: String| table.push([head.to_owned(), value]);
    for (head, key) in [
        ("journal", "journal_bytes"),
        ("segments", "segment_bytes"),
        ("paged out", "paged_bytes"),
        ("checkpoints", "checkpoint_bytes"),
    ] {
        line(head, bytes(number(disk, key)));
    }
    let held = match disk["publishers_held"] == json!(true) {
        true => ", PUBLISHERS ARE BLOCKED",
        false => "",
    };
    let limit = bytes(number(disk, "free_limit_bytes"));
    let free = bytes(number(disk, "free_bytes"));
    line("free", format!("{free}, limit {limit}{held}"));
    let forecast = &disk["forecast"];
    if let Some(growth) = forecast["growth_bytes_per_s"].as_i64() {
        let mut text = byte_rate(growth);
        if let Some(full_in_s) = forecast["full_in_s"].as_u64() {
            let left = duration_s(full_in_s);
            text.push_str(&format!(", publishers will be blocked in {left}"));
        }
        line("growth", text);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_comes_with_what_pins_it() {
        let disk = json!({
            "journal_bytes": 134_221_824, "segment_bytes": 18_874_368, "paged_bytes": 0,
            "checkpoint_bytes": 16, "free_bytes": 5_u64 << 30, "free_limit_bytes": 50_000_000,
            "publishers_held": false,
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
                {"vhost": "/", "queue": "cold", "recovered": false, "segments": 1, "live_bytes": 0,
                 "dead_bytes": 0, "journal_bytes": 0, "paged_bytes": 0, "pinned_by": []}],
        });
        let shown = Disk {
            queue: None,
            count: 1,
            watch: WatchOption::default(),
        };
        insta::assert_snapshot!(shown.format_node(&disk), @r"
        journal      128.0 MiB
        segments     18.0 MiB
        paged out    0 B
        checkpoints  16 B
        free         5.0 GiB, limit 47.7 MiB
        growth       1.0 MiB/s, publishers will be blocked in 1 h 23 min

        VHOST  QUEUE   LIVE     DEAD      JOURNAL  PAGED  SEGMENTS
        /      orders  2.0 KiB  17.2 MiB  512 B    0 B    2
        /      cold    0 B      0 B       0 B      0 B    not loaded yet

        QUEUE   SEGMENT  LIVE   DEAD     OLDEST ENTRY  PUBLISHED             STATE    HELD BY                              SINCE
        orders        2  300 B  8.6 MiB             9  2026-01-01T00:00:00Z  unacked  c1 on 1.2.3.4:5 -> 6.7.8.9:5672 (1)  2026-01-02T00:00:00Z
        and 1 more segment
        ");
    }

    #[test]
    fn a_queue_is_shown_with_its_worst_case() {
        let queues = [
            json!({"vhost": "/", "queue": "orders", "forecast": {
                "incoming_bytes_per_s": 1_024, "growth_bytes_per_s": -10, "watched_s": 60,
                "worst_case_s": 37_800, "worst_case_bytes": 38_707_200}}),
            json!({"vhost": "/", "queue": "logs", "forecast": {
                "incoming_bytes_per_s": 5, "growth_bytes_per_s": 5, "watched_s": 60}}),
            json!({"vhost": "/", "queue": "transient"}),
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
