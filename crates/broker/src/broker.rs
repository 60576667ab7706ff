//! [`Broker`], the public handle of a running node.
//!
//! [`Broker::open`] recovers the data directory and starts the background tasks, and
//! [`Broker::shutdown`] stops the storage. In between, clients connect through
//! [`Broker::open_session`], and metadata changes go through [`Broker::apply`]. The `admin` module
//! adds the methods for operators.

#[cfg(test)]
mod cluster_tests;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::flow::ClientFlow;
use broker_core::metadata::{
    ConnectionId, GroupId, Metadata, MetadataChange, MetadataOutcome, QueueDeleteReason,
};
use broker_core::names::INTERNAL_BACKEND;
use broker_core::{Refusal, UserName, VhostName};
use cluster::{
    CommitDelay, CommitShards, FatalError, NodeId, ReplicaGroup, RunTurn, SoloGroup, Staging,
    TickGrid,
};

use crate::base::activity::Activity;
use crate::base::clock::{self, JumpDetector};
use crate::base::clock_file::{self, ClockFile};
use crate::base::data_dir::{DIVERGED, FORGOT_OTHERS};
use crate::base::error::OpenError;
use crate::base::guarded_disk::GuardedDisk;
use crate::client::connection_state::{ConnectionState, SessionOptions};
use crate::client::outbox;
use crate::engine::apply::QueueGroupMachine;
use crate::engine::apply_pool::ApplyPool;
use crate::engine::event_exchange::EVENTS_PER_TICK_MAX;
use crate::engine::metadata_machine::MetadataMachine;
use crate::engine::{deadlines, flow_monitor};
use crate::format::ids::{METADATA_STREAM, stream_of};
use crate::lifecycle::flush::StoreOwner;
use crate::lifecycle::preload::Preloader;
use crate::lifecycle::repair::Repairer;
use crate::lifecycle::scrub::Scrub;
use crate::lifecycle::startup::Startup;
use crate::lifecycle::{data_loss, member_recovery, recovery};
use crate::log::completion::Completion;
use crate::metadata::ProposalWaiter;
use crate::options::BrokerOptions;
use crate::replication::connection_limits::PendingConnection;
use crate::session::conversion::Converter;
use crate::session::default_dead_letters::DefaultQueueCreator;
use crate::session::end_times::EndTimes;
use crate::session::external::{ExternalPermissions, ExternalUser, PermissionSource, RemoteCheck};
use crate::session::node::{Node, WeakNode};
use crate::session::{Session, authorize_vhost};
use crate::stats::counters::MessageCounts;
use crate::stats::incidents::Incident;

/// The length of a tick. Each tick writes the message removals that no publish batch has carried.
const TICK: Duration = Duration::from_millis(10);
/// The number of ticks between two checks of the free disk space.
const DISK_CHECK_TICKS: u32 = 10;
/// The number of ticks between two checks of the queues' delivery records, and of the streams.
const RECORD_CHECK_TICKS: u32 = 10;

/// The number of ticks in a second.
const SECOND_TICKS: u32 = 100;
const HISTORY_EXPIRY_TICKS: u32 = 30 * SECOND_TICKS;

/// The number of ticks between two runs of the periodic work for other nodes.
const LINKS_TICKS: u32 = 5;

/// After this many ticks (one second) with nothing to write, the task wakes only every
/// [`LINKS_TICKS`] ticks. The next message removal then reaches the log that much later, but no
/// client waits for it.
const IDLE_TICKS: u32 = 100;

/// After this many ticks without [`Activity`], a node is *quiet*: the task wakes only every
/// [`QUIET_TICKS`] ticks, or at the next activity.
const QUIET_AFTER_TICKS: u32 = 2 * SECOND_TICKS;
const QUIET_TICKS: u32 = (TickGrid::IDLE_PERIOD.as_millis() / TICK.as_millis()) as u32;
// A quiet node must not step over a turn at which work is due.
const _: () = assert!(SECOND_TICKS.is_multiple_of(QUIET_TICKS));

