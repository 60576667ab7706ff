//! What a quorum queue does about failed deliveries, unless `isolate-poison-messages` is off.
//!
//! A failure counts against a message only if that message is singled out. When everything fails,
//! the queue slows its deliveries instead. `verdict` has that rule as a pure function. This module
//! gathers its inputs and carries out its result.
//!
//! - A *failure* is a requeue that the client has caused. See `verdict::is_failure`.
//! - A *joint failure* is a set of deliveries that fail together, such as those of a closed channel.
//! - The *streak* and the *witnesses* say whether other messages succeed. See `evidence`.
//! - A message in *backoff* waits for its next attempt, and counts as ready. See `backoff`.
//! - An *outage* pauses the whole queue, which then resumes in steps. See `pace`.
//!
//! Only the leader has this state, and only the delivery counts are logged. A failover therefore
//! postpones the blame, and ends every wait.

pub(super) mod backoff;
pub(super) mod evidence;
mod pace;
mod release;
mod report;
mod verdict;

use self::backoff::{BackoffKind, Backoffs};
use self::evidence::{Evidence, FailureRecord, LatestFailure};
use self::pace::Pace;
use self::verdict::{Circumstances, Requeue, STREAK_MAX, Verdict};
use super::consumer::slots::ConsumerSlot;
use super::delivery_history::DeliveryHistories;
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::rules::{QueueRules, splitmix64};
use super::table::TablePosition;
use crate::settlement::ReturnCause;
use crate::time::{Millis, Timestamp};

pub use self::report::{FailurePattern, FailureReport};

/// Channels that are lost within this time may belong to one process.
const SAME_CRASH: Millis = Millis(250);

/// How many messages in each state are examined for the signs of an earlier outage.
const EXAMINED_MAX: usize = 32;

/// The state of a queue in which deliveries have failed.
#[derive(Debug, Default)]
pub(super) struct Failures {
    pub(super) evidence: Evidence,
    pub(super) backoffs: Backoffs,
    pace: Pace,
    /// Whether the returned messages of a single active consumer may be out of order.
    is_unsorted: bool,
    latest_loss: Option<Loss>,
}

/// A closed or lost channel, with the message that had the most failures.
#[derive(Clone, Copy, Debug)]
struct Loss {
    at: Timestamp,
    place: TablePosition,
    failures: u32,
}

/// What the rule knows about one consumer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ConsumerFailures {
    /// How many messages it has added to the streak with their first failure, since its last ack.
    pub(super) since_ack: u32,
    /// Whether it is cancelled, and probably requeues messages that it has not started.
    is_leaving: bool,
}

impl ConsumerFailures {
    /// Notes the cancel of a consumer that holds so many deliveries. One that takes a few messages
    /// and cancels has yet to process them.
    pub(super) fn on_cancel(&mut self, rules: &QueueRules, held: u32) {
        let has_few = held <= 1 || verdict::is_exact(rules, ReturnCause::Nack, held);
        self.is_leaving = !has_few || self.since_ack > 0;
    }
}

/// Deliveries that fail together.
#[derive(Clone, Copy, Debug)]
pub(super) struct JointFailure {
    size: u32,
    /// The message with the most failures, including this one, and their number.
    worst: (TablePosition, u32),
    /// The most failures of any other message that may have caused the joint failure.
    most_of_others: Option<u32>,
    /// How many of its messages have been judged.
    judged: u32,
    /// Whether one of its messages stands for it in the streak.
    is_in_streak: bool,
}

/// What happens to a message whose delivery has failed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Judgement {
    pub(super) counts: bool,
    /// Its failures under this leader, including this one.
    pub(super) failures: u32,
    /// How many messages may have caused the loss of its channel. 0 for any other cause.
    pub(super) suspects: u32,
    pub(super) backoff: Option<(Millis, BackoffKind)>,
}

