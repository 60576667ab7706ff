//! Measures the disk's speed and progress, and keeps each sync short.
//!
//! A device serves requests roughly in order, so one long sync of any file delays the journal, and
//! cannot be told from a disk that hangs. The bytes that one sync covers are therefore limited to
//! what the disk has recently written in [`SYNC_TIME_TARGET`].

use std::io::{self, IoSlice};
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::disk::DiskFile;

const SYNC_TIME_TARGET: Duration = Duration::from_millis(100);
/// A sync may always take this many times as long as the shortest one. Smaller writes would only
/// cost throughput on a disk with a high latency.
const LATENCY_FACTOR: u32 = 8;
const SYNC_BYTES_MIN: u64 = 512 << 10;
/// A larger part is written in pieces, so that a huge message does not end in one long sync.
const PART_BYTES_MAX: usize = 4 << 20;
/// The time constant of the moving averages.
const AVERAGING_TIME: Duration = Duration::from_secs(3);
/// A step of the journal thread that takes this long has fallen behind, whatever else is queued.
const LONG_STEP: Duration = Duration::from_secs(1);

/// The measurements of one disk. Its lock is never held during I/O.
#[derive(Debug)]
pub(crate) struct DiskPace(Mutex<Measurements>);

#[derive(Debug)]
struct Measurements {
    sync_bytes_max: u64,
    shortest_sync: Duration,
    /// While the journal thread has work: when that began or the disk last made progress.
    waiting_since: Option<Instant>,
    step_began: Option<Instant>,
    /// The seconds in which the journal was behind.
    behind: MovingRate,
    synced_bytes: MovingRate,
}

/// An exponentially weighted amount per second.
#[derive(Debug, Default)]
struct MovingRate(Option<(f64, Instant)>);

impl MovingRate {
    fn at(&self, now: Instant) -> f64 {
        self.0.map_or(0.0, |(rate, at)| {
            rate * (-(now - at).div_duration_f64(AVERAGING_TIME)).exp()
        })
    }

    fn add(&mut self, amount: f64, now: Instant) {
        self.0 = Some((self.at(now) + amount / AVERAGING_TIME.as_secs_f64(), now));
    }
}

impl Default for DiskPace {
    fn default() -> Self {
        Self(Mutex::new(Measurements {
            sync_bytes_max: SYNC_BYTES_MIN,
            shortest_sync: Duration::MAX,
            waiting_since: None,
            step_began: None,
            behind: MovingRate::default(),
            synced_bytes: MovingRate::default(),
        }))
    }
}

impl DiskPace {
    /// Returns the bytes after which a file should be synced.
    pub(crate) fn sync_bytes_max(&self) -> u64 {
        self.0.lock().sync_bytes_max
    }

    /// Begins a step of the journal thread. Only time within a step can count as a stall.
    pub(crate) fn begin_step(&self, now: Instant) {
        let mut state = self.0.lock();
        (state.waiting_since, state.step_began) = (Some(now), Some(now));
    }

    /// `is_behind` says whether records that were queued before the step are still not written.
    pub(crate) fn end_step(&self, now: Instant, is_behind: bool) {
        let mut state = self.0.lock();
        state.waiting_since = None;
        let time = now - state.step_began.take().unwrap_or(now);
        if is_behind || time >= LONG_STEP {
            state
                .behind
                .add(time.min(AVERAGING_TIME).as_secs_f64(), now);
        }
    }

    /// Returns the bytes synced per second, if the journal has recently been behind for a third of
    /// the time. Being busy says nothing: with group commit, a light load keeps any disk busy.
    pub(crate) fn saturation(&self, now: Instant) -> Option<u64> {
        let state = self.0.lock();
        let is_in_long_step = state.step_began.is_some_and(|at| now >= at + LONG_STEP);
        (is_in_long_step || state.behind.at(now) > 1.0 / 3.0)
            .then(|| state.synced_bytes.at(now) as u64)
    }

