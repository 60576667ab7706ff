//! The rules for a conversion whose home loses data, and for the clients without confirms that meet one.

use broker_core::queue::RemovalReason;

use super::removals::in_the_end;
use super::{FIRST, History, PUBLISHER, again};
use crate::history::QueueStep::{Converted, Created};
use crate::history::Step::{Acked, Confirmed, Published, Returned};
use crate::history::{Check, Event, Place};
use crate::queues::Queue;

const HOME: u64 = 3;

/// Returns a history in which message 1 is confirmed, and a conversion is copying it.
fn copying() -> History {
    let queue = Queue::Converted;
    History::of(queue)
        .then(Event::Placed(queue, Place::Node(HOME)))
        .stored(1)
        .queue_step(Created)
}

fn emptied(history: History, node: u64) -> History {
    history
        .then(Event::Ended(node))
        .then(Event::FilesLost(node))
}

#[test]
fn a_home_loses_only_the_messages_that_it_had_and_only_without_a_switch() {
    let lost = || emptied(copying(), HOME);
    for excused in [lost(), lost().queue_step(Created).queue_step(Converted)] {
        assert_eq!(in_the_end(&excused), []);
    }
    for wrong in [
        copying().then(Event::Ended(HOME)),
        emptied(copying(), 2),
        emptied(copying().queue_step(Converted), HOME),
        lost().queue_step(Converted),
        lost().stored(2),
    ] {
        assert_eq!(in_the_end(&wrong), [Check::Lost]);
    }
}

#[test]
fn damage_to_a_home_can_cost_only_the_messages_in_damaged_files_and_only_until_the_switch() {
    let damaged = |messages: &[u64]| {
        let damaged = copying().then(Event::FilesDamaged(HOME));
        damaged.then(Event::InDamagedFile(HOME, messages.to_vec()))
    };
    let written = |history: History| history.stored(2).then(Event::InDamagedFile(HOME, vec![2]));
    assert_eq!(
        in_the_end(&written(damaged(&[1])).queue_step(Converted)),
        []
    );
    for wrong in [
        damaged(&[]),
        damaged(&[1]).stored(2),
        written(damaged(&[1]).queue_step(Converted)),
    ] {
        assert_eq!(in_the_end(&wrong), [Check::Lost]);
    }
}

#[test]
fn a_damaged_home_forgets_an_ack_only_in_a_restart() {
    let damaged = || {
        copying()
            .delivered(1)
            .steps(2, 1, &[Acked])
            .then(Event::FilesDamaged(HOME))
    };
    let repeated = |history: History| history.steps(1, 1, &[again(0)]);
    repeated(damaged()).violates(&[Check::Duplicate]);
    repeated(damaged().then(Event::Ended(HOME))).violates(&[]);
}

#[test]
fn a_queue_ends_with_its_forgotten_home_unless_it_was_converted() {
    let queue = Queue::Converted;
    let consumed = History::of(queue)
        .then(Event::Placed(queue, Place::Node(HOME)))
        .stored(1)
        .steps(2, 1, &[FIRST, Acked])
        .removed(1, RemovalReason::Acked);
    let returned = |history: History| {
        let forgotten = history.then(Event::Forgotten(HOME));
        forgotten.steps(PUBLISHER, 2, &[Published, Returned, Confirmed])
    };
    returned(consumed.clone()).violates(&[]);
    returned(consumed.queue_step(Converted)).violates(&[Check::Topology]);
}
