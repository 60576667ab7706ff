//! Renders who publishes to a queue, and how long its messages wait.

use crate::base::time::to_wall_ms;
use broker::admin::{Publisher, QueueView};
use broker_core::wait_times::WAIT_BUCKETS_MS;
use management_api::{QueuePublisher, WaitBucket, WaitTimes};

pub(crate) fn queue_publisher(publisher: Publisher) -> QueuePublisher {
    let mut rendered = QueuePublisher::default();
    rendered.user = publisher.user;
    rendered.user_backend = Some(publisher.user_backend);
    rendered.client = publisher.client;
    rendered.messages = publisher.messages;
    rendered.last_at_ms = to_wall_ms(publisher.last_at.0);
    rendered
}

/// Returns `None` before the first delivery.
pub(crate) fn wait_times(view: &QueueView) -> Option<WaitTimes> {
    let waits = view.totals().waits;
    let mut rendered = WaitTimes::default();
    rendered.total_ms = waits.total_ms;
    for (position, messages) in waits.messages.into_iter().enumerate() {
        let mut bucket = WaitBucket::default();
        bucket.up_to_ms = WAIT_BUCKETS_MS.get(position).copied();
        bucket.messages = messages;
        rendered.buckets.push(bucket);
        rendered.messages += messages;
    }
    (rendered.messages > 0).then_some(rendered)
}
