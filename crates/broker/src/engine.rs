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
pub(crate) mod apply_pool;
mod audit;
mod back_pressure;
pub(crate) mod backup_source;
pub(crate) mod complete;
mod connections;
pub(crate) mod conversion;
pub(crate) mod dead_letter;
pub(crate) mod dead_letter_files;
pub(crate) mod deadlines;
mod deferred;
pub(crate) mod delayed;
mod deleted_queue;
mod delivery_memory;
pub(crate) mod direct_reply;
pub(crate) mod disk_balance;
pub(crate) mod disk_monitor;
pub(crate) mod event_exchange;
pub(crate) mod firehose;
pub(crate) mod flow_monitor;
mod give_up;
pub(crate) mod hooks;
mod internal_publish;
mod key_shares;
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
pub(crate) mod retry;
pub(crate) mod route;
pub(crate) mod route_cache;
mod streams;
mod take_back;
#[cfg(test)]
pub(crate) mod testing;
mod tombstones;
pub(crate) mod transient;
mod unacked_quota;
mod unleased;
mod unpin;
mod withdrawal;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use broker_core::flow::FlowPolicy;
use broker_core::metadata::{ClusterDefaults, GroupId, Metadata, NodeId, QueueId};
use dashmap::DashMap;
use storage::Storage;

use self::apply_pool::ApplyPool;
use self::backup_source::BackupSource;
use self::conversion::redirects::Redirects;
use self::dead_letter::default_queue_limits::DefaultQueueScans;
use self::dead_letter::waits::TargetRetries;
use self::direct_reply::DirectReplies;
use self::hooks::{ClusterHandles, ClusterHooks};
use self::maintenance::Maintenance;
use self::recent_history::RecentHistories;
use self::streams::Streams;
use self::tombstones::Tombstones;
use self::unleased::Unleased;
use self::unpin::Unpinner;
use crate::base::data_dir::DataDir;
use crate::client::flow::{FlowControl, FlowOptions};
use crate::client::rate_limit::{ConnectionRates, PublishRates};
use crate::client::trace::Firehose;
use crate::format::age_index::AgeIndex;
use crate::format::journal_index::JournalIndex;
use crate::log::LOCAL_GROUP;
use crate::metadata::{MetadataStore, ProposalResult};
use crate::queue::context::QueueContext;
use crate::queue::observer::QueueObserver;
use crate::resources::disk_space::DiskSpace;

/// The id of a connection, a channel or a consumer has its node's id from this bit on, which makes it
/// unique in the cluster.
const ID_NODE_SHIFT: u32 = 48;

/// Returns the node that has assigned an id.
pub(crate) fn node_of_id(id: u64) -> NodeId {
    NodeId(id >> ID_NODE_SHIFT)
}

/// The settings of an [`Engine`].
pub(crate) struct EngineOptions {
    /// The node's name, as shown in firehose messages.
    pub(crate) name: String,
    pub(crate) data_dir: DataDir,
    pub(crate) group_count: u32,
    pub(crate) defaults: ClusterDefaults,
    pub(crate) flow: FlowOptions,
    pub(crate) flow_policy: FlowPolicy,
    pub(crate) observer: Option<Arc<dyn QueueObserver>>,
}

