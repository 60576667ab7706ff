//! The running node: what everything else of this crate reaches through.
//!
//! Owns the maps name → handle and the services; decides nothing itself.

pub(crate) mod apply;
pub(crate) mod backup_source;
mod compatibility;
pub(crate) mod dead_letter;
pub(crate) mod delayed;
pub(crate) mod direct_reply;
pub(crate) mod firehose;
pub(crate) mod flow_monitor;
mod maintenance;
mod placement;
mod recent_history;
pub(crate) mod route;
pub(crate) mod route_cache;
mod tombstones;
pub(crate) mod unpin;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use broker_core::metadata::{
    ConnectionId, MetadataChange, MetadataEvent, Outcome, QueueGone, QueueId, QueueRecord,
};
use broker_core::queue::{ReturnCause, TimedOut, TimeoutAction};
use broker_core::refusal::Tenant;
use broker_core::settings::QueueKind;
use broker_core::{ExchangeName, Refusal, UserName, VhostName};
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::FxHashSet;
use storage::{Location, Run, Storage, StoreId, Tier};
use tokio::runtime::Handle;

use self::backup_source::BackupSource;
use self::dead_letter::LettersUnderWay;
use self::direct_reply::Replies;
use self::firehose::Firehose;
use self::maintenance::Maintenance;
use self::recent_history::Histories;
use self::tombstones::EndedEmpty;
use self::unpin::Leftovers;
use crate::base::offload;
use crate::client::channel_state::Holder;
use crate::client::flow::Flow;
use crate::client::signals::Signal;
use crate::client::unacked_quota::InHandLimits;
use crate::format::age_index::Ages;
use crate::format::journal_index::Files;
use crate::format::message_ref::{Content, LoadedBlob};
use crate::lifecycle::preload::Warming;
use crate::lifecycle::recovery;
use crate::log::{Groups, staging_of};
use crate::metadata::{Answered, MetadataStore};
use crate::options::BrokerOptions;
use crate::queue::timers::Timers;
use crate::queue::{After, Lane, Queue};
use crate::replication::Replication;
use crate::replication::gossip::tenant_usage::Elsewhere;
use crate::replication::proxy::publish::AwayLane;
use crate::resources::disk_space::DiskSpace;
use crate::resources::memory::QueueMemory;
use crate::resources::write_backlog::Pressure;
use crate::session::SessionShared;
use crate::session::limits::{ConnectionRates, PublishRates};
use crate::stats::counters::Counters;
use crate::stats::deaths::DeathLog;
use crate::stats::events::Events;
use crate::stats::incidents::{Incident, IncidentKind, Incidents};
use crate::stats::traffic::NodeTraffic;

/// Bytes read around a message that lies in a segment, for those that follow it.
const READ_AHEAD_BYTES: usize = 256 << 10;

pub(crate) struct Node {
    pub(crate) me: Weak<Node>,
    pub(crate) options: BrokerOptions,
    pub(crate) storage: Storage,
    pub(crate) metadata: MetadataStore,
    pub(crate) groups: Groups,
    pub(crate) queues: DashMap<QueueId, Arc<Queue>>,
    pub(crate) sessions: DashMap<ConnectionId, Arc<SessionShared>>,
    pub(crate) connection_rates: ConnectionRates,
    pub(crate) maintenance: Maintenance,
    pub(crate) ended_empty: EndedEmpty,
    pub(crate) elsewhere: Elsewhere,
    pub(crate) publish_rates: PublishRates,
    pub(crate) in_hand: InHandLimits,
    pub(crate) pressure: Pressure,
    pub(crate) flow: Flow,
    pub(crate) timers: Arc<Timers>,
    pub(crate) files: Files,
    pub(crate) replies: Replies,
    pub(crate) histories: Histories,
    pub(crate) firehose: Firehose,
    pub(crate) counters: Counters,
    pub(crate) failure: crate::base::fatal::Failure,
    pub(crate) traffic: NodeTraffic,
    pub(crate) letters: LettersUnderWay,
    pub(crate) events: Events,
    pub(crate) incidents: Incidents,
    pub(crate) death_log: DeathLog,
    /// Queues whose dead letters are held.
    holding_dead_letters: Mutex<FxHashSet<QueueId>>,
    pub(crate) warming: Warming,
    pub(crate) backup: BackupSource,
    pub(crate) disk_space: DiskSpace,
    pub(crate) ages: Ages,
    pub(crate) leftovers: Leftovers,
    /// The cluster, if the node is part of one.
    pub(crate) replication: Option<Replication>,
    /// Queues with lower numbers were heard of on this node; they are there or were deleted.
    pub(crate) queues_heard_of: AtomicU64,
    ids: AtomicU64,
    /// For threads that are none of its own.
    pub(crate) runtime: Option<Handle>,
}

