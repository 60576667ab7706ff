//! The rule for failed deliveries: which requeues are failures, which of those count towards the
//! delivery limit, and how long the message then waits.

use super::backoff::BackoffKind;
use crate::queue::rules::QueueRules;
use crate::settlement::ReturnCause;
use crate::time::Millis;

/// With more failing messages than this and no ack, the fault is not theirs.
pub(super) const STREAK_MAX: u32 = 10;

/// A delivery that is held for longer than this has probably not caused the end of its channel.
const RECENT: Millis = Millis(60_000);
/// After this many requeues without a count, nothing is taken for a deploy any more. A job that
/// always fails in a way that looks like one thus leaves in the end.
const EXCUSED_MAX: u32 = 50;

/// The first and the greatest bound of a wait, and of the pause of an outage.
const BACKOFF_MIN: Millis = Millis(100);
const BACKOFF_MAX: Millis = Millis(5_000);
/// The greatest bound after a reject that counts. Its client expects the message back soon.
// rabbitmq: such a message returns at once, and leaves at the limit
const REJECT_BACKOFF_MAX: Millis = Millis(1_250);
/// Messages that have failed together are spread over this many times as long as they were held,
/// so that the next failure has fewer of them.
const SPREAD_FACTOR: u64 = 8;
/// Messages that are still nacked together at this failure belong to a batch.
const BATCH_FAILURES: u32 = 5;
const SPREAD_MAX: Millis = Millis(30 * 60_000);

/// A delivery that ends in a requeue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requeue {
    pub(super) cause: ReturnCause,
    /// How long the consumer has had the delivery.
    pub(super) held: Millis,
    /// See `ConsumerFailures::is_leaving`.
    pub(super) is_leaving: bool,
    /// The message's earlier requeues that have not counted.
    pub(super) uncounted: u32,
}

impl Requeue {
    /// Returns for how long the delivery may have run before it failed, or 0 if it was only held.
    fn time_to_failure(&self) -> Millis {
        if !self.cause.is_loss() || self.held <= RECENT || self.uncounted >= EXCUSED_MAX {
            self.held
        } else {
            Millis(0)
        }
    }
}

/// All that is known about a failure.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances {
    pub(super) requeue: Requeue,
    /// How many deliveries have failed together.
    pub(super) joint_size: u32,
    /// The failures of the message, including this one.
    pub(super) failures: u32,
    /// The most failures of another message that may have caused this one.
    pub(super) most_of_others: Option<u32>,
    /// The queue's streak, including this failure. For a message that may be the sign of an outage,
    /// all unanswered ones.
    pub(super) streak: u32,
    pub(super) is_outage: bool,
    /// Whether other messages have succeeded since the message first failed.
    pub(super) is_witnessed: bool,
    /// The part of the streak that the consumer has caused since its own last ack.
    pub(super) consumer_failures: u32,
    /// Whether the consumer may be broken, while a working one is too busy to try the message.
    pub(super) is_consumer_in_doubt: bool,
}

impl Circumstances {
    /// Returns whether the deliveries of the joint failure have surely failed for one of them. Separate
    /// nacks can also just happen to arrive together, but not again and again.
    pub(super) fn has_one_cause(&self) -> bool {
        let cause = self.requeue.cause;
        cause.is_loss() || cause == ReturnCause::Timeout || self.failures >= BATCH_FAILURES
    }
}

/// What follows from a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Whether it counts towards the delivery limit.
    pub(super) counts: bool,
    /// The bound of the message's wait. With `None`, it is ready at once.
    pub(super) backoff: Option<(Millis, BackoffKind)>,
}

/// Returns whether a requeue is a failure. One that looks like a deploy is not: a consumer that
/// returns its prefetched messages after its cancel, or a proper close long after the delivery.
pub(super) fn is_failure(rules: &QueueRules, requeue: &Requeue) -> bool {
    let is_deploy = match requeue.cause {
        ReturnCause::Nack | ReturnCause::Reject | ReturnCause::Recover => requeue.is_leaving,
        ReturnCause::ChannelClosed => requeue.held > RECENT,
        ReturnCause::ConnectionLost
        | ReturnCause::Timeout
        | ReturnCause::NodeDown
        | ReturnCause::Broker => false,
    };
    rules.counts_towards_limit(requeue.cause) && (!is_deploy || requeue.uncounted >= EXCUSED_MAX)
}

