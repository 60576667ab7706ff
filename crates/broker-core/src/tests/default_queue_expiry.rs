//! The age limit of the default dead-letter queue.

use crate::dead_letter::DefaultQueueLimits;
use crate::queue::{ChannelId, Entry, EntryId, QueueMachine};
use crate::settings::{QueueKind, QuorumDefaults};
use crate::time::Timestamp;

#[test]
fn a_stored_expiry_counts_only_while_there_is_an_age_limit() {
    for (max_age_ms, kept) in [(DefaultQueueLimits::UNSET, true), (10, false)] {
        let limits = DefaultQueueLimits {
            max_age_ms,
            ..DefaultQueueLimits::default()
        };
        let settings = limits.queue_settings(&QuorumDefaults::default());
        let mut queue = QueueMachine::new(QueueKind::Quorum, &settings, Timestamp(1));
        let mut entry = Entry::new(EntryId(1), 1_u64, 1);
        entry.expires_at = Some(Timestamp(50));
        assert!(queue.restore(entry));
        assert_eq!(queue.next_deadline().is_none(), kept);
        let (later, mut out) = (Timestamp(1_000_000), Vec::new());
        queue.on_deadline(later, &mut out);
        let fetched = queue.get(later, ChannelId(1), false, &mut out);
        assert_eq!(fetched.ok().flatten().is_some(), kept);
    }
}
