//! Adds nodes to the cluster and removes them.

use broker_core::Refusal;
use broker_core::metadata::{GroupId, MetadataChange, RecoveryStep};
use cluster::{NodeId, Survey};

use crate::base::consent::LossConsent;
use crate::broker::Broker;
use crate::queue::QueueDriver;
use crate::replication::{NODES_MAX, Replication};

const WITH_REPLICA: &str = "These continue from their newest remaining replica, so the confirmed \
                            messages that it lacks are lost and acknowledged ones may return";
const WITHOUT_REPLICA: &str =
    "These have no current replica on a running node, and may lose all messages";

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
    /// Queues have no majority without the node, and the operator has not accepted the loss.
    #[error(
        "without node {node}, queues have no majority. {losses} Start the node again, or accept \
         the loss with --accept-loss (in the HTTP API, accept_loss=true). The numbers of all \
         removed nodes can then never be used again"
    )]
    NeedsConsent {
        /// The node's number.
        node: u64,
        /// The queues and what they may lose, as sentences.
        losses: String,
    },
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
    /// afterwards. For a node that was removed earlier, this only begins that recovery.
    ///
    /// # Errors
    /// This node is standalone, the node is unknown or running, queues would lose their majority
    /// without consent, or the cluster has no majority.
    // rabbitmq: forget_cluster_node
    pub async fn forget_node(
        &self,
        node: u64,
        consent: LossConsent,
    ) -> Result<(), NodeMembershipError> {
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
        if lost.is_empty() {
            if !is_known {
                return Err(NodeMembershipError::Unknown(node));
            }
            self.apply(&MetadataChange::ForgetNode { node: id }).await?;
            return Ok(());
        }
        if consent == LossConsent::Withheld
            && let Some(losses) = describe_losses(replication, &lost)
        {
            return Err(NodeMembershipError::NeedsConsent { node, losses });
        }
        let groups = Vec::from_iter(lost.iter().map(|(group, _)| *group));
        let step = RecoveryStep::Begin { node: id, groups };
        self.apply(&MetadataChange::RecoverGroups { step }).await?;
        Ok(())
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

/// Names the queues of these groups and what they may lose. Returns `None` if there is no queue.
fn describe_losses(replication: &Replication, lost: &[(GroupId, Survey)]) -> Option<String> {
    let (mut with_replica, mut without_replica) = (Vec::new(), Vec::new());
    for queue in replication.local.context().queues.iter() {
        let is_own =
            |(group, _): &&(GroupId, Survey)| queue.driver == QueueDriver::Replicated(*group);
        let Some((_, survey)) = lost.iter().find(is_own) else {
            continue;
        };
        let kind = if queue.is_delay_store() {
            "delayed exchange "
        } else {
            ""
        };
        let name = format!("{kind}'{}' in vhost '{}'", queue.name, queue.vhost);
        if survey.has_replica() {
            with_replica.push(name);
        } else {
            without_replica.push(name);
        }
    }
    let mut sentences = Vec::new();
    for (mut names, loss) in [
        (with_replica, WITH_REPLICA),
        (without_replica, WITHOUT_REPLICA),
    ] {
        if !names.is_empty() {
            names.sort_unstable();
            sentences.push(format!("{loss}: {}.", names.join(", ")));
        }
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}
