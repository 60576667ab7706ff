//! A channel as the queues see it: who deliveries are handed to, and whose publishes are
//! confirmed.
//!
//! Locks here are taken while a queue is locked (queue, then holder, then outbox), never the
//! other way round.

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

/// Room for settled deliveries that a channel keeps between turns.
const LEAVING_KEPT: usize = 64;

pub(crate) struct Holder {
    pub(crate) id: HolderId,
    pub(crate) number: u16,
    pub(crate) session: Arc<SessionShared>,
    /// What the channel's own task counts and sets.
    pub(crate) traffic: ChannelTraffic,
    pub(crate) facts: ChannelFacts,
    pub(crate) deliveries: Mutex<Deliveries>,
    confirms: Mutex<ConfirmState>,
    held_cancels: Mutex<Option<Vec<ConsumerTag>>>,
    /// What makes its publisher wait.
    pub(crate) flow: Mutex<HolderFlow>,
    /// Its messages that wait on disk.
    pub(crate) spill: Mutex<SpillFile>,
}

/// Deliveries out on the channel. Tags are given and frames pushed under one lock, so that tags
/// leave in their order.
pub(crate) struct Deliveries {
    pub(crate) unacked: Unacked<QueueId>,
    /// Settled by the client in this turn, and their queues have not heard of it yet. Only in a cluster, where
    /// the next leader of a queue must not take them for lost.
    pub(crate) leaving: Vec<Unsettled<QueueId>>,
    /// The same for what is settled in a transaction, until that ends.
    pub(crate) uncommitted: Vec<Unsettled<QueueId>>,
    /// Queues that deliver here or did; they are told when the channel ends.
    pub(crate) queues: Touched,
    pub(crate) open: bool,
    pub(crate) taken: Taken,
    /// Its part in what its user and vhost have in hand, where somebody limits that.
    pub(crate) share: Share,
}

impl Deliveries {
    /// What no queue may give to anybody else.
    pub(crate) fn in_hand(&self) -> impl Iterator<Item = &Unsettled<QueueId>> {
        self.unacked
            .iter()
            .chain(&self.leaving)
            .chain(&self.uncommitted)
    }

    /// What a transaction has settled is about to be told to its queues.
    pub(crate) fn commit(&mut self) {
        self.leaving.extend(std::mem::take(&mut self.uncommitted));
    }

    /// The queues have heard of all that was settled.
    pub(crate) fn left(&mut self) {
        self.leaving.clear();
        self.leaving.shrink_to(LEAVING_KEPT);
    }

    /// Counts a message that was got.
    pub(crate) fn got(&mut self, queue: QueueId, no_ack: bool, redelivered: bool) {
        let mut traffic = QueueTraffic::default();
        traffic.got(no_ack, redelivered);
        self.taken.add(queue, traffic);
    }

    /// Remembers that this queue may hold something for the channel.
    pub(crate) fn touch(&mut self, queue: QueueId, exists: impl Fn(QueueId) -> bool) {
        self.queues.add(queue, exists);
    }
}

struct ConfirmState {
    confirms: Confirms,
    runs: Vec<ConfirmRun>,
    /// The channel has ended. Its number may be in use again, by a publisher that would take a late ack
    /// for one of its own.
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

    /// Numbers a publish that waits for this many verdicts; none settles it at once.
    pub(crate) fn number_publish(&self, verdicts: u32) -> u64 {
        self.confirms.lock().confirms.publish(verdicts)
    }

    /// Numbers so many publishes that wait for one verdict each; answers the first number.
    pub(crate) fn number_run(&self, count: u32) -> u64 {
        self.confirms.lock().confirms.publish_run(count.into(), 1)
    }

    /// What passed through the channel.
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

    /// What the channel sent, by exchange.
    pub(crate) fn sent(&self) -> Vec<SentView> {
        let (_, unconfirmed) = self.to_confirm();
        self.traffic.sent.lock().views(unconfirmed)
    }

    /// Publishes that are to be confirmed, and those among them that are not, or were refused.
    fn to_confirm(&self) -> (u64, u64) {
        let state = self.confirms.lock();
        let confirms = &state.confirms;
        (confirms.published(), confirms.open() + confirms.refused())
    }

    /// Publishes that wait for a confirm.
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.confirms.lock().confirms.open()
    }

    /// The verdict of one journal entry or queue on a run of publishes.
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
        // Pushed under the lock: two threads confirming one channel must not swap their frames.
        self.session.options.outbox.push(self.number, &out);
    }

    /// Nobody hears of the publishes that are still open.
    pub(crate) fn end_confirms(&self) {
        self.confirms.lock().ended = true;
    }

    /// Until [`Holder::release_cancels`], cancels wait: the answer to the channel's own call goes
    /// first.
    pub(crate) fn hold_cancels(&self) {
        self.held_cancels.lock().get_or_insert_default();
    }

    /// Sends the cancels that were held.
    pub(crate) fn release_cancels(&self) {
        let held = self.held_cancels.lock().take();
        for tag in held.into_iter().flatten() {
            self.consumer_cancelled(&tag);
        }
    }

    /// These deliveries were late, and their queue has them back.
    pub(crate) fn withdraw(&self, queue: QueueId, entries: &[EntryId]) {
        let mut deliveries = self.deliveries.lock();
        deliveries.unacked.withdraw(queue, entries);
        deliveries.tell();
    }

    /// The client learns that a consumer is gone, if it wants to.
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

    /// Takes the deliveries that acks, nacks or rejects name, up to the first that fails. `keep` may note them as still in hand.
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

    /// Adds the counts of the channel, which has ended, to those of the node.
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
