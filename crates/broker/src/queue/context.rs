//! [`QueueContext`]: the node's services that a running queue uses.
//!
//! It is the innermost part of a node, owned by `Engine`. Nothing here runs another queue or
//! changes the metadata. A queue returns such work in [`Deferred`](super::Deferred), and `engine`
//! runs it once the lock is released.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use broker_core::Refusal;
use broker_core::metadata::{ConnectionId, Metadata, QueueId};
use broker_core::queue::ArrivalRules;
use bytes::Bytes;
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::FxHashSet;
use storage::{Location, SegmentBuffer, Storage, StorageError, StoreId, Tier};
use tokio::runtime::Handle;

use super::changes::QueueChanges;
use super::dead_letter::DeadLettersInFlight;
use super::dead_letter::room::DeadLetterRoom;
use super::dead_letter::waits::WaitingSources;
use super::map::QueueMap;
use super::observer::QueueObserver;
use super::peer_events::PeerEvents;
use super::redeliveries::Redeliveries;
use super::removal::logged_removal::RemovalResults;
use super::removal::seals::Seals;
use super::segments::preload_progress::PreloadProgress;
use super::segments::read_ahead::ColdReads;
use super::segments::repair_schedule::RepairSchedule;
use super::timers::Timers;
use super::{Queue, QueueDriver};
use crate::base::activity::Activity;
use crate::base::data_dir::DataDir;
use crate::base::fatal::NodeFailure;
use crate::base::limits::OUTBOX_DISK_BYTES_MAX;
use crate::base::{clock, offload};
use crate::client::block_file::BlockFile;
use crate::client::connection_state::ConnectionState;
use crate::client::flow::FlowControl;
use crate::client::publishing::PublishingChannels;
use crate::client::trace::Firehose;
use crate::client::unacked_quota::UnackedQuotas;
use crate::format::divergence_file::Divergence;
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::log::GroupLogs;
use crate::log::leadership::GroupLeadership;
use crate::log::rule_table::RuleTable;
use crate::resources::write_backlog::WriteBacklog;
use crate::stats::Stats;
use crate::stats::incidents::{Incident, IncidentKind};

/// The most bytes that are read from a segment at once, so that the following messages need no read.
pub(super) const READ_AHEAD_BYTES: usize = 256 << 10;

/// The services that all queues share.
pub(crate) struct QueueContext {
    /// Declared first, so that its threads have stopped before the other fields are dropped.
    pub(crate) storage: Storage,
    pub(crate) groups: GroupLogs,
    pub(crate) rule_table: Arc<RuleTable>,
    pub(crate) leaders: GroupLeadership,
    pub(crate) queues: QueueMap,
    pub(crate) changes: QueueChanges,
    pub(crate) connections: DashMap<ConnectionId, Arc<ConnectionState>>,
    pub(crate) unacked_quotas: UnackedQuotas,
    pub(crate) redeliveries: Redeliveries,
    pub(crate) removal_results: RemovalResults,
    pub(crate) seals: Seals,
    pub(crate) write_backlog: WriteBacklog,
    pub(crate) flow: FlowControl,
    pub(crate) timers: Arc<Timers>,
    pub(crate) firehose: Firehose,
    pub(crate) failure: NodeFailure,
    pub(crate) dead_letters_in_flight: DeadLettersInFlight,
    pub(crate) stats: Stats,
    pub(crate) publishing: PublishingChannels,
    pub(super) observer: Option<Arc<dyn QueueObserver>>,
    pub(crate) waiting_sources: WaitingSources,
    pub(crate) dead_letter_room: DeadLetterRoom,
    pub(crate) activity: Arc<Activity>,
    /// Queues that are due for `Queue::check_records`.
    pub(crate) queues_to_check: Mutex<BTreeSet<QueueId>>,
    /// Queues that remember deduplication keys.
    pub(crate) queues_with_keys: Mutex<BTreeSet<QueueId>>,
    pub(crate) repairs: RepairSchedule,
    pub(super) cold_reads: ColdReads,
    pub(crate) preload: PreloadProgress,
    pub(crate) data_dir: DataDir,
    pub(crate) outbox_spill: Arc<BlockFile>,
    /// Partly received, parked and uncommitted messages, each of which have a limit of their own.
    pub(crate) publish_spill: Arc<BlockFile>,
    /// Lets threads outside Tokio spawn tasks.
    pub(crate) runtime: Option<Handle>,
    pub(super) weak_context: Weak<Self>,
    is_starting: AtomicBool,
    /// Whether the node has begun to withdraw its delivery intents and to close its journal.
    pub(crate) is_stopping: AtomicBool,
    /// The queues of a standalone node whose settings the replay has changed. They are enforced
    /// when the queue is loaded.
    pub(super) unenforced_queues: Mutex<FxHashSet<QueueId>>,
    /// `None` on a standalone node. Weak, because the implementation owns this context.
    peers: Option<Weak<dyn PeerEvents>>,
}

