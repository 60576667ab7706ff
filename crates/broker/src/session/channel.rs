//! [`Channel`]: the AMQP methods of a channel, and the state that only those methods change.
//!
//! A channel is owned by its connection's task. The frequent methods (publish, ack, nack, reject)
//! never wait, and their effects are collected until [`Channel::end_turn`]. The methods that can
//! wait, such as declarations and `basic.get`, first end the turn and wait until earlier publishes
//! are in their queues, so that a client reads its own writes.

mod consume;
mod get;
mod prepare;
mod publish;
mod publish_batch;
mod publish_blocked;
mod publish_cache;
mod publish_counts;
mod reserve;
mod settle;
mod topology;
mod transaction;
mod transaction_buffer;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::channel::{ChannelMode, Prefetch, Resolved, Transaction};
use broker_core::metadata::QueueId;
use broker_core::queue::{ConsumerId, EntryId, ReturnCause, Settlement};
use broker_core::{ConsumerTag, QueueName, Refusal, Timestamp};
use tokio::time::timeout;

use self::publish_counts::Sending;
use self::transaction_buffer::UncommittedStore;
use super::access::Access;
use super::node::Node;
use crate::base::clock;
use crate::client::channel_state::Holder;
use crate::engine::route_cache::RouteCache;
use crate::engine::transient::InlineTurn;
use crate::log::LOCAL_LANE;
use crate::queue::Queue;
use crate::replication::failover::settle_replay::LastSettles;

pub use self::consume::Consume;
pub use self::get::GotMessage;
pub use self::publish::Publish;
pub use self::reserve::PlannedMove;
pub use self::topology::{BindExchange, BindQueue, DeclareExchange, DeclareQueue, QueueDeclared};

/// How long a closing channel waits for its acks in classic queues to be logged.
const LOGGED_WITHIN: Duration = Duration::from_millis(500);

/// An AMQP channel of a session. Its owner must call [`Channel::close`] when it ends.
pub struct Channel {
    node: Node,
    holder: Arc<Holder>,
    mode: ChannelMode,
    access: Access,
    routes: RouteCache,
    /// `None` before the first publish.
    precedent: Option<Box<publish_cache::Precedent>>,
    /// This turn's messages for one group that are not staged yet.
    run: publish_batch::Run,
    /// The time of this turn's first publish.
    turn_time: Option<Timestamp>,
    /// This turn's messages for transient queues.
    inline: InlineTurn,
    /// This turn's settlements, in order.
    settles: Vec<(QueueId, EntryId, Settlement)>,
    resolved: Resolved<QueueId>,
    consumers: HashMap<ConsumerTag, (Arc<Queue>, ConsumerId)>,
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
    sending: Sending,
    transaction: Transaction<transaction::HeldPublish, QueueId>,
    /// The contents of the publishes in the open transaction, if there are any.
    uncommitted: Option<Box<UncommittedStore>>,
    /// The channel's latest settlements in replicated queues.
    last_settles: LastSettles,
    /// Whether the channel has settled a delivery of a durable classic queue on this node while in
    /// a cluster.
    has_settled_locally: bool,
}

impl Channel {
    pub(crate) fn new(node: Node, holder: Arc<Holder>) -> Self {
        let access = Access::new(&holder.session.options);
        Self {
            node,
            holder,
            mode: ChannelMode::Plain,
            access,
            routes: RouteCache::default(),
            precedent: None,
            run: publish_batch::Run::default(),
            turn_time: None,
            inline: InlineTurn::default(),
            settles: Vec::new(),
            resolved: Resolved::new(),
            consumers: HashMap::new(),
            reply_consumer: None,
            last_queue: None,
            prefetch: Prefetch::default(),
            flowing: true,
            confirms_due: false,
            cancels_held: false,
            sending: Sending::default(),
            transaction: Transaction::new(),
            uncommitted: None,
            last_settles: LastSettles::default(),
            has_settled_locally: false,
        }
    }

    /// Returns the channel's number on its connection.
    pub fn number(&self) -> u16 {
        self.holder.number
    }

    /// Returns whether the client is unaffected if its work is processed slightly later. That is
    /// the case if it published in this turn and its confirms have to wait for the disk anyway, and
    /// if its consumers keep receiving deliveries without this turn's settlements.
    pub fn can_wait(&self) -> bool {
        let may_settle_later = self.settles.is_empty() || self.has_room_in_hand();
        !self.sending.is_empty() && self.unconfirmed() > 0 && may_settle_later
    }

