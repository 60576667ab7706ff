//! Renders what became of a queue's messages, and describes the reasons for which they left.

use std::collections::BTreeMap;

use broker::admin::QueueView;
use broker_core::queue::RemovalReason;
use management_api::{MessageBalance, RemovalMeaning};

pub(crate) fn message_balance(view: &QueueView) -> MessageBalance {
    let balance = view.total_balance();
    let removed = balance.removed.iter();
    MessageBalance {
        entered: balance.entered,
        present: balance.present,
        removed: removed
            .map(|(reason, messages)| (reason.name().to_owned(), messages))
            .collect(),
    }
}

/// Returns the meaning of each reason in a queue's balance.
pub(crate) fn removal_reasons(view: &QueueView) -> BTreeMap<String, RemovalMeaning> {
    let mut meanings = BTreeMap::new();
    for (reason, _) in view.total_balance().removed.iter() {
        let eviction = eviction_text(reason).filter(|_| view.record.is_default_dead_letter_queue);
        let meaning = RemovalMeaning {
            text: eviction.unwrap_or(removal_text(reason)).to_owned(),
            unrequested: eviction.is_some() || reason.is_unrequested_drop(),
        };
        meanings.insert(reason.name().to_owned(), meaning);
    }
    meanings
}

/// Words a removal by the limits of a default dead-letter queue, which its users have not set.
pub(crate) fn eviction_text(reason: RemovalReason) -> Option<&'static str> {
    match reason {
        RemovalReason::Expired => Some("dropped at the age limit of the default dead-letter queue"),
        RemovalReason::MaxLength => Some(
            "dropped for want of space in the default dead-letter queue, after no route took it",
        ),
        _ => None,
    }
}

/// Describes what happened to messages. The text can follow a number of messages.
pub(crate) fn removal_text(reason: RemovalReason) -> &'static str {
    use RemovalReason as R;
    match reason {
        R::Acked => "acknowledged, or moved by an operator",
        R::AutoAcked => "delivered to a client that sends no acks",
        R::Discarded => "rejected without a dead-letter exchange",
        R::Expired => "expired without a dead-letter exchange",
        R::MaxLength => "dropped at the length limit",
        R::DeliveryLimit => "dropped at the delivery limit",
        R::Refused => "refused at the length limit",
        R::Purged => "purged",
        R::Duplicate => "dropped as duplicates",
        R::Replaced => "replaced by a newer message with the same key",
        R::DiscardedByOperator => "discarded by an operator",
        R::QueueDeleted => "deleted with the queue",
        R::Retention => "removed by the stream's retention",
        R::DeadLettered => "dead-lettered to another queue",
        R::DefaultDeadLetterQueue => "moved to the default dead-letter queue",
        R::DeadLetterUnroutable => "dropped because the dead letter was routed to no queue",
        R::DeadLetterCycle => "dropped because dead-lettering would have formed a cycle",
        R::DeadLetterRefused => "dropped because no target queue accepted the dead letter",
        R::DeadLetterDropped => "dropped because the settings did not keep the dead letter",
        R::Unreadable => "dropped because the stored bytes could not be read",
        R::HoldTimeout => {
            "refused by flow control or while the queue was unreachable; the publisher was notified"
        }
        R::PublisherGone => {
            "still parked and unconfirmed when the publisher's channel closed or its node stopped"
        }
        R::QueueUnreachable => {
            "published without confirms, and dropped because the queue was unreachable"
        }
        R::DroppedWhileBlocked => "dropped while a publisher without confirms was blocked",
    }
}
