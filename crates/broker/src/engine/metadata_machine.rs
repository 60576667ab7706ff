//! Applies the committed entries of the metadata group.

use std::sync::Weak;

use broker_core::metadata::MetadataEvent;
use bytes::Bytes;
use cluster::{Abandoned, CommittedEntry, FatalError, StateMachine};

use super::Engine;
use crate::format::ids::{METADATA_STORE, METADATA_STREAM};
use crate::metadata::ProposalWaiter;

/// The state machine of the metadata group. A cluster member wraps it.
pub(crate) struct MetadataMachine {
    engine: Weak<Engine>,
}

impl MetadataMachine {
    pub(crate) fn new(engine: &Engine) -> Self {
        Self {
            engine: engine.weak_engine.clone(),
        }
    }
}

impl StateMachine for MetadataMachine {
    type Context = ProposalWaiter;

    fn apply(&self, entry: CommittedEntry, waiting: Vec<ProposalWaiter>) -> Bytes {
        if let Some(engine) = self.engine.upgrade() {
            engine.index_metadata_entry(&entry);
            engine.apply_metadata_entry(&entry, waiting);
        }
        Bytes::new()
    }

    fn fail(&self, why: FatalError) {
        if let Some(engine) = self.engine.upgrade() {
            engine.context.fail_with(why);
        }
    }

    fn abandon(&self, _payload: Bytes, waiting: Vec<ProposalWaiter>, why: Abandoned) {
        // A cluster member retries its changes, and warns when it gives up on one.
        if waiting
            .iter()
            .any(|it| matches!(it, ProposalWaiter::Local(..)))
        {
            tracing::warn!(
                changes = waiting.len(),
                ?why,
                "abandoned pending metadata changes: the metadata group did not confirm their commit"
            );
        }
        if let Some(engine) = self.engine.upgrade() {
            engine.metadata.on_abandoned(&waiting);
        }
    }
}

impl Engine {
    /// Records which journal file contains the entry.
    pub(crate) fn index_metadata_entry(&self, entry: &CommittedEntry) {
        self.journal_index
            .record_store(entry.at, METADATA_STREAM, entry.index, METADATA_STORE);
    }

    /// Applies the changes in an entry and sends each outcome to its proposer. Returns whether the
    /// settings of any queue have changed.
    pub(crate) fn apply_metadata_entry(
        &self,
        entry: &CommittedEntry,
        waiting: Vec<ProposalWaiter>,
    ) -> bool {
        let mut waiting = waiting.into_iter();
        let mut reconfigures = false;
        self.metadata.apply_entry_with(
            entry.index,
            &entry.payload,
            |events| self.register_new_queues(events),
            |change, outcome, change_ticket| {
                let waiter = waiting.next();
                let origin = match (change_ticket, &waiter) {
                    (Some(ticket), _) => self.metadata.take_origin(ticket),
                    (None, Some(ProposalWaiter::Local(_, origin))) => Some(origin.clone()),
                    (None, _) => None,
                };
                if let Ok(outcome) = &outcome {
                    self.save_deleted_by_change(&outcome.events);
                    self.on_applied(change, &outcome.events, origin);
                    reconfigures |= outcome
                        .events
                        .iter()
                        .any(|event| matches!(event, MetadataEvent::QueueReconfigured { .. }));
                }
                match (change_ticket, waiter) {
                    (Some(proposer), _) => self
                        .metadata
                        .complete_proposal(proposer, (entry.index, outcome)),
                    (None, Some(ProposalWaiter::Local(sender, _))) => {
                        sender.send((entry.index, outcome))
                    }
                    (None, _) => {}
                }
            },
        );
        reconfigures
    }
}
