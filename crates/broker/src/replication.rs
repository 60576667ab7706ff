//! Everything that exists only in a cluster: the replica groups of this node, its links to the other
//! nodes, and the protocols between them.
//!
//! [`Replication`] owns the engine and implements the two traits through which the layers below reach
//! it (`hooks`). `protocol` defines the messages between nodes, `rpc` sends them and `inbound` receives
//! them. `proxy` connects clients to queues that another node leads.

mod backup;
mod early_batches;
pub(crate) mod failover;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub(crate) mod gossip;
mod hooks;
mod inbound;
mod journal;
mod lease;
pub(crate) mod membership;
mod metadata_group;
pub(crate) mod options;
pub(crate) mod peer_query;
mod protocol;
mod protocol_convert;
mod protocol_key;
mod protocol_validate;
pub(crate) mod proxy;
pub(crate) mod queue_group;
pub(crate) mod rpc;
mod snapshot;
mod start;
mod tick;

use std::collections::{BTreeSet, HashMap};
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use cluster::{Links, NodeId, NodeIdentity, RaftGroup, ReplayedLog};
use parking_lot::Mutex;
use storage::{Storage, StoreId, StreamId};
use tokio::time::Instant;

use self::early_batches::Early;
use self::failover::{cleanup, resync, settle_replay};
use self::gossip::tenant_usage::Elsewhere;
use self::gossip::{alarms, queue_depth, queue_stats};
use self::lease::{barrier, grant, renew};
use self::membership::{address_book, group_size, nodes, rebalance};
use self::metadata_group::ReplicatedMetadata;
use self::proxy::remote_channel::Guests;
use self::proxy::settle::Unsent;
use self::proxy::{publish, registry};
use self::queue_group::ReplicatedGroup;
use crate::engine::hooks::ClusterLink;
use crate::engine::{Engine, EngineOptions};
use crate::format::checkpoint::Checkpoint;

pub use self::options::{ClusterMember, ClusterOptions, NODES_MAX};

/// A node's part in its cluster.
///
/// It dereferences to its [`Engine`], so the queues and the shared services can be used directly.
pub(crate) struct Replication {
    /// First, so that the storage has stopped before the rest is dropped.
    pub(crate) engine: Arc<Engine>,
    weak_self: Weak<Self>,
    pub(crate) links: Arc<Links>,
    pub(crate) options: ClusterOptions,
    /// Logs between their replay and the opening of their groups.
    logs: Mutex<HashMap<StreamId, ReplayedLog>>,
    /// Checkpoints of queues whose declaration is not applied again yet.
    unclaimed: Mutex<HashMap<StoreId, Checkpoint>>,
    early: Mutex<Early>,
    /// The groups are being shut down: nobody waits for them any more.
    is_ending: AtomicBool,

    metadata_group: OnceLock<Arc<RaftGroup<ReplicatedMetadata>>>,
    queue_groups: OnceLock<Vec<Arc<RaftGroup<ReplicatedGroup>>>>,
    pub(crate) elsewhere: Elsewhere,
    pub(crate) attachments: registry::Attachments,
    calls: rpc::Calls,
    /// With the version of the metadata that they are of.
    demands: Mutex<(u64, group_size::Demands)>,
    aftermath: cleanup::Aftermath,
    unsent: Unsent,
    inward: Guests,
    published: publish::Published,
    balance: rebalance::Balance,
    settled: settle_replay::Settled,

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

impl Deref for Replication {
    type Target = Engine;

    #[inline(always)]
    fn deref(&self) -> &Engine {
        &self.engine
    }
}

impl Replication {
    /// Makes a cluster member with its engine. To be called within a runtime.
    pub(crate) fn new(
        options: ClusterOptions,
        engine: EngineOptions,
        storage: Storage,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self: &Weak<Self>| {
            let link = ClusterLink {
                node: options.node,
                hooks: weak_self.clone(),
                peers: weak_self.clone(),
            };
            let engine = Engine::new(engine, storage, Some(link));
            Self::with_engine(options, engine, weak_self.clone())
        })
    }

    fn with_engine(options: ClusterOptions, engine: Arc<Engine>, weak_self: Weak<Self>) -> Self {
        let nodes = nodes::Nodes::of(&options.members, options.alone);
        Self {
            nodes,
            address_book: address_book::AddressBook::load(&engine.data_dir),
            engine,
            weak_self,
            identity: OnceLock::new(),
            informant: OnceLock::new(),
            tenants_told: Mutex::default(),
            links: Links::new(NodeId(options.node)),
            options,
            logs: Mutex::default(),
            unclaimed: Mutex::default(),
            early: Mutex::default(),
            is_ending: AtomicBool::new(false),

            metadata_group: OnceLock::new(),
            queue_groups: OnceLock::new(),
            elsewhere: Elsewhere::default(),
            attachments: registry::Attachments::default(),
            calls: rpc::Calls::default(),
            demands: Mutex::default(),
            aftermath: cleanup::Aftermath::default(),
            unsent: Unsent::default(),
            inward: Guests::default(),
            published: publish::Published::default(),
            balance: rebalance::Balance::default(),
            settled: settle_replay::Settled::default(),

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

    pub(crate) fn metadata(&self) -> Option<&Arc<RaftGroup<ReplicatedMetadata>>> {
        self.metadata_group.get()
    }

    /// The replica group with this number, from 1.
    pub(crate) fn group(&self, group: u32) -> Option<&Arc<RaftGroup<ReplicatedGroup>>> {
        self.queue_groups.get()?.get(group.checked_sub(1)? as usize)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &Arc<RaftGroup<ReplicatedGroup>>> {
        self.queue_groups.get().into_iter().flatten()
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

    /// Whether it is another node of the cluster, and cannot be reached.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        node.0 != 0 && self.me() != node && !self.links.is_up(node)
    }

    /// The other nodes of the cluster.
    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let mut others = self.nodes.numbers();
        others.retain(|node| *node != self.me());
        others
    }
}
