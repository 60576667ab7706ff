//! Each rule notices a history that breaks it, and accepts the nearest one that does not.

mod conversions;
mod dead_letters;
mod failures;
mod pipelines;
mod plain;
mod removals;
mod work_queues;

use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::{Setup, Verdict};
use crate::every_check::witness;
use crate::excuse::Excuse;
use crate::history::Step::{
    Acked, Buffered, Confirmed, Keyed, Published, Rejected, Requeued, Returned,
};
use crate::history::{
    Answer, Check, ConnectionId, CopyStep, Event, Incarnation, MessageId, Place, QueueStep, Record,
    Request, Step,
};
use crate::pipeline::Pipeline;
use crate::queues::{LENGTH_LIMIT, PREFETCH, PUBLISH_WINDOW, Queue};
use crate::role::Role;

const PUBLISHER: ConnectionId = 1;
const ADMINISTRATOR: ConnectionId = 3;
const FIRST: Step = Step::Delivered {
    redelivered: false,
    count: 0,
};

fn judge(records: &[Record], is_drained: bool) -> Verdict {
    judge_with(records, None, is_drained)
}

fn judge_with(records: &[Record], pipeline: Option<&Pipeline>, is_drained: bool) -> Verdict {
    let group_size = 3;
    let verdict = super::judge(
        records,
        Setup {
            group_size,
            pipeline,
        },
        is_drained,
    );
    for violation in &verdict.violations {
        witness(violation.check);
    }
    verdict
}

fn again(count: u32) -> Step {
    let redelivered = true;
    Step::Delivered { redelivered, count }
}

/// A history of one queue, with 10 ms between events. Connection `n` is to node `n`.
#[derive(Clone)]
struct History {
    queue: Queue,
    /// The node that reports the queue's steps.
    node: u64,
    now: Duration,
    records: Vec<Record>,
}

impl History {
    fn of(queue: Queue) -> Self {
        let (now, records) = Default::default();
        (1..=3).fold(
            Self {
                queue,
                node: 1,
                now,
                records,
            },
            Self::connect,
        )
    }

    fn then(mut self, event: Event) -> Self {
        let at = self.now;
        self.records.push(Record { at, event });
        self.wait(10)
    }

    fn wait(mut self, ms: u64) -> Self {
        self.now += Duration::from_millis(ms);
        self
    }

    fn connect(self, connection: ConnectionId) -> Self {
        let (node, role) = (connection, Role::Consumer(self.queue));
        self.then(Event::Connected {
            connection,
            node,
            role,
        })
    }

    fn steps(self, connection: ConnectionId, message: MessageId, steps: &[Step]) -> Self {
        let queue = self.queue;
        steps.iter().fold(self, |history, &step| {
            history.then(Event::Message {
                connection,
                queue,
                message,
                step,
            })
        })
    }

    /// Makes the later steps happen in another queue.
    fn in_queue(self, queue: Queue) -> Self {
        Self { queue, ..self }
    }

    /// Makes another node report the later steps of the queue.
    fn on_node(self, node: u64) -> Self {
        Self { node, ..self }
    }

    fn confirmed(self, message: MessageId) -> Self {
        self.steps(PUBLISHER, message, &[Published, Confirmed])
    }

    /// Returns the incarnation that was created last.
    fn incarnation(&self) -> Incarnation {
        let is_creation = |record: &&Record| {
            matches!(
                record.event,
                Event::Queue {
                    step: QueueStep::Created,
                    ..
                }
            )
        };
        let id = self.records.iter().filter(is_creation).count() as u64;
        Incarnation {
            queue: self.queue,
            id,
        }
    }

    fn queue_step(self, step: QueueStep) -> Self {
        let mut queue = self.incarnation();
        queue.id += u64::from(step == QueueStep::Created);
        let node = self.node;
        self.then(Event::Queue { node, queue, step })
    }

    fn copy_step(self, message: MessageId, step: CopyStep) -> Self {
        let (node, queue, entry) = (self.node, self.incarnation(), message);
        self.then(Event::Copy {
            node,
            queue,
            entry,
            message,
            step,
        })
    }

    /// Like `confirmed`, and the queue reports the arrival.
    fn stored(self, message: MessageId) -> Self {
        let published = self.steps(PUBLISHER, message, &[Published]);
        published
            .copy_step(message, CopyStep::Arrived)
            .steps(PUBLISHER, message, &[Confirmed])
    }