/// How long a starting node waits before it tries again to reach a majority of its cluster.
const MAJORITY_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How often one start recovers from its peers. Further files can be damaged while it waits for them.
const RECOVERIES_MAX: usize = 3;

/// The node id used in single-member groups.
const SOLO_NODE: NodeId = NodeId(1);

/// A running node. Cheap to clone.
#[derive(Clone)]
pub struct Broker {
    node: Node,
    commits: Arc<CommitShards>,
    preloader: Arc<Preloader>,
    pub(crate) scrub: Arc<Scrub>,
    /// Each running import of definitions holds a receiver.
    pub(crate) imports: tokio::sync::watch::Sender<()>,
}

impl Broker {
    /// Opens the data directory, recovers its contents and starts serving. Must be called within a
    /// Tokio runtime.
    ///
    /// # Errors
    /// The directory cannot be created, is in use by another broker, or cannot be read back.
    pub async fn open(options: BrokerOptions) -> Result<Self, OpenError> {
        Self::open_observed(options, &Startup::default()).await
    }

    /// Like [`Broker::open`], and reports through `startup` what the node is waiting for.
    ///
    /// # Errors
    /// The same as for [`Broker::open`].
    pub async fn open_observed(
        mut options: BrokerOptions,
        startup: &Startup,
    ) -> Result<Self, OpenError> {
        let has_forgotten = options.open_data_dir().contains(FORGOT_OTHERS);
        let is_repeated = has_forgotten
            && options
                .cluster
                .as_mut()
                .is_some_and(|cluster| std::mem::take(&mut cluster.force_new_cluster));
        let broker = Self::open_or_recover(options, startup).await?;
        if is_repeated {
            tracing::warn!(
                "--forget-others has already acted on this data directory, and does nothing now; \
       remove it. It can act again after one start without it"
            );
        } else if has_forgotten {
            let dir = broker.node.context().data_dir.clone();
            // If this fails, the option stays without effect, and says so.
            let _ = tokio::task::spawn_blocking(move || dir.remove(FORGOT_OTHERS)).await;
        }
        startup.mark_recovered(&broker.node);
        let jumps = JumpDetector::new();
        // Transient state is deleted by a logged change, so that a replay applies later changes to
        // the same state.
        let prepare = async {
            broker.drop_transient().await;
            broker.upgrade_standalone_rules().await;
            broker.reach_floor(startup).await;
        };
        let prepare = async {
            match &broker.node.replication {
                Some(replication) => replication.with_cluster_time(prepare).await,
                None => prepare.await,
            }
        };
        tokio::select! {
            () = prepare => {}
            // A failed member would wait for a majority forever.
            why = broker.failed() => return Err(OpenError::Failed(why)),
        }
        let node = &broker.node;
        if let Some(replication) = &node.replication {
            // This must happen before the first confirm, so that the log of another cluster can
            // never replace this one afterwards.
            replication.membership.agree_on_cluster_id().await;
            replication.membership.enable_features().await;
            replication.wait_for_group_init().await;
            tokio::select! {
                biased;
                why = broker.failed() => return Err(OpenError::Failed(why)),
                agreed = replication.membership.agree_on_group_count() => agreed?,
            }
            replication.mark_started();
        }
        broker.preloader.start(node).map_err(OpenError::Thread)?;
        let grid = broker.tick_grid();
        tokio::spawn(deadlines::run(
            node.context().timers.clone(),
            node.engine.weak_engine.clone(),
            grid,
            jumps,
        ));
        let activity = node.context().activity.clone();
        tokio::spawn(tick(node.downgrade(), grid, activity));
        tokio::spawn(broker.scrub.clone().run(node.downgrade()));
        node.engine.enforce_disk_limits_at_start().await;
        tokio::spawn(flow_monitor::run(node.engine.weak_engine.clone(), grid));
        let engine = node.engine.weak_engine.clone();
        tokio::spawn(grid.anchor(move || engine.strong_count() > 0));
        Ok(broker)
    }

