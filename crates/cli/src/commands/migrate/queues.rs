//! The queues of both brokers, and which of them a migration moves.

use std::collections::BTreeMap;

use broker_core::federation::INTERNAL_PURPOSE;
use management_api::{DEFAULT_DEAD_LETTER_QUEUE, api_path};
use serde_json::Value;

use crate::failure::Result;
use crate::queue_counts;
use crate::untyped::{items, string};

use super::brokers::Brokers;

/// Explains [`Queue::delayed`].
pub(super) const DELAYED: &str = "scheduled messages and delayed retries can be moved only once \
                                  they are due, and pending dead letters once their target accepts them";

/// A virtual host and a queue name.
pub(super) type QueueId = (String, String);

/// Queues by virtual host and name.
pub(super) type Queues = BTreeMap<QueueId, Queue>;

/// A queue of either broker.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    pub(super) kind: String,
    pub(super) is_durable: bool,
    /// Whether RabbitMQ 3 lists mirrors of it.
    pub(super) has_mirrors: bool,
    pub(super) arguments: Value,
    pub(super) policy: Option<String>,
    /// All its messages, or `None` if the broker does not know.
    pub(super) messages: Option<u64>,
    pub(super) unacknowledged: Option<u64>,
    /// The messages that no consumer can get yet: scheduled ones, delayed retries and pending dead
    /// letters.
    pub(super) delayed: u64,
    pub(super) consumers: Option<u64>,
    /// Why its messages cannot be moved.
    pub(super) excluded: Option<Exclusion>,
}

/// Why a queue's messages stay on the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exclusion {
    Exclusive,
    /// A link is a consumer, so that its end would delete the queue on the source.
    AutoDelete,
    ServerNamed,
    Internal,
    /// No policy applies to it, so it cannot be linked.
    DefaultDeadLetters,
    Stream,
    NoCounterpart,
}

impl Exclusion {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Exclusive => "exclusive",
            Self::AutoDelete => "auto-delete",
            Self::ServerNamed => "server-named",
            Self::Internal => "internal",
            Self::DefaultDeadLetters => "dead letters",
            Self::Stream => "stream",
            Self::NoCounterpart => "missing here",
        }
    }

    pub(super) fn explanation(self) -> &'static str {
        match self {
            Self::Exclusive => {
                "exclusive, so not copied; its client declares it again here and loses what it \
                 has not consumed"
            }
            Self::AutoDelete => {
                "auto-delete, so not copied, because a link would delete it on the old broker; let \
                 its consumers empty it there"
            }
            Self::ServerNamed => {
                "named by the broker, so not copied; let its consumers empty it there"
            }
            Self::Internal => {
                "it feeds a federation link of another broker, so it is not copied; point that \
                 link at this broker"
            }
            Self::DefaultDeadLetters => {
                "each broker has its own default dead-letter queue, so it is not copied; run \
                 `sluicectl redrive sluicemq.dead-letters` on the old broker, and its messages \
                 move with their queues"
            }
            Self::Stream => {
                "a stream starts empty here, with new offsets; its messages stay on the old \
                 broker, because consuming does not remove them"
            }
            Self::NoCounterpart => {
                "this broker has no queue of that name that can take its messages; declare one, \
                 or run `migrate start`"
            }
        }
    }
}

