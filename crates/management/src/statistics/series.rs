//! The history of a few values that are sampled together.

use super::change_log::ChangeLog;
use super::packed_values::PackedValues;
use super::timeline::{HistoryRange, Timeline};

/// The last samples of `N` values, and the changes that led to them. Earlier samples are computed
/// by undoing the changes.
#[derive(Debug)]
pub(crate) struct Series<const N: usize> {
    last: PackedValues<N>,
    /// `None` if nothing has changed for as long as samples are kept.
    changes: Option<Box<ChangeLog<N>>>,
    /// The length of the last interval if the values changed in it, and otherwise 0.
    changed_within_ms: u64,
}

impl<const N: usize> Default for Series<N> {
    fn default() -> Self {
        Self {
            last: PackedValues::default(),
            changes: None,
            changed_within_ms: 0,
        }
    }
}

impl<const N: usize> Series<N> {
    /// Records the values of a pass, and returns whether they changed. What the first pass finds
    /// has an unknown history, so it is no change. Anything later has started at zero.
    pub(super) fn record(&mut self, timeline: &Timeline, values: [u64; N]) -> bool {
        let before = self.last();
        self.last.set(&values);
        if values == before || timeline.is_first_pass() {
            self.changed_within_ms = 0;
            return false;
        }
        let change: [i64; N] =
            std::array::from_fn(|index| values[index].wrapping_sub(before[index]).cast_signed());
        let new = || Box::new(ChangeLog::new(timeline.slot));
        self.changes
            .get_or_insert_with(new)
            .push(timeline.slot, &change);
        self.changed_within_ms = timeline.interval_ms;
        true
    }

    /// Replaces the first values without recording a change, for counters that have started again.
    pub(super) fn restart_counters(&mut self, counters: &[u64]) {
        let mut values = self.last();
        values[..counters.len()].copy_from_slice(counters);
        self.last.set(&values);
    }

    /// Drops the samples before this slot, and returns the memory of the others.
    pub(super) fn forget_until(&mut self, slot: u64) -> usize {
        if let Some(changes) = &mut self.changes {
            changes.forget_until(slot);
        }
        self.changes.take_if(|changes| changes.is_empty());
        self.sample_bytes()
    }

    pub(super) fn sample_bytes(&self) -> usize {
        self.changes
            .as_ref()
            .map_or(0, |changes| changes.memory_bytes())
    }

    /// Returns whether all samples that are kept are zero.
    pub(super) fn is_zero(&self) -> bool {
        self.changes.is_none() && self.last() == [0; N]
    }

    /// Returns the values of the last pass.
    pub(super) fn last(&self) -> [u64; N] {
        self.last.get()
    }

    /// Returns how much each value changed in the last interval.
    pub(super) fn last_change(&self) -> [i64; N] {
        let changes = self.changes.as_ref().filter(|_| self.changed_within_ms > 0);
        changes
            .and_then(|changes| changes.newest())
            .unwrap_or([0; N])
    }

    /// Returns the changes per second over the last interval; negative if a value decreased.
    pub(super) fn rates(&self) -> [f64; N] {
        let seconds = self.changed_within_ms.max(1) as f64 / 1000.0;
        self.last_change().map(|by| by as f64 / seconds)
    }

    /// Returns one of [`Series::rates`].
    pub(crate) fn rate(&self, counter: usize) -> f64 {
        self.rates()[counter]
    }

    /// Returns the samples of each value, newest first.
    pub(super) fn samples(&self, range: HistoryRange) -> [Vec<u64>; N] {
        let changes = self.changes.as_ref();
        let mut records = changes.map_or_else(Vec::new, |changes| changes.records());
        let mut values = self.last().map(u64::cast_signed);
        let mut rows: Vec<[i64; N]> = Vec::new();
        for slot in range.slots() {
            while let Some((_, change)) = records.pop_if(|record| record.0 > slot) {
                for (value, by) in values.iter_mut().zip(change) {
                    *value = value.wrapping_sub(by);
                }
            }
            rows.push(values);
        }
        std::array::from_fn(|index| {
            // Before a counter started again it would be negative. Raising all of its samples
            // keeps their differences, which are the rates.
            let lowest = rows.iter().map(|row| row[index]).fold(0, i64::min);
            rows.iter().map(|row| row[index].abs_diff(lowest)).collect()
        })
    }
}
