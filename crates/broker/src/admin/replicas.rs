//! Lists and changes the members and the leader of a replica group.

use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::{MetadataChange, NodeId as CoreNodeId, QueueId};
use cluster::{MemberChange, MemberError, NodeId, ReplicaGroup};
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::replication::membership::replicas::CopyView;
use crate::replication::queue_group::ReplicatedGroup;

/// How long a change of members or leader may take; a new member has to catch up first.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(20);

/// When a leader that has not gone yet is asked again.
const TRANSFER_AGAIN: Duration = Duration::from_secs(2);

const CHANGE_AGAIN: Duration = Duration::from_millis(400);

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A member of a queue's replica group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// Its node.
    pub node: u64,
    /// Whether it leads.
    pub leads: bool,
    /// What it says; `None` when it does not answer.
    pub copy: Option<CopyView>,
}

/// Why members or leader stay as they are.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum MembersFault {
    /// The queue is gone or not replicated.
    #[error("the queue is not replicated")]
    NotReplicated,
    /// The cluster has no such node, or it cannot be reached.
    #[error("node {0} is not running")]
    NodeNotRunning(u64),
    /// The group refuses.
    #[error(transparent)]
    Refused(#[from] MemberError),
    /// It cannot be written down.
    #[error(transparent)]
    Metadata(#[from] Refusal),
    /// It may still come about.
    #[error("the change did not complete within {} s; it continues in the background while a new member catches up", CHANGE_TIME_MAX.as_secs())]
    TimedOut,
}

impl Broker {
    /// The members of a queue's replica group, each with what it says of itself; none for a queue
    /// that is not replicated.
    pub async fn members_of(&self, queue: QueueId) -> Vec<MemberView> {
        let node = self.node();
        let (Some(replication), Some(group), Some(queue)) =
            (&node.replication, self.group_of(queue), node.queue(queue))
        else {
            return Vec::new();
        };
        let mut members = Vec::new();
        for node in group.members {
            let copy = match group.online.contains(&node) {
                true => replication.copy_at(NodeId(node), &queue).await,
                false => None,
            };
            let leads = group.leader == Some(node);
            members.push(MemberView { node, leads, copy });
        }
        members
    }

    /// Adds a node to a replica group, and waits until it counts. The queues of a group
    /// share its members.
    ///
    /// # Errors
    /// It cannot be done, or not in time.
    pub async fn add_member(&self, number: u32, node: u64) -> Result<(), MembersFault> {
        if !self.is_up(NodeId(node)) {
            return Err(MembersFault::NodeNotRunning(node));
        }
        // rabbitmq: being in already is as good.
        self.change_members(number, MemberChange::Add(NodeId(node)))
            .await
    }

    /// Takes a node out of a replica group, dead or alive.
    ///
    /// # Errors
    /// It cannot be done, or not in time.
    pub async fn remove_member(&self, number: u32, node: u64) -> Result<(), MembersFault> {
        let group = self.replica_group(number)?;
        let status = group.status();
        // The others would be without a leader for an election's time.
        let mut others = status.members.iter().map(|member| member.0);
        let next = others.find(|other| *other != node && self.is_up(NodeId(*other)));
        if let Some(next) = next.filter(|_| status.leader == Some(NodeId(node))) {
            self.transfer_leader(number, next).await?;
        }
        self.change_members(number, MemberChange::Remove(NodeId(node)))
            .await
    }

    async fn change_members(&self, number: u32, change: MemberChange) -> Result<(), MembersFault> {
        let group = self.replica_group(number)?;
        let (node, wanted) = match change {
            MemberChange::Add(node) => (node, true),
            MemberChange::Remove(node) => (node, false),
        };
        match &group.status().members[..] {
            members if !wanted && !members.contains(&node) => Err(MemberError::NotAMember(node)),
            [_] if !wanted => Err(MemberError::LastMember(node)),
            _ => Ok(()),
        }?;
        let decision = MetadataChange::SetMember {
            group: number,
            node: CoreNodeId(node.0),
            is_wanted: wanted,
        };
        self.apply(&decision).await?;
        // A leader takes one change at a time, and the next one knows nothing of it.
        let is_done = || group.status().members.contains(&node) == wanted;
        insist(CHANGE_AGAIN, || group.change_members(change), is_done).await
    }

    /// Lets another member lead a replica group.
    ///
    /// # Errors
    /// It cannot be done, or not in time.
    pub async fn transfer_leader(&self, number: u32, to: u64) -> Result<(), MembersFault> {
        if !self.is_up(NodeId(to)) {
            return Err(MembersFault::NodeNotRunning(to));
        }
        let group = self.replica_group(number)?;
        let to = NodeId(to);
        // A member whose log ends earlier is not elected; by the next time it has caught up.
        insist(
            TRANSFER_AGAIN,
            || group.transfer_leader(to),
            || group.status().leader == Some(to),
        )
        .await
    }

    fn replica_group(
        &self,
        number: u32,
    ) -> Result<std::sync::Arc<cluster::RaftGroup<ReplicatedGroup>>, MembersFault> {
        let replication = self.node().replication.as_ref();
        replication
            .and_then(|own| own.group(number))
            .cloned()
            .ok_or(MembersFault::NotReplicated)
    }
}

/// Asks again and again until it is done, within [`CHANGE_TIME_MAX`].
async fn insist(
    every: Duration,
    ask: impl Fn() -> Result<(), MemberError>,
    is_done: impl Fn() -> bool,
) -> Result<(), MembersFault> {
    let mut next = Instant::now();
    let end = next + CHANGE_TIME_MAX;
    while !is_done() {
        let now = Instant::now();
        if now >= end {
            return Err(MembersFault::TimedOut);
        }
        if now >= next {
            next = now + every;
            if let Err(refused) = ask()
                && !is_done()
            {
                return Err(refused.into());
            }
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}
