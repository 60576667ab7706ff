//! The end time of a queue's pause.

use amqp::Table;

use super::additive_policies::{queue, with_queue};
use crate::metadata::{Metadata, MetadataChange, QueueDeleteReason};

fn pause(metadata: &mut Metadata, until_ms: Option<u64>) {
    let change = MetadataChange::SetQueuePaused {
        queue: queue(metadata).id,
        paused: true,
        until_ms,
    };
    metadata.apply(&change).unwrap();
}

#[test]
fn a_pause_ends_only_at_its_latest_end_time() {
    let mut metadata = with_queue("quorum", Table::new());
    pause(&mut metadata, Some(10));
    assert!(metadata.due_pause_ends(9).is_empty());
    let outdated = metadata.due_pause_ends(10).remove(0);
    for until_ms in [None, Some(20)] {
        pause(&mut metadata, until_ms);
        assert!(metadata.apply(&outdated).unwrap().is_empty());
        assert!(metadata.due_pause_ends(19).is_empty());
        assert!(queue(&metadata).settings.paused);
    }
    let mut restored = Metadata::restore(metadata.snapshot()).unwrap();
    restored.apply(&restored.due_pause_ends(20)[0]).unwrap();
    assert!(!queue(&restored).settings.paused);
    assert_eq!(queue(&restored).paused_until_ms, None);
    assert!(restored.due_pause_ends(u64::MAX).is_empty());
}

#[test]
fn a_resumed_or_deleted_queue_leaves_no_end_time() {
    let mut metadata = with_queue("classic", Table::new());
    let id = queue(&metadata).id;
    let resume = MetadataChange::SetQueuePaused {
        queue: id,
        paused: false,
        until_ms: None,
    };
    let delete = MetadataChange::RemoveQueue {
        queue: id,
        why: QueueDeleteReason::Deleted,
    };
    for change in [resume, delete] {
        pause(&mut metadata, Some(10));
        metadata.apply(&change).unwrap();
        assert!(metadata.due_pause_ends(10).is_empty());
    }
}
