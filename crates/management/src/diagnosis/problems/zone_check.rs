//! Finds the replica groups that would not survive the loss of a zone, and incomplete zone settings.

use std::collections::BTreeSet;

use broker_core::metadata::NodeId;
use management_api::text::counted;
use management_api::{Problem, ProblemObject};

use super::Check;
use crate::cluster::group_views;
use crate::findings::{Condition, Kind, Tracked, ZoneRisks};

/// The maximum number of tags that the problem names, and of characters of each.
const TAGS_NAMED_MAX: usize = 5;
const TAG_CHARS_MAX: usize = 80;

pub(super) fn run(check: &mut Check<'_>) {
    let api = check.api;
    let Some(metadata_group) = api.broker().metadata_group() else {
        return;
    };
    let mut risks = ZoneRisks::default();
    let metadata = api.broker().metadata();
    let zones = metadata.zones();
    for tag in metadata
        .ineffective_placement_tags()
        .into_iter()
        .take(TAGS_NAMED_MAX)
    {
        risks
            .ineffective_tags
            .push(tag.chars().take(TAG_CHARS_MAX).collect());
    }
    drop(metadata);
    if !zones.is_empty() {
        let nodes = Vec::from_iter(api.broker().metadata_members().into_iter().map(NodeId));
        let has_surplus_voters = !zones.surplus_voters(&nodes).is_empty();
        let nodes = BTreeSet::from_iter(nodes);
        let without_zone = nodes.iter().filter(|node| zones.of(**node).is_none());
        risks
            .nodes_without_zone
            .extend(without_zone.map(|node| node.0));
        for view in std::iter::once(metadata_group).chain(group_views::all(api)) {
            let members = BTreeSet::from_iter(view.members.iter().copied().map(NodeId));
            if let Some(mut critical) = zones.critical_zone(&members, &nodes) {
                critical.is_avoidable |= view.group == 0 && has_surplus_voters;
                risks.groups.entry(critical).or_default().push(view.group);
            }
        }
    }
    if risks != ZoneRisks::default() {
        let tracked = Tracked::Node(api.node().to_owned(), Kind::ZoneMajority);
        let since_ms = check.onsets.observe(tracked, check.now_ms);
        check.add(Condition::Zones(Box::new(risks)), since_ms);
    }
}

pub(super) fn problem(risks: &ZoneRisks) -> Problem {
    let (mut causes, mut steps) = (Vec::new(), BTreeSet::new());
    for (critical, groups) in &risks.groups {
        let names = Vec::from_iter(groups.iter().map(|group| match group {
            0 => "the metadata group".to_owned(),
            _ => format!("group {group}"),
        }));
        let (verdict, step) = if critical.is_avoidable {
            (
                "which moving replicas avoids",
                "keep all nodes running while the cluster moves replicas, and use \
                 `sluicectl add_member` and `delete_member` for groups that an operator has changed",
            )
        } else {
            (
                "which is unavoidable with these nodes and group sizes",
                "use odd group sizes and three or more zones, each with fewer than half of the nodes",
            )
        };
        let (zone, names) = (&critical.zone, names.join(", "));
        causes.push(format!(
            "zone '{zone}' has half or more of {names}, {verdict}"
        ));
        steps.insert(step);
    }
    for node in &risks.nodes_without_zone {
        causes.push(format!("node {node} has no zone"));
        steps.insert("give every node its node.zone or the placement tag");
    }
    for tag in &risks.ineffective_tags {
        let tag = tag.escape_debug();
        causes.push(format!("replicas are not spread by the tag '{tag}'"));
        steps.insert("use one placement tag everywhere, and set it in each node's node.tags");
    }
    let count: usize = risks.groups.values().map(Vec::len).sum();
    Problem {
        object: ProblemObject {
            kind: "group".to_owned(),
            // The nodes may see different groups, and their problems must be merged into one.
            name: "0".to_owned(),
            vhost: None,
            link: "#/nodes".to_owned(),
        },
        summary: match count {
            0 => "the cluster may not survive the loss of a zone".to_owned(),
            _ => format!(
                "{} would not survive the loss of a zone",
                counted(count, "replica group")
            ),
        },
        cause: causes.join("; "),
        next: Vec::from_iter(steps).join("; "),
        command: Some("sluicectl cluster nodes".to_owned()),
        count: Some(count as u64),
        ..Problem::default()
    }
}
