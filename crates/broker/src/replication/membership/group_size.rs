//! Quorum queues that want another number of members than usual (`x-quorum-initial-group-size`).
//!
//! Queues share groups, and a group has as many members as the most demanding of its queues wants. The last two groups are
//! *spare*: kept for such queues, one size each. A third size shares a group, and may get more members than it asked for.
//! Knows what is wanted; `reconcile` brings it about.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use amqp::Value;
use broker_core::metadata::{Outcome, QueueDeclaration};
use broker_core::settings::QueueKind;
use cluster::NodeId;
use tokio::time::{Instant, sleep};

use crate::replication::Replication;

const ARGUMENT: &str = "x-quorum-initial-group-size";
const SPARE_GROUPS: u32 = 2;
/// With fewer groups none is spared.
const SPARED_FROM: u32 = 5;
/// How long a declaration waits for its group to have its size; a node that it needs may be away.
const SHAPING_TIME_MAX: Duration = Duration::from_secs(8);
const SHAPING_LOOK: Duration = Duration::from_millis(50);

/// What the queues of a group want.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replication) struct Demand {
    /// Members; no more than there are nodes.
    pub(in crate::replication) size: usize,
    /// Where the oldest was declared. That member is the last to be let go.
    pub(in crate::replication) home: NodeId,
}

/// By group, from 0; of those that have queues.
pub(in crate::replication) type Demands = BTreeMap<u32, Demand>;

/// The spare ones among so many groups, from 0.
pub(super) fn spare(groups: u32) -> Range<u32> {
    match groups >= SPARED_FROM {
        true => groups - SPARE_GROUPS..groups,
        false => groups..groups,
    }
}

/// The group for a queue of an unusual size: one of that size, else an empty one.
fn choose(
    size: usize,
    mut spare: impl Iterator<Item = u32> + Clone,
    demands: &Demands,
) -> Option<u32> {
    let size_of = |group: &u32| demands.get(group).map(|demand| demand.size);
    let alike = spare.clone().find(|group| size_of(group) == Some(size));
    alike.or_else(|| spare.find(|group| size_of(group).is_none()))
}

impl Replication {
    /// Members for a queue that asks for so many, or says nothing.
    pub(super) fn size_for(&self, asked: Option<u32>) -> usize {
        asked
            .map_or(self.options.group_size, |size| size as usize)
            .min(self.nodes.numbers().len())
    }

    /// Costs a pass over the queues, when the metadata have changed.
    pub(in crate::replication) fn demands(&self) -> Demands {
        let metadata = self.metadata.read();
        let mut known = self.demands.lock();
        if known.0 != metadata.version() {
            let mut most = BTreeMap::new();
            for record in metadata
                .queues()
                .filter(|record| record.kind == QueueKind::Quorum)
            {
                let asked = record
                    .settings
                    .initial_group_size
                    .unwrap_or(self.options.group_size as u32);
                let own = (record.id, record.home);
                let (size, oldest) = most.entry(record.group).or_insert((asked, own));
                (*size, *oldest) = (asked.max(*size), own.min(*oldest));
            }
            let demands = most.into_iter().map(|(group, (size, (_, home)))| {
                (
                    group,
                    Demand {
                        size: size as usize,
                        home: NodeId(home.0),
                    },
                )
            });
            *known = (metadata.version(), demands.collect());
        }
        let (mut demands, nodes) = (known.1.clone(), self.nodes.numbers().len());
        demands
            .values_mut()
            .for_each(|demand| demand.size = demand.size.min(nodes));
        demands
    }

    /// Over how many groups usual queues are spread, and the very group for this one if it is unusual.
    pub(crate) fn groups_for(&self, wanted: &QueueDeclaration) -> (u32, Option<u32>) {
        let asked = wanted.arguments.get(ARGUMENT).and_then(Value::as_i64);
        let size = self.size_for(asked.and_then(|size| u32::try_from(size).ok()));
        let spare = spare(self.group_count);
        // A program of the release before would put it into another group.
        let is_unusual = size != self.size_for(None)
            && self
                .other_nodes()
                .into_iter()
                .all(|other| self.runs_errands(other));
        let led = spare.clone().filter(|group| {
            self.leader_of(group + 1)
                .is_some_and(|leader| !self.is_gone(leader))
        });
        let group = is_unusual.then(|| choose(size, led, &self.demands()));
        (spare.start, group.flatten())
    }

    /// Returns when the group of a queue that was declared with an unusual size has its members, or cannot have them now.
    pub(crate) async fn shaped(&self, outcome: &Outcome) {
        let Some(record) = outcome.declared_queue() else {
            return;
        };
        if !outcome.created()
            || self.size_for(record.settings.initial_group_size) == self.size_for(None)
        {
            return;
        }
        let end = Instant::now() + SHAPING_TIME_MAX;
        while self.next_change_of(record.group + 1).is_some() && Instant::now() < end {
            sleep(SHAPING_LOOK).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spare_group_is_for_one_size() {
        let of = |size| Demand {
            size,
            home: NodeId(1),
        };
        let mut demands = Demands::from([(7, of(5))]);
        assert_eq!(
            [5, 1].map(|size| choose(size, spare(8), &demands)),
            [Some(7), Some(6)]
        );
        demands.insert(6, of(1));
        assert_eq!(choose(2, spare(8), &demands), None);
        assert_eq!(choose(1, spare(4), &Demands::new()), None);
    }
}
