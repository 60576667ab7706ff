//! `sluicectl queue`: shows what limits a queue. Also pauses and resumes it, retries its waiting
//! messages, and lists and deletes a stream's named offsets.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use clap::{Args, Subcommand};
use management_api::{ConsumerLoad, QueueWhy, RetryResult, api_path};
use serde_json::{Value, json};

use super::{disk, policy, queue_changes};
use crate::arguments::ObjectName;
use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{Failure, Result};
use crate::output::{Format, Table, cell, count_of, duration_ms};
use crate::untyped::{elements, items};

/// Diagnose, change, pause, resume or retry a queue, or manage a stream's named offsets.
#[derive(Debug, Subcommand)]
pub(crate) enum Queue {
    /// Explain what is limiting a queue, with the supporting statistics.
    Why(QueueArgument),
    /// Another name of `policy why`.
    #[command(hide = true)]
    Settings(QueueArgument),
    /// Another name of `disk QUEUE`.
    #[command(hide = true)]
    Disk(QueueArgument),
    /// List a queue's largest groups.
    Groups(QueueArgument),
    /// Stop deliveries from a queue until it is resumed. It still accepts messages.
    Pause {
        #[command(flatten)]
        queue: QueueArgument,
        /// Resume the queue after this time, such as 30m.
        #[arg(long = "for", value_name = "DURATION", value_parser = queue_changes::duration)]
        duration_ms: Option<u64>,
    },
    /// Resume deliveries from a paused queue.
    Resume(QueueArgument),
    /// Retry the messages now that are waiting after a failed delivery.
    Retry(QueueArgument),
    /// Override one policy key for a queue, also if its policy comes from a file.
    Override(queue_changes::Override),
    /// End an override.
    EndOverride(queue_changes::EndOverride),
    /// Change a queue's arguments in place. Clients may still declare the earlier ones.
    SetArguments(queue_changes::SetArguments),
    /// Stop accepting declarations with a queue's earlier arguments.
    EndEarlierArguments(queue_changes::EndEarlierArguments),
    /// Turn a classic queue into a quorum queue while its clients keep running.
    Convert(super::queue_conversion::Convert),
    /// List the named offsets of a stream with their lag.
    Offsets(QueueArgument),
    /// Delete a named offset of a stream. The next consumer with its name starts anew.
    DeleteOffset {
        /// Name of the stream.
        stream: String,
        /// Name of the offset.
        offset: String,
    },
}

/// The queue that a command is about.
#[derive(Args, Debug)]
pub(crate) struct QueueArgument {
    #[command(flatten)]
    named: ObjectName,
}

impl Queue {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        match self {
            Self::Why(queue) => {
                let why = queue.fetch(context, "why")?;
                context.print_response(&why, |why| why_text(queue.named.get(), why))
            }
            Self::Settings(queue)
                if context.format() == Format::Table && !context.has_columns() =>
            {
                policy::why(context, queue)
            }
            // Under this name, scripts get the settings as a list.
            Self::Settings(queue) => {
                let settings = queue.fetch(context, "settings")?;
                let rows = items(&settings, "settings");
                let defaults = [("SETTING", "key"), ("VALUE", "value"), ("FROM", "origin")];
                context.print_rows(rows, &defaults, "key")
            }
            Self::Disk(queue) => disk::Disk::of_queue(queue.named.get()).run(context),
            Self::Groups(queue) => {
                let groups = queue.fetch(context, "groups")?;
                let defaults = [
                    ("KEY", "key"),
                    ("READY", "messages_ready"),
                    ("UNACKED", "messages_unacknowledged"),
                    ("OLDEST (MS)", "oldest_message_age_ms"),
                ];
                context.print_rows(elements(&groups), &defaults, "key")
            }
            Self::Pause {
                queue,
                duration_ms: None,
            } => queue.change(context, "pause", &json!({}), "paused"),
            Self::Pause {
                queue,
                duration_ms: Some(ms),
            } => {
                let done = format!("paused for {}", duration_ms(*ms));
                queue.change(context, "pause", &json!({"duration_ms": ms}), &done)
            }
            Self::Resume(queue) => queue.change(context, "resume", &json!({}), "resumed"),
            Self::Retry(queue) => queue.retry(context),
            Self::Override(change) => change.run(context),
            Self::EndOverride(change) => change.run(context),
            Self::SetArguments(change) => change.run(context),
            Self::EndEarlierArguments(change) => change.run(context),
            Self::Convert(conversion) => conversion.run(context),
            Self::Offsets(queue) => {
                let offsets = queue.fetch(context, "offsets")?;
                let rows = elements(&offsets);
                let defaults = [
                    ("NAME", "name"),
                    ("NEXT OFFSET", "next_offset"),
                    ("LAG", "lag"),
                ];
                context.print_rows(rows, &defaults, "name")
            }
            Self::DeleteOffset { stream, offset } => delete_offset(context, stream, offset),
        }
    }
}

