//! Routes for diagnostics: what limits a queue, its effective settings and their sources, where a
//! message would be routed, and what blocks a publisher.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use broker::Broker;
use broker::observe::{ChannelView, ConnectionView, QueueFlow};
use broker_core::VhostName;
use broker_core::metadata::QueueRecord;
use broker_core::settings::Origin;
use broker_core::storable;
use management_api::text::counted;
use management_api::{
    Consumer, ConsumerLoad, HoldReason, PublisherWhy, QueueSetting, QueueSettings, QueueWhy,
    RouteAnswer, RouteQuestion, RoutedTo,
};
use serde_json::{Value, json};

use super::queues::find;
use super::{Paths, consumers};
use crate::access::Caller;
use crate::blocking::apart;
use crate::body::{Body, to_term};
use crate::bottleneck::Figures;
use crate::error::{ApiError, Result};
use crate::internal_client::missing;
use crate::list::ListQuery;
use crate::methods::{get, post};
use crate::path_params::Path;
use crate::paths::exchange_name;
use crate::peers::{self, Question, Which};
use crate::render;
use crate::state::Api;
use crate::statistics::{ACKED, DELIVERED, PUBLISHED, TAKEN};
use crate::time::now_ms;

pub(super) fn paths() -> Paths {
    Paths::new()
        .route(
            "/queues/{vhost}/{queue}/why",
            get(why).returns::<QueueWhy>(),
        )
        .route(
            "/queues/{vhost}/{queue}/settings",
            get(settings).returns::<QueueSettings>(),
        )
        .route(
            "/exchanges/{vhost}/{exchange}/route",
            post(route)
                .accepts::<RouteQuestion>()
                .returns::<RouteAnswer>(),
        )
        .route(
            "/publishers/{publisher}/why",
            get(publisher_why).returns::<PublisherWhy>(),
        )
}

