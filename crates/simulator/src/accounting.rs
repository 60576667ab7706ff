//! Checks what a node itself reports about its messages: the balance of each queue that it leads,
//! and the drops that nobody asked for.

use std::time::Duration;

use broker::Broker;
use broker::admin::DroppedMessages;
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::queue::{MessageBalance, RemovalReason};

use crate::checks::ClassicHome;
use crate::environment::scheduler::current_node;
use crate::excuse::Excuse;
use crate::history::{self, Check};
use crate::plan::{FaultKind, Plan};
use crate::queues::{Queue, is_giving_way};

/// The counts end with a node's process or its leadership, so they are also read during faults.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Repeats [`check`] forever.
pub(crate) async fn check_periodically(broker: &Broker, plan: &Plan) {
    loop {
        tokio::time::sleep(plan.stretch(CHECK_INTERVAL)).await;
        check(broker, plan);
    }
}

/// Records the violations that the node's counts show now.
pub(crate) fn check(broker: &Broker, plan: &Plan) {
    broker.check_storage_invariants();
    let me = broker.cluster_node().unwrap_or_default();
    let records = Vec::from_iter(broker.metadata().queues().cloned());
    let mut balances = Vec::new();
    for record in &records {
        let leader = match broker.group_of(record.id) {
            Some(group) => group.leader,
            None => Some(record.home.0),
        };
        if leader == Some(me)
            && let Some(view) = broker.queue_view(record)
        {
            balances.push((record.name.as_str(), view.balance));
        }
    }
    let mut drops = broker.recent_drops();
    // A message that is given up needs a file. `Check::GivenUp` judges each such drop.
    if plan.fault_kinds.contains(&FaultKind::FullDisk) {
        drops.retain(|dropped| {
            !history::excuses(Excuse::UnwritableFile, is_given_up(dropped.reason))
        });
    }
    // `Check::Removal` judges each dead letter that gives way.
    if may_lack_space(plan) {
        drops.retain(|own| {
            let applies = is_giving_way(own.name.as_str() == DEFAULT_DEAD_LETTER_QUEUE, own.reason);
            !history::excuses(Excuse::GivingWay, applies)
        });
    }
    drops.retain(|dropped| !history::excuses(Excuse::DamagedMessage, is_lost_to_damage(dropped)));
    for (check, text) in judge(&balances, &drops) {
        history::violation(check, format!("on node {}, {text}", current_node()));
    }
}

/// Returns whether a message that is given up is counted so if it cannot be kept.
fn is_given_up(reason: RemovalReason) -> bool {
    matches!(
        reason,
        RemovalReason::DroppedWhileBlocked | RemovalReason::QueueUnreachable
    )
}

/// Returns whether the messages were damaged while their queue had no replica.
fn is_lost_to_damage(dropped: &DroppedMessages) -> bool {
    (dropped.name.as_str(), dropped.reason) == (Queue::Converted.name(), RemovalReason::Unreadable)
        && history::read(|records| ClassicHome::of(records, Queue::Converted).is_damaged)
}

fn may_lack_space(plan: &Plan) -> bool {
    let mut kinds = plan.fault_kinds.iter();
    plan.default_queue_bytes.is_some()
        || kinds.any(|kind| matches!(kind, FaultKind::FullDisk | FaultKind::Alarm))
}

/// No plan explains these drops: every dead letter has a place or waits, and a damaged message has a replica.
fn judge(balances: &[(&str, MessageBalance)], drops: &[DroppedMessages]) -> Vec<(Check, String)> {
    let mut violations = Vec::new();
    for (name, balance) in balances.iter().filter(|(_, own)| !own.is_balanced()) {
        let (entered, present) = (balance.entered, balance.present);
        let removed = Vec::from_iter(balance.removed.iter());
        let text = format!(
            "{entered} messages entered {name}, {present} are present, and {removed:?} left"
        );
        violations.push((Check::Balance, text));
    }
    for dropped in drops {
        let (name, reason) = (dropped.name.as_str(), dropped.reason.name());
        let text = format!("{name} has dropped {} messages: {reason}", dropped.messages);
        violations.push((Check::UnrequestedDrop, text));
    }
    violations
}

#[cfg(test)]
mod tests {
    use broker_core::metadata::QueueId;
    use broker_core::{QueueName, Timestamp, VhostName};

    use super::*;
    use crate::every_check::witness;

    fn violated(balance: MessageBalance, drops: &[DroppedMessages]) -> Vec<Check> {
        let violations = judge(&[("work", balance)], drops);
        Vec::from_iter(violations.into_iter().map(|(check, _)| witness(check)))
    }

    #[test]
    fn each_message_is_present_or_has_left_once() {
        let acked = |messages| {
            let mut balance = MessageBalance {
                entered: 3,
                present: 1,
                ..MessageBalance::default()
            };
            balance.removed.add(RemovalReason::Acked, messages);
            violated(balance, &[])
        };
        assert_eq!(acked(1), [Check::Balance]);
        assert!(acked(2).is_empty());
        assert_eq!(acked(3), [Check::Balance]);
    }

    #[test]
    fn a_drop_is_a_violation_even_if_it_is_counted() {
        let reason = RemovalReason::DeliveryLimit;
        let mut balance = MessageBalance {
            entered: 1,
            ..MessageBalance::default()
        };
        balance.removed.add(reason, 1);
        let dropped = DroppedMessages {
            id: QueueId(1),
            vhost: VhostName::new("/"),
            name: QueueName::new("work"),
            is_delayed_exchange: false,
            reason,
            messages: 1,
            last_at: Timestamp(0),
        };
        assert_eq!(violated(balance, &[dropped]), [Check::UnrequestedDrop]);
    }
}
