//! Length limits: which messages are refused and which are dropped. The limits are exact for every
//! queue type, except that at-most-once dead letters enter a quorum queue with `reject-publish`.
//!
//! A message that a consumer can receive at once does not cause an overflow, because RabbitMQ
//! counts after delivering. Callers enqueue whole batches before they dispatch, so this module
//! delivers from the head before it drops or refuses a message. Where the caller holds the head
//! back, or failures have slowed the queue, it delivers nothing, and instead does not count the
//! messages that the consumers have credit for.

use rustc_hash::FxHashSet;

use super::Pause;
use super::dispatch::{DispatchStep, Offer, no_quota};
use super::effect::Effects;
use super::entry::Sender;
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::rules::OverflowAction;
use super::table::TablePosition;
use super::{AT_MOST_ONCE_IN_FLIGHT_MAX, WORK_PER_CALL_MAX};
use crate::dead_letter::{DeadLetterWay, DeathReason};
use crate::settings::QueueKind;
use crate::time::{Millis, Timestamp};

/// Whether the length limits accept a new message.
pub(super) enum LimitCheck {
    Accepted,
    Refused { dead_letter: bool },
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns whether the queue would refuse a message of this size, ignoring the capacity that
    /// delivering ready messages would free.
    pub fn would_refuse(&self, bytes: u32) -> bool {
        match self.rules.overflow {
            OverflowAction::DropHead | OverflowAction::Nothing => false,
            OverflowAction::Refuse { .. } => self.exceeds_limits(1, u64::from(bytes)),
        }
    }

    /// Returns whether this is a classic queue with a length limit, in which a message that arrives
    /// at `now` with this expiry time of its own has a TTL of 0.
    #[inline]
    pub fn is_limited_with_zero_ttl(&self, now: Timestamp, own: Option<Timestamp>) -> bool {
        self.rules.is_limited()
            && self.rules.kind == QueueKind::Classic
            && (self.rules.expiry(now, own)).is_some_and(|at| at <= now + Millis(1))
    }

    /// Returns the messages, the bytes and the messages of one group above which the queue refuses
    /// messages, if it ever does.
    pub fn rejecting_limits(&self) -> Option<[u64; 3]> {
        let of_group = self
            .work_settings()
            .and_then(|work| work.group_max_length());
        let of_group = of_group.map_or(u64::MAX, u64::from);
        let limits = match self.rules.overflow {
            OverflowAction::Refuse { .. } => {
                [self.rules.max_length, self.rules.max_bytes, of_group]
            }
            OverflowAction::DropHead | OverflowAction::Nothing => [u64::MAX, u64::MAX, of_group],
        };
        (limits != [u64::MAX; 3]).then_some(limits)
    }

    /// Returns whether a leader may have refused the message that was restored last. It had no more
    /// messages than this machine, which may count the unacked and the pending dead letters too.
    pub fn may_have_refused_newest(&self) -> bool {
        let counts = self.counts();
        matches!(self.rules.overflow, OverflowAction::Refuse { .. })
            && (counts.messages() > self.rules.max_length || counts.bytes() > self.rules.max_bytes)
            || self.groups().is_some_and(|groups| groups.is_any_too_long())
    }

    pub(super) fn has_dead_letter_exchange(&self) -> bool {
        self.rules.dead_letters.has_exchange()
    }

    /// Returns the refusal of a message. Only the first refusal makes a dead letter of it.
    pub(super) fn refusal(&self, sender: Sender) -> LimitCheck {
        let dies = matches!(
            self.rules.overflow,
            OverflowAction::Refuse { dead_letter: true }
        );
        LimitCheck::Refused {
            dead_letter: dies && sender != Sender::Retry,
        }
    }

