//! The rules for one requeue: whether it counts, and what becomes of its message. They never look
//! at how other messages fare.

use crate::queue::rules::QueueRules;
use crate::settings::DeliveryLimitCounts;
use crate::settlement::{Requeue, ReturnCause};
use crate::time::Millis;

/// A message is in an endless loop once it has been requeued this often.
const LOOP_REQUEUES: u32 = 100;
/// The first and the longest time from one delivery of such a message to the next.
const WAIT_MIN: Millis = Millis(10);
const WAIT_MAX: Millis = Millis(1_000);

/// Which deliveries may be the reason for a requeue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::queue) enum Blame {
    /// Only this one, or it has to answer for them all.
    Sole,
    /// An older one of its channel is unsettled, and the channel may be about to close for that.
    BehindOlder,
    /// Its channel has ended, and any of several may have caused that.
    Shared,
    /// Its channel has ended, and another answers for that.
    Other,
}

/// All that decides about a requeue.
#[derive(Clone, Copy, Debug)]
pub(in crate::queue) struct Circumstances {
    pub(in crate::queue) requeue: Requeue,
    pub(in crate::queue) blame: Blame,
    /// The message's counts before this requeue.
    pub(in crate::queue) delivery_count: u32,
    pub(in crate::queue) acquired_count: u32,
    /// For how long the consumer has had the delivery. `None` unless the message could go back to
    /// that consumer at once.
    pub(in crate::queue) held: Option<Millis>,
}

/// What becomes of a requeued message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::queue) enum Outcome {
    /// It is ready at once, or after a delay of its own.
    Return,
    /// It is ready in its place, but its delivery waits for at most this long.
    Slow(Millis),
    /// It is beyond the limit, and waits for the older delivery or the end of its channel.
    AwaitOlder,
    /// It is beyond the limit, and stays as a suspect.
    Suspect,
    /// It is dead-lettered or dropped.
    GiveUp,
}

/// Returns whether a requeue raises the delivery count.
// rabbitmq: quorum, delivery counting
pub(in crate::queue) fn counts(rules: &QueueRules, requeue: Requeue) -> bool {
    let counts_returns = rules.delivery_limit_counts == DeliveryLimitCounts::Returns;
    match requeue.cause {
        _ if requeue.is_excused => false,
        ReturnCause::Broker => false,
        ReturnCause::Reject | ReturnCause::ChannelClosed | ReturnCause::ConnectionLost => true,
        ReturnCause::Timeout | ReturnCause::NodeDown => counts_returns,
        ReturnCause::Nack | ReturnCause::Recover => counts_returns && !rules.ignores_nacks,
    }
}

/// Returns whether a requeue counts, and what becomes of its message.
pub(in crate::queue) fn judge(rules: &QueueRules, case: &Circumstances) -> (bool, Outcome) {
    let counts = counts(rules, case.requeue);
    let is_beyond = rules.over_delivery_limit(case.delivery_count.saturating_add(counts.into()));
    let outcome = if !rules.isolates {
        // A dead letter that has returned to this queue may be beyond the limit already.
        if is_beyond && case.requeue.is_clients() {
            Outcome::GiveUp
        } else {
            Outcome::Return
        }
    } else if counts && is_beyond {
        match case.blame {
            _ if rules.delivery_limit == Some(0) => Outcome::GiveUp,
            Blame::Sole => Outcome::GiveUp,
            Blame::BehindOlder => Outcome::AwaitOlder,
            Blame::Shared => Outcome::Suspect,
            Blame::Other => Outcome::Return,
        }
    } else if counts && rules.delivery_limit.is_some() {
        Outcome::Return
    } else {
        wait_in_loop(case).map_or(Outcome::Return, Outcome::Slow)
    };
    (counts, outcome)
}