fn delete_offset(context: &CommandContext, stream: &str, offset: &str) -> Result<()> {
    let vhost = context.vhost();
    let path = api_path(["queues", vhost, stream, "offsets", offset]);
    context.client()?.delete(&path).map_err(|error| {
        Failure::from(error)
            .while_doing(&format!(
                "delete offset '{offset}' of stream '{stream}' in vhost '{vhost}'"
            ))
            .next_step("sluicectl queue offsets STREAM")
    })?;
    context.print_status(format!("offset '{offset}': deleted"));
    Ok(())
}

impl QueueArgument {
    /// Sends `PUT` to the queue's route named `verb`, and reports the change as `done`.
    fn change(&self, context: &CommandContext, verb: &str, body: &Value, done: &str) -> Result<()> {
        let (vhost, name) = (context.vhost(), self.named.get());
        let path = api_path(["queues", vhost, name, verb]);
        context.client()?.put(&path, body).map_err(|error| {
            Failure::from(error).while_doing(&format!("{verb} queue '{name}' in vhost '{vhost}'"))
        })?;
        context.print_status(format!("queue '{name}': {done}"));
        Ok(())
    }

    fn retry(&self, context: &CommandContext) -> Result<()> {
        let (vhost, name) = (context.vhost(), self.named.get());
        let path = api_path(["queues", vhost, name, "retry"]);
        let result = context.client()?.post(&path, &json!({})).map_err(|error| {
            let what = format!("retry the messages of queue '{name}' in vhost '{vhost}'");
            Failure::from(error).while_doing(&what)
        })?;
        context.print_response(&result, |result: &RetryResult| {
            let messages = count_of(result.retried, "messages");
            format!("queue '{}': {messages} retried\n", escape::line(name))
        })
    }

    pub(super) fn fetch(&self, context: &CommandContext, route: &str) -> Result<Value> {
        fetch(context, self.named.get(), route)
    }
}

/// Reads a route below a queue.
pub(super) fn fetch(context: &CommandContext, name: &str, route: &str) -> Result<Value> {
    let path = api_path(["queues", context.vhost(), name, route]);
    context.client()?.get(&path).map_err(|error| {
        Failure::from(error)
            .while_doing(&format!(
                "inspect queue '{name}' in vhost '{}'",
                context.vhost()
            ))
            .next_step("sluicectl list queues --vhost VHOST")
    })
}

fn why_text(name: &str, why: &QueueWhy) -> String {
    let mut text = format!("{}: {}\n", escape::line(name), escape::line(&why.text));
    if let Some(next) = &why.next {
        text.push_str(&format!("  next: {}\n", escape::line(next)));
    }
    let mut table = Table::without_header(2);
    for (key, value) in shown_figures(&why.figures) {
        let (key, shown) = match (key.strip_suffix("_ms"), value.as_u64(), value.as_f64()) {
            (Some(key), Some(ms), _) => (key, duration_ms(ms)),
            (_, _, Some(rate)) if value.is_f64() => (key, format!("{rate:.1}")),
            _ => (key, cell(Some(value))),
        };
        table.push([format!("  {}", key.replace('_', " ")), shown]);
    }
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    text + &table.to_string()
        + &balance_text(why)
        + &activity_text(why, now_ms)
        + &consumers_text(&why.consumers)
}

