//! `sluicectl migrate status`: shows what is still on the source.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Instant;

use clap::Args;
use management_api::{Shovel, UPSTREAM_COMPONENT};
use serde_json::{Value, json};

use crate::commands::watch::WatchOption;
use crate::escape;
use crate::failure::Result;
use crate::output::{Column, Format, count_of, duration_ms, table_of};
use crate::terminal::print;

use super::brokers::Brokers;
use super::clients::{self, SourceClient};
use super::queues::{self, QueueId, Queues};
use super::{drain, links, names};

/// The rows of a table without `--all`.
const ROWS_MAX: usize = 50;

const QUEUE_COLUMNS: [(&str, &str); 8] = [
    ("VHOST", "vhost"),
    ("QUEUE", "name"),
    ("LEFT", "messages_left"),
    ("UNACKED", "messages_unacknowledged"),
    ("OLD CONSUMERS", "old_consumers"),
    ("HERE", "messages_here"),
    ("NEW CONSUMERS", "new_consumers"),
    ("LINK", "link"),
];
const CLIENT_COLUMNS: [(&str, &str); 6] = [
    ("STILL CONNECTED", "connection"),
    ("CLIENT", "client"),
    ("USER", "user"),
    ("VHOST", "vhost"),
    ("PROTOCOL", "protocol"),
    ("CONSUMES FROM", "queues"),
];

#[derive(Args, Debug)]
pub(super) struct Status {
    /// Show all queues and clients, not only the first 50 of each.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    watch: WatchOption,
}

impl Status {
    pub(super) fn run(&self, brokers: &Brokers) -> Result<()> {
        let mut first_reading = None;
        self.watch.run(|| self.show(brokers, &mut first_reading))
    }

    /// Prints the status. `first_reading` is the time and the backlog when `--watch` began.
    fn show(&self, brokers: &Brokers, first_reading: &mut Option<(Instant, u64)>) -> Result<()> {
        let mut queues = queues::of_source(brokers)?;
        let target = queues::of_target(brokers)?;
        queues::exclude_unmatched(&mut queues, &target);
        let clients = clients::of_source(brokers)?;
        let stranded = clients::stranded_messages(brokers, &queues)?;
        let rows = queue_rows(brokers, &queues, &target, &clients)?;
        let is_started = !brokers.own_parameters(UPSTREAM_COMPONENT)?.is_empty();

        let left = queues::messages_left(&queues);
        let total = queues::moved(&queues).count();
        let empty = queues::moved(&queues)
            .filter(|(_, queue)| queue.is_empty())
            .count();
        let unknown = queues::moved(&queues)
            .filter(|(_, queue)| queue.messages.is_none())
            .count();
        let can_finish = stranded.is_empty() && clients.iter().all(|client| client.may_be_link);
        let context = brokers.context;
        match context.format() {
            Format::Table => {}
            Format::Csv | Format::Name => return context.print_rows(&rows, &QUEUE_COLUMNS, "name"),
            Format::Json | Format::Yaml => {
                return context.print_object(&json!({
                    "started": is_started,
                    "can_finish": can_finish,
                    "messages_left": left,
                    "queues_total": total,
                    "queues_empty": empty,
                    "queues_unknown": unknown,
                    "queues": rows,
                    "clients": clients,
                    "stranded": stranded,
                }));
            }
        }

        let client_rows: Vec<Value> = clients.iter().map(|client| json!(client)).collect();
        let client_columns = CLIENT_COLUMNS.map(|(header, field)| Column::new(header, field));
        let mut text = self.table(&rows, &context.columns(&QUEUE_COLUMNS));
        text.push_str(&self.table(&client_rows, &client_columns));
        // Writing to a string cannot fail.
        for line in &stranded {
            let _ = writeln!(text, "{}", escape::line(line));
        }
        let _ = write!(
            text,
            "{empty} of {} empty; {} and {} on the old broker",
            count_of(total, "queues"),
            count_of(left, "messages"),
            count_of(clients.len(), "clients"),
        );
        let (since, at_first) = *first_reading.get_or_insert((Instant::now(), left));
        if let Some(note) = crate::queue_counts::unknown_text(unknown as u64) {
            let _ = write!(text, "; {note}");
        } else if left > 0 && left < at_first {
            let rate = (at_first - left) as f64 / since.elapsed().as_secs_f64();
            let remaining = duration_ms((left as f64 / rate * 1000.0) as u64);
            let _ = write!(text, "; {rate:.0} fewer a second, about {remaining} to go");
        }
        print(&(text + "\n"));
        context.print_status(match (is_started, can_finish) {
            (false, _) => "no migration is in progress; `migrate start` begins one",
            (true, true) => "next: `migrate finish` moves the rest",
            (true, false) if clients.is_empty() => {
                "next: resolve the messages named above, then run `migrate finish`"
            }
            (true, false) => "next: move the remaining clients, then run `migrate finish`",
        });
        Ok(())
    }

    fn table(&self, rows: &[Value], columns: &[Column]) -> String {
        let shown = if self.all {
            rows.len()
        } else {
            rows.len().min(ROWS_MAX)
        };
        let table = table_of(&rows[..shown], columns);
        match rows.len() - shown {
            _ if rows.is_empty() => String::new(),
            0 => format!("{table}\n"),
            more => format!("{table}and {more} more; --all shows them\n\n"),
        }
    }
}

/// Returns a row for each queue of the source: first those whose link is down, then the longest.
fn queue_rows(
    brokers: &Brokers,
    queues: &Queues,
    target: &Queues,
    clients: &[SourceClient],
) -> Result<Vec<Value>> {
    let links = links::status(brokers)?;
    let shovels = drain::shovels(brokers)?;
    let mut consumers: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for client in clients {
        for queue in &client.queues {
            *consumers
                .entry((client.vhost.as_str(), queue.as_str()))
                .or_default() += 1;
        }
    }
    let mut rows = Vec::new();
    for (id, queue) in queues {
        let (vhost, name) = (id.0.as_str(), id.1.as_str());
        let shovel_id: QueueId = (vhost.to_owned(), names::shovel(name));
        let (link, error) = match (queue.excluded, shovels.get(&shovel_id), links.get(id)) {
            (Some(exclusion), _, _) => (format!("not moved: {}", exclusion.label()), None),
            (_, Some(shovel), _) if shovel.state == Shovel::TERMINATED => {
                ("error".to_owned(), shovel.reason.as_deref())
            }
            (_, Some(shovel), _) => ("draining".to_owned(), shovel.reason.as_deref()),
            (_, _, Some(link)) => (link.status.clone(), link.error.as_deref()),
            _ => ("none".to_owned(), None),
        };
        let link = match error {
            Some(error) => format!("{link}: {error}"),
            None => link,
        };
        let ours = target.get(id);
        let row = json!({
            "vhost": vhost,
            "name": name,
            "messages_left": queue.messages,
            "messages_unacknowledged": queue.unacknowledged,
            "old_consumers": consumers.get(&(vhost, name)).copied().unwrap_or_default(),
            "messages_here": ours.and_then(|ours| ours.messages),
            "new_consumers": ours.and_then(|ours| ours.consumers),
            "link": link,
        });
        rows.push((
            (error.is_none(), Reverse(queue.messages.unwrap_or(u64::MAX))),
            row,
        ));
    }
    rows.sort_by_key(|(rank, _)| *rank);
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}
