//! Epochs, the periods in which a node's clients hold state in the cluster, and the rounds that void
//! late deletions.
//!
//! A node begins an epoch at each start. The majority ends it when the node has stopped or has been
//! silent for too long. If the node is still running, it then closes its connections and begins the
//! next.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::event::MetadataEvent;
use super::{Metadata, QueueDeleteReason, QueueId};
use crate::ids::NodeId;
use crate::names::{ExchangeName, VhostName};

/// A node's latest epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// Increases with each epoch of the node.
    pub number: u64,
    /// Whether the majority has ended it.
    pub has_ended: bool,
}

/// A change of the epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum EpochChange {
    /// Ends this epoch of a node, and deletes its transient queues. Does nothing to a later epoch.
    End { node: NodeId, number: u64 },
    /// Begins a node's next epoch, if the last has ended.
    Begin { node: NodeId },
    /// Deletes the auto-delete exchanges that lost their last binding with an epoch, unless they have
    /// been declared or bound since.
    DropUnboundExchanges,
    /// Voids the conditional deletions of queues that have been checked and are not applied yet, and
    /// lifts all seals.
    NextDeletionRound,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Epochs {
    by_node: BTreeMap<NodeId, Epoch>,
    /// They stay for a while, because a client that recovers on another node declares its exchange
    /// before it binds its queue.
    unbound_exchanges: BTreeSet<(VhostName, ExchangeName)>,
    deletion_round: u64,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    sealed_queues: BTreeSet<QueueId>,
}

impl Epochs {
    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn add_unbound(&mut self, vhost: &VhostName, exchanges: Vec<ExchangeName>) {
        let keys = exchanges.into_iter().map(|name| (vhost.clone(), name));
        self.unbound_exchanges.extend(keys);
    }

    /// Returns whether a declaration would save this exchange from `DropUnboundExchanges`.
    pub(super) fn is_unbound(&self, vhost: &VhostName, exchange: &ExchangeName) -> bool {
        !self.unbound_exchanges.is_empty()
            && self
                .unbound_exchanges
                .contains(&(vhost.clone(), exchange.clone()))
    }

    pub(super) fn on_exchange_declared(&mut self, vhost: &VhostName, exchange: &ExchangeName) {
        if !self.unbound_exchanges.is_empty() {
            self.unbound_exchanges
                .remove(&(vhost.clone(), exchange.clone()));
        }
    }

    fn end_deletion_round(&mut self) {
        self.deletion_round += 1;
        self.sealed_queues.clear();
    }

    fn begin(&mut self, node: NodeId) {
        let epoch = self.by_node.entry(node).or_default();
        (epoch.number, epoch.has_ended) = (epoch.number + 1, false);
    }
}

impl Metadata {
    /// Returns a node's latest epoch.
    pub fn epoch_of(&self, node: NodeId) -> Epoch {
        self.epochs.by_node.get(&node).copied().unwrap_or_default()
    }

    /// Returns the round in which a conditional deletion that is checked now must be applied.
    ///
    /// From its check on, a queue accepts nothing that would break the condition. It stops doing so only
    /// after the round has ended, so a deletion that is applied late finds its condition still true.
    pub fn deletion_round(&self) -> u64 {
        self.epochs.deletion_round
    }

    /// Returns the queues, streams and stores of delayed exchanges that confirm no message until the current
    /// round of deletions ends. Some may have been deleted.
    pub fn sealed_queues(&self) -> &BTreeSet<QueueId> {
        &self.epochs.sealed_queues
    }

    pub(super) fn seal_queues(&mut self, queues: &[QueueId], round: u64) {
        if round == self.deletion_round() {
            self.epochs.sealed_queues.extend(queues);
        }
    }

    /// Returns how many exchanges [`EpochChange::DropUnboundExchanges`] would look at.
    pub fn unbound_exchange_count(&self) -> usize {
        self.epochs.unbound_exchanges.len()
    }

    /// Begins the epoch of a node that has started, or `None` for a standalone one. It has forgotten its
    /// pending deletions.
    pub(super) fn on_node_started(&mut self, node: Option<NodeId>) {
        match node {
            Some(node) if !self.predates_epochs() => {
                self.epochs.begin(node);
                self.epochs.end_deletion_round();
            }
            _ => self.epochs.sealed_queues.clear(),
        }
    }

    pub(super) fn change_epochs(&mut self, change: EpochChange, events: &mut Vec<MetadataEvent>) {
        match change {
            EpochChange::End { node, number } => {
                let epoch = self.epochs.by_node.entry(node).or_default();
                if epoch.number == number && !std::mem::replace(&mut epoch.has_ended, true) {
                    self.drop_transient(Some(node), QueueDeleteReason::EpochEnded, events);
                }
            }
            EpochChange::Begin { node } if self.epoch_of(node).has_ended => self.epochs.begin(node),
            EpochChange::Begin { .. } => {}
            EpochChange::DropUnboundExchanges => {
                for (vhost, name) in std::mem::take(&mut self.epochs.unbound_exchanges) {
                    let found = self.vhosts.get(&vhost);
                    if found
                        .and_then(|found| found.exchange(name.as_str()))
                        .is_some_and(|own| own.record().auto_delete && own.outgoing_count() == 0)
                    {
                        self.remove_exchange(&vhost, &name, true, events);
                    }
                }
            }
            EpochChange::NextDeletionRound => self.epochs.end_deletion_round(),
        }
    }
}
