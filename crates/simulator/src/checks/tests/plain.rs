//! The rules for publishes without confirms, for the workers that send them, and for alarms.

use broker_core::dead_letter::GiveUpReason::{
    self, HoldTimeout, NodeStopped, QueueDeleted, QueueUnreachable,
};
use broker_core::queue::RemovalReason;

use super::removals::in_the_end;
use super::{FIRST, History, PUBLISHER, again};
use crate::history::CopyStep::{Arrived, Dispatched};
use crate::history::Step::{Acked, Nacked, Plain, Published, ResultOf};
use crate::history::{Check, Event, MessageId, Place};
use crate::queues::Queue;

const JOB: MessageId = 1;
const RESULT: MessageId = 2;
const WORKER: u64 = 2;

impl History {
    fn plain(self, message: MessageId) -> Self {
        self.steps(PUBLISHER, message, &[Plain, Published])
    }

    fn given_up(self, message: MessageId, reason: GiveUpReason) -> Self {
        let (node, queue) = (self.node, self.incarnation());
        let outcome = RemovalReason::DefaultDeadLetterQueue;
        self.then(Event::GivenUp {
            node,
            queue,
            message,
            reason,
            outcome,
        })
        .then(Event::Removed(vec![(outcome, 1)]))
    }

    /// The message arrives, and connection 3 acks it.
    fn consumed(self, message: MessageId) -> Self {
        self.copy_step(message, Arrived)
            .steps(3, message, &[FIRST, Acked])
            .removed(message, RemovalReason::Acked)
    }

    fn dead_lettered(self, message: MessageId, reason: GiveUpReason) -> Self {
        let (queue, dead) = (self.queue, Queue::DefaultDeadLetters);
        self.given_up(message, reason)
            .in_queue(dead)
            .consumed(message)
            .in_queue(queue)
    }

    fn alarm(self) -> Self {
        let (fault, disturbed) = Default::default();
        self.then(Event::FaultBegan { fault, disturbed })
            .then(Event::AlarmRaised(3))
    }

    /// The worker gets the job, publishes its result, and acks.
    fn processed(self) -> Self {
        let queue = self.queue;
        self.stored(JOB)
            .delivered(JOB)
            .in_queue(queue.result_queue().unwrap())
            .steps(WORKER, RESULT, &[ResultOf(JOB), Plain, Published])
            .in_queue(queue)
            .steps(WORKER, JOB, &[Acked])
    }
}

#[test]
fn only_a_prompt_crash_of_its_node_loses_a_plain_message() {
    let published = || History::of(Queue::Plain).plain(1);
    assert_eq!(in_the_end(&published().consumed(1)), []);
    assert_eq!(in_the_end(&published().then(Event::Ended(1))), []);
    for lost in [
        published().then(Event::Closing(PUBLISHER)),
        published().then(Event::Ended(2)),
        published().then(Event::Stopped(1)).then(Event::Ended(1)),
        published().wait(9_000).then(Event::Ended(1)),
    ] {
        assert_eq!(in_the_end(&lost), [Check::PlainLoss]);
    }
}

#[test]
fn a_message_is_given_up_for_a_true_reason_and_then_arrives() {
    let published = || History::of(Queue::Results).plain(1);
    for reason in [HoldTimeout, NodeStopped, QueueUnreachable, QueueDeleted] {
        published()
            .dead_lettered(1, reason)
            .violates(&[Check::GivenUp]);
    }
    for (history, reason) in [
        (published().wait(1_500), HoldTimeout),
        (published().then(Event::Stopping(1)), NodeStopped),
        (published().fault(1), QueueUnreachable),
    ] {
        assert_eq!(in_the_end(&history.clone().dead_lettered(1, reason)), []);
        let in_file = history.given_up(1, reason);
        assert_eq!(
            in_the_end(&in_file.clone().then(Event::Ended(1))),
            [Check::PlainLoss]
        );
        assert_eq!(in_the_end(&in_file.then(Event::FilesLost(1))), []);
    }
}

#[test]
fn messages_wait_for_an_absent_home_in_order_and_their_publisher_stays() {
    let queue = Queue::PlainClassic;
    let absent = History::of(queue).then(Event::Placed(queue, Place::Node(3)));
    let waiting = || absent.clone().fault(3).plain(1).plain(2);
    waiting().consumed(1).consumed(2).violates(&[]);
    waiting()
        .copy_step(2, Arrived)
        .copy_step(1, Arrived)
        .violates(&[Check::Order]);
    waiting()
        .wait(30_000)
        .given_up(1, QueueUnreachable)
        .violates(&[]);
    waiting()
        .wait(20_000)
        .given_up(1, QueueUnreachable)
        .violates(&[Check::GivenUp]);
    waiting()
        .then(Event::Failed(PUBLISHER))
        .violates(&[Check::AbsentHome]);
}

