//! Decides when a parked message may enter its queue, and whose publishers are held first when
//! memory is full.

use super::{CapacityLimits, Fullness};

/// Returns whether the next parked message may enter the queue now. The caller counts each admitted
/// message before it asks about the next, so releasing parked messages never exceeds the capacity.
// The bound on the total is the capacity, plus one message if that message could never fit
// otherwise.
pub fn can_admit(
    limits: Option<CapacityLimits>,
    fullness: &Fullness,
    size: AdmissionRequest,
) -> bool {
    if fullness.is_overfull() {
        return false;
    }
    let Some(limits) = limits else {
        return true;
    };
    let fits = size.bytes.saturating_add(size.next_bytes) <= limits.capacity_bytes()
        && size.messages < limits.capacity_messages();
    // A message larger than the capacity is admitted alone, once the queue is down to its resume
    // capacity.
    let oversized = size.next_bytes > limits.capacity_bytes()
        && size.bytes <= limits.resume_bytes()
        && size.messages <= limits.resume_messages();
    fits || oversized
}

/// Returns whether a queue has capacity for all `count` messages of a transaction, whose total size
/// is `size.next_bytes`.
///
/// As with single publishes, the last message may exceed the capacity. A transaction that does not
/// fit even into the empty queue is admitted once the queue is down to its resume capacity, but
/// only if a client reads from the queue (`is_read`). Otherwise nothing would remove the excess.
pub fn can_admit_commit(
    limits: Option<CapacityLimits>,
    size: AdmissionRequest,
    count: u64,
    is_read: bool,
) -> bool {
    let Some(limits) = limits else {
        return true;
    };
    let messages_before_last = count.saturating_sub(1);
    let bytes_before_last = size.next_bytes - size.next_bytes / count.max(1);
    let fits_beside = |bytes: u64, messages: u64| {
        bytes.saturating_add(bytes_before_last) <= limits.capacity_bytes()
            && messages.saturating_add(messages_before_last) <= limits.capacity_messages()
    };
    let is_drained =
        size.bytes <= limits.resume_bytes() && size.messages <= limits.resume_messages();
    fits_beside(size.bytes, size.messages) || (is_read && is_drained && !fits_beside(0, 0))
}

/// A queue's current size, and the size of the message to be admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdmissionRequest {
    /// The queue's logical bytes, including messages on their way to it.
    pub bytes: u64,
    /// The queue's messages, including those on their way to it.
    pub messages: u64,
    /// The next message's logical bytes.
    pub next_bytes: u64,
}

/// Returns one queue's fair share of a memory limit, in bytes. When that memory is full, the
/// publishers of queues with more resident bytes than this are held.
pub fn fair_share(limit_bytes: u64, queues_with_resident_bytes: u64) -> u64 {
    limit_bytes / queues_with_resident_bytes.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::QueueSettings;

    fn limits() -> Option<CapacityLimits> {
        CapacityLimits::of(&QueueSettings {
            capacity_bytes: Some(100),
            flow_resume_capacity_bytes: Some(50),
            ..QueueSettings::default()
        })
    }

    fn size(bytes: u64, next_bytes: u64) -> AdmissionRequest {
        AdmissionRequest {
            bytes,
            messages: 1,
            next_bytes,
        }
    }

    #[test]
    fn parked_messages_are_admitted_up_to_the_capacity() {
        let open = Fullness::new(limits());
        assert!(can_admit(limits(), &open, size(60, 40)));
        assert!(!can_admit(limits(), &open, size(61, 40)));
    }

    #[test]
    fn a_message_above_the_capacity_is_admitted_at_the_resume_capacity() {
        let open = Fullness::new(limits());
        assert!(!can_admit(limits(), &open, size(51, 500)));
        assert!(can_admit(limits(), &open, size(50, 500)));
    }

    #[test]
    fn an_overfull_queue_admits_nothing_and_one_without_a_capacity_everything() {
        let mut full = Fullness::new(limits());
        full.update(crate::Timestamp(0), 101, 1);
        assert!(!can_admit(limits(), &full, size(60, 1)));
        assert!(can_admit(None, &Fullness::new(None), size(1 << 40, 1)));
    }

    #[test]
    fn a_commit_is_admitted_if_only_its_last_message_exceeds_the_capacity() {
        assert!(can_admit_commit(limits(), size(40, 90), 3, false));
        assert!(!can_admit_commit(limits(), size(41, 90), 3, true));
        assert!(can_admit_commit(None, size(1 << 40, 90), 3, false));
    }

    #[test]
    fn a_commit_that_can_never_fit_needs_a_reader_and_the_resume_capacity() {
        assert!(can_admit_commit(limits(), size(50, 900), 3, true));
        assert!(!can_admit_commit(limits(), size(51, 900), 3, true));
        assert!(!can_admit_commit(limits(), size(0, 900), 3, false));
    }

    #[test]
    fn the_fair_share_is_the_limit_by_the_queues_that_hold_something() {
        assert_eq!(fair_share(1_000, 4), 250);
        assert_eq!(fair_share(1_000, 0), 1_000);
    }
}
