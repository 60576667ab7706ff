//! Finds out whether a group can still elect a leader after nodes were removed for good, and which
//! of the remaining nodes has its newest log.
//!
//! A [`Survey`] asks every remaining node, because only the logs say who the members are, and a
//! former member may hold the last copy. It changes nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::bootstrap::Bootstrap;
use super::encoding;
use super::quorum::is_majority;
use super::replica::Replica;
use super::types::LogId;
use super::validation;
use crate::group::NodeId;
use crate::links::LinkFrameKind;

/// The body of a probe that asks for a [`ReplicaReport`].
pub(super) const SURVEY_PROBE: [u8; 1] = [2];
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// What one node has of a group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ReplicaReport {
    #[serde(with = "encoding")]
    last: Option<LogId>,
    /// The highest term that it has voted in or heard of.
    term: u64,
    /// The voters according to its log. A joint consensus has two sets.
    voter_sets: Vec<BTreeSet<u64>>,
    is_behind: bool,
    /// Whether it considers itself the leader, with or without a majority.
    is_leader: bool,
    has_lease: bool,
}

/// What the remaining nodes have of a group.
#[derive(Debug)]
pub struct Survey {
    /// The report of each remaining node, or `None` if it did not reply.
    reports: BTreeMap<u64, Option<ReplicaReport>>,
    /// The members as the asking node last knew them.
    members: BTreeSet<u64>,
}

/// The state of a group according to a [`Survey`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SurveyResult {
    /// These nodes did not reply, so nothing can be concluded.
    Incomplete(Vec<NodeId>),
    /// The group has a leader, and could elect another.
    Working,
    /// The group is electing a leader, or its leader is about to lose its lease.
    Changing,
    /// The group can never elect a leader again.
    MajorityLost {
        /// The node with the newest log, which may be empty.
        best: NodeId,
    },
}

impl Survey {
    /// Returns the state of the group.
    pub fn result(&self) -> SurveyResult {
        let silent = self.reports.iter().filter(|(_, report)| report.is_none());
        let silent = Vec::from_iter(silent.map(|(node, _)| NodeId(*node)));
        let best = self
            .replies()
            .max_by_key(|(node, own)| (own.last, own.is_leader, Reverse(*node)));
        let Some((best, _)) = best.filter(|_| silent.is_empty()) else {
            return SurveyResult::Incomplete(silent);
        };
        let has_leader = self.replies().any(|(_, own)| own.has_lease);
        match (self.has_candidate(), has_leader) {
            (true, true) => SurveyResult::Working,
            (false, false) => SurveyResult::MajorityLost { best: NodeId(best) },
            _ => SurveyResult::Changing,
        }
    }

    /// Returns whether the remaining nodes can elect a leader once those that did not reply are
    /// back. Returns false if no node that replied knows the members.
    pub fn keeps_majority(&self) -> bool {
        let is_silent = |node: &u64| matches!(self.reports.get(node), Some(None));
        let votes = |node: &u64| match self.reports.get(node) {
            Some(Some(own)) => !own.is_behind,
            Some(None) => true,
            None => false,
        };
        self.has_candidate()
            || (self.members.iter().any(is_silent) && is_majority(&self.members, votes))
    }

    /// Returns whether a node that replied has a log with members.
    pub fn is_founded(&self) -> bool {
        self.replies().any(|(_, own)| !own.voter_sets.is_empty())
    }

    /// Returns whether the newest log is that of a member that kept up. That of a former member can
    /// be of any age.
    pub fn has_replica(&self) -> bool {
        let newest = self.replies().filter_map(|(_, own)| own.last).max();
        self.replies().any(|(node, own)| {
            let is_member = own.voter_sets.last().is_some_and(|set| set.contains(&node));
            own.last == newest && is_member && !own.is_behind
        })
    }

