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
    fn what_waits_comes_in_up_to_the_capacity() {
        let open = Fullness::new(limits());
        assert!(can_admit(limits(), &open, size(60, 40)));
        assert!(!can_admit(limits(), &open, size(61, 40)));
    }

    #[test]
    fn a_message_above_the_capacity_comes_in_when_the_queue_is_down_to_its_resume_capacity() {
        let open = Fullness::new(limits());
        assert!(!can_admit(limits(), &open, size(51, 500)));
        assert!(can_admit(limits(), &open, size(50, 500)));
    }

    #[test]
    fn nothing_comes_in_while_the_queue_is_overfull_and_all_without_a_capacity() {
        let mut full = Fullness::new(limits());
        full.update(crate::Timestamp(0), 101, 1);
        assert!(!can_admit(limits(), &full, size(60, 1)));
        assert!(can_admit(None, &Fullness::new(None), size(1 << 40, 1)));
    }

    #[test]
    fn the_fair_share_is_the_limit_by_the_queues_that_hold_something() {
        assert_eq!(fair_share(1_000, 4), 250);
        assert_eq!(fair_share(1_000, 0), 1_000);
    }
}
