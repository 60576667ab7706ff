//! Applies the committed entries of the metadata group.

use std::sync::{Arc, Weak};

use broker_core::metadata::MetadataEvent;
use bytes::Bytes;
use cluster::{Abandoned, CommittedEntry, StateMachine};

use super::Node;
use crate::format::ids::{METADATA_STORE, METADATA_STREAM};
use crate::metadata::proposal::Fate;
use crate::metadata::{Waiting, askers};

/// The machine of the metadata group.
pub(crate) struct MetadataMachine {
    node: Weak<Node>,
}

impl MetadataMachine {
    pub(crate) fn new(node: Weak<Node>) -> Self {
        Self { node }
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.upgrade()
    }
}

/// After a start a replicated log is applied again while the queues are at work. A limit or a time to live that was
/// lifted long ago must not come over them once more.
fn save_now(node: &Node) {
    let mut blob = Vec::new();
    if let Some(index) = node.metadata.checkpoint(&mut blob)
        && let Err(error) = node
            .storage
            .checkpoints()
            .put(&[(METADATA_STORE, index, &blob)])
    {
        node.fail(&error.to_string());
    }
}

impl StateMachine for MetadataMachine {
    type Context = Waiting;

    fn apply(&self, entry: CommittedEntry, waiting: Vec<Waiting>) -> Bytes {
        let Some(node) = self.node.upgrade() else {
            return Bytes::new();
        };
        node.files
            .note_store(entry.at, METADATA_STREAM, entry.index, METADATA_STORE);
        // The checkpoint may be ahead of the log that is applied again.
        if node.replication.is_some() && node.metadata.covers(entry.index) {
            return Bytes::new();
        }
        let mut waiting = waiting.into_iter();
        let mut reconfigures = false;
        node.metadata
            .apply_entry(entry.index, &entry.payload, |_, outcome, asked| {
                if let Ok(outcome) = &outcome {
                    node.on_events(&outcome.events);
                    reconfigures |= outcome
                        .events
                        .iter()
                        .any(|event| matches!(event, MetadataEvent::QueueReconfigured { .. }));
                }
                match (asked, waiting.next()) {
                    (Some(asker), _) => node.metadata.tell(asker, (entry.index, outcome)),
                    // Whoever asked may have hung up.
                    (None, Some(Waiting::Here(answer))) => {
                        drop(answer.send((entry.index, outcome)))
                    }
                    (None, _) => {}
                }
            });
        if reconfigures && node.replication.is_some() {
            save_now(&node);
        }
        node.tell_applied(askers(&entry.payload), &entry);
        Bytes::new()
    }

    fn fail(&self, why: &str) {
        if let Some(node) = self.node() {
            node.fail(why);
        }
    }

    fn abandon(&self, _payload: Bytes, waiting: Vec<Waiting>, why: Abandoned) {
        tracing::warn!(
            changes = waiting.len(),
            ?why,
            "abandoned pending metadata changes: the metadata group did not confirm their commit"
        );
        if let Some(node) = self.node.upgrade()
            && let Some(asking) = &node.metadata.asking
        {
            let tickets = waiting.iter().filter_map(|waiting| match waiting {
                Waiting::Ticket(ticket) => Some(*ticket),
                Waiting::Here(_) => None,
            });
            tickets.for_each(|ticket| asking.tell(ticket, Fate::GivenUp));
        }
    }
}
