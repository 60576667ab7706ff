//! The one place of this crate that reads the clock; the rules get time as an argument.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use broker_core::Timestamp;

/// Microseconds since the epoch; zero for a clock before it. For rates, which divide a second.
pub(crate) fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    })
}

/// Milliseconds since the epoch; zero for a clock before it.
pub(crate) fn now() -> Timestamp {
    let millis = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        });
    Timestamp(millis)
}

/// More than a clock that is being adjusted gains or loses between two looks.
const JUMP_MS_MIN: u64 = 2_000;

/// Notices when the clock is set.
pub(crate) struct Watch(Instant, Timestamp);

impl Watch {
    pub(crate) fn new() -> Self {
        Self(Instant::now(), now())
    }

    /// The time, and whether it has jumped since the last look.
    pub(crate) fn look(&mut self) -> (Timestamp, bool) {
        let Self(then, before) = std::mem::replace(self, Self::new());
        let expected = before.0 + (self.0 - then).as_millis() as u64;
        (self.1, expected.abs_diff(self.1.0) >= JUMP_MS_MIN)
    }
}
