//! Reports the messages that this node has dropped although nobody asked for it.

use std::collections::BTreeMap;

use broker::admin::{DeadLetterFailure, DroppedMessages};
use broker_core::metadata::Metadata;
use broker_core::queue::RemovalReason;
use broker_core::settings::QueueKind;
use management_api::risk_checks::queue_command;
use management_api::text::{counted, duration_ms};
use management_api::{Problem, ProblemObject, encoded};

use super::Check;
use super::describe::{REFUSED_STEP, UNREADABLE_STEP, dead_letter_step};
use crate::findings::{Condition, Drops, Tracked};
use crate::render::{eviction_text, removal_text};

/// The problem is critical for this long after a drop.
const ONGOING_MS: u64 = 300_000;

pub(super) fn run(check: &mut Check<'_>) {
    let broker = check.api.broker();
    // A name identifies a problem, so a queue that was declared again continues the earlier one's.
    let mut by_name: BTreeMap<_, Drops> = BTreeMap::new();
    for dropped in broker.recent_drops() {
        let key = (
            dropped.vhost.clone(),
            dropped.name.clone(),
            dropped.is_delayed_exchange,
        );
        let drops = by_name
            .entry(key)
            .or_insert_with(|| without_messages(&broker.metadata(), &dropped));
        drops.messages.add(dropped.reason, dropped.messages);
        drops.last_ms = drops.last_ms.max(dropped.last_at.0);
    }
    for ((vhost, name, is_delayed_exchange), mut drops) in by_name {
        drops.is_ongoing = check.elapsed_ms(drops.last_ms) < ONGOING_MS;
        let tracked = Tracked::Drops(vhost, name, is_delayed_exchange);
        let since_ms = check.onsets.observe(tracked, drops.last_ms);
        check.add(Condition::Drops(Box::new(drops)), since_ms);
    }
}

fn without_messages(metadata: &Metadata, dropped: &DroppedMessages) -> Drops {
    let vhost = metadata.vhost(&dropped.vhost).ok();
    let queue = vhost
        .filter(|_| !dropped.is_delayed_exchange)
        .and_then(|vhost| vhost.queue(dropped.name.as_str()));
    let exchange = queue.and_then(|queue| queue.settings.dead_letter_exchange.as_ref());
    Drops {
        vhost: dropped.vhost.clone(),
        name: dropped.name.clone(),
        is_delayed_exchange: dropped.is_delayed_exchange,
        queue: queue.cloned(),
        has_dead_letter_exchange: vhost
            .zip(exchange)
            .is_some_and(|(vhost, name)| vhost.exchange(name.as_str()).is_some()),
        messages: Default::default(),
        last_ms: 0,
        is_ongoing: false,
    }
}

pub(super) fn problem(drops: &Drops, now_ms: u64) -> Problem {
    let (vhost, name) = (drops.vhost.as_str(), drops.name.as_str());
    let kind = if drops.is_delayed_exchange {
        "exchange"
    } else {
        "queue"
    };
    let object = ProblemObject {
        kind: kind.to_owned(),
        name: name.to_owned(),
        vhost: Some(vhost.to_owned()),
        link: format!("#/{kind}s/{}/{}", encoded(vhost), encoded(name)),
    };
    let (mut causes, mut steps) = (Vec::new(), Vec::new());
    for (reason, messages) in drops.messages.iter() {
        let text = match reason {
            RemovalReason::DeadLetterUnroutable if drops.is_delayed_exchange => {
                "routed to no queue after the delay"
            }
            RemovalReason::DeadLetterRefused if drops.is_delayed_exchange => {
                "accepted by no queue after the delay"
            }
            _ => eviction_text(reason).unwrap_or(removal_text(reason)),
        };
        let messages = counted(messages, "message");
        causes.push(format!("{messages} {text} ({})", reason.name()));
        steps.push(remedy(drops, reason));
    }
    let age = duration_ms(now_ms.saturating_sub(drops.last_ms));
    causes.push(format!("the last one {age} ago"));
    if drops.queue.is_none() && !drops.is_delayed_exchange {
        causes.push("the queue no longer exists".to_owned());
    }
    let command = queue_command("sluicectl queue why", name, vhost);
    let total = drops.messages.total();
    Problem {
        summary: summary(&object, total),
        object,
        cause: causes.join("; "),
        next: steps.join("; "),
        command: drops.queue.is_some().then_some(command),
        count: Some(total),
        ..Problem::default()
    }
}

