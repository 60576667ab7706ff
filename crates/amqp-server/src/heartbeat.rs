//! Heartbeat timing: when a silent peer counts as dead, and when the server must send a heartbeat.
//!
//! This module only counts checks and uses no clock or socket. The reader task calls
//! [`HeartbeatMonitor::check`] once per interval. The writer task gets its longest idle time from
//! [`send_after`].

use std::time::Duration;

/// The number of consecutive intervals without input after which the peer counts as dead.
// rabbitmq: heartbeats, two missed checks.
const SILENT_CHECKS_MAX: u8 = 2;

/// Returns how long the server may send nothing before it must send a heartbeat, or `None` if
/// heartbeats are off.
// rabbitmq: heartbeats, sent at half the interval.
pub(crate) fn send_after(heartbeat_s: u16) -> Option<Duration> {
    (heartbeat_s > 0).then(|| Duration::from_secs(u64::from(heartbeat_s)) / 2)
}

/// Detects a peer that has stopped sending.
#[derive(Debug)]
pub(crate) struct HeartbeatMonitor {
    interval: Option<Duration>,
    has_input: bool,
    silent_checks: u8,
}

/// The result of a heartbeat check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerLiveness {
    /// Bytes have arrived, or the peer has not been silent for long enough.
    Alive,
    /// Nothing arrived for two intervals.
    Dead,
}

impl HeartbeatMonitor {
    /// An interval of 0 disables the monitor.
    pub(crate) fn new(heartbeat_s: u16) -> Self {
        let interval = (heartbeat_s > 0).then(|| Duration::from_secs(u64::from(heartbeat_s)));
        // The handshake counts as input for the first interval.
        Self {
            interval,
            has_input: true,
            silent_checks: 0,
        }
    }

    /// Returns the time between two checks, or `None` if heartbeats are off.
    pub(crate) fn interval(&self) -> Option<Duration> {
        self.interval
    }

    /// Records input from the peer. Any bytes count, not only heartbeat frames.
    pub(crate) fn record_input(&mut self) {
        self.has_input = true;
    }

    /// Checks the peer at the end of an interval. If `reading` is false, the peer's heartbeats may
    /// be waiting unread in the socket, so the count is reset.
    pub(crate) fn check(&mut self, reading: bool) -> PeerLiveness {
        if self.has_input || !reading || self.interval.is_none() {
            self.has_input = false;
            self.silent_checks = 0;
            return PeerLiveness::Alive;
        }
        self.silent_checks += 1;
        if self.silent_checks >= SILENT_CHECKS_MAX {
            PeerLiveness::Dead
        } else {
            PeerLiveness::Alive
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_dead_after_two_silent_intervals() {
        let mut watch = HeartbeatMonitor::new(1);
        // As in RabbitMQ, the first check still counts the handshake, so a 1 s heartbeat times out
        // after 3 s.
        assert_eq!(watch.check(true), PeerLiveness::Alive);
        assert_eq!(watch.check(true), PeerLiveness::Alive);
        assert_eq!(watch.check(true), PeerLiveness::Dead);
    }

    #[test]
    fn any_input_resets_the_heartbeat_timeout() {
        let mut watch = HeartbeatMonitor::new(1);
        for _ in 0..10 {
            assert_eq!(watch.check(true), PeerLiveness::Alive);
            assert_eq!(watch.check(true), PeerLiveness::Alive);
            watch.record_input();
        }
    }

    #[test]
    fn heartbeat_timeout_is_suspended_while_the_peer_is_not_read() {
        let mut watch = HeartbeatMonitor::new(1);
        for _ in 0..10 {
            assert_eq!(watch.check(false), PeerLiveness::Alive);
        }
        assert_eq!(watch.check(true), PeerLiveness::Alive);
        assert_eq!(watch.check(true), PeerLiveness::Dead);
    }

    #[test]
    fn zero_turns_heartbeats_off_both_ways() {
        let mut watch = HeartbeatMonitor::new(0);
        assert_eq!(watch.interval(), None);
        for _ in 0..10 {
            assert_eq!(watch.check(true), PeerLiveness::Alive);
        }
        assert_eq!(send_after(0), None);
        assert_eq!(send_after(1), Some(Duration::from_millis(500)));
    }
}
