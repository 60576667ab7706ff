//! Which messages a durable queue may deliver without losing the `redelivered` flag in a crash.
//!
//! Deliveries are not logged. Instead the leader logs a *delivery intent*, which names the live messages that
//! it has delivered and those that it expects to deliver next, and may add a number of messages
//! that have yet to arrive. Each intent replaces the one before. Whoever runs the queue next flags the
//! messages that the last intent covers (`take_over`).
//!
//! An intent of a quorum queue reaches as far as the consumers' free credit, plus twice the [`Demand`]
//! of a tenth of a second. The next one is staged when half of that is used, so that deliveries do not
//! wait. The intent of a classic queue covers all messages, so that its consumers never depend on the
//! speed of the disk. Either kind is *withdrawn* when the queue is idle, and before a transfer or a stop: it is replaced
//! by one that covers only the deliveries, and the arrivals that consumers are waiting for.
//!
//! # Why it is safe
//!
//! - A message is delivered only if the last committed intent covers it, and so does each one that is staged.
//! - Every later intent covers it too, until it is removed. That removal is earlier in the log than the
//!   intent that leaves it out, because intents are staged only at the end of a turn.
//! - An intent that reaches the log in a later term is void. A leader delivers nothing before its own first one.
//! - The leader counts all arrivals, and its successor only those that are still live. So the successor
//!   finds at least the same messages among the first arrivals.

use std::collections::VecDeque;
use std::ops::Range;

use broker_core::queue::{EntryId, QueueMachine};
use broker_core::settings::QueueKind;
use broker_core::{Millis, Timestamp};

use super::demand::Demand;
use crate::format::delivery_intent::{DeliveryIntent, IdRange, LAST_ID, RANGES_MAX, compact};
use crate::format::message_ref::MessageRef;

type Machine = QueueMachine<MessageRef>;

/// The most free credit that an intent provides for. A consumer without acks has no limit of its own.
const CREDIT_MAX: u64 = 4_096;
/// The most intents that await their commit, unless one is overdue or a withdrawal.
const UNCOMMITTED_MAX: usize = 3;
/// An intent that is not committed after this long may have been lost, and is staged again.
const OVERDUE_AFTER: Millis = Millis(5_000);
/// How long a committed intent is not reduced. The client that it is for may be on another node.
const KEPT_FOR: Millis = Millis(300);
/// `delivered` is compacted when it exceeds twice its last compacted length by this number.
const UNCOMPACTED_MAX: usize = 256;

/// How far an intent reaches beyond the deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// So many ready messages, and so many arrivals.
    Limited {
        ready: u64,
        arrivals: u64,
    },
    AllArrivals,
    Everything,
}

impl Reach {
    pub(super) const NONE: Self = Self::Limited {
        ready: 0,
        arrivals: 0,
    };

    fn messages(self) -> u64 {
        match self {
            Self::Limited { ready, arrivals } => ready + arrivals,
            Self::AllArrivals | Self::Everything => u64::MAX,
        }
    }
}

struct StagedIntent {
    intent: DeliveryIntent,
    /// The number by which its commit is recognised.
    sequence: u64,
    /// At most so many messages were covered before their delivery, including the arrivals so far.
    covered: u64,
    /// `Intents::deliveries` when it was staged.
    deliveries: u64,
    /// When it was staged, and later when it was committed.
    since: Timestamp,
    is_flushed: bool,
}

/// A leader's intents for one queue.
#[derive(Default)]
pub(in crate::queue) struct Intents {
    /// Covers each live message that a client may have had.
    delivered: Vec<IdRange>,
    compacted_len: usize,
    /// The last committed intent of this leader, if `has_committed`, and then those that are staged.
    staged: VecDeque<StagedIntent>,
    has_committed: bool,
    /// Whether the log covers more than `delivered` and the intents of this leader.
    is_outdated: bool,
    /// The message that a client is waiting for, because it is not covered.
    awaited: Option<EntryId>,
    /// Whether clients have waited since the last commit.
    has_waited: bool,
    demand: Demand,
    deliveries: u64,
    /// What has happened in this turn.
    turn: Turn,
    /// The number of unacked deliveries at the end of the last turn.
    unacked: u64,
    /// The next intent is considered when only so many messages remain covered.
    renew_at: u64,
}

