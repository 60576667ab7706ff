//! The incidents of all nodes. Each node fetches those of the others, periodically and before it lists them.

use std::time::Duration;

use broker_core::VhostName;
use management_api::text::{counted, duration_ms};
use management_api::{Incident, QueueWhy};

use crate::base::time::{to_wall_ms, wall_ms};
use crate::cluster::peers::{self, Query, queries};
use crate::findings::{IncidentList, is_newer};
use crate::render;
use crate::state::Api;

/// The timeouts that `why` counts are at most this old.
const RECENT_MS: u64 = 3_600_000;

impl Query for queries::Incidents {
    type Reply = Vec<IncidentList>;
    /// The copies stand in for a node that is silent.
    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(1));
}

/// Returns this node's reply to [`queries::Incidents`].
pub(crate) fn local_lists(api: &Api, known: &[(u32, u64)]) -> Vec<IncidentList> {
    let mut lists = api.findings().incident_copies.newer_than(known);
    let (run, version) = api.broker().incidents_version();
    if is_newer((run, version), known) {
        let incidents = own_incidents(api);
        lists.push(IncidentList {
            run,
            version,
            incidents,
        });
    }
    lists
}

/// Returns this node's incidents, oldest first, each with its wall time.
pub(crate) fn own_incidents(api: &Api) -> Vec<(u64, Incident)> {
    let node = api.broker().cluster_node().map(|_| api.node().to_owned());
    let rendered = api.broker().recent_incidents().into_iter().map(|own| {
        let mut shown = render::incident(&own);
        shown.node.clone_from(&node);
        (to_wall_ms(own.at_ms), shown)
    });
    rendered.collect()
}

/// Brings the copies up to date, from the nodes that respond.
pub(crate) async fn refresh(api: &Api) {
    let copies = &api.findings().incident_copies;
    let mut known = copies.versions();
    known.push((api.broker().incidents_version().0, u64::MAX));
    let lists = peers::ask_all(api, queries::Incidents { known })
        .await
        .partial_rows();
    let metadata = api.broker().metadata();
    copies.merge(lists, |own| {
        metadata.vhost(&VhostName::new(&own.vhost)).is_ok()
    });
}

/// Returns the known incidents that `is_wanted` selects, newest first, each with its wall time.
pub(crate) fn select(api: &Api, is_wanted: impl Fn(&Incident) -> bool) -> Vec<(u64, Incident)> {
    let mut all = api.findings().incident_copies.select(&is_wanted);
    all.extend(
        own_incidents(api)
            .into_iter()
            .filter(|(_, own)| is_wanted(own)),
    );
    all.sort_by(|one, other| (one.0, &one.1.node).cmp(&(other.0, &other.1.node)));
    all.reverse();
    all
}

/// Adds the recent consumer timeouts of a queue, under any of its leaders, to its diagnosis.
pub(crate) fn explain_timeouts(api: &Api, vhost: &str, queue: &str, why: &mut QueueWhy) {
    let mut found = select(api, |incident| {
        incident.kind == "delivery-timed-out" && incident.vhost == vhost && incident.queue == queue
    });
    let age_ms = |at_ms: u64| wall_ms().saturating_sub(at_ms);
    found.retain(|(at_ms, _)| age_ms(*at_ms) < RECENT_MS);
    if let Some((last_ms, _)) = found.first() {
        why.figures
            .insert("timeouts_last_hour".to_owned(), found.len().into());
        why.text.push_str(&format!(
            "; it has had {} in the last hour, most recently {} ago",
            counted(found.len(), "consumer timeout"),
            duration_ms(age_ms(*last_ms))
        ));
    }
}
