//! The options with which a replica group is opened: its timeouts and its initial members.

use super::bootstrap::Founding;
use crate::group::NodeId;

/// How patient the members of a group are with each other.
#[derive(Debug, Clone, Copy)]
pub struct RaftTimes {
    /// A leader shows itself this often.
    pub heartbeat_ms: u64,
    /// A member that hears nothing for a time between these two wants to lead.
    pub election_ms_min: u64,
    /// See `election_ms_min`.
    pub election_ms_max: u64,
}

impl Default for RaftTimes {
    /// A dead leader is replaced within two seconds, and a sync of half a second is no death: a
    /// member waits for the longest of these times and then for one between the two.
    fn default() -> Self {
        Self {
            heartbeat_ms: 200,
            election_ms_min: 450,
            election_ms_max: 800,
        }
    }
}

/// With whom a node takes part in a group.
#[derive(Debug, Clone, Copy)]
pub enum Beginning<'a> {
    /// With the members that the log names. A group that nobody knows yet begins with these, which must
    /// be the same on each of them.
    With(&'a [NodeId]),
    /// The same, but the group begins with this node only if that other one did.
    After(&'a Founding, &'a [NodeId]),
    /// The other members are gone for good, and this node goes on without them. Loses what only they had.
    Alone,
}
