//! Checks the queues that this node leads, and the queues that block its publishers.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use broker::Broker;
use broker::admin::{
    ConsumerStatus, IncidentKind, MessageState, MessageStateFilter, QueueFlowView,
};
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::flow::CapacityLimits;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::queue::{ConsumerState, QueueCounts};
use broker_core::settings::QueueKind;
use broker_core::{QueueName, VhostName};

use super::{Check, link_checks, unacked_without_consumer};
use crate::diagnosis::blocked_workers::{LOOKAHEAD_MS, was_blocked};
use crate::diagnosis::bottleneck::{STUCK_MS, is_stuck};
use crate::diagnosis::holding::{is_delay_queue, keeps_acking, may_hold_jobs, stuck_since_ms};
use crate::findings::{BlockCause, Condition, QueueCondition, StuckConsumer, Tracked};

/// A shorter block is ordinary flow control.
const BLOCKED_MS: u64 = 1_000;
/// A queue is left to ride out shorter failures.
const FAILING_MS: u64 = 60_000;
/// A poison loop that continues causes an incident at least this often.
const POISON_LOOP_MS: u64 = 120_000;
/// Disk space is pinned if a queue has this many dead bytes and its oldest message does not leave.
const PINNED_BYTES: u64 = 8 << 20;
/// The time after which the oldest message counts as not leaving.
const PINNED_MS: u64 = 60_000;

pub(super) fn run(check: &mut Check<'_>) {
    let broker = check.api.broker();
    let blocking = check_blocked_channels(check);
    let mut with_old_deliveries = Vec::new();
    let selection = broker.select_queues(check.cursor);
    broker.for_each_queue_in(&selection, |queue| {
        let (id, counts, traffic) = (queue.id, &queue.counts, &queue.traffic);
        if counts.messages() == 0 {
            return;
        }
        if !queue.is_led {
            check.backlogs.observe_follower(id, counts.ready);
            return;
        }
        let Some(record) = broker.metadata().queue_by_id(id).cloned() else {
            return;
        };
        // The messages of a stream are not a backlog, and no consumer keeps them from the others.
        if record.kind == QueueKind::Stream {
            return;
        }
        if !blocking.contains(&id) {
            check_overfull(check, &record, counts);
        }
        if keeps_default_dead_letters(&record) {
            let (messages, now_ms) = (counts.messages(), check.now_ms);
            let waiting = QueueCondition::DeadLettersWaiting { messages };
            add(check, &record, waiting, now_ms);
        } else {
            check_growth(check, &record, counts, traffic.publish);
        }
        check_failures(check, &record);
        check_max_wait(check, &record);
        if counts.messages() == counts.ready {
            return;
        }
        // The other messages can become a problem just by staying.
        check.cursor.revisit(id);
        check_pinned_disk(check, &record);
        if counts.unacked > 0
            && let Some((soon, _)) =
                unacked_without_consumer::find(broker, id, check.now_ms + LOOKAHEAD_MS)
            && !is_of_blocked_worker(check, &record, &soon)
            && let Some((unacked, since_ms)) =
                unacked_without_consumer::find(broker, id, check.now_ms)
        {
            add(check, &record, unacked, since_ms);
        }
        let Some(view) = broker.queue_view(&record) else {
            return;
        };
        if let Some((why, since_ms)) = view.dead_letters_held
            && counts.dead_lettering > 0
        {
            let messages = counts.dead_lettering;
            let held = QueueCondition::DeadLettersHeld { why, messages };
            add(check, &record, held, since_ms);
        }
        // A consumer that has never acknowledged is the soonest to count as stuck.
        let oldest_ms = view.oldest_unacked.map(|since| check.elapsed_ms(since.0));
        if oldest_ms.is_some_and(|age_ms| is_stuck(age_ms + LOOKAHEAD_MS, None)) {
            with_old_deliveries.push(record);
        }
    });
    check.backlogs.end_check(&selection);
    check_consumers(check, &with_old_deliveries);
    check_poison_loops(check);
    check_delivery_limits(check);
}

