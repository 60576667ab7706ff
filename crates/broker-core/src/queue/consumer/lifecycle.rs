//! Adding, pausing, resuming and cancelling consumers, and detaching channels.

use super::ack_latency::AckLatency;
use super::slots::{ConsumerSlot, NO_LIMIT, SlotRole};
use super::{Consumer, ConsumerState, ConsumerView, Pause};
use crate::queue::effect::{Effects, QueueError};
use crate::queue::entry::{ChannelId, ConsumerId};
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::table::TablePosition;
use crate::queue::unacked::UnackedList;
use crate::queue::{ABSENT, CONSUMERS_PER_QUEUE_MAX, QUORUM_UNLIMITED_PREFETCH};
use crate::settings::QueueKind;
use crate::settlement::{Requeue, ReturnCause, Settlement};
use crate::time::Timestamp;

impl<C: ContentHandle> QueueMachine<C> {
    /// Adds a consumer. Does not deliver anything.
    // rabbitmq: basic.consume
    pub fn add_consumer(
        &mut self,
        now: Timestamp,
        consumer: Consumer,
        out: &mut Effects<C>,
    ) -> Result<(), QueueError> {
        self.check_consumer(&consumer)?;
        let left = self.reusable_slot(&consumer);
        let lease = self.new_slot(consumer);
        let at = match left {
            Some(at) => self.slots.reuse(at, lease),
            None => self.slots.add(lease),
        };
        self.had_consumers = true;
        self.last_used = self.last_used.max(now);
        if self.rules.single_active {
            self.add_candidate(at);
            self.elect(out);
        } else {
            self.round_robin.join(at, &mut self.slots);
        }
        Ok(())
    }

    /// Finds the slot of a cancelled consumer with the same channel and tag. In a quorum queue, its
    /// unacked deliveries count as the new consumer's.
    // rabbitmq: quorum, a consumer is identified by its channel's process and its tag
    fn reusable_slot(&self, consumer: &Consumer) -> Option<u32> {
        if self.rules.kind == QueueKind::Classic || consumer.no_ack {
            return None;
        }
        self.slots.find_without_consumer(consumer.channel, |lease| {
            let had_tag = lease
                .identity
                .as_ref()
                .is_some_and(|(_, tag)| *tag == consumer.tag);
            had_tag && matches!(lease.role, SlotRole::Cancelled { by_timeout: false })
        })
    }

    fn check_consumer(&self, consumer: &Consumer) -> Result<(), QueueError> {
        if self.slots.len() >= CONSUMERS_PER_QUEUE_MAX {
            return Err(QueueError::TooManyConsumers);
        }
        if self.slots.find(consumer.id).is_some() {
            return Err(QueueError::ConsumerExists);
        }
        if self.rules.kind == QueueKind::Quorum {
            return Ok(());
        }
        let alone = self.slots.consumer_count() == 0;
        let wants_alone = consumer.exclusive && (!alone || self.rules.single_active);
        if wants_alone || self.has_exclusive_consumer() {
            return Err(QueueError::ExclusiveUse);
        }
        Ok(())
    }

    fn has_exclusive_consumer(&self) -> bool {
        // An exclusive consumer is always the only one, so scan only in that case.
        self.slots.consumer_count() == 1
            && self
                .slots
                .iter()
                .any(|(_, lease)| lease.consumer().is_some_and(|c| c.exclusive))
    }

    /// Returns the most unacked deliveries of a consumer with this prefetch. `u64::MAX` means no limit.
    pub fn effective_prefetch(&self, prefetch: u16) -> u64 {
        let own = match (prefetch, self.rules.kind) {
            (0, QueueKind::Classic) => NO_LIMIT,
            (0, QueueKind::Quorum | QueueKind::Stream) => u64::from(QUORUM_UNLIMITED_PREFETCH),
            (prefetch, _) => u64::from(prefetch),
        };
        own.min(self.rules.max_prefetch.map_or(NO_LIMIT, u64::from))
    }

    /// Returns the credit of a consumer's slot. Deliveries without acks use none.
    pub(in crate::queue) fn credit_of(&self, consumer: &Consumer) -> u64 {
        if consumer.no_ack {
            NO_LIMIT
        } else {
            self.effective_prefetch(consumer.prefetch)
        }
    }

