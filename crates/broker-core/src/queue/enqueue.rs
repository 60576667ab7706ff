//! Enqueuing or refusing new messages. The length limits themselves are in `limits`.

use std::iter;

use super::dispatch::{Offer, no_quota};
use super::effect::{Effect, Effects};
use super::entry::{EnqueueRun, Entry, EntryId, Expiry};
use super::handle::ContentHandle;
use super::limits::LimitCheck;
use super::machine::{QueueMachine, dead_letter_effect};
use super::{EnqueueRefusal, Pause};
use crate::dead_letter::DeathReason;
use crate::settings::QueueKind;
use crate::time::Timestamp;

impl<C: ContentHandle> QueueMachine<C> {
    /// Enqueues a message, or refuses it. Delivers nothing, except where a length limit would
    /// otherwise drop or refuse a message although a consumer can receive one now.
    // rabbitmq: queues, length limits and overflow
    pub fn enqueue(&mut self, now: Timestamp, entry: Entry<C>, out: &mut Effects<C>) {
        let (row, message) = entry.into_run();
        self.enqueue_run(now, row, message, out, &mut no_quota);
    }

    /// Like [`Self::enqueue`] for each message of a run. Each is given as its content and the size
    /// that the length limits count. `may_take` is used as in
    /// [`QueueMachine::dispatch_with_quota`].
    #[inline(always)]
    pub fn enqueue_run(
        &mut self,
        now: Timestamp,
        row: EnqueueRun,
        messages: impl ExactSizeIterator<Item = (C, u32)>,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) {
        if !self.rules.is_limited() && self.table.accepts_id(row.first_id) {
            return self.append(now, &row, messages);
        }
        for (message, id) in messages.zip(row.first_id.0..) {
            let first_id = EntryId(id);
            self.enqueue_checked(now, &EnqueueRun { first_id, ..row }, message, out, may_take);
        }
    }

    fn enqueue_checked(
        &mut self,
        now: Timestamp,
        alone: &EnqueueRun,
        (content, bytes): (C, u32),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) {
        let id = alone.first_id;
        if !self.table.accepts_id(id) {
            return out.push(Effect::Refused {
                id,
                content,
                expiry: Expiry::NEVER,
                why: EnqueueRefusal::IdNotIncreasing,
            });
        }
        self.catch_up(now, out);
        match self.check_limits(now, (alone.sender, bytes), out, may_take) {
            LimitCheck::Accepted => {
                self.append(now, alone, iter::once((content, bytes)));
                self.enforce_limits(now, out, may_take);
            }
            LimitCheck::Refused { dead_letter } => {
                self.refuse(now, alone, (content, bytes), dead_letter, out)
            }
        }
    }

    /// Refuses a message at a length limit, and dead-letters it if `dies` is set. Its TTL would have
    /// counted from `ttl_start`.
    pub(super) fn refuse(
        &mut self,
        ttl_start: Timestamp,
        alone: &EnqueueRun,
        (content, bytes): (C, u32),
        dies: bool,
        out: &mut Effects<C>,
    ) {
        let id = alone.first_id;
        let expires_at = self.rules.expiry(ttl_start, alone.expires_at);
        self.entered += 1;
        if dies && self.has_dead_letter_exchange() {
            let message = alone.message((content.clone(), bytes), 0, expires_at);
            let reason = DeathReason::MaxLength;
            out.push(dead_letter_effect(&self.rules, id, message, reason, None));
        }
        out.push(Effect::Refused {
            id,
            content,
            expiry: expires_at.into(),
            why: EnqueueRefusal::Overflow,
        });
    }

    /// Adds messages as ready. Their TTL counts from `now`.
    #[inline(always)]
    pub(super) fn append(
        &mut self,
        now: Timestamp,
        row: &EnqueueRun,
        messages: impl ExactSizeIterator<Item = (C, u32)>,
    ) {
        let expires_at = self.rules.expiry(now, row.expires_at);
        let level = self.rules.level(row.priority);
        if row.acquired_count > 0 && self.rules.kind == QueueKind::Classic {
            self.first_new_dead_letter = self.first_new_dead_letter.min(row.first_id);
        }
        self.insert(row, messages, level, expires_at);
    }

    /// Adds messages as ready, without checking the length limits.
    #[inline(always)]
    pub(super) fn insert(
        &mut self,
        row: &EnqueueRun,
        messages: impl ExactSizeIterator<Item = (C, u32)>,
        level: u8,
        expires_at: Option<Timestamp>,
    ) {
        let messages = messages.map(|one| row.message(one, level, expires_at));
        let (first, amount) = self.table.extend(row.first_id, messages);
        if amount.messages == 0 {
            return;
        }
        self.ready.push_run(level, first, amount.messages);
        self.amounts.ready.add_all(amount);
        self.entered += amount.messages;
        self.on_inserted(first, amount.messages);
        if expires_at.is_some() {
            (0..amount.messages).for_each(|later| self.track_expiry(first.plus(later), expires_at));
        }
    }
}
