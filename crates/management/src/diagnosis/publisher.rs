//! Finds a publisher on any node, and explains what blocks or refuses it.
//!
//! Each node diagnoses its own channels that match the name. Field and variant names of
//! [`Matches`] are part of the format between nodes.

use std::cmp::Reverse;

use broker::admin::{ChannelView, ConnectionView};
use broker_core::flow::HoldState;
use management_api::text::counted;
use management_api::{HoldReason, PublisherWhy};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::alarms::blocking_alarms;
use super::problems::dead_letter_block;
use crate::access::{Caller, ClientFilter};
use crate::base::blocking::run_blocking;
use crate::base::time::now_ms;
use crate::cluster::peers::{self, Query, queries};
use crate::error::{ApiError, Result};
use crate::render;
use crate::state::Api;

/// The maximum number of channels that one node diagnoses, and that an error lists.
const PUBLISHERS_MAX: usize = 100;

/// How a name matches a channel. Only the most exact matches count.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Exactness {
    /// It is a part of the channel's name.
    Part,
    /// It is the name of the connection, or the `connection_name` that the client has set.
    Connection,
    Channel,
}

/// How much a channel is affected. The most affected one answers for a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Impact {
    NotPublishing,
    Publishing,
    Blocked,
    Refused,
}

/// The channels of one node that match a name most exactly.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Matches {
    /// `None` if nothing matches.
    exactness: Option<Exactness>,
    /// The number of channels, and of those that are blocked or refused.
    channels: usize,
    affected: usize,
    connections: usize,
    /// At most [`PUBLISHERS_MAX`], the most affected first.
    diagnoses: Vec<(Impact, PublisherWhy)>,
}

impl Query for queries::Publishers {
    type Reply = [Matches; 1];
}

/// Diagnoses the publisher with this name. For a connection or a `connection_name`, that is its
/// most affected channel.
///
/// # Errors
/// Nothing matches, or the name is only a part of the names of several connections.
pub(crate) async fn diagnose(api: &Api, caller: &Caller, name: String) -> Result<PublisherWhy> {
    let clients = caller.visible_clients();
    let question = queries::Publishers {
        name: name.clone(),
        clients: clients.clone(),
    };
    let replies = peers::ask_all(api, question).await;
    let unreported = replies.reachable_silent_names();
    let mut parts: Vec<Matches> = replies.partial().into_iter().flatten().collect();
    let own = api.clone();
    let local = run_blocking(move || Ok(local_matches(&own, &name, &clients)));
    parts.push(local.await?);
    choose(parts, &unreported)
}

/// Returns what holds the channels of the connections with this client name, on one node or on all.
pub(super) async fn hold_reasons(api: &Api, client: &str, node: Option<&str>) -> Vec<HoldReason> {
    let question = queries::Publishers {
        name: client.to_owned(),
        clients: ClientFilter::default(),
    };
    let mut others = api.broker().cluster_nodes().into_iter();
    let mut parts = match others.find(|it| Some(&*it.name) == node && it.name != api.node()) {
        Some(other) => Vec::from_iter(peers::ask(api, other.node, question).await),
        None if node.is_some() => Vec::new(),
        None => peers::ask_all(api, question).await.partial(),
    };
    let (api, client) = (api.clone(), client.to_owned());
    parts.extend(
        run_blocking(move || Ok([local_matches(&api, &client, &ClientFilter::default())])).await,
    );
    let parts = parts.into_iter().flatten();
    let exact = parts.filter(|part| part.exactness == Some(Exactness::Connection));
    let diagnoses = exact.flat_map(|part| part.diagnoses);
    diagnoses.flat_map(|(_, why)| why.reasons).collect()
}

/// Combines the matches of all nodes into one answer.
fn choose(parts: Vec<Matches>, unreported: &[String]) -> Result<PublisherWhy> {
    let exactness = parts.iter().filter_map(|part| part.exactness).max();
    let mut all = Matches::default();
    for part in parts.into_iter().filter(|part| part.exactness == exactness) {
        all.channels += part.channels;
        all.affected += part.affected;
        all.connections += part.connections;
        all.diagnoses.extend(part.diagnoses);
    }
    all.diagnoses
        .sort_by_cached_key(|(impact, why)| (Reverse(*impact), why.name.clone()));
    let mut diagnoses = all.diagnoses.into_iter().map(|(_, why)| why);
    if exactness == Some(Exactness::Part) && all.connections > 1 {
        let names: Vec<String> = diagnoses.take(PUBLISHERS_MAX).map(|why| why.name).collect();
        return Err(ApiError::bad_request(json!({"several_channels": names})));
    }
    let Some(mut why) = diagnoses.next() else {
        if unreported.is_empty() {
            return Err(ApiError::ObjectNotFound);
        }
        return Err(ApiError::NotFound(format!(
            "no such publisher on the nodes that answered; ask {} directly",
            unreported.join(" or ")
        )));
    };
    if all.channels > 1 {
        why.text.push_str(&format!(
            "; blocked or refused: {} of the {} channels that match",
            all.affected, all.channels
        ));
    }
    Ok(why)
}

