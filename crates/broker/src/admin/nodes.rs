//! Adds nodes to the cluster and removes them.

use broker_core::Refusal;
use broker_core::consequences::{
    Consent, Consequence, Contents, Effect, Proposal, QueueContents, Transition,
};
use broker_core::metadata::{GroupId, MetadataChange, QueueId, RecoveryStep};
use broker_core::refusal::ResourceKind;
use cluster::{NodeId, Survey};

use crate::base::offload;
use crate::broker::Broker;
use crate::queue::QueueDriver;
use crate::replication::{NODES_MAX, Replication};
use crate::session::change::Decision;

/// Why a node was not added to the cluster or removed from it.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum NodeMembershipError {
    /// This is a standalone node.
    #[error(
        "this is a standalone node: to form a cluster, set cluster.nodes, cluster.node and cluster.secret first"
    )]
    NoCluster,
    /// The cluster has no such node.
    #[error("the cluster has no node {0}")]
    Unknown(u64),
    /// The node is running. It must be stopped before it is removed.
    #[error("node {0} is running: stop it before removing it from the cluster")]
    Running(u64),
    /// The node number or the address is invalid.
    #[error("invalid node: expected NUMBER@HOST:PORT, with a number from 1 to {max}", max = NODES_MAX)]
    Malformed,
    /// The metadata change was refused or could not be committed.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl Broker {
    /// Adds a node to the cluster, or readmits one that was forgotten. The node may be started
    /// afterwards.
    ///
    /// # Errors
    /// This node is standalone, the number or address is invalid, or there is no majority.
    pub async fn join_node(&self, node: u64, address: &str) -> Result<(), NodeMembershipError> {
        if self.node().replication.is_none() {
            return Err(NodeMembershipError::NoCluster);
        }
        let host_and_port = address.rsplit_once(':');
        let sound = host_and_port
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if !sound || !(1..=NODES_MAX).contains(&node) {
            return Err(NodeMembershipError::Malformed);
        }
        let change = MetadataChange::JoinNode {
            node: NodeId(node),
            address: address.into(),
            recall: true,
        };
        self.apply(&change).await?;
        Ok(())
    }

    /// Removes a node that is permanently gone. It leaves all replica groups, and the classic
    /// queues that it hosted are deleted. Groups that are left without a majority are recovered
    /// afterwards. For a node that was removed earlier, this only begins that recovery. `consent` is
    /// that of [`Broker::change`].
    ///
    /// # Errors
    /// This node is standalone, the node is unknown or running, or the cluster has no majority.
    // rabbitmq: forget_cluster_node
    pub async fn forget_node(
        &self,
        node: u64,
        consent: Option<&Consent>,
    ) -> Result<Decision<()>, NodeMembershipError> {
        let Some(replication) = &self.node().replication else {
            return Err(NodeMembershipError::NoCluster);
        };
        let id = NodeId(node);
        let is_known = replication.local.address(id).is_some();
        if !is_known
            && !replication
                .local
                .engine
                .metadata
                .read()
                .membership()
                .is_forgotten(id)
        {
            return Err(NodeMembershipError::Unknown(node));
        }
        if is_known && self.is_up(id) {
            return Err(NodeMembershipError::Running(node));
        }
        let lost = groups_without_majority(replication, id).await;
        let change = if !lost.is_empty() {
            let groups = Vec::from_iter(lost.iter().map(|(group, _)| *group));
            let step = RecoveryStep::Begin { node: id, groups };
            MetadataChange::RecoverGroups { step }
        } else if is_known {
            MetadataChange::ForgetNode { node: id }
        } else {
            return Err(NodeMembershipError::Unknown(node));
        };
        let (before, changed) = offload::blocking(|| {
            let before = self.metadata().clone();
            let changed = before.preview(&change);
            (before, changed)
        });
        let (after, _) = changed?;
        let removal = NodeRemoval {
            node: id,
            transition: Transition {
                before: &before,
                after: &after,
            },
            without_majority: queues_without_majority(replication, &lost),
        };
        let Decision { preview, committed } =
            self.change(&removal, consent, self.apply(&change)).await;
        let committed = committed.transpose()?.map(drop);
        Ok(Decision { preview, committed })
    }
}

/// The removal of a node, which deletes its classic queues and may leave others without a majority.
struct NodeRemoval<'a> {
    node: NodeId,
    transition: Transition<'a>,
    without_majority: Vec<Consequence>,
}

impl Proposal for NodeRemoval<'_> {
    fn queues(&self) -> Vec<QueueId> {
        self.transition.queues()
    }

    fn consequences(&self, contents: &QueueContents) -> Vec<Consequence> {
        // The messages of a transient queue are gone already.
        let queues = self.transition.before.queues();
        let gone = queues.filter(|queue| queue.is_hosted_on(self.node) && !queue.durable);
        let mut contents = contents.clone();
        contents.extend(gone.map(|queue| (queue.id, Contents::default())));
        let mut found = self.without_majority.clone();
        found.extend(self.transition.consequences(&contents));
        found
    }
}

/// Returns the groups that have no majority without this node and the forgotten ones.
async fn groups_without_majority(
    replication: &Replication,
    node: NodeId,
) -> Vec<(GroupId, Survey)> {
    let mut remaining = replication.local.other_nodes();
    remaining.retain(|other| *other != node);
    let used = replication.membership.used_group_count();
    let required = replication
        .local
        .engine
        .metadata
        .read()
        .replica_groups()
        .required();
    let numbers = Vec::from_iter(GroupId::up_to(used.max(required)));
    let mut surveys = replication
        .membership
        .survey_groups(numbers, &remaining)
        .await;
    // A planned group of which no log remains is founded again instead.
    surveys.retain(|(group, survey)| {
        !survey.keeps_majority() && (group.0 <= used || survey.is_founded())
    });
    surveys
}

/// Returns what happens to the queues of these groups, by name.
fn queues_without_majority(
    replication: &Replication,
    lost: &[(GroupId, Survey)],
) -> Vec<Consequence> {
    let mut found = Vec::new();
    let queues = replication.local.context().queues.iter();
    for queue in queues.filter(|queue| !queue.is_copy()) {
        let has_queue =
            |(group, _): &&(GroupId, Survey)| queue.driver == QueueDriver::Replicated(*group);
        let Some((_, survey)) = lost.iter().find(has_queue) else {
            continue;
        };
        found.push(Consequence {
            vhost: queue.vhost.clone(),
            kind: if queue.is_delay_store() {
                ResourceKind::Exchange
            } else {
                ResourceKind::Queue
            },
            name: queue.name.as_str().into(),
            messages: None,
            effect: Effect::LosesMajority {
                has_replica: survey.has_replica(),
            },
        });
    }
    found.sort_by(|one, other| (&one.vhost, &one.name).cmp(&(&other.vhost, &other.name)));
    found
}
