//! [`Channel`]: the AMQP methods of a channel, and the state that only those methods change.
//!
//! A channel is owned by its connection's task. The frequent methods (publish, ack, nack, reject)
//! never wait, and their effects are collected until [`Channel::end_turn`]. The methods that can
//! wait, such as declarations and `basic.get`, first end the turn and wait until earlier publishes
//! are in their queues, so that a client reads its own writes.

mod authorize;
mod commit_wait;
mod consume;
mod consume_stream;
mod consumer_events;
mod deferred_acks;
mod disk_neutral;
mod disk_pass;
mod get;
mod only_queue;
mod patterns;
mod prepare;
mod publish;
mod publish_batch;
mod publish_blocked;
mod publish_cache;
mod publish_counts;
mod publish_owned;
mod publish_parts;
mod reserve;
mod settle;
mod store_wait;
mod successors;
mod topology;
mod transaction;
mod transaction_buffer;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::channel::{ChannelMode, Prefetch, SettledTags, Transaction};
use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{ConsumerId, EntryId, ReturnCause, Settlement};
use broker_core::{ConsumerTag, QueueName, Refusal, Timestamp};
use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

use self::commit_wait::WaitingCommit;
use self::publish_counts::PendingPublishCounts;
use self::transaction_buffer::TransactionBuffer;
use super::access::ChannelAccess;
use super::node::Node;
use crate::base::clock;
use crate::client::channel_state::ChannelState;
use crate::engine::route_cache::RouteCache;
use crate::engine::transient::TransientBatch;
use crate::queue::Queue;
use crate::replication::leader_client::replay::CLOSE_TIMEOUT;
use crate::replication::leader_client::settlements::LastSettlements;
use crate::resources::client_objects::ObjectCharge;

pub use self::consume::Consume;
pub use self::get::GetResponse;
pub use self::publish::Publish;
pub use self::publish_parts::{PublishParts, PublishProgress, RefusedTargets};
pub use self::reserve::PlannedMove;
pub use self::topology::{BindExchange, BindQueue, DeclareExchange, DeclareQueue, QueueDeclared};

/// An AMQP channel of a session. Its owner must call [`Channel::close`] when it ends.
pub struct Channel {
    node: Node,
    state: Arc<ChannelState>,
    mode: ChannelMode,
    access: ChannelAccess,
    routes: RouteCache,
    /// `None` before the first publish.
    publish_cache: Option<Box<publish_cache::PublishCache>>,
    /// The last publish, while its permissions have to be fetched.
    pending_publish: Option<Box<authorize::PendingPublish>>,
    /// This turn's messages for one group that are not staged yet.
    batch: publish_batch::PublishBatch,
    /// The time of this turn's first publish.
    turn_time: Option<Timestamp>,
    /// This turn's messages for transient queues.
    transient: TransientBatch,
    /// This turn's settlements, in order.
    settles: Vec<(QueueId, EntryId, Settlement)>,
    /// The positions in `settles` at which a further method begins to requeue.
    requeue_starts: Vec<usize>,
    resolved: SettledTags<QueueId>,
    consumers: HashMap<ConsumerTag, (Arc<Queue>, ConsumerId, ObjectCharge)>,
    /// Whether the connection counts this channel as one that has a consumer.
    is_consuming: bool,
    /// The tag of the direct reply consumer, and the name that its replies are published to.
    reply_consumer: Option<(ConsumerTag, QueueName)>,
    last_queue: Option<QueueName>,
    prefetch: Prefetch,
    /// False while the client has paused deliveries with `channel.flow(false)`.
    flowing: bool,
    confirms_due: bool,
    /// Whether `basic.cancel` notifications for this channel's consumers are held back until the
    /// turn ends.
    cancels_held: bool,
    /// This turn's publish counts, for the exchanges' counters.
    publish_counts: PendingPublishCounts,
    transaction: Transaction<transaction::UncommittedPublish, QueueId>,
    /// The contents of the publishes in the open transaction, if there are any.
    uncommitted: Option<Box<TransactionBuffer>>,
    /// The commits that wait for admission, oldest first.
    waiting_commits: VecDeque<WaitingCommit>,
    /// The channel's latest settlements in replicated queues.
    last_settles: LastSettlements,
    /// The unreplicated groups in whose queues the channel has settled a delivery.
    settled_groups: SmallVec<GroupId, 2>,
    /// Whether publishes may carry the `user_id` of any user.
    trusts_user_ids: bool,
    /// The queue that all publishes enter instead of being routed, if there is one.
    only_queue: Option<QueueName>,
    /// The queue whose messages a link publishes on this channel, if it is in this broker.
    move_source: Option<disk_neutral::MoveSource>,
    /// Whether a consumer of the channel has used a named offset of a stream.
    has_named_offsets: bool,
    is_stopped: bool,
    _charge: ObjectCharge,
}

