//! Finds the messages that a classic queue may have lost with the files of its home.
//!
//! After a restore, "its classic queues are as they were in the copy" (`docs/reference/recovery.md`), and after
//! damage "they keep what is readable" (`docs/operating/backup-and-recovery.md`). So the messages in a damaged file may be gone,
//! and those that were delivered before a restart may come back after their acks. All others are judged as usual.

use std::collections::BTreeSet;

use crate::excuse::Excuse;
use crate::history::{CopyStep, Event, MessageId, Place, QueueStep, Record, Step};
use crate::queues::Queue;

/// What has happened to the home of a queue while that was a classic one.
#[derive(Default)]
pub(crate) struct ClassicHome {
    /// `None` after the switch of a conversion.
    pub(crate) node: Option<u64>,
    /// Whether its files were damaged.
    pub(crate) is_damaged: bool,
    /// Whether the cluster has forgotten it, which deletes the queue.
    pub(crate) is_forgotten: bool,
    /// The messages that may have been lost with it, or whose acks may.
    pub(super) lost: Vec<(MessageId, Excuse)>,
}

impl ClassicHome {
    pub(crate) fn of(records: &[Record], classic: Queue) -> Self {
        let published = BTreeSet::from_iter(published_to(records, classic));
        let (mut home, mut arrived, mut dispatched) = (Self::default(), Vec::new(), Vec::new());
        // How many of the lost messages the latest copy may lack too.
        let mut lost_by_copy = 0;
        // A home that has ended writes no more to its copy, and only a complete one can still be switched to.
        let mut is_copying = false;
        let mut dispatched_before_end = 0;
        for record in records {
            match record.event {
                Event::Placed(queue, Place::Node(node)) if queue == classic => {
                    home.node = Some(node);
                }
                Event::Queue { queue, step, .. } if queue.queue == classic => {
                    if step == QueueStep::Converted {
                        home.lost.truncate(lost_by_copy);
                        return Self {
                            node: None,
                            is_forgotten: false,
                            ..home
                        };
                    }
                    // The observer reports each new copy as a creation of the source.
                    is_copying |= step == QueueStep::Created;
                }
                Event::Copy {
                    queue,
                    message,
                    step,
                    ..
                } if queue.queue == classic => match step {
                    CopyStep::Arrived => arrived.push(message),
                    CopyStep::Dispatched => dispatched.push(message),
                    _ => {}
                },
                Event::Ended(node) if home.node == Some(node) => {
                    is_copying = false;
                    if home.is_damaged {
                        home.lose(&dispatched, Excuse::DamagedAck);
                    }
                    dispatched_before_end = dispatched.len();
                }
                Event::FilesLost(node) if home.node == Some(node) => {
                    home.lose(&arrived, Excuse::ReplacedHome)
                }
                Event::FilesDamaged(node) if home.node == Some(node) => {
                    home.is_damaged = true;
                    // The home may be down or starting.
                    home.lose(&dispatched[..dispatched_before_end], Excuse::DamagedAck);
                }
                Event::InDamagedFile(node, ref messages) if home.node == Some(node) => {
                    let of_queue = messages
                        .iter()
                        .filter(|message| published.contains(message));
                    home.lose(of_queue, Excuse::DamagedMessage);
                }
                Event::Forgotten(node) if home.node == Some(node) => home.is_forgotten = true,
                _ => {}
            }
            if is_copying {
                lost_by_copy = home.lost.len();
            }
        }
        if home.is_forgotten {
            // Nobody declares the queue again.
            home.lose(
                published.difference(&BTreeSet::from_iter(arrived)),
                Excuse::ForgottenHome,
            );
        }
        home
    }

    fn lose<'a>(&mut self, messages: impl IntoIterator<Item = &'a MessageId>, excuse: Excuse) {
        self.lost
            .extend(messages.into_iter().map(|message| (*message, excuse)));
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
