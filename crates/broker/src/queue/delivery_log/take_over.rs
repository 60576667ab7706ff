//! Flags the messages that an earlier leader, or this node before its restart, may have delivered.
//!
//! The flags are not logged. They last because each later intent covers these messages too.

use broker_core::Timestamp;
use broker_core::queue::{EntryId, EntryState};

use crate::base::clock;
use crate::format::delivery_intent::{IdRange, LAST_ID};
use crate::format::ids::{first_id_after, index_of};
use crate::migrate::watermark;
use crate::queue::{QueueDriver, QueueState};

/// Bounds the list of ids, which would otherwise be larger than the index of a deep queue.
const MARKS_PER_PASS: usize = 4_096;

impl QueueState {
    #[inline]
    pub(in crate::queue) fn has_taken_over(&self) -> bool {
        self.delivery_log.has_taken_over
    }

    /// Flags the messages that the log covers, and holds all messages back. Call once, when this node
    /// begins to run the queue.
    pub(in crate::queue) fn take_over(&mut self, driver: QueueDriver) {
        self.delivery_log.has_taken_over = true;
        match driver {
            QueueDriver::Replicated(_) => self.machine.set_replicated(),
            QueueDriver::Logged(_) => {}
            QueueDriver::Transient | QueueDriver::Remote(_) => return,
        }
        self.hold_back_all();
        let own = self
            .delivery_log
            .state
            .as_ref()
            .and_then(|state| state.first_arrival);
        let newest = own.map_or(LAST_ID, |first| EntryId(first.0.saturating_sub(1)));
        let (covered, mut is_outdated) = self.covered_by_log(driver);
        let (mut delivered, now) = (Vec::new(), clock::now());
        for (first, last) in covered {
            is_outdated |= self.mark_redelivered((first, last.min(newest)), now, &mut delivered);
        }
        let has_marked = !delivered.is_empty();
        if has_marked || is_outdated {
            self.delivery_log
                .intents_or_default()
                .inherit(delivered, is_outdated);
        }
        self.start_recovery(has_marked);
    }

    /// Returns what may have been delivered, and whether the log would also cover other messages later.
    fn covered_by_log(&self, driver: QueueDriver) -> (Vec<IdRange>, bool) {
        let intent = self.checkpoint.intent().cloned().unwrap_or_default();
        let (index, expects_arrivals) = (self.checkpoint.watermark(), intent.expects_arrivals());
        let mut ranges = intent.ranges;
        let first = EntryId(intent.newest.0.saturating_add(1));
        let arrivals = self.machine.live_from(first).take(intent.arrivals as usize);
        ranges.extend(arrivals.last().map(|last| (first, last.id)));
        if index > 0 {
            let next = self.machine.first_live_from(EntryId(first_id_after(index)));
            let reach = watermark::last_covered(index, next.map(index_of), driver.is_replicated());
            let last = reach.map_or(LAST_ID, |reach| EntryId(first_id_after(reach) - 1));
            ranges.push((EntryId(0), last));
        }
        // Release 0.4.0 delivers some messages of groups without a watermark, and has only these records.
        if driver.is_replicated() && self.machine.has_groups() {
            let recorded = self.recorded_deliveries().into_iter();
            ranges.extend(recorded.map(|(id, _)| (id, id)));
        }
        (ranges, expects_arrivals || index > 0)
    }

    /// Flags the messages in a range, and adds them to `marked`. Returns whether it has left out a
    /// scheduled one that is not due.
    fn mark_redelivered(
        &mut self,
        (mut from, last): IdRange,
        now: Timestamp,
        marked: &mut Vec<IdRange>,
    ) -> bool {
        let (mut has_skipped, mut is_adjacent) = (false, false);
        loop {
            let live = self
                .machine
                .live_from(from)
                .take_while(|entry| entry.id <= last);
            let pass = Vec::from_iter(live.take(MARKS_PER_PASS).map(|entry| {
                let is_early =
                    matches!(entry.state, EntryState::Scheduled { until } if until > now);
                (entry.id, is_early && entry.acquired_count == 0)
            }));
            let Some((end, _)) = pass.last() else {
                return has_skipped;
            };
            from = EntryId(end.0 + 1);
            for (id, is_skipped) in pass {
                has_skipped |= is_skipped;
                if !is_skipped {
                    self.machine.mark_maybe_delivered(id);
                    match marked.last_mut().filter(|_| is_adjacent) {
                        Some((_, end)) => *end = id,
                        None => marked.push((id, id)),
                    }
                }
                is_adjacent = !is_skipped;
            }
        }
    }
}
