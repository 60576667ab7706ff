//! Compares what each node has announced with what the other nodes know of it.

use std::collections::BTreeMap;

use super::{Unmet, not_live};
use crate::cluster::Cluster;
use crate::history::Check;

/// What one node knows, by the announcing node and the name.
type AnnouncedValues = BTreeMap<(u64, &'static str), String>;

/// Succeeds if every node's view of each peer equals that peer's own.
pub(super) fn compare_announcements(cluster: &Cluster) -> Result<(), Unmet> {
    let views = cluster
        .query(|broker, _| broker.announced_values())
        .map_err(not_live)?;
    compare(&Vec::from_iter(cluster.numbers().into_iter().zip(&views)))
}

fn compare(nodes: &[(u64, &AnnouncedValues)]) -> Result<(), Unmet> {
    for (node, own_view) in nodes {
        for (key, own) in own_view.iter().filter(|(key, _)| key.0 == *node) {
            let mut seen = nodes.iter().map(|(other, view)| (other, view.get(key)));
            if let Some((other, theirs)) = seen.find(|(_, theirs)| *theirs != Some(own)) {
                let (name, theirs) = (key.1, theirs.map_or("nothing", String::as_str));
                let text = format!(
                    "node {node} announces {own} as `{name}`, but node {other} has {theirs}"
                );
                return Err((Check::Announced, text));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::every_check::broken;

    #[test]
    fn a_peer_has_the_value_that_a_node_announces() {
        let view = |value: &str| AnnouncedValues::from([((1, "alarms"), value.to_owned())]);
        let seen_as = |theirs| broken(compare(&[(1, &view("disk")), (2, &theirs)]));
        assert_eq!(seen_as(view("disk")), None);
        assert_eq!(seen_as(view("none")), Some(Check::Announced));
        assert_eq!(seen_as(AnnouncedValues::new()), Some(Check::Announced));
    }
}
