//! Finds the replica groups that have no majority or no leader, and the queues in them.

use std::sync::Arc;

use broker::admin::GroupView;
use broker_core::metadata::QueueRecord;
use management_api::text::counted;
use management_api::{Problem, ProblemObject};

use super::Check;
use crate::cluster::group_queues::{queue_counts, queues_in_groups};
use crate::cluster::group_views;
use crate::findings::{Condition, Tracked};

/// A group that has a majority is reported once it has been without a leader for this long.
const ELECTION_MS: u64 = 10_000;
/// The maximum number of queues that the problem names.
const NAMED_MAX: usize = 10;

pub(super) fn run(check: &mut Check<'_>) {
    let api = check.api;
    let metadata_group = api.broker().metadata_group();
    // Counting takes a pass over the queues, so it waits until a group is unavailable.
    let mut counts = None;
    let (mut views, mut first_since_ms) = (Vec::new(), u64::MAX);
    for view in metadata_group.into_iter().chain(group_views::all(api)) {
        // A node with an empty log does not know the members yet.
        if view.members.is_empty() || view.unavailable_reason().is_none() {
            continue;
        }
        let group = view.group;
        let since_ms = check.onsets.observe(Tracked::Group(group), check.now_ms);
        if view.has_majority() && check.elapsed_ms(since_ms) < ELECTION_MS {
            continue;
        }
        let counts = counts.get_or_insert_with(|| queue_counts(api));
        if group == 0 || counts.contains_key(&group) {
            first_since_ms = first_since_ms.min(since_ms);
            views.push(view);
        }
    }
    if !views.is_empty() {
        let queues = queues_in_groups(api, |of| views.iter().any(|view| view.group == of.group));
        check.add(Condition::Group { views, queues }, first_since_ms);
    }
}

/// Describes the groups, and those of their queues that the user may see.
pub(super) fn problem(
    views: &[GroupView],
    queues: &[Arc<QueueRecord>],
    sees_queue: &dyn Fn(&QueueRecord) -> bool,
) -> Problem {
    let first = views.first().map_or(0, |view| view.group);
    let subject = match (first, views.len()) {
        (0, 0 | 1) => "the metadata group has".to_owned(),
        (0, all) => format!(
            "the metadata group and {} have",
            counted(all - 1, "replica group")
        ),
        (_, 1) => format!("replica group {first} has"),
        (_, all) => format!("{all} replica groups have"),
    };
    let (lacks, next) = if views.iter().all(GroupView::has_majority) {
        ("leader", "check the logs of the members")
    } else {
        (
            "majority",
            "start the missing nodes, or restore the network between the nodes",
        )
    };
    let mut causes: Vec<String> = views
        .iter()
        .filter_map(GroupView::unavailable_reason)
        .collect();
    causes.sort_unstable();
    causes.dedup();
    let mut count: usize = 0;
    let mut names = Vec::new();
    for record in queues {
        if sees_queue(record) {
            count += 1;
            if count <= NAMED_MAX {
                names.push(format!("'{}' in vhost '{}'", record.name, record.vhost));
            }
        }
    }
    if count > NAMED_MAX {
        names.push(format!("and {} more", count - NAMED_MAX));
    }
    if count > 0 {
        causes.push(format!(
            "this affects {}: {}",
            counted(count, "queue"),
            names.join(", ")
        ));
    }
    Problem {
        object: ProblemObject {
            kind: "group".to_owned(),
            name: first.to_string(),
            vhost: None,
            link: if first == 0 { "#/" } else { "#/queues" }.to_owned(),
        },
        summary: format!("{subject} no {lacks}"),
        cause: causes.join("; "),
        next: next.to_owned(),
        command: Some("sluicectl cluster nodes".to_owned()),
        count: Some(count as u64),
        ..Problem::default()
    }
}