/// Decides whether a failure counts, and how long its message waits.
pub(super) fn judge(rules: &QueueRules, failure: &Circumstances) -> Verdict {
    let cause = failure.requeue.cause;
    let is_singled_out = is_singled_out(failure.failures, failure.most_of_others);
    let is_exact = is_exact(rules, cause, failure.joint_size);
    let do_others_work = if cause.is_loss() {
        // Some libraries reject their prefetched messages before they close.
        failure.streak.saturating_sub(failure.consumer_failures) <= STREAK_MAX
    } else {
        failure.streak.max(failure.consumer_failures) <= STREAK_MAX
    };
    // rabbitmq: a nack never counts, so the default limit needs more evidence for one.
    let lacks_witness = matches!(cause, ReturnCause::Nack | ReturnCause::Recover)
        && !rules.is_delivery_limit_set
        && !failure.is_witnessed;
    let counts = is_singled_out
        && do_others_work
        && (is_exact || !lacks_witness && !failure.is_consumer_in_doubt);

    let bound = doubled(failure.failures.saturating_sub(2));
    let backoff = if is_exact && counts || failure.failures == 1 && !failure.is_outage {
        None
    } else if counts && cause == ReturnCause::Reject {
        Some((bound.min(REJECT_BACKOFF_MAX), BackoffKind::Alone))
    } else if is_singled_out {
        Some((bound, BackoffKind::Alone))
    } else {
        Some((bound.max(spread(failure)), BackoffKind::Together))
    };
    Verdict { counts, backoff }
}

/// Returns the span over which messages that have failed together are to be spread.
fn spread(failure: &Circumstances) -> Millis {
    let span = Millis((failure.requeue.time_to_failure().0).saturating_mul(SPREAD_FACTOR));
    match failure.requeue.cause {
        cause if cause.is_loss() => span.min(SPREAD_MAX),
        _ if failure.has_one_cause() => span.min(RECENT),
        _ => Millis(0),
    }
}

/// Returns whether a message has failed alone, or twice as often as any that failed with it.
pub(super) fn is_singled_out(failures: u32, most_of_others: Option<u32>) -> bool {
    most_of_others.is_none_or(|most| failures / 2 >= most)
}

/// Returns whether a client names a few messages under a limit that the user has set. It then
/// expects each requeue to count, and to be delivered again at once.
pub(super) fn is_exact(rules: &QueueRules, cause: ReturnCause, joint_size: u32) -> bool {
    rules.is_delivery_limit_set
        && !cause.is_loss()
        && cause != ReturnCause::Timeout
        && joint_size <= STREAK_MAX
}

/// Returns how long a single active consumer must be left with a few messages, so that the next
/// failure of this kind has only those.
pub(super) fn ordered_step(failure: &Circumstances) -> Millis {
    Millis(failure.requeue.time_to_failure().0.saturating_mul(2))
}

