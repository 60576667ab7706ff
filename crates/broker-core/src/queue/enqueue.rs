//! Enqueuing or refusing new messages. The length limits themselves are in `limits`.

use std::iter;

use super::RefusedBecause;
use super::dispatch::anyone;
use super::effect::{Effect, Effects};
use super::entry::{ConsumerId, Entry, EntryId, HolderId, Row};
use super::handle::Handle;
use super::limits::Admission;
use super::machine::{QueueMachine, dead_letter};
use crate::dead_letter::DeathReason;
use crate::settings::QueueKind;
use crate::time::Timestamp;

impl<C: Handle> QueueMachine<C> {
    /// Enqueues a message, or refuses it. Delivers nothing, except where a length limit would
    /// otherwise drop or refuse a message although a consumer can receive one now.
    // rabbitmq: queues, length limits and overflow
    pub fn enqueue(&mut self, now: Timestamp, entry: Entry<C>, out: &mut Effects<C>) {
        let (row, message) = entry.into_row();
        self.enqueue_row(now, row, message, out, &mut anyone);
    }

    /// Like [`Self::enqueue`] for each message of a run. Each is given as its content and the size
    /// that the length limits count. `may_take` is used as in
    /// [`QueueMachine::dispatch_with_quota`].
    #[inline(always)]
    pub fn enqueue_row(
        &mut self,
        now: Timestamp,
        row: Row,
        messages: impl ExactSizeIterator<Item = (C, u32)>,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) {
        if !self.rules.is_limited() && self.table.takes(row.first_id) {
            return self.append(now, &row, messages);
        }
        for (message, id) in messages.zip(row.first_id.0..) {
            let first_id = EntryId(id);
            self.enqueue_judged(now, &Row { first_id, ..row }, message, out, may_take);
        }
    }

    fn enqueue_judged(
        &mut self,
        now: Timestamp,
        alone: &Row,
        (content, bytes): (C, u32),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(ConsumerId, HolderId) -> bool,
    ) {
        let id = alone.first_id;
        if !self.table.takes(id) {
            let why = RefusedBecause::IdNotIncreasing;
            return out.push(Effect::Refused { id, content, why });
        }
        match self.admit(now, bytes, out, may_take) {
            Admission::Taken => {
                self.append(now, alone, iter::once((content, bytes)));
                self.enforce_limits(now, out, may_take);
            }
            Admission::Refused { dead_letter: dies } => {
                if dies && self.has_dead_letter_exchange() {
                    let message = alone.message((content.clone(), bytes), 0, None);
                    let reason = DeathReason::MaxLength;
                    out.push(dead_letter(&self.rules, id, message, reason, None));
                }
                let why = RefusedBecause::Overflow;
                out.push(Effect::Refused { id, content, why });
            }
        }
    }

    #[inline(always)]
    fn append(
        &mut self,
        now: Timestamp,
        row: &Row,
        messages: impl ExactSizeIterator<Item = (C, u32)>,
    ) {
        let expires_at = self.rules.expiry(now, row.expires_at);
        let level = self.rules.level(row.priority);
        if row.acquired_count > 0 && self.rules.kind == QueueKind::Classic {
            self.letters_from = self.letters_from.min(row.first_id);
        }
        self.insert(row, messages, level, expires_at);
    }

    /// Adds messages as ready, without checking the length limits.
    #[inline(always)]
    pub(super) fn insert(
        &mut self,
        row: &Row,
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
        if expires_at.is_some() {
            (0..amount.messages).for_each(|later| self.watch_expiry(first.plus(later), expires_at));
        }
    }
}