/// Returns whether a queue receives the messages that would otherwise be lost. An ordinary queue
/// that an earlier release has stored under that name receives them too.
pub(crate) fn keeps_default_dead_letters(record: &QueueRecord) -> bool {
    record.name.as_str() == DEFAULT_DEAD_LETTER_QUEUE
}

/// Adds a finding that began at `since_ms`, unless the previous check has found it too.
fn add(check: &mut Check<'_>, record: &Arc<QueueRecord>, condition: QueueCondition, since_ms: u64) {
    check.cursor.revisit(record.id);
    let condition = Condition::Queue(record.clone(), condition);
    let tracked = Tracked::Queue(record.id, condition.kind());
    let since_ms = check.onsets.observe(tracked, since_ms);
    check.add(condition, since_ms);
}

fn find_queue(broker: &Broker, vhost: &VhostName, queue: &QueueName) -> Option<Arc<QueueRecord>> {
    let metadata = broker.metadata();
    metadata.vhost(vhost).ok()?.queue(queue.as_str()).cloned()
}

/// The channels of this node that one queue blocks.
struct Blocked {
    /// The channels whose messages still wait.
    channels: u64,
    /// The refused messages of the other channels, or `None` if there is no such channel.
    refused_messages: Option<u64>,
    since_ms: u64,
    logged_cause: String,
}

/// Reports the queues that block or refuse channels of this node, and returns those that block.
fn check_blocked_channels(check: &mut Check<'_>) -> HashSet<QueueId> {
    let broker = check.api.broker();
    let mut by_queue: HashMap<(VhostName, QueueName), Blocked> = HashMap::new();
    let channels = broker.held_channels();
    let holds = channels.iter().filter_map(|channel| channel.hold());
    for cause in holds.flat_map(|hold| hold.held_by) {
        let first = Blocked {
            channels: 0,
            refused_messages: None,
            since_ms: cause.since_ms,
            logged_cause: cause.cause,
        };
        let blocked = by_queue.entry((cause.vhost, cause.queue)).or_insert(first);
        match cause.refused_messages {
            Some(messages) => *blocked.refused_messages.get_or_insert(0) += messages,
            None => blocked.channels += 1,
        }
        blocked.since_ms = blocked.since_ms.min(cause.since_ms);
    }
    by_queue.retain(|_, blocked| check.elapsed_ms(blocked.since_ms) >= BLOCKED_MS);
    let mut reported = HashSet::new();
    for ((vhost, queue), blocked) in by_queue {
        let Some(record) = find_queue(broker, &vhost, &queue) else {
            continue;
        };
        // The channels may be waiting for a delayed exchange that has the queue's name.
        let flow = broker.queue_flow(record.id);
        let Some(flow) = flow.filter(|flow| !flow.held_channels.is_empty()) else {
            continue;
        };
        let Some(counts) = broker.queue_counts(record.id) else {
            continue;
        };
        let cause = block_cause(broker, &queue, &flow, blocked.logged_cause.clone());
        if let Some(messages) = blocked.refused_messages {
            let refused = QueueCondition::PublishersRefused {
                messages,
                cause: cause
                    .clone()
                    .unwrap_or(BlockCause::Other(blocked.logged_cause)),
                consumers: counts.consumers,
            };
            let now_ms = check.now_ms;
            add(check, &record, refused, now_ms);
        }
        if let Some(cause) = cause.filter(|_| blocked.channels > 0) {
            let condition = publishers_blocked(blocked.channels, cause, &counts);
            let overfull_since_ms = flow.overfull_since_ms.unwrap_or(u64::MAX);
            let since_ms = blocked.since_ms.min(overfull_since_ms);
            add(check, &record, condition, since_ms);
            reported.insert(record.id);
        }
    }
    reported
}

