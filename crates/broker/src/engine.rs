//! Work that spans queues: routing, applying committed batches and metadata changes, dead-lettering
//! and confirms.
//!
//! [`Engine`] is a complete standalone node. In a cluster it reaches the other nodes only through
//! [`ClusterHooks`].
//!
//! A publish passes through these modules:
//!
//! 1. `route` resolves it to live queues. It stages the message with the replica group of each
//!    durable queue, and adds it to a `transient` batch for the others.
//! 2. `apply` enqueues the message when its group has committed the batch.
//! 3. `complete` reports the outcome to whoever waits for it, usually as a publisher confirm.
//!
//! A metadata change passes through `propose`, `metadata_machine` and `metadata_events`. A queue
//! never calls the engine. It records follow-up work, which `deferred` runs after the queue's lock
//! is released.

pub(crate) mod apply;
pub(crate) mod backup_source;
mod compatibility;
pub(crate) mod complete;
mod connections;
pub(crate) mod dead_letter;
pub(crate) mod deadlines;
mod deferred;
pub(crate) mod delayed;
pub(crate) mod direct_reply;
pub(crate) mod firehose;
pub(crate) mod flow_monitor;
pub(crate) mod hooks;
mod maintenance;
mod memory_monitor;
mod metadata_events;
pub(crate) mod metadata_machine;
mod placement;
mod propose;
mod queue_ops;
mod recent_history;
mod registry;
pub(crate) mod release;
pub(crate) mod restore;
pub(crate) mod route;
pub(crate) mod route_cache;
#[cfg(test)]
pub(crate) mod testing;
mod tombstones;
pub(crate) mod transient;
mod unacked_quota;
mod unpin;

use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use broker_core::flow::Levers;
use broker_core::metadata::{Defaults, Metadata, NodeId};
use storage::Storage;

use self::backup_source::BackupSource;
use self::direct_reply::Replies;
use self::hooks::{ClusterHooks, ClusterLink};
use self::maintenance::Maintenance;
use self::recent_history::Histories;
use self::tombstones::EndedEmpty;
use self::unpin::Leftovers;
use crate::client::flow::{Flow, FlowOptions};
use crate::client::rate_limit::{ConnectionRates, PublishRates};
use crate::client::trace::Firehose;
use crate::format::age_index::Ages;
use crate::format::journal_index::Files;
use crate::log::LOCAL_LANE;
use crate::metadata::{Answered, MetadataStore};
use crate::queue::context::QueueContext;
use crate::resources::disk_space::DiskSpace;

/// The settings of an [`Engine`].
pub(crate) struct EngineOptions {
    /// The node's name, as shown in firehose messages.
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) group_count: u32,
    pub(crate) defaults: Defaults,
    pub(crate) flow: FlowOptions,
    pub(crate) levers: Levers,
}

/// The queues of a node and the metadata that describes them.
///
/// It dereferences to its [`QueueContext`], so the shared services can be used directly.
pub(crate) struct Engine {
    /// Declared first, so that the storage has stopped before the other fields are dropped.
    context: Arc<QueueContext>,
    pub(crate) metadata: MetadataStore,
    /// The number of groups for quorum queues.
    pub(crate) group_count: u32,
    pub(crate) connection_rates: ConnectionRates,
    pub(crate) publish_rates: PublishRates,
    pub(crate) maintenance: Maintenance,
    pub(crate) ended_empty: EndedEmpty,
    pub(crate) files: Files,
    pub(crate) replies: Replies,
    pub(crate) histories: Histories,
    pub(crate) backup: BackupSource,
    pub(crate) disk_space: DiskSpace,
    pub(crate) ages: Ages,
    pub(crate) leftovers: Leftovers,
    pub(crate) weak_engine: Weak<Self>,
    /// This node has applied the declaration of every queue with a lower id. Such a queue is either
    /// live or deleted.
    queues_heard_of: AtomicU64,
    ids: AtomicU64,
    number: NodeId,
    /// `None` on a standalone node. Weak, because the implementation owns this engine.
    hooks: Option<Weak<dyn ClusterHooks>>,
}

impl Deref for Engine {
    type Target = QueueContext;

    #[inline(always)]
    fn deref(&self) -> &QueueContext {
        &self.context
    }
}

impl Engine {
    pub(crate) fn new(
        options: EngineOptions,
        storage: Storage,
        cluster: Option<ClusterLink>,
    ) -> Arc<Self> {
        let number = cluster.as_ref().map(|cluster| cluster.node);
        let (hooks, peers) = cluster
            .map(|cluster| (cluster.hooks, cluster.peers))
            .unzip();
        let flow = Flow::new(options.flow, options.levers);
        let firehose = Firehose::new(options.name);
        // The upper bits hold the node id, which makes ids unique in the cluster.
        let first_id = number.unwrap_or(0) << 48 | 1;
        Arc::new_cyclic(|weak_engine| Self {
            context: QueueContext::new(storage, options.data_dir, flow, firehose, peers),
            metadata: MetadataStore::new(Metadata::new(options.defaults), number),
            group_count: options.group_count,
            connection_rates: ConnectionRates::default(),
            publish_rates: PublishRates::default(),
            maintenance: Maintenance::default(),
            ended_empty: EndedEmpty::default(),
            files: Files::default(),
            replies: Replies::default(),
            histories: Histories::default(),
            backup: BackupSource::default(),
            disk_space: DiskSpace::default(),
            ages: Ages::default(),
            leftovers: Leftovers::default(),
            weak_engine: weak_engine.clone(),
            queues_heard_of: AtomicU64::new(0),
            ids: AtomicU64::new(first_id),
            number: NodeId(number.unwrap_or(0)),
            hooks,
        })
    }

    /// Returns the interface to the other nodes, or `None` on a standalone node.
    #[inline]
    fn cluster(&self) -> Option<Arc<dyn ClusterHooks>> {
        self.hooks.as_ref()?.upgrade()
    }

    /// Returns this node's id as `broker-core` uses it. It is 0 on a standalone node.
    pub(crate) fn core_node(&self) -> NodeId {
        self.number
    }

    /// Returns whether this group has members on other nodes.
    pub(crate) fn replicates(&self, group: u32) -> bool {
        self.is_clustered() && group != LOCAL_LANE
    }

    /// Returns an id that has not been used since the node started.
    pub(crate) fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Ordering::Relaxed)
    }
}

/// Receives the result of a queue deletion that has been proposed.
pub(crate) type Deletion = tokio::sync::oneshot::Receiver<Answered>;