/// Returns the main counts, and then the other figures that are not zero, under their names in the manual.
fn shown_figures(figures: &BTreeMap<String, Value>) -> Vec<(&str, &Value)> {
    const MAIN: [&str; 3] = ["ready", "unacked", "consumers"];
    let main = MAIN
        .into_iter()
        .filter_map(|key| Some((key, figures.get(key)?)));
    let others = figures
        .iter()
        .filter(|(key, value)| !MAIN.contains(&key.as_str()) && value.as_f64() != Some(0.0));
    let others = others.map(|(key, value)| match key.as_str() {
        "held_publishers" => ("blocked publishers", value),
        "parked" => ("their waiting messages", value),
        "at_prefetch_ms" => ("time with all consumers at their prefetch_ms", value),
        key => (key, value),
    });
    main.chain(others).collect()
}

/// Says how long messages have waited, who has published, and since when all this was counted.
fn activity_text(diagnosis: &QueueWhy, now_ms: u64) -> String {
    let age = |at_ms: u64| duration_ms(now_ms.saturating_sub(at_ms));
    let mut text = String::new();
    if let Some(waits) = &diagnosis.wait_times {
        let (mut table, mut above_ms) = (Table::without_header(2), 0);
        for bucket in &waits.buckets {
            let range = match bucket.up_to_ms {
                Some(ms) => format!("  up to {}", duration_ms(ms)),
                None => format!("  over {}", duration_ms(above_ms)),
            };
            above_ms = bucket.up_to_ms.unwrap_or(above_ms);
            if bucket.messages > 0 {
                table.push([range, bucket.messages.to_string()]);
            }
        }
        text.push_str(&format!("time until the first delivery:\n{table}"));
    }
    if let Some(since_ms) = diagnosis.counted_since_ms {
        text.push_str(&format!("these counts cover the last {}\n", age(since_ms)));
    }
    if let Some(since_ms) = diagnosis.publishers_since_ms
        && !diagnosis.publishers.is_empty()
    {
        let mut table = Table::new(["USER", "CONNECTION", "MESSAGES", "LAST PUBLISH"]);
        for client in &diagnosis.publishers {
            let last = format!("{} ago", age(client.last_at_ms));
            table.push([
                client.user.clone(),
                client.client.clone(),
                client.messages.to_string(),
                last,
            ]);
        }
        text.push_str(&format!(
            "main publishers of the last {}:\n{table}",
            age(since_ms)
        ));
    }
    match diagnosis.earlier_declarations.as_deref() {
        None => {}
        Some([]) => text.push_str("it accepts its earlier arguments, which no client has declared since its node started\n"),
        Some(clients) => {
            let mut table = Table::new(["USER", "CONNECTION", "DECLARATIONS", "LAST DECLARATION"]);
            for client in clients {
                let last = format!("{} ago", age(client.last_at_ms));
                table.push([client.user.clone(), client.client.clone(), client.declarations.to_string(), last]);
            }
            text.push_str(&format!("clients that have declared its earlier arguments:\n{table}"));
        }
    }
    text
}

fn consumers_text(consumers: &[ConsumerLoad]) -> String {
    if consumers.is_empty() {
        return String::new();
    }
    let mut table = Table::new([
        "CONSUMER",
        "CLIENT",
        "CHANNEL",
        "PREFETCH",
        "UNACKED",
        "OLDEST UNACKED",
        "ACK LATENCY",
    ]);
    for consumer in consumers {
        let cells = [
            consumer.consumer_tag.clone(),
            consumer.client_name.clone(),
            consumer.channel.clone(),
            Some(consumer.prefetch.to_string()),
            Some(consumer.unacked.to_string()),
            consumer.oldest_unacked_ms.map(duration_ms),
            consumer.ack_latency_ms.map(duration_ms),
        ];
        table.push(cells.map(Option::unwrap_or_default));
    }
    table.to_string()
}