fn summary(object: &ProblemObject, messages: u64) -> String {
    let vhost = object.vhost.as_deref().unwrap_or_default();
    format!(
        "{} '{}' in vhost '{vhost}' has dropped {}",
        object.kind,
        object.name,
        counted(messages, "message")
    )
}

/// Adds what another node has dropped for the same object.
pub(super) fn merge(first: &mut Problem, other: &Problem) {
    let messages = first.count.unwrap_or(0) + other.count.unwrap_or(0);
    first.count = Some(messages);
    first.summary = summary(&first.object, messages);
    first.cause = format!("{}; on node {}: {}", first.cause, other.node, other.cause);
    if !first.next.contains(&other.next) {
        first.next = format!("{}; {}", first.next, other.next);
    }
}

fn remedy(drops: &Drops, reason: RemovalReason) -> String {
    let queue = drops.queue.as_deref();
    let is_classic = queue.is_some_and(|queue| queue.kind == QueueKind::Classic);
    let step = match reason {
        RemovalReason::DeliveryLimit if is_classic => {
            "fix the consumer, and give the queue a dead-letter exchange"
        }
        RemovalReason::DeliveryLimit => {
            "fix the consumer, and give the queue a dead-letter exchange or keep \
             default-dead-letter-queue on and large enough"
        }
        RemovalReason::DeadLetterUnroutable if drops.is_delayed_exchange => {
            "bind a queue to the exchange with their routing key"
        }
        RemovalReason::DeadLetterUnroutable => {
            let why = if drops.has_dead_letter_exchange {
                DeadLetterFailure::NoRoute
            } else {
                DeadLetterFailure::ExchangeMissing
            };
            match queue.filter(|queue| queue.settings.dead_letter_exchange.is_some()) {
                Some(queue) => return dead_letter_step(queue, why),
                None => "declare a dead-letter exchange and bind a queue to it before using it",
            }
        }
        RemovalReason::DeadLetterCycle => {
            "set dead-letter-exchange or dead-letter-routing-key so that dead letters reach a \
             queue that they have not been in"
        }
        RemovalReason::DeadLetterRefused => REFUSED_STEP,
        RemovalReason::DeadLetterDropped if queue.is_none() => {
            "keep quorum.default_dead_letter_queue on"
        }
        RemovalReason::DeadLetterDropped => {
            "let pending dead letters reach their target before changing the dead-letter settings"
        }
        RemovalReason::Unreadable => UNREADABLE_STEP,
        RemovalReason::DroppedWhileBlocked => {
            "enable publisher confirms or keep the default dead-letter queue on, and consume faster \
             or raise the capacity or hold-timeout"
        }
        RemovalReason::QueueUnreachable if is_classic => {
            "start the queue's node, and make it a quorum queue with `sluicectl queue convert`, use \
             publisher confirms, or keep the default dead-letter queue on"
        }
        RemovalReason::QueueUnreachable => {
            "keep a majority of the queue's nodes running, and use publisher confirms or keep the \
             default dead-letter queue on"
        }
        RemovalReason::MaxLength => {
            "route the dead letters of the queues that its messages name, or remove their dead-letter \
             exchange; or free disk space and raise quorum.default_dead_letter_queue_max_total_size"
        }
        RemovalReason::Expired => {
            "redrive its messages sooner, or raise quorum.default_dead_letter_queue_max_age"
        }
        // The broker does not report these as drops.
        RemovalReason::Acked
        | RemovalReason::AutoAcked
        | RemovalReason::Discarded
        | RemovalReason::Refused
        | RemovalReason::Purged
        | RemovalReason::Duplicate
        | RemovalReason::Replaced
        | RemovalReason::DiscardedByOperator
        | RemovalReason::QueueDeleted
        | RemovalReason::Retention
        | RemovalReason::DeadLettered
        | RemovalReason::DefaultDeadLetterQueue
        | RemovalReason::HoldTimeout
        | RemovalReason::PublisherGone => "check the queue's settings",
    };
    step.to_owned()
}