impl Failures {
    /// Records the ack of a delivery, given by its start and its message.
    #[inline(never)]
    pub(super) fn on_ack(
        &mut self,
        delivery: (Timestamp, TablePosition),
        histories: Option<&DeliveryHistories>,
    ) {
        let record = histories.and_then(|histories| histories.failure_record(delivery.1));
        self.evidence.on_ack(delivery, record);
        self.backoffs.on_settlement();
        self.pace.on_progress();
    }
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Notes that a delivery is about to be discarded. That is no success, and so no evidence. But a
    /// consumer that disposes of a message at its first attempt is making progress.
    pub(super) fn note_discard(&mut self, place: TablePosition) {
        let has_failed = self.failures.is_some() && self.failures_of(place) > 0;
        if let Some(state) = &mut self.failures {
            state.backoffs.on_settlement();
            if !has_failed {
                state.pace.on_progress();
            }
        }
    }

    /// Describes deliveries that are about to be requeued together. Returns `None` if none of them
    /// is a failure.
    pub(super) fn survey(
        &mut self,
        now: Timestamp,
        requeues: &[(TablePosition, ReturnCause)],
    ) -> Option<JointFailure> {
        let mut failed = requeues
            .iter()
            .filter(|(place, cause)| {
                verdict::is_failure(&self.rules, &self.describe_requeue(now, *place, *cause))
            })
            .map(|(place, cause)| (*place, *cause, self.failures_of(*place).saturating_add(1)));
        let (place, cause, failures) = failed.next()?;
        let mut joint = JointFailure {
            size: 1,
            worst: (place, failures),
            most_of_others: None,
            judged: 0,
            is_in_streak: false,
        };
        for (place, _, failures) in failed {
            joint.size += 1;
            joint.most_of_others = joint.most_of_others.max(Some(failures.min(joint.worst.1)));
            if failures > joint.worst.1 {
                joint.worst = (place, failures);
            }
        }
        if cause.is_loss() {
            joint.most_of_others = joint.most_of_others.max(self.others_in_loss(now, &joint));
        } else if cause == ReturnCause::Timeout && joint.worst.1 == 1 {
            // Until more is known, the others have only waited behind the oldest.
            joint.most_of_others = None;
        }
        joint.is_in_streak = verdict::is_singled_out(joint.worst.1, joint.most_of_others);
        Some(joint)
    }

    /// Returns the most failures of a message on another channel that may have the same process,
    /// and so may have caused this loss: one that was lost just now, or is being retried.
    fn others_in_loss(&mut self, now: Timestamp, joint: &JointFailure) -> Option<u32> {
        let (place, failures) = joint.worst;
        let (since, slot) = self.delivery_of(place)?;
        let state = self.failures.get_or_insert_default();
        let earlier = state.latest_loss.filter(|loss| {
            loss.place != place && since <= loss.at && now.since(loss.at) <= SAME_CRASH
        });
        state.latest_loss = earlier
            .filter(|loss| loss.failures >= failures)
            .or(Some(Loss {
                at: now,
                place,
                failures,
            }));
        let earlier = earlier.map(|loss| loss.failures);
        // The pass over the deliveries is made only if it can change the count.
        if self.histories.is_none()
            || state.evidence.streak() > STREAK_MAX + self.slots.get(slot).failures.since_ack
            || !verdict::is_singled_out(failures, joint.most_of_others.max(earlier))
        {
            return earlier;
        }
        let channel = self.slots.get(slot).channel;
        let elsewhere = self
            .slots
            .iter()
            .filter(|(_, other)| other.channel != channel && !other.is_reservation)
            .flat_map(|(_, other)| self.unacked_slab.newest_first(&other.unacked))
            .map(|delivery| self.failures_of(delivery.position))
            .filter(|failures| *failures > 0);
        earlier.max(elsewhere.max().map(|failures| failures.saturating_add(1)))
    }

    fn describe_requeue(
        &self,
        now: Timestamp,
        place: TablePosition,
        cause: ReturnCause,
    ) -> Requeue {
        let delivery = self.delivery_of(place);
        let message = self.table.get(place);
        Requeue {
            cause,
            held: delivery.map_or(Millis(0), |(since, _)| now.since(since)),
            is_leaving: delivery.is_some_and(|(_, at)| self.slots.get(at).failures.is_leaving),
            uncounted: message.map_or(0, |message| {
                (message.acquired_count).saturating_sub(message.delivery_count)
            }),
        }
    }

