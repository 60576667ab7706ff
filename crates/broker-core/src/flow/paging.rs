//! Divides the memory of a partly paged queue between its ready and its unacked messages.

/// Estimates how many of a queue's resident bytes belong to unacked messages, and so count towards
/// the consumers' share. Messages are both delivered and paged out from the head, so the
/// non-resident ones are taken to be delivered first.
pub fn unacked_resident_bytes(
    resident_bytes: u64,
    resident_messages: u64,
    messages: u64,
    handed_out: u64,
) -> u64 {
    let elsewhere = messages.saturating_sub(resident_messages);
    let resident = handed_out.saturating_sub(elsewhere).min(resident_messages);
    let part = u128::from(resident_bytes) * u128::from(resident);
    part.checked_div(resident_messages.into()).unwrap_or(0) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivered_bytes_count_as_the_consumers_part() {
        assert_eq!(unacked_resident_bytes(1_000, 10, 10, 4), 400);
        assert_eq!(unacked_resident_bytes(1_000, 10, 10, 10), 1_000);
        // Six are on disk, and they are the first to be delivered.
        assert_eq!(unacked_resident_bytes(400, 4, 10, 6), 0);
        assert_eq!(unacked_resident_bytes(400, 4, 10, 7), 100);
        assert_eq!(unacked_resident_bytes(0, 0, 0, 0), 0);
    }
}
