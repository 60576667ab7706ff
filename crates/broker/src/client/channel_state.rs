//! The state of a channel that queues share: its unacked deliveries and its publisher confirms.
//!
//! The locks here may be taken while a queue is locked, but never the other way round. The order is
//! queue, channel, outbox.

pub(crate) mod plain_publishes;
mod returns;

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use broker_core::channel::{
    Confirm, ConfirmRun, Confirms, DeliveryTimes, PublishOutcome, SettledTags, Unacked, Unsettled,
};
use broker_core::flow::{ChannelHold, HoldBounds};
use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, EntryId};
use broker_core::{ConsumerTag, Refusal};
use parking_lot::Mutex;

use self::plain_publishes::PlainPublishes;
use super::ack_barrier::DeferredAcks;
use super::back_pressure::StallDetector;
use super::channel_block::ChannelFlow;
use super::connection_state::ConnectionState;
use super::outbox::Outgoing;
use super::signals::Signal;
use super::spill::SpillFile;
use super::unacked_quota::QuotaShare;
use super::used_queues::UsedQueues;
use crate::stats::Stats;
use crate::stats::channel::{ConsumeTraffic, ExchangePublishView};
use crate::stats::traffic::{
    ChannelInfo, ChannelTraffic, ClosedChannel, QueueTraffic, TrafficCounts,
};

/// The capacity of `ChannelDeliveries::settling` that is kept between turns.
const SETTLING_CAPACITY: usize = 64;

pub(crate) struct ChannelState {
    pub(crate) id: ChannelId,
    pub(crate) number: u16,
    pub(crate) connection: Arc<ConnectionState>,
    /// The counters that the channel's own task updates.
    pub(crate) traffic: ChannelTraffic,
    pub(crate) facts: ChannelInfo,
    pub(crate) deliveries: Mutex<ChannelDeliveries>,
    confirms: Mutex<ConfirmState>,
    pub(crate) plain_publishes: PlainPublishes,
    deferred_cancels: Mutex<Option<Vec<ConsumerTag>>>,
    /// The queues that hold the channel, and what it has parked.
    pub(crate) flow: Mutex<ChannelFlow>,
    /// The channel's parked messages on disk.
    pub(crate) spill: Mutex<SpillFile>,
    /// For a channel of another node, the client name and the channel number that the node has
    /// sent.
    pub(crate) remote_client: OnceLock<Box<(String, u16)>>,
}

/// The outstanding deliveries of a channel. Tags are assigned and frames are pushed under the same
/// lock, so the tags reach the client in order.
pub(crate) struct ChannelDeliveries {
    pub(crate) unacked: Unacked<QueueId>,
    /// Deliveries that the client settled in this turn, but whose queues have not been notified
    /// yet. Used only in a cluster, where a queue's next leader must not treat them as lost.
    pub(crate) settling: Vec<Unsettled<QueueId>>,
    /// Like `settling`, for deliveries that are settled in a transaction that is still open or
    /// whose commit waits. Oldest first.
    pub(crate) uncommitted: Vec<Unsettled<QueueId>>,
    /// The settlements that wait for parked publishes. `None` until one has covered a delivery.
    pub(crate) deferred: Option<Box<DeferredAcks>>,
    /// The queues that have delivered on this channel. They are notified when it closes.
    pub(crate) queues: UsedQueues,
    /// When the unacked deliveries began. Used only in a cluster.
    pub(crate) times: Option<Box<DeliveryTimes>>,
    pub(crate) open: bool,
    pub(crate) stats: ConsumeTraffic,
    /// The channel's share of the unacked quotas of its user and vhost, if they have any.
    pub(crate) quota_share: QuotaShare,
}

impl ChannelDeliveries {
    /// Returns the deliveries that their queues must not give to another consumer.
    pub(crate) fn outstanding(&self) -> impl Iterator<Item = &Unsettled<QueueId>> {
        self.held().chain(&self.settling)
    }

    /// Returns the deliveries that a close of the channel requeues.
    pub(crate) fn held(&self) -> impl Iterator<Item = &Unsettled<QueueId>> {
        let deferred = self.deferred.iter().flat_map(|acks| acks.deliveries());
        self.unacked.iter().chain(&self.uncommitted).chain(deferred)
    }

    pub(crate) fn has_deferred_acks(&self) -> bool {
        let deferred = self.deferred.as_ref();
        deferred.is_some_and(|acks| acks.first_barrier().is_some())
    }

    /// Moves the `count` settlements of the oldest transaction to `settling`, just before their
    /// queues are notified.
    pub(crate) fn commit(&mut self, count: usize) {
        let count = count.min(self.uncommitted.len());
        self.settling.extend(self.uncommitted.drain(..count));
        self.uncommitted.shrink_to_fit();
    }

