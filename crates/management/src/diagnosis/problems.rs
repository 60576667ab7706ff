//! The list of current problems, which the API, the metrics and queue listings all read.
//!
//! Each node *checks* itself, the queues that it leads and the publishers that are connected to it,
//! and keeps the result as [`crate::findings`]. A check takes one pass over the queues' counts, and
//! looks closer only at queues that have messages. It runs every five seconds, and on request if
//! the last one is older than a second, so more requests do not cause more checks.
//!
//! [`cluster_list`] merges the problems of all nodes. Queue listings must not wait for other nodes,
//! so [`monitor`] fetches the kinds of their queues' problems in the background.

mod describe;
mod disk_check;
mod drops;
mod group_check;
mod link_checks;
mod merge;
mod node_checks;
mod object_check;
mod queue_changes;
mod queue_checks;
mod replica_check;
mod replica_count;
mod setting_checks;
mod slowness_check;
mod unacked_without_consumer;
mod unroutable;
mod zone_check;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use broker::admin::QueueCursor;
use broker_core::metadata::{QueueId, QueueRecord};
use management_api::Problems;

pub(super) use self::describe::{
    REDRIVE_STEP, capacity_cause, dead_letter_block, dead_letter_step, redrive_command,
};
pub(crate) use self::link_checks::explain_links;
pub(super) use self::queue_checks::{dead_letter_queues, keeps_default_dead_letters};
use crate::base::blocking::run_blocking;
use crate::base::periodic::PassTimer;
use crate::base::time::now_ms;
use crate::cluster::group_views;
use crate::cluster::peers::{self, ProblemFilter, queries};
use crate::error::Result;
use crate::findings::{Backlogs, Condition, Finding, Kind, Onsets, UnroutableHistory};
use crate::state::{Api, WeakApi};

/// The maximum number of problems in a list, and in one node's part of it.
pub(crate) const LISTED_MAX: usize = 500;
/// The maximum number of queue problems that a node sends to its peers for their queue listings.
const SHARED_KINDS_MAX: usize = 10_000;
/// The time between periodic checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A request uses the previous check if it is younger than this.
const CHECK_AGE_MAX: Duration = Duration::from_secs(1);

/// Every check that a node runs. A new problem needs a [`Kind`], a [`Condition`], its texts in
/// `describe`, and a check that is listed here or called by one that is.
const CHECKS: &[fn(&mut Check<'_>)] = &[
    node_checks::run,
    disk_check::run,
    object_check::run,
    group_check::run,
    zone_check::run,
    replica_check::run,
    replica_count::run,
    setting_checks::run,
    slowness_check::run,
    link_checks::run,
    queue_checks::run,
    queue_changes::run,
    drops::run,
    unroutable::run,
];

/// A check in progress.
struct Check<'a> {
    api: &'a Api,
    onsets: &'a mut Onsets,
    backlogs: &'a mut Backlogs,
    unroutable: &'a mut HashMap<u64, UnroutableHistory>,
    cursor: &'a mut QueueCursor,
    now_ms: u64,
    findings: Vec<Finding>,
}

impl Check<'_> {
    fn add(&mut self, condition: Condition, since_ms: u64) {
        self.findings.push(Finding {
            condition,
            since_ms,
        });
    }

    fn elapsed_ms(&self, since_ms: u64) -> u64 {
        self.now_ms.saturating_sub(since_ms)
    }
}

/// Returns this node's findings, the most urgent first. Call it on the blocking pool.
pub(crate) fn local_findings(api: &Api) -> Arc<Vec<Finding>> {
    findings_within(api, CHECK_AGE_MAX)
}

