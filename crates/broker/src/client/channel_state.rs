//! The state of a channel that queues share: its unacked deliveries and its publisher confirms.
//!
//! The locks here may be taken while a queue is locked, but never the other way round. The order is
//! queue, channel, outbox.

use std::ops::RangeInclusive;
use std::sync::Arc;

use broker_core::channel::{Confirm, ConfirmRun, Confirms, Resolved, Unacked, Unsettled, Verdict};
use broker_core::flow::{ChannelHold, HoldBounds};
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, HolderId};
use broker_core::{ConsumerTag, Refusal};
use parking_lot::Mutex;

use super::channel_block::HolderFlow;
use super::connection_state::SessionShared;
use super::outbox::Outgoing;
use super::spill::SpillFile;
use super::unacked_quota::Share;
use super::used_queues::Touched;
use crate::stats::Stats;
use crate::stats::channel::{SentView, Taken};
use crate::stats::traffic::{
    ChannelFacts, ChannelTraffic, ClosedChannel, QueueTraffic, TrafficCounts,
};

/// The capacity of `ChannelDeliveries::settling` that is kept between turns.
const LEAVING_KEPT: usize = 64;

pub(crate) struct Holder {
    pub(crate) id: HolderId,
    pub(crate) number: u16,
    pub(crate) session: Arc<SessionShared>,
    /// The counters that the channel's own task updates.
    pub(crate) traffic: ChannelTraffic,
    pub(crate) facts: ChannelFacts,
    pub(crate) deliveries: Mutex<Deliveries>,
    confirms: Mutex<ConfirmState>,
    held_cancels: Mutex<Option<Vec<ConsumerTag>>>,
    /// The queues that hold the channel, and what it has parked.
    pub(crate) flow: Mutex<HolderFlow>,
    /// The channel's parked messages on disk.
    pub(crate) spill: Mutex<SpillFile>,
}

/// The outstanding deliveries of a channel. Tags are assigned and frames are pushed under the same
/// lock, so the tags reach the client in order.
pub(crate) struct Deliveries {
    pub(crate) unacked: Unacked<QueueId>,
    /// Deliveries that the client settled in this turn, but whose queues have not been notified
    /// yet. Used only in a cluster, where a queue's next leader must not treat them as lost.
    pub(crate) leaving: Vec<Unsettled<QueueId>>,
    /// Like `settling`, for deliveries that are settled in a transaction that is still open.
    pub(crate) uncommitted: Vec<Unsettled<QueueId>>,
    /// The queues that have delivered on this channel. They are notified when it closes.
    pub(crate) queues: Touched,
    pub(crate) open: bool,
    pub(crate) taken: Taken,
    /// The channel's share of the unacked quotas of its user and vhost, if they have any.
    pub(crate) share: Share,
}

impl Deliveries {
    /// Returns the deliveries that their queues must not give to another consumer.
    pub(crate) fn in_hand(&self) -> impl Iterator<Item = &Unsettled<QueueId>> {
        self.unacked
            .iter()
            .chain(&self.leaving)
            .chain(&self.uncommitted)
    }

    /// Moves a transaction's settlements to `settling`, just before their queues are notified.
    pub(crate) fn commit(&mut self) {
        self.leaving.extend(std::mem::take(&mut self.uncommitted));
    }

    /// Records that the queues have been notified of all settlements.
    pub(crate) fn left(&mut self) {
        self.leaving.clear();
        self.leaving.shrink_to(LEAVING_KEPT);
    }

    /// Counts a message that was fetched with `basic.get`.
    pub(crate) fn got(&mut self, queue: QueueId, no_ack: bool, redelivered: bool) {
        let mut traffic = QueueTraffic::default();
        traffic.got(no_ack, redelivered);
        self.taken.add(queue, traffic);
    }

    /// Records that this queue may have consumers or unacked deliveries of the channel.
    pub(crate) fn touch(&mut self, queue: QueueId, exists: impl Fn(QueueId) -> bool) {
        self.queues.add(queue, exists);
    }
}

struct ConfirmState {
    confirms: Confirms,
    runs: Vec<ConfirmRun>,
    /// Whether the channel is closed. A new channel may have reused its number, and its publisher
    /// would mistake a late ack for its own.
    ended: bool,
}

impl Holder {
    pub(crate) fn new(
        id: HolderId,
        number: u16,
        session: Arc<SessionShared>,
        bounds: HoldBounds,
    ) -> Self {
        let hold = ChannelHold::new(bounds, session.flow.client.obeys_flow);
        Self {
            id,
            number,
            session,
            traffic: ChannelTraffic::default(),
            facts: ChannelFacts::default(),
            deliveries: Mutex::new(Deliveries {
                unacked: Unacked::new(),
                leaving: Vec::new(),
                uncommitted: Vec::new(),
                queues: Touched::default(),
                open: true,
                taken: Taken::default(),
                share: Share::default(),
            }),
            confirms: Mutex::new(ConfirmState {
                confirms: Confirms::new(),
                runs: Vec::new(),
                ended: false,
            }),
            held_cancels: Mutex::default(),
            flow: Mutex::new(HolderFlow::new(hold)),
            spill: Mutex::default(),
        }
    }

