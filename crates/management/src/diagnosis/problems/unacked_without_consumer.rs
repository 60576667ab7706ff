//! Finds old deliveries that belong to no consumer: those of `basic.get`, and those that a
//! cancelled consumer has left on its channel.
//!
//! The broker keeps no statistics about them. A message that is never acknowledged soon becomes one
//! of the oldest in its queue, so only those are examined.

use broker::Broker;
use broker::admin::{ChannelView, MessageState, MessageStateFilter};
use broker_core::metadata::QueueId;

use crate::diagnosis::bottleneck::{FIRST_ACK_MS, STUCK_MS};
use crate::findings::QueueCondition;

/// The number of messages that are examined in each queue.
const EXAMINED_MAX: usize = 64;

/// Returns the finding about the oldest such delivery, and when that began.
pub(super) fn find(broker: &Broker, queue: QueueId, now_ms: u64) -> Option<(QueueCondition, u64)> {
    let oldest = broker.list_messages(queue, MessageStateFilter::All, 0, 0, EXAMINED_MAX);
    let overdue = oldest.into_iter().filter_map(|message| {
        let MessageState::Unacked {
            channel: Some(channel),
            consumer: None,
            since_ms,
        } = message.state
        else {
            return None;
        };
        is_overdue(&channel, now_ms.saturating_sub(since_ms)).then_some((since_ms, channel))
    });
    let (since_ms, channel) = overdue.min_by_key(|(since_ms, _)| *since_ms)?;
    let condition = QueueCondition::UnackedWithoutConsumer {
        client: channel.client_name(),
        unacked_ms: now_ms.saturating_sub(since_ms),
    };
    Some((condition, since_ms))
}

fn is_overdue(channel: &ChannelView, unacked_ms: u64) -> bool {
    // The counts of a channel on another node are all 0 here, so it is given the longer time.
    let has_only_fetched = || {
        let traffic = channel.traffic();
        traffic.get > 0 && traffic.ack == 0
    };
    unacked_ms >= STUCK_MS || (unacked_ms >= FIRST_ACK_MS && has_only_fetched())
}