    /// Like `open_without_timers`, but a cluster member recovers damaged files from its peers.
    async fn open_or_recover(options: BrokerOptions, startup: &Startup) -> Result<Self, OpenError> {
        // An accepted loss can be in items that no start reads.
        let files = member_recovery::accepted_losses(&options);
        let has_diverged = options.open_data_dir().contains(DIVERGED);
        let mut cause = if files.is_empty() && !has_diverged || options.cluster.is_none() {
            match Self::open_without_timers(options.clone()).await {
                Err(cause) if cause.is_lost_data() => cause,
                opened => return opened,
            }
        } else {
            OpenError::Lost { files }
        };
        let mut incidents = Vec::new();
        for _ in 0..RECOVERIES_MAX {
            // A recovery that gives up returns its cause, and is not repeated.
            let known = cause.damage_key();
            match Self::recover_and_open(options.clone(), cause, startup, &mut incidents).await {
                Err(next) if next.is_lost_data() && next.damage_key() != known => cause = next,
                opened => return opened,
            }
        }
        Err(cause)
    }

    /// `unreported` keeps the incidents of a recovery after which the directory still does not open.
    async fn recover_and_open(
        options: BrokerOptions,
        cause: OpenError,
        startup: &Startup,
        unreported: &mut Vec<Incident>,
    ) -> Result<Self, OpenError> {
        let waiting = Arc::new(());
        let (recovery_options, startup, caller) =
            (options.clone(), startup.clone(), Arc::downgrade(&waiting));
        let recovering = tokio::task::spawn_blocking(move || {
            member_recovery::recover(&recovery_options, cause, &startup, &caller)
        });
        let recovered = recovering.await;
        let member_recovery::Recovered {
            incidents,
            ends,
            spare_batches,
            spare_entries,
        } = recovered.map_err(|error| OpenError::Thread(std::io::Error::other(error)))??;
        unreported.extend(incidents);
        let broker = Self::open_without_timers(options).await?;
        if let Some(replication) = &broker.node.replication {
            replication.recovered_ends.get_or_init(|| ends);
            replication.snapshots.keep_spare_entries(spare_entries);
            for (stream, index, batch) in spare_batches {
                replication.snapshots.keep_spare_batch(stream, index, batch);
            }
        }
        for incident in unreported.drain(..) {
            broker.node.context().stats.report(incident);
        }
        Ok(broker)
    }

    /// Recovers and starts the storage, but starts no task that would expire or move a message.
    pub(crate) async fn open_without_timers(options: BrokerOptions) -> Result<Self, OpenError> {
        let opening = tokio::task::spawn_blocking(move || Self::open_blocking(options));
        let opened = opening.await;
        opened.map_err(|error| OpenError::Thread(std::io::Error::other(error)))?
    }

    /// Deletes the transient state of the previous run. In a cluster this waits for a majority,
    /// because until then the node's metadata may be out of date.
    async fn drop_transient(&self) {
        let node = self
            .node
            .replication
            .as_ref()
            .map(|replication| replication.local.engine.node_id());
        let is_clean = || {
            let metadata = self.node.engine.metadata.read();
            metadata.queues().all(|queue| queue.durable) && metadata.sealed_queues().is_empty()
        };
        if node.is_none() && is_clean() {
            // Skip the write, so that a node with a full disk can start and serve the consumers
            // that free space on it.
            return;
        }
        loop {
            let Err(refusal) = self.apply(&MetadataChange::DropTransient { node }).await else {
                return;
            };
            if node.is_none() {
                tracing::error!(%refusal, "failed to delete the transient queues of the previous run");
                return;
            }
            tracing::warn!(%refusal, "waiting for a majority of the cluster before accepting clients");
            tokio::time::sleep(MAJORITY_RETRY_INTERVAL).await;
        }
    }