    /// Records that the queues have been notified of all settlements.
    pub(crate) fn clear_settling(&mut self) {
        self.settling.clear();
        self.settling.shrink_to(SETTLING_CAPACITY);
    }

    /// Counts a message that was fetched with `basic.get`.
    pub(crate) fn record_get(&mut self, queue: QueueId, no_ack: bool, redelivered: bool) {
        let mut traffic = QueueTraffic::default();
        traffic.fetched(no_ack, redelivered);
        self.stats.add(queue, traffic);
    }

    /// Records that this queue may have consumers or unacked deliveries of the channel.
    pub(crate) fn record_queue(&mut self, queue: QueueId, exists: impl Fn(QueueId) -> bool) {
        self.queues.add(queue, exists);
    }
}

struct ConfirmState {
    confirms: Confirms,
    runs: Vec<ConfirmRun>,
    stall: StallDetector,
    /// Whether the channel is closed. A new channel may have reused its number, and its publisher
    /// would mistake a late ack for its own.
    is_closed: bool,
}

impl ChannelState {
    pub(crate) fn new(
        id: ChannelId,
        number: u16,
        session: Arc<ConnectionState>,
        bounds: HoldBounds,
    ) -> Self {
        let hold = ChannelHold::new(bounds, session.flow.client.obeys_flow);
        Self {
            id,
            number,
            connection: session,
            traffic: ChannelTraffic::default(),
            facts: ChannelInfo::default(),
            deliveries: Mutex::new(ChannelDeliveries {
                unacked: Unacked::new(),
                settling: Vec::new(),
                uncommitted: Vec::new(),
                deferred: None,
                queues: UsedQueues::default(),
                times: None,
                open: true,
                stats: ConsumeTraffic::default(),
                quota_share: QuotaShare::default(),
            }),
            confirms: Mutex::new(ConfirmState {
                confirms: Confirms::new(),
                runs: Vec::new(),
                stall: StallDetector::default(),
                is_closed: false,
            }),
            plain_publishes: PlainPublishes::default(),
            deferred_cancels: Mutex::default(),
            flow: Mutex::new(ChannelFlow::new(hold)),
            spill: Mutex::default(),
            remote_client: OnceLock::new(),
        }
    }

    /// Returns the client name and the channel number to report, whichever node the client is
    /// connected to.
    pub(crate) fn client_and_number(&self) -> (String, u16) {
        match self.remote_client.get() {
            Some(sent) => (sent.0.clone(), sent.1),
            None => (self.connection.client_name(), self.number),
        }
    }

    /// Assigns the next sequence number to a publish that awaits this many outcomes. With zero, the
    /// publish is complete at once.
    pub(crate) fn register_publish(&self, outcome_count: u32) -> u64 {
        self.confirms.lock().confirms.publish(outcome_count)
    }

    /// Assigns sequence numbers to `count` publishes that await one outcome each. Returns the first
    /// number.
    pub(crate) fn register_publishes(&self, count: u32) -> u64 {
        self.confirms.lock().confirms.publish_run(count.into(), 1)
    }

    /// Closes the channel, because one of its publishes without confirms has been given up.
    pub(crate) fn close_for_loss(&self) {
        // A new channel may be using the number of a closed one, whose close has failed instead.
        if let Some(refusal) = self.plain_publishes.take_unreported_loss()
            && !self.flow.lock().is_closed
        {
            let number = self.number;
            self.connection
                .signals
                .send(Signal::CloseChannel { number, refusal });
        }
    }

    /// Returns the channel's message counters.
    pub(crate) fn traffic_counts(&self) -> TrafficCounts {
        let taken = self.deliveries.lock().stats.total();
        let (to_confirm, unconfirmed) = self.confirm_counts();
        TrafficCounts {
            publish: self.traffic.publish.get(),
            to_confirm,
            confirm: to_confirm - unconfirmed,
            return_unroutable: self.traffic.return_unroutable.get(),
            drop_unroutable: self.traffic.drop_unroutable.get(),
            ..taken.into()
        }
    }

    /// Returns the channel's publish counters by exchange.
    pub(crate) fn publish_stats(&self) -> Vec<ExchangePublishView> {
        let (_, unconfirmed) = self.confirm_counts();
        self.traffic.sent.lock().views(unconfirmed)
    }

    /// Returns the number of publishes in confirm mode, and how many of them are pending or were
    /// nacked.
    fn confirm_counts(&self) -> (u64, u64) {
        let state = self.confirms.lock();
        let confirms = &state.confirms;
        (
            confirms.published(),
            confirms.unconfirmed() + confirms.nacked(),
        )
    }

