//! Metrics of the shovels and federation links that are assigned to this node.

use std::collections::BTreeMap;

use bridge::{LinkKind, LinkState, LinkStatus};

use super::exposition::Exposition;
use super::exposition::MetricType::Gauge;
use super::scope::Scope;
use super::table::{Metric, counter, gauge};
use crate::cluster::links;
use crate::state::Api;

#[rustfmt::skip]
const LINKS: &[Metric<LinkStatus>] = &[
    gauge("sluicemq_link_running", |link| u64::from(link.state == LinkState::Running),
        "Links that are connected to both ends."),
    gauge("sluicemq_link_down", |link| u64::from(link.error.is_some()),
        "Links that have failed, cannot run or are held up by their destination."),
    gauge("sluicemq_link_pending_messages", |link| link.counts.pending,
        "Messages that links have received and that wait to be published."),
    counter("sluicemq_link_forwarded_total", |link| link.counts.forwarded,
        "Messages that the destinations of links have confirmed."),
    counter("sluicemq_link_refused_total", |link| link.counts.refused,
        "Publishes that the destinations of links have refused or returned."),
    counter("sluicemq_link_dropped_total", |link| link.counts.dropped,
        "Messages that shovels from exchanges have dropped because nobody subscribes to them."),
    counter("sluicemq_link_failures_total", |link| link.counts.failures,
        "Attempts of links that have ended with an error."),
];

/// The counters are never summed, because the sum would fall whenever a link is deleted or moves.
pub(super) fn write(api: &Api, scope: &Scope, out: &mut Exposition) {
    let mut all = links::local_statuses(api);
    all.retain(|link| scope.has_vhost(&link.id.vhost));
    let mut by_status: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for link in &all {
        *by_status.entry(family_and_status(link)).or_default() += 1;
        // There can be a federation link for every queue.
        if link.id.kind == LinkKind::Federation && scope.is_aggregated() {
            continue;
        }
        let kind = link.id.kind.to_string();
        let labels = [
            ("kind", kind.as_str()),
            ("vhost", link.id.vhost.as_str()),
            ("name", link.id.name.as_str()),
        ];
        out.add_table("", LINKS, &labels, link);
    }
    for ((family, status), count) in by_status {
        let help = "Links on this node, by status.";
        out.add(Gauge, family, help, &[("status", status)], count);
    }
}

// rabbitmq: the metrics of rabbitmq_shovel_prometheus and rabbitmq_federation_prometheus
fn family_and_status(link: &LinkStatus) -> (&'static str, &'static str) {
    let is_static = link
        .details
        .get("type")
        .is_some_and(|kind| kind == "static");
    let (family, down) = match link.id.kind {
        LinkKind::Shovel if is_static => ("rabbitmq_shovel_static", "terminated"),
        LinkKind::Shovel => ("rabbitmq_shovel_dynamic", "terminated"),
        LinkKind::Federation => ("rabbitmq_federation_links", "error"),
    };
    let status = match link.state {
        LinkState::Starting => "starting",
        LinkState::Running => "running",
        LinkState::Down | LinkState::Paused => down,
    };
    (family, status)
}