    pub(crate) fn stalled_for(&self) -> Duration {
        let since = self.0.lock().waiting_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn record_sync(&self, Written { bytes, time }: Written, now: Instant) {
        // A sync with nothing to write may not have reached the device.
        if bytes == 0 {
            return;
        }
        let mut state = self.0.lock();
        state.waiting_since = state.waiting_since.and(Some(now));
        state.synced_bytes.add(bytes as f64, now);
        state.shortest_sync = state.shortest_sync.min(time);
        let target = SYNC_TIME_TARGET.max(state.shortest_sync * LATENCY_FACTOR);
        let fitting = (bytes as f64 * target.div_duration_f64(time)) as u64;
        let limit = state.sync_bytes_max;
        // The limit moves by a factor of two at most, because a single sync may have met a pause,
        // or the burst allowance of a volume.
        state.sync_bytes_max = if time > target {
            fitting.clamp(limit / 2, limit).max(SYNC_BYTES_MIN)
        } else {
            fitting.min(2 * bytes).clamp(limit, 2 * limit)
        };
    }
}

/// What was written to a file since its last sync, and how long the calls took.
#[derive(Debug, Default)]
struct Written {
    bytes: u64,
    time: Duration,
}

/// A file that reports its syncs to a [`DiskPace`], and syncs early when it reaches the limit.
#[derive(Debug)]
pub(crate) struct PacedFile {
    file: Arc<dyn DiskFile>,
    pace: Arc<DiskPace>,
    unsynced: Mutex<Written>,
}

impl PacedFile {
    pub(crate) fn new(file: Arc<dyn DiskFile>, pace: Arc<DiskPace>) -> Self {
        Self {
            file,
            pace,
            unsynced: Mutex::default(),
        }
    }
}

impl DiskFile for PacedFile {
    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        let unsynced_bytes = self.unsynced.lock().bytes;
        if unsynced_bytes > self.pace.sync_bytes_max() {
            // The error loses its kind, so that no caller retries a failed sync.
            self.sync().map_err(io::Error::other)?;
        }
        let began = Instant::now();
        let bytes = match parts.iter().position(|part| part.len() > PART_BYTES_MAX) {
            None => self.file.write_at(parts, offset)?,
            Some(at) => {
                let mut first = parts[..at].to_vec();
                first.push(IoSlice::new(&parts[at][..PART_BYTES_MAX]));
                self.file.write_at(&first, offset)?
            }
        };
        let mut unsynced = self.unsynced.lock();
        unsynced.bytes += bytes as u64;
        unsynced.time += began.elapsed();
        Ok(bytes)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(into, offset)
    }

    fn read_cached_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_cached_at(into, offset)
    }

    fn prefetch(&self, offset: u64, bytes: u64) {
        self.file.prefetch(offset, bytes);
    }

    fn sync(&self) -> io::Result<()> {
        let mut written = mem::take(&mut *self.unsynced.lock());
        let began = Instant::now();
        self.file.sync()?;
        let now = Instant::now();
        written.time += now - began;
        self.pace.record_sync(written, now);
        Ok(())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn link_count(&self) -> io::Result<u64> {
        self.file.link_count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, RealDisk, write_all_at};

    /// Returns the limit, in MB, after many full syncs on such a disk.
    fn settled_mb(pace: &DiskPace, latency_ms: u64, mb_per_second: u64) -> f64 {
        for _ in 0..30 {
            let bytes = pace.sync_bytes_max();
            let time = Duration::from_micros(latency_ms * 1000 + bytes / mb_per_second);
            pace.record_sync(Written { bytes, time }, Instant::now());
        }
        pace.sync_bytes_max() as f64 / 1e6
    }

    #[test]
    fn the_sync_limit_follows_the_bandwidth_and_not_the_latency() {
        let pace = DiskPace::default();
        assert!((95.0..100.0).contains(&settled_mb(&pace, 1, 1000)));
        assert!((0.7..0.8).contains(&settled_mb(&pace, 1, 8)));
        assert!(settled_mb(&DiskPace::default(), 200, 100) > 100.0);
    }

    #[test]
    fn a_sync_of_any_file_is_progress_if_it_wrote_something() {
        let (pace, time) = (DiskPace::default(), Duration::from_secs(5));
        pace.begin_step(Instant::now());
        pace.record_sync(Written { bytes: 1, time }, Instant::now() - time);
        pace.record_sync(Written { bytes: 0, time }, Instant::now());
        assert!(pace.stalled_for() >= time);
        pace.record_sync(Written { bytes: 1, time }, Instant::now());
        assert!(pace.stalled_for() < time);
        pace.end_step(Instant::now(), false);
        assert_eq!(pace.stalled_for(), Duration::ZERO);
    }

    #[test]
    fn a_disk_is_saturated_while_the_journal_is_behind_and_not_when_it_is_only_busy() {
        let (pace, mut now) = (DiskPace::default(), Instant::now());
        let rates = [false, true, false].map(|is_behind| {
            for _ in 0..100 {
                let (bytes, time) = (800_000, SYNC_TIME_TARGET);
                pace.begin_step(now);
                now += time;
                pace.record_sync(Written { bytes, time }, now);
                pace.end_step(now, is_behind);
            }
            pace.saturation(now).map(|rate| rate / 1_000_000)
        });
        assert_eq!(rates, [None, Some(8), None]);
    }

    #[test]
    fn a_huge_part_is_written_in_pieces_with_syncs_between_them() {
        let dir = tempfile::tempdir().unwrap();
        let pace = Arc::new(DiskPace::default());
        let file = PacedFile::new(RealDisk.create_unnamed(dir.path()).unwrap(), pace);
        let huge = Vec::from_iter((0..PART_BYTES_MAX + 3).map(|at| (at % 251) as u8));
        write_all_at(&file, &mut [IoSlice::new(b"head"), IoSlice::new(&huge)], 0).unwrap();
        assert_eq!(file.unsynced.lock().bytes, 3);
        let mut end = [0; 5];
        file.read_at(&mut end, PART_BYTES_MAX as u64 + 2).unwrap();
        assert_eq!(end, huge[PART_BYTES_MAX - 2..]);
    }
}