    /// Assigns the next sequence number to a publish that awaits this many outcomes. With zero, the
    /// publish is complete at once.
    pub(crate) fn number_publish(&self, verdicts: u32) -> u64 {
        self.confirms.lock().confirms.publish(verdicts)
    }

    /// Assigns sequence numbers to `count` publishes that await one outcome each. Returns the first
    /// number.
    pub(crate) fn number_run(&self, count: u32) -> u64 {
        self.confirms.lock().confirms.publish_run(count.into(), 1)
    }

    /// Returns the channel's message counters.
    pub(crate) fn traffic_counts(&self) -> TrafficCounts {
        let taken = self.deliveries.lock().taken.total();
        let (to_confirm, unconfirmed) = self.to_confirm();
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
    pub(crate) fn sent(&self) -> Vec<SentView> {
        let (_, unconfirmed) = self.to_confirm();
        self.traffic.sent.lock().views(unconfirmed)
    }

    /// Returns the number of publishes in confirm mode, and how many of them are pending or were
    /// nacked.
    fn to_confirm(&self) -> (u64, u64) {
        let state = self.confirms.lock();
        let confirms = &state.confirms;
        (confirms.published(), confirms.open() + confirms.refused())
    }

    /// Returns the number of publishes that wait for a confirm.
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.confirms.lock().confirms.open()
    }

    /// Records the outcome that one log entry or queue reports for a range of publishes.
    pub(crate) fn confirmed(&self, numbers: RangeInclusive<u64>, verdict: Verdict) {
        self.confirms
            .lock()
            .confirms
            .settled_range(numbers, verdict);
    }

    /// Sends the acks and nacks that are due.
    pub(crate) fn send_confirms(&self) {
        let mut state = self.confirms.lock();
        let ConfirmState {
            confirms,
            runs,
            ended,
        } = &mut *state;
        runs.clear();
        confirms.take(runs);
        if runs.is_empty() || *ended {
            return;
        }
        let out: smallvec::SmallVec<[Outgoing<'_>; 4]> = runs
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
        self.session.options.outbox.push(self.number, &out);
    }

    /// Stops sending confirms, including those of the publishes that are still pending.
    pub(crate) fn end_confirms(&self) {
        self.confirms.lock().ended = true;
    }

    /// Defers `basic.cancel` notifications until [`ChannelState::send_deferred_cancels`], so that
    /// the reply to the channel's own request is sent first.
    pub(crate) fn hold_cancels(&self) {
        self.held_cancels.lock().get_or_insert_default();
    }

    /// Sends the cancel notifications that were deferred.
    pub(crate) fn release_cancels(&self) {
        let held = self.held_cancels.lock().take();
        for tag in held.into_iter().flatten() {
            self.consumer_cancelled(&tag);
        }
    }

    /// Invalidates the tags of deliveries that have timed out and are back in their queue.
    pub(crate) fn withdraw(&self, queue: QueueId, entries: &[EntryId]) {
        let mut deliveries = self.deliveries.lock();
        deliveries.unacked.withdraw(queue, entries);
        deliveries.tell();
    }

    /// Sends `basic.cancel` for a consumer, if the client supports it.
    // rabbitmq: capability consumer_cancel_notify.
    pub(crate) fn consumer_cancelled(&self, tag: &ConsumerTag) {
        if let Some(held) = &mut *self.held_cancels.lock() {
            held.push(tag.clone());
            return;
        }
        if self.session.cancel_notify {
            let cancel = Outgoing::CancelConsumer {
                consumer_tag: tag.as_str(),
            };
            self.session.options.outbox.push(self.number, &[cancel]);
        }
    }

    /// Removes the deliveries that acks, nacks or rejects name, stopping at the first invalid tag.
    /// `keep` may record them as still outstanding.
    pub(crate) fn take(
        &self,
        mut tags: impl Iterator<Item = (u64, bool)>,
        keep: impl FnOnce(&mut Deliveries, &[Unsettled<QueueId>]),
        out: &mut Resolved<QueueId>,
    ) -> Result<(), Refusal> {
        let mut deliveries = self.deliveries.lock();
        let taken =
            tags.try_for_each(|(tag, multiple)| deliveries.unacked.settle(tag, multiple, out));
        keep(&mut deliveries, out.items());
        deliveries.tell();
        taken
    }

    /// Adds the counters of the closed channel to those of the node.
    pub(crate) fn record_close(&self, stats: &Stats) {
        let session = &self.session;
        stats.traffic.channel_closed(ClosedChannel {
            vhost: &session.options.vhost,
            is_vhost_deleted: &session.is_vhost_deleted,
            is_internal: session.is_internal(),
            counts: self.traffic_counts(),
            sizes: self.traffic.sizes.counts(),
            sent: self.sent(),
        });
    }
}