    /// Returns the number of publishes that wait for a confirm.
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.confirms.lock().confirms.unconfirmed()
    }

    /// Counts a periodic check, and returns whether a publish has long been waiting for its confirm.
    pub(super) fn check_confirms_stalled(&self) -> bool {
        let ConfirmState {
            confirms, stall, ..
        } = &mut *self.confirms.lock();
        stall.check(confirms.oldest_waiting(), confirms.published())
    }

    /// Records the outcome that one log entry or queue reports for a range of publishes.
    pub(crate) fn complete_publishes(&self, numbers: RangeInclusive<u64>, outcome: PublishOutcome) {
        self.confirms
            .lock()
            .confirms
            .settled_range(numbers, outcome);
    }

    /// Sends the acks and nacks that are due.
    pub(crate) fn send_confirms(&self) {
        let mut state = self.confirms.lock();
        let ConfirmState {
            confirms,
            runs,
            is_closed: ended,
            ..
        } = &mut *state;
        runs.clear();
        confirms.take(runs);
        if runs.is_empty() || *ended {
            return;
        }
        let out: smallvec::SmallVec<Outgoing<'_>, 4> = runs
            .iter()
            .map(|run| match run.confirm {
                Confirm::Ack => Outgoing::Ack {
                    delivery_tag: run.up_to,
                    multiple: run.multiple,
                },
                Confirm::Nack => Outgoing::Nack {
                    delivery_tag: run.up_to,
                    multiple: run.multiple,
                },
            })
            .collect();
        // Push under the lock, so that two threads that confirm on this channel cannot reorder
        // their frames.
        self.connection.options.outbox.push(self.number, &out);
    }

    /// Stops sending confirms, including those of the publishes that are still pending.
    pub(crate) fn close_confirms(&self) {
        self.confirms.lock().is_closed = true;
    }

    /// Defers `basic.cancel` notifications until [`ChannelState::send_deferred_cancels`], so that
    /// the reply to the channel's own request is sent first.
    pub(crate) fn defer_cancels(&self) {
        self.deferred_cancels.lock().get_or_insert_default();
    }

    /// Sends the cancel notifications that were deferred.
    pub(crate) fn send_deferred_cancels(&self) {
        let held = self.deferred_cancels.lock().take();
        for tag in held.into_iter().flatten() {
            self.consumer_cancelled(&tag);
        }
    }

    /// Invalidates the tags of deliveries that have timed out and are back in their queue.
    pub(crate) fn withdraw(&self, queue: QueueId, entries: &[EntryId]) {
        let mut deliveries = self.deliveries.lock();
        deliveries.unacked.withdraw(queue, entries);
        deliveries.update_quotas();
    }

    /// Asks the connection's task to close the channel, because a delivery was not acknowledged in
    /// time.
    pub(crate) fn request_close_for_timeout(&self, timeout_ms: u64) {
        self.facts.has_timed_out.store(true, Ordering::Release);
        let number = self.number;
        let refusal = Refusal::DeliveryTimedOut {
            channel: number,
            timeout_ms,
        };
        self.connection
            .signals
            .send(Signal::CloseChannel { number, refusal });
    }

    /// Sends `basic.cancel` for a consumer, if the client supports it.
    // rabbitmq: capability consumer_cancel_notify.
    pub(crate) fn consumer_cancelled(&self, tag: &ConsumerTag) {
        if let Some(held) = &mut *self.deferred_cancels.lock() {
            held.push(tag.clone());
            return;
        }
        if self.connection.cancel_notify {
            let cancel = Outgoing::CancelConsumer {
                consumer_tag: tag.as_str(),
            };
            self.connection.options.outbox.push(self.number, &[cancel]);
        }
    }

    /// Removes the deliveries that acks, nacks or rejects name, stopping at the first invalid tag.
    /// `keep` may record them as still outstanding.
    pub(crate) fn take_settled(
        &self,
        mut tags: impl Iterator<Item = (u64, bool)>,
        keep: impl FnOnce(&mut ChannelDeliveries, &[Unsettled<QueueId>]),
        out: &mut SettledTags<QueueId>,
    ) -> Result<(), Refusal> {
        let mut deliveries = self.deliveries.lock();
        let taken =
            tags.try_for_each(|(tag, multiple)| deliveries.unacked.settle(tag, multiple, out));
        keep(&mut deliveries, out.items());
        deliveries.update_quotas();
        taken
    }

    /// Adds the counters of the closed channel to those of the node.
    pub(crate) fn record_close(&self, stats: &Stats) {
        self.publish_closed(stats);
        self.record_publishes(stats);
        let session = &self.connection;
        let index = &stats.connection_index;
        index.add_channels(session.id, session.options.peer, -1);
        stats.traffic.channel_closed(ClosedChannel {
            vhost: &session.options.vhost,
            is_vhost_deleted: &session.is_vhost_deleted,
            is_internal: session.is_internal(),
            counts: self.traffic_counts(),
            sizes: self.traffic.sizes.counts(),
            sent: self.publish_stats(),
        });
    }
}