fn wait_in_loop(case: &Circumstances) -> Option<Millis> {
    let doublings = case.acquired_count.checked_sub(LOOP_REQUEUES)?;
    let period = WAIT_MAX.min(Millis(WAIT_MIN.0 << doublings.min(16)));
    let held = case.held.filter(|held| *held < period)?;
    Some(Millis(period.0 - held.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{QueueKind, QueueSettings, QuorumDefaults};
    use ReturnCause::*;

    fn rules(change: impl FnOnce(&mut QueueSettings)) -> QueueRules {
        let mut settings = QueueSettings::of_kind(QueueKind::Quorum, &QuorumDefaults::default());
        change(&mut settings);
        QueueRules::new(QueueKind::Quorum, &settings)
    }

    fn lone(cause: ReturnCause, requeues: u32) -> Circumstances {
        Circumstances {
            requeue: cause.into(),
            blame: Blame::Sole,
            delivery_count: requeues,
            acquired_count: requeues,
            held: Some(Millis(0)),
        }
    }

    #[test]
    fn the_cause_and_the_kind_of_limit_decide_what_counts() {
        let columns = [
            rules(|_| {}),
            rules(|it| it.ignores_nacks = false),
            rules(|it| it.delivery_limit_counts = DeliveryLimitCounts::Failures),
        ];
        for (causes, expected) in [
            (&[Reject, ChannelClosed, ConnectionLost][..], [true; 3]),
            (&[Timeout, NodeDown], [true, true, false]),
            (&[Nack, Recover], [false, true, false]),
            (&[Broker], [false; 3]),
        ] {
            for cause in causes.iter().copied() {
                let of = |requeue| columns.each_ref().map(|rules| counts(rules, requeue));
                assert_eq!(of(cause.into()), expected, "{cause:?}");
                assert_eq!(of(cause.excused_if(true)), [false; 3], "{cause:?}");
            }
        }
    }

    #[test]
    fn a_classic_queue_without_delayed_retries_counts_no_nack() {
        let settings = QueueSettings::of_kind(QueueKind::Classic, &QuorumDefaults::default());
        let rules = QueueRules::new(QueueKind::Classic, &settings);
        let counted = [Nack, Recover, Reject].map(|cause| counts(&rules, cause.into()));
        assert_eq!(counted, [false, false, true]);
    }

    #[test]
    fn only_a_loop_that_no_limit_ends_is_slowed() {
        let wait = |rules: &QueueRules, case| match judge(rules, &case).1 {
            Outcome::Slow(wait) => wait.0,
            _ => 0,
        };
        let by_default = rules(|_| {});
        let waits = [99, 100, 101, 106, 107, u32::MAX].map(|n| wait(&by_default, lone(Nack, n)));
        assert_eq!(waits, [0, 10, 20, 640, 1_000, 1_000]);
        for (held, expected) in [(Some(300), 700), (Some(1_000), 0), (None, 0)] {
            let held = held.map(Millis);
            let case = Circumstances {
                held,
                ..lone(Nack, 200)
            };
            assert_eq!(wait(&by_default, case), expected);
        }
        let unlimited = rules(|it| it.delivery_limit = None);
        assert_eq!(wait(&unlimited, lone(Reject, 200)), 1_000);
        let limited = rules(|it| it.delivery_limit = Some(500));
        assert_eq!(wait(&limited, lone(Reject, 200)), 0);
        let plain = rules(|it| (it.isolate_poison_messages, it.delivery_limit) = (false, None));
        assert_eq!(wait(&plain, lone(Nack, 200)), 0);
    }

    #[test]
    fn blame_matters_only_beyond_a_limit_above_zero() {
        use Blame::*;
        let outcomes = |rules: QueueRules, requeues| {
            [Sole, BehindOlder, Shared, Other].map(|blame| {
                let case = lone(Reject, requeues);
                judge(&rules, &Circumstances { blame, ..case }).1
            })
        };
        assert_eq!(outcomes(rules(|_| {}), 19), [Outcome::Return; 4]);
        let beyond = [
            Outcome::GiveUp,
            Outcome::AwaitOlder,
            Outcome::Suspect,
            Outcome::Return,
        ];
        assert_eq!(outcomes(rules(|_| {}), 20), beyond);
        let once = rules(|it| it.delivery_limit = Some(0));
        assert_eq!(outcomes(once, 0), [Outcome::GiveUp; 4]);
        let plain = rules(|it| it.isolate_poison_messages = false);
        assert_eq!(outcomes(plain, 20), [Outcome::GiveUp; 4]);
    }
}