/// Returns the findings of the previous check, or runs a check if that one is too old.
fn findings_within(api: &Api, age_max: Duration) -> Arc<Vec<Finding>> {
    let mut guard = api.findings().state.lock();
    let state = &mut *guard;
    if state.checked_at.is_some_and(|at| at.elapsed() < age_max) {
        return state.findings.clone();
    }
    let mut check = Check {
        api,
        onsets: &mut state.onsets,
        backlogs: &mut state.backlogs,
        unroutable: &mut state.unroutable,
        cursor: &mut state.cursor,
        now_ms: now_ms(),
        findings: Vec::new(),
    };
    for run in CHECKS {
        run(&mut check);
    }
    let mut findings = check.findings;
    findings.sort_by_cached_key(|finding| {
        let condition = &finding.condition;
        let urgency = (!condition.is_critical(), condition.kind());
        (urgency, finding.since_ms, finding.queue_kind())
    });
    let mut kinds: Vec<_> = findings.iter().filter_map(Finding::queue_kind).collect();
    for finding in &findings {
        let unavailable = finding.condition.unavailable_queues().iter();
        kinds.extend(unavailable.map(|record| (record.id, Kind::NoMajority)));
    }
    api.findings().set_local_kinds(kinds);
    state.onsets.end_check();
    state.findings = Arc::new(findings);
    state.checked_at = Some(Instant::now());
    state.findings.clone()
}

/// Returns this node's part of a list. Call it on the blocking pool.
pub(crate) fn local_list(api: &Api, filter: &ProblemFilter) -> Problems {
    let findings = local_findings(api);
    let metadata = api.broker().metadata();
    let is_selected = |finding: &&Finding| filter.matches(&metadata, &finding.condition);
    let selected: Vec<&Finding> = findings.iter().filter(is_selected).collect();
    let sees_queue = |record: &QueueRecord| filter.selects_queue(&metadata, record);
    let audience = describe::Audience {
        node: api.node(),
        is_monitor: filter.caller.is_monitor(),
        sees_queue: &sees_queue,
        now_ms: now_ms(),
    };
    let listed = selected.iter().take(LISTED_MAX);
    let items = listed.map(|finding| audience.problem(finding)).collect();
    Problems {
        total: selected.len() as u64,
        items,
        unreported_nodes: Vec::new(),
    }
}

/// Returns the problems of all nodes that pass the filter, and lists at most `limit` of them.
pub(crate) async fn cluster_list(
    api: &Api,
    filter: ProblemFilter,
    limit: usize,
) -> Result<Problems> {
    let replies = peers::ask_all(
        api,
        queries::Problems {
            filter: filter.clone(),
        },
    )
    .await;
    let unreported_nodes = replies.reachable_silent_names();
    let mut parts: Vec<Problems> = replies.partial().into_iter().flatten().collect();
    let api = api.clone();
    run_blocking(move || {
        parts.push(local_list(&api, &filter));
        Ok(Problems {
            unreported_nodes,
            ..merge::merge(parts, limit)
        })
    })
    .await
}

/// Returns the reply to [`queries::QueueProblems`]. Call it on the blocking pool.
pub(crate) fn local_queue_kinds(api: &Api) -> Vec<(u64, String)> {
    // The periodic check is recent enough, so the peers cause no further ones.
    let findings = findings_within(api, 2 * CHECK_INTERVAL);
    let kinds = findings.iter().filter_map(Finding::queue_kind);
    let kinds = kinds.take(SHARED_KINDS_MAX);
    kinds
        .map(|(id, kind)| (id.0, kind.name().to_owned()))
        .collect()
}

/// Runs the periodic checks until the API state is dropped.
pub(crate) async fn monitor(api: WeakApi) {
    let mut timer = PassTimer::new(CHECK_INTERVAL);
    loop {
        timer.begin_pass().await;
        let Some(api) = api.upgrade() else { return };
        let checked = api.clone();
        let check = tokio::task::spawn_blocking(move || drop(local_findings(&checked)));
        if let Err(error) = check.await {
            tracing::error!(%error, "failed to check for problems");
        }
        timer.end_pass();
        let replies = peers::ask_all(&api, queries::QueueProblems {}).await;
        let rows = replies.partial_rows();
        let kinds = rows.into_iter().filter_map(parse_queue_kind).collect();
        api.findings().set_remote_kinds(kinds);
        super::blocked_workers::refresh(&api).await;
        super::incidents::refresh(&api).await;
        group_views::refresh(&api).await;
        link_checks::refresh_remote_shovels(&api).await;
    }
}

/// Returns `None` for a kind that only a later release knows.
fn parse_queue_kind((queue, kind): (u64, String)) -> Option<(QueueId, Kind)> {
    Some((QueueId(queue), Kind::from_name(&kind)?))
}