/// The queues of a node and the metadata that describes them.
pub(crate) struct Engine {
    /// Declared first, so that the storage has stopped before the other fields are dropped.
    pub(crate) context: Arc<QueueContext>,
    pub(crate) metadata: MetadataStore,
    /// The number of groups for quorum queues that this node runs. Its cluster may use fewer.
    pub(crate) group_count: u32,
    pub(crate) connection_rates: ConnectionRates,
    pub(crate) publish_rates: PublishRates,
    pub(crate) maintenance: Maintenance,
    /// The queues that were deleted with `if-empty`, or while this node was cut off. A message in
    /// flight arrived too late to prevent that, so it must not be confirmed as stored.
    pub(crate) tombstones: Tombstones,
    /// The deleted classic queues of other nodes that would have outlived their node and its clients.
    /// A message that is given up on its way to one is lost.
    pub(crate) remote_tombstones: Tombstones,
    pub(crate) unleased: Unleased,
    pub(crate) redirects: Redirects,
    pub(crate) dead_letter_files: dead_letter_files::DeadLetterFiles,
    given_up: give_up::GivenUpPublishes,
    /// For each replicated queue, when a limit at which it refuses messages was last changed.
    pub(crate) rejecting_limit_changed_at: DashMap<QueueId, Instant>,
    pub(crate) journal_index: JournalIndex,
    pub(crate) direct_replies: DirectReplies,
    pub(crate) recent_histories: RecentHistories,
    pub(crate) backup: BackupSource,
    pub(crate) disk_space: DiskSpace,
    pub(crate) age_index: AgeIndex,
    pub(crate) unpinner: Unpinner,
    /// Set at the start of a standalone node that has enough cores.
    pub(crate) apply_pool: OnceLock<ApplyPool>,
    streams: Streams,
    pub(crate) target_retries: TargetRetries,
    default_queue_scans: DefaultQueueScans,
    pub(crate) weak_engine: Weak<Self>,
    /// This node has applied the declaration of every queue with a lower id. Such a queue is either
    /// live or deleted.
    known_queues_below: AtomicU64,
    id_counter: AtomicU64,
    node_id: NodeId,
    /// `None` on a standalone node. Weak, because the implementation owns this engine.
    hooks: Option<Weak<dyn ClusterHooks>>,
}

impl Engine {
    pub(crate) fn new(
        options: EngineOptions,
        storage: Storage,
        cluster: Option<ClusterHandles>,
    ) -> Arc<Self> {
        let number = cluster.as_ref().map(|cluster| cluster.node);
        let (hooks, peers) = cluster
            .map(|cluster| (cluster.hooks, cluster.peers))
            .unzip();
        let flow = FlowControl::new(options.flow, options.flow_policy);
        let firehose = Firehose::new(options.name);
        let first_id = number.unwrap_or(0) << ID_NODE_SHIFT | 1;
        let dead_letter_files = dead_letter_files::DeadLetterFiles::of(&options.data_dir);
        Arc::new_cyclic(|weak_engine| Self {
            context: QueueContext::new(
                storage,
                options.data_dir,
                flow,
                firehose,
                peers,
                options.observer,
            ),
            metadata: MetadataStore::new(Metadata::new(options.defaults), number),
            group_count: options.group_count,
            connection_rates: ConnectionRates::default(),
            publish_rates: PublishRates::default(),
            maintenance: Maintenance::default(),
            tombstones: Tombstones::default(),
            remote_tombstones: Tombstones::default(),
            unleased: Unleased::default(),
            redirects: Redirects::default(),
            dead_letter_files,
            given_up: Default::default(),
            rejecting_limit_changed_at: Default::default(),
            journal_index: JournalIndex::default(),
            direct_replies: DirectReplies::default(),
            recent_histories: RecentHistories::default(),
            backup: BackupSource::default(),
            disk_space: DiskSpace::default(),
            age_index: AgeIndex::default(),
            unpinner: Unpinner::default(),
            apply_pool: OnceLock::new(),
            streams: Streams::default(),
            target_retries: TargetRetries::default(),
            default_queue_scans: DefaultQueueScans::default(),
            weak_engine: weak_engine.clone(),
            known_queues_below: AtomicU64::new(0),
            id_counter: AtomicU64::new(first_id),
            node_id: NodeId(number.unwrap_or(0)),
            hooks,
        })
    }

    /// Returns the interface to the other nodes, or `None` on a standalone node.
    #[inline]
    fn cluster(&self) -> Option<Arc<dyn ClusterHooks>> {
        self.hooks.as_ref()?.upgrade()
    }

    /// Returns this node's id. It is 0 on a standalone node.
    pub(crate) fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// Returns whether this group has members on other nodes.
    pub(crate) fn replicates(&self, group: GroupId) -> bool {
        self.context.is_clustered() && group != LOCAL_GROUP
    }

    /// Returns an id that has not been used since the node started.
    pub(crate) fn next_id(&self) -> u64 {
        self.id_counter.fetch_add(1, Ordering::Relaxed)
    }
}

/// Receives the result of a queue deletion that has been proposed.
pub(crate) type PendingDeletion = tokio::sync::oneshot::Receiver<ProposalResult>;
