//! Keeps the acks of a connection behind its parked publishes without confirms.
//!
//! A worker publishes a result and then acks its job. If the result is parked, the ack must wait:
//! otherwise the job is gone when the result is lost. Each such publish therefore holds an
//! [`AckBarrier`]. A channel *defers* the acks and discards that follow one, and its queues go on
//! counting those deliveries as unacknowledged (`session::channel::deferred_acks`).
//!
//! - When the publishes enter their queues, or are stored for the default dead-letter queue, the
//!   deferred acks take effect.
//! - When one is dropped, they become requeues.
//! - A barrier covers only the deliveries that came before it, because a later one cannot have
//!   caused the publish. The default dead-letter queue keeps the publish in that case. Where that
//!   queue is off, a barrier covers all deliveries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use broker_core::channel::Unsettled;
use broker_core::metadata::QueueId;
use broker_core::queue::Settlement;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::connection_state::ConnectionState;
use super::signals::{Signal, Signals};

/// The barriers of one connection. They are numbered from 1, in the order of their publishes.
#[derive(Default)]
pub(crate) struct AckBarriers {
    /// Whether the connection has ever had a barrier. If not, an ack costs only this load.
    is_used: AtomicBool,
    /// No other lock is taken under this one, except that of the signals.
    state: Mutex<BarrierState>,
    /// Notified with each signal, for the channels that are closing and so get none.
    pub(crate) lifted: Notify,
}

#[derive(Default)]
struct BarrierState {
    latest: u64,
    /// The latest barrier that covers later deliveries too.
    latest_for_all: u64,
    standing: BTreeSet<u64>,
    /// The channels with deferred acks, by number, each with the first barrier that it waits for.
    waiting: BTreeMap<u16, u64>,
}

impl BarrierState {
    /// Returns the highest number up to which all barriers are lifted.
    fn lifted_up_to(&self) -> u64 {
        self.standing.first().map_or(self.latest, |first| first - 1)
    }
}

impl AckBarriers {
    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Returns the highest number up to which all barriers are lifted.
    pub(crate) fn lifted_up_to(&self) -> u64 {
        self.state.lock().lifted_up_to()
    }

    /// Returns the latest barrier, if the acks of all deliveries must wait.
    pub(crate) fn covering_all(&self) -> Option<u64> {
        let state = self.state.lock();
        (state.latest_for_all > state.lifted_up_to()).then_some(state.latest)
    }

    /// Has a channel signalled when all barriers up to this one are lifted. Returns false, and does
    /// nothing, if they are lifted already.
    pub(crate) fn wait_for(&self, channel: u16, barrier: u64) -> bool {
        let mut state = self.state.lock();
        let must_wait = barrier > state.lifted_up_to();
        if must_wait {
            state.waiting.insert(channel, barrier);
        }
        must_wait
    }

    /// Signals all channels with deferred acks, so that they check which of those may pass.
    pub(crate) fn wake_all(&self, signals: &Signals) {
        self.wake_up_to(&mut self.state.lock(), u64::MAX, signals);
    }

    fn wake_up_to(&self, state: &mut BarrierState, barrier: u64, signals: &Signals) {
        let due = state.waiting.extract_if(.., |_, first| *first <= barrier);
        for (channel, _) in due {
            signals.send(Signal::Resume { channel });
            self.lifted.notify_waiters();
        }
    }
}

/// Defers the later acks of a connection until it is dropped.
pub(crate) struct AckBarrier {
    connection: Arc<ConnectionState>,
    number: u64,
}

impl AckBarrier {
    /// Raises a barrier for a publish that is being parked, or held by a conversion. Only the connection's
    /// task calls this. `is_kept` says whether the default dead-letter queue would keep the publish.
    pub(crate) fn raise(connection: &Arc<ConnectionState>, is_kept: bool) -> Self {
        let barriers = &connection.ack_barriers;
        barriers.is_used.store(true, Ordering::Relaxed);
        let mut state = barriers.state.lock();
        state.latest += 1;
        let number = state.latest;
        state.standing.insert(number);
        if !is_kept {
            state.latest_for_all = number;
        }
        drop(state);
        for channel in connection.consuming_channels() {
            let mut deliveries = channel.deliveries.lock();
            if !deliveries.unacked.is_empty() {
                let last_tag = deliveries.unacked.last_tag().0;
                let deferred = deliveries.deferred.get_or_insert_default();
                deferred.cover(number, last_tag);
            }
        }
        Self {
            connection: connection.clone(),
            number,
        }
    }

    /// Lifts the barrier because its publish is dropped. The deliveries that it covers are requeued
    /// when they are acknowledged.
    pub(crate) fn fail(self) {
        for channel in self.connection.consuming_channels() {
            if let Some(deferred) = &mut channel.deliveries.lock().deferred
                && deferred.barrier >= self.number
            {
                deferred.void_up_to_tag = deferred.covered_up_to_tag;
            }
        }
    }
}