/// Returns this node's matches among the selected connections. Call it on the blocking pool.
pub(crate) fn local_matches(api: &Api, name: &str, clients: &ClientFilter) -> Matches {
    let mut connections = api.broker().connections();
    connections.retain(|connection| clients.matches(connection));
    let mut found = Vec::new();
    for connection in connections {
        if let Some((exactness, channels)) = matching_channels(&connection, name) {
            found.push((exactness, connection, channels));
        }
    }
    let exactness = found.iter().map(|(exactness, ..)| *exactness).max();
    found.retain(|(own, ..)| Some(*own) == exactness);
    let mut ranked: Vec<(Impact, ChannelView)> = Vec::new();
    for (_, _, channels) in &found {
        ranked.extend(
            channels
                .iter()
                .map(|channel| (impact(channel), channel.clone())),
        );
    }
    ranked.sort_by_cached_key(|(impact, channel)| (Reverse(*impact), channel.name()));
    let listed = ranked.iter().take(PUBLISHERS_MAX);
    let mut diagnoses: Vec<(Impact, PublisherWhy)> = listed
        .map(|(impact, channel)| (*impact, diagnose_channel(api, channel)))
        .collect();
    if let Some((_, connection, _)) = found.first().filter(|_| ranked.is_empty()) {
        diagnoses.push((Impact::NotPublishing, without_channels(connection)));
    }
    let affected = ranked
        .iter()
        .filter(|(impact, _)| *impact >= Impact::Blocked)
        .count();
    Matches {
        exactness,
        channels: ranked.len(),
        affected,
        connections: found.len(),
        diagnoses,
    }
}

fn matching_channels(
    connection: &ConnectionView,
    name: &str,
) -> Option<(Exactness, Vec<ChannelView>)> {
    let mut channels = connection.channels();
    if let Some(exact) = channels.iter().position(|channel| channel.name() == name) {
        return Some((Exactness::Channel, vec![channels.swap_remove(exact)]));
    }
    if connection.name() == name || connection.client_name() == name {
        return Some((Exactness::Connection, channels));
    }
    channels.retain(|channel| channel.name().contains(name));
    (!channels.is_empty()).then_some((Exactness::Part, channels))
}

fn impact(channel: &ChannelView) -> Impact {
    let connection = channel.connection();
    match channel.hold() {
        Some(hold) if hold.stage == HoldState::Rejecting => Impact::Refused,
        Some(_) => Impact::Blocked,
        None if channel.traffic().publish == 0 => Impact::NotPublishing,
        None if connection.is_reading_stopped() || connection.rate_limited_by().is_some() => {
            Impact::Blocked
        }
        None => Impact::Publishing,
    }
}

fn without_channels(connection: &ConnectionView) -> PublisherWhy {
    PublisherWhy {
        name: connection.name(),
        state: "open".to_owned(),
        text: "not blocked: the connection has no channels".to_owned(),
        reasons: Vec::new(),
        hold: None,
        unconfirmed: 0,
        unroutable: 0,
    }
}

fn diagnose_channel(api: &Api, channel: &ChannelView) -> PublisherWhy {
    let broker = api.broker();
    let now_ms = now_ms();
    let hold = channel.hold();
    let traffic = channel.traffic();
    let mut reasons: Vec<HoldReason> = hold
        .iter()
        .flat_map(|hold| &hold.held_by)
        .map(|by| {
            let seconds = now_ms.saturating_sub(by.since_ms) / 1000;
            let mut text = format!(
                "blocked for {seconds} s by {} in vhost '{}'",
                by.cause, by.vhost
            );
            if let Some(messages) = by.refused_messages {
                text.push_str(&format!(
                    ", which has refused {}",
                    counted(messages, "message")
                ));
            }
            let metadata = broker.metadata();
            let vhost = metadata.vhost(&by.vhost).ok();
            let id = vhost.and_then(|vhost| Some(vhost.queue(by.queue.as_str())?.id));
            drop(metadata);
            let block = id.and_then(|id| broker.queue_flow(id)?.dead_letter_block);
            if let Some((cause, step)) = block.map(dead_letter_block) {
                text.push_str(&format!("; {cause}: {step}"));
            }
            HoldReason {
                kind: "queue".into(),
                queue: Some(by.queue.to_string()),
                text,
            }
        })
        .collect();
    // An alarm blocks whole connections that publish, so it is not among the channel's own causes.
    if channel.connection().is_blocked() {
        reasons.extend(blocking_alarms(api).into_iter().map(|alarm| HoldReason {
            kind: "node".into(),
            queue: None,
            text: format!("resource alarm: {alarm}"),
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
        Some(hold) if hold.stage == HoldState::Rejecting => {
            let refused: u64 = hold
                .held_by
                .iter()
                .filter_map(|by| by.refused_messages)
                .sum();
            let outcome = if channel.is_confirming() {
                "until the queue has capacity, new messages for it are nacked"
            } else if channel.is_transactional() {
                "a commit that waits too long closes the channel"
            } else {
                "the channel has no confirms, so it is closed; not counted here are its messages \
                 that waited too long, which go to sluicemq.dead-letters if that can keep them"
            };
            format!(
                "refused: {} so far, and {} still waiting; {outcome}",
                counted(refused, "message"),
                counted(hold.parked_messages, "message"),
            )
        }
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
