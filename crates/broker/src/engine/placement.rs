//! Places a new queue: chooses the home node of a classic queue and the replica group of a quorum
//! queue.
//!
//! The node that receives a declaration fills both in before it proposes the change. The home is
//! the node that the declaration names, or else the one that the queue's locator chooses.

use std::ops::Deref;
use std::sync::Arc;

use broker_core::metadata::{Metadata, MetadataChange, NodeId, QueueDeclaration, QueueRecord};
use broker_core::settings::{LeaderLocator, QueueKind};

use super::Engine;
use crate::base::offload;

/// With more queues than this, the locator `balanced` takes the nodes in turn, so that a
/// declaration does not pass over all queues.
const COUNTED_QUEUES_MAX: usize = 1_000;

impl Engine {
    /// Returns a change with the placement of its new queues filled in, or `None` if it has none.
    ///
    /// `groups_for` returns the number of groups to spread queues over, and the group if one is
    /// chosen. Within a compound change, it also gets the metadata as the earlier parts will leave it.
    pub(crate) fn with_placement(
        &self,
        change: &MetadataChange,
        groups_for: impl Fn(&QueueDeclaration, Option<&Metadata>) -> (u32, Option<u32>),
    ) -> Option<MetadataChange> {
        let placed =
            |wanted: &QueueDeclaration, home: Option<NodeId>, planned: Option<&Metadata>| {
                let (groups, group) = groups_for(wanted, planned);
                let named = Some(wanted.node).filter(|node| *node != NodeId::default());
                let node = named.or(home).unwrap_or(self.node_id());
                QueueDeclaration {
                    node,
                    groups,
                    group,
                    ..wanted.clone()
                }
            };
        match change {
            MetadataChange::DeclareQueue(wanted) => {
                let home = self.balanced_home(wanted, || self.metadata.read());
                Some(MetadataChange::DeclareQueue(placed(wanted, home, None)))
            }
            MetadataChange::CreateDefaultDeadLetterQueue(wanted) => Some(
                MetadataChange::CreateDefaultDeadLetterQueue(placed(wanted, None, None)),
            ),
            MetadataChange::ApplyFiles(_)
            | MetadataChange::Import { .. }
            | MetadataChange::ImportQueue { .. } => {
                let objects = self.metadata.read().objects_touched(change) as u64;
                Some(offload::in_place(objects, || {
                    self.place_all(change, placed)
                }))
            }
            _ => None,
        }
    }

    /// Places each queue as if the changes before it had been applied, since those may set its locator.
    fn place_all(
        &self,
        change: &MetadataChange,
        placed: impl Fn(&QueueDeclaration, Option<NodeId>, Option<&Metadata>) -> QueueDeclaration,
    ) -> MetadataChange {
        let mut change = change.clone();
        if let MetadataChange::ApplyFiles(files) = &mut change {
            // A binding to the event exchange of any other vhost is refused.
            let event_vhost = self.context.stats.audit.event_vhost();
            files.changes.retain(|part| match part {
                MetadataChange::CreateEventExchange { vhost } => event_vhost == Some(vhost),
                _ => true,
            });
        }
        let declares = |part: &MetadataChange| part.queue_declaration().is_some();
        let has_queues = change.parts().iter().any(declares);
        let mut copy =
            (has_queues && self.cluster().is_some()).then(|| self.metadata.read().clone());
        for part in change.parts_mut() {
            match &mut *part {
                MetadataChange::DeclareQueue(wanted)
                | MetadataChange::ImportQueue {
                    declaration: wanted,
                    ..
                } => {
                    let home = copy
                        .as_ref()
                        .and_then(|copy| self.balanced_home(wanted, || copy));
                    *wanted = placed(wanted, home, copy.as_ref());
                }
                MetadataChange::CreateDefaultDeadLetterQueue(wanted) => {
                    *wanted = placed(wanted, None, copy.as_ref());
                }
                _ => {}
            }
            // The refusal is reported when the whole change is applied.
            copy = copy.and_then(|mut copy| copy.apply(part).is_ok().then_some(copy));
        }
        change
    }

    /// Returns the home of a new classic queue with the locator `balanced`, or `None` for any other
    /// declaration. An exclusive queue ends with its connection, and so stays on that one's node.
    fn balanced_home<M: Deref<Target = Metadata>>(
        &self,
        wanted: &QueueDeclaration,
        metadata: impl Fn() -> M,
    ) -> Option<NodeId> {
        let hooks = self.cluster().filter(|_| !wanted.exclusive)?;
        // The type comes first, because finding the locator matches all policies against the name.
        if metadata().creates_replicated_queue(wanted) {
            return None;
        }
        let locator = locator_of_new_classic_queue(&metadata(), wanted)?;
        if locator != LeaderLocator::Balanced {
            return None;
        }
        let mut nodes = hooks.responsive_peers();
        nodes.retain(|node| hooks.can_lead(*node));
        if !self.maintenance.is_drained() {
            nodes.push(self.node_id());
        }
        nodes.sort_unstable();
        least_used(&metadata(), nodes)
    }
}

/// Returns the locator that the queue would have as a classic one, or `None` if it exists.
fn locator_of_new_classic_queue(
    metadata: &Metadata,
    wanted: &QueueDeclaration,
) -> Option<LeaderLocator> {
    let (vhost, name) = (metadata.vhost(&wanted.vhost).ok()?, wanted.queue.as_str());
    if vhost.queue(name).is_some() {
        return None;
    }
    let record = QueueRecord {
        id: metadata.next_queue_id(),
        vhost: wanted.vhost.clone(),
        name: wanted.queue.clone(),
        kind: QueueKind::Classic,
        durable: wanted.durable,
        exclusive_owner: None,
        declared_by: None,
        auto_delete: wanted.auto_delete,
        arguments: Arc::new(wanted.arguments.clone()),
        group: 0,
        home: wanted.node,
        policy: None,
        operator_policy: None,
        additive_policies: Box::default(),
        earlier_arguments: Box::default(),
        paused: false,
        paused_until_ms: None,
        initial_offset: 0,
        is_default_dead_letter_queue: false,
        settings: Arc::default(),
    };
    Some(metadata.with_queue_settings(record).settings.leader_locator)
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
