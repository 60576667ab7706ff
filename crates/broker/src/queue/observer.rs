//! Tells a [`QueueObserver`] what happens to each message. The simulator uses it to judge every
//! removal. The server installs none, and then each report costs one branch.

use std::fmt::Debug;

use broker_core::Millis;
use broker_core::dead_letter::{DeathReason, GiveUpReason};
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, RemovalReason};

use super::context::QueueContext;
use crate::format::batch::{BatchCommand, BatchCommands, Blob};
use crate::format::ids::entry_id;

/// Receives the events of all queues of a node. It is called under their locks, so it must not call
/// the broker.
pub trait QueueObserver: Debug + Send + Sync {
    /// Called when the event happens on this node.
    fn observe(&self, queue: QueueId, event: QueueEvent<'_>);
}

/// An event of a queue. Every node reports the first four, and again when it replays its log. Only
/// the leader reports the others, before they are committed.
#[derive(Clone, Copy, Debug)]
pub enum QueueEvent<'a> {
    /// The queue exists.
    Created {
        /// Its virtual host.
        vhost: &'a str,
        /// Its name, or that of the delayed exchange whose messages it stores.
        name: &'a str,
    },
    /// The queue is deleted, with all its messages.
    Deleted,
    /// The queue was the copy of a conversion, and has replaced this classic queue, whose deletion follows.
    Replaced(QueueId),
    /// A message with this body is committed for the queue, which may have been deleted.
    Arrived(EntryId, &'a [u8]),
    /// Another node has sent a message with this body to a classic queue that is deleted.
    ArrivedLate(&'a [u8]),
    /// A message with this body was published without a confirm, and is given up. It goes to the
    /// default dead-letter queue, or is dropped for this reason.
    GivenUp(&'a [u8], GiveUpReason, RemovalReason),
    /// A message with this body was in a part of the log that this member gives up. It goes to the default
    /// dead-letter queue.
    RolledBack(&'a [u8]),
    /// A message is sent to a client, so long after the queue has assigned it.
    Dispatched(EntryId, Millis),
    /// The length limit has chosen a message before any delivery of the same turn. Its death or its
    /// removal is reported after those deliveries.
    Overflowed(EntryId),
    /// A purge begins. Its removals follow.
    Purging,
    /// A message becomes a dead letter. It is removed then, or once a target has it.
    Died(EntryId, DeathReason),
    /// A message leaves the queue. One that a cut-off home keeps from a deleted queue leaves for the
    /// default dead-letter queue without having died.
    Removed(EntryId, RemovalReason),
}

impl QueueContext {
    #[inline(always)]
    pub(crate) fn observe<'a>(&self, queue: QueueId, event: impl FnOnce() -> QueueEvent<'a>) {
        if let Some(observer) = &self.observer {
            observer.observe(queue, event());
        }
    }

    pub(crate) fn is_observed(&self) -> bool {
        self.observer.is_some()
    }

    /// Reports the arrival of each message of a committed batch.
    pub(crate) fn observe_batch(&self, index: u64, batch: &[u8]) {
        if self.observer.is_none() {
            return;
        }
        let mut ordinal = 0;
        for command in BatchCommands::of(batch)
            .into_iter()
            .flatten()
            .map_while(Result::ok)
        {
            if let BatchCommand::Publish {
                targets,
                blob_at,
                blob_len,
                ..
            } = command
            {
                let blob = &batch[blob_at as usize..][..blob_len as usize];
                for queue in targets.iter() {
                    self.observe_arrival(QueueId(queue), entry_id(index, ordinal), blob);
                }
                ordinal += 1;
            }
        }
    }

    pub(super) fn observe_arrival(&self, queue: QueueId, entry: EntryId, blob: &[u8]) {
        if let Some(blob) = Blob::parse(blob) {
            self.observe(queue, || QueueEvent::Arrived(entry, blob.body));
        }
    }
}
