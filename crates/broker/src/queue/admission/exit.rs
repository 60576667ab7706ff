//! The ways in which parked messages leave a queue's wait list. All go through [`record_exit`].

use broker_core::Refusal;
use broker_core::queue::RemovalReason;

use super::parked::{ParkedContent, ParkedPublish};
use crate::client::channel_block::held_too_long;
use crate::queue::Queue;
use crate::queue::context::QueueContext;

/// Why a message is no longer parked for a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParkExit {
    /// The queue has admitted it.
    Enqueued,
    /// It has waited until the hold timeout.
    HoldTimeout,
    /// Its channel has closed, and either used confirms or was closed by the broker.
    PublisherGone,
    /// The queue was deleted.
    QueueDeleted,
    /// The node stops.
    Stop,
}

/// Records that these messages are no longer parked for the queue. Waiting commits are skipped,
/// because their messages were never parked. Call it before their outcomes are reported. The
/// admission lock may be held.
pub(super) fn record_exit<'a>(
    context: &QueueContext,
    queue: &Queue,
    exit: ParkExit,
    parked: impl IntoIterator<Item = &'a ParkedPublish>,
) {
    let (mut messages, mut plain) = (0, 0);
    for parked in parked {
        let ParkedContent::Message { completion, .. } = &parked.content else {
            continue;
        };
        messages += 1;
        let Some(channel) = completion.plain_publisher() else {
            continue;
        };
        plain += 1;
        let publishes = &channel.plain_publishes;
        match exit {
            ParkExit::Enqueued | ParkExit::QueueDeleted => {}
            ParkExit::HoldTimeout | ParkExit::PublisherGone => {
                publishes.record_loss(|| held_too_long(&queue.vhost, &queue.name));
            }
            ParkExit::Stop => publishes.record_loss(|| Refusal::Shutdown),
        }
    }
    let (reason, reason_of_plain) = match exit {
        // The queue counts them when they enter.
        ParkExit::Enqueued => return,
        ParkExit::QueueDeleted => (RemovalReason::QueueDeleted, RemovalReason::QueueDeleted),
        ParkExit::HoldTimeout => (
            RemovalReason::HoldTimeout,
            RemovalReason::DroppedWhileBlocked,
        ),
        ParkExit::PublisherGone | ParkExit::Stop => (
            RemovalReason::PublisherGone,
            RemovalReason::DroppedWhileBlocked,
        ),
    };
    queue.count_never_enqueued(context, reason, messages - plain);
    queue.count_never_enqueued(context, reason_of_plain, plain);
    if exit == ParkExit::Stop && messages > 0 {
        tracing::warn!(
            vhost = %queue.vhost,
            queue = %queue.name,
            messages,
            "dropped parked messages at shutdown; their publishers got no confirm or close-ok and must publish them again"
        );
    }
}
