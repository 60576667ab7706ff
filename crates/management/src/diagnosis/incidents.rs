//! The incidents of all nodes. Each node fetches those of the others, periodically and before it lists them.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_core::VhostName;
use management_api::risk_checks::queue_command;
use management_api::text::{counted, duration_ms};
use management_api::{Incident, QueueWhy, Risk};

use crate::access::Caller;
use crate::base::time::{to_wall_ms, wall_ms};
use crate::cluster::peers::{self, Query, queries};
use crate::findings::{IncidentList, is_newer};
use crate::render;
use crate::state::Api;

/// The timeouts that `why` and `doctor` count are at most this old.
const RECENT_MS: u64 = 3_600_000;
/// The most queues whose timeouts `doctor` lists.
const TIMEOUT_RISKS_MAX: usize = 20;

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

/// The recent consumer timeouts of one queue, under any of its leaders.
struct Timeouts {
    count: usize,
    latest_age_ms: u64,
}

impl Timeouts {
    fn describe(&self) -> String {
        format!(
            "has had {} in the last hour, most recently {} ago",
            counted(self.count, "consumer timeout"),
            duration_ms(self.latest_age_ms)
        )
    }
}

/// Returns the timeouts of each queue that has any, by its vhost and name.
fn recent_timeouts(api: &Api) -> BTreeMap<(String, String), Timeouts> {
    let mut by_queue = BTreeMap::new();
    for (at_ms, incident) in select(api, |incident| incident.kind == "delivery-timed-out") {
        let age_ms = wall_ms().saturating_sub(at_ms);
        if age_ms >= RECENT_MS {
            break;
        }
        let first = Timeouts {
            count: 0,
            latest_age_ms: age_ms,
        };
        let key = (incident.vhost, incident.queue);
        by_queue.entry(key).or_insert(first).count += 1;
    }
    by_queue
}

/// Adds the recent consumer timeouts of a queue to its diagnosis.
pub(crate) fn explain_timeouts(api: &Api, vhost: &str, queue: &str, why: &mut QueueWhy) {
    if let Some(timeouts) = recent_timeouts(api).get(&(vhost.to_owned(), queue.to_owned())) {
        why.figures
            .insert("timeouts_last_hour".to_owned(), timeouts.count.into());
        why.text.push_str(&format!("; it {}", timeouts.describe()));
    }
}

/// Returns a risk for each of the caller's queues that has had consumer timeouts, the latest first.
pub(super) fn timeout_risks(api: &Api, caller: &Caller) -> Vec<Risk> {
    let mut found = Vec::from_iter(recent_timeouts(api));
    let metadata = api.broker().metadata();
    found.retain(|((vhost, queue), _)| {
        let vhost = VhostName::new(vhost);
        let stored = metadata.vhost(&vhost);
        stored.is_ok_and(|stored| stored.queue(queue.as_str()).is_some())
            && caller.can_see_vhost(&metadata, &vhost)
    });
    found.sort_by_key(|(_, timeouts)| timeouts.latest_age_ms);
    let listed = found.into_iter().take(TIMEOUT_RISKS_MAX);
    let risks = listed.map(|((vhost, queue), timeouts)| Risk {
        grade: Risk::SOON.to_owned(),
        risk: format!("queue '{queue}' in vhost '{vhost}' {}", timeouts.describe()),
        next: format!(
            "fix the consumer, or raise consumer-timeout; see {}",
            queue_command("sluicectl queue why", &queue, &vhost)
        ),
        problem: None,
    });
    risks.collect()
}