#[derive(Default)]
struct Turn {
    delivered: u64,
    fetched: u64,
    has_arrivals: bool,
}

impl Intents {
    /// Starts with the messages that earlier leaders may have delivered.
    pub(super) fn inherit(&mut self, delivered: Vec<IdRange>, is_outdated: bool) {
        (self.delivered, self.is_outdated) = (delivered, is_outdated);
    }

    /// Notes a delivery. `id` is `None` if the message would not be there after a crash.
    #[inline(always)]
    pub(in crate::queue) fn on_delivery(&mut self, id: Option<EntryId>, is_fetched: bool) {
        self.turn.delivered += 1;
        self.turn.fetched += u64::from(is_fetched);
        let Some(id) = id else { return };
        match self.delivered.last_mut() {
            Some((_, last)) if last.0.wrapping_add(1) == id.0 => *last = id,
            _ => self.delivered.push((id, id)),
        }
    }

    /// Notes the arrival of messages with consecutive ids. Returns whether an intent covers one.
    #[inline]
    pub(super) fn on_arrival(&mut self, first: EntryId, count: u32) -> bool {
        self.turn.has_arrivals = true;
        let mut is_covered = false;
        for staged in &mut self.staged {
            let covered = staged.intent.add_arrivals(first, count);
            staged.covered = staged.covered.saturating_add(covered.into());
            is_covered |= covered > 0;
        }
        is_covered
    }

    /// Returns the range of ids around `id` that may be delivered now.
    #[inline]
    pub(super) fn deliverable(&self, id: EntryId) -> Option<Range<EntryId>> {
        let all = self.has_committed.then_some(EntryId(0)..LAST_ID)?;
        self.staged.iter().try_fold(all, |common, staged| {
            let own = staged.intent.range_of(id)?;
            Some(common.start.max(own.start)..common.end.min(own.end))
        })
    }

    /// Notes that a client waits for this message.
    pub(super) fn await_intent(&mut self, id: EntryId) {
        (self.awaited, self.has_waited) = (Some(id), true);
    }

    fn uncommitted(&self) -> usize {
        self.staged.len() - usize::from(self.has_committed)
    }

    fn newest_covers(&self, id: EntryId) -> bool {
        let newest = self.staged.back();
        newest.is_some_and(|newest| newest.intent.range_of(id).is_some())
    }

    /// Returns about how many more messages the newest intent allows.
    #[inline]
    fn remaining(&self, machine: &Machine) -> u64 {
        let Some(newest) = self.staged.back() else {
            return 0;
        };
        if newest.intent.is_unlimited() {
            return u64::MAX;
        }
        let ready = newest
            .covered
            .saturating_sub(self.deliveries - newest.deliveries);
        ready.min(machine.ready_count()) + u64::from(newest.intent.arrivals)
    }

    /// Returns how far an intent should reach now, with `more_credit` for a client that is about to come.
    fn wanted(&self, now: Timestamp, machine: &Machine, more_credit: u64) -> Reach {
        if machine.kind() == QueueKind::Classic {
            return Reach::Everything;
        }
        let credit = machine.consumer_credit();
        let margin = more_credit.min(CREDIT_MAX) + 2 * self.demand.per_period(now);
        let total = credit.min(CREDIT_MAX) + margin;
        let ready =
            (machine.usable_credit(credit).min(CREDIT_MAX) + margin).min(machine.ready_count());
        // Only a message of another group can pass a backlog that consumers are waiting for.
        let arrivals = if ready == machine.ready_count() {
            total - ready
        } else if machine.has_groups() && credit > 0 {
            total
        } else {
            0
        };
        Reach::Limited { ready, arrivals }
    }