impl Drop for AckBarrier {
    fn drop(&mut self) {
        let barriers = &self.connection.ack_barriers;
        let mut state = barriers.state.lock();
        state.standing.remove(&self.number);
        let lifted = state.lifted_up_to();
        barriers.wake_up_to(&mut state, lifted, &self.connection.signals);
    }
}

/// The deferred acks and discards of one channel.
#[derive(Default)]
pub(crate) struct DeferredAcks {
    /// The latest barrier that covers deliveries of the channel, and the last of their tags.
    barrier: u64,
    covered_up_to_tag: u64,
    /// The acks up to this tag become requeues.
    void_up_to_tag: u64,
    /// In the order of their barriers. No list is empty.
    by_queue: BTreeMap<QueueId, VecDeque<DeferredAck>>,
}

struct DeferredAck {
    delivery: Unsettled<QueueId>,
    how: Settlement,
    barrier: u64,
}

impl DeferredAcks {
    /// Puts the deliveries up to this tag behind a barrier.
    pub(crate) fn cover(&mut self, barrier: u64, up_to_tag: u64) {
        (self.barrier, self.covered_up_to_tag) = (barrier, up_to_tag);
    }

    /// Defers an ack if a barrier covers its delivery, or did so and has failed. Returns whether it
    /// did.
    pub(crate) fn defer(&mut self, delivery: Unsettled<QueueId>, how: Settlement) -> bool {
        let is_covered = delivery.tag.0 <= self.covered_up_to_tag;
        if is_covered {
            let acks = self.by_queue.entry(delivery.queue).or_default();
            acks.push_back(DeferredAck {
                delivery,
                how,
                barrier: self.barrier,
            });
        }
        is_covered
    }

    /// Takes the acks whose barriers are lifted, and all of the queues in `passing`. The settlement
    /// is `None` for those that must become requeues.
    pub(crate) fn take_due(
        &mut self,
        lifted_up_to: u64,
        passing: &[QueueId],
    ) -> Vec<(Unsettled<QueueId>, Option<Settlement>)> {
        let mut due = Vec::new();
        self.by_queue.retain(|queue, acks| {
            let passes = passing.contains(queue);
            while let Some(ack) = acks.pop_front_if(|ack| passes || ack.barrier <= lifted_up_to) {
                let is_valid = ack.delivery.tag.0 > self.void_up_to_tag;
                due.push((ack.delivery, is_valid.then_some(ack.how)));
            }
            !acks.is_empty()
        });
        due
    }

    /// Returns the first barrier that an ack waits for, or `None` if none is deferred.
    pub(crate) fn first_barrier(&self) -> Option<u64> {
        let firsts = self.by_queue.values().filter_map(VecDeque::front);
        firsts.map(|ack| ack.barrier).min()
    }

    pub(crate) fn queues(&self) -> Vec<QueueId> {
        self.by_queue.keys().copied().collect()
    }

    pub(crate) fn deliveries(&self) -> impl Iterator<Item = &Unsettled<QueueId>> {
        self.by_queue.values().flatten().map(|ack| &ack.delivery)
    }
}

#[cfg(test)]
mod tests {
    use broker_core::channel::DeliveryTag;
    use broker_core::queue::EntryId;

    use super::*;

    fn ack(acks: &mut DeferredAcks, queue: u64, tag: u64) -> bool {
        let delivery = Unsettled {
            tag: DeliveryTag(tag),
            queue: QueueId(queue),
            entry: EntryId(tag),
            consumer: None,
        };
        acks.defer(delivery, Settlement::Ack)
    }

    fn due(acks: &mut DeferredAcks, lifted_up_to: u64, passing: &[QueueId]) -> Vec<(u64, bool)> {
        let due = acks.take_due(lifted_up_to, passing).into_iter();
        Vec::from_iter(due.map(|(delivery, how)| (delivery.tag.0, how.is_some())))
    }

    #[test]
    fn an_ack_waits_for_the_publishes_before_it_and_not_for_later_ones() {
        let mut acks = DeferredAcks::default();
        acks.cover(1, 2);
        assert!(ack(&mut acks, 7, 1));
        assert!(!ack(&mut acks, 7, 3), "it was delivered after the publish");
        acks.cover(2, 3);
        assert!(ack(&mut acks, 7, 2));
        assert_eq!(due(&mut acks, 0, &[]), []);
        assert_eq!(due(&mut acks, 1, &[]), [(1, true)]);
        assert_eq!(acks.first_barrier(), Some(2));
        assert_eq!(due(&mut acks, 2, &[]), [(2, true)]);
        assert_eq!(acks.first_barrier(), None);
    }

    #[test]
    fn the_acks_of_a_passing_queue_overtake_the_others() {
        let mut acks = DeferredAcks::default();
        acks.cover(1, 2);
        assert!(ack(&mut acks, 7, 1) && ack(&mut acks, 8, 2));
        assert_eq!(due(&mut acks, 0, &[QueueId(8)]), [(2, true)]);
        assert_eq!(acks.queues(), [QueueId(7)]);
    }
}
