//! The broker as its users hold it: opened once, changed through one door, asked by anyone.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use broker_core::flow::ClientFlow;
use broker_core::metadata::{ConnectionId, Metadata, MetadataChange, Outcome, QueueGone};
use broker_core::{Refusal, UserName, VhostName};
use cluster::{CommitShards, NodeId, ReplicaGroup, RunTurn, SoloGroup, Staging};

use crate::base::clock;
use crate::base::error::OpenError;
use crate::client::connection_state::{SessionOptions, SessionShared};
use crate::client::outbox;
use crate::engine::apply::QueueGroup;
use crate::engine::metadata_machine::MetadataMachine;
use crate::engine::{deadlines, flow_monitor};
use crate::format::ids::{METADATA_STREAM, stream_of};
use crate::lifecycle::flush::StoreOwner;
use crate::lifecycle::preload::Preloader;
use crate::lifecycle::startup::Startup;
use crate::lifecycle::{data_loss, recovery};
use crate::log::completion::Origin;
use crate::metadata::Waiting;
use crate::options::BrokerOptions;
use crate::session::Session;
use crate::session::node::{Node, WeakNode};
use crate::stats::counters::MessageCounts;

/// How often ends of messages are written that found no publish to ride along with.
const SETTLE_TICK: Duration = Duration::from_millis(10);
/// Ticks between two looks at the disk.
const LOOK_TICKS: u32 = 10;

/// Ticks of a second.
const SECOND_TICKS: u32 = 100;

/// Ticks between two looks at what other nodes have to do with this one.
const LINKS_TICKS: u32 = 5;

/// Ticks without anything to write, a second, after which ticks are as long as those of the links. The first
/// end of a message waits that much longer for the log then; no client waits for it.
const STILL_TICKS: u32 = 100;

/// How soon a node that starts asks again for a majority of its cluster.
const MAJORITY_LOOK: Duration = Duration::from_millis(500);

/// This node's number in a cluster of one.
const NODE: NodeId = NodeId(1);

/// A running node. Cheap to clone.
#[derive(Clone)]
pub struct Broker {
    node: Node,
    commits: Arc<CommitShards>,
    preloader: Arc<Preloader>,
}

impl Broker {
    /// Opens the data directory, restores what is in it and begins to serve. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// The directory cannot be made, is in use by another broker, or does not read back.
    pub async fn open(options: BrokerOptions) -> Result<Self, OpenError> {
        Self::open_observed(options, &Startup::default()).await
    }

    /// As [`Broker::open`]; meanwhile `startup` describes what the node is waiting for.
    ///
    /// # Errors
    /// As [`Broker::open`].
    pub async fn open_observed(
        options: BrokerOptions,
        startup: &Startup,
    ) -> Result<Self, OpenError> {
        let broker = Self::open_without_timers(options).await?;
        startup.recovered(&broker.node);
        // What does not outlive a restart goes by a logged change, so that later changes meet the
        // same state when they are replayed.
        tokio::select! {
            () = broker.drop_transient() => {}
            // A failed member would wait for a majority for ever.
            why = broker.failed() => return Err(OpenError::Failed(why)),
        }
        let node = &broker.node;
        if let Some(replication) = &node.replication {
            // Before the first confirm, so that no other history can replace this one afterwards.
            replication.agree_on_cluster_id().await;
            replication.await_groups().await;
            replication.has_started();
        }
        broker.preloader.start(node).map_err(OpenError::Thread)?;
        tokio::spawn(deadlines::run(
            node.timers.clone(),
            node.weak_engine.clone(),
        ));
        tokio::spawn(tick(node.downgrade()));
        tokio::spawn(flow_monitor::run(node.weak_engine.clone()));
        Ok(broker)
    }

    /// Recovers and starts the storage, but nothing that would expire or move a message.
    pub(crate) async fn open_without_timers(options: BrokerOptions) -> Result<Self, OpenError> {
        let opening = tokio::task::spawn_blocking(move || Self::open_blocking(options));
        let opened = opening.await;
        opened.map_err(|error| OpenError::Thread(std::io::Error::other(error)))?
    }

    /// In a cluster this waits for a majority: before, the node does not know what it serves.
    async fn drop_transient(&self) {
        let node = self.node.replication.as_ref().map(|own| own.core_node());
        let is_clean = || {
            self.node
                .metadata
                .read()
                .queues()
                .all(|queue| queue.durable)
        };
        if node.is_none() && is_clean() {
            // Nothing is written, so that a node with a full disk serves those who make room on it.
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
            tokio::time::sleep(MAJORITY_LOOK).await;
        }
    }