    /// Connection 2 gets the message.
    fn delivered(self, message: MessageId) -> Self {
        self.copy_step(message, CopyStep::Dispatched)
            .steps(2, message, &[FIRST])
    }

    fn removed(self, message: MessageId, reason: RemovalReason) -> Self {
        self.copy_step(message, CopyStep::Removed(reason))
    }

    fn purged(self, message: MessageId) -> Self {
        self.queue_step(QueueStep::Purging)
            .removed(message, RemovalReason::Purged)
    }

    fn request(self, request: Request) -> Self {
        let queue = self.incarnation();
        self.then(Event::Requested(ADMINISTRATOR, queue, request))
    }

    fn answer(self, answer: Answer) -> Self {
        self.then(Event::Answered(ADMINISTRATOR, answer))
    }

    /// Makes the node the leader of the queue's group.
    fn led_by(self, leader: u64) -> Self {
        let (queue, group, term) = (self.queue, 1, 1);
        self.then(Event::Placed(queue, Place::Group(group)))
            .then(Event::Elected {
                group,
                term,
                leader,
            })
            .wait(200)
    }

    fn fault(self, node: u64) -> Self {
        let (fault, disturbed) = (String::new(), vec![node]);
        let may_stall = vec![node];
        self.then(Event::EpisodeBegan { may_stall })
            .then(Event::FaultBegan { fault, disturbed })
    }

    #[track_caller]
    fn violates(&self, checks: &[Check]) {
        let violations = judge(&self.records, false).violations;
        assert_eq!(
            Vec::from_iter(violations.iter().map(|own| own.check)),
            checks
        );
    }
}

#[test]
fn a_confirmed_message_must_be_acknowledged_in_the_end() {
    let lost = |history: &History| judge(&history.records, true).violations;
    let history = History::of(Queue::Work)
        .confirmed(1)
        .steps(2, 1, &[FIRST, Requeued]);
    assert_eq!(lost(&history)[0].check, Check::Lost);
    assert!(lost(&history.steps(2, 1, &[again(1), Acked])).is_empty());
}

#[test]
fn a_message_without_another_target_must_reach_the_default_dead_letter_queue() {
    let lost = |history: &History| judge(&history.records, true).violations;
    for (queue, steps) in [
        (Queue::NoExchange, [again(3), Requeued]),
        (Queue::Unroutable, [FIRST, Rejected]),
    ] {
        let dead = History::of(queue).confirmed(1).steps(2, 1, &steps);
        assert_eq!(lost(&dead)[0].check, Check::Lost);
        let arrived = dead.in_queue(Queue::DefaultDeadLetters);
        assert!(lost(&arrived.steps(3, 1, &[again(4), Acked])).is_empty());
    }
}

#[test]
fn a_dead_letter_reaches_only_its_own_target_and_twice_only_after_a_failover() {
    let arrived = |source, target| {
        let dead = History::of(source).led_by(1).confirmed(1).in_queue(target);
        dead.steps(2, 1, &[again(4), Acked])
    };
    arrived(Queue::Retries, Queue::DefaultDeadLetters).violates(&[Check::Invented]);
    arrived(Queue::Unroutable, Queue::DeadLetters).violates(&[Check::Invented]);
    let once = arrived(Queue::Unroutable, Queue::DefaultDeadLetters);
    once.clone()
        .steps(3, 1, &[again(4)])
        .violates(&[Check::Duplicate]);
    once.clone()
        .fault(4)
        .steps(3, 1, &[again(4)])
        .violates(&[Check::Duplicate]);
    once.fault(1).steps(3, 1, &[again(4)]).violates(&[]);
}

#[test]
fn only_published_and_committed_messages_are_delivered() {
    let history = History::of(Queue::Transactions);
    history
        .clone()
        .steps(2, 1, &[FIRST])
        .violates(&[Check::Invented]);
    let buffered = history.steps(PUBLISHER, 1, &[Buffered]);
    buffered
        .clone()
        .steps(2, 1, &[FIRST])
        .violates(&[Check::Transaction]);
    buffered.confirmed(1).steps(2, 1, &[FIRST]).violates(&[]);
}

