//! Membership changes, which the leader makes one at a time.
//!
//! A new member is added as a learner and becomes a voter only once it has caught up. Otherwise the
//! group might be unable to commit anything until then. For the same reason, a voter is removed only
//! once a majority of the remaining ones responds and has caught up. Without that majority, the change
//! could not even be undone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, EmptyNode, EntryPayload, Precondition};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::quorum::is_majority;
use super::replica::{self, Replica};
use super::types::{Membership, Raft};
use crate::group::NodeId;

/// How long a new member may take to catch up before the change is given up.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3_600);
/// How long a removal waits for the remaining voters. It is short, because no other change starts meanwhile.
const MAJORITY_WAIT_MAX: Duration = Duration::from_secs(2);
/// An attempt within this time of one that has failed counts as its repetition.
const REPETITION_WITHIN: Duration = Duration::from_secs(60);
const CATCH_UP_POLL: Duration = Duration::from_millis(10);

/// Returns the target of a joint consensus. A new leader completes one that an earlier leader began
/// and did not finish.
pub(super) fn unfinished_change(raft: &Raft) -> Option<BTreeSet<u64>> {
    let members = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
    match &members.membership().get_joint_config()[..] {
        [_, next] => Some(next.clone()),
        _ => None,
    }
}

fn learners(raft: &Raft) -> BTreeSet<u64> {
    let members = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
    members.membership().non_write_voter_ids().collect()
}

