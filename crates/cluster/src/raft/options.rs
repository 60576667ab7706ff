//! The options with which a replica group is opened: its timeouts and its initial members.

use super::bootstrap::InitialMemberFlag;
use crate::group::NodeId;

/// The heartbeat interval and election timeouts of a group.
#[derive(Debug, Clone, Copy)]
pub struct RaftTimeouts {
    /// The interval between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The lower bound of the randomized election timeout.
    pub election_ms_min: u64,
    /// The upper bound of the randomized election timeout, and the length of the leader lease.
    pub election_ms_max: u64,
    /// The least time that a leader waits for further entries, which carry its commit index, before it sends
    /// that index by itself. Followers apply entries that much later.
    /// With 0, a member that no commit waits for also gets each entry at once, and the index waits only
    /// for entries that are already proposed.
    pub commit_notice_delay_ms: u64,
}

impl Default for RaftTimeouts {
    /// A dead leader is replaced within two seconds, and a sync of half a second causes no
    /// election. A follower waits for `election_ms_max` and one heartbeat, plus a random time of up
    /// to the difference between the two bounds.
    fn default() -> Self {
        Self {
            heartbeat_ms: 200,
            election_ms_min: 450,
            election_ms_max: 800,
            commit_notice_delay_ms: 0,
        }
    }
}

/// How a group determines its members when it is opened.
#[derive(Debug, Clone, Copy)]
pub enum StartMode<'a> {
    /// Use the members in the log. A new group is initialized with the given ones, which must be
    /// the same on each of them.
    WithMembers(&'a [NodeId]),
    /// The same, but this node initializes the group only if it was an initial member of the group
    /// that the flag comes from.
    IfInitialMember(&'a InitialMemberFlag, &'a [NodeId]),
    /// The other members are permanently lost, and this node continues as the only one. Entries
    /// that only they had are lost.
    ForceNewCluster,
}