impl Node {
    pub(crate) fn new(me: Weak<Node>, options: BrokerOptions, storage: Storage) -> Self {
        let flow = Flow::new(options.flow, options.levers.clone());
        let replication = options
            .cluster
            .clone()
            .map(|cluster| Replication::new(cluster, &options.data_dir));
        let asker = options.cluster.as_ref().map(|cluster| cluster.node);
        let metadata = MetadataStore::new(options.fresh_metadata(), me.clone(), asker);
        // Numbers are unique in the cluster: the upper bits are the node's.
        let first_id = asker.unwrap_or(0) << 48 | 1;
        Self {
            me,
            options,
            storage,
            metadata,
            groups: Groups::default(),
            queues: DashMap::new(),
            sessions: DashMap::new(),
            connection_rates: ConnectionRates::default(),
            maintenance: Maintenance::default(),
            ended_empty: EndedEmpty::default(),
            elsewhere: Elsewhere::default(),
            publish_rates: PublishRates::default(),
            in_hand: InHandLimits::default(),
            pressure: Pressure::new(flow.options.memory_limit_bytes),
            flow,
            timers: Arc::default(),
            files: Files::default(),
            replies: Replies::default(),
            histories: Histories::default(),
            firehose: Firehose::default(),
            counters: Counters::default(),
            failure: crate::base::fatal::Failure::default(),
            traffic: NodeTraffic::default(),
            letters: LettersUnderWay::default(),
            events: Events::default(),
            incidents: Incidents::default(),
            death_log: DeathLog::default(),
            holding_dead_letters: Mutex::default(),
            warming: Warming::default(),
            backup: BackupSource::default(),
            disk_space: DiskSpace::default(),
            ages: Ages::default(),
            leftovers: Leftovers::default(),
            replication,
            queues_heard_of: AtomicU64::new(0),
            ids: AtomicU64::new(first_id),
            runtime: Handle::try_current().ok(),
        }
    }

    /// A number that was not given out since the node started.
    pub(crate) fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn queue(&self, id: QueueId) -> Option<Arc<Queue>> {
        self.queues.get(&id).map(|queue| queue.value().clone())
    }

    /// The live queues, taken out of the map so that no shard stays locked.
    pub(crate) fn all_queues(&self) -> Vec<Arc<Queue>> {
        self.queues
            .iter()
            .map(|queue| queue.value().clone())
            .collect()
    }

    /// The one door for change. When it is answered, no node of a majority serves without it.
    pub(crate) async fn apply(&self, change: &MetadataChange) -> Result<Outcome, Refusal> {
        self.apply_as(change, None).await
    }