impl Channel {
    pub(crate) fn new(node: Node, channel: Arc<ChannelState>, charge: ObjectCharge) -> Self {
        let access = ChannelAccess::new(&channel.connection.options);
        Self {
            node,
            state: channel,
            mode: ChannelMode::Plain,
            access,
            routes: RouteCache::default(),
            publish_cache: None,
            pending_publish: None,
            batch: publish_batch::PublishBatch::default(),
            turn_time: None,
            transient: TransientBatch::default(),
            settles: Vec::new(),
            requeue_starts: Vec::new(),
            resolved: SettledTags::new(),
            consumers: HashMap::new(),
            is_consuming: false,
            reply_consumer: None,
            last_queue: None,
            prefetch: Prefetch::default(),
            flowing: true,
            confirms_due: false,
            cancels_held: false,
            publish_counts: PendingPublishCounts::default(),
            transaction: Transaction::new(),
            uncommitted: None,
            waiting_commits: VecDeque::new(),
            last_settles: LastSettlements::default(),
            settled_groups: SmallVec::new(),
            trusts_user_ids: false,
            only_queue: None,
            move_source: None,
            has_named_offsets: false,
            is_stopped: false,
            _charge: charge,
        }
    }

    /// Returns the channel's number on its connection.
    pub fn number(&self) -> u16 {
        self.state.number
    }

    /// Accepts any `user_id` in this channel's publishes. This is for in-process clients that
    /// forward messages whose `user_id` has been validated before.
    pub fn trust_user_ids(&mut self) {
        self.trusts_user_ids = true;
    }

    /// Returns whether the client is unaffected if its work is processed slightly later. That is
    /// the case if it published in this turn and its confirms have to wait for the disk anyway, and
    /// if its consumers keep receiving deliveries without this turn's settlements.
    pub fn tolerates_delay(&self) -> bool {
        let may_settle_later = self.settles.is_empty() || self.has_prefetch_headroom();
        !self.publish_counts.is_empty() && self.unconfirmed() > 0 && may_settle_later
    }

    /// Returns the number of publishes that wait for a confirm.
    pub fn unconfirmed(&self) -> u64 {
        match self.mode {
            ChannelMode::Confirm => self.state.unconfirmed() + u64::from(self.batch.count()),
            _ => 0,
        }
    }

    /// Returns whether at least half of the prefetch window is free, or there is no prefetch limit.
    fn has_prefetch_headroom(&self) -> bool {
        let prefetch = usize::from(self.state.facts.prefetch.load(Ordering::Relaxed));
        let unacked = self.state.deliveries.lock().unacked.len();
        prefetch == 0 || unacked <= prefetch / 2
    }

    /// Executes the work that this turn's methods have collected. Call it after all frames of one
    /// read have been handled.
    pub fn end_turn(&mut self) {
        self.node.context().activity.record();
        self.turn_time = None;
        self.flush_batch();
        self.transient.flush(&self.node.engine);
        if self.state.connection.ack_barriers.is_used() {
            self.take_due_acks();
        }
        self.flush_settles();
        if !self.publish_counts.is_empty() {
            self.publish_counts.flush(&self.state);
            self.node.context().publishing.add(&self.state);
        }
        self.send_due_confirms();
        if std::mem::take(&mut self.cancels_held) {
            self.state.send_deferred_cancels();
        }
    }

    /// Ends the turn and frees the buffers that turns use. Call it when the client has become idle.
    pub fn release_buffers(&mut self) {
        self.end_turn();
        self.transient = TransientBatch::default();
        self.settles = Vec::new();
        self.requeue_starts = Vec::new();
        self.resolved = SettledTags::new();
    }

    /// Sends the confirms that were decided during this turn.
    fn send_due_confirms(&mut self) {
        if std::mem::take(&mut self.confirms_due) {
            self.state.send_confirms();
        }
    }

    /// Returns the timestamp for all publishes of this turn. One is enough, because a turn never
    /// waits.
    fn turn_time(&mut self) -> Timestamp {
        *self.turn_time.get_or_insert_with(clock::now)
    }

