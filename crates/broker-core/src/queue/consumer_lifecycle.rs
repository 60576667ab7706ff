//! Adding, pausing, resuming and cancelling consumers, and detaching channels.

use super::consumer::{Consumer, ConsumerState, ConsumerView, Pause};
use super::consumer_slots::{Lease, NO_LIMIT, Role};
use super::effect::{Effects, QueueFault};
use super::entry::{ConsumerId, HolderId};
use super::handle::Handle;
use super::machine::QueueMachine;
use super::table::Place;
use super::unacked::HoldList;
use super::{CONSUMERS_PER_QUEUE_MAX, QUORUM_UNLIMITED_PREFETCH};
use crate::settings::QueueKind;
use crate::settlement::{ReturnCause, Settlement};
use crate::time::Timestamp;

impl<C: Handle> QueueMachine<C> {
    /// Adds a consumer. Does not deliver anything.
    // rabbitmq: basic.consume
    pub fn add_consumer(
        &mut self,
        now: Timestamp,
        consumer: Consumer,
        out: &mut Effects<C>,
    ) -> Result<(), QueueFault> {
        self.check_consumer(&consumer)?;
        let left = self.left_by(&consumer);
        let lease = self.lease_for(consumer);
        let at = match left {
            Some(at) => self.leases.renew(at, lease),
            None => self.leases.add(lease),
        };
        self.had_consumers = true;
        self.last_used = self.last_used.max(now);
        if self.rules.single_active {
            self.nominate(at);
            self.elect(out);
        } else {
            self.rotation.join(at, &mut self.leases);
        }
        Ok(())
    }

    /// Finds the slot of a cancelled consumer with the same channel and tag. In a quorum queue, its
    /// unacked deliveries count as the new consumer's.
    // rabbitmq: quorum, a consumer is identified by its channel's process and its tag
    fn left_by(&self, consumer: &Consumer) -> Option<u32> {
        if self.rules.kind == QueueKind::Classic || consumer.no_ack {
            return None;
        }
        self.leases.find_left(consumer.holder, |lease| {
            let had_tag = lease
                .who
                .as_ref()
                .is_some_and(|(_, tag)| *tag == consumer.tag);
            had_tag && matches!(lease.role, Role::Cancelled { by_timeout: false })
        })
    }

    fn check_consumer(&self, consumer: &Consumer) -> Result<(), QueueFault> {
        if self.leases.len() >= CONSUMERS_PER_QUEUE_MAX {
            return Err(QueueFault::TooManyConsumers);
        }
        if self.leases.find(consumer.id).is_some() {
            return Err(QueueFault::ConsumerExists);
        }
        if self.rules.kind == QueueKind::Quorum {
            return Ok(());
        }
        let alone = self.leases.consumers() == 0;
        let wants_alone = consumer.exclusive && (!alone || self.rules.single_active);
        if wants_alone || self.exclusive_consumer() {
            return Err(QueueFault::ExclusiveUse);
        }
        Ok(())
    }

    fn exclusive_consumer(&self) -> bool {
        // An exclusive consumer is always the only one, so scan only in that case.
        self.leases.consumers() == 1
            && self
                .leases
                .iter()
                .any(|(_, lease)| lease.consumer().is_some_and(|c| c.exclusive))
    }

    /// Returns the maximum number of unacked deliveries that the consumer's prefetch allows.
    pub(super) fn takes_at_once(&self, consumer: &Consumer) -> u64 {
        match (consumer.prefetch, self.rules.kind) {
            (0, QueueKind::Classic) => NO_LIMIT,
            (0, QueueKind::Quorum) => u64::from(QUORUM_UNLIMITED_PREFETCH),
            (prefetch, _) => u64::from(prefetch),
        }
    }

    fn lease_for(&mut self, consumer: Consumer) -> Lease {
        let credit = match consumer.no_ack {
            true => NO_LIMIT,
            false => self.takes_at_once(&consumer),
        };
        let benched = if self.rules.single_active {
            Pause::BENCHED
        } else {
            Pause::NONE
        };
        let joined = self.leases.next_age();
        Lease {
            holder: consumer.holder,
            holds: HoldList::EMPTY,
            credit,
            byte_credit: self.byte_credit,
            timeout_ms: self.rules.timeout_of(consumer.timeout_ms),
            joined,
            begun: joined,
            priority: consumer.priority,
            paused: consumer.paused.given() | benched,
            consumer: Some(consumer.id),
            who: Some((consumer.id, consumer.tag.clone())),
            no_ack: consumer.no_ack,
            neighbours: None,
            role: Role::Consumer(Box::new(consumer)),
        }
    }

    /// Stops deliveries to the consumer until these reasons are cleared with [`Self::resume`].
    pub fn pause(&mut self, consumer: ConsumerId, why: Pause) {
        if let Some(at) = self.leases.find(consumer) {
            self.leases.get_mut(at).paused |= why.given();
        }
    }