    /// As [`Node::apply`], for a change that `author` asked for.
    pub(crate) async fn apply_as(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<Outcome, Refusal> {
        self.metadata.check_patterns(change).await?;
        let renamed = self.with_renamed_locator(change);
        let change = renamed.as_ref().unwrap_or(change);
        let placed = self.placed(change);
        let Ok((index, outcome)) = self
            .metadata
            .propose_as(placed.as_ref().unwrap_or(change), author)
            .await
        else {
            return Err(self.failure.refusal());
        };
        if let Ok(outcome) = &outcome {
            self.is_known(index).await;
            self.shaped(outcome).await;
        }
        outcome
    }

    /// Acts on what followed from a committed change.
    pub(crate) fn on_events(&self, events: &[MetadataEvent]) {
        for event in events {
            self.traffic.on_event(event);
            self.events.metadata(event);
            match event {
                MetadataEvent::QueueDeclared {
                    record,
                    created: true,
                } => {
                    // Its time without use begins to count.
                    self.declared(self.new_queue(record)).awake(self);
                    self.retry_dead_letters(&record.vhost);
                }
                MetadataEvent::QueueDeleted { record, .. } => self.remove_queue(record.id),
                MetadataEvent::QueueReconfigured { record } => {
                    if let Some(queue) = self.queue(record.id) {
                        queue.reconfigure(self, &record.settings);
                        queue.retry_dead_letters(self);
                    }
                }
                MetadataEvent::Bound {
                    vhost,
                    binding,
                    created: true,
                } => {
                    self.histories.tell(self, vhost, binding);
                    self.retry_dead_letters(vhost);
                }
                MetadataEvent::ExchangeDeclared {
                    record,
                    created: true,
                } => {
                    if let Some(store) = delayed::store(self, record) {
                        self.declared(store).awake(self);
                    }
                    self.retry_dead_letters(&record.vhost);
                }
                MetadataEvent::ExchangeDeleted { record, .. } => {
                    self.histories.forget(&record.vhost, &record.name);
                    if let Some(store) = record.delay_store {
                        self.remove_queue(store);
                    }
                }
                MetadataEvent::NodeJoined { .. }
                | MetadataEvent::NodeForgotten { .. }
                | MetadataEvent::ClusterIdAssigned => {
                    if let Some(replication) = &self.replication {
                        replication.refresh_nodes(self);
                    }
                }
                MetadataEvent::UserDeleted { user } => {
                    let refusal = Refusal::UserDeleted { user: user.clone() };
                    self.close_sessions(refusal, |session| session.options.user == *user);
                    self.forget_tenant(&Tenant::User(user.clone()));
                }
                MetadataEvent::UserLimitsChanged { user } => {
                    self.in_hand_limits_changed(&Tenant::User(user.clone()));
                }
                MetadataEvent::VhostLimitsChanged { vhost } => {
                    self.in_hand_limits_changed(&Tenant::Vhost(vhost.clone()));
                }
                MetadataEvent::VhostTracing { .. } => {
                    self.firehose.adjust(&self.metadata.read());
                }
                MetadataEvent::VhostDeleted { vhost } => self.forget_vhost(vhost),
                _ => {}
            }
        }
    }

    /// Ends what the node keeps under the name of a deleted vhost. Its queues and exchanges have gone before.
    fn forget_vhost(&self, vhost: &VhostName) {
        self.firehose.adjust(&self.metadata.read());
        self.flow.memory.forget_vhost(vhost);
        for session in &self.sessions {
            if session.options.vhost == *vhost {
                session.is_vhost_deleted.store(true, Ordering::Release);
            }
        }
        self.traffic.vhost_deleted(vhost);
        self.incidents.forget_vhost(vhost);
        let refusal = Refusal::VhostDeleted {
            vhost: vhost.clone(),
        };
        self.close_sessions(refusal, |session| session.options.vhost == *vhost);
        self.forget_tenant(&Tenant::Vhost(vhost.clone()));
    }

    /// A queue is declared. Messages for it may be here already.
    pub(crate) fn declared(&self, queue: Queue) -> Arc<Queue> {
        let queue = Arc::new(queue);
        let Some(replication) = &self.replication else {
            self.publish_queue(queue.clone());
            return queue;
        };
        let checkpoint = replication.claim(queue.store()).unwrap_or_default();
        recovery::restore_queue(self, &queue, checkpoint);
        replication.take_early(queue.id, |batches| {
            for early in batches {
                let kept = recovery::restore_batch(self, &early, &mut |target| {
                    (target == queue.id.0).then(|| queue.clone())
                });
                if let Err(error) = kept {
                    tracing::error!(queue = %queue.name, %error, "failed to read a batch that arrived before its queue was declared");
                }
            }
            self.publish_queue(queue.clone());
        });
        queue
    }

    /// Makes the store of a delayed exchange; nobody finds it yet.
    pub(crate) fn new_store(&self, record: &QueueRecord, exchange: ExchangeName) -> Queue {
        let mut store = self.new_queue(record);
        store.holds_for = Some(exchange);
        store
    }

    /// Makes the live queue of a record; nobody finds it yet.
    pub(crate) fn new_queue(&self, record: &QueueRecord) -> Queue {
        let memory = QueueMemory::new(&self.flow.memory, &record.vhost);
        Queue::new(record, self.lane_of(record), memory)
    }

    /// Dead letters of a queue are held, or are not any more.
    pub(crate) fn dead_letters_held(&self, queue: QueueId, held: bool) {
        let mut holding = self.holding_dead_letters.lock();
        match held {
            true => holding.insert(queue),
            false => holding.remove(&queue),
        };
    }

    /// Something was declared or bound in a vhost: dead letters that are held may go now.
    fn retry_dead_letters(&self, vhost: &VhostName) {
        self.retry_dead_letters_of(|queue| queue.vhost == *vhost);
    }

    pub(crate) fn retry_dead_letters_of(&self, which: impl Fn(&Queue) -> bool) {
        let holding: Vec<QueueId> = self.holding_dead_letters.lock().iter().copied().collect();
        for queue in holding.into_iter().filter_map(|id| self.queue(id)) {
            if which(&queue) {
                queue.retry_dead_letters(self);
            }
        }
    }

    fn lane_of(&self, record: &QueueRecord) -> Lane {
        if let Some(away) = self.away_lane(record) {
            return away;
        }
        match (record.kind, record.durable) {
            (QueueKind::Quorum, _) => Lane::Group(record.group % self.options.groups + 1),
            (_, true) => Lane::Group(crate::log::LOCAL_LANE),
            (_, false) => Lane::Inline,
        }
    }

    /// The lane to the node that a classic queue lives on, if that is another one.
    fn away_lane(&self, record: &QueueRecord) -> Option<Lane> {
        let replication = self.replication.as_ref()?;
        let here = record.lives_on(replication.core_node());
        // 0: it is from before there was a cluster.
        if record.kind == QueueKind::Quorum || here || record.home.0 == 0 {
            return None;
        }
        // Numbers of nodes begin at 1, and have a bound (`NODES_MAX`).
        let lane = self.options.groups + record.home.0 as u32;
        self.groups.open_away(lane, || {
            let away = AwayLane::new(self.me.clone(), cluster::NodeId(record.home.0));
            staging_of(&self.me, lane, Arc::new(Arc::new(away)))
        });
        Some(Lane::Away(lane))
    }

    /// Something happened in a queue that an operator may want to look into.
    pub(crate) fn incident(&self, queue: &Queue, kind: IncidentKind) {
        let incident = Incident::new(queue, kind);
        self.events.incident(&incident);
        self.incidents.happened(incident);
    }

    /// The queue is there for everybody.
    pub(crate) fn publish_queue(&self, queue: Arc<Queue>) {
        let id = queue.id;
        self.queues.insert(id, queue.clone());
        self.note_limits(&queue);
        // Last: one that was heard of and is not there counts as deleted.
        self.heard_of_queues_below(id.0 + 1);
    }

    pub(crate) fn heard_of_queues_below(&self, number: u64) {
        self.queues_heard_of.fetch_max(number, Ordering::AcqRel);
    }

    pub(crate) fn remove_queue(&self, id: QueueId) {
        let Some((_, queue)) = self.queues.remove(&id) else {
            return;
        };
        if queue.with_state(|state| state.ends_empty()) {
            self.ended_empty.add(id);
        }
        self.dead_letters_held(id, false);
        if queue.holds_for.is_none() {
            let traffic = queue.with_state(|state| state.clients.traffic);
            self.traffic.queue_deleted(queue.kind, traffic);
        }
        queue.close(self);
        self.cancel_attached(id);
        queue.gate.close(self, &queue);
        match queue.lane {
            Lane::Inline => self.storage.paged().drop_store(queue.store()),
            Lane::Group(_) => self.storage.drop_store(queue.store()),
            Lane::Away(_) => {}
        }
    }

    /// Drops those of these stores whose queue or delayed exchange was deleted without this node dropping them.
    pub(crate) fn drop_deleted_stores(&self, stores: Vec<StoreId>) {
        for store in stores {
            // In this order: a queue is published before it counts as heard of.
            let id = QueueId(store.0);
            if self.knows_of(id) && self.queue(id).is_none() {
                self.storage.drop_store(store);
            }
        }
    }

    /// Storage has failed, or cannot be read: the node takes no more work.
    pub(crate) fn fail(&self, why: &str) {
        self.failure.fail(why);
        self.close_sessions(self.failure.refusal(), |_| true);
    }

    /// Asks these connections to close.
    pub(crate) fn close_sessions(&self, refusal: Refusal, which: impl Fn(&SessionShared) -> bool) {
        for session in &self.sessions {
            if which(session.value()) {
                session.signals.send(Signal::CloseConnection {
                    refusal: refusal.clone(),
                });
            }
        }
    }

    /// Ends the consumers and deliveries of a channel in all its queues. Queues that lose their
    /// last consumer by it are deleted when this returns.
    pub(crate) async fn detach(&self, holder: &Arc<Holder>, cause: ReturnCause) {
        let in_hand = holder.deliveries.lock().unacked.len() as u64;
        for gone in offload::in_place(in_hand, || self.detach_now(holder, cause)) {
            let _ = gone.await;
        }
    }

    /// The channels of a session are about to end: none of them gets anything more.
    pub(crate) fn silence(&self, session: &SessionShared) {
        let holders = session.channels.lock().clone();
        for holder in &holders {
            let queues = holder.deliveries.lock().queues.to_vec();
            for queue in queues.into_iter().filter_map(|id| self.queue(id)) {
                queue.silence(holder.id);
            }
        }
        if holders.len() > 1 {
            self.silence_away(session.id);
        }
    }

    fn detach_now(&self, holder: &Arc<Holder>, cause: ReturnCause) -> Vec<Deletion> {
        holder.end_hold(self);
        let queues = {
            let mut deliveries = holder.deliveries.lock();
            deliveries.open = false;
            std::mem::take(&mut deliveries.queues).to_vec()
        };
        let queues = queues.into_iter().filter_map(|id| self.queue(id));
        let gone = queues
            .filter_map(|queue| {
                let mut after = After::default();
                queue.detach(self, holder.id, cause, &mut after);
                self.carry_out(&queue, after)
            })
            .collect();
        self.empty_hands(holder);
        gone
    }

    /// What a queue wanted done once its lock was free. Answers the deletion that was started, for
    /// those who want to wait for it.
    pub(crate) fn carry_out(&self, queue: &Arc<Queue>, after: After) -> Option<Deletion> {
        if !after.trace_copies.is_empty() {
            firehose::publish(self, &queue.vhost, after.trace_copies);
        }
        if after.has_letters {
            dead_letter::dead_letter(self, queue);
        }
        if after.room {
            queue.let_in(self);
        }
        for (holder, timed_out, told) in after.timed_out {
            self.incident(queue, told);
            self.on_timeout(&holder, &timed_out);
            self.room_in_hand(&holder);
        }
        self.wake_waiting(&after.full_hands);
        after.gone.map(|why| self.delete_by_broker(queue.id, why))
    }

    fn delete_by_broker(&self, queue: QueueId, why: QueueGone) -> Deletion {
        self.metadata
            .propose(&MetadataChange::RemoveQueue { queue, why })
    }

    /// A consumer kept deliveries for too long.
    fn on_timeout(&self, holder: &Arc<Holder>, timed_out: &TimedOut) {
        let channel = holder.number;

        if timed_out.action == TimeoutAction::CloseChannel {
            let refusal = Refusal::DeliveryTimedOut {
                channel,
                timeout_ms: timed_out.timeout_ms,
            };
            holder.session.signals.send(Signal::CloseChannel {
                number: channel,
                refusal,
            });
            self.detach_now(holder, ReturnCause::Timeout);
        }
    }

    /// Deletes the exclusive queues of a connection that ends.
    pub(crate) async fn end_connection(&self, connection: ConnectionId) {
        if let Err(refusal) = self
            .apply(&MetadataChange::EndConnection { connection })
            .await
        {
            tracing::warn!(connection = connection.0, %refusal,
                "failed to delete the exclusive queues of a closed connection");
        }
    }

    pub(crate) fn forget_session(&self, session: &SessionShared) {
        let removed = self.sessions.remove(&session.id).is_some();
        if removed && !session.is_internal() {
            self.traffic.connection_closed(session);
            self.events.connection(session, false);
        }
    }

    /// Whether memory has room for a publisher's message to a queue that keeps so many bytes.
    pub(crate) fn has_memory_for(&self, queue: &Queue, resident_bytes: u64, bytes: u64) -> bool {
        let memory = &self.flow.memory;
        let coming_bytes = bytes + self.pressure.staged_bytes();
        let must_look = memory.must_look(bytes) || self.pressure.is_high();
        !must_look || memory.takes(&queue.vhost, resident_bytes, coming_bytes)
    }

    /// Asks for all messages of a queue but the first `keep_bytes` of them to leave memory. Returns
    /// at once, and may be called under the queue's lock; deliveries read them back a stretch at a
    /// time.
    pub(crate) fn page_out(&self, queue: &Queue, keep_bytes: u64) {
        self.storage.page_out(queue.store(), keep_bytes);
    }

    /// Reads an item from its segment, with its neighbours for next time.
    pub(crate) fn read_ahead(
        &self,
        store: StoreId,
        tier: Tier,
        location: &Location,
        ahead: &mut Option<Run>,
    ) -> Option<LoadedBlob> {
        if let Some(bytes) = ahead.as_ref().and_then(|run| run.get(location)) {
            return Some(LoadedBlob::read(bytes));
        }
        match self
            .storage
            .tier(tier)
            .read_run(store, location, READ_AHEAD_BYTES)
        {
            Ok(run) => {
                let bytes = run.get(location);
                *ahead = Some(run);
                bytes.map(LoadedBlob::read)
            }
            // Whoever asked tells of it, once for all.
            Err(_) => None,
        }
    }

    /// What the disk says of a message that could not be read.
    pub(crate) fn why_unreadable(&self, store: StoreId, content: &Content) -> String {
        let Some((tier, location)) = content.place() else {
            return "the stored bytes are not a valid message".to_owned();
        };
        match self.storage.tier(tier).read(store, location) {
            Ok(_) => "the read error was temporary; the message is readable again".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    /// Finds the bytes of a message outside of a dispatch.
    pub(crate) fn load(&self, store: StoreId, content: &Content) -> Option<LoadedBlob> {
        if let Content::Resident { batch, at, len } = content {
            return Some(LoadedBlob::resident(batch, *at, *len));
        }
        let (tier, location) = content.place()?;
        match self.storage.tier(tier).read(store, location) {
            Ok(bytes) => Some(LoadedBlob::read(bytes)),
            Err(error) => {
                tracing::error!(%store, %error, "failed to read a message from its segment file");
                None
            }
        }
    }
}

/// A deletion under way.
pub(crate) type Deletion = tokio::sync::oneshot::Receiver<Answered>;