    /// Switches a standalone node to the current metadata rules and features, unless its log has
    /// done so.
    async fn upgrade_standalone_rules(&self) {
        let node = &self.node;
        if node.replication.is_some() {
            return;
        }
        let due = node.engine.metadata.read().due_upgrades();
        let mut proposed = Vec::from_iter(due.iter().map(|change| node.engine.propose(change)));
        let Some(applied) = proposed.pop() else {
            return;
        };
        // A node with a full disk must start, so that consumers can free space. Later changes are
        // logged behind this one whether or not the start waits for it.
        let free_bytes = node.context().storage.free_bytes().unwrap_or(u64::MAX);
        if free_bytes >= node.context().storage.reserve_bytes() {
            // This fails only if the node has failed, which is reported elsewhere.
            let _ = applied.await;
        }
    }

    /// Waits until the cluster has the rules of release 0.6.0. It lacks them if it is new, or has not
    /// finished an upgrade to that release.
    async fn reach_floor(&self, startup: &Startup) {
        let Some(replication) = &self.node.replication else {
            return;
        };
        let mut logged = None;
        while let Err(obstacle) = replication.membership.reach_floor().await {
            if logged.as_ref() != Some(&obstacle) {
                tracing::warn!("waiting before accepting clients: {obstacle}");
                startup.set_obstacle(Some(obstacle.to_string()));
                logged = Some(obstacle);
            }
            tokio::time::sleep(MAJORITY_RETRY_INTERVAL).await;
        }
        startup.set_obstacle(None);
    }