/// Returns the first bound of a wait, doubled so many times.
pub(super) fn doubled(times: u32) -> Millis {
    Millis(BACKOFF_MIN.0 << times.min(16)).min(BACKOFF_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{DeliveryLimitCounts, QueueKind, QueueSettings};
    use ReturnCause::*;

    fn rules(is_delivery_limit_set: bool, counts: DeliveryLimitCounts) -> QueueRules {
        let settings = QueueSettings {
            delivery_limit: Some(20),
            is_delivery_limit_set,
            delivery_limit_counts: counts,
            isolate_poison_messages: true,
            ..QueueSettings::default()
        };
        QueueRules::new(QueueKind::Quorum, &settings)
    }

    /// The third failure of a message that is alone in its queue.
    fn lone(cause: ReturnCause) -> Circumstances {
        Circumstances {
            requeue: Requeue {
                cause,
                held: Millis(1_000),
                is_leaving: false,
                uncounted: 0,
            },
            joint_size: 1,
            failures: 3,
            most_of_others: None,
            streak: 1,
            is_outage: false,
            is_witnessed: false,
            consumer_failures: 0,
            is_consumer_in_doubt: false,
        }
    }

    const CAUSES: [ReturnCause; 6] = [
        Nack,
        Recover,
        Reject,
        Timeout,
        ChannelClosed,
        ConnectionLost,
    ];

    #[test]
    fn each_cause_counts_only_in_its_circumstances() {
        type Change = fn(&mut Circumstances);
        // For each of `CAUSES`, `+` if it counts: under the default limit, and under a set one.
        let table: [(Change, &str, &str); 9] = [
            (|_| {}, "--++++", "++++++"),
            (|it| it.is_witnessed = true, "++++++", "++++++"),
            (|it| it.streak = 10, "--++++", "++++++"),
            (|it| it.streak = 11, "------", "------"),
            (|it| it.most_of_others = Some(1), "--++++", "++++++"),
            (|it| it.most_of_others = Some(2), "------", "------"),
            (|it| it.consumer_failures = 11, "----++", "----++"),
            (
                |it| (it.streak, it.consumer_failures) = (50, 49),
                "----++",
                "----++",
            ),
            (|it| it.is_consumer_in_doubt = true, "------", "+++---"),
        ];
        for (row, (change, by_default, if_set)) in table.into_iter().enumerate() {
            for (is_set, expected) in [(false, by_default), (true, if_set)] {
                let rules = rules(is_set, DeliveryLimitCounts::Returns);
                let counted = CAUSES.map(|cause| {
                    let mut failure = lone(cause);
                    change(&mut failure);
                    if judge(&rules, &failure).counts {
                        '+'
                    } else {
                        '-'
                    }
                });
                assert_eq!(String::from_iter(counted), expected, "row {row}, {is_set}");
            }
        }
    }

    #[test]
    fn a_deploy_is_no_failure_until_a_message_has_been_excused_too_often() {
        let rules = rules(false, DeliveryLimitCounts::Returns);
        let failures = |change: fn(&mut Requeue)| {
            CAUSES.map(|cause| {
                let mut requeue = lone(cause).requeue;
                change(&mut requeue);
                u8::from(is_failure(&rules, &requeue))
            })
        };
        assert_eq!(failures(|it| it.is_leaving = true), [0, 0, 0, 1, 1, 1]);
        assert_eq!(failures(|it| it.held = Millis(60_001)), [1, 1, 1, 1, 0, 1]);
        let exhausted = |it: &mut Requeue| {
            (it.is_leaving, it.held, it.uncounted) = (true, Millis(60_001), EXCUSED_MAX);
        };
        assert_eq!(failures(exhausted), [1; 6]);
        assert!(!is_failure(&rules, &lone(Broker).requeue));
    }

    #[test]
    fn what_the_limit_ignores_is_no_failure() {
        let rules = rules(false, DeliveryLimitCounts::Failures);
        let failures = CAUSES.map(|cause| u8::from(is_failure(&rules, &lone(cause).requeue)));
        assert_eq!(failures, [0, 0, 1, 0, 1, 1]);
    }

    #[test]
    fn waits_double_from_the_second_failure_and_spread_those_that_failed_together() {
        let by_default = rules(false, DeliveryLimitCounts::Returns);
        let bounds = [1, 2, 3, 7, 8, u32::MAX].map(|failures| {
            let failure = Circumstances {
                failures,
                ..lone(Nack)
            };
            judge(&by_default, &failure).backoff.map_or(0, |it| it.0.0)
        });
        assert_eq!(bounds, [0, 100, 200, 3_200, 5_000, 5_000]);
        let together = Circumstances {
            most_of_others: Some(3),
            ..lone(ConnectionLost)
        };
        let spread = Some((Millis(8_000), BackoffKind::Together));
        assert_eq!(judge(&by_default, &together).backoff, spread);
        let rejected = Circumstances {
            failures: 20,
            ..lone(Reject)
        };
        let soon = Some((REJECT_BACKOFF_MAX, BackoffKind::Alone));
        assert_eq!(judge(&by_default, &rejected).backoff, soon);
        let set = rules(true, DeliveryLimitCounts::Returns);
        assert_eq!(judge(&set, &lone(Nack)).backoff, None);
    }
}
