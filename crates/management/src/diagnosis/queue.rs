//! Diagnoses one queue, normally on its leader: collects its statistics, and explains them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use broker::admin::{ConsumerStatus, IncidentKind, QueueFlowView, QueueView};
use broker_core::Timestamp;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::queue::ConsumerState;
use management_api::text::counted;
use management_api::{Consumer, ConsumerLoad, QueueFlow, QueueWhy};
use serde_json::{Value, json};

use super::alarms::blocking_alarms;
pub(crate) use super::bottleneck::Refusals;
use super::bottleneck::{BacklogTimeout, Ceiling, QueueLoad};
use super::failures::Failures;
use super::problems::{
    REDRIVE_STEP, capacity_cause, dead_letter_block, dead_letter_queues, dead_letter_step,
    keeps_default_dead_letters, redrive_command,
};
use super::saturation;
use super::stream::explain_stream;
use super::{blocked_workers, holding};
use crate::base::blocking::run_blocking;
use crate::base::time::{now_ms, to_wall_ms};
use crate::cluster::group_views;
use crate::error::Result;
use crate::findings::Kind;
use crate::render;
use crate::state::Api;
use crate::statistics::{ACKED, DELIVERED, FETCHED, PUBLISHED};

/// The channels that a queue holds, on one node or on all.
pub(crate) struct Holds {
    pub(crate) flow: Option<QueueFlow>,
    pub(crate) refusals: Refusals,
}

/// Returns the channels of this node whose messages the queue refuses.
pub(crate) fn local_refusals(api: &Api, queue: QueueId) -> Refusals {
    let mut refusals = Refusals::default();
    let flow = api.broker().queue_flow(queue);
    for held in flow.iter().flat_map(|flow| &flow.held_channels) {
        if let Some(messages) = held.channel.refused_by(queue) {
            refusals.channels += 1;
            refusals.messages += messages;
        }
    }
    refusals
}

/// Adds the holds of the other nodes to those of this one.
fn all_holds(api: &Api, queue: QueueId, own: Option<&QueueFlowView>, remote: Vec<Holds>) -> Holds {
    let mut refusals = local_refusals(api, queue);
    let mut flows = vec![own.and_then(render::queue_flow)];
    for holds in remote {
        refusals.channels += holds.refusals.channels;
        refusals.messages += holds.refusals.messages;
        flows.push(holds.flow);
    }
    let flow = render::merge_queue_flows(flows.into_iter().flatten());
    Holds { flow, refusals }
}