    fn new_slot(&mut self, consumer: Consumer) -> ConsumerSlot {
        let credit = self.credit_of(&consumer);
        let inactive = if self.rules.single_active {
            Pause::INACTIVE
        } else {
            Pause::NONE
        };
        let joined = self.slots.next_seq();
        ConsumerSlot {
            channel: consumer.channel,
            unacked: UnackedList::EMPTY,
            credit,
            byte_credit: self.byte_credit(),
            timeout_ms: self.rules.timeout_of(consumer.timeout_ms),
            is_reservation: false,
            consumer_seq: joined,
            slot_seq: joined,
            priority: consumer.priority,
            paused: consumer.paused.external() | inactive | self.rules.pause(),
            consumer: Some(consumer.id),
            identity: Some((consumer.id, consumer.tag.clone())),
            no_ack: consumer.no_ack,
            ring_links: None,
            is_held_back: false,
            ack_latency: AckLatency::default(),
            connection: consumer.channel.0,
            exempt_until: Timestamp::default(),
            unsent: Vec::new(),
            role: SlotRole::Consumer(Box::new(consumer)),
        }
    }

    /// Keeps each delivery of a consumer without acks unacked, and without a timeout, until it is settled
    /// with [`Settlement::AutoAck`]. That consumer is on another node, which may never get it.
    pub fn require_receipts(&mut self, consumer: ConsumerId) {
        if let Some(at) = self.slots.find(consumer)
            && let slot = self.slots.get_mut(at)
            && std::mem::take(&mut slot.no_ack)
        {
            (slot.is_reservation, slot.timeout_ms) = (true, NO_LIMIT);
        }
    }

    /// Says which consumers share a connection, and so may share a crash: those with the same number.
    /// It must differ from the ids of other connections' channels.
    pub fn set_connection(&mut self, consumer: ConsumerId, connection: u64) {
        if let Some(at) = self.slots.find(consumer) {
            self.slots.get_mut(at).connection = connection;
        }
    }

    /// Returns whether the client of a consumer sends no acks.
    pub fn sends_no_acks(&self, consumer: ConsumerId) -> bool {
        let slot = self.slots.find(consumer).map(|at| self.slots.get(at));
        slot.and_then(ConsumerSlot::consumer)
            .is_some_and(|own| own.no_ack)
    }

    /// Stops deliveries to the consumer until these reasons are cleared with [`Self::resume`].
    pub fn pause(&mut self, consumer: ConsumerId, why: Pause) {
        if let Some(at) = self.slots.find(consumer) {
            self.slots.get_mut(at).paused |= why.external();
        }
    }

    /// Returns the tag of a consumer.
    pub fn tag_of(&self, consumer: ConsumerId) -> Option<&crate::ConsumerTag> {
        Some(&self.slots.get(self.slots.find(consumer)?).consumer()?.tag)
    }

    /// Returns the channel of a consumer.
    pub fn channel_of(&self, consumer: ConsumerId) -> Option<ChannelId> {
        Some(self.slots.get(self.slots.find(consumer)?).channel)
    }

    /// Returns the consumers of a channel.
    pub fn consumers_of(&self, channel: ChannelId) -> impl Iterator<Item = ConsumerId> {
        let leases = self.slots.of_channel(channel).into_iter();
        leases.filter_map(|at| self.slots.get(at).consumer)
    }

    /// Stops all deliveries to a channel that is about to be detached, so that it does not get
    /// messages that other channels requeue in the meantime.
    pub fn stop_deliveries(&mut self, channel: ChannelId) {
        for at in self.slots.of_channel(channel) {
            self.note_unsent(at);
            self.slots.get_mut(at).paused |= Pause::TIMED_OUT;
        }
    }

    /// Clears pause reasons. Returns whether the consumer can now receive, in which case the caller
    /// should dispatch.
    pub fn resume(&mut self, consumer: ConsumerId, why: Pause) -> bool {
        let Some(at) = self.slots.find(consumer) else {
            return false;
        };
        let lease = self.slots.get_mut(at);
        lease.paused = lease.paused.without(why.external());
        self.round_robin.join(at, &mut self.slots);
        self.slots.get(at).is_in_ring()
    }

    fn byte_credit(&self) -> u64 {
        match self.byte_credit {
            u32::MAX => NO_LIMIT,
            bytes => bytes.into(),
        }
    }

    /// Limits the bytes of unacked deliveries per consumer; `None` removes the limit. The delivery
    /// that reaches the limit may exceed it. Returns whether the limit grew, in which case the
    /// caller should dispatch.
    pub fn set_byte_credit(&mut self, bytes: Option<u64>) -> bool {
        let earlier = self.byte_credit();
        self.byte_credit = bytes.map_or(u32::MAX, |own| {
            u32::try_from(own).unwrap_or(u32::MAX).min(u32::MAX - 1)
        });
        let bytes = self.byte_credit();
        let grows = bytes > earlier;
        for lease in self
            .slots
            .iter_mut()
            .filter(|lease| lease.consumer.is_some())
        {
            lease.byte_credit = bytes;
        }
        if grows {
            let all: Vec<u32> = self.slots.iter().map(|(at, _)| at).collect();
            for at in all {
                self.round_robin.join(at, &mut self.slots);
            }
        }
        grows
    }

