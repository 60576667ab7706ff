//! The rules of a pipeline with two stages.

use std::time::Duration;

use broker_core::queue::RemovalReason;

use super::{FIRST, History, again, judge_with};

use crate::history::Step::{Acked, Answered, Committed, Committing, Exhausted, Forwarding};
use crate::history::{Answer, Check, CopyStep, Event, Place, Request};
use crate::pipeline::{
    Action, Entrance, Hop, Pipeline, Publishing, Setting, Site, Stage, StageKind,
};
use crate::queues::{LENGTH_LIMIT, Queue};
use crate::role::Role;

const LAST: Queue = Queue::Stage(1);

fn pipeline(hop: Hop, settings: &[Setting]) -> Pipeline {
    let stage = |hop, settings: &[Setting]| Stage {
        site: Site::East,
        kind: StageKind::Quorum,
        entrance: Entrance::Fanout,
        settings: settings.to_vec(),
        hop,
    };
    Pipeline {
        publishing: Publishing::Confirms,
        stages: vec![stage(Some(hop), settings), stage(None, &[])],
        actions: Vec::new(),
        action_time: Duration::ZERO,
        link_prefetch: 1,
        buffer_type: "quorum",
        replicas_max: 0,
    }
}

fn accepted() -> History {
    History::of(Queue::Stage(0)).confirmed(1)
}

fn arrived() -> History {
    accepted().in_queue(LAST).steps(2, 1, &[FIRST, Acked])
}

fn violated(pipeline: &Pipeline, history: &History) -> Vec<Check> {
    let verdict = judge_with(&history.records, Some(pipeline), true);
    Vec::from_iter(verdict.violations.iter().map(|own| own.check))
}

fn removed(reason: RemovalReason, messages: u64) -> Event {
    Event::Removed(vec![(reason, messages)])
}

#[test]
fn an_accepted_message_must_reach_the_end_whatever_fails() {
    let plain = pipeline(Hop::Shovel, &[]);
    assert_eq!(violated(&plain, &arrived()), []);
    assert_eq!(violated(&plain, &accepted().fault(1)), [Check::Lost]);
}

#[test]
fn a_drop_needs_a_rule_and_is_counted_exactly_once() {
    let expiring = pipeline(Hop::Shovel, &[Setting::MessageTtl]);
    let expired = |messages| {
        let old = History::of(Queue::Stage(0)).stored(1).wait(400);
        old.removed(1, RemovalReason::Expired)
            .then(removed(RemovalReason::Expired, messages))
    };
    assert_eq!(violated(&expiring, &expired(0)), [Check::Counts]);
    assert_eq!(violated(&expiring, &expired(1)), []);
    assert_eq!(violated(&expiring, &expired(2)), [Check::Counts]);
    let plain = pipeline(Hop::Shovel, &[]);
    assert_eq!(
        violated(&plain, &expired(1)),
        [Check::Removal, Check::Counts]
    );
}

#[test]
fn a_ttl_explains_only_an_old_ready_message_that_it_has_removed() {
    let expiring = pipeline(Hop::Shovel, &[Setting::MessageTtl]);
    let expire = |history: History| {
        let expired = history.removed(1, RemovalReason::Expired);
        violated(&expiring, &expired.then(removed(RemovalReason::Expired, 1)))
    };
    let empty = || History::of(Queue::Stage(0));
    assert_eq!(violated(&expiring, &accepted().wait(400)), [Check::Lost]);
    assert_eq!(expire(empty().stored(1).wait(300)), [Check::Removal]);
    assert_eq!(
        expire(empty().stored(1).delivered(1).wait(400)),
        [Check::Removal]
    );
}

#[test]
fn drop_head_needs_more_ready_messages_than_the_limit() {
    let limited = pipeline(Hop::Shovel, &[Setting::DropHead]);
    let may_drop = |history: History| {
        !violated(&limited, &history.removed(2, RemovalReason::MaxLength)).contains(&Check::Removal)
    };
    let full = (1..=LENGTH_LIMIT as u64).fold(History::of(Queue::Stage(0)), History::stored);
    assert!(may_drop(full.clone().stored(99)));
    assert!(!may_drop(full.clone().stored(99).delivered(1)));
    let choose = |history: History| history.copy_step(2, CopyStep::Overflowed);
    assert!(may_drop(choose(full.clone().stored(99)).delivered(1)));
    assert!(!may_drop(choose(full.clone().stored(99).delivered(1))));
    assert!(!may_drop(full));
}