    /// Returns the tag of a consumer.
    pub fn tag_of(&self, consumer: ConsumerId) -> Option<&crate::ConsumerTag> {
        Some(&self.leases.get(self.leases.find(consumer)?).consumer()?.tag)
    }

    /// Returns the channel of a consumer.
    pub fn holder_of(&self, consumer: ConsumerId) -> Option<HolderId> {
        Some(self.leases.get(self.leases.find(consumer)?).holder)
    }

    /// Returns the consumers of a channel.
    pub fn consumers_of(&self, holder: HolderId) -> impl Iterator<Item = ConsumerId> {
        let leases = self.leases.of_holder(holder).into_iter();
        leases.filter_map(|at| self.leases.get(at).consumer)
    }

    /// Stops all deliveries to a channel that is about to be detached, so that it does not get
    /// messages that other channels requeue in the meantime.
    pub fn silence(&mut self, holder: HolderId) {
        for at in self.leases.of_holder(holder) {
            self.leases.get_mut(at).paused |= Pause::LATE;
        }
    }

    /// Clears pause reasons. Returns whether the consumer can now receive, in which case the caller
    /// should dispatch.
    pub fn resume(&mut self, consumer: ConsumerId, why: Pause) -> bool {
        let Some(at) = self.leases.find(consumer) else {
            return false;
        };
        let lease = self.leases.get_mut(at);
        lease.paused = lease.paused.without(why.given());
        self.rotation.join(at, &mut self.leases);
        self.leases.get(at).is_queued()
    }

    /// Limits the bytes of unacked deliveries per consumer; `None` removes the limit. The delivery
    /// that reaches the limit may exceed it. Returns whether the limit grew, in which case the
    /// caller should dispatch.
    pub fn set_byte_credit(&mut self, bytes: Option<u64>) -> bool {
        let bytes = bytes.unwrap_or(NO_LIMIT);
        let grows = bytes > self.byte_credit;
        self.byte_credit = bytes;
        for lease in self
            .leases
            .iter_mut()
            .filter(|lease| lease.consumer.is_some())
        {
            lease.byte_credit = bytes;
        }
        if grows {
            let all: Vec<u32> = self.leases.iter().map(|(at, _)| at).collect();
            for at in all {
                self.rotation.join(at, &mut self.leases);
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
        let Some(at) = self.leases.find(consumer) else {
            return false;
        };
        self.end_consumer(at, false);
        self.leases.end_if_idle(at);
        self.last_used = self.last_used.max(now);
        if self.rules.single_active {
            self.elect(out);
        }
        true
    }

    /// Removes the consumer from its slot. The slot remains while it has unacked deliveries.
    pub(super) fn end_consumer(&mut self, at: u32, by_timeout: bool) {
        self.rotation.leave(at, &mut self.leases);
        self.withdraw(at);
        self.leases.cancel(at, by_timeout);
    }

    /// Handles a closed channel: cancels its consumers and requeues its unacked deliveries,
    /// consumer by consumer, in delivery order.
    // rabbitmq: quorum, channel closed
    pub fn detach(
        &mut self,
        now: Timestamp,
        holder: HolderId,
        cause: ReturnCause,
        out: &mut Effects<C>,
    ) {
        let leases = self.leases.of_holder(holder);
        if leases.is_empty() {
            return;
        }
        for at in &leases {
            if self.leases.get(*at).consumer().is_some() {
                self.last_used = self.last_used.max(now);
            }
            self.end_consumer(*at, false);
        }
        for at in leases {
            for place in self.held_places(at) {
                self.give_back(now, place, cause, out);
            }
        }
        for at in self.leases.of_holder(holder) {
            self.leases.end_if_idle(at);
        }
        self.after_settle(now, Settlement::Requeue(cause), out);
    }

    pub(super) fn held_places(&self, at: u32) -> Vec<Place> {
        let mut hold = self.leases.get(at).holds.first();
        let mut places = Vec::with_capacity(self.leases.get(at).holds.len() as usize);
        while let Some(current) = hold {
            places.push(self.holds.get(current).place);
            hold = self.holds.next(current);
        }
        places
    }

    /// Returns the consumers, for listings. They are not ordered by age.
    pub fn consumers(&self) -> impl Iterator<Item = ConsumerView<'_>> {
        self.leases.iter().filter_map(|(at, lease)| {
            let state = match (self.rules.single_active, self.active == Some(at)) {
                _ if lease.is_late() => ConsumerState::TimedOut,
                (false, _) => ConsumerState::Up,
                (true, true) => ConsumerState::SingleActive,
                (true, false) => ConsumerState::Waiting,
            };
            Some(ConsumerView {
                consumer: lease.consumer()?,
                state,
                paused: lease.paused.given(),
                unacked: lease.holds.len(),
            })
        })
    }
}
