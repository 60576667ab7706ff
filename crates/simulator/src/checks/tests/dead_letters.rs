//! The rules for dead letters that have no place.

use broker_core::queue::RemovalReason::{
    DeadLetterUnroutable, DefaultDeadLetterQueue, DeliveryLimit, Discarded, MaxLength,
};

use super::removals::in_the_end;
use super::{History, PUBLISHER};
use crate::history::CopyStep::{Arrived, Died, Dispatched};
use crate::history::QueueStep::{Created, Deleted};
use crate::history::Request::Delete;
use crate::history::Step::{Confirmed, Published, Rejected};
use crate::history::{Check, Event};
use crate::queues::{Cause, Obstacle, Queue, Source};

impl History {
    fn rejected(self) -> Self {
        let delivered = self.stored(1).delivered(1);
        delivered
            .steps(2, 1, &[Rejected])
            .copy_step(1, Died(Discarded))
    }

    fn evicted(self) -> Self {
        self.removed(1, DefaultDeadLetterQueue)
            .in_queue(Queue::DefaultDeadLetters)
            .copy_step(1, Arrived)
            .removed(1, MaxLength)
    }
}

fn short_of_space(queue: Queue) -> History {
    History::of(queue).then(Event::DiskFull(3))
}

#[test]
fn only_a_spare_dead_letter_gives_way_and_only_if_space_is_short() {
    let dropped = |history: History| history.removed(1, DeadLetterUnroutable);
    for give_way in [History::evicted, dropped] {
        let judged = |history: History| in_the_end(&give_way(history));
        assert_eq!(judged(short_of_space(Queue::Unroutable).rejected()), []);
        let with_space = History::of(Queue::Unroutable).rejected();
        let at_least_once = short_of_space(Queue::Retries).rejected();
        let stored = short_of_space(Queue::Unroutable).stored(1);
        let delivered = (0..4).fold(stored, |history, _| history.copy_step(1, Dispatched));
        let exhausted = delivered.copy_step(1, Died(DeliveryLimit));
        for history in [with_space, at_least_once, exhausted] {
            assert_eq!(judged(history), [Check::Removal]);
        }
    }
}

#[test]
fn a_deletion_explains_no_dead_letter_that_was_pending() {
    let created = || History::of(Queue::Retries).queue_step(Created);
    let deleted = |history: History| in_the_end(&history.queue_step(Deleted));
    assert_eq!(deleted(created().stored(1).request(Delete)), []);
    assert_eq!(deleted(created().rejected().request(Delete)), [Check::Lost]);
    assert_eq!(deleted(created().request(Delete).rejected()), []);
    assert_eq!(deleted(created().rejected().fault(1).request(Delete)), []);
    let later_fault = created().rejected().wait(2_000).fault(1);
    assert_eq!(deleted(later_fault.request(Delete)), [Check::Lost]);
}

#[test]
fn only_its_own_dead_letters_that_must_be_kept_block_a_publisher() {
    let source = |is_classic, is_at_least_once| {
        History::of(Queue::Source(Source {
            number: 0,
            is_classic,
            cause: Cause::Rejection,
            obstacle: Some(Obstacle::NoBinding),
            is_at_least_once,
            is_deleted: false,
        }))
    };
    let may_wait = |history: History| {
        let waited = history.steps(PUBLISHER, 2, &[Published]).wait(3_000);
        !in_the_end(&waited.steps(PUBLISHER, 2, &[Confirmed])).contains(&Check::DeadLetterBlock)
    };
    assert!(may_wait(source(false, true).rejected()));
    assert!(may_wait(source(true, false).fault(3)));
    assert!(!may_wait(source(false, true)));
    assert!(!may_wait(source(false, false).rejected()));
    assert!(!may_wait(source(true, false).rejected()));
}
