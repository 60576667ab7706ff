//! A change of the metadata is answered once no node can serve without it: a client that hears of a new queue or
//! binding may publish through any node.
//!
//! A node serves while it holds a lease (`renew`). So each one has either applied the change and said so, or holds
//! no lease, which the leader knows, or is waited for until its lease must have ended.

use std::collections::{BTreeSet, HashMap};

use cluster::{CommittedEntry, NodeId, Skill};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::grant::LEASE_OVER;
use crate::base::wait::until;
use crate::replication::Replication;
use crate::replication::protocol::Wire;

/// For each other node, the last change of this one that need not wait for it. Bounded by the nodes.
#[derive(Default)]
pub(in crate::replication) struct Known {
    nodes: Mutex<HashMap<NodeId, u64>>,
    news: Notify,
}

impl Replication {
    /// Waits until no other node serves without this change, which this node asked for.
    pub(crate) async fn is_known(&self, index: u64) {
        let all_know = until(&self.known.news, || self.slow_nodes(index).is_empty());
        if timeout(LEASE_OVER, all_know).await.is_err() {
            for node in self.slow_nodes(index) {
                tracing::info!(
                    node = node.0,
                    index,
                    "timed out waiting for a node to apply a metadata change"
                );
            }
        }
    }

    fn slow_nodes(&self, index: u64) -> Vec<NodeId> {
        let links = &self.links;
        // An older leader excuses nobody: who cannot answer would hold up every change.
        let are_excused = !self.metadata_leader_lacks(Skill::Excuses);
        let can_answer = |node| links.is_up(node) && links.has(node, Skill::ToldChanges);
        let mut others = self.other_nodes();
        others.retain(|node| are_excused || can_answer(*node));
        let known = self.known.nodes.lock();
        others.retain(|node| known.get(node).is_none_or(|last| *last < index));
        others
    }

    /// Tells the nodes that asked for the changes of an entry that it is applied here, and as the leader whom they
    /// need not wait for.
    pub(crate) fn tell_applied(&self, askers: BTreeSet<u64>, entry: &CommittedEntry) {
        let index = entry.index;
        let excused = match entry.leading {
            true => self.nodes_without_lease(),
            false => Vec::new(),
        };
        for asker in askers.into_iter().map(NodeId) {
            if asker == self.me() {
                self.wait_no_more(excused.iter().copied(), index);
                continue;
            }
            if self.links.has(asker, Skill::ToldChanges) {
                self.say(asker, &Wire::Applied { index });
            }
            if !excused.is_empty() && self.links.has(asker, Skill::Excuses) {
                let nodes = excused.iter().map(|node| node.0).collect();
                self.say(asker, &Wire::Excused { index, nodes });
            }
        }
    }

    /// These nodes do not serve without this change.
    pub(in crate::replication) fn wait_no_more(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        index: u64,
    ) {
        let mut known = self.known.nodes.lock();
        for node in nodes {
            let last = known.entry(node).or_default();
            *last = index.max(*last);
        }
        drop(known);
        self.known.news.notify_waiters();
    }
}
