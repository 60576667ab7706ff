//! What a node has found in its checks for problems.
//!
//! A *finding* is one node's view of a problem. It holds figures and no sentences, because a node
//! can have one for each of its queues, and only the few that a response lists are ever described.
//! [`crate::diagnosis::problems`] runs the checks and describes the findings.

mod backlogs;
mod condition;
mod incident_copies;
mod onsets;
mod unroutable;
mod zone_risks;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use bridge::LinkStatus;
use broker::admin::QueueCursor;
use broker_core::metadata::QueueId;
use management_api::{HoldReason, Problem};
use parking_lot::Mutex;

pub(crate) use backlogs::Backlogs;
pub(crate) use condition::{
    BlockCause, Condition, DiskFigures, Drops, Kind, MemoryShortage, NodeCondition, QueueCondition,
    RefusedDeclaration, StuckConsumer,
};
pub(crate) use incident_copies::{IncidentCopies, IncidentList, is_newer};
pub(crate) use onsets::{Onsets, Tracked};
pub(crate) use unroutable::UnroutableHistory;
pub(crate) use zone_risks::ZoneRisks;

/// A problem that this node has found.
pub(crate) struct Finding {
    pub(crate) condition: Condition,
    /// When it began or was first noticed, in milliseconds since the epoch.
    pub(crate) since_ms: u64,
}

impl Finding {
    pub(crate) fn severity(&self) -> &'static str {
        if self.condition.is_critical() {
            Problem::CRITICAL
        } else {
            Problem::WARNING
        }
    }

    /// Returns the queue and the kind, if the finding is about a queue.
    pub(crate) fn queue_kind(&self) -> Option<(QueueId, Kind)> {
        Some((self.condition.queue()?.id, self.condition.kind()))
    }
}

/// The result of the latest check, and what the next one needs to know of earlier ones.
#[derive(Default)]
pub(crate) struct CheckState {
    pub(crate) checked_at: Option<Instant>,
    /// The most urgent first.
    pub(crate) findings: Arc<Vec<Finding>>,
    pub(crate) onsets: Onsets,
    pub(crate) backlogs: Backlogs,
    /// By the id of the exchange's counters.
    pub(crate) unroutable: HashMap<u64, UnroutableHistory>,
    pub(crate) cursor: QueueCursor,
}

/// The findings of this node, and the kinds of problem that the queues of all nodes have.
#[derive(Default)]
pub(crate) struct FindingStore {
    /// Locked for the whole of a check. Queue listings do not need it.
    pub(crate) state: Mutex<CheckState>,
    /// Sorted, like `remote_kinds`.
    local_kinds: Mutex<Vec<(QueueId, Kind)>>,
    remote_kinds: Mutex<Vec<(QueueId, Kind)>>,
    pub(crate) incident_copies: IncidentCopies,
    /// The shovels of other nodes that wait for their destinations.
    pub(crate) remote_waiting_shovels: Mutex<Vec<LinkStatus>>,
    /// The names of the clients that are about to count as stuck, or do so already.
    pub(crate) slow_clients: Mutex<BTreeSet<String>>,
    /// What held the publishes of those clients when their nodes were last asked.
    pub(crate) blocked_clients: Mutex<HashMap<String, Vec<HoldReason>>>,
}

impl FindingStore {
    pub(crate) fn set_local_kinds(&self, mut kinds: Vec<(QueueId, Kind)>) {
        kinds.sort_unstable();
        *self.local_kinds.lock() = kinds;
    }

    pub(crate) fn set_remote_kinds(&self, mut kinds: Vec<(QueueId, Kind)>) {
        kinds.sort_unstable();
        *self.remote_kinds.lock() = kinds;
    }

    /// Returns whether any queue of the cluster has a problem of one of these kinds.
    pub(crate) fn has_any_queue(&self, kinds: &[Kind]) -> bool {
        let mut tables = [&self.local_kinds, &self.remote_kinds].into_iter();
        tables.any(|table| table.lock().iter().any(|(_, kind)| kinds.contains(kind)))
    }

    /// Returns the kinds of a queue's problems on any node, in the order of [`Kind`].
    pub(crate) fn kinds_of(&self, queue: QueueId) -> Vec<Kind> {
        let mut kinds = Vec::new();
        for table in [&self.local_kinds, &self.remote_kinds] {
            let table = table.lock();
            let first = table.partition_point(|(id, _)| *id < queue);
            let rows = table[first..].iter().take_while(|(id, _)| *id == queue);
            kinds.extend(rows.map(|(_, kind)| *kind));
        }
        kinds.sort_unstable();
        kinds.dedup();
        kinds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_has_each_kind_once_whichever_nodes_found_it() {
        let store = FindingStore::default();
        let (one, two) = (QueueId(1), QueueId(2));
        store.set_local_kinds(vec![
            (two, Kind::ConsumerStuck),
            (one, Kind::QueueGrowing),
            (two, Kind::PublishersBlocked),
        ]);
        store.set_remote_kinds(vec![(two, Kind::PublishersBlocked)]);
        assert_eq!(store.kinds_of(one), [Kind::QueueGrowing]);
        assert_eq!(
            store.kinds_of(two),
            [Kind::PublishersBlocked, Kind::ConsumerStuck]
        );
        assert!(store.kinds_of(QueueId(3)).is_empty());
    }
}
