//! Places a new queue: chooses the home node of a classic queue and the replica group of a quorum
//! queue.
//!
//! The node that receives a declaration fills both in before it proposes the change. The home is
//! the node that the declaration names, or else the one that the queue's locator chooses.

use std::sync::Arc;

use broker_core::metadata::{Metadata, MetadataChange, NodeId, QueueDeclaration, QueueRecord};
use broker_core::policy::PolicyScope;
use broker_core::settings::{LeaderLocator, QueueKind};

use super::Engine;

/// With more queues than this, the locator `balanced` takes the nodes in turn, so that a
/// declaration does not pass over all queues.
const COUNTED_QUEUES_MAX: usize = 1_000;

impl Engine {
    /// Returns a queue declaration with its placement filled in, or `None` for any other change.
    ///
    /// `groups_for` returns the number of groups to spread queues over, and the group if one is
    /// chosen.
    pub(crate) fn with_placement(
        &self,
        change: &MetadataChange,
        groups_for: impl FnOnce(&QueueDeclaration) -> (u32, Option<u32>),
    ) -> Option<MetadataChange> {
        let (wanted, variant): (_, fn(_) -> _) = match change {
            MetadataChange::DeclareQueue(wanted) => (wanted, MetadataChange::DeclareQueue),
            MetadataChange::CreateDefaultDeadLetterQueue(wanted) => {
                (wanted, MetadataChange::CreateDefaultDeadLetterQueue)
            }
            _ => return None,
        };
        let (groups, group) = groups_for(wanted);
        let node = match change {
            _ if wanted.node != NodeId::default() => wanted.node,
            MetadataChange::DeclareQueue(_) => self.balanced_home(wanted).unwrap_or(self.node_id()),
            _ => self.node_id(),
        };
        Some(variant(QueueDeclaration {
            node,
            groups,
            group,
            ..wanted.clone()
        }))
    }

    /// Returns the home of a new classic queue with the locator `balanced`, or `None` for any other
    /// declaration. An exclusive queue ends with its connection, and so stays on that one's node.
    fn balanced_home(&self, wanted: &QueueDeclaration) -> Option<NodeId> {
        let hooks = self.cluster().filter(|_| !wanted.exclusive)?;
        let locator = locator_of_new_classic_queue(&self.metadata.read(), wanted)?;
        if locator != LeaderLocator::Balanced {
            return None;
        }
        let mut nodes = hooks.responsive_peers();
        nodes.retain(|node| hooks.can_lead(*node));
        if !self.maintenance.is_drained() {
            nodes.push(self.node_id());
        }
        nodes.sort_unstable();
        least_used(&self.metadata.read(), nodes)
    }
}

/// Returns `None` if the queue exists or would be replicated.
fn locator_of_new_classic_queue(
    metadata: &Metadata,
    wanted: &QueueDeclaration,
) -> Option<LeaderLocator> {
    let (vhost, name) = (metadata.vhost(&wanted.vhost).ok()?, wanted.queue.as_str());
    if vhost.queue(name).is_some() || metadata.creates_replicated_queue(wanted) {
        return None;
    }
    let kind = QueueKind::Classic;
    let policy_name = |scope: PolicyScope| {
        let policy = vhost.policies(scope).for_queue(name, kind);
        policy.map(|policy| policy.name.clone())
    };
    let record = QueueRecord {
        id: metadata.next_queue_id(),
        vhost: wanted.vhost.clone(),
        name: wanted.queue.clone(),
        kind,
        durable: wanted.durable,
        exclusive_owner: None,
        declared_by: None,
        auto_delete: wanted.auto_delete,
        arguments: Arc::new(wanted.arguments.clone()),
        group: 0,
        home: wanted.node,
        policy: policy_name(PolicyScope::User),
        operator_policy: policy_name(PolicyScope::Operator),
        paused: false,
        is_default_dead_letter_queue: false,
        settings: Arc::default(),
    };
    Some(metadata.explain_settings(&record)?.settings.leader_locator)
}

/// Returns the node that has the fewest classic queues. Nodes with equally many take turns.
fn least_used(metadata: &Metadata, mut nodes: Vec<NodeId>) -> Option<NodeId> {
    let turn = metadata.next_queue_id().0.checked_rem(nodes.len() as u64)?;
    nodes.rotate_left(turn as usize);
    if metadata.queues().nth(COUNTED_QUEUES_MAX).is_some() {
        return nodes.first().copied();
    }
    nodes.into_iter().min_by_key(|node| {
        let hosted = metadata.queues().filter(|queue| queue.is_hosted_on(*node));
        hosted.count()
    })
}