#[test]
fn a_home_gives_up_its_own_messages_only_if_it_fails() {
    let queue = Queue::PlainClassic;
    let given_up = |home, end| {
        let placed = History::of(queue).then(Event::Placed(queue, Place::Node(home)));
        let published = placed.fault(home).plain(1);
        published.given_up(1, QueueUnreachable).then(end)
    };
    given_up(1, Event::FatalError(1)).violates(&[]);
    given_up(1, Event::Ended(1)).violates(&[Check::GivenUp]);
    given_up(1, Event::FatalError(2)).violates(&[Check::GivenUp]);
    given_up(3, Event::FatalError(1)).violates(&[Check::GivenUp]);
}

#[test]
fn a_job_is_removed_only_with_its_result() {
    let removed = |history: History| {
        history
            .removed(JOB, RemovalReason::Acked)
            .in_queue(Queue::Results)
    };
    let processed = || History::of(Queue::Jobs).processed();
    assert_eq!(in_the_end(&removed(processed()).consumed(RESULT)), []);
    let crash = |history: History| history.fault(WORKER).then(Event::Ended(WORKER));
    assert_eq!(in_the_end(&crash(removed(processed()))), []);
    let timed_out = processed().in_queue(Queue::Results).wait(1_500);
    let kept = timed_out.dead_lettered(RESULT, HoldTimeout);
    assert_eq!(in_the_end(&removed(kept.in_queue(Queue::Jobs))), []);
    let parked = || removed(processed()).wait(1_500);
    for early in [
        parked().consumed(RESULT),
        parked().dead_lettered(RESULT, HoldTimeout),
        crash(parked()),
    ] {
        assert_eq!(in_the_end(&early), [Check::JobResult]);
    }
}

#[test]
fn an_ack_becomes_a_requeue_only_while_a_publish_before_it_waits() {
    let waiting = || {
        History::of(Queue::Jobs)
            .processed()
            .in_queue(Queue::Results)
    };
    let stored = || waiting().copy_step(RESULT, Arrived);
    let redelivered = |history: History| {
        history
            .in_queue(Queue::Jobs)
            .copy_step(JOB, Dispatched)
            .steps(3, JOB, &[again(1)])
    };
    redelivered(waiting().wait(1_500).given_up(RESULT, HoldTimeout)).violates(&[Check::Duplicate]);
    redelivered(waiting().then(Event::Closing(WORKER))).violates(&[]);
    redelivered(stored().then(Event::Closing(WORKER))).violates(&[Check::Duplicate]);
    let closed = waiting()
        .then(Event::Closing(WORKER))
        .then(Event::Closed(WORKER));
    redelivered(closed).violates(&[Check::Duplicate]);
}

#[test]
fn a_hold_timeout_closes_neither_an_idle_publisher_nor_a_worker() {
    let closed = |history: History, client| history.wait(1_500).then(Event::Failed(client));
    let published = || History::of(Queue::Results).plain(1);
    closed(published(), PUBLISHER).violates(&[]);
    closed(published().copy_step(1, Arrived), PUBLISHER).violates(&[Check::GivenUp]);
    closed(History::of(Queue::Jobs).processed(), WORKER).violates(&[Check::GivenUp]);
}

#[test]
fn a_retry_does_not_wait_for_its_own_queue() {
    let waited = |history: History| {
        let retried = history.processed().wait(3_000).consumed(RESULT);
        in_the_end(&retried.removed(JOB, RemovalReason::Acked))
    };
    assert_eq!(waited(History::of(Queue::Retried)), [Check::RetryWait]);
    assert_eq!(waited(History::of(Queue::Retried).alarm()), []);
}

#[test]
fn an_alarm_only_delays() {
    let blocked = |queue| History::of(queue).alarm().plain(1).wait(3_000);
    let nacked = |history: History| history.steps(PUBLISHER, 1, &[Nacked]);
    nacked(blocked(Queue::Capacity)).violates(&[Check::Alarm]);
    nacked(blocked(Queue::Capacity).fault(2)).violates(&[]);
    nacked(blocked(Queue::MaxLength)).violates(&[]);
    blocked(Queue::Plain)
        .then(Event::Failed(PUBLISHER))
        .violates(&[Check::Alarm]);
    let cleared = || blocked(Queue::Results).then(Event::AlarmCleared(3));
    cleared()
        .wait(1_000)
        .given_up(1, HoldTimeout)
        .violates(&[Check::Alarm]);
    cleared().wait(1_500).given_up(1, HoldTimeout).violates(&[]);
}
