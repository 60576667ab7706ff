//! Routes for diagnostics: what limits a queue, its effective settings and their sources, where a
//! message would be routed, and what blocks a publisher.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use broker::Broker;
use broker::observe::{ChannelView, ConnectionView, QueueFlowView};
use broker_core::metadata::QueueRecord;
use broker_core::settings::SettingOrigin;
use broker_core::{Timestamp, VhostName, value_checks};
use management_api::text::counted;
use management_api::{
    Consumer, ConsumerLoad, HoldReason, PublisherWhy, QueueSetting, QueueSettings, QueueWhy,
    QueueWhyWithBalance, RouteAnswer, RouteQuestion, RoutedTo,
};
use serde_json::{Value, json};

use super::consumers::LoadReport;
use super::queues::find;
use super::{RouteTable, consumers};
use crate::access::Caller;
use crate::blocking::run_blocking;
use crate::body::{Body, to_policy_value};
use crate::bottleneck::QueueLoad;
use crate::error::{ApiError, Result};
use crate::findings::Kind;
use crate::internal_client::lookup_error;
use crate::list::ListQuery;
use crate::methods::{get, post};
use crate::path_params::Path;
use crate::paths::exchange_name;
use crate::peers::{self, ConsumerFilter, PeerQuery};
use crate::problems::{
    REDRIVE_STEP, dead_letter_step, explain_links, keeps_default_dead_letters, redrive_command,
};
use crate::render;
use crate::state::Api;
use crate::statistics::{ACKED, DELIVERED, FETCHED, PUBLISHED};
use crate::time::now_ms;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/queues/{vhost}/{queue}/why",
            get(diagnose_queue).returns::<QueueWhyWithBalance>(),
        )
        .route(
            "/queues/{vhost}/{queue}/settings",
            get(settings).returns::<QueueSettings>(),
        )
        .route(
            "/exchanges/{vhost}/{exchange}/route",
            post(route)
                .without_general_record()
                .accepts::<RouteQuestion>()
                .returns::<RouteAnswer>(),
        )
        .route(
            "/publishers/{publisher}/why",
            get(diagnose_publisher).returns::<PublisherWhy>(),
        )
}