/// Returns `None` if the cause is an alarm, which is one problem however many queues it affects.
fn block_cause(
    broker: &Broker,
    queue: &QueueName,
    flow: &QueueFlowView,
    logged_cause: String,
) -> Option<BlockCause> {
    if let Some(limit) = flow.disk_limit {
        return Some(BlockCause::Disk(limit));
    }
    if let Some(block) = flow.dead_letter_block {
        return Some(BlockCause::DeadLetters(block));
    }
    if flow.over_memory_share {
        return Some(BlockCause::Memory);
    }
    if flow.overfull_since_ms.is_none() && broker.is_alarmed() {
        return None;
    }
    // Only the logged cause shows that the next message does not fit into the node's memory.
    if logged_cause == format!("Queue {queue}, memory") {
        return Some(BlockCause::Memory);
    }
    // Channels that wait for their turn stay blocked while the queue is briefly below its capacity.
    let capacity = flow.limits.map(BlockCause::Capacity);
    Some(capacity.unwrap_or(BlockCause::Other(logged_cause)))
}

fn publishers_blocked(channels: u64, cause: BlockCause, counts: &QueueCounts) -> QueueCondition {
    QueueCondition::PublishersBlocked {
        channels,
        cause,
        messages: counts.messages(),
        message_bytes: counts.bytes(),
        consumers: counts.consumers,
    }
}

/// Reports a queue that is over its capacity, although it blocks no channel of this node.
fn check_overfull(check: &mut Check<'_>, record: &Arc<QueueRecord>, counts: &QueueCounts) {
    let Some(limits) = CapacityLimits::of(&record.settings) else {
        return;
    };
    let flow = check.api.broker().queue_flow(record.id);
    let Some(since_ms) = flow.and_then(|flow| flow.overfull_since_ms) else {
        return;
    };
    check.cursor.revisit(record.id);
    if check.elapsed_ms(since_ms) >= BLOCKED_MS {
        let condition = publishers_blocked(0, BlockCause::Capacity(limits), counts);
        add(check, record, condition, since_ms);
    }
}

fn check_growth(
    check: &mut Check<'_>,
    record: &Arc<QueueRecord>,
    counts: &QueueCounts,
    published: u64,
) {
    let settings = &record.settings;
    // A queue that dead-letters its messages after a TTL is meant to have no consumers.
    let is_delay = settings.message_ttl_ms.is_some() && settings.dead_letter_exchange.is_some();
    let ready = counts.ready;
    if counts.consumers > 0 || ready == 0 || is_delay {
        return;
    }
    let arrived = if counts.had_consumers {
        0
    } else {
        published.saturating_sub(counts.delayed)
    };
    let now_ms = check.now_ms;
    if let Some(growth) = check.backlogs.observe(record.id, ready, arrived, now_ms)
        && !is_delay_queue(check.api.broker(), record, counts)
    {
        let added = growth.added;
        let condition = QueueCondition::Growing { ready, added };
        add(check, record, condition, growth.since_ms);
    }
}

/// Reports a queue in which no delivery succeeds, unless an operator has paused the queue.
fn check_failures(check: &mut Check<'_>, record: &Arc<QueueRecord>) {
    let report = check.api.broker().failure_report(record.id);
    let Some(report) = report.filter(|_| !record.paused) else {
        return;
    };
    check.cursor.revisit(record.id);
    let (since_ms, now_ms) = (report.since.0, check.now_ms);
    // The closes of a deploy are failures too, but they neither go on nor leave messages waiting.
    let goes_on = report.waiting > 0 || report.latest_at.since(report.since).0 >= FAILING_MS;
    if report.is_outage() && goes_on && check.elapsed_ms(since_ms) >= FAILING_MS {
        let report = Box::new(report);
        let failing = QueueCondition::DeliveriesFailing { report, now_ms };
        add(check, record, failing, since_ms);
    }
}

