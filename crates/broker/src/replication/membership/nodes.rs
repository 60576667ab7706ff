//! Tracks which nodes form the cluster, and updates the links and the group members when that
//! changes.
//!
//! The configuration lists the nodes that a node starts with. Joins and removals are recorded in
//! the metadata (`broker_core::metadata::ClusterMembership`). A node that has not joined yet keeps announcing
//! its address to the others, which is a request to join. The leader of each group then adjusts the
//! group's members (`reconcile`).
//!
//! [`run_membership_task`] drives this once a second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use broker_core::metadata::MetadataChange;
use cluster::{NodeId, PeerStatus, ReplicaGroup, TcpTransport};
use parking_lot::{Mutex, RwLock};

use super::Membership;
use super::node_list;
use super::voters::{change_voters, non_voters};
use crate::base::data_dir::FORGOT_OTHERS;

/// How often the membership task runs.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// How many rounds an unreachable node is dialed at one address before its other address is tried.
const DIALS_PER_ADDRESS: u64 = 2;

/// What decides which nodes this one dials and accepts, beside `LocalNode::addresses`.
pub(crate) struct ClusterNodes {
    forgotten: RwLock<BTreeSet<NodeId>>,
    transport: OnceLock<Arc<TcpTransport>>,

    /// Whether all other nodes are rejected. Set while this node has been forced to continue alone
    /// and has not removed the others from the metadata yet.
    rejects_peers: AtomicBool,
    /// Whether this node has yet to join. Until then it accepts any node that proves the secret,
    /// and learns addresses from it.
    is_joining: AtomicBool,
    /// Nodes whose join has been proposed and has not completed.
    pending_joins: Mutex<BTreeSet<NodeId>>,
    /// Counts the rounds of dialing nodes that may have moved.
    dial_rounds: AtomicU64,
}

impl ClusterNodes {
    pub(in crate::replication) fn new(alone: bool) -> Self {
        Self {
            forgotten: RwLock::default(),
            transport: OnceLock::new(),

            rejects_peers: AtomicBool::new(alone),
            is_joining: AtomicBool::new(!alone),
            pending_joins: Mutex::default(),
            dial_rounds: AtomicU64::new(0),
        }
    }

    pub(super) fn set_transport(&self, transport: Arc<TcpTransport>) {
        let connected = self.transport.set(transport);
        debug_assert!(connected.is_ok(), "the links are opened once");
    }
}

/// Runs the periodic membership work. It starts before the node serves clients and ends when the
/// node is dropped.
pub(in crate::replication) async fn run_membership_task(membership: Weak<Membership>) {
    while let Some(this) = membership.upgrade() {
        this.tick_membership();
        this.tick_group_count().await;
        this.tick_group_recovery().await;
        // Only the leader proposes these changes here, so that there is one proposer at a time. A
        // starting node makes its own proposals.
        if !this.local.context().is_starting()
            && this
                .local
                .metadata_group()
                .is_some_and(|group| group.is_leading())
        {
            this.agree_on_cluster_id().await;
            this.enable_features().await;
            this.advance_group_count().await;
        }
        let next = this.local.links.tick_grid().next(TICK_INTERVAL);
        drop(this);
        tokio::time::sleep_until(next).await;
    }
}