/// Says what became of the queue's messages. It is empty if the broker does not know.
fn balance_text(diagnosis: &QueueWhy) -> String {
    let Some(balance) = &diagnosis.message_balance else {
        return String::new();
    };
    let mut table = Table::without_header(3);
    for (reason, messages) in &balance.removed {
        let text = match diagnosis.removal_reasons.get(reason) {
            Some(meaning) if meaning.unrequested => format!("UNREQUESTED: {}", meaning.text),
            Some(meaning) => meaning.text.clone(),
            None => String::new(),
        };
        table.push([format!("  {reason}"), messages.to_string(), text]);
    }
    format!(
        "{} entered: {} present, {} removed\n{table}",
        count_of(balance.entered, "messages"),
        balance.present,
        balance.removed.values().sum::<u64>()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn queue_why_shows_statistics_and_consumers() {
        let why = json!({
            "verdict": "stuck_consumer",
            "text": "a consumer is stuck: tag c1 has held a message for 2 min 0 s",
            "next": "sluicectl close connection '1.2.3.4:5 -> 6.7.8.9:5672'",
            "figures": {"ready": 10, "oldest_ready_ms": 125_000},
            "consumers": [{"consumer_tag": "c1", "channel": "x (1)", "prefetch": 1, "unacked": 1,
                           "oldest_unacked_ms": 120_000, "client_name": "billing",
                           "ack_latency_ms": 40}],
            "publishers": [],
        });
        insta::assert_snapshot!(why_text("orders", &from_value(why).unwrap()), @r"
        orders: a consumer is stuck: tag c1 has held a message for 2 min 0 s
          next: sluicectl close connection '1.2.3.4:5 -> 6.7.8.9:5672'
          ready         10
          oldest ready  2 min 5 s
        CONSUMER  CLIENT   CHANNEL  PREFETCH  UNACKED  OLDEST UNACKED  ACK LATENCY
        c1        billing  x (1)           1        1  2 min 0 s       40 ms
        ");
    }

    #[test]
    fn balance_marks_unrequested_removals() {
        let why = json!({
            "verdict": "idle", "text": "", "figures": {}, "consumers": [], "publishers": [],
            "message_balance": {"entered": 6, "present": 1,
                                "removed": {"acked": 3, "delivery_limit": 2}},
            "removal_reasons": {
                "acked": {"text": "acknowledged", "unrequested": false},
                "delivery_limit": {"text": "dropped at the delivery limit", "unrequested": true},
            },
        });
        insta::assert_snapshot!(balance_text(&from_value(why).unwrap()), @r"
        6 messages entered: 1 present, 5 removed
          acked           3  acknowledged
          delivery_limit  2  UNREQUESTED: dropped at the delivery limit
        ");
    }

    #[test]
    fn waits_and_publishers_say_since_when_they_count() {
        let why = json!({
            "verdict": "idle", "text": "", "figures": {}, "consumers": [],
            "counted_since_ms": 0, "publishers_since_ms": 5_000,
            "wait_times": {"messages": 3, "total_ms": 90, "buckets": [
                {"up_to_ms": 1, "messages": 0}, {"up_to_ms": 10, "messages": 2}, {"messages": 1}]},
            "publishers": [{"user": "ann", "client": "shop", "messages": 7, "last_at_ms": 124_960}],
        });
        insta::assert_snapshot!(activity_text(&from_value(why).unwrap(), 125_000), @r"
        time until the first delivery:
          up to 10 ms  2
          over 10 ms   1
        these counts cover the last 2 min 5 s
        main publishers of the last 2 min 0 s:
        USER  CONNECTION  MESSAGES  LAST PUBLISH
        ann   shop               7  40 ms ago
        ");
    }

    #[test]
    fn rates_are_rounded_to_one_decimal() {
        let why = json!({"verdict": "idle", "text": "", "consumers": [], "publishers": [],
                         "figures": {"published_per_s": 23.0 / 3.0}});
        let text = why_text("orders", &from_value(why).unwrap());
        assert!(text.ends_with("  published per s  7.7\n"), "{text}");
    }
}
