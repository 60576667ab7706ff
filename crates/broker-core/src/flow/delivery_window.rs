//! What a node may deliver to the clients of one other node.
//!
//! All those clients share a *window* of bytes. The sender reports its total, and the receiver answers
//! with a higher limit while it has memory. One delivery of any size may cross the limit. While the
//! window is closed, a channel has only its *allowance*: a few bytes, and what is granted to it.

use rustc_hash::FxHashMap;

use crate::queue::ChannelId;

/// The window of a new session. No receiver has a smaller one.
const WINDOW_BYTES_MIN: u64 = 2 << 20;
const WINDOW_BYTES_MAX: u64 = 64 << 20;
const BUDGET_DIVISOR: u64 = 16;
/// The total is reported whenever it has grown by this much.
const REPORT_BYTES: u64 = WINDOW_BYTES_MIN / 4;
/// Lets small messages pass while a large one has closed the window.
const ALLOWANCE_BYTES: u64 = 16 << 10;

/// Returns the window that a node with this in-flight budget gives to each other node.
pub fn delivery_window_bytes(budget_bytes: u64) -> u64 {
    (budget_bytes / BUDGET_DIVISOR).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
}

/// The sender's side of a window. Its totals never go back, so a late limit does no harm.
#[derive(Debug)]
pub struct DeliveryWindow {
    sent: u64,
    reported: u64,
    limit: u64,
    /// Has only the channels that have used or raised their allowance.
    allowances: FxHashMap<ChannelId, u64>,
}

impl Default for DeliveryWindow {
    fn default() -> Self {
        Self {
            sent: 0,
            reported: 0,
            limit: WINDOW_BYTES_MIN,
            allowances: FxHashMap::default(),
        }
    }
}

impl DeliveryWindow {
    /// Returns whether deliveries need an allowance.
    pub fn is_closed(&self) -> bool {
        self.sent >= self.limit
    }

    /// Counts delivered bytes. Returns the total if it must be reported.
    pub fn record_sent(&mut self, bytes: u64) -> Option<u64> {
        self.sent += bytes;
        (self.sent >= self.reported + REPORT_BYTES).then(|| {
            self.reported = self.sent;
            self.sent
        })
    }

    /// Handles the receiver's answer to a report.
    pub fn raise_limit(&mut self, limit: u64) {
        self.limit = self.limit.max(limit);
        if !self.is_closed() {
            self.allowances = FxHashMap::default();
        }
    }

    /// Opens the window for a new session, in which earlier reports get no answer.
    pub fn reopen(&mut self) {
        self.raise_limit(self.sent + WINDOW_BYTES_MIN);
    }

    /// Returns whether a delivery may be sent, and takes it from the channel's allowance if necessary.
    pub fn take(&mut self, channel: ChannelId, bytes: u64) -> bool {
        if !self.is_closed() {
            return true;
        }
        let left = self.allowances.entry(channel).or_insert(ALLOWANCE_BYTES);
        left.checked_sub(bytes)
            .inspect(|rest| *left = *rest)
            .is_some()
    }

    /// Raises a channel's allowance to what the receiver has reserved for it, until [`Self::end_grant`].
    pub fn begin_grant(&mut self, channel: ChannelId, bytes: u64) {
        self.allowances.insert(channel, bytes);
    }

    /// Gives up the part of a grant that is unused and needs the receiver's reservation.
    pub fn end_grant(&mut self, channel: ChannelId) {
        self.allowances
            .entry(channel)
            .and_modify(|left| *left = ALLOWANCE_BYTES.min(*left));
    }

    /// Forgets the allowances of closed channels.
    pub fn retain_channels(&mut self, exists: impl Fn(ChannelId) -> bool) {
        self.allowances.retain(|channel, _| exists(*channel));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: u64 = 8 << 20;

    #[test]
    fn a_closed_window_passes_only_allowances_and_grants() {
        let (mut window, one, other) = (DeliveryWindow::default(), ChannelId(1), ChannelId(2));
        assert!(window.take(one, LARGE));
        assert_eq!(window.record_sent(LARGE), Some(LARGE));
        assert!(window.take(one, ALLOWANCE_BYTES) && !window.take(one, 1));
        window.begin_grant(one, 2 * LARGE);
        assert!(!window.take(other, LARGE) && window.take(one, LARGE));
        window.end_grant(one);
        assert!(!window.take(one, LARGE));
        window.reopen();
        window.raise_limit(1);
        assert!(window.take(other, LARGE));
    }

    #[test]
    fn the_answer_to_the_last_report_always_opens_the_window() {
        let (mut window, mut report) = (DeliveryWindow::default(), 0);
        for bytes in [1, REPORT_BYTES - 2, LARGE, REPORT_BYTES - 1, 1].repeat(3) {
            report = window.record_sent(bytes).unwrap_or(report);
            window.raise_limit(report + delivery_window_bytes(0));
            assert!(!window.is_closed());
        }
    }
}
