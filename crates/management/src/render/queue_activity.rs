//! Renders who publishes to a queue, and how long its messages wait.

use crate::base::time::to_wall_ms;
use broker::admin::{Publisher, QueueView};
use broker_core::wait_times::WAIT_BUCKETS_MS;
use management_api::{QueuePublisher, WaitBucket, WaitTimes};

pub(crate) fn queue_publisher(publisher: Publisher) -> QueuePublisher {
    QueuePublisher {
        user: publisher.user,
        user_backend: Some(publisher.user_backend),
        client: publisher.client,
        messages: publisher.messages,
        last_at_ms: to_wall_ms(publisher.last_at.0),
    }
}

/// Returns `None` before the first delivery.
pub(crate) fn wait_times(view: &QueueView) -> Option<WaitTimes> {
    let waits = view.totals().waits;
    let mut rendered = WaitTimes {
        total_ms: waits.total_ms,
        ..WaitTimes::default()
    };
    for (position, messages) in waits.messages.into_iter().enumerate() {
        let up_to_ms = WAIT_BUCKETS_MS.get(position).copied();
        rendered.buckets.push(WaitBucket { up_to_ms, messages });
        rendered.messages += messages;
    }
    (rendered.messages > 0).then_some(rendered)
}