    /// Counts the turn that has ended. Returns the reach of the next intent if one is due.
    #[inline]
    pub(super) fn end_turn(&mut self, now: Timestamp, machine: &Machine) -> Option<Reach> {
        let (turn, unacked) = (std::mem::take(&mut self.turn), machine.unacked_count());
        let settled = (std::mem::replace(&mut self.unacked, unacked) + turn.delivered)
            .saturating_sub(unacked);
        let is_active = turn.delivered + settled > 0;
        if is_active {
            self.deliveries += turn.delivered;
            self.demand.add(now, turn.delivered, turn.fetched, settled);
            if self.delivered.len() > 2 * self.compacted_len + UNCOMPACTED_MAX {
                self.compact_delivered(machine);
            }
        }
        if let Some(awaited) = self.awaited {
            return self.reach_for(now, machine, (Some(awaited), 0));
        }
        if machine.kind() == QueueKind::Classic {
            if turn.has_arrivals {
                self.demand.touch(now);
            }
            return None;
        }
        if !(is_active || turn.has_arrivals) || self.uncommitted() > 0 {
            return None;
        }
        let (remaining, expected) = (self.remaining(machine), self.demand.per_period(now));
        // A message with a higher priority, or of another group, may have passed the covered ones.
        let is_passed = turn.has_arrivals
            && expected > 0
            && machine
                .next_ready()
                .is_some_and(|next| !self.newest_covers(next));
        let is_low = remaining <= self.renew_at.max(expected)
            && (is_active || remaining > 0 || expected > 0);
        if !is_passed && !is_low {
            return None;
        }
        let wanted = self.wanted(now, machine, 0);
        self.renew_at = wanted.messages() / 2;
        (wanted != Reach::NONE && (is_passed || remaining <= self.renew_at)).then_some(wanted)
    }

    /// Returns the reach of the next intent, if the staged ones do not serve a client that wants the
    /// message `next`, or the next arrival, and that brings `more_credit`.
    pub(super) fn reach_for(
        &mut self,
        now: Timestamp,
        machine: &Machine,
        (next, more_credit): (Option<EntryId>, u64),
    ) -> Option<Reach> {
        if machine.kind() == QueueKind::Classic {
            self.demand.touch(now);
        }
        let mut wanted = self.wanted(now, machine, more_credit);
        if next.is_some() && matches!(wanted, Reach::Limited { ready: 0, .. }) {
            wanted = self.wanted(now, machine, 1);
        }
        let is_served = next.is_none_or(|next| self.newest_covers(next))
            && self.remaining(machine) > wanted.messages() / 2;
        (!is_served && self.uncommitted() < UNCOMMITTED_MAX).then_some(wanted)
    }

    /// Returns whether a client that wants the message `next`, or the next arrival, would wait for a commit.
    pub(super) fn must_wait_for(&self, next: Option<EntryId>) -> bool {
        let expects_arrivals = |own: &StagedIntent| own.intent.expects_arrivals();
        let is_covered = match next {
            Some(next) => self.deliverable(next).is_some(),
            None => self.has_committed && self.staged.iter().all(expects_arrivals),
        };
        !is_covered && self.uncommitted() > 0
    }

    /// Returns true once for each intent that a client waits for. It should then not stay buffered.
    pub(super) fn take_flush(&mut self) -> bool {
        let newest = self.awaited.take().and(self.staged.back_mut());
        newest.is_some_and(|newest| !std::mem::replace(&mut newest.is_flushed, true))
    }

    /// Returns whether the log may cover messages that are not delivered, now or when they arrive.
    #[inline]
    pub(super) fn has_unused(&self) -> bool {
        let newest = self.staged.back();
        self.is_outdated
            || newest.is_some_and(|own| own.covered > 0 || own.intent.expects_arrivals())
    }

    /// Returns whether the periodic check may have to stage an intent.
    #[inline]
    pub(super) fn needs_check(&self, machine: &Machine) -> bool {
        if machine.kind() == QueueKind::Classic && !machine.has_durable_backlog() {
            return self.is_outdated || self.uncommitted() > 0;
        }
        self.has_unused()
            || self.uncommitted() > 0
            || machine.has_consumers() && self.staged.is_empty()
    }