fn check_max_wait(check: &mut Check<'_>, record: &Arc<QueueRecord>) {
    let Some(limit_ms) = record.settings.max_wait_ms else {
        return;
    };
    check.cursor.revisit(record.id);
    let Some(ends) = check.api.broker().queue_id_range(record.id) else {
        return;
    };
    let statistics = check.api.statistics();
    let Some(since_ms) = statistics.lock().ages().due_since_ms(record.id, ends) else {
        return;
    };
    let age_ms = check.elapsed_ms(since_ms);
    if age_ms > limit_ms {
        let exceeded = QueueCondition::MaxWaitExceeded { age_ms, limit_ms };
        add(check, record, exceeded, since_ms + limit_ms);
    }
}

fn check_pinned_disk(check: &mut Check<'_>, record: &Arc<QueueRecord>) {
    let oldest = check.api.broker().oldest_stored_message(record.id);
    let Some(oldest) = oldest.filter(|oldest| oldest.dead_bytes >= PINNED_BYTES) else {
        return;
    };
    let pin = Tracked::Pin(record.id, oldest.entry);
    let since_ms = check.onsets.observe(pin, check.now_ms);
    if check.elapsed_ms(since_ms) < PINNED_MS {
        return;
    }
    let waits_for = match oldest.state {
        // This is a backlog, which leaves in order.
        MessageState::Ready => return,
        MessageState::Delayed { .. } => "a delayed retry".to_owned(),
        MessageState::Scheduled { .. } => "its delivery time".to_owned(),
        MessageState::DeadLettering { .. } => "its dead-letter target".to_owned(),
        MessageState::Unacked { consumer, .. } => match consumer {
            Some(tag) => format!("an ack from consumer '{tag}'"),
            None => "an ack from a client that does not consume".to_owned(),
        },
    };
    let condition = QueueCondition::DiskPinned {
        dead_bytes: oldest.dead_bytes,
        waits_for,
    };
    add(check, record, condition, since_ms);
}

fn check_consumers(check: &mut Check<'_>, records: &[Arc<QueueRecord>]) {
    // In a cluster, every call lists all of this node's consumers, so there is at most one.
    if records.is_empty() {
        return;
    }
    let broker = check.api.broker();
    let mut by_queue: HashMap<QueueId, Vec<ConsumerStatus>> = HashMap::new();
    for consumer in broker.consumers_of(records) {
        let statuses = by_queue.entry(consumer.queue.id).or_default();
        statuses.extend(consumer.status);
    }
    let shovels = link_checks::waiting_shovels(check.api);
    for record in records {
        let mut consumers = by_queue.remove(&record.id).unwrap_or_default();
        // Such a shovel is reported as a link, with its real cause.
        consumers
            .retain(|consumer| !link_checks::has_client(&shovels, record, &consumer.client_name));
        let ready = broker.queue_counts(record.id).unwrap_or_default().ready;
        let timeout_ms = record.settings.consumer_timeout_ms;
        let stuck_at = |now_ms| stuck_consumers(&consumers, (ready, timeout_ms), now_ms);
        if let Some((soon, _)) = stuck_at(check.now_ms + LOOKAHEAD_MS)
            && !is_of_blocked_worker(check, record, &soon)
            && let Some((condition, since_ms)) = stuck_at(check.now_ms)
        {
            add(check, record, condition, since_ms);
        }
    }
}

/// Returns whether a finding blames a client that flow control keeps from acknowledging. The alarm or
/// the full queue is reported instead.
fn is_of_blocked_worker(check: &Check<'_>, record: &QueueRecord, found: &QueueCondition) -> bool {
    let client = match found {
        QueueCondition::ConsumerStuck { first, .. } => &first.client,
        QueueCondition::UnackedWithoutConsumer { client, .. } => client,
        _ => return false,
    };
    was_blocked(check.api.findings(), client, record.name.as_str())
}

