//! Remembers which queues have changed recently, so that periodic work need not visit the others.
//!
//! Time is divided into *generations*. Each reading ends one, and a reader asks for the changes since
//! the generation that its previous reading began. A queue is listed at most once per generation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use broker_core::metadata::QueueId;
use parking_lot::Mutex;

/// Beyond this many changed queues, the list is dropped and its readers visit all queues.
const QUEUES_MAX: usize = 250_000;
/// A change is forgotten after this many generations.
const GENERATIONS_KEPT: u32 = 8;

/// A generation. The default precedes all others. They wrap after more than a century.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation(u32);

/// The low bits of the generation in which a queue was last recorded. If they match after a whole
/// cycle, the change is seen with the queue's next one, or by the next pass over all queues.
#[derive(Clone, Copy, Default)]
pub(crate) struct RecordedIn(u16);

pub(crate) struct QueueChanges {
    /// The current generation. It changes only under the lock.
    current: AtomicU32,
    list: Mutex<ChangeList>,
}

struct ChangeList {
    /// The generation of each queue's latest change.
    latest: BTreeMap<QueueId, Generation>,
    /// The first generation of which all changes are listed.
    complete_from: Generation,
}

impl Default for QueueChanges {
    fn default() -> Self {
        Self {
            current: AtomicU32::new(1),
            list: Mutex::new(ChangeList {
                latest: BTreeMap::new(),
                complete_from: Generation(2),
            }),
        }
    }
}

impl QueueChanges {
    fn current(&self) -> Generation {
        Generation(self.current.load(Ordering::Relaxed))
    }

    /// Records a change that is made under the queue's lock, which also guards `recorded`.
    #[inline]
    pub(crate) fn record_once(&self, queue: QueueId, recorded: &mut RecordedIn) {
        if recorded.0 != self.current().0 as u16 {
            recorded.0 = self.record([queue]).0 as u16;
        }
    }

    /// Records changes that have been made. Returns their generation.
    pub(crate) fn record(&self, queues: impl IntoIterator<Item = QueueId>) -> Generation {
        let mut list = self.list.lock();
        let current = self.current();
        // No reader will use the rest of a generation that is incomplete.
        if list.complete_from <= current {
            list.latest
                .extend(queues.into_iter().map(|queue| (queue, current)));
        }
        if list.latest.len() > QUEUES_MAX {
            list.clear(current);
        }
        current
    }

    /// Makes all readers visit all queues, after a change that the list cannot express.
    pub(crate) fn invalidate(&self) {
        self.list.lock().clear(self.current());
    }

    /// Returns the queues that have changed in `since` or later, or `None` if they are unknown.
    /// Advances `since` for the next call.
    pub(crate) fn take_since(&self, since: &mut Generation) -> Option<Vec<QueueId>> {
        let mut list = self.list.lock();
        let next = self.current.fetch_add(1, Ordering::Relaxed) + 1;
        let first = std::mem::replace(since, Generation(next));
        let kept = Generation(next.saturating_sub(GENERATIONS_KEPT));
        list.latest.retain(|_, latest| *latest >= kept);
        list.complete_from = list.complete_from.max(kept);
        let changed = list.latest.iter().filter(|(_, latest)| **latest >= first);
        (first >= list.complete_from).then(|| changed.map(|(queue, _)| *queue).collect())
    }
}

impl ChangeList {
    fn clear(&mut self, current: Generation) {
        self.latest.clear();
        self.complete_from = Generation(current.0 + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: &[u64]) -> Option<Vec<QueueId>> {
        Some(numbers.iter().copied().map(QueueId).collect())
    }

    #[test]
    fn each_reader_gets_the_changes_since_its_own_reading() {
        let changes = QueueChanges::default();
        let [mut often, mut seldom] = [Generation::default(); 2];
        let mut recorded = RecordedIn::default();
        assert_eq!(changes.take_since(&mut often), None);
        assert_eq!(changes.take_since(&mut seldom), None);
        changes.record_once(QueueId(2), &mut recorded);
        assert_eq!(changes.take_since(&mut often), ids(&[2]));
        changes.record([QueueId(1)]);
        assert_eq!(changes.take_since(&mut often), ids(&[1]));
        assert_eq!(changes.take_since(&mut seldom), ids(&[1, 2]));
        assert_eq!(changes.take_since(&mut often), ids(&[]));
        changes.record_once(QueueId(2), &mut recorded);
        assert_eq!(changes.take_since(&mut often), ids(&[2]));
    }

    #[test]
    fn a_reader_that_may_have_missed_a_change_is_told_so() {
        let losses: [fn(&QueueChanges); 3] = [
            QueueChanges::invalidate,
            |changes| _ = changes.record((0..=QUEUES_MAX as u64).map(QueueId)),
            |changes| {
                let mut other = Generation::default();
                (0..GENERATIONS_KEPT).for_each(|_| _ = changes.take_since(&mut other));
            },
        ];
        for lose in losses {
            let (changes, mut since) = (QueueChanges::default(), Generation::default());
            changes.take_since(&mut since);
            changes.record([QueueId(1)]);
            lose(&changes);
            assert_eq!(changes.take_since(&mut since), None);
            changes.record([QueueId(3)]);
            assert_eq!(changes.take_since(&mut since), ids(&[3]));
        }
    }
}
