//! Compares the settings that all nodes should share.
//!
//! The server chooses the settings and formats their values.

use std::collections::BTreeMap;

use cluster::NodeId;

use super::Gossip;

/// The values of settings, by key.
pub type SettingValues = BTreeMap<String, String>;

/// The key whose value is the list in a node's file of target nodes, or the reason why it has none.
pub(in crate::replication) const STATED_NODES: &str = "cluster.target_nodes_file";

/// A shared setting that has another value on this node than on others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingDifference {
    /// The setting's key.
    pub key: String,
    /// Its value on this node.
    pub own_value: String,
    /// The most common other value.
    pub other_value: String,
    /// The numbers of the nodes that have that value.
    pub other_nodes: Vec<u64>,
}

/// Returns the settings for which another value is at least as common as the own one, so that only
/// the nodes that deviate report a difference. A node that does not know a key does not count.
fn differences(
    own: &SettingValues,
    others: &BTreeMap<NodeId, SettingValues>,
) -> Vec<SettingDifference> {
    let mut found = Vec::new();
    for (key, own_value) in own {
        let mut nodes_by_value: BTreeMap<&String, Vec<u64>> = BTreeMap::new();
        for (node, values) in others {
            if let Some(value) = values.get(key) {
                nodes_by_value.entry(value).or_default().push(node.0);
            }
        }
        let alike = nodes_by_value.remove(own_value).unwrap_or_default();
        let most_common = nodes_by_value
            .into_iter()
            .max_by_key(|(_, nodes)| nodes.len());
        if let Some((other_value, other_nodes)) = most_common
            && other_nodes.len() > alike.len()
        {
            found.push(SettingDifference {
                key: key.clone(),
                own_value: own_value.clone(),
                other_value: other_value.clone(),
                other_nodes,
            });
        }
    }
    found
}

impl Gossip {
    /// Returns a node's value of [`STATED_NODES`]. `me` is this node.
    pub(crate) fn stated_nodes(&self, node: NodeId, me: NodeId) -> Option<String> {
        if node == me {
            return self.shared_settings.own().remove(STATED_NODES);
        }
        let peers = self.shared_settings.peers();
        peers.get(&node)?.get(STATED_NODES).cloned()
    }

    /// Returns the shared settings in which this node deviates from the reachable nodes.
    pub(crate) fn setting_differences(&self) -> Vec<SettingDifference> {
        let own = self.shared_settings.own();
        differences(&own, &self.shared_settings.peers())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the nodes that node 1 differs from, given the value of one key on each node.
    fn differs_from(values: &[&str]) -> Vec<Vec<u64>> {
        let settings = |value: &str| SettingValues::from([("key".to_owned(), value.to_owned())]);
        let mut others = BTreeMap::from([(NodeId(9), SettingValues::new())]);
        for (node, value) in (2..).zip(values[1..].iter().copied()) {
            others.insert(NodeId(node), settings(value));
        }
        let found = differences(&settings(values[0]), &others).into_iter();
        found.map(|difference| difference.other_nodes).collect()
    }

    #[test]
    fn a_node_differs_unless_its_value_is_the_most_common() {
        assert!(differs_from(&["a", "a", "a"]).is_empty());
        assert!(differs_from(&["a", "a", "b"]).is_empty());
        assert_eq!(differs_from(&["b", "a", "a"]), [vec![2, 3]]);
        assert_eq!(differs_from(&["a", "b"]), [vec![2]]);
        assert_eq!(differs_from(&["a", "a", "b", "b"]), [vec![3, 4]]);
    }
}
