//! The series of all objects of one kind.

use std::hash::Hash;

use rustc_hash::FxHashMap;

use super::series::Series;
use super::timeline::Timeline;

/// One row for each object that the last pass found.
#[derive(Debug)]
pub(super) struct SeriesTable<K, const N: usize> {
    rows: FxHashMap<K, Row<N>>,
    /// The memory of the samples.
    sample_bytes: usize,
}

#[derive(Debug)]
struct Row<const N: usize> {
    /// `None` while all values are zero, which is permanent for most unused queues.
    series: Option<Box<Series<N>>>,
    changed_at_ms: u64,
    /// See [`SeriesTable::sample_from`].
    source: u32,
    /// Whether the last pass found no change.
    is_idle: bool,
    /// Whether the current pass has found the object.
    is_sampled: bool,
}

impl<const N: usize> Row<N> {
    fn last(&self) -> [u64; N] {
        self.series.as_ref().map_or([0; N], |series| series.last())
    }

    fn sample_bytes(&self) -> usize {
        self.series.as_ref().map_or(0, |own| own.sample_bytes())
    }

    /// Returns the memory by which the samples have grown.
    fn record(&mut self, timeline: &Timeline, values: [u64; N]) -> usize {
        let bytes_before = self.sample_bytes();
        self.is_sampled = true;
        let is_unused = self.series.is_none() && values == [0; N];
        self.is_idle = is_unused || !self.series.get_or_insert_default().record(timeline, values);
        if !self.is_idle {
            self.changed_at_ms = timeline.at_ms;
        }
        self.sample_bytes() - bytes_before
    }
}

impl<K, const N: usize> Default for SeriesTable<K, N> {
    fn default() -> Self {
        Self {
            rows: FxHashMap::default(),
            sample_bytes: 0,
        }
    }
}

impl<K: Hash + Eq, const N: usize> SeriesTable<K, N> {
    pub(super) fn series(&self, key: &K) -> Option<&Series<N>> {
        self.rows.get(key)?.series.as_deref()
    }

    /// Returns when the values last changed; `None` if they changed in the last interval.
    pub(super) fn idle_since_ms(&self, key: &K) -> Option<u64> {
        let row = self.rows.get(key)?;
        row.is_idle.then_some(row.changed_at_ms)
    }

    pub(super) fn sample(&mut self, key: K, timeline: &Timeline, values: [u64; N]) {
        self.sample_bytes += self.row(key, 0, timeline).record(timeline, values);
    }

    /// Like [`SeriesTable::sample`], if the first `counters` values are counted by a `source` that
    /// can be replaced or can restart. Their difference is then no traffic, and is not recorded.
    pub(super) fn sample_from(
        &mut self,
        key: K,
        source: u32,
        counters: usize,
        timeline: &Timeline,
        values: [u64; N],
    ) {
        let row = self.row(key, source, timeline);
        let is_other_source = std::mem::replace(&mut row.source, source) != source;
        let last = row.last();
        let (before, now) = (&last[..counters], &values[..counters]);
        let has_decreased = before.iter().zip(now).any(|(before, now)| now < before);
        if has_decreased || (is_other_source && before != now) {
            row.series.get_or_insert_default().restart_counters(now);
        }
        self.sample_bytes += row.record(timeline, values);
    }

    /// Like [`SeriesTable::sample`], given how much the values have grown since the last pass.
    pub(super) fn sample_growth(&mut self, key: K, timeline: &Timeline, growth: [u64; N]) {
        let row = self.row(key, 0, timeline);
        let last = row.last();
        let values = std::array::from_fn(|index| last[index] + growth[index]);
        self.sample_bytes += row.record(timeline, values);
    }

    fn row(&mut self, key: K, source: u32, timeline: &Timeline) -> &mut Row<N> {
        self.rows.entry(key).or_insert_with(|| Row {
            series: None,
            changed_at_ms: timeline.at_ms,
            source,
            is_idle: true,
            is_sampled: false,
        })
    }

    /// Removes the rows of deleted objects. Call it after a pass over all objects.
    pub(super) fn remove_unsampled(&mut self) {
        self.rows
            .retain(|_, row| std::mem::take(&mut row.is_sampled));
    }

    /// Drops the samples before this slot, and returns the memory of the others.
    pub(super) fn forget_until(&mut self, slot: u64) -> usize {
        let all = self.rows.values_mut();
        let bytes = all.filter_map(|row| Some(row.series.as_mut()?.forget_until(slot)));
        self.sample_bytes = bytes.sum();
        self.sample_bytes
    }

    pub(super) fn sample_bytes(&self) -> usize {
        self.sample_bytes
    }
}
