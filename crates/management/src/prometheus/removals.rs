//! Metrics of the messages that have entered and left queues, by the reason for which they left.

use broker::admin::{QueueTraffic, QueueView};
use broker_core::queue::RemovalReason;

use super::exposition::Exposition;
use super::exposition::MetricType::Counter;
use super::queues;
use crate::state::Api;

/// Writes the node's totals. `traffic` is that of its classic and quorum queues, also deleted ones.
pub(super) fn write_totals(api: &Api, traffic: &QueueTraffic, out: &mut Exposition) {
    let name = "sluicemq_messages_removed_total";
    let help = "Messages that left classic and quorum queues, delayed exchanges or parking, by \
                reason. auto_acked counts the no-ack deliveries that were sent, which can be \
                fewer than those that left their queues.";
    let mut removed = api.broker().removed_messages();
    removed.add(RemovalReason::Acked, traffic.ack);
    let without_ack = traffic.deliver_no_ack + traffic.get_no_ack;
    removed.add(RemovalReason::AutoAcked, without_ack);
    for reason in RemovalReason::ALL {
        // Retention is counted only for each stream.
        if reason != RemovalReason::Retention {
            let labels = [("reason", reason.name())];
            out.add(Counter, name, help, &labels, removed.get(reason));
        }
    }
}

/// Writes the balance of each queue, with only the reasons that have occurred.
pub(super) fn write_queues(views: &[QueueView], out: &mut Exposition) {
    for view in views {
        let [vhost, queue] = queues::labels(&view.record);
        let name = "sluicemq_queue_messages_entered_total";
        let help = "Messages that the queue had when this node began to lead it, and later ones.";
        out.add(Counter, name, help, &[vhost, queue], view.balance.entered);
        for (reason, messages) in view.balance.removed.iter() {
            let name = "sluicemq_queue_messages_removed_total";
            let help = "Messages that left the queue, by reason.";
            let labels = [vhost, queue, ("reason", reason.name())];
            out.add(Counter, name, help, &labels, messages);
        }
    }
}