    /// Returns whether all nodes replied, and no log names this node as a voter.
    pub fn excludes(&self, node: NodeId) -> bool {
        let lacks_node =
            |own: &ReplicaReport| own.voter_sets.iter().all(|set| !set.contains(&node.0));
        let mut reports = self.reports.values();
        reports.all(|report| report.as_ref().is_some_and(lacks_node))
    }

    pub(super) fn highest_term(&self) -> u64 {
        self.replies().map(|(_, own)| own.term).max().unwrap_or(0)
    }

    fn replies(&self) -> impl Iterator<Item = (u64, &ReplicaReport)> {
        let reports = self.reports.iter();
        reports.filter_map(|(node, report)| Some((*node, report.as_ref()?)))
    }

    /// Returns whether a node that replied could win an election. Silent nodes count as votes.
    fn has_candidate(&self) -> bool {
        self.replies().any(|(node, candidate)| {
            let sets = &candidate.voter_sets;
            let votes = |voter: &u64| self.would_vote(*voter, candidate);
            sets.iter().any(|set| set.contains(&node))
                && votes(&node)
                && sets.iter().all(|set| is_majority(set, votes))
        })
    }

    fn would_vote(&self, voter: u64, candidate: &ReplicaReport) -> bool {
        let Some(report) = self.reports.get(&voter) else {
            return false;
        };
        report.as_ref().is_none_or(|own| {
            // A member that is behind votes only if all members reply to it. See `bootstrap`.
            let never_votes = own.is_behind
                && self.names_removed_node(candidate)
                && (own.voter_sets.is_empty() || self.names_removed_node(own));
            own.last <= candidate.last && !never_votes
        })
    }

    fn names_removed_node(&self, report: &ReplicaReport) -> bool {
        let mut voters = report.voter_sets.iter().flatten();
        voters.any(|voter| !self.reports.contains_key(voter))
    }
}

/// Asks these nodes and this one. All other nodes count as removed.
pub(super) async fn run(replica: &Replica, bootstrap: &Bootstrap, others: &[NodeId]) -> Survey {
    let mut calls = Vec::new();
    for node in others.iter().copied().chain([replica.node()]) {
        calls.push(async move {
            let report = timeout(REPLY_TIMEOUT, report_of(replica, bootstrap, node)).await;
            (node.0, report.ok().flatten())
        });
    }
    let reports = futures::future::join_all(calls).await;
    Survey {
        reports: reports.into_iter().collect(),
        members: replica.members(),
    }
}

async fn report_of(
    replica: &Replica,
    bootstrap: &Bootstrap,
    node: NodeId,
) -> Option<ReplicaReport> {
    if node == replica.node() {
        return own_report(replica, bootstrap).await;
    }
    let kind = LinkFrameKind::Probe;
    let reply = replica.call(node, kind, &SURVEY_PROBE);
    let reply = reply.await.ok()?;
    let report: Option<ReplicaReport> = postcard::from_bytes(&reply).ok()?;
    report.filter(|report| validation::check_term(report.term).is_ok())
}

/// Returns `None` while openraft is stopped, or this node may still initialize the group.
pub(super) async fn own_report(replica: &Replica, bootstrap: &Bootstrap) -> Option<ReplicaReport> {
    let is_behind = bootstrap.is_behind();
    if !is_behind && !bootstrap.may_vote() {
        return None;
    }
    let (raft, last) = (replica.raft()?, replica.log.last_log_id());
    let voter_sets = raft.with_raft_state(|state| {
        let membership = state.membership_state.effective().membership();
        membership.get_joint_config().clone()
    });
    let mut voter_sets = voter_sets.await.ok()?;
    voter_sets.retain(|set| !set.is_empty());
    let voted_in = replica.log.vote().map_or(0, |vote| vote.leader_id.term);
    Some(ReplicaReport {
        last,
        term: voted_in.max(replica.non_member.last_term()),
        voter_sets,
        is_behind,
        is_leader: replica.leading_term().is_some(),
        has_lease: replica.has_lease_now(),
    })
}

#[cfg(test)]
mod tests {
    use super::super::types::leader_id;
    use super::*;

