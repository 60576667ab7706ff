//! Tracks which nodes form the cluster, and updates the links and the group members when that
//! changes.
//!
//! The configuration lists the nodes that a node starts with. Joins and removals are recorded in
//! the metadata (`broker_core::metadata::Roster`). A node that has not joined yet keeps announcing
//! its address to the others, which is a request to join. The leader of each group then adjusts the
//! group's members (`reconcile`).
//!
//! [`run_membership_task`] drives this once a second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use broker_core::metadata::{MetadataChange, NodeId as CoreNodeId};
use cluster::{Acquaintance, NodeId, ReplicaGroup, Skill, TcpTransport};
use parking_lot::{Mutex, RwLock};

use super::reconcile::next_change;
use crate::replication::{ClusterMember, Replication};

/// How often the membership task runs.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How many rounds an unreachable node is dialed at one address before its other address is tried.
const LOOKS_AT_ONE_PLACE: u64 = 2;

/// The nodes of the cluster as this node knows them.
pub(crate) struct Nodes {
    /// The address of each node, merged from the configuration and the metadata.
    known: RwLock<BTreeMap<NodeId, String>>,
    forgotten: RwLock<BTreeSet<NodeId>>,
    transport: OnceLock<Arc<TcpTransport>>,

    /// Whether all other nodes are rejected. Set while this node has been forced to continue alone
    /// and has not removed the others from the metadata yet.
    deaf: AtomicBool,
    /// Whether this node has yet to join. Until then it accepts any node that proves the secret,
    /// and learns addresses from it.
    waiting: AtomicBool,
    /// Nodes whose join has been proposed and has not completed.
    joining: Mutex<BTreeSet<NodeId>>,
    /// Counts the rounds of dialing nodes that may have moved.
    looks: AtomicU64,
}

impl Nodes {
    pub(in crate::replication) fn of(members: &[ClusterMember], alone: bool) -> Self {
        let known = members
            .iter()
            .map(|member| (NodeId(member.node), member.address.clone()));
        Self {
            known: RwLock::new(known.collect()),
            forgotten: RwLock::default(),
            transport: OnceLock::new(),

            deaf: AtomicBool::new(alone),
            waiting: AtomicBool::new(!alone),
            joining: Mutex::default(),
            looks: AtomicU64::new(0),
        }
    }

    pub(in crate::replication) fn connect(&self, transport: Arc<TcpTransport>) {
        let connected = self.transport.set(transport);
        debug_assert!(connected.is_ok(), "the links are opened once");
    }

    pub(in crate::replication) fn numbers(&self) -> Vec<NodeId> {
        self.known.read().keys().copied().collect()
    }

    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        self.known.read().get(&node).cloned()
    }

    pub(in crate::replication) fn all(&self) -> Vec<ClusterMember> {
        let known = self.known.read();
        let members = known.iter().map(|(node, address)| ClusterMember {
            node: node.0,
            address: address.clone(),
        });
        members.collect()
    }

    /// Records and dials a node's address, which is used until the metadata provides one.
    fn learn(&self, node: NodeId, address: &str) {
        self.known.write().insert(node, address.to_owned());
        if let Some(transport) = self.transport.get() {
            transport.reach(node, address);
        }
    }

    fn knows(&self, node: NodeId) -> Acquaintance {
        if self.known.read().contains_key(&node) {
            return Acquaintance::Member;
        }
        match self.forgotten.read().contains(&node) {
            true => Acquaintance::Forgotten,
            false => Acquaintance::Stranger,
        }
    }
}

