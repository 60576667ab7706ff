//! Names the feature flag that each query needs before it may be sent.
//!
//! A node of the previous release stays silent for a query that it cannot read, and ignores a field that
//! it does not know. Such a query gets no second mode. It is refused until the flag is on.

use broker_core::metadata::Feature;

use super::{PeerQuery, QueueOperationKind};

impl PeerQuery {
    /// Returns the feature that this query needs, and the words for it in the refusal. A variant or a
    /// field that the previous release does not know needs an arm of its own.
    pub(super) fn needed_feature(&self) -> Option<(Feature, &'static str)> {
        use {PeerQuery as Q, QueueOperationKind as K};
        match self {
            Q::Forward(operation) => match operation.work {
                K::Peek
                | K::Unacked
                | K::Move(_)
                | K::Deaths
                | K::Groups
                | K::Discard(_)
                | K::DiscardDelayed(_) => None,
            },
            Q::Node
            | Q::RunAction(..)
            | Q::Memory
            | Q::MemoryTree
            | Q::Disk(..)
            | Q::Scrub { .. }
            | Q::Groups
            | Q::Audit
            | Q::Incidents(..)
            | Q::ClearAuthCache
            | Q::Permission(..)
            | Q::Connections
            | Q::Channels
            | Q::Connection(..)
            | Q::Channel(..)
            | Q::Close { .. }
            | Q::Summary
            | Q::Publishers { .. }
            | Q::Consumers(..)
            | Q::Traffic(..)
            | Q::Queue(..)
            | Q::QueueOwners(..)
            | Q::Why { .. }
            | Q::Scan(..)
            | Q::DelayedMessages
            | Q::DelayedPage(..)
            | Q::ExpiringQueues(..)
            | Q::ParkedQueues
            | Q::Problems(..)
            | Q::QueueProblems
            | Q::Links
            | Q::RestartLink(..) => None,
        }
    }
}