async fn why(
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<Json<QueueWhy>> {
    let vhost = VhostName::new(vhost);
    let record = find(&api, &caller, &vhost, &queue)?;
    if let Some(node) = api.broker().decided_at(record.id) {
        let (vhost, queue) = (vhost.to_string(), queue);
        let question = Question::Why { vhost, queue };
        let told = peers::ask_number(&api, node, question, &ListQuery::default()).await;
        let told = told.into_iter().next().map(serde_json::from_value);
        if let Some(Ok(shown)) = told {
            return Ok(Json(shown));
        }
        // The leader is unreachable or runs an earlier release. Fall back to what this node knows.
    }
    why_here(api, record).await.map(Json)
}

/// Diagnoses a queue for a peer that received the HTTP request.
pub(crate) async fn own_why(api: Api, vhost: &str, queue: &str) -> Vec<Value> {
    let vhost = VhostName::new(vhost);
    let record = {
        let metadata = api.broker().metadata();
        let vhost = metadata.vhost(&vhost);
        vhost.ok().and_then(|vhost| vhost.queue(queue).cloned())
    };
    let Some(record) = record else {
        return Vec::new();
    };
    let shown = why_here(api, record).await;
    shown.iter().map(render::json).collect()
}

async fn why_here(api: Api, record: Arc<QueueRecord>) -> Result<QueueWhy> {
    let clients: HashMap<u64, Consumer> = consumers::numbered(&api, Which::of_queue(&record))
        .await?
        .into_iter()
        .collect();
    // The diagnosis scans the unacked messages, so it runs on the blocking pool.
    let group = api.broker().group_of(record.id);
    let down = api
        .broker()
        .is_down(&record)
        .then(|| api.node_name(record.home.0));
    let mut shown = apart(move || {
        let flow = api.broker().queue_flow(record.id);
        let figures = look(&api, &record, flow.as_ref(), &clients);
        let mut shown = shown(figures, flow.as_ref().and_then(render::queue_flow));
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
        if let Some((why, _)) = view.and_then(|view| view.dead_letters_held) {
            shown
                .text
                .push_str(&format!("; its dead letters cannot be delivered: {why}"));
        }
        Ok(shown)
    })
    .await?;
    if let Some(why) = group.and_then(|group| group.why()) {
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
    Ok(shown)
}

fn look(
    api: &Api,
    record: &Arc<QueueRecord>,
    flow: Option<&QueueFlow>,
    clients: &HashMap<u64, Consumer>,
) -> Figures {
    let broker = api.broker();
    let counts = broker.queue_counts(record.id).unwrap_or_default();
    let now_ms = now_ms();
    let ages = broker.unacked_ages(record.id);
    let age_of = |consumer: u64| {
        let age = ages.iter().find(|age| age.consumer == Some(consumer));
        age.map(|age| now_ms.saturating_sub(age.since_ms))
    };
    let consumers = broker.consumers_of(std::slice::from_ref(record));
    let consumers = consumers.into_iter().map(|sight| {
        let client = clients.get(&sight.id);
        let standing = sight.standing.as_ref();
        let held_by = standing.and_then(|own| own.held_by.as_ref());
        ConsumerLoad {
            oldest_unacked_ms: age_of(sight.id),
            consumer_tag: client.map(|client| client.consumer_tag.clone()),
            channel: client.map(|client| client.channel_details.name.clone()),
            prefetch: client.map_or(0, |client| client.prefetch_count),
            unacked: standing.map_or(0, |own| u64::from(own.unacked)),
            held_by: held_by.map(|limit| limit.to_string()),
        }
    });
    let mut consumers: Vec<ConsumerLoad> = consumers.collect();
    consumers.sort_by_key(|consumer| std::cmp::Reverse(consumer.oldest_unacked_ms));
    let ends = broker.queue_ends(record.id);
    let held_publishers = flow.map_or(0, |flow| flow.held_channels.len());
    let statistics = api.statistics().lock();
    let series = statistics.queue(record.id);
    let rate = |counter| series.map_or(0.0, |series| series.rate(counter));
    let since_ms = ends.and_then(|ends| statistics.ages().since_ms(record.id, ends.oldest));
    Figures {
        ready: counts.ready,
        unacked: counts.unacked,
        held_publishers,
        over_memory_share: flow.is_some_and(|flow| flow.over_memory_share),
        short_of: flow
            .filter(|flow| flow.overfull_since_ms.is_none())
            .and_then(|_| broker.alarms().short_of().next()),
        parked: flow.map_or(0, |flow| flow.parked_messages),
        published_per_s: rate(PUBLISHED),
        delivered_per_s: DELIVERED
            .iter()
            .chain(&TAKEN)
            .map(|counter| rate(*counter))
            .sum(),
        acked_per_s: rate(ACKED),
        consumers,
        oldest_ready_ms: since_ms.map(|since_ms| now_ms.saturating_sub(since_ms)),
    }
}

fn shown(figures: Figures, flow: Option<management_api::QueueFlow>) -> QueueWhy {
    let verdict = figures.verdict();
    let mut shown: BTreeMap<String, Value> = [
        ("ready", json!(figures.ready)),
        ("unacked", json!(figures.unacked)),
        ("consumers", json!(figures.consumers.len())),
        ("held_publishers", json!(figures.held_publishers)),
        ("parked", json!(figures.parked)),
        ("published_per_s", json!(figures.published_per_s)),
        ("delivered_per_s", json!(figures.delivered_per_s)),
        ("acked_per_s", json!(figures.acked_per_s)),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    if let Some(ms) = figures.oldest_ready_ms {
        shown.insert("oldest_message_ms".into(), json!(ms));
    }
    QueueWhy {
        verdict: verdict.name.to_owned(),
        text: verdict.text,
        next: verdict.next,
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
        value: render::term(&source.value),
        origin: match &source.origin {
            Origin::Argument => "argument".to_owned(),
            Origin::Default => "default".to_owned(),
            Origin::VhostDefault => "vhost default".to_owned(),
            Origin::Policy(name) => format!("policy {name}"),
            Origin::OperatorPolicy(name) => format!("operator policy {name}"),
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
    caller.enter(&api.broker().metadata(), &vhost)?;
    let question: RouteQuestion = serde_json::from_value(body.0.into())
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let headers = storable::table_of(&to_term(&question.headers.into())?, "the header table")?;
    let exchange = exchange_name(&exchange);
    let key = question.routing_key.as_bytes();
    let reached = api
        .broker()
        .route_of(&vhost, exchange, key, &headers)
        .map_err(missing)?;
    let queues = reached.into_iter().map(|reached| RoutedTo {
        queue: reached.queue.to_string(),
        why: reached.why,
    });
    let queues: Vec<RoutedTo> = queues.collect();
    Ok(Json(RouteAnswer {
        routed: !queues.is_empty(),
        queues,
    }))
}

/// The maximum number of channels that one request may match.
const PUBLISHERS_MAX: usize = 100;

async fn publisher_why(
    caller: Caller,
    Path(publisher): Path<String>,
    State(api): State<Api>,
) -> Result<Response> {
    let connections = api.broker().connections();
    let is_seen =
        |connection: &&ConnectionView| caller.is_monitor() || *connection.user() == caller.user;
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
            of_publisher(channel, api.broker()),
        ))),
        several => {
            let names: Vec<String> = several.iter().map(ChannelView::name).collect();
            Err(ApiError::bad_request(json!({"several_channels": names})))
        }
    }
}

fn of_publisher(channel: &ChannelView, broker: &Broker) -> PublisherWhy {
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
        reasons.extend(broker.alarms().short_of().map(|what| HoldReason {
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
    if let Some(limit) = channel.connection().paced_by() {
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