/// Returns the finding about one queue's stuck consumers, and when their oldest delivery began. One
/// that may be holding delayed jobs is a problem only once it has used half of the consumer timeout.
fn stuck_consumers(
    consumers: &[ConsumerStatus],
    (ready, timeout_ms): (u64, Option<u64>),
    now_ms: u64,
) -> Option<(QueueCondition, u64)> {
    let mut stuck = Vec::new();
    let mut has_working_consumer = false;
    for consumer in consumers {
        match stuck_since_ms(consumer, now_ms) {
            Some(since_ms) => {
                has_working_consumer |= keeps_acking(consumer, now_ms);
                let may_hold_jobs = may_hold_jobs(consumer, ready, now_ms);
                let is_late =
                    timeout_ms.is_some_and(|ms| now_ms.saturating_sub(since_ms) >= ms / 2);
                if is_late || !may_hold_jobs {
                    stuck.push((may_hold_jobs, since_ms, consumer));
                }
            }
            None => has_working_consumer |= consumer.state != ConsumerState::Waiting,
        }
    }
    let &(may_hold_jobs, since_ms, consumer) = stuck.iter().min_by_key(|it| (it.0, it.1))?;
    let first = StuckConsumer {
        tag: consumer.tag.clone(),
        client: consumer.client_name.clone(),
        unacked: consumer.unacked,
        oldest_unacked_ms: now_ms.saturating_sub(since_ms),
        ack_latency_ms: consumer.ack_latency.map(|latency| latency.0),
        may_hold_jobs,
    };
    // A consumer without a prefetch limit that never acknowledges leaves no message ready.
    let are_messages_waiting = ready > 0 || (first.ack_latency_ms.is_none() && !may_hold_jobs);
    let stalls_queue =
        !has_working_consumer && are_messages_waiting && first.oldest_unacked_ms >= STUCK_MS;
    let condition = QueueCondition::ConsumerStuck {
        first: Box::new(first),
        stuck: stuck.len() as u64,
        stalls_queue,
    };
    Some((condition, since_ms))
}

/// Reports the messages that went to a dead-letter exchange at the delivery limit. The others are
/// reported as drops, or as waiting in the default dead-letter queue.
fn check_delivery_limits(check: &mut Check<'_>) {
    let (broker, now_ms) = (check.api.broker(), check.now_ms);
    for (id, messages) in broker.queues_over_delivery_limit() {
        let Some(record) = broker.metadata().queue_by_id(id).cloned() else {
            continue;
        };
        let condition = QueueCondition::DeliveryLimitExceeded {
            messages,
            targets: dead_letter_queues(check.api, id),
        };
        add(check, &record, condition, now_ms);
    }
}

/// Names the queues to which a queue's latest failed message was sent.
pub(crate) fn dead_letter_queues(api: &crate::state::Api, queue: QueueId) -> Option<String> {
    let mut removals = api.broker().queue_removals(queue).removals.into_iter();
    let latest = removals.find(|own| own.cause.is_by_consumer() && !own.destinations.is_empty())?;
    let names = latest
        .destinations
        .iter()
        .map(|name| format!("queue '{name}'"));
    Some(Vec::from_iter(names).join(" and "))
}