    pub(super) fn check_limits(
        &mut self,
        now: Timestamp,
        (sender, bytes): (Sender, u32),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> LimitCheck {
        let OverflowAction::Refuse { dead_letter } = self.rules.overflow else {
            return LimitCheck::Accepted;
        };
        // rabbitmq: quorum queues, `reject-publish` stops only senders that wait for an answer
        if sender == Sender::AtMostOnce && self.rules.kind == QueueKind::Quorum && !dead_letter {
            return LimitCheck::Accepted;
        }
        while self.would_refuse(bytes) {
            if self.is_suspended {
                return self.refusal(sender);
            }
            if self.is_head_held_back() {
                return if self.exceeds_limits_after_dispatch(1, u64::from(bytes)) {
                    self.refusal(sender)
                } else {
                    LimitCheck::Accepted
                };
            }
            match self.dispatch_one(now, out, may_take) {
                DispatchStep::Delivered(_) | DispatchStep::Expired | DispatchStep::NextChanged => {}
                DispatchStep::NoCredit | DispatchStep::Empty => return self.refusal(sender),
            }
        }
        LimitCheck::Accepted
    }

    /// Drops messages from the head until the queue is within its limits, if its overflow setting
    /// is drop-head.
    pub(super) fn enforce_limits(
        &mut self,
        now: Timestamp,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) {
        self.trimming = false;
        self.catch_up(now, out);
        if self.rules.overflow != OverflowAction::DropHead || self.is_suspended {
            return;
        }
        let mut work = WORK_PER_CALL_MAX;
        while self.exceeds_limits(0, 0) {
            if work == 0 || self.awaits_reads() {
                self.trimming = true;
                return;
            }
            work -= 1;
            if self.is_head_held_back() {
                if self.exceeds_limits_after_dispatch(0, 0) && self.drop_first_without_credit(out) {
                    continue;
                }
                return;
            }
            match self.dispatch_one(now, out, may_take) {
                DispatchStep::Delivered(_) | DispatchStep::Expired | DispatchStep::NextChanged => {}
                DispatchStep::NoCredit => self.drop_head(out),
                DispatchStep::Empty if self.first_to_drop().is_some() => self.drop_head(out),
                DispatchStep::Empty => return,
            }
        }
    }

    /// Enforces the limits after a requeue. A classic queue drops messages before it delivers
    /// again.
    // rabbitmq: classic queues, requeue
    pub(super) fn enforce_limits_on_returns(&mut self, now: Timestamp, out: &mut Effects<C>) {
        if self.rules.kind == QueueKind::Classic && self.rules.overflow == OverflowAction::DropHead
        {
            let mut work = WORK_PER_CALL_MAX;
            while self.exceeds_limits(0, 0) && work > 0 {
                work -= 1;
                self.drop_head(out);
            }
        }
        self.enforce_limits(now, out, &mut no_quota);
    }

    /// Returns the first ready message, or else a scheduled one.
    fn first_to_drop(&self) -> Option<TablePosition> {
        let head = self.ready.head().map(|head| head.position);
        head.or_else(|| self.scheduled_to_drop())
    }

    /// Returns the scheduled message that is due first. One that is being moved goes last.
    // rabbitmq 4.4: quorum queues, drop-head
    fn scheduled_to_drop(&self) -> Option<TablePosition> {
        let next = self.next_scheduled().map(|(_, place)| place);
        next.or_else(|| self.oldest_scheduled())
    }

    fn drop_head(&mut self, out: &mut Effects<C>) {
        if let Some(place) = self.first_to_drop() {
            self.dead_letter_or_drop(place, DeathReason::MaxLength, out);
        }
    }

    /// Returns whether a consumer is waiting for a message that this module may not deliver.
    fn is_head_held_back(&mut self) -> bool {
        let next = self.next_position();
        let is_on_disk = next.is_some_and(|next| self.is_on_disk(next));
        let is_returned = self.is_replicated && self.has_returned();
        (is_on_disk || is_returned || self.is_slowed() || self.is_next_id_held_back())
            && self.has_waiting_consumer()
    }

    /// Returns how many ready messages the consumers would hold if nothing held them back.
    fn spared_count(&self) -> u64 {
        let credit = self.consumer_credit();
        (self.usable_credit(credit)).max(credit.min(self.waiting_count()))
    }

    /// Drops the first ready message that no consumer has credit for. Returns whether there is one.
    fn drop_first_without_credit(&mut self, out: &mut Effects<C>) -> bool {
        let credit = usize::try_from(self.spared_count()).unwrap_or(usize::MAX);
        let mut ready = self.ready.positions(&self.table);
        let first = match self.groups() {
            None => ready.nth(credit),
            Some(groups) => {
                let spared = FxHashSet::from_iter(groups.upcoming(credit));
                ready.find(|place| !spared.contains(place))
            }
        };
        drop(ready);
        let Some(position) = first.or_else(|| self.scheduled_to_drop()) else {
            return false;
        };
        self.dead_letter_or_drop(position, DeathReason::MaxLength, out);
        true
    }

    /// Like `exceeds_limits`, without the messages that the consumers have credit for.
    fn exceeds_limits_after_dispatch(&self, more: u64, more_bytes: u64) -> bool {
        let (messages, bytes) = self.limited_size();
        let mut excess = (messages + more).saturating_sub(self.rules.max_length);
        let mut excess_bytes = bytes
            .saturating_add(more_bytes)
            .saturating_sub(self.rules.max_bytes);
        let credit = self.spared_count();
        if excess_bytes == 0 {
            return excess > credit.min(self.amounts.ready.messages);
        }
        for (_, bytes) in self.upcoming(credit) {
            excess = excess.saturating_sub(1);
            excess_bytes = excess_bytes.saturating_sub(u64::from(bytes));
            if excess == 0 && excess_bytes == 0 {
                return false;
            }
        }
        true
    }

    /// Returns whether the queue would exceed a limit with this many more messages and bytes.
    // rabbitmq: queues, what counts towards the limits
    pub(super) fn exceeds_limits(&self, more: u64, more_bytes: u64) -> bool {
        let (messages, bytes) = self.limited_size();
        messages + more > self.rules.max_length
            || bytes.saturating_add(more_bytes) > self.rules.max_bytes
    }

    /// Returns the messages and bytes that count towards the limits. The pending dead letters of a
    /// drop-head queue do not count, because they were dropped to satisfy the limit. At-most-once
    /// dead letters count only when they pile up.
    pub(super) fn limited_size(&self) -> (u64, u64) {
        let ready = self.amounts.ready;
        match self.rules.kind {
            QueueKind::Classic => {
                let scheduled = self.scheduled_amount();
                (
                    ready.messages + scheduled.messages,
                    ready.bytes + scheduled.bytes,
                )
            }
            QueueKind::Quorum | QueueKind::Stream => {
                let (delayed, dead) = (self.amounts.delayed, self.amounts.dead);
                let dead = match self.rules.overflow {
                    OverflowAction::DropHead => (0, 0),
                    _ if self.rules.strongest_way() != DeadLetterWay::KeepUntilConfirmed
                        && dead.messages <= AT_MOST_ONCE_IN_FLIGHT_MAX as u64 =>
                    {
                        (0, 0)
                    }
                    OverflowAction::Refuse { .. } | OverflowAction::Nothing => {
                        (dead.messages, dead.bytes)
                    }
                };
                (
                    ready.messages + delayed.messages + dead.0,
                    ready.bytes + delayed.bytes + dead.1,
                )
            }
        }
    }
}
