//! Statistics about the messages of a queue that are in memory.
//!
//! The queue counts only their number, for flow control. The rest is derived on request, so that it
//! costs nothing per message.

use broker_core::flow::unacked_resident_bytes;
use broker_core::queue::{EntryId, EntryState, QueueCounts};

use super::QueueState;
use crate::format::message_ref::MessageRef;
use crate::resources::memory::ENTRY_BYTES;

/// A queue that is partly on disk is counted message by message up to this length.
const COUNTED_MESSAGES_MAX: u64 = 1_000;

/// The messages of a queue whose content is in memory.
///
/// `messages` is always exact. The other numbers are estimates for a queue of more than 1,000
/// messages of which only some are in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResidentCounts {
    /// The number of messages in memory.
    pub messages: u64,
    /// Those that are ready for delivery.
    pub ready: u64,
    /// Those that are delivered and not yet acknowledged.
    pub unacked: u64,
    /// Their bytes, as length limits count them.
    pub bytes: u64,
}

impl QueueState {
    /// Returns the number of messages that are on disk only.
    pub(crate) fn paged_messages(&self) -> u64 {
        let messages = self.machine.counts().messages();
        messages.saturating_sub(self.memory.resident_messages())
    }
}

impl ResidentCounts {
    pub(crate) fn of(state: &QueueState) -> Self {
        let counts = state.machine.counts();
        match state.memory.resident_messages() {
            0 => Self::default(),
            messages if messages >= counts.messages() => Self {
                messages: counts.messages(),
                ready: counts.ready,
                unacked: counts.unacked,
                bytes: counts.bytes(),
            },
            _ if counts.messages() <= COUNTED_MESSAGES_MAX => Self::counted(state),
            messages => Self::estimated(&counts, messages, state.memory.resident_bytes()),
        }
    }

    fn counted(state: &QueueState) -> Self {
        let mut resident = Self::default();
        for entry in state.machine.live_from(EntryId(0)) {
            if matches!(*entry.content, MessageRef::Resident { .. }) {
                resident.messages += 1;
                resident.ready += u64::from(entry.state == EntryState::Ready);
                resident.unacked += u64::from(matches!(entry.state, EntryState::Unacked { .. }));
                resident.bytes += u64::from(entry.bytes);
            }
        }
        resident
    }

    /// Splits the messages as the memory accounting does. Their bytes include names and properties.
    fn estimated(counts: &QueueCounts, messages: u64, accounted_bytes: u64) -> Self {
        let unacked = unacked_resident_bytes(messages, messages, counts.messages(), counts.unacked);
        let encoded_bytes = accounted_bytes.saturating_sub(messages * ENTRY_BYTES);
        Self {
            messages,
            ready: (messages - unacked).min(counts.ready),
            unacked,
            bytes: encoded_bytes.min(counts.bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_stays_within_what_the_queue_holds() {
        let counts = QueueCounts {
            ready: 500,
            ready_bytes: 5_000,
            unacked: 1_500,
            unacked_bytes: 15_000,
            ..QueueCounts::default()
        };
        let estimate = |each| ResidentCounts::estimated(&counts, 800, 800 * (ENTRY_BYTES + each));
        let expected = ResidentCounts {
            messages: 800,
            ready: 500,
            unacked: 300,
            bytes: 9_600,
        };
        assert_eq!(estimate(12), expected);
        assert_eq!(estimate(100).bytes, counts.bytes());
    }
}