    /// Cancels a consumer (`basic.cancel`). Its unacked deliveries stay with its channel. Returns
    /// whether the consumer existed.
    // amqp 1.8.3.5
    pub fn remove_consumer(
        &mut self,
        now: Timestamp,
        consumer: ConsumerId,
        out: &mut Effects<C>,
    ) -> bool {
        let Some(at) = self.slots.find(consumer) else {
            return false;
        };
        self.cancel_consumer(at, false);
        self.slots.remove_if_idle(at);
        self.last_used = self.last_used.max(now);
        if self.rules.single_active {
            self.elect(out);
        }
        true
    }

    /// Removes the consumer from its slot. The slot remains while it has unacked deliveries.
    pub(in crate::queue) fn cancel_consumer(&mut self, at: u32, by_timeout: bool) {
        if !by_timeout {
            self.note_unsent(at);
        }
        self.round_robin.leave(at, &mut self.slots);
        self.remove_candidate(at);
        self.end_waits();
        self.slots.cancel(at, by_timeout);
    }

    /// Handles a closed channel: cancels its consumers and requeues its unacked deliveries,
    /// consumer by consumer, in delivery order.
    // rabbitmq: quorum, channel closed
    pub fn detach(
        &mut self,
        now: Timestamp,
        channel: ChannelId,
        requeue: Requeue,
        out: &mut Effects<C>,
    ) {
        self.end_all_superseded(|holder| holder == channel);
        self.end_scheduled_reservations(channel);
        let leases = self.slots.of_channel(channel);
        if leases.is_empty() {
            return;
        }
        let (cause, mut timed_out) = (requeue.cause, Vec::new());
        for at in &leases {
            match self.slots.get(*at).role {
                SlotRole::Consumer(_) => self.last_used = self.last_used.max(now),
                SlotRole::Cancelled { by_timeout: true } => timed_out.push(*at),
                _ => {}
            }
            self.cancel_consumer(*at, false);
        }
        let mut requeues = Vec::new();
        for at in leases {
            // A client that a timeout has cancelled closes for that reason.
            let is_for_timeout = cause == ReturnCause::Timeout || timed_out.contains(&at);
            requeues.extend(self.unacked_positions(at).into_iter().map(|place| {
                let is_exempt = is_for_timeout && self.is_exempt_from_timeout(place);
                (place, cause.excused_if(requeue.is_excused || is_exempt))
            }));
        }
        self.keep_rejects(channel, out);
        // A node's crash makes no suspects.
        if channel == ABSENT || cause == ReturnCause::NodeDown {
            for requeue in requeues {
                self.requeue(now, requeue, out);
            }
        } else {
            self.requeue_ended(now, &requeues, out);
        }
        self.isolate_suspects(now);
        for at in self.slots.of_channel(channel) {
            self.slots.remove_if_idle(at);
        }
        self.after_settle(now, Settlement::Requeue(requeue), out);
    }

    pub(in crate::queue) fn unacked_positions(&self, at: u32) -> Vec<TablePosition> {
        let mut hold = self.slots.get(at).unacked.first();
        let mut places = Vec::with_capacity(self.slots.get(at).unacked.len() as usize);
        while let Some(current) = hold {
            places.push(self.unacked_slab.get(current).position);
            hold = self.unacked_slab.next(current);
        }
        places
    }

    /// Returns the consumers, for listings. They are not ordered by age.
    pub fn consumers(&self) -> impl Iterator<Item = ConsumerView<'_>> {
        self.slots.iter().filter_map(|(at, lease)| {
            let state = match (self.rules.single_active, self.active == Some(at)) {
                _ if lease.is_timed_out() => ConsumerState::TimedOut,
                (false, _) => ConsumerState::Up,
                (true, true) => ConsumerState::SingleActive,
                (true, false) => ConsumerState::Waiting,
            };
            let oldest = lease.unacked.first();
            let consumer = lease.consumer()?;
            Some(ConsumerView {
                consumer,
                effective_prefetch: u16::try_from(lease.credit).unwrap_or(0),
                is_at_byte_limit: !lease.has_credit() && !lease.is_at_prefetch(),
                state,
                paused: lease.paused.external(),
                unacked: lease.unacked.len(),
                oldest_unacked: oldest.map(|hold| self.unacked_slab.get(hold).since),
                ack_latency: lease.ack_latency.mean(),
                acked_since: lease.ack_latency.acked_since(),
            })
        })
    }
}
