//! Subtraction for counters of what was acquired and is released once.

/// Subtracts a released amount from its counter. A release build stops at 0 and keeps running.
///
/// # Panics
/// In a debug build, if more is released than is counted.
#[inline(always)]
#[cfg_attr(debug_assertions, track_caller)]
pub fn release(counted: &mut u64, amount: u64) {
    debug_assert!(
        *counted >= amount,
        "{amount} released, but only {counted} counted"
    );
    *counted = counted.saturating_sub(amount);
}

#[cfg(all(test, debug_assertions))]
mod tests {
    #[test]
    #[should_panic(expected = "2 released, but only 1 counted")]
    fn a_double_release_panics() {
        let mut counted = 3;
        super::release(&mut counted, 2);
        super::release(&mut counted, 2);
    }
}