    /// The report of a node whose log ends at `index`, or is empty if it has no voters.
    fn report(index: u64, voter_sets: &[&[u64]]) -> ReplicaReport {
        let is_blank = voter_sets.is_empty();
        let sets = voter_sets.iter().map(|set| set.iter().copied().collect());
        ReplicaReport {
            last: (!is_blank).then(|| LogId::new(leader_id(2, 5), index)),
            term: 2,
            voter_sets: sets.collect(),
            is_behind: is_blank,
            is_leader: false,
            has_lease: false,
        }
    }

    /// A survey of nodes 1 to 3, after nodes 4 and 5 were removed.
    fn survey(reports: [ReplicaReport; 3]) -> Survey {
        Survey {
            reports: (1..).zip(reports.map(Some)).collect(),
            members: BTreeSet::new(),
        }
    }

    fn lost(best: u64) -> SurveyResult {
        SurveyResult::MajorityLost { best: NodeId(best) }
    }

    #[test]
    fn a_group_without_a_majority_continues_from_its_newest_log() {
        let all: &[&[u64]] = &[&[2, 3, 4, 5]];
        let two = survey([report(0, &[]), report(8, all), report(9, all)]);
        assert_eq!(two.result(), lost(3));
        assert!(two.has_replica() && !two.keeps_majority());
        assert!(two.excludes(NodeId(1)) && !two.excludes(NodeId(2)));
        let none = survey([report(0, &[]), report(0, &[]), report(0, &[])]);
        assert_eq!(none.result(), lost(1));
        assert!(!none.has_replica());
        assert!(two.is_founded() && !none.is_founded());
        let (first, last) = (report(3, &[&[1, 2, 4]]), report(7, &[&[2, 4], &[4]]));
        let former = survey([first, last, report(0, &[])]);
        assert_eq!(former.result(), lost(2));
        assert!(!former.has_replica());
    }

    #[test]
    fn majority_is_not_lost_while_any_node_can_be_elected() {
        // Only a learner has the entry that would add node 5.
        let (old, new): (&[u64], &[u64]) = (&[1, 2, 4], &[1, 2, 4, 5]);
        let reports = [report(8, &[old]), report(8, &[old]), report(9, &[old, new])];
        assert_eq!(survey(reports).result(), SurveyResult::Changing);
        let reports = [report(9, &[old, new]), report(8, &[old]), report(0, &[])];
        assert_eq!(survey(reports).result(), lost(1));
    }

    #[test]
    fn majority_is_not_lost_while_a_leader_has_a_lease() {
        let leader = |voters: &[u64]| ReplicaReport {
            has_lease: true,
            ..report(9, &[voters])
        };
        let with = |voters| survey([leader(voters), report(0, &[]), report(0, &[])]).result();
        assert_eq!(with(&[1, 4]), SurveyResult::Changing);
        assert_eq!(with(&[1]), SurveyResult::Working);
    }

    #[test]
    fn a_member_that_lost_its_disk_does_not_vote_without_the_removed_one() {
        let with = |voters: &[u64]| survey([report(9, &[voters]), report(0, &[]), report(0, &[])]);
        assert_eq!(with(&[1, 2, 4]).result(), lost(1));
        assert_eq!(with(&[1, 2, 3]).result(), SurveyResult::Changing);
    }

    #[test]
    fn a_node_that_does_not_reply_may_still_vote() {
        let mut survey = survey([report(0, &[]), report(0, &[]), report(0, &[])]);
        survey.reports.extend([(2, None), (3, None)]);
        let silent = vec![NodeId(2), NodeId(3)];
        assert_eq!(survey.result(), SurveyResult::Incomplete(silent));
        assert!(!survey.keeps_majority() && !survey.excludes(NodeId(1)));
        survey.members = BTreeSet::from([2, 3, 4]);
        assert!(survey.keeps_majority());
        survey.members = BTreeSet::from([3, 4, 5]);
        assert!(!survey.keeps_majority());
    }
}
