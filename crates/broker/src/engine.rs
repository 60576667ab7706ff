//! The running node: what everything else of this crate reaches through.
//!
//! Owns the maps name → handle and the services; decides nothing itself.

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
mod maintenance;
mod metadata_events;
pub(crate) mod metadata_machine;
mod placement;
mod recent_history;
mod registry;
pub(crate) mod restore;
pub(crate) mod route;
pub(crate) mod route_cache;
mod tombstones;
pub(crate) mod transient;
mod unacked_quota;
pub(crate) mod unpin;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use broker_core::metadata::{ConnectionId, MetadataChange, Outcome, QueueId};
use broker_core::{Refusal, UserName};
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::FxHashSet;
use storage::{Location, Run, Storage, StoreId, Tier};
use tokio::runtime::Handle;

use self::backup_source::BackupSource;
use self::direct_reply::Replies;
use self::maintenance::Maintenance;
use self::recent_history::Histories;
use self::tombstones::EndedEmpty;
use self::unpin::Leftovers;
use crate::client::connection_state::SessionShared;
use crate::client::flow::Flow;
use crate::client::rate_limit::{ConnectionRates, PublishRates};
use crate::client::signals::Signal;
use crate::client::trace::Firehose;
use crate::client::unacked_quota::InHandLimits;
use crate::format::age_index::Ages;
use crate::format::journal_index::Files;
use crate::format::message_ref::{Content, LoadedBlob};
use crate::lifecycle::preload::Warming;
use crate::log::Groups;
use crate::metadata::{Answered, MetadataStore};
use crate::options::BrokerOptions;
use crate::queue::Queue;
use crate::queue::dead_letter::LettersUnderWay;
use crate::queue::timers::Timers;
use crate::replication::Replication;
use crate::replication::gossip::tenant_usage::Elsewhere;
use crate::resources::disk_space::DiskSpace;
use crate::resources::write_backlog::Pressure;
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

    /// Dead letters of a queue are held, or are not any more.
    pub(crate) fn dead_letters_held(&self, queue: QueueId, held: bool) {
        let mut holding = self.holding_dead_letters.lock();
        match held {
            true => holding.insert(queue),
            false => holding.remove(&queue),
        };
    }

    /// Something happened in a queue that an operator may want to look into.
    pub(crate) fn incident(&self, queue: &Queue, kind: IncidentKind) {
        let incident = Incident::new(queue, kind);
        self.events.incident(&incident);
        self.incidents.happened(incident);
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
