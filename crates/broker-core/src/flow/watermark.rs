//! Keeps the memory watermark low enough for its alarm to come before the kernel ends the process.

/// The percentage of the available memory beyond which an alarm would come too late.
const CEILING_PERCENT: u64 = 90;

/// The percentage that replaces a watermark above the ceiling. It is that of the default watermark,
/// which leaves room for the work that completes after an alarm.
const REPLACEMENT_PERCENT: u64 = 60;

/// Returns the most memory that may be in use without an alarm, whoever uses it.
pub fn memory_ceiling(available_bytes: u64) -> u64 {
    percent_of(available_bytes, CEILING_PERCENT)
}

/// Returns the watermark that takes effect in a process that may use `available_bytes`.
pub fn effective_watermark(wanted_bytes: u64, available_bytes: u64) -> u64 {
    // A watermark that is given as a fraction may have been rounded up.
    if wanted_bytes <= memory_ceiling(available_bytes).saturating_add(1) {
        wanted_bytes
    } else {
        percent_of(available_bytes, REPLACEMENT_PERCENT)
    }
}

fn percent_of(bytes: u64, percent: u64) -> u64 {
    (u128::from(bytes) * u128::from(percent) / 100) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_watermark_above_the_ceiling_is_replaced() {
        let wanted = [0, 700, 900, 950, 1_000, u64::MAX];
        let effective = wanted.map(|bytes| effective_watermark(bytes, 1_000));
        assert_eq!(effective, [0, 700, 900, 600, 600, 600]);
    }
}