#[test]
fn a_purge_explains_only_the_messages_that_it_has_removed() {
    let mut purged = pipeline(Hop::Shovel, &[]);
    purged.actions.push(Action::Purge);
    let purge = |history: History| {
        let done = history
            .stored(2)
            .request(Request::Purge)
            .purged(2)
            .answer(Answer::Done(1));
        done.then(removed(RemovalReason::Purged, 1))
    };
    let alone = purge(History::of(Queue::Stage(0)));
    assert_eq!(violated(&purged, &alone), []);
    assert_eq!(violated(&purged, &alone.confirmed(3)), [Check::Lost]);
    assert_eq!(violated(&purged, &purge(accepted())), [Check::Lost]);
}

#[test]
fn a_sibling_gets_what_the_last_stage_gets() {
    let mut forked = pipeline(Hop::Shovel, &[]);
    forked.stages[1].entrance = Entrance::RejectingSibling;
    assert_eq!(violated(&forked, &arrived()), [Check::Lost]);
    let both = arrived()
        .in_queue(Queue::Sibling)
        .steps(3, 1, &[FIRST, Acked]);
    assert_eq!(violated(&forked, &both), []);
}

#[test]
fn a_second_copy_needs_a_restart() {
    let plain = pipeline(Hop::Shovel, &[]);
    let again = |history: History| violated(&plain, &history.steps(3, 1, &[FIRST, Acked]));
    assert_eq!(again(arrived()), [Check::Duplicate]);
    assert_eq!(again(arrived().fault(1)), []);
}

#[test]
fn a_fault_explains_a_second_copy_only_on_the_node_of_a_queue_a_client_or_a_link() {
    let plain = pipeline(Hop::Shovel, &[]);
    let link_on = |node| Event::LinkRuns {
        source: Queue::Stage(0),
        node,
    };
    let again = |history: History| violated(&plain, &history.steps(3, 1, &[FIRST, Acked]));
    assert_eq!(
        again(arrived().then(link_on(5)).fault(4)),
        [Check::Duplicate]
    );
    assert_eq!(again(arrived().then(link_on(4)).fault(4)), []);
    assert_eq!(again(arrived().then(link_on(5)).then(link_on(5))), []);
}

#[test]
fn a_drain_explains_a_second_copy_only_if_it_closes_a_worker() {
    let plain = pipeline(Hop::Shovel, &[]);
    let again_after_closing = |role: fn(Queue) -> Role| {
        let connected = Event::Connected {
            connection: 9,
            node: 4,
            role: role(Queue::Stage(0)),
        };
        let history = arrived().then(connected).then(Event::ClosedByOperator(9));
        violated(&plain, &history.wait(1).steps(3, 1, &[FIRST, Acked]))
    };
    assert_eq!(again_after_closing(Role::Worker), []);
    assert_eq!(again_after_closing(Role::Consumer), [Check::Duplicate]);
}

#[test]
fn a_fault_explains_a_second_copy_only_where_a_queue_or_its_delayed_exchange_then_is() {
    let plain = pipeline(Hop::Shovel, &[]);
    let on = |queue, node| Event::Placed(queue, Place::Node(node));
    let again = |earlier: &[Event]| {
        let history = History::of(Queue::Stage(0));
        let history = earlier.iter().cloned().fold(history, History::then);
        let history = history.wait(2_000).confirmed(1).in_queue(LAST);
        let history = history.steps(2, 1, &[FIRST, Acked]).fault(4);
        violated(&plain, &history.steps(3, 1, &[FIRST, Acked]))
    };
    assert_eq!(again(&[on(LAST, 5), on(LAST, 4)]), []);
    assert_eq!(again(&[on(LAST, 4), on(LAST, 5)]), [Check::Duplicate]);
    assert_eq!(again(&[on(Queue::DelayStore(1), 4)]), []);
    assert_eq!(again(&[on(Queue::DelayStore(1), 5)]), [Check::Duplicate]);
}