    fn open_blocking(mut options: BrokerOptions) -> Result<Self, OpenError> {
        options.disk = Arc::new(GuardedDisk(options.disk));
        let batch_bytes_max = options.storage.record_bytes_max;
        options.storage.cuts_unreadable_ends = options.cluster.is_none();
        if options.cluster.is_some() {
            // Another node may accept larger messages. A member that refused one of its batches
            // could never store a later entry of that group.
            options.storage.record_bytes_max = storage::RECORD_BYTES_MAX;
        }
        let created = options.disk.create_dir(&options.data_dir);
        created.map_err(|source| OpenError::CreateDataDir {
            path: options.data_dir.clone(),
            source,
        })?;
        let (storage, recovery) = data_loss::open_storage(&options)?;
        clock_file::restore(&options.open_data_dir());
        let node = Node::new(options.engine_options(), options.cluster.take(), storage);
        // The directory must be unlocked for a repair, whoever still refers to the node.
        let replayed = recovery::recover(&node, recovery)
            .inspect_err(|_| drop(node.context().storage.shutdown()))?;
        if let Some(parallel) = options
            .parallel_apply
            .filter(|_| node.replication.is_none())
        {
            let pool = ApplyPool::start(parallel).map_err(OpenError::Thread)?;
            node.engine.apply_pool.get_or_init(|| pool);
        }
        let failing = node.engine.weak_engine.clone();
        let on_stop = move |why: &str| {
            if let Some(engine) = failing.upgrade() {
                engine.context.fail(why);
            }
        };
        // The commit thread sends confirms and deliveries itself.
        let run_turn: RunTurn = |work| outbox::turn(work);
        // One more is for a standalone node's metadata, whose large changes must delay no confirm.
        let threads = options.commit_threads.max(1) + usize::from(node.replication.is_none());
        let commits = CommitShards::start(threads, run_turn, on_stop).map_err(OpenError::Thread)?;
        let delay = CommitDelay::new(Arc::clone(&commits));
        let journal = if node.replication.is_some() {
            node.context().storage.start(replayed, commits.clone())?
        } else {
            node.context().storage.start(replayed, delay.clone())?
        };
        node.engine.metadata.limit_entries(batch_bytes_max);
        let refused = |waiting: usize, why: &str| {
            tracing::error!(
                waiting,
                why,
                "failed to write a batch: its replica group rejected it"
            );
        };
        if let Some(replication) = &node.replication {
            replication.open(&journal, &commits)?;
            replication.limit_own_batches(batch_bytes_max);
        }
        let metadata: Arc<dyn ReplicaGroup<ProposalWaiter>> = match node
            .replication
            .as_ref()
            .and_then(|replication| replication.local.metadata_group())
        {
            Some(replicated) => replicated.clone(),
            None => SoloGroup::open(
                SOLO_NODE,
                METADATA_STREAM,
                Arc::new(MetadataMachine::new(&node.engine)),
                journal.clone(),
                &commits,
            ),
        };
        let metadata = Staging::new(metadata, move |batch, why| {
            refused(batch.contexts.len(), why);
        });
        delay.watch(&metadata);
        node.engine.metadata.open(metadata);
        let stagings = (0..=node.engine.group_count).map(GroupId).map(|number| {
            let replicated = node
                .replication
                .as_ref()
                .and_then(|replication| replication.local.group(number));
            let group: Arc<dyn ReplicaGroup<Completion>> = match replicated {
                Some(replicated) => replicated.clone(),
                None => {
                    let stream = stream_of(number);
                    let machine = Arc::new(QueueGroupMachine::new(&node.engine, stream));
                    SoloGroup::open(SOLO_NODE, stream, machine, journal.clone(), &commits)
                }
            };
            let staging = node.engine.new_staging(number, group);
            let rule_table = Arc::clone(&node.context().rule_table);
            staging.set_epilogue(move |batch| rule_table.add_to(number, batch));
            delay.watch(&staging);
            staging
        });
        node.context()
            .groups
            .open(stagings.collect(), |group| node.engine.replicates(group));
        let owner = StoreOwner::new(node.downgrade(), commits.clone());
        node.context().storage.attach(Arc::new(owner))?;
        Ok(Self {
            scrub: Scrub::new(node.context(), &options),
            node,
            commits,
            preloader: Arc::default(),
            imports: tokio::sync::watch::Sender::new(()),
        })
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// Proposes a metadata change and returns when it is durable and applied. This is the only way
    /// to change the metadata from outside the crate.
    ///
    /// # Errors
    /// The rules refuse the change, or the node has failed.
    pub async fn apply(&self, change: &MetadataChange) -> Result<MetadataOutcome, Refusal> {
        self.node.apply(change).await
    }

    /// Like [`Broker::apply`], for a change requested by `author`. A new exchange records its
    /// author.
    ///
    /// # Errors
    /// The rules refuse the change, or the node has failed.
    pub async fn apply_as(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome, Refusal> {
        self.node.apply_as(change, author).await
    }

    /// Returns the metadata under a read lock. Hold it briefly, and never across an await.
    pub fn metadata(&self) -> impl Deref<Target = Metadata> + '_ {
        self.node.engine.metadata.read()
    }

    /// Opens a session for an authenticated client without waiting. In a cluster, connection limits
    /// are checked against the counts that the other nodes have last announced.
    ///
    /// # Errors
    /// The vhost does not exist or the user has no access to it, a connection limit is reached, or
    /// memory is exhausted.
    pub fn open_session(&self, options: SessionOptions) -> Result<Session, Refusal> {
        self.admit_session(options, None, None)
    }

    /// Like [`Broker::open_session`], but if a connection limit applies, asks the other nodes for
    /// their current counts.
    ///
    /// # Errors
    /// The same as for [`Broker::open_session`].
    pub async fn open_client_session(&self, options: SessionOptions) -> Result<Session, Refusal> {
        let pending = self.node.count_for_connection(&options).await;
        self.admit_session(options, None, pending)
    }

    /// Like [`Broker::open_client_session`], for a user of an external back end.
    ///
    /// # Errors
    /// The same as for [`Broker::open_session`].
    pub async fn open_external_session(
        &self,
        options: SessionOptions,
        user: ExternalUser,
    ) -> Result<Session, Refusal> {
        if let Some(source) = user.permissions.clone() {
            self.metadata().vhost(&options.vhost)?;
            let permissions = ExternalPermissions::new(source);
            authorize_vhost(&permissions, &options.user, &options.vhost).await?;
        }
        let pending = self.node.count_for_connection(&options).await;
        let session = self.admit_session(options, Some(&user), pending)?;
        session.set_external_user(user);
        Ok(session)
    }

    /// Returns the permissions of a user about whom `check` asks a server.
    pub fn remote_permissions(&self, check: RemoteCheck) -> PermissionSource {
        PermissionSource::of_server(&self.node.engine, check)
    }

    /// Opens a session. If an external user has its own permissions, its access to the vhost has been
    /// checked.
    fn admit_session(
        &self,
        options: SessionOptions,
        external: Option<&ExternalUser>,
        pending: Option<PendingConnection<'_>>,
    ) -> Result<Session, Refusal> {
        let context = self.node.context();
        if let Some(limit_bytes) = context.flow.memory.exhausted_limit() {
            return Err(Refusal::MemoryExhausted { limit_bytes });
        }
        if !options.is_operator() {
            self.node.check_connection_memory()?;
        }
        let open = match &pending {
            Some(pending) => pending.others,
            None => self.node.connection_counts(&options),
        };
        let is_authorized = external.is_some_and(|user| user.permissions.is_some());
        let backend = external.map_or(INTERNAL_BACKEND, |user| user.backend);
        let metadata = self.node.engine.metadata.read();
        match options.is_operator() {
            true => metadata.vhost(&options.vhost).map(|_| ())?,
            false if is_authorized => {
                metadata.check_connection_limits(&options.user, &options.vhost, open)?;
            }
            false => metadata.check_connection(&options.user, &options.vhost, open)?,
        }
        drop(metadata);
        let id = match &pending {
            Some(pending) => pending.id,
            None => ConnectionId(self.node.engine.next_id()),
        };
        let client = ClientFlow::of(
            &options.client_properties,
            &context.flow.policy.read(),
            &options.user,
            &options.vhost,
        );
        let memory = context.flow.memory.connection();
        let opened = clock::now().0;
        let mut state = ConnectionState::new(id, options, backend, opened, client, memory);
        state.has_stored_permissions = !is_authorized;
        let shared = Arc::new(state);
        let index = &context.stats.connection_index;
        let peer = (!shared.is_internal()).then_some(shared.options.peer);
        index.add(id, peer, &shared.options.vhost);
        context.connections.insert(id, shared.clone());
        drop(pending);
        shared.record_open(&context.stats);
        self.node.engine.recheck_access(&shared);
        context.activity.record();
        Ok(Session::new(self.node.clone(), shared))
    }

    /// Returns a grid for periodic tasks: that of the heartbeats in a cluster, and otherwise one
    /// that begins now.
    pub fn tick_grid(&self) -> TickGrid {
        match &self.node.replication {
            Some(replication) => replication.local.links.tick_grid(),
            None => TickGrid::new(tokio::time::Instant::now()),
        }
    }

    /// Asks every connection to close with this reason.
    pub fn close_connections(&self, refusal: Refusal) {
        self.node.context().close_connections(refusal, |_| true);
    }

    /// Returns why the node has failed, if it has.
    pub fn fatal_error(&self) -> Option<&FatalError> {
        self.node.context().failure.reason()
    }

    /// Waits until the node's storage fails, and returns the reason. A failed node accepts no more
    /// work.
    pub async fn failed(&self) -> FatalError {
        self.node.context().failure.failed().await
    }

    /// Requests that a queue's messages be paged out, except for the first `keep_bytes` of them.
    /// Does not wait for the paging. Returns false if the queue does not exist.
    pub fn page_out(&self, queue: broker_core::metadata::QueueId, keep_bytes: u64) -> bool {
        let queue = self.node.context().queue(queue);
        queue
            .inspect(|queue| self.node.context().page_out(queue, keep_bytes))
            .is_some()
    }

    /// Returns the node's message counters, by outcome.
    pub fn message_counts(&self) -> MessageCounts {
        let stats = &self.node.context().stats;
        stats.counters.counts(&stats.removals.totals())
    }

    /// Stops deliveries to all clients. Call this before closing all connections.
    pub fn stop_deliveries(&self) {
        let node = self.node();
        let sessions: Vec<_> = node
            .context()
            .connections
            .iter()
            .map(|connection| connection.value().clone())
            .collect();
        for session in sessions {
            session.patterns.mark_closed_by_broker();
            session.back_pressure.exempt();
            node.engine.stop_deliveries(&session);
        }
    }

    /// Flushes pending writes and stops the storage. Close all connections first.
    ///
    /// # Errors
    /// The last write or sync failed.
    pub async fn shutdown(&self) -> Result<(), OpenError> {
        self.node.context().repairs.stop();
        self.node.store_plain_publishes().await;
        self.node.engine.publish_events(usize::MAX);
        // An at-most-once dead letter that is still in its source queue would be published again.
        self.node
            .context()
            .dead_letters_in_flight
            .wait_all_completed()
            .await;
        let streams = self.node.engine.all_streams().into_iter();
        let streams = Vec::from_iter(streams.map(|(queue, _)| queue));
        self.node.commit_named_offsets(&streams).await;
        if let Some(replication) = &self.node.replication {
            replication.leader_client.wait_for_all_settlements().await;
            replication.epochs.leave().await;
            replication.membership.transfer_all_groups().await;
        }
        // From here on no queue logs a new intent, so none delivers after it has withdrawn its own.
        let is_stopping = &self.node.context().is_stopping;
        is_stopping.store(true, Ordering::Release);
        if let Some(replication) = &self.node.replication {
            self.node.engine.withdraw_last_intents().await;
            // Wait for the pending removals to commit, or the messages acknowledged last would be
            // redelivered. A panic in this task has already been reported.
            let node = self.node.clone();
            let commit = move || {
                GroupId::up_to(node.engine.group_count)
                    .for_each(|group| node.context().groups.wait_for_removals(group))
            };
            let _ = tokio::task::spawn_blocking(commit).await;
            // A batch that waits for its turn must be taken back too.
            let (groups, engine) = (&self.node.context().groups, &self.node.engine);
            groups.propose_all_of(|group| engine.replicates(group));
            replication.shutdown().await;
            // The batches that were still on their way have been taken back.
            self.node.engine.give_up_all_parked().await;
        }
        let broker = self.clone();
        let stopping = tokio::task::spawn_blocking(move || {
            broker.preloader.stop();
            for queue in broker.node.context().all_queues() {
                queue.withdraw_intents(broker.node.context());
            }
            // The replicated groups have stopped already.
            let engine = &broker.node.engine;
            (engine.context.groups).propose_all_of(|group| !engine.replicates(group));
            broker.node.context().stats.death_log.flush();
            let stopped = broker.node.context().storage.shutdown();
            broker.commits.shutdown();
            if let Some(replication) = &broker.node.replication {
                replication.store_log_ends();
            }
            stopped
        });
        match stopping.await {
            Ok(stopped) => Ok(stopped?),
            Err(error) => Err(OpenError::Thread(std::io::Error::other(error))),
        }
    }

    /// Deletes a queue unconditionally.
    ///
    /// # Errors
    /// The node has failed.
    pub async fn remove_queue(
        &self,
        queue: broker_core::metadata::QueueId,
        why: QueueDeleteReason,
    ) -> Result<MetadataOutcome, Refusal> {
        self.apply(&MetadataChange::RemoveQueue { queue, why })
            .await
    }

    /// Returns how long a new connection of this user to this vhost must be delayed to stay within
    /// their connection rate limits.
    ///
    /// # Errors
    /// The delay would be longer than clients wait.
    pub fn connection_delay(
        &self,
        user: &UserName,
        vhost: &VhostName,
    ) -> Result<Duration, Refusal> {
        let node = self.node();
        let rates: Vec<_> = node
            .engine
            .metadata
            .read()
            .connection_rates(user, vhost)
            .collect();
        rates
            .iter()
            .try_fold(Duration::ZERO, |longest, (tenant, per_second)| {
                Ok(longest.max(node.engine.connection_rates.reserve(tenant, *per_second)?))
            })
    }
}

/// Runs periodic work, such as flushing acks that no publish batch has carried, until the node is
/// dropped.
async fn tick(node: WeakNode, grid: TickGrid, activity: Arc<Activity>) {
    let mut turn: u32 = 0;
    let mut still: u32 = 0;
    let mut inactive: u32 = 0;
    let mut is_quiet = false;
    let mut default_queues = DefaultQueueCreator::default();
    let mut end_times = EndTimes::default();
    let mut converter = Converter::default();
    let mut repairer = Repairer::default();
    let mut clock_file = ClockFile::default();
    loop {
        // A node with nothing to write wakes only as often as its links need.
        let sleeps_long = still >= IDLE_TICKS && turn.is_multiple_of(LINKS_TICKS);
        let ticks = if is_quiet {
            // The tick runs in both cases.
            let _ = tokio::time::timeout_at(grid.next(TICK * QUIET_TICKS), activity.wait()).await;
            QUIET_TICKS
        } else if sleeps_long {
            tokio::time::sleep_until(grid.next(TICK * LINKS_TICKS)).await;
            LINKS_TICKS
        } else {
            tokio::time::sleep(TICK).await;
            1
        };
        let Some(node) = node.upgrade() else { return };
        node.engine.publish_events(EVENTS_PER_TICK_MAX);
        still = if node.context().groups.flush_all() {
            0
        } else {
            still.saturating_add(ticks)
        };
        turn = turn.wrapping_add(ticks);
        inactive = if activity.take() || still == 0 {
            0
        } else {
            inactive.saturating_add(ticks)
        };
        is_quiet = inactive >= QUIET_AFTER_TICKS
            && turn.is_multiple_of(QUIET_TICKS)
            && node
                .replication
                .as_ref()
                .is_none_or(|replication| replication.is_steady());
        if turn.is_multiple_of(SECOND_TICKS) {
            if let Some(replication) = &node.replication {
                replication.tick_each_second();
                replication.send_stream_reports();
            }
            let context = node.context();
            context.stats.death_log.flush();
            let watermark = context.flow.memory.root.limit();
            context.stats.histories.set_watermark(watermark);
            context.publishing.record_all(&context.stats);
            end_times.tick(&node);
            converter.tick(&node);
        }
        if turn.is_multiple_of(HISTORY_EXPIRY_TICKS) {
            node.engine.context.expire_histories();
        }
        if turn.is_multiple_of(LINKS_TICKS) && !node.context().is_stopping.load(Ordering::Acquire) {
            clock_file.save_if_due(&node.context().data_dir);
        }
        let now = clock::now();
        // A quiet node ticks together with the flow monitor, which checks the disk too.
        if turn.is_multiple_of(DISK_CHECK_TICKS) && !is_quiet {
            node.engine.check_disk_space(now);
        }
        if turn.is_multiple_of(RECORD_CHECK_TICKS) {
            node.engine.check_delivery_records();
            node.engine.tick_streams();
            node.engine.mark_blocked_consumers();
            node.tick_delayed_acks(now);
            node.tick_dead_letter_room(now);
        }
        default_queues.tick(&node, now);
        if turn.is_multiple_of(LINKS_TICKS) {
            repairer.tick(&node);
        }
        // A sweep is bounded, and a quiet node must not free memory more slowly.
        for _ in 0..ticks.div_ceil(LINKS_TICKS) {
            node.engine.unpinner.sweep(&node.engine, now);
        }
        if turn.is_multiple_of(LINKS_TICKS)
            && let Some(replication) = &node.replication
        {
            replication.tick_cluster(is_quiet);
        }
    }
}