async fn diagnose_queue(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Json<QueueWhyWithBalance>> {
    let vhost = VhostName::new(vhost);
    let record = find(&api, &caller, &vhost, &queue)?;
    let mut shown = diagnose_at_leader(api.clone(), record.clone()).await?;
    explain_links(&api, &caller, &record, &mut shown.why).await;
    Ok(Json(shown))
}

async fn diagnose_at_leader(api: Api, record: Arc<QueueRecord>) -> Result<QueueWhyWithBalance> {
    if let Some(node) = api.broker().remote_leader_of(record.id) {
        let (vhost, queue) = (record.vhost.to_string(), record.name.to_string());
        let question = PeerQuery::Why { vhost, queue };
        let told = peers::query_node(&api, node, question, &ListQuery::default()).await;
        let told = told.into_iter().next().map(serde_json::from_value);
        if let Some(Ok(shown)) = told {
            return Ok(shown);
        }
        // The leader is unreachable. Fall back to what this node knows.
    }
    diagnose_locally(api, record).await
}

/// Diagnoses a queue for a peer that received the HTTP request.
pub(crate) async fn diagnose_for_peer(api: Api, vhost: &str, queue: &str) -> Vec<Value> {
    let vhost = VhostName::new(vhost);
    let record = {
        let metadata = api.broker().metadata();
        let vhost = metadata.vhost(&vhost);
        vhost.ok().and_then(|vhost| vhost.queue(queue).cloned())
    };
    let Some(record) = record else {
        return Vec::new();
    };
    let shown = diagnose_locally(api, record).await;
    shown.iter().map(render::json).collect()
}

async fn diagnose_locally(api: Api, record: Arc<QueueRecord>) -> Result<QueueWhyWithBalance> {
    let clients: HashMap<u64, Consumer> =
        consumers::all_with_ids(&api, ConsumerFilter::of_queue(&record))
            .await?
            .into_iter()
            .collect();
    // The diagnosis scans the queue's consumers, so it runs on the blocking pool.
    let group = api.broker().group_of(record.id);
    let down = api
        .broker()
        .is_queue_down(&record)
        .then(|| api.node_name(record.home.0));
    // Another node diagnoses the queue only if the leader does not.
    let has_counts =
        api.broker().leads_queue(record.id) && api.broker().known_queue_counts(record.id).is_some();
    let (mut shown, view) = run_blocking(move || {
        let flow = api.broker().queue_flow(record.id);
        let figures = queue_load(&api, &record, flow.as_ref(), &clients);
        let mut shown = render_diagnosis(figures, flow.as_ref().and_then(render::queue_flow));
        if let Some(view) = api.broker().stream_view(record.id) {
            let disk_limit = flow.as_ref().and_then(|flow| flow.disk_limit);
            render::explain_stream(&record, &view, disk_limit, &mut shown);
        }
        if let Some((messages, at)) = api.broker().refused_publishes(record.id) {
            let seconds = now_ms().saturating_sub(at.0) / 1_000;
            shown.text.push_str(&format!(
                "; the queue was full and rejected {}, most recently {seconds} s ago",
                counted(messages, "message")
            ));
            let figure = ("refused_publishes".to_owned(), json!(messages));
            shown.figures.extend([figure]);
        }
        if let Some((failures, at)) = api.broker().unreadable_messages(record.id) {
            let seconds = now_ms().saturating_sub(at.0) / 1_000;
            let set_aside = api.broker().messages_set_aside(record.id);
            shown.figures.extend([
                ("failed_reads".to_owned(), json!(failures)),
                ("unreadable_messages".to_owned(), json!(set_aside)),
            ]);
            shown.text.push_str(&format!(
                "; failed to read messages from disk {seconds} s ago, {} set aside for a \
                 retry; stop the node and run `sluicemq check-data` to find the damage",
                counted(set_aside, "message")
            ));
        }
        let view = api.broker().queue_view(&record);
        if let Some(view) = &view {
            let total = view.at_prefetch.total(Timestamp(now_ms()));
            let figure = ("at_prefetch_ms".to_owned(), json!(total.0));
            shown.figures.extend([figure]);
        }
        if shown.verdict == "no_consumer" && keeps_default_dead_letters(&record) {
            let command = redrive_command(&record);
            shown.next = Some(format!("{REDRIVE_STEP} (`{command}`)"));
        }
        if let Some((why, _)) = view.as_ref().and_then(|view| view.dead_letters_held) {
            if shown.verdict == "unused" {
                // The dead letters are still in the queue, so it is not empty.
                shown.text = "the queue has no ready messages and no consumers".to_owned();
            }
            shown
                .text
                .push_str(&format!("; its dead letters cannot be delivered: {why}"));
            shown.next = shown.next.or_else(|| Some(dead_letter_step(&record, why)));
        }
        Ok((shown, view.filter(|_| has_counts)))
    })
    .await?;
    if !has_counts {
        shown.verdict = "unknown".to_owned();
        shown.text = "the queue's leader does not respond, so its counts are unknown".to_owned();
        shown.next = Some("try again, or check the nodes with `sluicectl status`".to_owned());
        let local = ["held_publishers", "parked", "max_consumers"];
        shown
            .figures
            .retain(|name, _| local.contains(&name.as_str()));
    }
    if let Some(why) = group.and_then(|group| group.unavailable_reason()) {
        shown.verdict = "no_majority".to_owned();
        shown.text = why;
        shown.next = Some("start the missing nodes, or restore network connectivity".to_owned());
    }
    if let Some(home) = down {
        shown.verdict = "node_down".to_owned();
        shown.text = format!("the queue is hosted only on node {home}, which is unreachable");
        shown.next = Some(
            "start that node; declare queues that must survive a node failure with \
             x-queue-type quorum"
                .to_owned(),
        );
    }
    Ok(QueueWhyWithBalance {
        why: shown,
        message_balance: view.as_ref().map(render::message_balance),
        removal_reasons: view
            .as_ref()
            .map(render::removal_reasons)
            .unwrap_or_default(),
    })
}

fn queue_load(
    api: &Api,
    record: &Arc<QueueRecord>,
    flow: Option<&QueueFlowView>,
    clients: &HashMap<u64, Consumer>,
) -> QueueLoad {
    let broker = api.broker();
    let counts = broker.queue_counts(record.id).unwrap_or_default();
    let now_ms = now_ms();
    let consumers = broker.consumers_of(std::slice::from_ref(record));
    let consumers = consumers.into_iter().map(|sight| {
        let client = clients.get(&sight.id);
        let standing = sight.status.as_ref();
        let held_by = standing.and_then(|own| own.held_by.as_ref());
        let load = standing.map(LoadReport::of);
        ConsumerLoad {
            oldest_unacked_ms: load.and_then(|load| load.oldest_unacked_ms),
            ack_latency_ms: load.and_then(|load| load.ack_latency_ms),
            client_name: client.map(|client| client.client_name.clone()),
            consumer_tag: client.map(|client| client.consumer_tag.clone()),
            channel: client.map(|client| client.channel_details.name.clone()),
            prefetch: client.map_or(0, |client| client.prefetch_count),
            unacked: load.map_or(0, |load| load.unacked),
            held_by: held_by.map(|limit| limit.to_string()),
        }
    });
    let mut consumers: Vec<ConsumerLoad> = consumers.collect();
    consumers.sort_by_key(|consumer| std::cmp::Reverse(consumer.oldest_unacked_ms));
    let ends = broker.queue_id_range(record.id);
    let held_publishers = flow.map_or(0, |flow| flow.held_channels.len());
    let problems = api.findings().kinds_of(record.id);
    let statistics = api.statistics().lock();
    let series = statistics.queue(record.id);
    let rate = |counter| series.map_or(0.0, |series| series.rate(counter));
    let since_ms = ends.and_then(|ends| statistics.ages().since_ms(record.id, ends.oldest));
    QueueLoad {
        ready: counts.ready,
        unacked: counts.unacked,
        is_paused: record.paused,
        has_poison_loop: problems.contains(&Kind::PoisonLoop),
        max_consumers: record.settings.max_consumers,
        blocked_publishers: held_publishers,
        over_memory_share: flow.is_some_and(|flow| flow.over_memory_share),
        disk_limit: flow.and_then(|flow| flow.disk_limit),
        alarm_resource: flow
            .filter(|flow| flow.overfull_since_ms.is_none())
            .and_then(|_| broker.alarms().alarmed_resources().next()),
        parked: flow.map_or(0, |flow| flow.parked_messages),
        published_per_s: rate(PUBLISHED),
        delivered_per_s: DELIVERED
            .iter()
            .chain(&FETCHED)
            .map(|counter| rate(*counter))
            .sum(),
        acked_per_s: rate(ACKED),
        consumers,
        oldest_ready_ms: since_ms.map(|since_ms| now_ms.saturating_sub(since_ms)),
    }
}

fn render_diagnosis(figures: QueueLoad, flow: Option<management_api::QueueFlow>) -> QueueWhy {
    let verdict = figures.diagnose();
    let mut shown: BTreeMap<String, Value> = [
        ("ready", json!(figures.ready)),
        ("unacked", json!(figures.unacked)),
        ("consumers", json!(figures.consumers.len())),
        ("held_publishers", json!(figures.blocked_publishers)),
        ("parked", json!(figures.parked)),
        ("published_per_s", json!(figures.published_per_s)),
        ("delivered_per_s", json!(figures.delivered_per_s)),
        ("acked_per_s", json!(figures.acked_per_s)),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    if let Some(limit) = figures.max_consumers {
        shown.insert("max_consumers".into(), json!(limit));
    }
    if let Some(ms) = figures.oldest_ready_ms {
        shown.insert("oldest_message_ms".into(), json!(ms));
    }
    QueueWhy {
        verdict: verdict.name.to_owned(),
        text: verdict.text,
        next: verdict.next_step,
        figures: shown,
        consumers: figures.consumers,
        flow,
    }
}

async fn settings(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Json<QueueSettings>> {
    let record = find(&api, &caller, &VhostName::new(vhost), &queue)?;
    let explained = api.broker().explain_queue(&record);
    let settings = explained.iter().map(|source| QueueSetting {
        key: source.key.to_owned(),
        value: render::policy_value(&source.value),
        origin: match &source.origin {
            SettingOrigin::Argument => "argument".to_owned(),
            SettingOrigin::Default => "default".to_owned(),
            SettingOrigin::VhostDefault => "vhost default".to_owned(),
            SettingOrigin::Policy(name) => format!("policy {name}"),
            SettingOrigin::OperatorPolicy(name) => format!("operator policy {name}"),
        },
    });
    Ok(Json(QueueSettings {
        settings: settings.collect(),
        policy: record.policy.as_deref().map(str::to_owned),
        operator_policy: record.operator_policy.as_deref().map(str::to_owned),
    }))
}

async fn route(
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<Json<RouteAnswer>> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    let question: RouteQuestion = serde_json::from_value(body.0.into())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let headers = value_checks::table_of(
        &to_policy_value(&question.headers.into())?,
        "the header table",
    )?;
    let exchange = exchange_name(&exchange);
    let key = question.routing_key.as_bytes();
    let reached = api
        .broker()
        .explain_route(&vhost, exchange, key, &headers)
        .map_err(lookup_error)?;
    let queues = reached.into_iter().map(|reached| RoutedTo {
        queue: reached.queue.to_string(),
        why: reached.route,
    });
    let queues: Vec<RoutedTo> = queues.collect();
    Ok(Json(RouteAnswer {
        routed: !queues.is_empty(),
        queues,
    }))
}

/// The maximum number of channels that one request may match.
const PUBLISHERS_MAX: usize = 100;

async fn diagnose_publisher(
    caller: Caller,
    Path(publisher): Path<String>,
    State(api): State<Api>,
) -> Result<Response> {
    let connections = api.broker().connections();
    let is_seen = |connection: &&ConnectionView| {
        caller.is_monitor() || caller.owns_connections_of(connection.user().as_str())
    };
    let channels = connections
        .iter()
        .filter(is_seen)
        .flat_map(ConnectionView::channels);
    let mut found: Vec<ChannelView> = channels
        .filter(|channel| channel.name().contains(&publisher))
        .take(PUBLISHERS_MAX)
        .collect();
    // An exact match wins over other channels whose names contain it.
    if let Some(exact) = found.iter().position(|channel| channel.name() == publisher) {
        found = vec![found.swap_remove(exact)];
    }
    match found.as_slice() {
        [] => Err(ApiError::ObjectNotFound),
        [channel] => Ok(axum::response::IntoResponse::into_response(Json(
            diagnose_channel(channel, api.broker()),
        ))),
        several => {
            let names: Vec<String> = several.iter().map(ChannelView::name).collect();
            Err(ApiError::bad_request(json!({"several_channels": names})))
        }
    }
}

fn diagnose_channel(channel: &ChannelView, broker: &Broker) -> PublisherWhy {
    let now_ms = now_ms();
    let hold = channel.hold();
    let traffic = channel.traffic();
    let mut reasons: Vec<HoldReason> = hold
        .iter()
        .flat_map(|hold| &hold.held_by)
        .map(|by| {
            let seconds = now_ms.saturating_sub(by.since_ms) / 1000;
            HoldReason {
                kind: "queue".into(),
                queue: Some(by.queue.to_string()),
                text: format!(
                    "blocked for {seconds} s by {} in vhost '{}'",
                    by.cause, by.vhost
                ),
            }
        })
        .collect();
    // An alarm blocks whole connections that publish, so it is not among the channel's own causes.
    if channel.connection().is_blocked() {
        reasons.extend(broker.alarms().alarmed_resources().map(|what| HoldReason {
            kind: "node".into(),
            queue: None,
            text: format!("resource alarm: low on {what}"),
        }));
    }
    if broker.is_cut_off() {
        reasons.push(HoldReason {
            kind: "node".into(),
            queue: None,
            text: "the node is cut off from the cluster majority and may have missed binding \
                 changes; messages routed by bindings are not confirmed"
                .into(),
        });
    }
    if let Some(limit) = channel.connection().rate_limited_by() {
        reasons.push(HoldReason {
            kind: "limit".into(),
            queue: None,
            text: limit.to_string(),
        });
    }
    let text = match &hold {
        Some(hold) => format!(
            "blocked: {} waiting, {} in memory and {} on disk{}{}",
            counted(hold.parked_messages, "message"),
            counted(hold.parked_bytes, "byte"),
            counted(hold.spilled_bytes, "byte"),
            if hold.confirms_withheld {
                "; confirms are withheld"
            } else {
                ""
            },
            if hold.reading_stopped {
                "; reading from its connection is paused"
            } else {
                ""
            },
        ),
        None if reasons.iter().any(|reason| reason.kind == "limit") => {
            "throttled by a publish rate limit; reading from its connection is paused".into()
        }
        None if broker.is_cut_off() => {
            "this node cannot reach the cluster majority; publish through another node".into()
        }
        None if !reasons.is_empty() => "blocked by a resource alarm".into(),
        None => format!(
            "not blocked: {} published, {} confirmed",
            traffic.publish, traffic.confirm
        ),
    };
    PublisherWhy {
        name: channel.name(),
        state: if reasons.is_empty() && hold.is_none() {
            "open"
        } else {
            "held"
        }
        .to_owned(),
        text,
        reasons,
        hold: render::channel_hold(channel),
        unconfirmed: channel.unconfirmed(),
        unroutable: traffic.return_unroutable + traffic.drop_unroutable,
    }
}
