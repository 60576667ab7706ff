//! Estimates when a log entry was written, from a few samples per journal stream. This gives the
//! age of a message although the queue keeps no timestamp for it.

use std::collections::BTreeMap;

use broker_core::Timestamp;
use parking_lot::Mutex;
use storage::LogStreamId;

/// Maximum samples per stream. Beyond this, every second sample is dropped and the sampling
/// interval doubles.
const SAMPLES_MAX: usize = 1_024;
const SAMPLE_EVERY_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(crate) struct AgeIndex {
    /// Bounded by the number of groups.
    streams: Mutex<BTreeMap<LogStreamId, AgeSamples>>,
}

#[derive(Debug)]
struct AgeSamples {
    taken: Vec<(u64, Timestamp)>,
    every_ms: u64,
}

impl Default for AgeSamples {
    fn default() -> Self {
        Self {
            taken: Vec::new(),
            every_ms: SAMPLE_EVERY_MS,
        }
    }
}

impl AgeIndex {
    /// Records that the entry at `index` was written at time `at`. Indexes must increase.
    pub(crate) fn record(&self, stream: LogStreamId, index: u64, at: Timestamp) {
        let mut streams = self.streams.lock();
        let samples = streams.entry(stream).or_default();
        let last = samples.taken.last().map(|(_, at)| at.0);
        if last.is_some_and(|last| at.0 < last + samples.every_ms) {
            return;
        }
        samples.taken.push((index, at));
        if samples.taken.len() > SAMPLES_MAX {
            let mut keep = false;
            samples.taken.retain(|_| {
                keep = !keep;
                keep
            });
            samples.every_ms *= 2;
        }
    }

    /// Returns approximately when the entry at `index` was written, or `None` if it precedes the
    /// stream's first sample.
    pub(crate) fn written_at(&self, stream: LogStreamId, index: u64) -> Option<Timestamp> {
        let streams = self.streams.lock();
        let samples = &streams.get(&stream)?.taken;
        let after = samples.partition_point(|(sample, _)| *sample <= index);
        samples.get(after.checked_sub(1)?).map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_as_old_as_the_sample_before_it() {
        let ages = AgeIndex::default();
        let stream = LogStreamId(1);
        for index in 5..100_000 {
            ages.record(stream, index, Timestamp(index * 100));
        }
        assert_eq!(ages.written_at(stream, 4), None);
        assert_eq!(ages.written_at(LogStreamId(2), 9), None);
        assert_eq!(ages.written_at(stream, 5), Some(Timestamp(500)));
        let age = |index: u64| index * 100 - ages.written_at(stream, index).unwrap().0;
        // The error is under twenty seconds, although the samples cover hours.
        assert!(
            [77, 4_000, 50_000, 99_999]
                .into_iter()
                .all(|index| age(index) < 20_000)
        );
        assert!(ages.streams.lock()[&stream].taken.len() <= SAMPLES_MAX);
    }
}
