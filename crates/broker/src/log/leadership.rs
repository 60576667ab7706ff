//! Whether this node leads each replicated group, and whether the group's queues may deliver.
//!
//! A leader delivers only after its resync has ended, and only while it has a *quorum lease*: a
//! majority has recently confirmed its leadership. Otherwise the group is *fenced*.
//! `replication::failover` explains both conditions. The [`ClockFence`] also fences a group, while
//! its leader's wall clock is in doubt. A standalone node has no replicated groups.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use broker_core::metadata::GroupId;
use parking_lot::Mutex;

use crate::base::clock::{self, JUMP_MS_MIN};

/// This node's role in one replicated group.
pub(crate) trait Leadership: Send + Sync {
    /// Whether this node leads the group.
    fn is_leading(&self) -> bool;

    /// Whether this node leads and a majority has recently confirmed that. The answer must not be
    /// cached, because it has to expire while the process is paused.
    fn has_quorum_lease(&self) -> bool;

    /// Whether this node has yet to learn which deliveries the cluster's clients have not
    /// acknowledged.
    fn is_resyncing(&self) -> bool;

    /// Whether this node leads because the previous leader transferred the group to it.
    fn leads_by_transfer(&self) -> bool;
}

/// The wall clock by which a leader may expire, schedule and deduplicate messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrustedClock {
    /// The clock cannot be compared with a majority, and is used as it is.
    Any,
    /// The clock was verified at this [`clock::offset_ms`], and is trusted until it jumps.
    AtOffset(i64),
    /// The clock has not been verified yet, or is off.
    Unverified,
}

/// Keeps a leader from using a wall clock that may be wrong. `replication::gossip::clocks` sets it.
pub(crate) struct ClockFence {
    /// The [`TrustedClock`]. It is atomic because every dispatch of every group reads it.
    trusted_offset_ms: AtomicI64,
    /// The groups that have waited long enough, and use the clock although it is in doubt.
    exempt: Mutex<BTreeSet<GroupId>>,
}

impl Default for ClockFence {
    fn default() -> Self {
        Self {
            trusted_offset_ms: AtomicI64::new(Self::ANY),
            exempt: Mutex::default(),
        }
    }
}

impl ClockFence {
    const ANY: i64 = i64::MIN;
    const UNVERIFIED: i64 = i64::MAX;

    pub(crate) fn set(&self, trusted: TrustedClock, exempt: BTreeSet<GroupId>) {
        *self.exempt.lock() = exempt;
        let offset_ms = match trusted {
            TrustedClock::Any => Self::ANY,
            TrustedClock::AtOffset(offset_ms) => offset_ms,
            TrustedClock::Unverified => Self::UNVERIFIED,
        };
        self.trusted_offset_ms.store(offset_ms, Ordering::Release);
    }

    /// Reads the clock, because a queue can run between a jump and the next tick.
    pub(crate) fn is_clock_in_doubt(&self) -> bool {
        match self.trusted_offset_ms.load(Ordering::Acquire) {
            Self::ANY => false,
            Self::UNVERIFIED => true,
            trusted_ms => trusted_ms.abs_diff(clock::offset_ms()) >= JUMP_MS_MIN,
        }
    }

    fn blocks(&self, group: GroupId) -> bool {
        self.is_clock_in_doubt() && !self.exempt.lock().contains(&group)
    }
}

/// The replicated groups by their numbers, which start at 1.
#[derive(Default)]
pub(crate) struct GroupLeadership {
    groups: OnceLock<Vec<Arc<dyn Leadership>>>,
    /// Groups in which a queue did not deliver for lack of a quorum lease or of a trusted clock. No
    /// other event would run those queues again.
    fenced: Mutex<BTreeSet<GroupId>>,
    pub(crate) clock: ClockFence,
}

impl GroupLeadership {
    /// Installs the groups. Until then this node leads none of them.
    pub(crate) fn open(&self, groups: Vec<Arc<dyn Leadership>>) {
        let opened = self.groups.set(groups);
        debug_assert!(opened.is_ok(), "the groups are opened once");
    }

    fn group(&self, number: GroupId) -> Option<&dyn Leadership> {
        Some(&**self.groups.get()?.get(number.index()? as usize)?)
    }

    pub(crate) fn is_leading(&self, number: GroupId) -> bool {
        self.group(number).is_some_and(Leadership::is_leading)
    }

    pub(crate) fn is_resyncing(&self, number: GroupId) -> bool {
        self.group(number).is_some_and(Leadership::is_resyncing)
    }

    pub(crate) fn leads_by_transfer(&self, number: GroupId) -> bool {
        self.group(number)
            .is_some_and(Leadership::leads_by_transfer)
    }

    /// Whether the group's queues must not deliver now. A group that lacks only its lease or a
    /// trusted clock is remembered for [`GroupLeadership::take_fenced`].
    pub(crate) fn is_fenced(&self, number: GroupId) -> bool {
        let Some(group) = self.group(number) else {
            return false;
        };
        if group.is_resyncing() {
            return true;
        }
        let must_wait = !group.has_quorum_lease() || self.clock.blocks(number);
        if must_wait {
            self.fenced.lock().insert(number);
        }
        must_wait
    }

    /// Returns the groups that were found without a lease or a trusted clock since the last call.
    pub(crate) fn take_fenced(&self) -> BTreeSet<GroupId> {
        std::mem::take(&mut *self.fenced.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_has_jumped_or_is_unverified_blocks_the_groups_that_are_not_exempt() {
        let (fence, groups) = (ClockFence::default(), [GroupId(1), GroupId(2)]);
        let blocked_with = |trusted| {
            fence.set(trusted, BTreeSet::from([groups[1]]));
            groups.map(|group| fence.blocks(group))
        };
        assert!(!fence.is_clock_in_doubt());
        let after_jump = |ms: i64| TrustedClock::AtOffset(clock::offset_ms() - ms);
        assert_eq!(blocked_with(after_jump(0)), [false, false]);
        assert_eq!(blocked_with(after_jump(60_000)), [true, false]);
        assert_eq!(blocked_with(after_jump(-60_000)), [true, false]);
        assert_eq!(blocked_with(TrustedClock::Unverified), [true, false]);
        assert_eq!(blocked_with(TrustedClock::Any), [false, false]);
    }
}
