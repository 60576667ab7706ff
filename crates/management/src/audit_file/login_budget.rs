//! Limits what failed logins may write to the audit file. Anyone can cause them, and without a
//! limit they would rotate all other records away.
//!
//! The limits count bytes, because the client chooses the length of the name that it tries.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use broker_core::audit::Action;

const PERIOD: Duration = Duration::from_secs(3600);
/// The bytes that all addresses together may write in one period.
const TOTAL_BYTES_MAX: usize = 1 << 20;
/// The bytes that one address may write in one period.
const ADDRESS_BYTES_MAX: usize = 512 << 10;
/// Omitted records are counted for this long before they are reported.
const REPORT_DELAY: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct LoginBudget {
    period_end: Option<Instant>,
    total_bytes: usize,
    /// Holds only addresses that have written a record, so [`TOTAL_BYTES_MAX`] bounds it.
    bytes_by_address: HashMap<Option<IpAddr>, usize>,
    omitted: Option<Omitted>,
}

/// The records that were omitted since the last report.
struct Omitted {
    count: u64,
    last_address: Option<IpAddr>,
    report_at: Instant,
}

impl LoginBudget {
    /// Returns whether a record of this size may be written. Otherwise counts it as omitted.
    pub(super) fn admit(&mut self, address: Option<IpAddr>, bytes: usize, now: Instant) -> bool {
        if self.period_end.is_none_or(|end| end <= now) {
            self.period_end = Some(now + PERIOD);
            self.total_bytes = 0;
            self.bytes_by_address.clear();
        }
        let of_address = self.bytes_by_address.get(&address).copied().unwrap_or(0) + bytes;
        if of_address <= ADDRESS_BYTES_MAX && self.total_bytes + bytes <= TOTAL_BYTES_MAX {
            self.total_bytes += bytes;
            self.bytes_by_address.insert(address, of_address);
            return true;
        }
        let omitted = self.omitted.get_or_insert(Omitted {
            count: 0,
            last_address: None,
            report_at: now + REPORT_DELAY,
        });
        omitted.count += 1;
        omitted.last_address = address;
        false
    }

    /// Returns when the next report is due, if a record was omitted.
    pub(super) fn report_at(&self) -> Option<Instant> {
        self.omitted.as_ref().map(|omitted| omitted.report_at)
    }

    /// Returns the report of the records that were omitted since the last one, if there are any.
    pub(super) fn take_report(&mut self) -> Option<Action> {
        let omitted = self.omitted.take()?;
        let action = Action::new("audit.failed_logins_omitted", None, "audit file")
            .number("records", omitted.count);
        Some(match omitted.last_address {
            Some(address) => action.text("last_peer_host", address.to_string()),
            None => action,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of 1,000 records of 1 KiB are admitted.
    fn flood(budget: &mut LoginBudget, host: u8, now: Instant) -> usize {
        let address = Some(IpAddr::from([192, 0, 2, host]));
        (0..1_000)
            .filter(|_| budget.admit(address, 1024, now))
            .count()
    }

    #[test]
    fn each_address_and_all_together_have_a_limit_per_period() {
        let (mut budget, start) = (LoginBudget::default(), Instant::now());
        let admitted = [1, 1, 2, 3].map(|host| flood(&mut budget, host, start));
        assert_eq!(admitted, [512, 0, 512, 0]);
        assert_eq!(budget.bytes_by_address.len(), 2);
        assert_eq!(flood(&mut budget, 1, start + PERIOD), 512);
        assert_eq!(budget.report_at(), Some(start + REPORT_DELAY));
        assert!(budget.take_report().is_some());
        assert_eq!(budget.report_at(), None);
    }
}