    fn open_blocking(options: BrokerOptions) -> Result<Self, OpenError> {
        std::fs::create_dir_all(&options.data_dir).map_err(|source| OpenError::CreateDataDir {
            path: options.data_dir.clone(),
            source,
        })?;
        let (storage, recovery) = data_loss::open_storage(&options)?;
        let node = Node::new(options.engine_options(), options.cluster, storage);
        let replayed = recovery::recover(&node, recovery)?;
        let failing = node.weak_engine.clone();
        let on_stop = move |why: &str| {
            if let Some(node) = failing.upgrade() {
                node.fail(why);
            }
        };
        // Confirms and deliveries leave from the thread that commits.
        let run_turn: RunTurn = |work| outbox::turn(work);
        let commits = CommitShards::start(options.commit_threads, run_turn, on_stop)
            .map_err(OpenError::Thread)?;
        let journal = node.storage.start(replayed, commits.clone())?;
        let refused = |waiting: usize, why: &str| {
            tracing::error!(
                waiting,
                why,
                "failed to write a batch: its replica group rejected it"
            );
        };
        if let Some(replication) = &node.replication {
            replication.open(&journal, &commits)?;
        }
        let metadata: Arc<dyn ReplicaGroup<Waiting>> =
            match node.replication.as_ref().and_then(|own| own.metadata()) {
                Some(replicated) => replicated.clone(),
                None => SoloGroup::open(
                    NODE,
                    METADATA_STREAM,
                    Arc::new(MetadataMachine::new(&node)),
                    journal.clone(),
                    &commits,
                ),
            };
        node.metadata
            .open(Staging::new(metadata, move |batch, why| {
                refused(batch.contexts.len(), why);
            }));
        let stagings = (0..=node.group_count).map(|number| {
            let replicated = node.replication.as_ref().and_then(|own| own.group(number));
            let group: Arc<dyn ReplicaGroup<Origin>> = match replicated {
                Some(replicated) => replicated.clone(),
                None => {
                    let stream = stream_of(number);
                    let machine = Arc::new(QueueGroup::new(&node, stream));
                    SoloGroup::open(NODE, stream, machine, journal.clone(), &commits)
                }
            };
            node.staging_of(number, group)
        });
        node.groups
            .open(stagings.collect(), |group| node.replicates(group));
        let owner = StoreOwner::new(node.downgrade(), commits.clone());
        node.storage.attach(Arc::new(owner))?;
        Ok(Self {
            node,
            commits,
            preloader: Arc::default(),
        })
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// The one door for change: proposes, and answers when the change is durable and applied.
    ///
    /// # Errors
    /// The rules refuse the change, or the node has failed.
    pub async fn apply(&self, change: &MetadataChange) -> Result<Outcome, Refusal> {
        self.node.apply(change).await
    }

    /// As [`Broker::apply`], for a change that `author` asked for. A new exchange records its author.
    ///
    /// # Errors
    /// The rules refuse the change, or the node has failed.
    pub async fn apply_as(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<Outcome, Refusal> {
        self.node.apply_as(change, author).await
    }

    /// The metadata, behind a short read lock: never to be held across an await.
    pub fn metadata(&self) -> impl Deref<Target = Metadata> + '_ {
        self.node.metadata.read()
    }

    /// Opens a session for a client that has authenticated.
    ///
    /// # Errors
    /// The vhost is missing or closed to the user, a limit of connections is reached, or memory is
    /// exhausted.
    pub fn open_session(&self, options: SessionOptions) -> Result<Session, Refusal> {
        if let Some(limit_bytes) = self.node.flow.memory.exhausted() {
            return Err(Refusal::MemoryExhausted { limit_bytes });
        }
        let open = self.node.connection_counts(&options);
        let metadata = self.node.metadata.read();
        match options.is_operator() {
            true => metadata.vhost(&options.vhost).map(|_| ())?,
            false => metadata.check_connection(&options.user, &options.vhost, open)?,
        }
        drop(metadata);
        let id = ConnectionId(self.node.next_id());
        let client = ClientFlow::of(
            &options.client_properties,
            &self.node.flow.levers.read(),
            &options.user,
            &options.vhost,
        );
        let memory = self.node.flow.memory.connection();
        let opened = clock::now().0;
        let shared = Arc::new(SessionShared::new(id, options, opened, client, memory));
        self.node.sessions.insert(id, shared.clone());
        shared.record_open(&self.node.stats);
        Ok(Session::new(self.node.clone(), shared))
    }

    /// Asks every connection to close, with this reason.
    pub fn close_connections(&self, refusal: Refusal) {
        self.node.close_sessions(refusal, |_| true);
    }

    /// Returns when the node's storage has failed, with the reason. The node takes no work then.
    pub async fn failed(&self) -> String {
        self.node.failure.failed().await
    }

    /// Asks for all messages of a queue but the first `keep_bytes` of them to leave memory. Returns
    /// at once; false when the queue is gone.
    pub fn page_out(&self, queue: broker_core::metadata::QueueId, keep_bytes: u64) -> bool {
        let queue = self.node.queue(queue);
        queue
            .inspect(|queue| self.node.page_out(queue, keep_bytes))
            .is_some()
    }

    /// Messages by what became of them.
    pub fn message_counts(&self) -> MessageCounts {
        self.node.stats.counters.counts()
    }

    /// No client gets anything more, since all connections are about to be closed.
    pub fn silence(&self) {
        let node = self.node();
        let sessions: Vec<_> = node
            .sessions
            .iter()
            .map(|own| own.value().clone())
            .collect();
        for session in sessions {
            node.silence(&session);
        }
    }

    /// Writes what waits and stops the storage. Connections must be closed before.
    ///
    /// # Errors
    /// The last write or sync failed.
    pub async fn shutdown(&self) -> Result<(), OpenError> {
        if let Some(replication) = &self.node.replication {
            replication.hand_over().await;
            // What was acknowledged last would come again. A task that broke off has been reported.
            let node = self.node.clone();
            let commit =
                move || (1..=node.group_count).for_each(|group| node.groups.await_ends(group));
            let _ = tokio::task::spawn_blocking(commit).await;
            replication.shutdown().await;
        }
        let broker = self.clone();
        let stopping = tokio::task::spawn_blocking(move || {
            broker.preloader.stop();
            for queue in broker.node.all_queues() {
                queue.take_mark_back(&broker.node);
            }
            broker.node.groups.flush();
            broker.node.stats.death_log.tell();
            let stopped = broker.node.storage.shutdown();
            broker.commits.shutdown();
            stopped
        });
        match stopping.await {
            Ok(stopped) => Ok(stopped?),
            Err(error) => Err(OpenError::Thread(std::io::Error::other(error))),
        }
    }

    /// Deletes a queue whatever is in it.
    ///
    /// # Errors
    /// The node has failed.
    pub async fn remove_queue(
        &self,
        queue: broker_core::metadata::QueueId,
        why: QueueGone,
    ) -> Result<Outcome, Refusal> {
        self.apply(&MetadataChange::RemoveQueue { queue, why })
            .await
    }

    /// How long a connection of this user to this vhost must wait until it is opened, so that no
    /// more are opened in a second than the limits allow.
    ///
    /// # Errors
    /// It would wait for longer than clients do.
    pub fn connection_delay(
        &self,
        user: &UserName,
        vhost: &VhostName,
    ) -> Result<Duration, Refusal> {
        let node = self.node();
        let rates: Vec<_> = node.metadata.read().connection_rates(user, vhost).collect();
        rates
            .iter()
            .try_fold(Duration::ZERO, |longest, (tenant, per_second)| {
                Ok(longest.max(node.connection_rates.enter(tenant, *per_second)?))
            })
    }
}

/// Writes what found no ride, for as long as the node lives.
async fn tick(node: WeakNode) {
    let mut turn: u32 = 0;
    let mut still: u32 = 0;
    loop {
        // A node with nothing to write wakes up for its links only.
        let sleeps_long = still >= STILL_TICKS && turn.is_multiple_of(LINKS_TICKS);
        let ticks = if sleeps_long { LINKS_TICKS } else { 1 };
        tokio::time::sleep(SETTLE_TICK * ticks).await;
        let Some(node) = node.upgrade() else { return };
        still = match node.groups.flush() {
            true => 0,
            false => still.saturating_add(ticks),
        };
        turn = turn.wrapping_add(ticks);
        if turn.is_multiple_of(SECOND_TICKS) {
            if let Some(replication) = &node.replication {
                replication.tend_aftermath();
            }
            node.stats.death_log.tell();
        }
        let now = clock::now();
        if turn.is_multiple_of(LOOK_TICKS) {
            node.check_disk_space(now);
        }
        node.leftovers.sweep(&node, now);
        if turn.is_multiple_of(LINKS_TICKS)
            && let Some(replication) = &node.replication
        {
            replication.tend_links();
        }
    }
}