/// Runs the periodic membership work. It starts before the node serves clients and ends when the
/// node is dropped.
pub(in crate::replication) async fn tend(replication: Weak<Replication>) {
    while let Some(this) = replication.upgrade() {
        this.tend_nodes();
        // Only the leader proposes an id here, so that there is one proposer at a time. A starting
        // node makes its own proposal.
        if !this.is_starting() && this.metadata().is_some_and(|group| group.is_leading()) {
            this.agree_on_cluster_id().await;
        }
        drop(this);
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Removes all other nodes from the metadata after this node was forced to continue alone. Their
/// logs belong to a different history.
pub(in crate::replication) async fn forget_others(weak: Weak<Replication>) {
    // Nodes that joined recently are known only once the log has been replayed.
    while weak.upgrade().is_some_and(|this| this.is_starting()) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let others = weak.upgrade().map(|this| this.other_nodes());
    for other in others.unwrap_or_default() {
        let change = MetadataChange::ForgetNode {
            node: CoreNodeId(other.0),
        };
        while let Some(this) = weak.upgrade() {
            match this.apply(&change).await {
                Ok(_) => break,
                Err(refusal) => {
                    tracing::warn!(node = other.0, %refusal, "failed to remove a node from the cluster; retrying")
                }
            }
        }
        tracing::warn!(
            node = other.0,
            "node removed from the cluster; empty its data directory before restarting it"
        );
    }
    if let Some(this) = weak.upgrade() {
        this.nodes.deaf.store(false, Ordering::Release);
    }
}

impl Replication {
    /// Updates the node list, the links and the address book from the metadata.
    pub(crate) fn refresh_nodes(&self) {
        self.adopt_cluster_id();
        let metadata = self.metadata.read();
        let roster = metadata.roster();
        let configured = self.options.members.iter();
        let nodes =
            roster.nodes(configured.map(|member| (CoreNodeId(member.node), &*member.address)));
        let mut nodes: BTreeMap<NodeId, String> = nodes
            .into_iter()
            .map(|(node, address)| (NodeId(node.0), address.to_owned()))
            .collect();
        let mut known = self.nodes.known.write();
        for (node, address) in known.iter().filter(|(node, _)| self.votes(**node)) {
            if !roster.has_forgotten(CoreNodeId(node.0)) {
                nodes.entry(*node).or_insert_with(|| address.clone());
            }
        }
        let before = std::mem::replace(&mut *known, nodes.clone());
        drop(known);
        let gone = before.keys().filter(|node| !nodes.contains_key(node));
        let gone: Vec<NodeId> = gone.copied().collect();

        let forgotten = before.keys().chain(nodes.keys()).copied();
        let forgotten = forgotten.filter(|node| roster.has_forgotten(CoreNodeId(node.0)));
        self.nodes.forgotten.write().extend(forgotten);
        drop(metadata);
        for node in nodes.keys() {
            self.nodes.forgotten.write().remove(node);
        }
        if let Some(transport) = self.nodes.transport.get() {
            for (node, address) in &nodes {
                // Keep a working link. A node that has moved may be connected at an address that
                // could not be committed yet.
                if !self.links.is_up(*node) {
                    transport.reach(*node, address);
                }
            }
            for node in gone {
                transport.leave(node);
            }
            self.address_book
                .update(self.nodes.all(), self.is_starting());
        }
    }

    pub(crate) fn acquaintance(&self, node: NodeId) -> Acquaintance {
        if self.nodes.deaf.load(Ordering::Acquire) {
            return Acquaintance::Forgotten;
        }
        if self.nodes.waiting.load(Ordering::Acquire) {
            return Acquaintance::Member;
        }
        match self.nodes.knows(node) {
            Acquaintance::Stranger if self.votes(node) => Acquaintance::Member,
            known => known,
        }
    }

    /// Returns whether a node is a voter of the metadata group, and therefore part of the cluster.
    /// After a start, the entry that records its join may be impossible to commit without its vote.
    fn votes(&self, node: NodeId) -> bool {
        self.metadata()
            .is_some_and(|group| group.status().members.contains(&node))
    }

    /// Announces this node's address to the others. Members treat that as a request to join, and
    /// nodes that have not joined learn the address.
    pub(crate) fn introduce(&self) {
        if let Some(own) = self.configured_address(self.me()) {
            self.links.ask_to_join(own);
        }
    }

    /// Dials each unreachable node alternately at its address from the metadata and at its
    /// configured or last stored address. If all nodes have moved at once, there is no majority
    /// that could commit the new addresses.
    fn look_for_moved(&self) {
        let Some(transport) = self.nodes.transport.get() else {
            return;
        };
        let look = self.nodes.looks.fetch_add(1, Ordering::Relaxed);
        let as_configured = (look / LOOKS_AT_ONE_PLACE).is_multiple_of(2);
        for member in self.nodes.all() {
            let node = NodeId(member.node);
            if self.links.is_up(node) {
                continue;
            }
            let configured = self.configured_address(node).map(str::to_owned);
            let other = configured.or_else(|| self.address_book.address(node));
            let other = other.filter(|_| as_configured);
            transport.reach(node, &other.unwrap_or(member.address));
        }
    }

    /// Dials voters whose addresses are in log entries that cannot be applied without them.
    fn recall_addresses(&self, voters: &[NodeId]) {
        let unknown = voters
            .iter()
            .filter(|node| self.nodes.knows(**node) == Acquaintance::Stranger);
        for node in unknown {
            if let Some(address) = self.address_book.address(*node) {
                self.nodes.learn(*node, &address);
            }
        }
    }

    fn configured_address(&self, node: NodeId) -> Option<&str> {
        let mut members = self.options.members.iter();
        let member = members.find(|member| member.node == node.0)?;
        Some(&member.address)
    }

    /// Runs one round of membership work: dials unreachable nodes, requests to join if necessary,
    /// and changes the members of the groups that this node leads.
    fn tend_nodes(&self) {
        self.look_for_moved();

        let Some(metadata) = self.metadata() else {
            return;
        };
        let status = metadata.status();
        if self.is_starting() {
            self.recall_addresses(&status.members);
        }
        self.address_book
            .update(self.nodes.all(), self.is_starting());
        self.adopt_cluster_id();
        let waiting = !status.members.contains(&self.me());
        if self.nodes.waiting.swap(waiting, Ordering::AcqRel) && !waiting {
            // This node has joined, so the metadata replaces the addresses that it learned before.
            self.refresh_nodes();
        }
        let known = self.nodes.address(self.me());
        if waiting || known.as_deref() != self.configured_address(self.me()) {
            self.introduce();
        }
        if self.is_starting() {
            return;
        }
        let nodes = self.nodes.numbers();
        if status.leader == Some(self.me()) {
            self.write_down_founders();
            // Every node is a member of the metadata group.
            if let Some(change) = next_change(
                &status,
                &nodes,
                nodes.len(),
                |node| self.links.is_up(node),
                |_| 0,
            ) {
                self.change("metadata", &**metadata, change);
            }
        }
        for (number, group) in (1..)
            .zip(self.groups())
            .filter(|(_, group)| group.is_leading())
        {
            if self.is_up_to_date()
                && let Some(change) = self.next_change_of(number)
            {
                self.change(&format!("group {number}"), &**group, change);
            }
        }
    }

    /// Returns whether every node other than `subject` understands a logged join or removal. A node
    /// that runs an older release would skip the change, and its node list would differ from the
    /// others' permanently. If the roster is not empty, all nodes have already understood such a
    /// change.
    pub(crate) fn all_know_joining(&self, subject: NodeId) -> bool {
        let others = self.nodes.numbers().into_iter();
        let mut others = others.filter(|other| *other != self.me() && *other != subject);
        !self.metadata.read().roster().is_empty()
            || others.all(|other| self.links.has(other, Skill::Joining))
    }

    /// Records the nodes from the configuration in the metadata, so that nodes that join later need
    /// not be configured with all of them.
    fn write_down_founders(&self) {
        let founders: Vec<(NodeId, String)> = {
            let metadata = self.metadata.read();
            let roster = metadata.roster();
            let known = self.nodes.known.read();
            let unwritten = known.iter().filter(|(node, _)| {
                let number = CoreNodeId(node.0);
                !roster.has_joined(number) && !roster.has_forgotten(number)
            });
            unwritten.map(|(node, at)| (*node, at.clone())).collect()
        };
        for (founder, address) in founders {
            self.let_in(founder, &address);
        }
    }

    /// Handles another node's announcement of its address, which is also its request to join.
    pub(in crate::replication) fn heard_join(&self, from: NodeId, address: &str) {
        let nodes = &self.nodes;
        // A node that was removed a moment ago may still be a voter.
        let is_missed = || {
            nodes.address(from).is_none()
                && self.votes(from)
                && nodes.knows(from) != Acquaintance::Forgotten
        };
        if nodes.waiting.load(Ordering::Acquire) || is_missed() {
            nodes.learn(from, address);
            return;
        }
        if nodes.address(from).as_deref() != Some(address) {
            self.let_in(from, address);
        }
    }

    /// Proposes a change that records a node and its address. At most one such proposal per node is
    /// pending.
    fn let_in(&self, from: NodeId, address: &str) {
        let understood = self.all_know_joining(from);
        if !understood || !self.nodes.joining.lock().insert(from) {
            return;
        }
        let change = MetadataChange::JoinNode {
            node: CoreNodeId(from.0),
            address: address.into(),
            recall: false,
        };
        let weak = self.weak_self.clone();
        tokio::spawn(async move {
            let Some(this) = weak.upgrade() else { return };
            match this.apply(&change).await {
                Ok(_) => tracing::info!(node = from.0, "a node joined the cluster"),
                Err(refusal) => {
                    tracing::warn!(node = from.0, %refusal, "failed to add a node to the cluster")
                }
            }
            this.nodes.joining.lock().remove(&from);
        });
    }
}