#[test]
fn a_message_of_a_stream_keeps_its_offset_and_no_consumer_skips_it() {
    let read = |offset| Step::Read { offset };
    let holds =
        |messages: &[(u64, MessageId)]| Event::StreamHolds(Queue::Stream, messages.to_vec());
    let history = History::of(Queue::Stream)
        .confirmed(1)
        .confirmed(2)
        .steps(2, 1, &[read(0)]);
    history.clone().then(holds(&[(0, 1), (1, 2)])).violates(&[]);
    history
        .clone()
        .then(holds(&[(0, 1)]))
        .violates(&[Check::Lost]);
    history
        .clone()
        .steps(3, 2, &[read(0)])
        .violates(&[Check::StreamOffset]);
    history
        .clone()
        .steps(3, 2, &[read(1)])
        .violates(&[Check::StreamPosition]);
    history
        .steps(2, 1, &[Acked])
        .steps(3, 2, &[read(1)])
        .violates(&[]);
}

#[test]
fn new_messages_keep_their_order() {
    let history = History::of(Queue::Work)
        .confirmed(1)
        .confirmed(2)
        .steps(2, 2, &[FIRST]);
    history
        .clone()
        .steps(2, 1, &[FIRST])
        .violates(&[Check::Order]);
    history.steps(2, 1, &[again(1)]).violates(&[]);
}

#[test]
fn only_a_fault_of_the_consumers_node_explains_a_duplicate() {
    let acked = History::of(Queue::Work)
        .confirmed(1)
        .steps(2, 1, &[FIRST, Acked]);
    let duplicate = |history: History, step| history.steps(3, 1, &[step]);
    duplicate(acked.clone().fault(1), again(0)).violates(&[Check::Duplicate]);
    duplicate(acked.clone().fault(2), again(0)).violates(&[]);
    duplicate(acked.clone().fault(2), FIRST).violates(&[Check::RedeliveredFlag]);
    duplicate(acked.wait(2_000).fault(2), again(0)).violates(&[Check::Duplicate]);
}

#[test]
fn a_prompt_close_makes_acks_final() {
    let closed_after = |ms| {
        let history = History::of(Queue::Reconnects).confirmed(1).fault(2);
        let closing = history.steps(2, 1, &[FIRST, Acked]).then(Event::Closing(2));
        closing
            .wait(ms)
            .then(Event::Closed(2))
            .connect(4)
            .steps(4, 1, &[again(1)])
    };
    closed_after(1_600).violates(&[Check::AckBeforeClose]);
    closed_after(3_000).violates(&[]);
}

#[test]
fn delivery_counts_rise_up_to_the_limit_and_include_crashes() {
    let held = History::of(Queue::Retries)
        .confirmed(1)
        .steps(2, 1, &[again(2)]);
    let requeued = held.clone().steps(2, 1, &[Requeued]);
    requeued
        .clone()
        .steps(3, 1, &[again(1)])
        .violates(&[Check::DeliveryCount]);
    requeued
        .steps(3, 1, &[again(4)])
        .violates(&[Check::DeliveryLimit, Check::RequeueCount]);
    let crashed = held.wait(500).fault(2).then(Event::Ended(2));
    crashed
        .clone()
        .steps(3, 1, &[again(2)])
        .violates(&[Check::CrashCount]);
    crashed.steps(3, 1, &[again(3)]).violates(&[]);
}

#[test]
fn only_a_transfer_of_its_own_group_lets_a_crash_go_uncounted() {
    let held = History::of(Queue::Retries)
        .led_by(1)
        .confirmed(1)
        .steps(2, 1, &[again(2)]);
    let crashed = held.wait(500).fault(2).then(Event::Ended(2));
    let redelivered = |event| crashed.clone().then(event).steps(3, 1, &[again(2)]);
    redelivered(Event::TransferRequested(1)).violates(&[]);
    redelivered(Event::HandsOver(1)).violates(&[]);
    redelivered(Event::TransferRequested(2)).violates(&[Check::CrashCount]);
    redelivered(Event::HandsOver(3)).violates(&[Check::CrashCount]);
}

#[test]
fn the_delivery_limit_also_holds_without_a_dead_letter_route() {
    for queue in [Queue::NoExchange, Queue::Unroutable] {
        let delivered = |count| History::of(queue).confirmed(1).steps(2, 1, &[again(count)]);
        delivered(3).violates(&[]);
        delivered(4).violates(&[Check::DeliveryLimit]);
    }
}

