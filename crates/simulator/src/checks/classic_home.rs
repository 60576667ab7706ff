//! Finds the messages that a classic queue may have lost with the files of its home.
//!
//! After a restore, "its classic queues are as they were in the copy" (`docs/reference/recovery.md`), and after
//! damage "they keep what is readable" (`docs/operating/backup-and-recovery.md`). So these messages may be gone,
//! or come back after their acks. All others are judged as usual.

use std::collections::BTreeSet;

use crate::history::{CopyStep, Event, MessageId, Place, QueueStep, Record, Step};
use crate::queues::Queue;

/// What has happened to the home of a queue while that was a classic one.
#[derive(Default)]
pub(crate) struct ClassicHome {
    /// `None` after the switch of a conversion.
    pub(crate) node: Option<u64>,
    /// Whether its files were damaged. That can also cost what is written to them later.
    pub(crate) is_damaged: bool,
    /// Whether the cluster has forgotten it, which deletes the queue.
    pub(crate) is_forgotten: bool,
    /// The messages that may have been lost with it.
    pub(super) lost: BTreeSet<MessageId>,
}

impl ClassicHome {
    pub(crate) fn of(records: &[Record], classic: Queue) -> Self {
        let (mut home, mut arrived) = (Self::default(), Vec::new());
        // How many of the first arrivals the source may lack, and how many the latest copy may.
        let (mut lost_by_source, mut lost_by_copy) = (0, 0);
        // A home that has ended writes no more to its copy, and only a complete one can still be switched to.
        let mut is_copying = false;
        for record in records {
            match record.event {
                Event::Placed(queue, Place::Node(node)) if queue == classic => {
                    home.node = Some(node);
                }
                Event::Queue { queue, step, .. } if queue.queue == classic => {
                    if step == QueueStep::Converted {
                        return Self {
                            is_damaged: home.is_damaged,
                            lost: arrived.into_iter().take(lost_by_copy).collect(),
                            ..Self::default()
                        };
                    }
                    // The observer reports each new copy as a creation of the source.
                    is_copying |= step == QueueStep::Created;
                }
                Event::Copy {
                    queue,
                    message,
                    step: CopyStep::Arrived,
                    ..
                } if queue.queue == classic => arrived.push(message),
                Event::Ended(node) if home.node == Some(node) => is_copying = false,
                Event::FilesLost(node) if home.node == Some(node) => lost_by_source = arrived.len(),
                Event::FilesDamaged(node) if home.node == Some(node) => home.is_damaged = true,
                Event::Forgotten(node) if home.node == Some(node) => home.is_forgotten = true,
                _ => {}
            }
            if home.is_damaged {
                lost_by_source = arrived.len();
            }
            if is_copying {
                lost_by_copy = lost_by_source;
            }
        }
        if home.is_forgotten {
            // Nobody declares the queue again.
            home.lost.extend(published_to(records, classic));
            for message in &arrived {
                home.lost.remove(message);
            }
        }
        home.lost.extend(arrived.into_iter().take(lost_by_source));
        home
    }
}

fn published_to(records: &[Record], target: Queue) -> impl Iterator<Item = MessageId> {
    records.iter().filter_map(move |record| match record.event {
        Event::Message {
            queue,
            message,
            step: Step::Published,
            ..
        } if queue == target => Some(message),
        _ => None,
    })
}

/// Returns whether the event is one of a lost message in its classic queue, other than its publish and its
/// arrival. Those two explain when the acks of its publisher took effect.
pub(super) fn is_left_out(event: &Event, lost: &BTreeSet<MessageId>) -> bool {
    use Step::{Buffered, Plain, Published, ResultOf};
    match *event {
        Event::Message {
            queue,
            message,
            step,
            ..
        } => {
            queue.is_classic()
                && lost.contains(&message)
                && !matches!(step, Buffered | Plain | Published | ResultOf(_))
        }
        Event::Copy {
            queue,
            message,
            step,
            ..
        } => queue.queue.is_classic() && lost.contains(&message) && step != CopyStep::Arrived,
        _ => false,
    }
}
