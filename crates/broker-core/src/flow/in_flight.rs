//! The rules of the *in-flight budget*: the memory that a node's deliveries and links share.
//!
//! Each vhost has one *account* for each [`InFlightKind`]. An account may grow while it stays
//! smaller than the unused part of the budget, so one account gets about half, and several get equal
//! shares and leave one share unused.
//!
//! That alone would never admit a message larger than half of the budget, and would let one kind
//! keep another waiting. So an account below its *minimum share* may also take one amount of any
//! size, unless several accounts of its kind already hold much. The largest of them does not count,
//! so no single vhost can stop another one.

/// The bytes that a connection or a link may always hold. They are not charged to the budget.
pub const IN_FLIGHT_EXEMPT_BYTES: u64 = 128 << 10;

/// The budget is the memory watermark divided by this.
const WATERMARK_DIVISOR: u64 = 4;
/// The least budget. Operators set the watermark to 0 to block publishers while consumers go on.
const LIMIT_BYTES_MIN: u64 = 32 << 20;
/// The minimum share is the budget divided by this.
const MINIMUM_SHARE_DIVISOR: u64 = 8;

/// What memory of the in-flight budget is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InFlightKind {
    /// Deliveries to connections that have read at least as much before.
    Deliveries,
    /// Deliveries to other connections. Clients that never read get no further than this kind, and
    /// so do not compete with those that do.
    FirstDeliveries,
    /// Blocks of streams that were read from disk.
    StreamBlocks,
    /// Messages in shovels and federation links.
    Links,
    /// The tasks and statuses of federation links.
    PlannedLinks,
    /// TLS files that links are loading.
    TlsFiles,
}

impl InFlightKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 6] = [
        Self::Deliveries,
        Self::FirstDeliveries,
        Self::StreamBlocks,
        Self::Links,
        Self::PlannedLinks,
        Self::TlsFiles,
    ];

    /// Returns whether the memory is freed when a client reads from its socket.
    pub fn is_for_clients(self) -> bool {
        matches!(self, Self::Deliveries | Self::FirstDeliveries)
    }
}

/// Returns the size of the in-flight budget for a memory watermark.
pub fn in_flight_limit(watermark_bytes: Option<u64>) -> u64 {
    (watermark_bytes.unwrap_or(u64::MAX) / WATERMARK_DIVISOR).max(LIMIT_BYTES_MIN)
}

/// The use of the in-flight budget, as it concerns one account. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub struct InFlightUsage {
    /// The size of the budget.
    pub limit: u64,
    /// What all accounts hold.
    pub used: u64,
    /// What this account holds.
    pub own: u64,
    /// What the accounts of this kind hold, without the largest of them.
    pub beside_largest: u64,
}

impl InFlightUsage {
    /// Returns whether the account may take `bytes` more.
    pub fn admits(&self, bytes: u64) -> bool {
        self.own.saturating_add(bytes) <= self.limit.saturating_sub(self.used)
            || self.is_below_minimum() && self.beside_largest < 2 * self.minimum_share()
    }

    /// Returns whether the account holds less than its minimum share.
    pub fn is_below_minimum(&self) -> bool {
        self.own < self.minimum_share()
    }

    fn minimum_share(&self) -> u64 {
        self.limit / MINIMUM_SHARE_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(used: u64, own: u64, beside_largest: u64) -> InFlightUsage {
        InFlightUsage {
            limit: 800,
            used,
            own,
            beside_largest,
        }
    }

    #[test]
    fn one_account_gets_half_of_the_in_flight_budget() {
        assert!(usage(390, 390, 0).admits(10));
        assert!(!usage(400, 400, 0).admits(10));
    }

    #[test]
    fn a_small_in_flight_account_takes_any_size_unless_several_others_hold_much() {
        assert!(usage(5_000, 99, 199).admits(5_000));
        assert!(!usage(5_000, 100, 199).admits(1));
        assert!(!usage(5_000, 0, 200).admits(1));
    }
}