    /// Ends the turn and waits until everything published on the connection is in its queues.
    async fn flush_and_wait(&mut self) {
        self.end_turn();
        if self.state.connection.has_in_flight() {
            self.state.connection.wait_all_completed().await;
        }
        self.node
            .context()
            .dead_letters_in_flight
            .wait_all_completed()
            .await;
    }

    /// Completes [`Channel::flush_and_wait`] for the publishes that a conversion of this queue has parked.
    async fn wait_for_gated(&mut self, queue: &Arc<Queue>) {
        if self.node.engine.redirects.has_any() {
            Box::pin(self.node.await_ungated(queue)).await;
            self.flush_and_wait().await;
        }
    }

    /// Handles `confirm.select`.
    ///
    /// # Errors
    /// The channel is transactional.
    // amqp: confirm.select; rabbitmq: a repeated one is answered again.
    pub fn confirm_select(&mut self) -> Result<(), Refusal> {
        self.flush_batch();
        self.mode.select_confirm()?;
        self.state.facts.confirm.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Handles `channel.flow` from the client, which pauses or resumes its deliveries.
    pub fn flow(&mut self, active: bool) {
        self.end_turn();
        self.flowing = active;
        let pause = broker_core::queue::Pause::CHANNEL_FLOW;
        for (queue, consumer, _) in self.consumers.values() {
            if active {
                self.node.engine.resume(queue, *consumer, pause);
            } else {
                self.node.engine.pause(queue, *consumer, pause);
            }
        }
    }

    /// Waits until other nodes that lead the consumers' queues have applied [`Channel::flow`], and their
    /// earlier deliveries have arrived. A node that does not answer is skipped.
    pub async fn await_flow(&mut self) {
        let queues = Vec::from_iter(self.consumers.values().map(|(queue, ..)| queue.clone()));
        self.node.await_leaders(&queues).await;
    }

    /// Waits until the channel's settlements are logged. A client that closes a channel cleanly
    /// assumes that its acks have taken effect, so the next leader must know of them even if this
    /// node dies a moment later.
    async fn wait_for_settlements(&mut self) {
        let (node, channel) = (&self.node, &self.state);
        let (groups, backlog) = (&node.context().groups, &node.context().write_backlog);
        for group in &self.settled_groups {
            groups.channel_barrier(*group, backlog, channel);
        }
        let end = Instant::now() + CLOSE_TIMEOUT;
        node.wait_for_settlements(&self.last_settles).await;
        if !self.settled_groups.is_empty() {
            // The timeout keeps a full disk from blocking the close.
            let _ = timeout_at(end, channel.connection.wait_all_completed()).await;
        }
    }

    /// Handles [`Signal::Resume`](crate::Signal::Resume): passes on the deferred acks that are due,
    /// and executes the waiting commits that are admitted.
    ///
    /// # Errors
    /// A commit has failed.
    pub async fn resume(&mut self) -> Result<(), Refusal> {
        self.end_turn();
        self.resume_commits().await
    }

    /// Does all of [`Channel::close`] that the client can notice. The channel still accepts the
    /// publishes without confirms that the client has sent before it learns of the close.
    pub async fn stop(&mut self) {
        self.end_turn();
        if std::mem::replace(&mut self.is_stopped, true) {
            return;
        }
        self.watch_close();
        self.publish_consumers_deleted();
        for commit in self.waiting_commits.drain(..) {
            commit.abandon(&self.node);
        }
        self.stop_replies();
        let streams = self.streams_with_named_offsets();
        self.node
            .engine
            .detach(&self.state, ReturnCause::ChannelClosed)
            .await;
        self.wait_for_settlements().await;
        let consumed = Vec::from_iter(self.consumers.values().map(|(queue, ..)| queue.clone()));
        self.node.await_leaders(&consumed).await;
        self.node.commit_named_offsets(&streams).await;
        self.state.close_confirms();
    }

    /// Returns whether [`Channel::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Closes the channel: cancels its consumers and requeues its unacked deliveries. It does not
    /// wait for its publishes; [`Channel::store_wait`] does.
    pub async fn close(mut self) {
        self.stop().await;
        let session = &self.state.connection;
        let ended = {
            let mut channels = session.channels.lock();
            let place = channels.binary_search_by_key(&self.state.id, |channel| channel.id);
            place.map(|place| channels.remove(place)).is_ok()
        };
        if ended {
            self.state.record_close(&self.node.context().stats);
        }
        session.signals.forget_channel(self.state.number);
    }
}