#[test]
fn a_delivery_that_a_stop_or_a_drain_ends_does_not_count() {
    let stopped = History::of(Queue::NoExchange)
        .confirmed(1)
        .steps(2, 1, &[again(1)])
        .fault(2)
        .then(Event::ClosedByOperator(2))
        .then(Event::Closing(2));
    let redelivered = |history: History, count| history.steps(3, 1, &[again(count)]);
    redelivered(stopped.clone(), 1).violates(&[]);
    redelivered(stopped.clone(), 2).violates(&[Check::StopCount]);
    redelivered(stopped.clone().fault(1), 2).violates(&[]);
    redelivered(stopped.connect(4).then(Event::Closing(4)), 2).violates(&[]);

    let without_a_leader = History::of(Queue::NoExchange)
        .led_by(1)
        .confirmed(1)
        .steps(2, 1, &[again(1)])
        .fault(2)
        .then(Event::Ended(1))
        .wait(1)
        .then(Event::ClosedByOperator(2))
        .then(Event::Closing(2));
    redelivered(without_a_leader, 2).violates(&[Check::StopCount]);
}

#[test]
fn the_active_consumer_stays_when_another_node_fails() {
    let idle = History::of(Queue::SingleActive)
        .confirmed(1)
        .steps(2, 1, &[FIRST, Acked]);
    let replaced = |history: History| history.confirmed(2).steps(3, 2, &[FIRST]);
    replaced(idle.clone().fault(1)).violates(&[Check::SingleActive]);
    replaced(idle.clone().fault(2)).violates(&[]);
    replaced(idle.then(Event::Closing(2))).violates(&[]);
}

#[test]
fn a_queue_stays_near_its_limit() {
    // The history has three consumers.
    let most = (LENGTH_LIMIT + 3 * PREFETCH) as u64;
    let full = (1..=most).fold(History::of(Queue::MaxLength).led_by(1), History::confirmed);
    full.clone()
        .fault(2)
        .confirmed(most + 1)
        .violates(&[Check::LengthLimit]);
    full.clone()
        .confirmed(most + 1)
        .violates(&[Check::LengthLimit]);
    full.steps(2, 1, &[FIRST, Acked])
        .confirmed(most + 1)
        .violates(&[]);
}

#[test]
fn publishes_see_acknowledged_bindings() {
    let returned = [Keyed(7), Published, Returned, Confirmed];
    let routed = [Keyed(7), Published, Confirmed];
    let bound = History::of(Queue::Routed).then(Event::Bound(7));
    bound
        .clone()
        .steps(1, 1, &returned)
        .violates(&[Check::Topology]);
    let unbinding = bound.then(Event::Unbinding(7));
    unbinding
        .clone()
        .steps(1, 1, &returned)
        .steps(1, 2, &routed)
        .violates(&[]);
    unbinding
        .then(Event::Unbound(7))
        .steps(1, 1, &routed)
        .violates(&[Check::Topology]);
}

#[test]
fn an_isolated_node_confirms_nothing() {
    let isolated = |node| {
        let until = Duration::from_secs(1);
        History::of(Queue::Work)
            .then(Event::Isolated { node, until })
            .confirmed(1)
    };
    isolated(1).violates(&[Check::MinorityConfirm]);
    isolated(2).violates(&[]);
}

#[test]
fn a_node_may_confirm_once_its_own_isolation_has_ended() {
    let ended = |node| {
        let until = Duration::MAX;
        History::of(Queue::Work)
            .then(Event::Isolated { node: 1, until })
            .then(Event::IsolationEnded(node))
            .confirmed(1)
    };
    ended(1).violates(&[]);
    ended(2).violates(&[Check::MinorityConfirm]);
}

#[test]
fn confirms_resume_soon_after_a_fault_of_another_node() {
    let stalled = |node, ms| {
        let history = History::of(Queue::Work).fault(node);
        history
            .steps(1, 1, &[Published, Step::Nacked])
            .wait(ms)
            .confirmed(2)
    };
    stalled(2, 5_000).violates(&[Check::FailoverTime]);
    stalled(2, 2_000).violates(&[Check::FailoverNack]);
    stalled(1, 5_000).violates(&[]);
}