#[test]
fn a_link_gets_near_a_delivery_limit_only_by_a_recent_fault_of_its_own() {
    let source = Queue::Stage(0);
    let mut refusing = pipeline(Hop::Shovel, &[]);
    refusing.stages[1].settings.push(Setting::RejectPublish);
    let runs = |source, node| Event::LinkRuns { source, node };
    let waiting = || accepted().then(runs(source, 4)).then(runs(LAST, 5));
    let stops = |history: History| {
        let stopped = history.then(Event::LinkStopped(source)).in_queue(LAST);
        violated(&refusing, &stopped.steps(2, 1, &[FIRST, Acked]))
    };
    assert_eq!(stops(waiting()), [Check::WaitCount]);
    assert_eq!(stops(waiting().fault(4)), []);
    assert_eq!(stops(waiting().then(runs(source, 4))), []);
    assert_eq!(stops(waiting().fault(5)), [Check::WaitCount]);
    assert_eq!(stops(waiting().then(runs(LAST, 5))), [Check::WaitCount]);
    let earlier = History::of(source).then(runs(source, 4)).fault(4);
    let recovered = earlier.then(Event::Recovered).wait(2_000);
    assert_eq!(stops(recovered.confirmed(1)), [Check::WaitCount]);
}

#[test]
fn a_shovel_from_an_exchange_misses_nothing_while_it_is_interrupted() {
    let mut from_exchange = pipeline(Hop::Shovel, &[]);
    from_exchange.stages[0].kind = StageKind::Exchange;
    let (source, node) = (Queue::Stage(0), 4);
    let running = accepted().then(Event::LinkRuns { source, node });
    assert_eq!(violated(&from_exchange, &running.fault(4)), [Check::Lost]);
}

#[test]
fn a_length_limit_excuses_no_dead_letter() {
    let limited = pipeline(Hop::Rejection, &[Setting::DropHead]);
    let first = History::of(Queue::Stage(0)).stored(1);
    let full = (2..=1 + LENGTH_LIMIT as u64).fold(first, History::stored);
    let gone = full
        .copy_step(1, CopyStep::Died(RemovalReason::MaxLength))
        .removed(1, RemovalReason::DeadLetterRefused);
    assert!(violated(&limited, &gone).contains(&Check::Removal));
}

#[test]
fn the_timeout_of_a_waiting_worker_does_not_count() {
    let worker = pipeline(Hop::ConfirmThenAck, &[Setting::TimeoutReturn]);
    let redelivered = |count| {
        let waited = accepted().steps(2, 1, &[FIRST, Forwarding]).wait(1_600);
        let counted = waited
            .steps(2, 1, &[Answered])
            .steps(3, 1, &[again(count), Acked]);
        violated(
            &worker,
            &counted.in_queue(LAST).steps(3, 1, &[FIRST, Acked]),
        )
    };
    assert_eq!(redelivered(0), []);
    assert_eq!(redelivered(1), [Check::WaitCount]);
}

#[test]
fn only_a_failure_and_only_in_this_broker_uses_up_the_delivery_limit_of_a_link() {
    let mut limited = pipeline(Hop::Shovel, &[Setting::LowDeliveryLimit]);
    let exhausted = |history: History| {
        let dead = history.in_queue(Queue::SiteDeadLetters(Site::East));
        dead.steps(2, 1, &[Exhausted(0), FIRST, Acked])
    };
    assert_eq!(
        violated(&limited, &exhausted(accepted())),
        [Check::WaitCount]
    );
    assert_eq!(violated(&limited, &exhausted(accepted().fault(1))), []);
    limited.stages[0].site = Site::Remote;
    assert_eq!(
        violated(&limited, &exhausted(accepted().fault(1))),
        [Check::WaitCount]
    );
}

#[test]
fn an_answered_commit_loses_nothing() {
    let worker = pipeline(Hop::Transaction, &[]);
    let committed = accepted()
        .fault(2)
        .steps(2, 1, &[FIRST, Committing, Committed]);
    assert_eq!(violated(&worker, &committed), [Check::Lost]);
}

#[test]
fn no_message_passes_a_ttl_early() {
    let delayed = pipeline(Hop::Expiry, &[]);
    assert_eq!(violated(&delayed, &arrived()), [Check::TooEarly]);
    let late = accepted()
        .wait(400)
        .in_queue(LAST)
        .steps(2, 1, &[FIRST, Acked]);
    assert_eq!(violated(&delayed, &late), []);
}
