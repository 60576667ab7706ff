//! What `hold-timeout` does. It judges a parked message by how long that message has waited, so it
//! never closes a channel that has nothing parked.
//!
//! The timeout exists to end a wait that may be part of a cycle, so it must not restore the state
//! that led to the wait. A client that gets an answer decides itself what to do next. One that
//! publishes without confirms and holds deliveries is a *worker*: the message may be the result of
//! a job, whose ack waits for it. Closing that channel would requeue the job, which would then
//! produce the same result and the same wait again. A worker's message therefore always moves on,
//! and its channel stays open.

use crate::time::Millis;

/// What has been parked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// A message with a confirm, or a commit of which nothing has taken effect.
    Refusable,
    /// A message of an admitted commit, whose other messages may be enqueued already.
    CommitPart,
    /// A message with neither a confirm nor a transaction.
    Plain {
        /// Whether its connection has deliveries whose acks have not taken effect.
        is_of_worker: bool,
    },
}

/// What happens to something that is parked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeoutAction {
    /// It goes on waiting.
    Wait,
    /// The message is nacked, or the commit is rolled back.
    Refuse,
    /// The message is given up. Its channel is closed, because nothing else can tell the publisher.
    GiveUpAndClose,
    /// The message becomes a dead letter, and the acks behind it take effect.
    DeadLetter,
    /// The message enters its queue beyond the capacity, because it has no other place.
    Admit,
}

/// Whether the default dead-letter queue would take a message that is given up now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenUpSpace {
    /// It would.
    Free,
    /// It is on, but has no space.
    Full,
    /// It is off.
    Off,
}

/// The hold timeout of one queue.
#[derive(Clone, Copy, Debug)]
pub struct HoldTimeout {
    /// How long a message may wait.
    pub limit: Millis,
    /// The space for its messages in the default dead-letter queue.
    pub space: GivenUpSpace,
}

impl HoldTimeout {
    /// Returns whether a wait of this length has reached the timeout.
    pub fn is_reached(self, waited: Millis) -> bool {
        waited >= self.limit
    }

    /// Decides about something that has been parked for this long. `waiter` is called only once the
    /// timeout is reached, because counting deliveries takes locks.
    pub fn judge(self, waited: Millis, waiter: impl FnOnce() -> Waiter) -> TimeoutAction {
        if !self.is_reached(waited) {
            return TimeoutAction::Wait;
        }
        match waiter() {
            Waiter::CommitPart => TimeoutAction::Wait,
            Waiter::Refusable => TimeoutAction::Refuse,
            Waiter::Plain { is_of_worker } => match (is_of_worker, self.space) {
                (true, GivenUpSpace::Free) => TimeoutAction::DeadLetter,
                (true, GivenUpSpace::Full | GivenUpSpace::Off) => TimeoutAction::Admit,
                (false, GivenUpSpace::Full) => TimeoutAction::Wait,
                (false, GivenUpSpace::Free | GivenUpSpace::Off) => TimeoutAction::GiveUpAndClose,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::GivenUpSpace::{Free, Full, Off};
    use super::*;

    /// A queue, and the worker that takes its jobs and publishes to the next queue of a ring.
    struct Stage {
        /// For each ready job, the number of queues that it has yet to visit.
        ready: VecDeque<u8>,
        /// The jobs whose acks wait, each with the time at which its result was parked.
        held: VecDeque<(u8, u64)>,
    }

    impl Stage {
        fn size(&self) -> usize {
            self.ready.len() + self.held.len()
        }
    }

    #[test]
    fn only_a_message_that_has_waited_is_judged() {
        let plain = |is_of_worker| Waiter::Plain { is_of_worker };
        for (waiter, space, action) in [
            (Waiter::Refusable, Free, TimeoutAction::Refuse),
            (Waiter::Refusable, Full, TimeoutAction::Refuse),
            (Waiter::CommitPart, Free, TimeoutAction::Wait),
            (Waiter::CommitPart, Off, TimeoutAction::Wait),
            (plain(false), Free, TimeoutAction::GiveUpAndClose),
            (plain(false), Full, TimeoutAction::Wait),
            (plain(false), Off, TimeoutAction::GiveUpAndClose),
            (plain(true), Free, TimeoutAction::DeadLetter),
            (plain(true), Full, TimeoutAction::Admit),
            (plain(true), Off, TimeoutAction::Admit),
        ] {
            let limit = Millis(100);
            let timeout = HoldTimeout { limit, space };
            assert_eq!(timeout.judge(Millis(99), || waiter), TimeoutAction::Wait);
            assert_eq!(timeout.judge(Millis(100), || waiter), action);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_ring_of_workers_ends_each_job_exactly_once(
            backlogs in prop::collection::vec(prop::collection::vec(0..4u8, 0..30), 2..5),
            capacity in 0..12usize,
            prefetch in 1..8usize,
            limit in 0..5u64,
            spaces in prop::collection::vec(prop::sample::select(vec![Free, Full, Off]), 1..8),
        ) {
            let jobs: usize = backlogs.iter().map(Vec::len).sum();
            let mut ring = Vec::from_iter(backlogs.into_iter().map(|ready| Stage {
                ready: ready.into(),
                held: VecDeque::new(),
            }));
            let (mut ended, mut now, mut moved_at) = (0usize, 0u64, 0u64);
            while ring.iter().any(|stage| stage.size() > 0) {
                let timeout = HoldTimeout {
                    limit: Millis(limit),
                    space: spaces[now as usize % spaces.len()],
                };
                for at in 0..ring.len() {
                    let next = (at + 1) % ring.len();
                    while ring[at].held.len() < prefetch {
                        match ring[at].ready.pop_front() {
                            Some(0) => ended += 1,
                            Some(hops) => ring[at].held.push_back((hops, now)),
                            None => break,
                        }
                        moved_at = now;
                    }
                    while let Some(&(hops, since)) = ring[at].held.front() {
                        let action = if ring[next].size() <= capacity {
                            TimeoutAction::Admit
                        } else {
                            let worker = Waiter::Plain { is_of_worker: true };
                            timeout.judge(Millis(now - since), || worker)
                        };
                        match action {
                            TimeoutAction::Wait => break,
                            TimeoutAction::Admit => ring[next].ready.push_back(hops - 1),
                            TimeoutAction::DeadLetter => ended += 1,
                            TimeoutAction::Refuse | TimeoutAction::GiveUpAndClose => {
                                ended += usize::from(timeout.space == Free);
                                ring[at].ready.push_front(hops);
                                ring[at].held.pop_front();
                                continue;
                            }
                        }
                        ring[at].held.pop_front();
                        moved_at = now;
                    }
                }
                prop_assert_eq!(ended + ring.iter().map(Stage::size).sum::<usize>(), jobs);
                prop_assert!(now - moved_at <= limit, "the ring is deadlocked");
                prop_assert!(now < 10_000, "the same jobs return for ever");
                now += 1;
            }
        }
    }
}
