//! This node among the others of its cluster: the replica groups it has a part in, who leads them, and
//! what it keeps on disk for them.
//!
//! A node without a cluster has none of this. What crosses a link is in `wire`; how clients of this
//! node reach queues that are led elsewhere is in `calls` and `attachment`, and the other side of it in
//! `inward`.

mod backup;
mod early_batches;
pub(crate) mod failover;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub(crate) mod gossip;
mod inbound;
mod journal;
mod lease;
pub(crate) mod membership;
mod options;
pub(crate) mod peer_query;
pub(crate) mod protocol;
mod protocol_convert;
mod protocol_key;
mod protocol_validate;
pub(crate) mod proxy;
pub(crate) mod rpc;
mod snapshot;
mod start;
mod tick;

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use broker_core::queue::ConsumerId;
use cluster::{Links, NodeId, NodeIdentity, RaftGroup, ReplayedLog};
use parking_lot::Mutex;
use storage::{StoreId, StreamId};
use tokio::time::Instant;

use self::early_batches::Early;
use self::failover::{cleanup, fencing, resync, settle_replay};
use self::gossip::{alarms, queue_depth, queue_stats};
use self::lease::{barrier, grant, renew};
use self::membership::{address_book, group_size, nodes, rebalance};
use self::proxy::settle::Unsent;
use self::proxy::{publish, registry, server};
use crate::engine::Node;
use crate::engine::apply::QueueGroup;
use crate::engine::metadata_machine::MetadataMachine;
use crate::format::checkpoint::Checkpoint;
use crate::log::LOCAL_LANE;
use crate::queue::Lane;

pub use self::options::{ClusterMember, ClusterOptions, NODES_MAX};

pub(crate) struct Replication {
    pub(crate) links: Arc<Links>,
    pub(crate) options: ClusterOptions,
    /// Logs between their replay and the opening of their groups.
    logs: Mutex<HashMap<StreamId, ReplayedLog>>,
    /// Checkpoints of queues whose declaration is not applied again yet.
    unclaimed: Mutex<HashMap<StoreId, Checkpoint>>,
    early: Mutex<Early>,
    /// The groups are being shut down: nobody waits for them any more.
    is_ending: AtomicBool,
    /// See `Node::is_starting`.
    is_starting: AtomicBool,
    metadata: OnceLock<Arc<RaftGroup<MetadataMachine>>>,
    groups: OnceLock<Vec<Arc<RaftGroup<QueueGroup>>>>,
    pub(crate) attachments: registry::Attachments,
    calls: rpc::Calls,
    /// With the version of the metadata that they are of.
    demands: Mutex<(u64, group_size::Demands)>,
    aftermath: cleanup::Aftermath,
    unsent: Unsent,
    inward: server::Guests,
    published: publish::Published,
    balance: rebalance::Balance,
    settled: settle_replay::Settled,
    withheld: fencing::Withheld,
    told: queue_depth::Told,
    known: barrier::Known,
    leases: grant::Leases,
    up_to_date: renew::UpToDate,
    alarms_told: alarms::AlarmsTold,
    /// Other nodes that want to lead nothing.
    drained: Mutex<BTreeSet<NodeId>>,
    hearsay: queue_stats::Hearsay,
    unanswered: resync::Unanswered,
    pub(crate) nodes: nodes::Nodes,
    address_book: address_book::AddressBook,
    identity: OnceLock<Arc<NodeIdentity>>,
    pub(crate) informant: OnceLock<Arc<dyn peer_query::Informant>>,
    /// When the others were told last what tenants have open here.
    tenants_told: Mutex<Option<Instant>>,
}

impl Replication {
    /// To be called within a runtime.
    pub(crate) fn new(options: ClusterOptions, data_dir: &Path) -> Self {
        let nodes = nodes::Nodes::of(&options.members, options.alone);
        Self {
            nodes,
            address_book: address_book::AddressBook::load(data_dir),
            identity: OnceLock::new(),
            informant: OnceLock::new(),
            tenants_told: Mutex::default(),
            links: Links::new(NodeId(options.node)),
            options,
            logs: Mutex::default(),
            unclaimed: Mutex::default(),
            early: Mutex::default(),
            is_ending: AtomicBool::new(false),
            is_starting: AtomicBool::new(true),
            metadata: OnceLock::new(),
            groups: OnceLock::new(),
            attachments: registry::Attachments::default(),
            calls: rpc::Calls::default(),
            demands: Mutex::default(),
            aftermath: cleanup::Aftermath::default(),
            unsent: Unsent::default(),
            inward: server::Guests::default(),
            published: publish::Published::default(),
            balance: rebalance::Balance::default(),
            settled: settle_replay::Settled::default(),
            withheld: fencing::Withheld::default(),
            told: queue_depth::Told::default(),
            known: barrier::Known::default(),
            leases: grant::Leases::default(),
            up_to_date: renew::UpToDate::default(),
            alarms_told: alarms::AlarmsTold::default(),
            drained: Mutex::default(),
            hearsay: queue_stats::Hearsay::default(),
            unanswered: resync::Unanswered::default(),
        }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.links.node()
    }