/// Commits the joint consensus that leads to these voters, unless the group is in one. openraft would
/// skip it for a change of one node. The log of a removed member would then still name it as a voter,
/// and `survey` would take its old replica for a current one.
async fn enter_joint_consensus(raft: &Raft, members: &BTreeSet<u64>) -> Result<(), String> {
    let current = raft.with_raft_state(|state| Arc::clone(state.membership_state.effective()));
    let current = current.await.map_err(|error| error.to_string())?;
    if let [voters] = &current.membership().get_joint_config()[..]
        && voters != members
    {
        let nodes = current.membership().nodes().map(|(node, _)| *node);
        let joint = Membership::new_with_defaults(vec![voters.clone(), members.clone()], nodes);
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: *current.log_id(),
        };
        raft.append_membership(joint, EntryPayload::Blank, [unchanged])
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Runs the membership changes of a group.
pub(super) struct MemberChanges {
    replica: Arc<Replica>,
    /// Whether a change is in progress. Only one runs at a time.
    in_progress: AtomicBool,
    /// Whether a removal was requested during that change. It aborts the wait for a new member to
    /// catch up.
    removal_waits: AtomicBool,
    /// The commit index that running voters had not reached when a removal last gave up, and that time.
    missed_index: Mutex<Option<(u64, Instant)>>,
}

impl MemberChanges {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self {
            replica,
            in_progress: AtomicBool::new(false),
            removal_waits: AtomicBool::new(false),
            missed_index: Mutex::new(None),
        }
    }

    /// Starts a change to these voters, unless a change is in progress. Only the leader can do
    /// this.
    pub(super) fn set_members(self: &Arc<Self>, members: BTreeSet<u64>) {
        let (Some(raft), this) = (self.replica.raft(), Arc::clone(self)) else {
            return;
        };
        if self.in_progress.swap(true, Ordering::AcqRel) {
            self.removal_waits.fetch_or(
                !members.is_superset(&self.replica.members()),
                Ordering::AcqRel,
            );
            return;
        }
        self.removal_waits.store(false, Ordering::Release);
        self.replica.links.runtime().spawn(async move {
            // A former leader may never learn what became of its entry.
            let changed = tokio::select! {
                biased;
                changed = this.replace_members(&raft, members) => changed,
                () = this.leadership_changed(&raft) => Err("its leader has changed".to_owned()),
            };
            if let Err(error) = changed {
                tracing::warn!(stream = %this.replica.stream, error, "failed to change the members of a replica group");
            }
            this.in_progress.store(false, Ordering::Release);
        });
    }

    /// Waits until this node has started or stopped leading, or leads in another term.
    async fn leadership_changed(&self, raft: &Raft) {
        let mut change = replica::next_change(raft);
        let term = self.replica.leading_term();
        while change.await {
            change = replica::next_change(raft);
            if self.replica.leading_term() != term {
                return;
            }
        }
    }

    /// Adds or removes one node, depending on whether it is in `wanted`. The other members do not
    /// change.
    pub(super) fn set_member(self: &Arc<Self>, node: u64, wanted: &BTreeSet<u64>) {
        let mut members = self.replica.members();
        let changes = if wanted.contains(&node) {
            members.insert(node)
        } else {
            members.remove(&node)
        };
        if changes && !members.is_empty() {
            self.set_members(members);
        }
    }

    /// Starts to replace one member, unless a change is in progress. Returns whether it did.
    pub(super) fn replace_member(self: &Arc<Self>, old: u64, new: u64) -> bool {
        if self.in_progress.load(Ordering::Acquire) {
            return false;
        }
        let mut members = self.replica.members();
        let is_valid = members.insert(new) && members.remove(&old);
        if is_valid {
            self.set_members(members);
        }
        is_valid
    }

    /// Starts to remove a learner, unless a change is in progress. openraft refuses it for a voter.
    pub(super) fn remove_learner(&self, node: u64) {
        let is_idle = !self.in_progress.load(Ordering::Acquire);
        let Some(raft) = self.replica.raft().filter(|_| is_idle) else {
            return;
        };
        self.replica.links.runtime().spawn(async move {
            let change = ChangeMembers::RemoveNodes([node].into());
            if let Err(error) = raft.change_membership(change, false).await {
                tracing::warn!(node, %error, "failed to remove a learner from a replica group");
            }
        });
    }

    /// Returns whether the voters that are not among `members` become learners. A leader that
    /// finishes its own removal does not, because it must step down.
    fn is_demotion(&self, members: &BTreeSet<u64>) -> bool {
        let others = self.replica.links.other_nodes();
        let removed = &self.replica.members() - members;
        self.replica.keeps_learners()
            && members.contains(&self.replica.node().0)
            && removed.iter().any(|node| others.contains(&NodeId(*node)))
    }

    async fn replace_members(&self, raft: &Raft, members: BTreeSet<u64>) -> Result<(), String> {
        let is_demotion = self.is_demotion(&members);
        let change = async |change| {
            let changed = raft.change_membership(change, is_demotion).await;
            changed.map(drop).map_err(|error| error.to_string())
        };
        // openraft refuses a change until the leader's first entry is committed.
        while let Some(term) = self.replica.leading_term()
            && self.replica.applied_in(term).is_none()
        {
            sleep(CATCH_UP_POLL).await;
        }
        for node in members.difference(&self.replica.members()) {
            self.check_change(raft, &members).await?;
            // An earlier leader may have begun to add another node, which would keep its replica.
            let abandoned = &learners(raft) - &members;
            if !abandoned.is_empty() && !self.replica.keeps_learners() {
                change(ChangeMembers::RemoveNodes(abandoned)).await?;
            }
            let stays = self.replica.keeps_learners() && learners(raft).contains(node);
            if !self.catch_up_learner(raft, *node).await? {
                if !stays {
                    change(ChangeMembers::RemoveNodes([*node].into())).await?;
                }
                return Err(format!("node {node} did not catch up with the leader"));
            }
        }
        if !members.is_superset(&self.replica.members()) && unfinished_change(raft).is_none() {
            self.await_majority(&members).await?;
        }
        self.check_change(raft, &members).await?;
        enter_joint_consensus(raft, &members).await?;
        change(ChangeMembers::ReplaceAllVoters(members)).await
    }

    /// Checks that this node may append the entries that lead to these voters. A leader that has
    /// removed itself keeps leading for a moment, but must not append another membership.
    async fn check_change(&self, raft: &Raft, members: &BTreeSet<u64>) -> Result<(), String> {
        let current = raft.with_raft_state(|state| {
            let membership = state.membership_state.effective().membership();
            membership.get_joint_config().clone()
        });
        let sets = current.await.map_err(|error| error.to_string())?;
        if !sets.iter().any(|set| set.contains(&self.replica.node().0)) {
            return Err("this node is no longer a member".to_owned());
        }
        // Going from one joint consensus to another could remove this node halfway.
        if sets.len() > 1 && sets.last() != Some(members) {
            return Err("an earlier change is not finished yet".to_owned());
        }
        Ok(())
    }

    /// Waits until a majority of these voters responds and has the entries that are committed now. The
    /// members that have committed them qualify at once, however slow they are.
    ///
    /// A repetition waits only for the entries of the first attempt. A running voter that is always a few
    /// seconds behind would otherwise prevent the removal for as long as the group is busy.
    async fn await_majority(&self, voters: &BTreeSet<u64>) -> Result<(), String> {
        let replica = &self.replica;
        let missed = self.missed_index.lock().take();
        let committed = match missed {
            Some((index, at)) if at.elapsed() < REPETITION_WITHIN => index,
            _ => replica.log.commit_index(),
        };
        let is_running =
            |node: &u64| *node == replica.node().0 || replica.links.is_responsive(NodeId(*node));
        let is_ready = |node: &u64| {
            let matched = replica.matched(NodeId(*node)).map_or(0, |id| id.index + 1);
            is_running(node) && (*node == replica.node().0 || matched >= committed)
        };
        let end = Instant::now() + MAJORITY_WAIT_MAX;
        while !is_majority(voters, is_ready) {
            if Instant::now() >= end {
                // A voter that is down falls further behind, and must catch up with all of that.
                *self.missed_index.lock() =
                    is_majority(voters, is_running).then_some((committed, end));
                return Err(format!(
                    "too few of the remaining members {voters:?} are running and up to date"
                ));
            }
            sleep(CATCH_UP_POLL).await;
        }
        Ok(())
    }

    /// Adds the node as a learner and waits until it has the log up to now. Returns whether it
    /// caught up.
    async fn catch_up_learner(&self, raft: &Raft, node: u64) -> Result<bool, String> {
        // openraft's own wait uses `replication_lag_threshold`, which is unlimited here.
        let added = raft.add_learner(node, EmptyNode {}, false).await;
        let wanted = Some(added.map_err(|error| error.to_string())?.log_id);
        let end = Instant::now() + CATCH_UP_TIME_MAX;
        while self.replica.matched(NodeId(node)) < wanted {
            let may_continue = self.replica.leading_term().is_some()
                && self.replica.links.is_up(NodeId(node))
                && !self.removal_waits.load(Ordering::Acquire);
            if !may_continue || Instant::now() >= end {
                return Ok(false);
            }
            sleep(CATCH_UP_POLL).await;
        }
        Ok(true)
    }
}