    /// The periodic check. Returns the reach of the next intent if one is due, and whether to check again.
    pub(super) fn check(&mut self, now: Timestamp, machine: &Machine) -> (Option<Reach>, bool) {
        let newest = self.staged.back();
        let age = newest.map_or(u64::MAX, |newest| now.0.abs_diff(newest.since.0));
        let has_covered =
            newest.is_some_and(|newest| newest.covered > 0) && machine.has_durable_backlog();
        if self.uncommitted() > 0 {
            let is_overdue = age > OVERDUE_AFTER.0 && self.uncommitted() <= UNCOMMITTED_MAX;
            return (is_overdue.then(|| self.wanted(now, machine, 0)), true);
        }
        if age < KEPT_FOR.0 {
            return (None, true);
        }
        let credit = machine.consumer_credit();
        if machine.kind() == QueueKind::Classic {
            let is_due = has_covered || self.is_outdated;
            let is_idle = self.demand.is_idle(now);
            let reach = if credit > 0 {
                Reach::AllArrivals
            } else {
                Reach::NONE
            };
            return ((is_due && is_idle).then_some(reach), is_due);
        }
        let (wanted, remaining) = (self.wanted(now, machine, 0), self.remaining(machine));
        // The slack saves an intent after each single message.
        let is_excess = |messages: u64| remaining > 2 * messages + 2 * u64::from(messages > 0);
        let is_due = self.is_outdated
            || has_covered && matches!(wanted, Reach::Limited { ready: 0, .. })
            || is_excess(wanted.messages())
            || 2 * remaining < wanted.messages();
        let may_become_due = has_covered || is_excess(credit.min(CREDIT_MAX));
        (
            is_due.then_some(wanted),
            is_due || may_become_due && !self.demand.is_idle(now),
        )
    }

    fn compact_delivered(&mut self, machine: &Machine) {
        compact(&mut self.delivered, |id| machine.first_live_from(id));
        self.compacted_len = self.delivered.len();
        self.delivered
            .shrink_to(2 * self.compacted_len + UNCOMPACTED_MAX);
    }

    /// Builds an intent, and has `log` log it and return its sequence number. The messages that it lacks
    /// are no longer deliverable. Every removal must have been logged before.
    pub(super) fn stage(
        &mut self,
        now: Timestamp,
        machine: &Machine,
        reach: Reach,
        log: impl FnOnce(&DeliveryIntent) -> u64,
    ) {
        self.compact_delivered(machine);
        self.delivered.shrink_to(2 * self.compacted_len);
        let mut intent = DeliveryIntent {
            ranges: self.delivered.clone(),
            newest: machine.last_id().unwrap_or_default(),
            arrivals: 0,
        };
        let covered = match reach {
            Reach::Limited { ready, arrivals } => {
                intent
                    .ranges
                    .extend(machine.upcoming_ranges(ready, RANGES_MAX / 4));
                compact(&mut intent.ranges, |id| machine.first_live_from(id));
                intent.arrivals = u32::try_from(arrivals).unwrap_or(u32::MAX);
                ready
            }
            Reach::AllArrivals => {
                intent.ranges.push((EntryId(intent.newest.0 + 1), LAST_ID));
                0
            }
            Reach::Everything => {
                intent.ranges = vec![(EntryId(0), LAST_ID)];
                u64::MAX
            }
        };
        (self.renew_at, self.is_outdated) = (reach.messages() / 2, false);
        self.staged.reserve_exact(1);
        self.staged.push_back(StagedIntent {
            sequence: log(&intent),
            intent,
            covered,
            deliveries: self.deliveries,
            since: now,
            is_flushed: false,
        });
    }

    /// Handles the commit of an intent. The ones before it are replaced, even if they were lost.
    pub(super) fn on_committed(&mut self, now: Timestamp, sequence: u64) {
        let mut uncommitted = self.staged.iter().skip(usize::from(self.has_committed));
        let Some(at) = uncommitted.position(|staged| staged.sequence == sequence) else {
            return;
        };
        self.staged.drain(..at + usize::from(self.has_committed));
        (self.staged[0].since, self.staged[0].is_flushed) = (now, true);
        self.has_committed = true;
        if std::mem::take(&mut self.has_waited) {
            self.demand.resume(now);
        }
    }
}
