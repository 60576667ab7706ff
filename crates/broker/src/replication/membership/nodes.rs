//! Which nodes make up the cluster at the moment, and what follows when that changes: links, members of
//! the replica groups.
//!
//! What was decided is in the metadata (`broker_core::metadata::Roster`); the configuration says with
//! whom a node begins. A node that is not in yet asks the others until it is. Whoever leads a group
//! changes its members (`reconcile`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use broker_core::metadata::{MetadataChange, NodeId as CoreNodeId};
use cluster::{Acquaintance, NodeId, ReplicaGroup, Skill, TcpTransport};
use parking_lot::{Mutex, RwLock};

use super::reconcile::next_change;
use crate::replication::{ClusterMember, Replication};

/// How often a node looks whether something is to be done.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Looks for a node at one address before it is looked for at another.
const LOOKS_AT_ONE_PLACE: u64 = 2;

/// The nodes of the cluster as this node knows them.
pub(crate) struct Nodes {
    /// Copy of what configuration and metadata say together.
    known: RwLock<BTreeMap<NodeId, String>>,
    forgotten: RwLock<BTreeSet<NodeId>>,
    transport: OnceLock<Arc<TcpTransport>>,

    /// Whether nobody is listened to: this node goes on alone, and has not forgotten the others yet.
    deaf: AtomicBool,
    /// Whether this node is not in yet: it listens to whoever has the secret, and learns where they are.
    waiting: AtomicBool,
    /// Nodes whose wish to join is on its way through the log.
    joining: Mutex<BTreeSet<NodeId>>,
    /// Looks for nodes that may have moved.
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

    /// Takes note of where a node is until the metadata say.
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

/// Does what is due about nodes for as long as this one lives, from before it serves.
pub(in crate::replication) async fn tend(replication: Weak<Replication>) {
    while let Some(this) = replication.upgrade() {
        this.tend_nodes();
        // The proposal comes from one node at a time; a node that starts makes its own.
        if !this.is_starting() && this.metadata().is_some_and(|group| group.is_leading()) {
            this.agree_on_cluster_id().await;
        }
        drop(this);
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Says in the metadata that all other nodes are forgotten: what they know is of another history.
pub(in crate::replication) async fn forget_others(weak: Weak<Replication>) {
    // Who has joined lately is known once the log is applied again.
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
    /// Takes over what the metadata says about nodes.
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
                // One that has moved may be reached already where nobody could write down yet that it is.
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

    /// Whether the node votes on the metadata, and so belongs to the cluster. After a start the news that it
    /// joined may be an entry that nobody can commit without it.
    fn votes(&self, node: NodeId) -> bool {
        self.metadata()
            .is_some_and(|group| group.status().members.contains(&node))
    }

    /// Tells the others where this node is: they let it in, or those that are not in learn it.
    pub(crate) fn introduce(&self) {
        if let Some(own) = self.configured_address(self.me()) {
            self.links.ask_to_join(own);
        }
    }

    /// Looks for nodes that cannot be reached where the metadata says also where the configuration says: when
    /// all have moved at once, there is no majority that could write it down.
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

    /// Asks to be let in, or changes the members of groups that this node leads, if that is due.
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
            // What was learnt meanwhile is for the metadata to say now.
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
            // Every node is a member of this one.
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

    /// Whether every node runs a program that understands what is written down about this one. A program of
    /// before would leave it out, and know other nodes than the rest for ever. What was written down once,
    /// all understood.
    pub(crate) fn all_know_joining(&self, subject: NodeId) -> bool {
        let others = self.nodes.numbers().into_iter();
        let mut others = others.filter(|other| *other != self.me() && *other != subject);
        !self.metadata.read().roster().is_empty()
            || others.all(|other| self.links.has(other, Skill::Joining))
    }

    /// Those that the configuration names are for the metadata to know as well: nodes that join later
    /// need not be told of all of them.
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

    /// Another node says where it is, which asks to be let in.
    pub(in crate::replication) fn heard_join(&self, from: NodeId, address: &str) {
        let nodes = &self.nodes;
        // One that was forgotten a moment ago may still have its vote.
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

    /// Has it written down that a node takes part; once at a time.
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
