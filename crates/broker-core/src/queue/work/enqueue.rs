//! Enqueuing a message that has a delivery time, a group or a deduplication key.

use std::iter;

use super::records::UndecidedKey;
use crate::queue::Pause;
use crate::queue::dispatch::Offer;
use crate::queue::effect::Effects;
use crate::queue::entry::EnqueueRun;
use crate::queue::handle::ContentHandle;
use crate::queue::limits::LimitCheck;
use crate::queue::machine::QueueMachine;
use crate::settings::QueueKind;
use crate::time::Timestamp;
use crate::work_queue::{KeyHash, WorkAttributes};

impl<C: ContentHandle> QueueMachine<C> {
    /// Like [`Self::enqueue_run`], for one message with work queue attributes. A duplicate is removed
    /// at once. For a scheduled message, `row.expires_at` must count from its delivery time.
    pub fn enqueue_with_attributes(
        &mut self,
        now: Timestamp,
        (row, attributes): (EnqueueRun, &WorkAttributes),
        (content, bytes): (C, u32),
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) {
        let id = row.first_id;
        if !self.table.accepts_id(id) {
            return self.enqueue_run(now, row, iter::once((content, bytes)), out, may_take);
        }
        self.catch_up(now, out);
        let due = attributes.due.filter(|due| self.due_at(*due) > now);
        let ttl_start = due.map_or(now, |due| self.due_at(due));
        let arrival = attributes.key.map(|key| UndecidedKey {
            key,
            arrived_at: now,
            is_moved: attributes.is_moved,
            may_be_refused: false,
        });
        let is_durable = row.persistent || self.rules.kind != QueueKind::Classic;
        let logged = arrival.filter(|_| is_durable);
        // While the queue is suspended, it may not know yet that the original has been acked.
        let decidable = arrival.filter(|_| !self.is_suspended);
        if decidable.is_some_and(|arrival| self.is_duplicate(now, (id, None), &arrival, is_durable))
        {
            if let Some(arrival) = logged {
                self.reject_key(id, arrival);
            }
            let expires_at = self.rules.expiry(ttl_start, row.expires_at);
            return self.drop_duplicate(id, content, expires_at.into(), out);
        }
        let check = if attributes
            .group
            .is_some_and(|group| self.overflows_group(group, decidable))
        {
            self.refusal(row.sender)
        } else if decidable.is_some_and(|arrival| self.fits_by_replacing(&arrival, bytes)) {
            LimitCheck::Accepted
        } else {
            self.check_limits(now, (row.sender, bytes), out, may_take)
        };
        if let LimitCheck::Refused { dead_letter } = check {
            if let Some(arrival) = logged {
                self.reject_key(
                    id,
                    UndecidedKey {
                        may_be_refused: true,
                        ..arrival
                    },
                );
            }
            return self.refuse(ttl_start, &row, (content, bytes), dead_letter, out);
        }
        self.append(ttl_start, &row, iter::once((content, bytes)));
        let Some(place) = self.table.find(id) else {
            return;
        };
        if let Some(due) = due {
            self.schedule(place, due);
        }
        if let Some(group) = attributes.group {
            self.assign_group(place, group);
        }
        if let Some(arrival) = decidable {
            self.accept_key((id, place), &arrival, out);
        } else if let (Some(arrival), Some(keys)) = (arrival, self.keys_mut()) {
            keys.undecided.insert(id, arrival);
        }
        if self.rules.is_limited() {
            self.enforce_limits(now, out, may_take);
        }
    }

    /// Returns whether a message's group is full, and it replaces no message of that group.
    fn overflows_group(&self, group: KeyHash, arrival: Option<UndecidedKey>) -> bool {
        let Some(groups) = self.groups().filter(|groups| groups.is_full(group)) else {
            return false;
        };
        let replaced = arrival.map_or_else(Vec::new, |arrival| self.replaced_by(&arrival));
        replaced
            .iter()
            .all(|place| groups.key_of(*place) != Some(group))
    }

    /// Returns whether a message replaces others, and is within the length limits without them.
    fn fits_by_replacing(&self, arrival: &UndecidedKey, bytes: u32) -> bool {
        if !self.rules.is_limited() {
            return false;
        }
        let freed = self.amount_freed_by(&self.replaced_by(arrival));
        let more_bytes = u64::from(bytes).saturating_sub(freed.bytes);
        freed.messages > 0 && (more_bytes == 0 || !self.exceeds_limits(0, more_bytes))
    }
}