#[test]
fn overload_excuses_no_nack_and_no_election() {
    let elected = |term| Event::Elected {
        group: 1,
        term,
        leader: 1,
    };
    let overloaded = || {
        History::of(Queue::Work)
            .then(elected(1))
            .then(Event::Overloaded)
    };
    overloaded().then(elected(2)).violates(&[Check::Overload]);
    overloaded()
        .fault(1)
        .steps(PUBLISHER, 1, &[Published, Step::Nacked])
        .violates(&[Check::Overload]);
    overloaded()
        .then(Event::Recovered)
        .then(elected(2))
        .violates(&[]);
}

#[test]
fn a_first_delivery_has_the_flag_only_after_the_crash_of_a_busy_queue() {
    let backlog = (1..=20).fold(History::of(Queue::Work).led_by(1), History::stored);
    let busy = backlog.wait(3_000).delivered(1);
    let flags = |history: History, count: u64| {
        (2..2 + count).fold(history.led_by(3), |history, message| {
            let dispatched = history.copy_step(message, CopyStep::Dispatched);
            dispatched.steps(2, message, &[again(0), Acked])
        })
    };
    let unfounded = |history: History| {
        let violations = judge(&history.records, false).violations.into_iter();
        violations
            .filter(|own| own.check == Check::UnfoundedFlag)
            .count()
    };
    let allowed = 3 * PREFETCH as u64 + 2;
    assert_eq!(unfounded(flags(busy.clone().fault(1), allowed)), 0);
    assert_eq!(unfounded(flags(busy.clone().fault(1), allowed + 1)), 1);
    assert_eq!(unfounded(flags(busy.clone().wait(2_100).fault(1), 1)), 1);
    assert_eq!(
        unfounded(flags(busy.fault(1).then(Event::Stopped(1)), 1)),
        1
    );
}

#[test]
fn a_queue_exceeds_its_capacity_only_by_the_unconfirmed_messages_of_its_publishers() {
    let most = (LENGTH_LIMIT + 1 + Queue::Capacity.publishers() * PUBLISH_WINDOW) as u64;
    let full = (1..=most).fold(History::of(Queue::Capacity), History::confirmed);
    full.violates(&[]);
    full.clone()
        .confirmed(most + 1)
        .violates(&[Check::Capacity]);
    full.steps(2, 1, &[FIRST, Acked])
        .confirmed(most + 1)
        .violates(&[]);
}

#[test]
fn the_cluster_gives_up_only_on_a_node_that_has_not_recovered_from_a_fault() {
    let given_up = |history: History| history.then(Event::EpochEnding(2));
    let idle = || History::of(Queue::Work);
    given_up(idle().fault(2)).violates(&[]);
    given_up(idle().fault(3)).violates(&[Check::HealthyEpoch]);
    given_up(idle().fault(2).then(Event::Recovered)).violates(&[Check::HealthyEpoch]);
}

#[test]
fn an_excuse_counts_only_where_a_check_would_fail_without_it() {
    let excuses = |history: History| Vec::from_iter(judge(&history.records, false).excuses);
    let disturbed = || {
        History::of(Queue::Work)
            .confirmed(1)
            .steps(2, 1, &[FIRST])
            .fault(2)
    };
    let redelivered = |history: History| history.steps(3, 1, &[again(1)]);
    assert_eq!(excuses(disturbed()), []);
    assert_eq!(
        excuses(redelivered(disturbed().steps(2, 1, &[Requeued]))),
        []
    );
    assert_eq!(
        excuses(redelivered(disturbed())),
        [(Excuse::DisturbedHolder, 1)]
    );
    let recorded = disturbed()
        .then(Event::Drained)
        .then(Event::Excused(Excuse::NoSpace));
    assert_eq!(excuses(recorded), [(Excuse::NoSpace, 1)]);
}

#[test]
fn a_script_fails_unless_its_excuse_applies() {
    let history = History::of(Queue::Work).then(Event::Excused(Excuse::FailedWrite));
    let mut verdict = judge(&history.records, false);
    verdict.require(Excuse::FailedWrite);
    assert!(verdict.violations.is_empty());
    verdict.require(Excuse::Divergence);
    assert_eq!(verdict.violations[0].check, Check::Script);
}
