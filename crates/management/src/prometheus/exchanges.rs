//! Metrics of exchanges: publishes, their outcomes, and the queues that they were routed to.

use std::collections::HashMap;

use broker::admin::ExchangeOutcomes;
use broker_core::{ExchangeName, VhostName};

use super::channels::QueueNames;
use super::exposition::Exposition;
use super::exposition::MetricType::{Counter, Gauge};
use super::scope::Scope;
use super::table::{Metric, counter};
use crate::cluster::delayed_counts::delayed_exchanges;
use crate::state::Api;

#[rustfmt::skip]
const PUBLISHES: &[Metric<PublishCounts>] = &[
    counter("exchange_messages_published_total", |x| x.published,
        "Messages published to the exchange."),
    counter("exchange_messages_confirmed_total", |x| x.confirmed, "Messages confirmed."),
    counter("exchange_messages_unroutable_returned_total", |x| x.returned,
        "Unroutable mandatory messages returned to publishers."),
    counter("exchange_messages_unroutable_dropped_total", |x| x.dropped,
        "Unroutable messages dropped."),
];

/// The publishes to one exchange or to all, and their outcomes.
struct PublishCounts {
    published: u64,
    confirmed: u64,
    returned: u64,
    dropped: u64,
}

/// A snapshot of an exchange's counters.
struct ExchangeMetrics {
    vhost: VhostName,
    name: ExchangeName,
    counts: PublishCounts,
    /// Messages routed to queues, counted once per queue.
    routed: u64,
    outcomes: ExchangeOutcomes,
}

fn exchanges(api: &Api, scope: &Scope) -> Vec<ExchangeMetrics> {
    let names: Vec<(VhostName, ExchangeName)> = {
        let metadata = api.broker().metadata();
        let vhosts = metadata
            .vhosts()
            .filter(|vhost| scope.has_vhost(vhost.name()));
        let of_vhost = vhosts.flat_map(|vhost| {
            let names = vhost
                .exchanges()
                .map(|exchange| exchange.record().name.clone());
            names.map(|name| (vhost.name().clone(), name))
        });
        of_vhost.collect()
    };
    // Aggregated metrics need only the exchanges' own totals, not the breakdown by queue.
    let mut outcomes = if scope.is_aggregated() {
        HashMap::new()
    } else {
        api.broker().exchange_outcomes()
    };
    let counted = names.into_iter().filter_map(|(vhost, name)| {
        let (published, routed) = api.broker().exchange_traffic(&vhost, name.as_str())?;
        let unroutable = api.broker().exchange_unroutable(&vhost, name.as_str());
        let (returned, dropped) = unroutable.unwrap_or_default();
        let outcomes = outcomes.remove(&(vhost.clone(), name.as_str().into()));
        let outcomes = outcomes.unwrap_or_default();
        let counts = PublishCounts {
            published,
            confirmed: outcomes.confirmed,
            returned,
            dropped,
        };
        Some(ExchangeMetrics {
            vhost,
            name,
            counts,
            routed,
            outcomes,
        })
    });
    counted.collect()
}

pub(super) fn write_all(api: &Api, scope: &Scope, out: &mut Exposition) {
    let exchanges = exchanges(api, scope);
    add_publish_counters(api, &exchanges, scope, out);
    add_routed_traffic(api, &exchanges, scope, out);
    add_delayed_messages(api, scope, out);
}

pub(super) fn write_publishes(api: &Api, scope: &Scope, out: &mut Exposition) {
    add_publish_counters(api, &exchanges(api, scope), scope, out);
    add_delayed_messages(api, scope, out);
}

pub(super) fn write_routed_traffic(api: &Api, scope: &Scope, out: &mut Exposition) {
    add_routed_traffic(api, &exchanges(api, scope), scope, out);
}

/// Each node reports the stores that it leads, so that a sum over the nodes counts a message once.
fn add_delayed_messages(api: &Api, scope: &Scope, out: &mut Exposition) {
    let name = "sluicemq_exchange_messages_delayed";
    let help = "Messages that a delayed exchange holds until their delay is over.";
    let broker = api.broker();
    let mut sum: u64 = 0;
    for exchange in delayed_exchanges(api) {
        let is_led = exchange
            .delay_store
            .is_some_and(|store| broker.leads_queue(store));
        if !is_led || !scope.has_vhost(&exchange.vhost) {
            continue;
        }
        let Some(messages) = broker.delayed_messages(&exchange) else {
            continue;
        };
        sum += messages;
        if !scope.is_aggregated() {
            let labels = [
                ("vhost", exchange.vhost.as_str()),
                ("exchange", exchange.name.as_str()),
            ];
            out.add(Gauge, name, help, &labels, messages);
        }
    }
    if scope.is_aggregated() {
        out.add(Gauge, name, help, &[], sum);
    }
}

fn add_publish_counters(
    api: &Api,
    exchanges: &[ExchangeMetrics],
    scope: &Scope,
    out: &mut Exposition,
) {
    if !scope.is_aggregated() {
        for exchange in exchanges {
            let labels = [
                ("vhost", exchange.vhost.as_str()),
                ("exchange", exchange.name.as_str()),
            ];
            out.add_table(scope.prefix(), PUBLISHES, &labels, &exchange.counts);
        }
        return;
    }
    // The totals include deleted exchanges.
    let (past, _) = api.broker().traffic_of_deleted_exchanges();
    let traffic = scope.traffic(api.broker());
    let published: u64 = exchanges.iter().map(|one| one.counts.published).sum();
    let totals = PublishCounts {
        published: past + published,
        confirmed: traffic.confirm,
        returned: traffic.return_unroutable,
        dropped: traffic.drop_unroutable,
    };
    out.add_table(scope.prefix(), PUBLISHES, &[], &totals);
}

fn add_routed_traffic(
    api: &Api,
    exchanges: &[ExchangeMetrics],
    scope: &Scope,
    out: &mut Exposition,
) {
    let name = format!("{}queue_exchange_messages_published_total", scope.prefix());
    let help = "Messages routed from exchanges to queues, counted once per queue.";
    if scope.is_aggregated() {
        let (_, past) = api.broker().traffic_of_deleted_exchanges();
        let routed: u64 = exchanges.iter().map(|exchange| exchange.routed).sum();
        out.add(Counter, &name, help, &[], past + routed);
        return;
    }
    let names = QueueNames::in_scope(api, scope);
    for exchange in exchanges {
        for (queue, count) in &exchange.outcomes.to_queues {
            if let Some(queue) = names.get(*queue) {
                let labels = [
                    ("vhost", exchange.vhost.as_str()),
                    ("exchange", exchange.name.as_str()),
                    ("queue", queue),
                ];
                out.add(Counter, &name, help, &labels, *count);
            }
        }
    }
}