/// Diagnoses a queue. `clients` has its consumers by id, and `remote` the holds of each other node.
pub(crate) async fn diagnose(
    api: Api,
    record: Arc<QueueRecord>,
    clients: HashMap<u64, Consumer>,
    remote: Vec<Holds>,
) -> Result<QueueWhy> {
    let main = api.broker().main_publishers(record.id);
    // The diagnosis scans the queue's consumers, so it runs on the blocking pool.
    let group = group_views::of_queue(&api, record.id);
    let down = api
        .broker()
        .is_queue_down(&record)
        .then(|| api.node_name(record.home.0));
    // Another node diagnoses the queue only if the leader does not.
    let has_counts =
        api.broker().leads_queue(record.id) && api.broker().known_queue_counts(record.id).is_some();
    let blocked_worker = blocked_workers::find(&api, &clients).await;
    let (mut rendered, view) = run_blocking(move || {
        let flow = api.broker().queue_flow(record.id);
        let block = flow.as_ref().and_then(|flow| flow.dead_letter_block);
        let holds = all_holds(&api, record.id, flow.as_ref(), remote);
        let mut load = queue_load(&api, &record, flow.as_ref(), &holds, &clients);
        load.blocked_worker = blocked_worker;
        let mut rendered = render_diagnosis(&load, holds.flow);
        if let Some(view) = api.broker().stream_view(record.id) {
            explain_stream(&record, &view, &load, &mut rendered);
        }
        if let Some(limits) = flow
            .and_then(|flow| flow.limits)
            .filter(|_| load.is_overfull)
        {
            rendered
                .text
                .push_str(&format!("; {}", capacity_cause(&limits)));
        }
        if let Some((messages, at)) = api.broker().refused_publishes(record.id) {
            let seconds = now_ms().saturating_sub(at.0) / 1_000;
            rendered.text.push_str(&format!(
                "; the queue was full and rejected {}, most recently {seconds} s ago",
                counted(messages, "message")
            ));
            let figure = ("refused_publishes".to_owned(), json!(messages));
            rendered.figures.extend([figure]);
        }
        if let Some((failures, at)) = api.broker().unreadable_messages(record.id) {
            let seconds = now_ms().saturating_sub(at.0) / 1_000;
            let set_aside = api.broker().messages_set_aside(record.id);
            rendered.figures.extend([
                ("failed_reads".to_owned(), json!(failures)),
                ("unreadable_messages".to_owned(), json!(set_aside)),
            ]);
            rendered.text.push_str(&format!(
                "; failed to read messages from disk {seconds} s ago, {} set aside for a \
                 retry; stop the node and run `sluicemq check-data` to find the damage",
                counted(set_aside, "message")
            ));
        }
        let view = api.broker().queue_view(&record);
        if let Some(view) = &view {
            let total = view.at_prefetch.total(Timestamp(now_ms()));
            let figure = ("at_prefetch_ms".to_owned(), json!(total.0));
            rendered.figures.extend([figure]);
            rendered.figures.insert(
                "redeliveries".to_owned(),
                json!(view.totals().traffic.redeliver),
            );
        }
        if let Some(targets) = dead_letter_queues(&api, record.id) {
            rendered
                .text
                .push_str(&format!("; its latest dead letters went to {targets}"));
        }
        if rendered.verdict == "no_consumer" && keeps_default_dead_letters(&record) {
            let command = redrive_command(&record);
            rendered.next = Some(format!("{REDRIVE_STEP} (`{command}`)"));
        }
        if let Some((why, _)) = view.as_ref().and_then(|view| view.dead_letters_held) {
            if rendered.verdict == "unused" {
                // The dead letters are still in the queue, so it is not empty.
                rendered.text = "the queue has no ready messages and no consumers".to_owned();
            }
            rendered
                .text
                .push_str(&format!("; its dead letters cannot be delivered: {why}"));
            rendered.next = rendered
                .next
                .or_else(|| Some(dead_letter_step(&record, why)));
        }
        if let Some((cause, step)) = block.map(dead_letter_block) {
            rendered
                .text
                .push_str(&format!("; it blocks its publishers, because {cause}"));
            // Consumers cannot end this.
            let held = view.as_ref().and_then(|view| view.dead_letters_held);
            let exact = held.map(|(why, _)| dead_letter_step(&record, why));
            rendered.next = Some(exact.unwrap_or_else(|| step.to_owned()));
        }
        if record.durable && api.broker().disk_saturation().is_some() {
            rendered.text.push_str(&format!(
                "; the disk of node {} is saturated, which slows publishers down",
                api.node()
            ));
            rendered
                .next
                .get_or_insert_with(|| saturation::NEXT_STEP.to_owned());
        }
        Ok((rendered, view.filter(|_| has_counts)))
    })
    .await?;
    if !has_counts {
        rendered.verdict = "unknown".to_owned();
        rendered.text = "the queue's leader does not respond, so its counts are unknown".to_owned();
        rendered.next = Some("try again, or check the nodes with `sluicectl status`".to_owned());
        let local = [
            "held_publishers",
            "parked",
            "refused_publishers",
            "refused_messages",
            "max_consumers",
        ];
        rendered
            .figures
            .retain(|name, _| local.contains(&name.as_str()));
    }
    if let Some(why) = group.and_then(|group| group.unavailable_reason()) {
        rendered.verdict = "no_majority".to_owned();
        rendered.text = why;
        rendered.next = Some("start the missing nodes, or restore network connectivity".to_owned());
    }
    if let Some(home) = down {
        rendered.verdict = "node_down".to_owned();
        rendered.text = format!("the queue is hosted only on node {home}, which is unreachable");
        rendered.next = Some(
            "start that node; declare queues that must survive a node failure with \
             x-queue-type quorum"
                .to_owned(),
        );
    }
    Ok(QueueWhy {
        message_balance: view.as_ref().map(render::message_balance),
        removal_reasons: view
            .as_ref()
            .map(render::removal_reasons)
            .unwrap_or_default(),
        wait_times: view.as_ref().and_then(render::wait_times),
        counted_since_ms: view
            .and_then(|view| view.counted_since)
            .map(|at| to_wall_ms(at.0)),
        publishers_since_ms: Some(to_wall_ms(main.since.0)),
        publishers: main
            .publishers
            .into_iter()
            .map(render::queue_publisher)
            .collect(),
        ..rendered
    })
}