    /// Returns the number of publishes that wait for a confirm.
    pub fn unconfirmed(&self) -> u64 {
        match self.mode {
            ChannelMode::Confirm => self.holder.unconfirmed() + u64::from(self.run.count()),
            _ => 0,
        }
    }

    /// Returns whether at least half of the prefetch window is free, or there is no prefetch limit.
    fn has_room_in_hand(&self) -> bool {
        let prefetch = usize::from(self.holder.facts.prefetch.load(Ordering::Relaxed));
        let in_hand = self.holder.deliveries.lock().unacked.len();
        prefetch == 0 || in_hand <= prefetch / 2
    }

    /// Executes the work that this turn's methods have collected. Call it after all frames of one
    /// read have been handled.
    pub fn end_turn(&mut self) {
        self.turn_time = None;
        self.end_run();
        self.inline.end(&self.node);
        self.flush_settles();
        self.sending.flush(&self.holder);
        self.send_due_confirms();
        if std::mem::take(&mut self.cancels_held) {
            self.holder.release_cancels();
        }
    }

    /// Ends the turn and frees the buffers that turns use. Call it when the client has become idle.
    pub fn rest(&mut self) {
        self.end_turn();
        self.inline = InlineTurn::default();
        self.settles = Vec::new();
        self.resolved = Resolved::new();
    }

    /// Sends the confirms that were decided during this turn.
    fn send_due_confirms(&mut self) {
        if std::mem::take(&mut self.confirms_due) {
            self.holder.send_confirms();
        }
    }

    /// Returns the timestamp for all publishes of this turn. One is enough, because a turn never
    /// waits.
    fn turn_time(&mut self) -> Timestamp {
        *self.turn_time.get_or_insert_with(clock::now)
    }

    /// Ends the turn and waits until everything published on the connection is in its queues.
    async fn settle_down(&mut self) {
        self.end_turn();
        if self.holder.session.has_in_flight() {
            self.holder.session.all_landed().await;
        }
        self.node.letters.all_landed().await;
    }

    /// Handles `confirm.select`.
    ///
    /// # Errors
    /// The channel is transactional.
    // amqp: confirm.select; rabbitmq: a repeated one is answered again.
    pub fn confirm_select(&mut self) -> Result<(), Refusal> {
        self.end_run();
        self.mode.select_confirm()?;
        self.holder.facts.confirm.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Handles `channel.flow` from the client, which pauses or resumes its deliveries.
    pub fn flow(&mut self, active: bool) {
        self.end_turn();
        self.flowing = active;
        let pause = broker_core::queue::Pause::CHANNEL_FLOW;
        for (queue, consumer) in self.consumers.values() {
            if active {
                self.node.resume(queue, *consumer, pause);
            } else {
                self.node.pause(queue, *consumer, pause);
            }
        }
    }

    /// Waits until the channel's settlements are logged. A client that closes a channel cleanly
    /// assumes that its acks have taken effect, so the next leader must know of them even if this
    /// node dies a moment later.
    async fn log_settled(&mut self) {
        let (node, holder) = (&self.node, &self.holder);
        if self.has_settled_locally {
            node.groups.barrier(LOCAL_LANE, &node.pressure, holder);
            // The timeout keeps a full disk from blocking the close.
            let _ = timeout(LOGGED_WITHIN, holder.session.all_landed()).await;
        }
        node.log_settled(&self.last_settles).await;
    }

    /// Closes the channel: cancels its consumers and requeues its unacked deliveries.
    pub async fn close(mut self) {
        self.end_turn();

        self.stop_replies();
        let session = self.holder.session.clone();
        self.node
            .detach(&self.holder, ReturnCause::ChannelClosed)
            .await;
        self.log_settled().await;
        self.holder.end_confirms();
        let ended = {
            let mut channels = session.channels.lock();
            let place = channels.binary_search_by_key(&self.holder.id, |holder| holder.id);
            place.map(|place| channels.remove(place)).is_ok()
        };
        if ended {
            self.holder.record_close(&self.node.stats);
        }
        session.signals.forget_channel(self.holder.number);
    }
}