/// Removes all other nodes from the metadata after this node was forced to continue alone. Their
/// logs belong to a different history.
pub(in crate::replication) async fn forget_other_nodes(weak: Weak<Membership>) {
    // Nodes that joined recently are known only once the log has been replayed.
    while weak
        .upgrade()
        .is_some_and(|this| this.local.context().is_starting())
    {
        tokio::time::sleep(TICK_INTERVAL).await;
    }
    let others = weak.upgrade().map(|this| this.local.other_nodes());
    for other in others.unwrap_or_default() {
        let change = MetadataChange::ForgetNode { node: other };
        while let Some(this) = weak.upgrade() {
            match this.lease.commit(&change).await {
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
        // Until this is stored, a start would act again, so no node may join before.
        let (context, dir) = (this.local.context(), this.local.context().data_dir.clone());
        let path = dir.join(FORGOT_OTHERS);
        if let Ok(Err(error)) =
            tokio::task::spawn_blocking(move || dir.write(FORGOT_OTHERS, &[])).await
        {
            return context.fail(&format!(
                "failed to write {}: {error}; check the disk, and start the node again",
                path.display()
            ));
        }
        this.nodes.rejects_peers.store(false, Ordering::Release);
    }
}

impl Membership {
    /// Records and dials a node's address, which is used until the metadata provides one.
    fn learn_address(&self, node: NodeId, address: &str) {
        self.local
            .addresses
            .write()
            .insert(node, address.to_owned());
        if let Some(transport) = self.nodes.transport.get() {
            transport.set_peer(node, address);
        }
    }

    fn peer_status(&self, node: NodeId) -> PeerStatus {
        if self.local.addresses.read().contains_key(&node) {
            return PeerStatus::Member;
        }
        let is_forgotten = self.nodes.forgotten.read().contains(&node);
        if is_forgotten && !self.may_have_rejoined(node) {
            PeerStatus::Removed
        } else {
            PeerStatus::Unknown
        }
    }

    /// Returns whether this node is starting, and its log names a node as a member. The replay can
    /// end between that node's removal and its return, which cannot be applied without its vote.
    fn may_have_rejoined(&self, node: NodeId) -> bool {
        let metadata = self.local.metadata_group();
        self.local.context().is_starting()
            && metadata.is_some_and(|group| group.logged_nodes().contains(&node))
    }

    pub(in crate::replication) fn set_transport(&self, transport: Arc<TcpTransport>) {
        self.nodes.set_transport(transport);
    }

    /// Updates the node list, the links and the address book from the metadata.
    pub(crate) fn refresh_nodes(&self) {
        self.adopt_cluster_id();
        let metadata = self.local.engine.metadata.read();
        let roster = metadata.membership();
        let configured = self.local.options.members.iter();
        let nodes = roster.nodes(configured.map(|member| (NodeId(member.node), &*member.address)));
        let mut nodes: BTreeMap<NodeId, String> = nodes
            .into_iter()
            .map(|(node, address)| (node, address.to_owned()))
            .collect();
        let mut known = self.local.addresses.write();
        for (node, address) in known
            .iter()
            .filter(|(node, _)| self.is_metadata_member(**node))
        {
            if !roster.is_forgotten(*node) {
                nodes.entry(*node).or_insert_with(|| address.clone());
            }
        }
        let before = std::mem::replace(&mut *known, nodes.clone());
        drop(known);
        let gone = before.keys().filter(|node| !nodes.contains_key(node));
        let gone: Vec<NodeId> = gone.copied().collect();

        let forgotten = before.keys().chain(nodes.keys()).copied();
        let forgotten = forgotten.filter(|node| roster.is_forgotten(*node));
        self.nodes.forgotten.write().extend(forgotten);
        drop(metadata);
        for node in nodes.keys() {
            self.nodes.forgotten.write().remove(node);
        }
        if let Some(transport) = self.nodes.transport.get() {
            for (node, address) in &nodes {
                // Keep a working link. A node that has moved may be connected at an address that
                // could not be committed yet.
                if !self.local.links.is_up(*node) {
                    transport.set_peer(*node, address);
                }
            }
            for node in gone {
                transport.remove_peer(node);
            }
            self.address_book.update(
                self.local.cluster_members(),
                self.local.context().is_starting(),
            );
        }
        node_list::announce(self);
    }

    pub(in crate::replication) fn status_of_peer(&self, node: NodeId) -> PeerStatus {
        if self.nodes.rejects_peers.load(Ordering::Acquire) {
            return PeerStatus::Removed;
        }
        if self.nodes.is_joining.load(Ordering::Acquire) {
            return PeerStatus::Member;
        }
        match self.peer_status(node) {
            PeerStatus::Unknown if self.is_metadata_member(node) => PeerStatus::Member,
            known => known,
        }
    }

    /// Returns whether a node is a member of the metadata group, and therefore part of the cluster.
    /// After a start, the entry that records its join may be impossible to commit without its vote.
    fn is_metadata_member(&self, node: NodeId) -> bool {
        self.local.metadata_group().is_some_and(|group| {
            group.status().members.contains(&node) || group.logged_nodes().contains(&node)
        })
    }

    /// Announces this node's address to the others. Members treat that as a request to join, and
    /// nodes that have not joined learn the address.
    pub(in crate::replication) fn announce_address(&self) {
        if let Some(address) = self.configured_address(self.local.me()) {
            self.local.links.request_join(address);
        }
    }

    /// Dials each unreachable node alternately at its address from the metadata and at its
    /// configured or last stored address. If all nodes have moved at once, there is no majority
    /// that could commit the new addresses.
    fn dial_moved_nodes(&self) {
        let Some(transport) = self.nodes.transport.get() else {
            return;
        };
        let round = self.nodes.dial_rounds.fetch_add(1, Ordering::Relaxed);
        let as_configured = (round / DIALS_PER_ADDRESS).is_multiple_of(2);
        for member in self.local.cluster_members() {
            let node = NodeId(member.node);
            if self.local.links.is_up(node) {
                continue;
            }
            let configured = self.configured_address(node).map(str::to_owned);
            let other = configured.or_else(|| self.address_book.address(node));
            let other = other.filter(|_| as_configured);
            transport.set_peer(node, &other.unwrap_or(member.address));
        }
    }

    /// Dials voters whose addresses are in log entries that cannot be applied without them.
    fn dial_stored_voters(&self, voters: &[NodeId]) {
        let unknown = voters
            .iter()
            .filter(|node| self.peer_status(**node) == PeerStatus::Unknown);
        for node in unknown {
            if let Some(address) = self.address_book.address(*node) {
                self.learn_address(*node, &address);
            }
        }
    }

    /// Accepts and dials the nodes that have joined according to a peer. See [`node_list`].
    fn dial_announced_nodes(&self) {
        let list = node_list::newer_than_own(self).unwrap_or_default();
        for (node, address) in list.addresses {
            if node != self.local.me() && self.local.address(node).is_none() {
                self.learn_address(node, &address);
            }
        }
    }

    fn configured_address(&self, node: NodeId) -> Option<&str> {
        let mut members = self.local.options.members.iter();
        let member = members.find(|member| member.node == node.0)?;
        Some(&member.address)
    }

    /// Runs one round of membership work: dials unreachable nodes, requests to join if necessary,
    /// and changes the voters of the metadata group if this node leads it.
    fn tick_membership(&self) {
        self.dial_moved_nodes();

        let Some(metadata) = self.local.metadata_group() else {
            return;
        };
        let status = metadata.status();
        if self.local.context().is_starting() {
            self.dial_stored_voters(&status.members);
            // A learner may have become a voter while this node was down.
            self.dial_stored_voters(&metadata.logged_nodes());
        }
        self.address_book.update(
            self.local.cluster_members(),
            self.local.context().is_starting(),
        );
        self.adopt_cluster_id();
        self.adopt_release();
        // The first part of a log can name this node, and none of those that must send the rest.
        let is_catching_up = !status.votes && self.local.context().is_starting();
        let is_member = status.members.contains(&self.local.me())
            || non_voters(&self.local, &status.members).contains(&self.local.me());
        let waiting = is_catching_up || !is_member;
        if self.nodes.is_joining.swap(waiting, Ordering::AcqRel) && !waiting {
            // This node has joined, so the metadata replaces the addresses that it learned before.
            self.refresh_nodes();
        }
        let may_be_behind = self.local.context().is_starting() || !self.lease.is_up_to_date();
        if may_be_behind && !waiting {
            self.dial_announced_nodes();
        }
        let known = self.local.address(self.local.me());
        if waiting || known.as_deref() != self.configured_address(self.local.me()) {
            self.announce_address();
        }
        if self.local.context().is_starting() {
            return;
        }

        if status.leader == Some(self.local.me()) {
            self.record_initial_members();
            change_voters(self, &status, &self.local.node_ids());
        }
    }

    /// Records the nodes from the configuration in the metadata, so that nodes that join later need
    /// not be configured with all of them.
    fn record_initial_members(&self) {
        let founders: Vec<(NodeId, String)> = {
            let metadata = self.local.engine.metadata.read();
            let roster = metadata.membership();
            let known = self.local.addresses.read();
            let unwritten = known
                .iter()
                .filter(|(node, _)| !roster.has_joined(**node) && !roster.is_forgotten(**node));
            unwritten.map(|(node, at)| (*node, at.clone())).collect()
        };
        for (founder, address) in founders {
            self.propose_join(founder, &address);
        }
    }

    /// Handles another node's announcement of its address, which is also its request to join.
    pub(in crate::replication) fn on_join_request(&self, from: NodeId, address: &str) {
        let nodes = &self.nodes;
        // A node that was removed a moment ago may still be a voter.
        let is_missed = || {
            self.local.address(from).is_none()
                && self.is_metadata_member(from)
                && self.peer_status(from) != PeerStatus::Removed
        };
        if nodes.is_joining.load(Ordering::Acquire) || is_missed() {
            self.learn_address(from, address);
            return;
        }
        if self.local.address(from).as_deref() != Some(address) {
            self.propose_join(from, address);
        }
    }

    /// Proposes a change that records a node and its address. At most one such proposal per node is
    /// pending.
    fn propose_join(&self, from: NodeId, address: &str) {
        if !self.nodes.pending_joins.lock().insert(from) {
            return;
        }
        let change = MetadataChange::JoinNode {
            node: from,
            address: address.into(),
            recall: false,
        };
        let weak = self.weak_self.clone();
        tokio::spawn(async move {
            let Some(this) = weak.upgrade() else { return };
            match this.lease.commit(&change).await {
                Ok(_) => tracing::info!(node = from.0, "a node joined the cluster"),
                Err(refusal) => {
                    tracing::warn!(node = from.0, %refusal, "failed to add a node to the cluster")
                }
            }
            this.nodes.pending_joins.lock().remove(&from);
        });
    }
}