/// Reports the recent poison loops whose message is still in its queue. A queue in which nothing
/// succeeds has `check_failures` instead.
fn check_poison_loops(check: &mut Check<'_>) {
    let broker = check.api.broker();
    let mut reported = HashSet::new();
    for incident in broker.recent_incidents().into_iter().rev() {
        if check.elapsed_ms(incident.at_ms) > POISON_LOOP_MS {
            break;
        }
        let IncidentKind::PoisonLoop {
            consumer,
            client,
            entry,
            returns,
        } = incident.kind
        else {
            continue;
        };
        let Some(record) = find_queue(broker, &incident.vhost, &incident.queue) else {
            continue;
        };
        let next = broker.list_messages(record.id, MessageStateFilter::All, entry, 0, 1);
        let remains = next.first().is_some_and(|message| message.entry == entry);
        let counts = broker.queue_counts(record.id).unwrap_or_default();
        let may_continue = consumer.is_none() || counts.consumers > 0;
        let is_current = remains && may_continue && broker.leads_queue(record.id);
        let is_outage = || (broker.failure_report(record.id)).is_some_and(|it| it.is_outage());
        if is_current && reported.insert(record.id) && !is_outage() {
            let condition = QueueCondition::PoisonLoop {
                consumer,
                client,
                entry,
                returns,
            };
            add(check, &record, condition, incident.at_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use broker_core::{ConsumerTag, Millis, Timestamp};

    use super::*;

    const NOW_MS: u64 = 1_000_000;

    fn consumer(held_s: u64, ack_latency_ms: Option<u64>) -> ConsumerStatus {
        ConsumerStatus {
            effective_prefetch: 0,
            is_at_byte_limit: false,
            waits_for_memory: false,
            tag: ConsumerTag::new("worker"),
            client_name: "billing".into(),
            state: ConsumerState::Up,
            unacked: 1,
            oldest_unacked: Some(Timestamp(NOW_MS - held_s * 1_000)),
            ack_latency: ack_latency_ms.map(Millis),
            acked_since: None,
            is_below_prefetch: false,
            held_by: None,
        }
    }

    /// Returns the number of stuck consumers, and whether they stall the queue.
    fn stuck_summary(consumers: &[ConsumerStatus], ready: u64) -> Option<(u64, bool)> {
        match stuck_consumers(consumers, (ready, Some(240_000)), NOW_MS)?.0 {
            QueueCondition::ConsumerStuck {
                stuck,
                stalls_queue,
                ..
            } => Some((stuck, stalls_queue)),
            _ => panic!("another kind of condition"),
        }
    }

    #[test]
    fn stuck_consumers_stall_a_queue_after_a_minute_if_no_other_works() {
        assert_eq!(stuck_summary(&[consumer(9, None)], 5), None);
        assert_eq!(stuck_summary(&[consumer(10, None)], 5), Some((1, false)));
        assert_eq!(stuck_summary(&[consumer(60, None)], 0), Some((1, true)));
        assert_eq!(stuck_summary(&[consumer(60, Some(5))], 0), Some((1, false)));
        let both = [consumer(60, Some(5)), consumer(90, Some(5))];
        assert_eq!(stuck_summary(&both, 5), Some((2, true)));
        let one_works = [consumer(60, None), consumer(1, Some(5))];
        assert_eq!(stuck_summary(&one_works, 5), Some((1, false)));
    }

    #[test]
    fn a_consumer_below_its_prefetch_stalls_a_queue_only_if_messages_are_ready() {
        let holder = [ConsumerStatus {
            is_below_prefetch: true,
            ..consumer(120, None)
        }];
        assert_eq!(stuck_summary(&holder, 0), Some((1, false)));
        assert_eq!(stuck_summary(&holder, 5), Some((1, true)));
        let is_reported = |timeout_ms| stuck_consumers(&holder, (0, timeout_ms), NOW_MS).is_some();
        assert!(!is_reported(Some(242_000)) && !is_reported(None));
        let with_full_one = [holder[0].clone(), consumer(60, None)];
        assert_eq!(stuck_summary(&with_full_one, 0), Some((2, true)));
    }

    #[test]
    fn a_consumer_that_holds_one_job_and_acknowledges_others_does_not_stall_a_backlog() {
        let busy = |acked_s: u64| ConsumerStatus {
            acked_since: Some(Timestamp(NOW_MS - acked_s * 1_000)),
            ..consumer(120, Some(5))
        };
        assert_eq!(stuck_summary(&[busy(59)], 5), Some((1, false)));
        assert_eq!(stuck_summary(&[busy(60)], 5), Some((1, true)));
    }

    #[test]
    fn a_standby_for_a_stuck_single_active_consumer_does_not_work() {
        let standby = ConsumerStatus {
            state: ConsumerState::Waiting,
            oldest_unacked: None,
            ..consumer(0, None)
        };
        assert_eq!(
            stuck_summary(&[consumer(60, None), standby], 5),
            Some((1, true))
        );
    }
}
