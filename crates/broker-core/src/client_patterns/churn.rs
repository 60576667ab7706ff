//! Detects a client that replaces many connections at once, as a pool does that closes all its idle
//! connections together, or an application that connects for each message.

use std::collections::VecDeque;

use super::ClientPattern;
use super::recent_clients::{RecentClients, is_within};
use crate::time::{Millis, Timestamp};

/// A burst is this many connections that end and are replaced within [`BURST_MS`].
const BURST_CONNECTIONS: usize = 10;
const BURST_MS: u64 = 2_000;

/// When a client's latest connections ended, oldest first. Each list has at most
/// [`BURST_CONNECTIONS`] items.
#[derive(Debug, Default)]
struct Closes {
    unreplaced: VecDeque<Timestamp>,
    replaced: Vec<Timestamp>,
}

/// The recently closed connections of all clients. `K` identifies a client.
#[derive(Debug)]
pub struct ConnectionChurn<K>(RecentClients<K, Closes, BURST_MS>);

impl<K> Default for ConnectionChurn<K> {
    fn default() -> Self {
        Self(RecentClients::default())
    }
}

impl<K: Ord> ConnectionChurn<K> {
    /// Records the end of a connection.
    pub fn on_close(&mut self, now: Timestamp, client: K) {
        if let Some(closes) = self.0.update(now, client) {
            if closes.unreplaced.len() == BURST_CONNECTIONS {
                closes.unreplaced.pop_front();
            }
            closes.unreplaced.push_back(now);
        }
    }

    /// Records a new connection. Returns the pattern if it completes a burst.
    pub fn on_open(&mut self, now: Timestamp, client: &K) -> Option<ClientPattern> {
        let closes = self.0.get_mut(client)?;
        let is_recent = |at: &Timestamp| is_within(now, *at, Millis(BURST_MS));
        closes.unreplaced.retain(is_recent);
        closes.replaced.retain(is_recent);
        closes.replaced.push(closes.unreplaced.pop_front()?);
        if closes.replaced.len() < BURST_CONNECTIONS {
            return None;
        }
        closes.replaced.clear();
        Some(ClientPattern::ConnectionChurn {
            connections: BURST_CONNECTIONS as u64,
            seconds: BURST_MS / 1_000,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays `o` for an open and `c` for a close, `step_ms` apart. Returns the number of bursts.
    fn bursts(events: &str, step_ms: u64) -> usize {
        let (mut churn, mut found) = (ConnectionChurn::default(), 0);
        for (event, step) in events.chars().zip(0_u64..) {
            let now = Timestamp(step * step_ms);
            match event {
                'c' => churn.on_close(now, "app"),
                _ => found += usize::from(churn.on_open(now, &"app").is_some()),
            }
        }
        found
    }

    #[test]
    fn a_purged_pool_and_a_connection_for_each_message_are_bursts() {
        assert_eq!(bursts(&("c".repeat(20) + &"o".repeat(20)), 10), 1);
        assert_eq!(bursts(&"oc".repeat(11), 50), 1);
    }

    #[test]
    fn a_start_a_stop_and_gradual_replacement_are_not() {
        assert_eq!(bursts(&("o".repeat(50) + &"c".repeat(50)), 1), 0);
        assert_eq!(bursts(&("c".repeat(9) + &"o".repeat(50)), 1), 0);
        assert_eq!(bursts(&"co".repeat(100), 250), 0);
    }
}
