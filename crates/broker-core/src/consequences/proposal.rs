//! What the analysis needs to know of a change, whatever its kind.

use std::collections::{BTreeMap, BTreeSet};

use super::{Consequence, Contents, between};
use crate::metadata::{Metadata, QueueId};

/// What queues and delay stores hold. Those that cannot be counted are missing.
pub type QueueContents = BTreeMap<QueueId, Contents>;

/// A change that may lose messages.
pub trait Proposal: Sync {
    /// Returns the queues and delay stores whose contents decide the consequences.
    fn queues(&self) -> Vec<QueueId>;

    /// Returns the consequences, with the losses first.
    fn consequences(&self, contents: &QueueContents) -> Vec<Consequence>;

    /// Returns whether [`Contents::expires`] matters, for which every node has to be asked.
    fn depends_on_expiry(&self) -> bool {
        true
    }
}

/// A change of the metadata.
#[derive(Clone, Copy)]
pub struct Transition<'a> {
    /// The metadata as it is.
    pub before: &'a Metadata,
    /// A copy that has the change.
    pub after: &'a Metadata,
}

impl Proposal for Transition<'_> {
    fn queues(&self) -> Vec<QueueId> {
        let mut queues = BTreeSet::new();
        let possible = between(self.before, self.after, |queue| {
            queues.insert(queue);
            None
        });
        if possible.is_empty() {
            return Vec::new();
        }
        Vec::from_iter(queues)
    }

    fn consequences(&self, contents: &QueueContents) -> Vec<Consequence> {
        between(self.before, self.after, |queue| {
            contents.get(&queue).copied()
        })
    }
}