fn queue_load(
    api: &Api,
    record: &Arc<QueueRecord>,
    flow: Option<&QueueFlowView>,
    holds: &Holds,
    clients: &HashMap<u64, Consumer>,
) -> QueueLoad {
    let broker = api.broker();
    let counts = broker.queue_counts(record.id).unwrap_or_default();
    let now_ms = now_ms();
    let consumers = broker.consumers_of(std::slice::from_ref(record));
    let waits_for_memory = consumers
        .iter()
        .filter_map(|own| own.status.as_ref())
        .any(|own| own.waits_for_memory);
    let statuses = consumers.iter().filter_map(|own| own.status.as_ref());
    let may_hold_jobs = statuses
        .filter(|own| holding::stuck_since_ms(own, now_ms).is_some())
        .all(|own| holding::may_hold_jobs(own, counts.ready, now_ms));
    let mut ceilings = Vec::new();
    let consumers = consumers.into_iter().map(|snapshot| {
        let client = clients.get(&snapshot.id);
        let status = snapshot.status.as_ref();
        let held_by = status.and_then(|own| own.held_by.as_ref());
        let oldest = status.and_then(|own| own.oldest_unacked);
        let own_prefetch = client.map_or(0, |client| client.prefetch_count);
        let load = ConsumerLoad {
            oldest_unacked_ms: oldest.map(|since| now_ms.saturating_sub(since.0)),
            ack_latency_ms: status
                .and_then(|own| own.ack_latency)
                .map(|latency| latency.0),
            client_name: client.map(|client| client.client_name.clone()),
            consumer_tag: client.map(|client| client.consumer_tag.clone()),
            channel: client.map(|client| client.channel_details.name.clone()),
            prefetch: status.map_or(own_prefetch, |own| own.effective_prefetch),
            unacked: status.map_or(0, |own| u64::from(own.unacked)),
            held_by: held_by.map(|limit| limit.to_string()),
        };
        ceilings.extend(status.and_then(|status| ceiling_of(record, status, &load, own_prefetch)));
        load
    });
    let mut consumers: Vec<ConsumerLoad> = consumers.collect();
    consumers.sort_by_key(|consumer| std::cmp::Reverse(consumer.oldest_unacked_ms));
    let ends = broker.queue_id_range(record.id);
    let merged = holds.flow.as_ref();
    let held = merged.map_or(0, |flow| flow.held_channels_total);
    let is_overfull = flow.is_some_and(|flow| flow.overfull_since_ms.is_some());
    let alarm = blocking_alarms(api).into_iter().next();
    let problems = api.findings().kinds_of(record.id);
    let view = broker.queue_view(record);
    let is_delay_queue = holding::is_delay_queue(broker, record, &counts);
    let failures = view.as_ref().map(|view| failures(api, view, now_ms));
    let backlog_timeout = backlog_timeout(api, record, now_ms);
    let statistics = api.statistics().lock();
    let series = statistics.queue(record.id);
    let rate = |counter| series.map_or(0.0, |series| series.rate(counter));
    let since_ms = ends.and_then(|ends| statistics.ages().due_since_ms(record.id, ends));
    QueueLoad {
        ready: counts.ready,
        unacked: counts.unacked,
        is_paused: record.paused,
        paused_until_ms: record.paused_until_ms,
        waits_for_memory,
        blocked_worker: None,
        failures: failures.unwrap_or_default(),
        is_delay_queue,
        may_hold_jobs,
        work_limit: view.as_ref().and_then(super::work_queue::diagnose_limit),
        scheduled: view
            .as_ref()
            .and_then(super::work_queue::describe_scheduled),
        has_poison_loop: problems.contains(&Kind::PoisonLoop),
        max_consumers: record.settings.max_consumers,
        blocked_publishers: held.saturating_sub(holds.refusals.channels),
        refusals: holds.refusals,
        is_overfull,
        over_memory_share: merged.is_some_and(|flow| flow.over_memory_share),
        disk_limit: flow.and_then(|flow| flow.disk_limit),
        alarm: alarm.filter(|_| !is_overfull),
        parked: merged.map_or(0, |flow| flow.parked_messages),
        published_per_s: rate(PUBLISHED),
        delivered_per_s: DELIVERED
            .iter()
            .chain(&FETCHED)
            .map(|counter| rate(*counter))
            .sum(),
        acked_per_s: rate(ACKED),
        consumers,
        ceilings,
        backlog_timeout,
        oldest_due_ms: since_ms.map(|since_ms| now_ms.saturating_sub(since_ms)),
        max_wait_ms: record.settings.max_wait_ms,
    }
}

