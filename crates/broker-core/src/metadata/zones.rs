//! Derives the zone of each node from the locations that the nodes have recorded.
//!
//! Queues share replica groups, so they cannot each be spread by a tag of their own as in RabbitMQ.
//! A node's configuration names its zone, or else the tag that most queues ask for does.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Metadata, NodeId};
use crate::placement::Zones;

/// What a node's configuration says about where it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLocation {
    /// Its `node.zone`.
    pub zone: Option<String>,
    /// Its `cluster.placement_tag`.
    pub placement_tag: Option<String>,
    /// Its `node.tags`.
    pub tags: BTreeMap<String, String>,
}

impl Metadata {
    /// Returns the zone of each node that has one.
    pub fn zones(&self) -> Zones {
        let locations = &self.membership.locations;
        let counts = self.queues_by_group.counts_by_tag();
        let known = locations.values().flat_map(|own| own.tags.keys());
        let requested = known.filter_map(|tag| Some((*counts.get(tag.as_str())?, tag)));
        let most_requested = requested.max().map(|(_, tag)| tag);
        let zones = locations.iter().filter_map(|(node, own)| {
            let tagged = own.placement_tag.as_ref().or(most_requested);
            let zone = own.zone.as_ref().or_else(|| own.tags.get(tagged?))?;
            Some((*node, Box::<str>::from(zone.as_str())))
        });
        zones.collect()
    }

    /// Returns the placement tags of nodes and queues by which the groups are not spread. The zones
    /// stand in for a tag that no node has.
    pub fn ineffective_placement_tags(&self) -> BTreeSet<&str> {
        let (locations, zones) = (&self.membership.locations, self.zones());
        let of_nodes = locations
            .values()
            .filter_map(|own| own.placement_tag.as_deref());
        let of_queues = self.queues_by_group.counts_by_tag().keys();
        let is_contradicted = |tag: &str| {
            locations.iter().any(|(node, own)| {
                let value = own.tags.get(tag);
                value.is_some_and(|value| zones.of(*node) != Some(value.as_str()))
            })
        };
        let tags = of_nodes.chain(of_queues.map(|tag| &**tag));
        tags.filter(|tag| zones.is_empty() || is_contradicted(tag))
            .collect()
    }

    /// Returns whether this is the recorded location of the node.
    pub fn is_located_at(&self, node: NodeId, location: &NodeLocation) -> bool {
        let recorded = self.membership.locations.get(&node);
        recorded.unwrap_or(&NodeLocation::default()) == location
    }

    pub(super) fn locate_node(&mut self, node: NodeId, location: &NodeLocation) {
        if *location == NodeLocation::default() || self.membership.is_forgotten(node) {
            self.membership.locations.remove(&node);
        } else {
            self.membership.locations.insert(node, location.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use amqp::Table;

    use super::*;
    use crate::metadata::{MetadataChange, QueueDeclaration, VhostRecord};
    use crate::names::{QueueName, VhostName};

    const NODE: NodeId = NodeId(1);

    fn locate(metadata: &mut Metadata, zone: Option<&str>, placement_tag: Option<&str>) {
        let tags = [("az", "east"), ("rack", "r7")];
        let location = NodeLocation {
            zone: zone.map(str::to_owned),
            placement_tag: placement_tag.map(str::to_owned),
            tags: tags
                .map(|(tag, value)| (tag.to_owned(), value.to_owned()))
                .into(),
        };
        let change = MetadataChange::LocateNode {
            node: NODE,
            location,
        };
        metadata.apply(&change).expect("it is never refused");
    }

    fn declare(metadata: &mut Metadata, queue: &str, tag: &'static str) {
        let mut arguments = Table::new();
        arguments.insert("x-queue-type", "quorum");
        arguments.insert("x-member-placement-tag", tag);
        let change = MetadataChange::DeclareQueue(QueueDeclaration {
            vhost: VhostName::new("/"),
            queue: QueueName::new(queue),
            server_named: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments,
            connection: None,
            user: None,
            node: NODE,
            groups: 1,
            group: None,
        });
        metadata.apply(&change).expect("a valid declaration");
    }

    #[track_caller]
    fn expect(metadata: &Metadata, zone: Option<&str>, ineffective: &[&str]) {
        let restored = Metadata::restore(metadata.snapshot()).expect("a valid snapshot");
        for own in [metadata, &restored] {
            assert_eq!(own.zones().of(NODE), zone);
            assert_eq!(
                Vec::from_iter(own.ineffective_placement_tags()),
                ineffective
            );
        }
    }

    #[test]
    fn a_zone_comes_from_the_setting_the_configured_tag_or_the_tag_of_most_queues() {
        let metadata = &mut Metadata::default();
        let vhost = VhostName::new("/");
        let put_vhost = MetadataChange::PutVhost {
            vhost: vhost.clone(),
            record: VhostRecord::default(),
        };
        metadata.apply(&put_vhost).expect("a new vhost");
        locate(metadata, None, None);
        declare(metadata, "a", "unknown");
        expect(metadata, None, &["unknown"]);
        // The second declaration of `b` succeeds and changes nothing.
        for (queue, tag) in [("b", "az"), ("b", "rack"), ("c", "az"), ("d", "rack")] {
            declare(metadata, queue, tag);
        }
        expect(metadata, Some("east"), &["rack"]);
        locate(metadata, None, Some("rack"));
        expect(metadata, Some("r7"), &["az"]);
        locate(metadata, Some("own"), Some("rack"));
        expect(metadata, Some("own"), &["az", "rack"]);
        for change in [
            MetadataChange::DeleteVhost { vhost },
            MetadataChange::ForgetNode { node: NODE },
        ] {
            metadata.apply(&change).expect("it exists");
        }
        expect(metadata, None, &[]);
    }
}
