//! Divides a listener's time among the causes that limit it.

use std::mem;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::snapshot::BlockedSeconds;

/// See [`BlockedSeconds`]. If several apply, the first one gets the time.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cause {
    Disconnected,
    Paused,
    BrokerBlocked,
    BrokerHeld,
    NoChannel,
    NoHandler,
    NoMessage,
}

const CAUSES: usize = Cause::NoMessage as usize + 1;

pub(crate) struct Activity(Mutex<Clock>);

struct Clock {
    /// How many guards exist for each cause.
    active: [usize; CAUSES],
    seconds: [f64; CAUSES],
    accounted: Instant,
}

impl Clock {
    fn advance(&mut self) {
        let now = Instant::now();
        let first = self.active.iter().position(|&guards| guards > 0);
        let elapsed = now - mem::replace(&mut self.accounted, now);
        self.seconds[first.unwrap_or(Cause::NoMessage as usize)] += elapsed.as_secs_f64();
    }
}

impl Activity {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Clock {
            active: [0; CAUSES],
            seconds: [0.0; CAUSES],
            accounted: Instant::now(),
        })))
    }

    /// Makes a cause apply until the guard is dropped.
    pub(crate) fn enter(self: &Arc<Self>, cause: Cause) -> Blocked {
        let mut clock = self.0.lock();
        if clock.active[cause as usize] == 0 {
            clock.advance();
        }
        clock.active[cause as usize] += 1;
        Blocked(self.clone(), cause)
    }

    pub(crate) fn snapshot(&self) -> BlockedSeconds {
        let mut clock = self.0.lock();
        clock.advance();
        let seconds = |cause: Cause| clock.seconds[cause as usize];
        BlockedSeconds {
            disconnected: seconds(Cause::Disconnected),
            paused: seconds(Cause::Paused),
            broker_blocked: seconds(Cause::BrokerBlocked),
            broker_held: seconds(Cause::BrokerHeld),
            no_channel: seconds(Cause::NoChannel),
            no_handler: seconds(Cause::NoHandler),
            no_message: seconds(Cause::NoMessage),
        }
    }
}

/// A cause that applies now.
pub(crate) struct Blocked(Arc<Activity>, Cause);

impl Drop for Blocked {
    fn drop(&mut self) {
        let mut clock = self.0.0.lock();
        if clock.active[self.1 as usize] == 1 {
            clock.advance();
        }
        clock.active[self.1 as usize] -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_moment_counts_for_exactly_one_cause() {
        let pass = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
        let activity = Activity::new();
        pass(1).await;
        let [first, second] = [(); 2].map(|()| activity.enter(Cause::NoHandler));
        pass(2).await;
        let held = activity.enter(Cause::BrokerHeld);
        pass(60).await;
        drop((first, held));
        pass(4).await;
        drop(second);
        pass(8).await;
        let expected = BlockedSeconds {
            no_message: 9.0,
            no_handler: 6.0,
            broker_held: 60.0,
            ..BlockedSeconds::default()
        };
        assert_eq!(activity.snapshot(), expected);
    }
}
