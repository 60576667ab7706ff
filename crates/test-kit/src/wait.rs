//! Polls until a condition holds, and panics if it does not hold in time.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

/// How long a test waits for a response or a state that must come.
pub const TIMEOUT: Duration = Duration::from_secs(20);
/// The pause between two polls of another process.
const INTERVAL: Duration = Duration::from_millis(20);

/// Calls `poll` until `is_wanted` accepts its result, and returns that result.
#[track_caller]
pub fn poll_for<T: Debug>(
    timeout: Duration,
    what: &str,
    mut poll: impl FnMut() -> T,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        let last = poll();
        if is_wanted(&last) {
            return last;
        }
        assert!(Instant::now() < deadline, "{what}; got {last:?}");
        thread::sleep(INTERVAL);
    }
}

/// Calls `poll` until it returns `wanted`, for at most [`TIMEOUT`].
#[track_caller]
pub fn expect_soon<T: PartialEq + Debug>(what: &str, wanted: &T, poll: impl Fn() -> T) {
    expect_after(Duration::ZERO, what, wanted, poll);
}

/// Like [`expect_soon`], for something that a timer of the broker delays by up to `delay`.
#[track_caller]
pub fn expect_after<T: PartialEq + Debug>(
    delay: Duration,
    what: &str,
    wanted: &T,
    poll: impl Fn() -> T,
) {
    let what = format!("{what}: expected {wanted:?}");
    poll_for(delay + TIMEOUT, &what, poll, |last| last == wanted);
}

/// Waits for another thread of this process. It polls very often, because fault tests wait
/// thousands of times.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut tries = 0;
    while !holds() {
        assert!(Instant::now() < deadline, "gave up waiting until {what}");
        tries += 1;
        if tries < 50 {
            thread::yield_now();
        } else {
            thread::sleep(Duration::from_micros(200));
        }
    }
}

/// Waits for another task of this process.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(Instant::now() < deadline, "gave up waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
