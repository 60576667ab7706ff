//! The search for a message. It takes several requests, each of which returns one step.

use serde::{Deserialize, Serialize};

use crate::message::QueuedMessage;

/// How many of its queues, exchanges or nodes a [`SearchGap`] names.
const GAP_NAMES_MAX: usize = 5;

/// The result of one step of a search, or the sum of several.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SearchReport {
    /// The matching messages that the broker holds.
    pub messages: Vec<FoundMessage>,
    /// The entries of the removal histories.
    pub removals: Vec<FoundRemoval>,
    /// Earlier removals may be missing. In milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removals_since: Option<u64>,
    /// What was not searched.
    pub not_covered: Vec<SearchGap>,
    /// The number of messages that were read.
    pub messages_examined: u64,
    /// The number of queues that were finished or skipped.
    pub queues_done: u64,
    /// The number of queues in the whole search.
    pub queues_total: u64,
    /// The broker's time, in milliseconds since the epoch.
    pub time: u64,
    /// Repeat the request with this `cursor` to continue. Absent after the last step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

impl SearchReport {
    /// Returns the number of messages and removals.
    pub fn results(&self) -> usize {
        self.messages.len() + self.removals.len()
    }

    /// Adds the next step.
    pub fn append(&mut self, step: Self) {
        self.messages.extend(step.messages);
        self.removals.extend(step.removals);
        self.removals_since = self.removals_since.max(step.removals_since);
        for gap in step.not_covered {
            self.merge_gap(gap);
        }
        self.messages_examined += step.messages_examined;
        self.queues_done += step.queues_done;
        self.queues_total = step.queues_total;
        self.time = step.time;
        self.cursor = step.cursor;
    }

    /// Records that one object was not searched completely.
    pub fn add_gap(&mut self, kind: &str, text: String, name: String) {
        self.merge_gap(SearchGap {
            kind: kind.to_owned(),
            text,
            count: 1,
            names: vec![name],
        });
    }

    fn merge_gap(&mut self, gap: SearchGap) {
        match self
            .not_covered
            .iter_mut()
            .find(|known| known.text == gap.text)
        {
            // Several steps can report the same object.
            Some(known) if gap.count == 1 && known.names.ends_with(&gap.names) => {}
            Some(known) => {
                known.count += gap.count;
                known.names.extend(gap.names);
                known.names.truncate(GAP_NAMES_MAX);
            }
            None => self.not_covered.push(gap),
        }
    }
}

/// A message that a search has found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FoundMessage {
    /// What holds it: `queue` or `exchange`.
    pub object: String,
    /// The name of that object.
    pub name: String,
    /// `ready`, `scheduled`, `retrying`, `blocked`, `unacked`, `dead-lettering` or `retained`.
    pub state: String,
    /// The state in words.
    pub text: String,
    /// The connection name of the client that holds an unacked message, or published a parked one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The message, as `peek` returns it.
    pub details: QueuedMessage,
}

impl FoundMessage {
    /// Returns a message whose object and client are yet to be set.
    pub fn new(state: &str, text: String, details: QueuedMessage) -> Self {
        Self {
            object: String::new(),
            name: String::new(),
            state: state.to_owned(),
            text,
            client: None,
            details,
        }
    }
}

/// An entry in the removal history of a queue or an exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FoundRemoval {
    /// `queue` or `exchange`.
    pub object: String,
    /// The name of that object.
    pub name: String,
    /// False if the entry lacks the ids or headers that would tell whether it matches.
    pub certain: bool,
    /// When its last message was removed, in milliseconds since the epoch.
    pub time: u64,
    /// The number of messages. An entry for several has no ids.
    pub messages: u64,
    /// A reason of the message balance, `unroutable_returned` or `unroutable_dropped`.
    pub reason: String,
    /// The reason in words.
    pub text: String,
    /// The setting that caused it.
    pub rule: Option<String>,
    /// The connection name of the client that caused it, or the user of a purge or a discard.
    pub client: Option<String>,
    /// The `message_id` property.
    pub message_id: Option<String>,
    /// The `correlation_id` property.
    pub correlation_id: Option<String>,
    /// The routing key of an unroutable message.
    pub routing_key: Option<String>,
    /// The queues that its dead letter was sent to.
    pub destinations: Vec<String>,
}

/// The objects that a search has not covered for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SearchGap {
    /// `no_permission`, `silent_node`, `no_leader`, `depth`, `unreadable`, `parked`,
    /// `unidentified_removals` or `history_overflow`. Later releases may add kinds.
    pub kind: String,
    /// The reason and the next step.
    pub text: String,
    /// The number of objects.
    pub count: u64,
    /// The first five of them, such as `queue 'orders'`.
    pub names: Vec<String>,
}
