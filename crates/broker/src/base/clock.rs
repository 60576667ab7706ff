//! Reads the wall clock. This is the only module of the crate that does; the rules in `broker-core`
//! receive the time as an argument.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use broker_core::Timestamp;

/// Returns the microseconds since the Unix epoch, or zero if the clock is before it. Rate limits
/// need this resolution.
pub(crate) fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    })
}

/// Returns the milliseconds since the Unix epoch, or zero if the clock is before it.
pub(crate) fn now() -> Timestamp {
    let millis = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        });
    Timestamp(millis)
}

/// Returns the offset of the wall clock from a monotonic one. It changes when the clock is set.
pub(crate) fn offset_ms() -> i64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    now().0.cast_signed() - START.elapsed().as_millis() as i64
}

/// The smallest difference that counts as a jump. A clock that is adjusted gradually gains or loses
/// less than this between two polls.
pub(crate) const JUMP_MS_MIN: u64 = 2_000;

/// Detects jumps of the wall clock by comparing it with the monotonic clock.
pub(crate) struct JumpDetector(Instant, Timestamp);

impl JumpDetector {
    pub(crate) fn new() -> Self {
        Self(Instant::now(), now())
    }

    /// Returns the current time, and whether the clock has jumped since the last poll.
    pub(crate) fn poll(&mut self) -> (Timestamp, bool) {
        let Self(then, before) = std::mem::replace(self, Self::new());
        let expected = before.0 + (self.0 - then).as_millis() as u64;
        (self.1, expected.abs_diff(self.1.0) >= JUMP_MS_MIN)
    }
}