impl QueueContext {
    /// Updates the copies of the metadata that the message path reads without its lock.
    pub(crate) fn follow_metadata(&self, metadata: &Metadata) {
        self.stats.audit.update(metadata);
        self.seals.update(metadata);
        self.rule_table.update(metadata);
    }

    /// Sets the rules that this node logs with the messages of a queue from now on.
    pub(crate) fn set_arrival_rules(&self, queue: &Queue, rules: ArrivalRules) {
        if let Some(group) = queue.driver.group() {
            self.rule_table.set(group, queue.id, rules);
        }
    }

    pub(crate) fn new(
        storage: Storage,
        data_dir: DataDir,
        flow: FlowControl,
        firehose: Firehose,
        peers: Option<Weak<dyn PeerEvents>>,
        observer: Option<Arc<dyn QueueObserver>>,
    ) -> Arc<Self> {
        let headroom = storage.journal_headroom();
        Arc::new_cyclic(|weak_context| Self {
            storage,
            cold_reads: ColdReads::default(),
            groups: GroupLogs::default(),
            rule_table: Arc::default(),
            leaders: GroupLeadership::default(),
            queues: QueueMap::default(),
            changes: QueueChanges::default(),
            connections: DashMap::new(),
            unacked_quotas: UnackedQuotas::default(),
            redeliveries: Redeliveries::default(),
            removal_results: RemovalResults::default(),
            seals: Seals::default(),
            write_backlog: WriteBacklog::new(flow.alarms.clone(), headroom),
            flow,
            timers: Arc::default(),
            firehose,
            failure: NodeFailure::default(),
            dead_letters_in_flight: DeadLettersInFlight::default(),
            stats: Stats::default(),
            publishing: PublishingChannels::default(),
            observer,
            waiting_sources: WaitingSources::default(),
            dead_letter_room: DeadLetterRoom::default(),
            activity: Arc::default(),
            queues_to_check: Mutex::default(),
            queues_with_keys: Mutex::default(),
            repairs: RepairSchedule::default(),
            preload: PreloadProgress::default(),
            outbox_spill: BlockFile::new(data_dir.clone(), OUTBOX_DISK_BYTES_MAX),
            publish_spill: BlockFile::new(data_dir.clone(), u64::MAX),
            data_dir,
            runtime: Handle::try_current().ok(),
            weak_context: weak_context.clone(),
            is_stopping: AtomicBool::new(false),
            is_starting: AtomicBool::new(peers.is_some()),
            unenforced_queues: Mutex::default(),
            peers,
        })
    }

    /// Returns whether the node is a member of a cluster.
    #[inline]
    pub(crate) fn is_clustered(&self) -> bool {
        self.peers.is_some()
    }

    /// Returns the receiver of queue events for other nodes, or `None` on a standalone node.
    #[inline]
    pub(crate) fn peers(&self) -> Option<Arc<dyn PeerEvents>> {
        self.peers.as_ref()?.upgrade()
    }

    /// Returns whether a cluster member is still replaying its metadata log. No queue rule runs
    /// meanwhile, because the metadata is out of date: a dead letter could miss a binding that was
    /// created long ago.
    #[inline]
    pub(crate) fn is_starting(&self) -> bool {
        self.is_starting.load(Ordering::Acquire)
    }

    /// Records that the metadata log has been replayed.
    pub(crate) fn finish_start(&self) {
        self.is_starting.store(false, Ordering::Release);
    }

