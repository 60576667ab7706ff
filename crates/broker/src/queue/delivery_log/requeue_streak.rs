//! Detects consumers that keep requeuing, for `records`.

use broker_core::{Millis, Timestamp};

/// How many turns make a streak long. One message reaches the default delivery limit sooner.
const LONG_TURNS: u32 = 64;
/// A streak ends after this time without a requeue.
const PAUSE_MAX: Millis = Millis(1_000);

/// The recent turns in which a message was requeued while a consumer was waiting.
#[derive(Default)]
pub(super) struct RequeueStreak {
    turns: u32,
    last_at: Timestamp,
}

impl RequeueStreak {
    pub(super) fn add_turn(&mut self, now: Timestamp) {
        self.turns = if self.is_running(now) {
            self.turns.saturating_add(1)
        } else {
            1
        };
        self.last_at = now;
    }

    pub(super) fn is_running(&self, now: Timestamp) -> bool {
        self.turns > 0 && now.since(self.last_at) <= PAUSE_MAX
    }

    pub(super) fn is_long(&self, now: Timestamp) -> bool {
        self.turns >= LONG_TURNS && self.is_running(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_streak_is_long_after_many_turns_and_starts_again_after_a_pause() {
        let (mut streak, mut now) = (RequeueStreak::default(), Timestamp(1));
        for _ in 0..LONG_TURNS {
            assert!(!streak.is_long(now));
            now = now + PAUSE_MAX;
            streak.add_turn(now);
        }
        assert!(streak.is_long(now));
        let later = now + PAUSE_MAX + Millis(1);
        assert!(!streak.is_running(later));
        streak.add_turn(later);
        assert!(!streak.is_long(later));
    }
}
