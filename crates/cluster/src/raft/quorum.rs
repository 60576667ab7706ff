//! The one definition of a majority.

use std::collections::BTreeSet;

/// Returns whether `counts` holds for more than half of the voters.
pub(super) fn is_majority(voters: &BTreeSet<u64>, counts: impl Fn(&u64) -> bool) -> bool {
    voters.iter().copied().filter(counts).count() * 2 > voters.len()
}
