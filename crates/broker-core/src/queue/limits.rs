//! Length limits: which messages are refused and which are dropped. The limits are exact for every
//! queue type.
//!
//! A message that a consumer can receive at once does not cause an overflow, because RabbitMQ
//! counts after delivering. Callers enqueue whole batches before they dispatch, so this module
//! delivers from the head before it drops or refuses a message.

use super::WORK_PER_CALL_MAX;
use super::dispatch::{Step, anyone};
use super::effect::Effects;
use super::entry::{ConsumerId, HolderId};
use super::handle::Handle;
use super::machine::QueueMachine;
use super::rules::{AtLimit, OnDeath};
use crate::dead_letter::DeathReason;
use crate::settings::QueueKind;
use crate::time::Timestamp;

/// Whether the length limits accept a new message.
pub(super) enum Admission {
    Taken,
    Refused { dead_letter: bool },
}

impl<C: Handle> QueueMachine<C> {
    /// Returns whether the queue would refuse a message of this size, ignoring the capacity that
    /// delivering ready messages would free.
    pub fn would_refuse(&self, bytes: u32) -> bool {
        match self.rules.at_limit {
            AtLimit::DropHead | AtLimit::Nothing => false,
            AtLimit::Refuse { .. } => self.is_over(1, u64::from(bytes)),
        }
    }

    pub(super) fn has_dead_letter_exchange(&self) -> bool {
        self.rules.on_death != OnDeath::Drop
    }

    pub(super) fn admit(
        &mut self,
        now: Timestamp,
        bytes: u32,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) -> Admission {
        let AtLimit::Refuse { dead_letter } = self.rules.at_limit else {
            return Admission::Taken;
        };
        while self.would_refuse(bytes) {
            if self.is_suspended {
                return Admission::Refused { dead_letter };
            }
            match self.step(now, out, may_take) {
                Step::Delivered(_) | Step::Expired => {}
                Step::NoCredit | Step::Empty => return Admission::Refused { dead_letter },
            }
        }
        Admission::Taken
    }

    /// Drops messages from the head until the queue is within its limits, if its overflow setting
    /// is drop-head.
    pub(super) fn enforce_limits(
        &mut self,
        now: Timestamp,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) {
        self.trimming = false;
        if self.rules.at_limit != AtLimit::DropHead || self.is_suspended {
            return;
        }
        let mut work = WORK_PER_CALL_MAX;
        while self.is_over(0, 0) {
            if work == 0 {
                self.trimming = true;
                return;
            }
            work -= 1;
            match self.step(now, out, may_take) {
                Step::Delivered(_) | Step::Expired => {}
                Step::NoCredit => self.drop_head(out),
                Step::Empty => return,
            }
        }
    }

    /// Enforces the limits after a requeue. A classic queue drops messages before it delivers
    /// again.
    // rabbitmq: classic queues, requeue
    pub(super) fn enforce_limits_on_returns(&mut self, now: Timestamp, out: &mut Effects<C>) {
        if self.rules.kind == QueueKind::Classic && self.rules.at_limit == AtLimit::DropHead {
            let mut work = WORK_PER_CALL_MAX;
            while self.is_over(0, 0) && work > 0 {
                work -= 1;
                self.drop_head(out);
            }
        }
        self.enforce_limits(now, out, &mut anyone);
    }

    fn drop_head(&mut self, out: &mut Effects<C>) {
        if let Some(head) = self.ready.head() {
            self.die(head.place, DeathReason::MaxLength, out);
        }
    }

    /// Returns whether the queue would exceed a limit with this many more messages and bytes.
    // rabbitmq: queues, what counts towards the limits
    fn is_over(&self, more: u64, more_bytes: u64) -> bool {
        let (messages, bytes) = self.counted();
        messages + more > self.rules.max_length
            || bytes.saturating_add(more_bytes) > self.rules.max_bytes
    }

    /// Returns the messages and bytes that count towards the limits. The pending dead letters of a
    /// drop-head queue do not count, because they were dropped to satisfy the limit.
    fn counted(&self) -> (u64, u64) {
        let ready = self.amounts.ready;
        match self.rules.kind {
            QueueKind::Classic => (ready.messages, ready.bytes),
            QueueKind::Quorum => {
                let (delayed, dead) = (self.amounts.delayed, self.amounts.dead);
                let dead = match self.rules.at_limit {
                    AtLimit::DropHead => (0, 0),
                    AtLimit::Refuse { .. } | AtLimit::Nothing => (dead.messages, dead.bytes),
                };
                (
                    ready.messages + delayed.messages + dead.0,
                    ready.bytes + delayed.bytes + dead.1,
                )
            }
        }
    }
}
