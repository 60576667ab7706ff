//! A client's channel: what may be called on it, and the state that only its own calls change.
//!
//! Owned by the connection's task. Hot calls (publish, settle) never wait; their effects gather
//! until [`Channel::end_turn`]. Cold calls end the turn first and wait until what was published
//! before is in its queues, so that a client reads its own writes.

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

/// How long a channel that ends waits for its acks in classic queues to be logged.
const LOGGED_WITHIN: Duration = Duration::from_millis(500);

/// A channel of a session. Its owner must call [`Channel::close`] when it ends.
pub struct Channel {
    node: Node,
    holder: Arc<Holder>,
    mode: ChannelMode,
    access: Access,
    routes: RouteCache,
    /// None before the first publish.
    precedent: Option<Box<publish_cache::Precedent>>,
    /// Messages for a group of this turn.
    run: publish_batch::Run,
    /// When something was published first in this turn.
    turn_time: Option<Timestamp>,
    /// Messages for transient queues of this turn.
    inline: InlineTurn,
    /// Deliveries that ended in this turn, in order, with how.
    settles: Vec<(QueueId, EntryId, Settlement)>,
    resolved: Resolved<QueueId>,
    consumers: HashMap<ConsumerTag, (Arc<Queue>, ConsumerId)>,
    /// The consumer of direct replies, and the name they are published to.
    reply_consumer: Option<(ConsumerTag, QueueName)>,
    last_queue: Option<QueueName>,
    prefetch: Prefetch,
    /// The client takes deliveries: it has not sent `channel.flow(false)`.
    flowing: bool,
    confirms_due: bool,
    /// Cancels of the channel's own consumers wait until the turn ends.
    cancels_held: bool,
    /// What was published in this turn, for the exchanges' counters.
    sending: Sending,
    transaction: Transaction<transaction::HeldPublish, QueueId>,
    /// The contents of the publishes that the transaction holds, if there are any.
    uncommitted: Option<Box<UncommittedStore>>,
    /// What it has settled in replicated queues.
    last_settles: LastSettles,
    /// Whether it has settled something in a logged queue that only this node of a cluster has.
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

    /// The channel's number on its connection.
    pub fn number(&self) -> u16 {
        self.holder.number
    }

    /// Whether the client waits for nothing that this turn has gathered: its publishes are confirmed when the disk has
    /// them, and it gets deliveries without its settlements.
    pub fn can_wait(&self) -> bool {
        let may_settle_later = self.settles.is_empty() || self.has_room_in_hand();
        !self.sending.is_empty() && self.unconfirmed() > 0 && may_settle_later
    }

    /// Publishes that wait for a confirm.
    pub fn unconfirmed(&self) -> u64 {
        match self.mode {
            ChannelMode::Confirm => self.holder.unconfirmed() + u64::from(self.run.count()),
            _ => 0,
        }
    }

    /// Whether the channel's consumers may get half of their prefetch and more before anything is settled.
    fn has_room_in_hand(&self) -> bool {
        let prefetch = usize::from(self.holder.facts.prefetch.load(Ordering::Relaxed));
        let in_hand = self.holder.deliveries.lock().unacked.len();
        prefetch == 0 || in_hand <= prefetch / 2
    }

    /// Carries out what the calls of this turn have gathered. To be called when all frames of one
    /// read were handled.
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

    /// Ends the turn and gives back the room that turns have needed. For a client that has become quiet.
    pub fn rest(&mut self) {
        self.end_turn();
        self.inline = InlineTurn::default();
        self.settles = Vec::new();
        self.resolved = Resolved::new();
    }

    /// Sends the confirms that this turn's calls have settled.
    fn send_due_confirms(&mut self) {
        if std::mem::take(&mut self.confirms_due) {
            self.holder.send_confirms();
        }
    }

    /// The time of all publishes of this turn, which never waits.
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

    /// `confirm.select`.
    ///
    /// # Errors
    /// The channel is transactional.
    // amqp: confirm.select; rabbitmq: a second one is answered again.
    pub fn confirm_select(&mut self) -> Result<(), Refusal> {
        self.end_run();
        self.mode.select_confirm()?;
        self.holder.facts.confirm.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// `channel.flow` from the client: its deliveries pause or go on.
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

    /// Whoever ends a channel in order takes it that what was acknowledged is: the next leader must know, if this
    /// node dies a moment later.
    async fn log_settled(&mut self) {
        let (node, holder) = (&self.node, &self.holder);
        if self.has_settled_locally {
            node.groups.barrier(LOCAL_LANE, &node.pressure, holder);
            // A full disk keeps nobody.
            let _ = timeout(LOGGED_WITHIN, holder.session.all_landed()).await;
        }
        node.log_settled(&self.last_settles).await;
    }

    /// Ends the channel: its consumers leave, what it holds goes back.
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