    /// Returns how often a message has failed under this leader. Beyond the limit of the
    /// histories, every requeue is taken for a failure.
    fn failures_of(&self, place: TablePosition) -> u32 {
        let Some(histories) = &self.histories else {
            return 0;
        };
        match histories.failure_record(place) {
            Some(record) => record.failures,
            None if histories.is_full() => {
                let message = self.table.get(place);
                message.map_or(0, |message| message.acquired_count)
            }
            None => 0,
        }
    }

    /// Judges one requeue of a joint failure, and pauses the queue if that is called for. `is_delayed`
    /// says that the message has a retry time of its own.
    pub(super) fn judge(
        &mut self,
        now: Timestamp,
        (place, cause): (TablePosition, ReturnCause),
        is_delayed: bool,
        joint: &mut JointFailure,
    ) -> Judgement {
        let requeue = self.describe_requeue(now, place, cause);
        if !verdict::is_failure(&self.rules, &requeue) {
            return Judgement::default();
        }
        let (circumstances, mut record) = self.record_failure(now, place, requeue, joint);
        let verdict = verdict::judge(&self.rules, &circumstances);
        record.is_counted = verdict.counts;
        let histories = self.histories.get_or_insert_default();
        histories.set_failure_record(place, record);
        let wait = self.random_wait(place, &verdict, joint);
        joint.judged += 1;
        let is_ordered = self.rules.single_active;
        let state = self.failures.get_or_insert_default();
        let clock = state.backoffs.clock(now);
        state.backoffs.on_settlement();
        state.is_unsorted |= is_ordered;
        // A fixed delay would keep the messages of a crash together for ever.
        let is_spread = |kind| kind == BackoffKind::Together && circumstances.has_one_cause();
        let backoff = wait.filter(|(_, kind)| !is_ordered && (!is_delayed || is_spread(*kind)));
        if is_delayed {
            // The application has chosen its own pace.
        } else if is_ordered && wait.is_some() {
            let step = verdict::ordered_step(&circumstances);
            state.pace.pause_in_order(clock, step);
        } else if circumstances.is_outage {
            state.pace.pause(clock);
        }
        Judgement {
            counts: verdict.counts,
            failures: record.failures,
            suspects: if cause.is_loss() { joint.size } else { 0 },
            backoff,
        }
    }

    /// Adds a failure to the evidence, and returns what is then known about it.
    fn record_failure(
        &mut self,
        now: Timestamp,
        place: TablePosition,
        requeue: Requeue,
        joint: &mut JointFailure,
    ) -> (Circumstances, FailureRecord) {
        let delivery = self.delivery_of(place);
        let failures = self.failures_of(place).saturating_add(1);
        let most_of_others = if verdict::is_exact(&self.rules, requeue.cause, joint.size) {
            None
        } else if place == joint.worst.0 {
            joint.most_of_others
        } else {
            Some(joint.worst.1)
        };
        let is_singled_out = verdict::is_singled_out(failures, most_of_others);
        let histories = self.histories.as_ref();
        let known = histories.and_then(|histories| histories.failure_record(place));
        let reason = histories.and_then(|histories| histories.get(place)?.reason.clone());
        let is_first = (self.failures.as_ref()).is_none_or(|it| it.evidence.latest().is_none());
        let inherits_streak = is_first && self.has_many_unblamed();
        let evidence = &mut self.failures.get_or_insert_default().evidence;
        if inherits_streak {
            evidence.inherit_streak(now);
        }
        let since = delivery.map_or(now, |(since, _)| since);
        let mut record = evidence.current_record(now, (since, place), known.copied());
        let is_witnessed = evidence.is_witnessed(&record, self.rules.single_active);
        // A message that has failed alone while others succeeded is no sign of an outage.
        let may_show_outage = !(is_witnessed && record.lone_failures > 0);
        let has_joined = may_show_outage
            && (is_singled_out || !joint.is_in_streak)
            && evidence.join_streak(now, &mut record);
        joint.is_in_streak |= has_joined;
        record.add_failure(failures, is_singled_out);
        evidence.on_failure(LatestFailure {
            at: now,
            cause: requeue.cause,
            held: requeue.held,
            reason,
        });
        let is_outage = evidence.is_outage();
        let streak = if may_show_outage {
            evidence.unanswered()
        } else {
            evidence.streak()
        };
        let consumer = delivery.map(|(_, at)| at);
        let is_consumer_in_doubt = is_singled_out
            && streak <= STREAK_MAX
            && consumer.is_some_and(|at| self.is_consumer_in_doubt(at, requeue.cause));
        let consumer_failures = consumer.map_or(0, |at| {
            let since_ack = &mut self.slots.get_mut(at).failures.since_ack;
            let is_first_failure = has_joined && failures == 1 && !requeue.cause.is_loss();
            *since_ack = since_ack.saturating_add(is_first_failure.into());
            *since_ack
        });
        let circumstances = Circumstances {
            requeue,
            joint_size: joint.size,
            failures,
            most_of_others,
            streak,
            is_outage,
            is_witnessed,
            consumer_failures,
            is_consumer_in_doubt,
        };
        (circumstances, record)
    }