impl Queue {
    pub(super) fn from_json(json: &Value) -> Self {
        // rabbitmq: a list without statistics can have the name of the type's Erlang module
        let kind = string(json, "type");
        let kind = kind.trim_prefix("rabbit_");
        let kind = kind.trim_suffix("_queue");
        let excluded = if json["exclusive"] == true || json["owner_pid_details"].is_object() {
            Some(Exclusion::Exclusive)
        } else if json["auto_delete"] == true {
            Some(Exclusion::AutoDelete)
        } else if string(json, "name").starts_with("amq.") {
            Some(Exclusion::ServerNamed)
        } else if string(json, "name") == DEFAULT_DEAD_LETTER_QUEUE {
            Some(Exclusion::DefaultDeadLetters)
        } else if is_internal(json) {
            Some(Exclusion::Internal)
        } else {
            (kind == "stream").then_some(Exclusion::Stream)
        };
        let count = |field: &str| queue_counts::known(json, field);
        let policy = json["policy"].as_str().filter(|name| !name.is_empty());
        // The list has only these three counts.
        let delayed = match ["messages", "messages_ready", "messages_unacknowledged"].map(count) {
            [Some(all), Some(ready), Some(unacked)] => {
                all.saturating_sub(ready).saturating_sub(unacked)
            }
            _ => 0,
        };
        Self {
            kind: kind.to_owned(),
            is_durable: json["durable"] == true,
            has_mirrors: !items(json, "slave_nodes").is_empty(),
            arguments: json["arguments"].clone(),
            policy: policy.map(str::to_owned),
            messages: count("messages"),
            unacknowledged: count("messages_unacknowledged"),
            delayed,
            consumers: count("consumers"),
            excluded,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages == Some(0)
    }

    /// Returns whether it has no message that a link could take now.
    pub(super) fn is_drained(&self) -> bool {
        self.messages == Some(self.delayed)
    }
}

/// Returns whether a federation link of another broker has declared this queue or exchange.
pub(super) fn is_internal(object: &Value) -> bool {
    object["arguments"][INTERNAL_PURPOSE].is_string()
}

/// Returns the virtual host and the name of an object.
pub(super) fn id_of(object: &Value) -> QueueId {
    (
        string(object, "vhost").into(),
        string(object, "name").into(),
    )
}

fn by_id(listed: &[Value]) -> Queues {
    let queues = listed.iter();
    queues
        .map(|json| (id_of(json), Queue::from_json(json)))
        .collect()
}

pub(super) fn of_source(brokers: &Brokers) -> Result<Queues> {
    let path = api_path(["queues"].into_iter().chain(brokers.only_vhost()));
    // This form is the cheapest, and has counts even if RabbitMQ collects no statistics.
    let path = format!("{path}?disable_stats=true&enable_queue_totals=true");
    let listed = brokers.source.list(&path);
    let listed = listed.map_err(|failure| match brokers.only_vhost() {
        Some(vhost) => failure.while_doing(&format!("list the queues of vhost '{vhost}'")),
        None => failure,
    })?;
    Ok(by_id(&listed))
}

pub(super) fn of_target(brokers: &Brokers) -> Result<Queues> {
    let path = "/api/queues?columns=vhost,name,type,exclusive,state,policy,messages,consumers";
    let listed: Vec<Value> = brokers.target.get_as(path)?;
    Ok(by_id(&listed))
}

/// Excludes the source's queues for which the target has no queue that a link can publish to.
pub(super) fn exclude_unmatched(source: &mut Queues, target: &Queues) {
    for (id, queue) in source {
        if target.get(id).is_none_or(|ours| ours.excluded.is_some()) {
            queue.excluded.get_or_insert(Exclusion::NoCounterpart);
        }
    }
}

/// Returns the source's queues, each with the reason why it is excluded, if it is.
pub(super) fn matched(brokers: &Brokers) -> Result<Queues> {
    let mut queues = of_source(brokers)?;
    exclude_unmatched(&mut queues, &of_target(brokers)?);
    Ok(queues)
}

/// Returns the queues whose messages are moved.
pub(super) fn moved(queues: &Queues) -> impl Iterator<Item = (&QueueId, &Queue)> {
    queues.iter().filter(|(_, queue)| queue.excluded.is_none())
}

/// Returns the number of messages that are still to be moved, as far as the source knows it.
pub(super) fn messages_left(queues: &Queues) -> u64 {
    moved(queues).filter_map(|(_, queue)| queue.messages).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_queue_without_current_counts_is_not_empty() {
        let is_empty = |json: Value| Queue::from_json(&json).is_empty();
        assert!(is_empty(json!({"state": "running", "messages": 0})));
        assert!(!is_empty(json!({"state": "running"})));
        assert!(!is_empty(json!({"state": "down", "messages": 0})));
        assert!(!is_empty(json!({"state": "running", "messages": ""})));
    }

    #[test]
    fn only_a_plain_queue_with_a_plain_counterpart_is_moved() {
        let mut source = by_id(&[
            json!({"name": "a"}),
            json!({"name": "amq.gen-1"}),
            json!({"name": "b", "auto_delete": true}),
            json!({"name": "c", "type": "rabbit_stream_queue"}),
            json!({"name": "d"}),
            json!({"name": "e"}),
            json!({"name": "sluicemq.dead-letters"}),
        ]);
        let target = [
            json!({"name": "a"}),
            json!({"name": "d", "exclusive": true}),
        ];
        exclude_unmatched(&mut source, &by_id(&target));
        let excluded: Vec<_> = source.values().map(|queue| queue.excluded).collect();
        assert_eq!(
            excluded,
            [
                None,
                Some(Exclusion::ServerNamed),
                Some(Exclusion::AutoDelete),
                Some(Exclusion::Stream),
                Some(Exclusion::NoCounterpart),
                Some(Exclusion::NoCounterpart),
                Some(Exclusion::DefaultDeadLetters),
            ]
        );
    }
}
