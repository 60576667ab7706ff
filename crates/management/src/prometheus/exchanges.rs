//! Metrics of exchanges: publishes, their outcomes, and the queues that they were routed to.

use std::collections::HashMap;

use broker::observe::ExchangeOutcomes;
use broker_core::{ExchangeName, VhostName};

use super::channels::QueueNames;
use super::exposition::MetricType::{Counter, Gauge};
use super::exposition::{Exposition, Labels};
use super::scope::{Labelled, Scope};
use crate::delayed_counts::delayed_exchanges;
use crate::state::Api;

/// A snapshot of an exchange's counters.
struct ExchangeMetrics {
    vhost: VhostName,
    name: ExchangeName,
    published: u64,
    /// Messages routed to queues, counted once per queue.
    routed: u64,
    returned: u64,
    dropped: u64,
    reach: ExchangeOutcomes,
}

impl Labelled for ExchangeMetrics {
    fn with_labels(&self, use_them: impl FnOnce(Labels<'_>)) {
        use_them(&[
            ("vhost", self.vhost.as_str()),
            ("exchange", self.name.as_str()),
        ]);
    }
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
    let mut reach = match scope.is_aggregated() {
        true => HashMap::new(),
        false => api.broker().exchange_outcomes(),
    };
    let counted = names.into_iter().filter_map(|(vhost, name)| {
        let (published, routed) = api.broker().exchange_traffic(&vhost, name.as_str())?;
        let unroutable = api.broker().exchange_unroutable(&vhost, name.as_str());
        let (returned, dropped) = unroutable.unwrap_or_default();
        let reach = reach.remove(&(vhost.clone(), name.as_str().into()));
        Some(ExchangeMetrics {
            vhost,
            name,
            published,
            routed,
            returned,
            dropped,
            reach: reach.unwrap_or_default(),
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
    let name = "exchange_messages_published_total";
    let help = "Messages published to the exchange.";
    let (past, _) = api.broker().traffic_of_deleted_exchanges();
    scope.write_counter(out, name, help, exchanges, past, |x| x.published);
    let confirmed = ("exchange_messages_confirmed_total", "Messages confirmed.");
    let returned = (
        "exchange_messages_unroutable_returned_total",
        "Unroutable mandatory messages returned to publishers.",
    );
    let dropped = (
        "exchange_messages_unroutable_dropped_total",
        "Unroutable messages dropped.",
    );
    if !scope.is_aggregated() {
        let mut write = |(name, help), of: fn(&ExchangeMetrics) -> u64| {
            scope.write(out, Counter, name, help, exchanges, of);
        };
        write(confirmed, |x| x.reach.confirmed);
        write(returned, |x| x.returned);
        write(dropped, |x| x.dropped);
        return;
    }
    // The node's totals include deleted exchanges.
    let (_, traffic) = api.broker().traffic();
    let mut add = |(name, help), count: u64| {
        out.add(
            Counter,
            &format!("{}{name}", scope.prefix()),
            help,
            &[],
            count,
        );
    };
    add(confirmed, traffic.confirm);
    add(returned, traffic.return_unroutable);
    add(dropped, traffic.drop_unroutable);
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
        for (queue, count) in &exchange.reach.to_queues {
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