    /// Returns whether this node runs the rules of queues with this driver.
    #[inline]
    pub(crate) fn leads(&self, driver: QueueDriver) -> bool {
        match driver {
            QueueDriver::Transient | QueueDriver::Logged(_) => true,
            QueueDriver::Replicated(group) => self.leaders.is_leading(group),
            QueueDriver::Remote(_) => false,
        }
    }

    /// Returns whether the queue is led by another node, or has no leader.
    #[inline]
    pub(crate) fn is_remote(&self, queue: &Queue) -> bool {
        !self.leads(queue.driver)
    }

    /// Returns whether queues with this driver wait for the resync that follows a change of leader.
    #[inline]
    pub(crate) fn is_resyncing(&self, driver: QueueDriver) -> bool {
        matches!(driver, QueueDriver::Replicated(group) if self.leaders.is_resyncing(group))
    }

    /// Returns whether a live leader has transferred queues with this driver to this node.
    pub(crate) fn leads_by_transfer(&self, driver: QueueDriver) -> bool {
        matches!(driver, QueueDriver::Replicated(group) if self.leaders.leads_by_transfer(group))
    }

    /// Returns whether queues with this driver must not deliver or remove messages now. They are
    /// run again when the fence is lifted.
    #[inline]
    pub(crate) fn is_fenced(&self, driver: QueueDriver) -> bool {
        matches!(driver, QueueDriver::Replicated(group) if self.leaders.is_fenced(group))
    }

    /// Returns whether queues with this driver may log intents and records for deliveries to come.
    /// A leader that is fenced or stopping withdraws those, and a later one would flag or count a
    /// message that was never delivered.
    pub(crate) fn may_log_ahead(&self, driver: QueueDriver) -> bool {
        !self.is_fenced(driver) && !self.is_stopping.load(Ordering::Acquire)
    }

    pub(crate) fn has_queue(&self, id: QueueId) -> bool {
        self.queues.contains(id)
    }

    pub(crate) fn queue(&self, id: QueueId) -> Option<Arc<Queue>> {
        self.queues.get(id)
    }

    /// Returns all queues as a vector. A single pass needs only `QueueMap::iter`.
    pub(crate) fn all_queues(&self) -> Vec<Arc<Queue>> {
        self.queues.iter().collect()
    }

    /// Runs work that may pass over all queues. If they are many, another thread takes over this
    /// thread's other tasks meanwhile, among which are a cluster's heartbeats.
    pub(crate) fn over_all_queues<T>(&self, work: impl FnOnce() -> T) -> T {
        offload::in_place(self.queues.len() as u64, work)
    }

    /// Drops what is too old for the histories, and what they and the totals have of deleted queues.
    /// With many queues it does so in the background, because the caller also renews the leases.
    pub(crate) fn expire_histories(self: &Arc<Self>) {
        let (this, count) = (Arc::clone(self), self.queues.len() as u64);
        offload::in_background(Some(&Handle::current()), count, move || {
            // Other nodes may have reported queues that this one is about to learn of.
            let exists = |queue: QueueId| this.is_starting() || this.has_queue(queue);
            this.stats.histories.expire(clock::now(), exists);
            this.stats.totals.retain(exists);
        });
    }

    /// Reports an event in a queue that an operator may want to investigate.
    pub(crate) fn report_incident(&self, queue: &Queue, kind: IncidentKind) {
        let incident = Incident::new(&queue.vhost, &queue.name, kind);
        self.stats.report(incident);
    }

    /// Fails the node after a storage error. It accepts no more work and closes all connections.
    pub(crate) fn fail(&self, why: &str) {
        self.fail_with(cluster::FatalError::Other(why.to_owned()));
    }

    /// Like [`Self::fail`], for an error of any kind.
    pub(crate) fn fail_with(&self, mut why: cluster::FatalError) {
        if let cluster::FatalError::Diverged { stream, .. } = why
            && !self.failure.has_failed()
            && let Err(error) = Divergence::of(stream).store(&self.data_dir)
        {
            why = cluster::FatalError::Other(format!("{why}, and failed to record that: {error}"));
        }
        self.failure.fail(why);
        self.close_connections(self.failure.refusal(), |_| true);
    }

