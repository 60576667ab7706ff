//! Slows down password guessing: after a few failed logins from one address, the response to each
//! further failure is delayed. The caller supplies the time.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

/// The number of failures per address that are not delayed.
const UNDELAYED_FAILURES: u32 = 5;

/// An address's failures are forgotten after this long without a new one.
const FAILURE_EXPIRY_MS: u64 = 60_000;

/// The most addresses to track. When the table is full, expired entries are removed. If it is still
/// full, new addresses are not tracked and all their failures are delayed. An entry is an address
/// and two numbers, so the table stays under 1 MiB.
const ADDRESSES_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, Default)]
struct Failures {
    count: u32,
    last_ms: u64,
}

/// Counts failed logins per client address.
#[derive(Debug, Default)]
pub struct LoginThrottle {
    by_address: HashMap<IpAddr, Failures>,
}

impl LoginThrottle {
    /// Records a failed login and returns how long to delay the response: zero or `delay`.
    pub fn record_failure(&mut self, address: IpAddr, now_ms: u64, delay: Duration) -> Duration {
        let address = address.to_canonical();
        // A local attacker has better options than guessing, and local tools often fail by mistake.
        if address.is_loopback() {
            return Duration::ZERO;
        }
        if self.by_address.len() >= ADDRESSES_MAX {
            self.by_address
                .retain(|_, failures| failures.last_ms + FAILURE_EXPIRY_MS > now_ms);
        }
        if self.by_address.len() >= ADDRESSES_MAX && !self.by_address.contains_key(&address) {
            return delay;
        }
        let failures = self.by_address.entry(address).or_default();
        if failures.last_ms + FAILURE_EXPIRY_MS <= now_ms {
            failures.count = 0;
        }
        failures.count = failures.count.saturating_add(1);
        failures.last_ms = now_ms;
        if failures.count > UNDELAYED_FAILURES {
            delay
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const DELAY: Duration = Duration::from_secs(3);
    const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));
    const NOW_MS: u64 = 1_000_000;

    #[test]
    fn the_first_failures_are_answered_at_once_and_further_ones_wait() {
        let mut throttle = LoginThrottle::default();
        let waits: Vec<_> = (0..7)
            .map(|_| throttle.record_failure(REMOTE, NOW_MS, DELAY))
            .collect();
        let zero = Duration::ZERO;
        assert_eq!(waits, [zero, zero, zero, zero, zero, DELAY, DELAY]);
        assert_eq!(
            throttle.record_failure(REMOTE, NOW_MS + FAILURE_EXPIRY_MS, DELAY),
            zero,
            "it was quiet"
        );
    }

    #[test]
    fn throttling_is_per_address_and_exempts_loopback() {
        let mut throttle = LoginThrottle::default();
        for _ in 0..100 {
            throttle.record_failure(REMOTE, NOW_MS, DELAY);
        }
        for other in [
            IpAddr::V4(Ipv4Addr::new(192, 0, 2, 8)),
            Ipv4Addr::LOCALHOST.into(),
        ] {
            assert_eq!(
                throttle.record_failure(other, NOW_MS, DELAY),
                Duration::ZERO
            );
        }
        for _ in 0..100 {
            let wait = throttle.record_failure(Ipv4Addr::LOCALHOST.into(), NOW_MS, DELAY);
            assert_eq!(wait, Duration::ZERO);
        }
    }

    #[test]
    fn the_table_of_addresses_is_bounded() {
        let mut throttle = LoginThrottle::default();
        for n in 0..20_000_u32 {
            throttle.record_failure(IpAddr::V4((0x0a00_0000 + n).into()), NOW_MS, DELAY);
        }
        assert_eq!(throttle.by_address.len(), ADDRESSES_MAX);
        assert_eq!(
            throttle.record_failure(REMOTE, NOW_MS, DELAY),
            DELAY,
            "a flood does not lift the throttle"
        );
        throttle.record_failure(REMOTE, NOW_MS + FAILURE_EXPIRY_MS, DELAY);
        assert_eq!(throttle.by_address.len(), 1);
    }
}