fn failures(api: &Api, view: &QueueView, now_ms: u64) -> Failures {
    // The first time may be that of a scheduled message.
    let until = view.delayed_until_ms.filter(|_| view.work.scheduled == 0);
    Failures {
        report: api.broker().failure_report(view.record.id),
        delayed: view.counts.delayed.saturating_sub(view.work.scheduled),
        delayed_until_ms: until.map(|(first_ms, _)| first_ms),
        delivery_limit: view.record.settings.delivery_limit,
        now_ms,
    }
}

fn ceiling_of(
    record: &QueueRecord,
    status: &ConsumerStatus,
    load: &ConsumerLoad,
    own_prefetch: u16,
) -> Option<Ceiling> {
    let prefetch = load.prefetch;
    if !QueueLoad::is_full(load) {
        let is_standby = status.state == ConsumerState::Waiting;
        let bytes = status.is_at_byte_limit.then_some(Ceiling::Bytes);
        is_standby.then_some(Ceiling::Standby).or(bytes)
    } else if record.settings.max_prefetch == Some(prefetch) {
        Some(Ceiling::MaxPrefetch(prefetch))
    } else if record.settings.default_prefetch == Some(prefetch) {
        Some(Ceiling::DefaultPrefetch(prefetch))
    } else {
        (own_prefetch != prefetch).then_some(Ceiling::Unlimited(prefetch))
    }
}

/// Returns the latest such timeout. It is recent for ten minutes, or until two more could have happened.
fn backlog_timeout(api: &Api, record: &QueueRecord, now_ms: u64) -> Option<BacklogTimeout> {
    const RECENT_MS: u64 = 600_000;
    let incidents = api.broker().recent_incidents().into_iter();
    let own = incidents.filter(|one| one.queue == record.name && one.vhost == record.vhost);
    let timeouts = own.filter_map(|incident| match incident.kind {
        IncidentKind::DeliveryTimedOut {
            timeout_ms,
            backlog,
            ..
        } => Some(BacklogTimeout {
            age_ms: now_ms.saturating_sub(incident.at_ms),
            timeout_ms,
            held: backlog?,
        }),
        _ => None,
    });
    timeouts
        .filter(|own| own.age_ms <= RECENT_MS.max(own.timeout_ms.saturating_mul(2)))
        .min_by_key(|own| own.age_ms)
}

fn render_diagnosis(load: &QueueLoad, flow: Option<QueueFlow>) -> QueueWhy {
    let verdict = load.diagnose();
    let mut figures: BTreeMap<String, Value> = [
        ("ready", json!(load.ready)),
        ("unacked", json!(load.unacked)),
        ("consumers", json!(load.consumers.len())),
        ("held_publishers", json!(load.blocked_publishers)),
        ("parked", json!(load.parked)),
        ("published_per_s", json!(load.published_per_s)),
        ("delivered_per_s", json!(load.delivered_per_s)),
        ("acked_per_s", json!(load.acked_per_s)),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    if load.refusals.channels > 0 {
        figures.insert("refused_publishers".into(), json!(load.refusals.channels));
        figures.insert("refused_messages".into(), json!(load.refusals.messages));
    }
    let (failures, report) = (&load.failures, load.failures.report.as_ref());
    let optional = [
        ("max_consumers", load.max_consumers),
        ("oldest_message_ms", load.oldest_due_ms),
        ("max_wait_ms", load.max_wait_ms),
        ("failing_messages", report.map(|report| report.messages)),
        (
            "failing_for_ms",
            report.map(|report| failures.now_ms.saturating_sub(report.since.0)),
        ),
        (
            "waiting_for_retry",
            Some(failures.waiting()).filter(|waiting| *waiting > 0),
        ),
        ("next_attempt_in_ms", failures.next_attempt_in_ms()),
    ];
    let present = optional
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), json!(value?))));
    figures.extend(present);
    QueueWhy {
        verdict: verdict.name.to_owned(),
        text: verdict.text,
        next: verdict.next_step,
        failure_reason: report
            .and_then(|report| report.reason.as_deref())
            .map(str::to_owned),
        figures,
        consumers: load.consumers.clone(),
        flow,
        ..QueueWhy::default()
    }
}