    /// Asks the connections that `which` selects to close.
    pub(crate) fn close_connections(
        &self,
        refusal: Refusal,
        which: impl Fn(&ConnectionState) -> bool,
    ) {
        for session in &self.connections {
            if which(session.value()) {
                session.record_forced_close(&self.stats, &refusal);
                session.request_close(refusal.clone());
            }
        }
    }

    /// Returns whether the memory pools admit a publish of `bytes` to a queue with
    /// `resident_bytes`.
    pub(crate) fn has_memory_for(&self, queue: &Queue, resident_bytes: u64, bytes: u64) -> bool {
        let memory = &self.flow.memory;
        let coming_bytes = bytes + self.write_backlog.staged_bytes();
        let must_check = memory.needs_check(bytes) || self.write_backlog.is_high();
        !must_check || memory.admits(&queue.vhost, resident_bytes, coming_bytes)
    }

    /// Requests that all but the first `keep_bytes` of a queue's messages are paged out. Returns at
    /// once, and may be called under the queue's lock. Deliveries read the messages back in runs.
    pub(crate) fn page_out(&self, queue: &Queue, keep_bytes: u64) {
        self.storage.page_out(queue.store(), keep_bytes);
    }

    /// Reads a message from its segment, and keeps the data that follows it in `ahead`.
    pub(crate) fn read_ahead(
        &self,
        store: StoreId,
        tier: Tier,
        location: &Location,
        ahead: &mut Option<SegmentBuffer>,
    ) -> Option<LoadedBlob> {
        if let Some(bytes) = ahead.as_ref().and_then(|run| run.get(location)) {
            return Some(LoadedBlob::read(bytes));
        }
        match self.read_segment(store, tier, location, READ_AHEAD_BYTES) {
            Ok(run) => {
                let bytes = run.get(location);
                // Nothing follows a larger message in its buffer.
                *ahead = (location.len as usize <= READ_AHEAD_BYTES).then_some(run);
                bytes.map(LoadedBlob::read)
            }
            // The caller reports one incident for all unreadable messages.
            Err(_) => None,
        }
    }

    /// Reads up to `bytes_max` from a message on. If that waits for the disk, another thread takes over
    /// this thread's other tasks.
    fn read_segment(
        &self,
        store: StoreId,
        tier: Tier,
        first: &Location,
        bytes_max: usize,
    ) -> Result<SegmentBuffer, StorageError> {
        let segments = self.storage.tier(tier);
        let cached = segments.read_cached(store, first, bytes_max);
        cached.map_or_else(
            || offload::blocking(|| segments.read_ahead(store, first, bytes_max)),
            Ok,
        )
    }

    /// Like `read_segment`, for one message.
    pub(super) fn read_message(
        &self,
        store: StoreId,
        tier: Tier,
        place: &Location,
    ) -> Result<Bytes, StorageError> {
        let segments = self.storage.tier(tier);
        let cached = segments
            .read_cached(store, place, 0)
            .and_then(|buffer| buffer.get(place));
        cached.map_or_else(|| offload::blocking(|| segments.read(store, place)), Ok)
    }

    /// Reads an unreadable message again to get the text of the error.
    pub(crate) fn why_unreadable(&self, store: StoreId, content: &MessageRef) -> String {
        let Some((tier, location)) = content.segment_location() else {
            return "the stored bytes are not a valid message".to_owned();
        };
        match self.read_message(store, tier, location) {
            Ok(_) => "the read error was temporary; the message is readable again".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    /// Loads the blob of one message, without read-ahead. Used outside of a dispatch.
    pub(crate) fn load_blob(&self, store: StoreId, content: &MessageRef) -> Option<LoadedBlob> {
        if let MessageRef::Resident { batch, at, len } = content {
            return Some(LoadedBlob::resident(batch, *at, *len));
        }
        let (tier, location) = content.segment_location()?;
        match self.read_message(store, tier, location) {
            Ok(bytes) => Some(LoadedBlob::read(bytes)),
            Err(error) => {
                tracing::error!(%store, %error, "failed to read a message from its segment file");
                None
            }
        }
    }
}
