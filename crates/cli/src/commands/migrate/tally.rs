//! Counts the messages that federation and one run of `finish` have moved out of each queue.

use std::collections::BTreeMap;

use management_api::{FederationLink, Remaining, Shovel};
use serde_json::{Value, json};

use crate::output::{Column, table_of};

use super::names;
use super::queues::{Exclusion, QueueId, Queues};

const COLUMNS: [(&str, &str); 7] = [
    ("VHOST", "vhost"),
    ("QUEUE", "name"),
    ("LEFT OLD BROKER", "left_source"),
    ("ARRIVED", "arrived"),
    ("BY FEDERATION", "federated"),
    ("STAYS BEHIND", "stays_behind"),
    ("NOT MOVED", "not_moved"),
];

#[derive(Clone, Copy, Default)]
struct Counts {
    /// The lengths that the source has reported over AMQP.
    left_source: u64,
    /// The messages that the target has confirmed.
    arrived: u64,
    /// The part of both that the queue's federation link has moved.
    federated: u64,
}

/// The counts of the passes that have ended, by virtual host and shovel name.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<QueueId, Counts>);

impl Tally {
    /// Adds a pass that has ended. The messages that it still waited for have left the source in
    /// another way, for example by expiring.
    pub(super) fn add(&mut self, id: QueueId, shovel: &Shovel) {
        let arrived = shovel.forwarded.unwrap_or(0);
        let missing = match shovel.remaining {
            Some(Remaining::Count(count)) => count,
            _ => 0,
        };
        let counts = self.0.entry(id).or_default();
        counts.left_source += arrived + missing;
        counts.arrived += arrived;
    }

    /// Adds what the federation link of a queue has moved. A link that is down reports no count.
    pub(super) fn add_federated(&mut self, (vhost, queue): &QueueId, link: &FederationLink) {
        let channel = link.local_channel.as_ref();
        let moved = channel.and_then(|channel| channel["message_stats"]["confirm"].as_u64());
        let moved = moved.unwrap_or(0);
        let id = (vhost.clone(), names::shovel(queue));
        let counts = self.0.entry(id).or_default();
        counts.left_source += moved;
        counts.arrived += moved;
        counts.federated += moved;
    }

    /// Returns a row for each queue of the source.
    pub(super) fn rows(&self, queues: &Queues) -> Vec<Value> {
        let rows = queues.iter().map(|((vhost, name), queue)| {
            let counts = self.0.get(&(vhost.clone(), names::shovel(name)));
            let counts = counts.copied().unwrap_or_default();
            json!({
                "vhost": vhost,
                "name": name,
                "left_source": counts.left_source,
                "arrived": counts.arrived,
                "federated": counts.federated,
                "stays_behind": queue.messages,
                "not_moved": queue.excluded.map(Exclusion::label),
            })
        });
        rows.collect()
    }
}

/// Formats the rows of the queues that had or have messages.
pub(super) fn table(rows: &[Value]) -> String {
    let mut shown = rows.to_vec();
    shown.retain(|row| row["left_source"] != 0 || row["stays_behind"] != 0);
    if shown.is_empty() {
        return String::new();
    }
    let columns = COLUMNS.map(|(header, field)| Column::new(header, field));
    let mut text = format!("{}\n", table_of(&shown, &columns));
    if shown.iter().any(|row| row["left_source"] != row["arrived"]) {
        text.push_str(
            "Messages that left and did not arrive expired or were consumed on the old broker\n",
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::queues::Queue;
    use super::*;

    #[test]
    fn passes_add_up_and_expired_messages_do_not_arrive() {
        let mut tally = Tally::default();
        for (forwarded, remaining) in [(5, 0), (2, 1)] {
            let shovel = Shovel {
                forwarded: Some(forwarded),
                remaining: Some(Remaining::Count(remaining)),
                ..Shovel::default()
            };
            tally.add(("/".to_owned(), names::shovel("q")), &shovel);
        }
        let link = FederationLink {
            local_channel: Some(json!({"message_stats": {"confirm": 10}})),
            ..FederationLink::default()
        };
        tally.add_federated(&("/".to_owned(), "q".to_owned()), &link);
        let queue = Queue::from_json(&json!({"messages": 0}));
        let rows = tally.rows(&Queues::from([(("/".to_owned(), "q".to_owned()), queue)]));
        assert_eq!(
            rows,
            [
                json!({"vhost": "/", "name": "q", "left_source": 18, "arrived": 17,
                "federated": 10, "stays_behind": 0, "not_moved": null})
            ]
        );
        assert!(table(&rows).contains("did not arrive"));
    }
}