    pub(crate) fn core_node(&self) -> broker_core::metadata::NodeId {
        broker_core::metadata::NodeId(self.options.node)
    }

    /// What operators call a node.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let address = self.nodes.address(node);
        address.map_or_else(
            || node.0.to_string(),
            |address| {
                ClusterMember {
                    node: node.0,
                    address,
                }
                .name()
            },
        )
    }

    /// The nodes of the cluster, this one too, in the order of their numbers.
    pub(crate) fn cluster_members(&self) -> Vec<ClusterMember> {
        self.nodes.all()
    }

    /// The other nodes of the cluster to which there is no link.
    pub(crate) fn unreachable_nodes(&self) -> BTreeSet<NodeId> {
        let voters = self
            .metadata()
            .map(|group| cluster::ReplicaGroup::status(&**group).members);
        let nodes = voters.into_iter().flatten().chain(self.nodes.numbers());
        nodes
            .filter(|node| *node != self.me() && !self.links.is_up(*node))
            .collect()
    }

    pub(crate) fn metadata(&self) -> Option<&Arc<RaftGroup<MetadataMachine>>> {
        self.metadata.get()
    }

    /// The replica group with this number, from 1.
    pub(crate) fn group(&self, group: u32) -> Option<&Arc<RaftGroup<QueueGroup>>> {
        self.groups.get()?.get(group.checked_sub(1)? as usize)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &Arc<RaftGroup<QueueGroup>>> {
        self.groups.get().into_iter().flatten()
    }

    /// Ends the groups on this node.
    pub(crate) async fn shutdown(&self) {
        self.is_ending.store(true, Ordering::Release);
        for group in self.groups() {
            group.shutdown().await;
        }
        if let Some(metadata) = self.metadata() {
            metadata.shutdown().await;
        }
    }
}

impl Node {
    /// Whether this node decides what happens in a queue of this lane.
    pub(crate) fn leads(&self, lane: Lane) -> bool {
        match (&self.replication, lane) {
            (Some(replication), Lane::Group(group)) if group != LOCAL_LANE => replication
                .group(group)
                .is_some_and(|group| group.is_leading()),
            (_, Lane::Away(_)) => false,
            _ => true,
        }
    }

    /// Whether the log of the metadata is still being applied again. What they say meanwhile is of the past: a dead letter
    /// would not find a binding that was made long ago. So nothing is decided by them. Never so without other nodes.
    pub(crate) fn is_starting(&self) -> bool {
        self.replication
            .as_ref()
            .is_some_and(|own| own.is_starting.load(Ordering::Acquire))
    }

    /// Whether queues of this lane are kept by the log of a replica group.
    pub(crate) fn replicates(&self, lane: Lane) -> bool {
        self.replication.is_some() && matches!(lane, Lane::Group(group) if group != LOCAL_LANE)
    }

    /// Whether it is another node of the cluster, and cannot be reached.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        let replication = self.replication.as_ref();
        replication.is_some_and(|own| node.0 != 0 && own.me() != node && !own.links.is_up(node))
    }

    /// This node's number for the rules; 0 where there is one node only.
    pub(crate) fn core_node(&self) -> broker_core::metadata::NodeId {
        self.replication
            .as_ref()
            .map_or_else(Default::default, Replication::core_node)
    }

    /// Silences a consumer, wherever its queue is led.
    pub(crate) fn pause(
        &self,
        queue: &crate::queue::Queue,
        consumer: ConsumerId,
        pause: broker_core::queue::Pause,
    ) {
        self.note_pause(consumer, pause, true);
        match self.is_away(queue) {
            true => self.pause_away(queue, consumer, pause),
            false => queue.pause(consumer, pause),
        }
    }

    /// The other nodes of the cluster.
    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let Some(replication) = &self.replication else {
            return Vec::new();
        };
        let mut others = replication.nodes.numbers();
        others.retain(|node| *node != replication.me());
        others
    }
}
