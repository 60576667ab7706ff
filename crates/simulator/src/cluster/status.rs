//! What the director reads from a node, through the interface of the management API.

use std::collections::BTreeMap;

use broker::Broker;
use broker::admin::{GroupView, MessageState, MessageStateFilter, NotReady};
use broker_core::metadata::{Feature, MetadataSnapshot};

use crate::accounting;
use crate::clients::message_of;
use crate::history::MessageId;

/// A node's view of the cluster.
pub(crate) struct Status {
    pub(crate) readiness: Result<(), NotReady>,
    /// Whether the feature is enabled. Until then, there is no default dead-letter queue.
    pub(crate) has_message_accounting: bool,
    /// By number, so the metadata group comes first.
    pub(crate) groups: Vec<GroupView>,
}

impl Status {
    pub(crate) fn of(broker: &Broker) -> Self {
        accounting::check(broker);
        let has_message_accounting = broker.metadata().has_feature(Feature::MessageAccounting);
        let groups = broker.metadata_group().into_iter();
        Self {
            readiness: broker.readiness(),
            has_message_accounting,
            groups: groups.chain(broker.queue_groups()).collect(),
        }
    }
}

/// The data that a node holds.
pub(crate) struct Contents {
    pub(crate) metadata: MetadataSnapshot,
    /// The messages of the queues that the node has a replica of, by name. A message that cannot be
    /// read is `None`.
    pub(crate) queues: BTreeMap<String, Vec<Option<MessageId>>>,
    /// Those among them that are delivered and not settled, each with its queue.
    pub(crate) unacked: Vec<(String, MessageId)>,
}

impl Contents {
    pub(crate) fn of(broker: &Broker) -> Self {
        accounting::check(broker);
        let me = broker.cluster_node().unwrap_or_default();
        let records = Vec::from_iter(broker.metadata().queues().cloned());
        let replicas = records
            .iter()
            .filter(|queue| match broker.group_of(queue.id) {
                Some(group) => group.members.contains(&me),
                None => queue.home.0 == me,
            });
        let (mut queues, mut unacked) = (BTreeMap::new(), Vec::new());
        for queue in replicas {
            let (name, mut ids) = (queue.name.as_str().to_owned(), Vec::new());
            for message in broker.messages(queue.id, MessageStateFilter::All, 0, usize::MAX) {
                let id = message.with_view(|view| message_of(view.body));
                if let (MessageState::Unacked { .. }, Some(id)) = (&message.state, id) {
                    unacked.push((name.clone(), id));
                }
                ids.push(id);
            }
            queues.insert(name, ids);
        }
        let metadata = broker.metadata().snapshot();
        Self {
            metadata,
            queues,
            unacked,
        }
    }
}