    /// Returns whether many of the next messages have been requeued without a count before
    /// this leader took over. A failover may then have interrupted an outage.
    fn has_many_unblamed(&self) -> bool {
        let held = self.slots.iter().filter(|(_, slot)| !slot.is_reservation);
        let held = held.flat_map(|(_, slot)| self.unacked_slab.newest_first(&slot.unacked));
        let held = held.map(|delivery| delivery.position).take(EXAMINED_MAX);
        let unblamed = (self.ready.returned_positions().take(EXAMINED_MAX))
            .chain(
                self.delayed
                    .iter()
                    .flat_map(|all| all.positions().take(EXAMINED_MAX)),
            )
            .chain(held)
            .filter(|place| (self.histories.as_ref()).is_none_or(|all| all.get(*place).is_none()))
            .filter_map(|place| self.table.get(place))
            .filter(|message| message.acquired_count > message.delivery_count);
        unblamed.count() > STREAK_MAX as usize
    }

    /// Returns whether this consumer has not shown that it works, and gets the retries only because
    /// one that has not failed is busy.
    fn is_consumer_in_doubt(&self, at: u32, cause: ReturnCause) -> bool {
        let slot = self.slots.get(at);
        let is_busy = |other: &ConsumerSlot| {
            other.channel != slot.channel
                && other.consumer.is_some()
                && other.is_at_prefetch()
                && other.failures.since_ack == 0
        };
        // Some libraries reject their prefetched messages before they close.
        let has_failed = !cause.is_loss() && slot.failures.since_ack > 0;
        (has_failed || slot.ack_latency.acked_since().is_none())
            && self.slots.iter().any(|(_, other)| is_busy(other))
    }

    /// Chooses a time below the verdict's bound. The messages of a joint failure get one part of that
    /// span each, in their order. The oldest is the likeliest cause, and gets the last part.
    fn random_wait(
        &self,
        place: TablePosition,
        verdict: &Verdict,
        joint: &JointFailure,
    ) -> Option<(Millis, BackoffKind)> {
        let (bound, kind) = verdict.backoff?;
        let (id, message) = self.table.id_at(place).zip(self.table.get(place))?;
        let offset = splitmix64(id.0 ^ u64::from(message.acquired_count) << 40) % bound.0;
        let wait = match kind {
            BackoffKind::Alone => offset,
            BackoffKind::Together => {
                let part = joint.judged.checked_sub(1).unwrap_or(joint.size - 1);
                (u64::from(part) * bound.0 + offset) / u64::from(joint.size)
            }
        };
        Some((Millis(wait + 1), kind))
    }
}
