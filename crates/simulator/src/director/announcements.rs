//! Compares what each node has announced with what the other nodes know of it.

use super::{Unmet, not_live};
use crate::cluster::Cluster;
use crate::history::Check;

/// Succeeds if every node's view of each peer equals that peer's own.
pub(super) fn compare_announcements(cluster: &Cluster) -> Result<(), Unmet> {
    let views = cluster
        .query(|broker, _| broker.announced_values())
        .map_err(not_live)?;
    let nodes = Vec::from_iter(cluster.numbers().into_iter().zip(&views));
    for (node, own_view) in &nodes {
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
