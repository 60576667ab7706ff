//! The messages that are due: how many need a worker now, and which has been due for longest.

use super::counts::QueueCounts;
use super::entry::EntryId;
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use crate::time::Timestamp;

/// How many of the first arrivals, and of the next deliveries, are examined beside scheduled messages.
const EXAMINED_MAX: usize = 1_024;

/// The oldest of the messages that do not wait for their delivery time. A requeue or a delayed retry
/// makes no message younger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OldestDue {
    /// The first to have arrived.
    pub first: Option<EntryId>,
    /// The first among those that were never scheduled, whose age begins with their arrival.
    pub first_unscheduled: Option<EntryId>,
    /// The earliest delivery time among the others.
    pub scheduled_since: Option<Timestamp>,
}

impl QueueCounts {
    /// Returns the messages that are ready or unacked, and so need a worker now.
    pub fn outstanding(&self) -> u64 {
        self.ready + self.unacked
    }
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns the oldest due messages, of any priority and in any state. If there are or were scheduled
    /// messages, it examines only the likely ones, and may return younger ones in a large queue.
    pub fn oldest_due(&self, now: Timestamp) -> OldestDue {
        let mut by_arrival = self.table.ids_from(EntryId(0));
        let Some(work) = self
            .work
            .as_ref()
            .filter(|work| work.scheduled.oldest().is_some() || work.ranks.len() > 0)
        else {
            let first = by_arrival.next().map(|(id, _)| id);
            return OldestDue {
                first,
                first_unscheduled: first,
                scheduled_since: None,
            };
        };
        let held = self
            .slots
            .iter()
            .filter_map(|(_, slot)| slot.unacked.first())
            .map(|hold| self.unacked_slab.get(hold).position);
        let likely = self
            .ready
            .positions(&self.table)
            .take(EXAMINED_MAX)
            .chain(self.ready.heads().map(|head| head.position))
            .chain(held)
            .chain(self.delayed.as_ref().and_then(|delayed| delayed.first()))
            // A follower leaves a message scheduled when its time has come.
            .chain(self.next_scheduled().map(|(_, place)| place))
            .filter_map(|place| Some((self.table.id_at(place)?, place)));
        let mut oldest = OldestDue::default();
        for (id, place) in by_arrival.take(EXAMINED_MAX).chain(likely) {
            let released = work.ranks.get(place).map(|rank| rank.due);
            let released = released.filter(|due| *due != Timestamp(0));
            let delivery_time = work.scheduled.due_of(place).or(released);
            match delivery_time.map(|time| self.due_at(time)) {
                Some(due) if due > now => continue,
                Some(due) => lower(&mut oldest.scheduled_since, due),
                None => lower(&mut oldest.first_unscheduled, id),
            }
            lower(&mut oldest.first, id);
        }
        oldest
    }
}

fn lower<T: Copy + Ord>(least: &mut Option<T>, value: T) {
    *least = Some(least.map_or(value, |least| least.min(value)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::dispatch::no_quota;
    use crate::queue::{ChannelId, Entry};
    use crate::settings::{QueueKind, QueueSettings};
    use crate::work_queue::WorkAttributes;

    const START: Timestamp = Timestamp(100);

    /// Each message has a priority, and perhaps a delivery time. Their ids begin with 1.
    fn queue_of(messages: &[(u8, Option<u64>)]) -> QueueMachine<u64> {
        let mut queue = QueueMachine::new(QueueKind::Quorum, &QueueSettings::default(), START);
        for (id, (priority, due)) in (1..).zip(messages) {
            let entry: Entry<u64> = Entry {
                priority: Some(*priority),
                ..Entry::new(EntryId(id), id, 1)
            };
            let attributes = WorkAttributes {
                due: due.map(Timestamp),
                ..WorkAttributes::default()
            };
            let row = (entry.into_run().0, &attributes);
            queue.enqueue_with_attributes(START, row, (id, 1), &mut Vec::new(), &mut no_quota);
        }
        queue
    }

    #[test]
    fn a_scheduled_message_is_as_old_as_its_delivery_time() {
        let mut queue = queue_of(&[(4, Some(500))]);
        assert_eq!(queue.oldest_due(Timestamp(499)), OldestDue::default());
        let wanted = OldestDue {
            first: Some(EntryId(1)),
            first_unscheduled: None,
            scheduled_since: Some(Timestamp(500)),
        };
        let now = Timestamp(900);
        assert_eq!(queue.oldest_due(now), wanted, "as on a follower");
        queue.catch_up(now, &mut Vec::new());
        assert_eq!(queue.oldest_due(now), wanted, "while it is ready");
        let got = queue.get(now, ChannelId(1), false, &mut Vec::new());
        assert!(got.unwrap().is_some());
        assert_eq!(queue.oldest_due(now), wanted, "while it is unacked");
    }

    #[test]
    fn neither_a_low_priority_nor_a_retry_hides_the_oldest_message() {
        for scheduled in [0, 2 * EXAMINED_MAX] {
            let mut messages = vec![(4, Some(9_000)); scheduled];
            messages.extend([(1, None), (9, None)]);
            let mut queue = queue_of(&messages);
            let wanted = EntryId(scheduled as u64 + 1);
            assert_eq!(queue.oldest_due(START).first_unscheduled, Some(wanted));
            assert!(queue.restore_returned(wanted, 1, 1, Some(Timestamp(5_000))));
            assert_eq!(queue.oldest_due(START).first_unscheduled, Some(wanted));
            assert_eq!(queue.counts().outstanding(), 1);
        }
    }
}
