//! Detects a client that keeps closing a consumer with unacked deliveries.
//!
//! One such close is normal, because a consumer that stops under load has prefetched messages. So a
//! close counts only if its channel was opened after the previous close that counted. A restart of
//! any number of consumers then counts once, and a crash loop counts each time.

use super::ClientPattern;
use super::recent_clients::{RecentClients, is_within};
use crate::queue::ChannelId;
use crate::time::{Millis, Timestamp};

/// This many closes are reported, if each comes within [`GAP_MS_MAX`] of the one before.
const CLOSES: u64 = 3;
const GAP_MS_MAX: u64 = 300_000;

#[derive(Debug, Default)]
struct Series {
    closes: u64,
    counted_at: Timestamp,
    /// The lowest id of a channel that was opened after the last close that counted.
    first_new_channel: u64,
}

/// The recent closes of all clients. `K` identifies a client and a queue.
#[derive(Debug)]
pub struct UnackedCloses<K>(RecentClients<K, Series, GAP_MS_MAX>);

impl<K> Default for UnackedCloses<K> {
    fn default() -> Self {
        Self(RecentClients::default())
    }
}

impl<K: Ord> UnackedCloses<K> {
    /// Records that `channel` closed while its consumers of one queue had `messages` unacked.
    /// `next_channel` is above the ids of all channels so far, and not above any later one.
    pub fn on_close(
        &mut self,
        now: Timestamp,
        client: K,
        (channel, next_channel): (ChannelId, ChannelId),
        messages: u64,
    ) -> Option<ClientPattern> {
        let series = self.0.update(now, client)?;
        if !is_within(now, series.counted_at, Millis(GAP_MS_MAX)) {
            *series = Series::default();
        }
        if channel.0 < series.first_new_channel {
            return None;
        }
        let closes = series.closes + 1;
        *series = Series {
            closes,
            counted_at: now,
            first_new_channel: next_channel.0,
        };
        (closes >= CLOSES).then_some(ClientPattern::ClosedWithUnacked { closes, messages })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Closes the channels 1 to 5, `step_ms` apart. Returns those that are reported.
    fn reported(step_ms: u64, next_channel: fn(u64) -> u64) -> Vec<u64> {
        let mut closes = UnackedCloses::default();
        let is_reported = |channel: &u64| {
            let channels = (ChannelId(*channel), ChannelId(next_channel(*channel)));
            let now = Timestamp(*channel * step_ms);
            closes.on_close(now, "app", channels, 7).is_some()
        };
        (1..=5).filter(is_reported).collect()
    }

    #[test]
    fn only_a_consumer_that_comes_back_and_soon_does_it_again_is_reported() {
        assert_eq!(reported(10_000, |channel| channel + 1), [3, 4, 5]);
        assert!(reported(10_000, |_| 6).is_empty(), "a rolling restart");
        assert!(reported(600_000, |channel| channel + 1).is_empty());
    }
}
