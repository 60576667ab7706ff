//! One round of questions to the other nodes, and the recovery of the Raft logs in it.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::metadata::Metadata;
use cluster::{LogPosition, LogReport, LogReports, NodeId};
use storage::{LogStreamId, StoreId};

use super::remains::{Remains, record_of, replicated_stream};
use crate::format::ids::{METADATA_STORE, METADATA_STREAM};
use crate::replication::protocol::salvage::{SalvageCall, SalvageReply};
use crate::replication::salvage::{LogEnds, SalvageLinks};

/// Why a log or a queue is not recovered yet.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    /// These nodes did not answer.
    Silent(BTreeSet<u64>),
    /// All members have answered, and something may still be missing.
    NoCopy,
    /// The same for definitions that other stored data depends on.
    NoDefinitions,
}

impl Obstacle {
    pub(super) fn silent(node: u64) -> Self {
        Self::Silent(BTreeSet::from([node]))
    }

    /// Fails unless all voters have replied.
    pub(super) fn require_voters(reports: &LogReports) -> Result<(), Self> {
        let silent = reports.silent_voters();
        if silent.is_empty() {
            Ok(())
        } else {
            Err(Self::Silent(silent))
        }
    }
}

pub(super) struct Round<'a> {
    pub(super) me: u64,
    pub(super) remains: &'a Remains,
    pub(super) links: &'a SalvageLinks,
    /// What each other node has of each log, if it has replied.
    pub(super) replies: BTreeMap<u64, Option<BTreeMap<u32, LogReport>>>,
    pub(super) is_loss_accepted: bool,
    /// Whether the other members may still be starting.
    pub(super) is_early: bool,
}

impl Round<'_> {
    pub(super) fn call(
        &self,
        node: u64,
        store: StoreId,
        call: SalvageCall,
    ) -> Option<SalvageReply> {
        self.links.call(NodeId(node), store, call)
    }

    pub(super) fn ask_for_reports(&mut self, node: u64) {
        let reports = match self.call(node, StoreId(0), SalvageCall::Reports) {
            Some(SalvageReply::Reports(reports)) => Some(reports),
            _ => None,
        };
        self.replies.insert(node, reports);
    }

    pub(super) fn own_report(&self, stream: LogStreamId) -> LogReport {
        self.remains.logs[&stream].lock().report()
    }

    /// Returns the reports of the other nodes and this one.
    pub(super) fn reports(&self, stream: LogStreamId) -> LogReports {
        let of_stream =
            |all: &BTreeMap<u32, LogReport>| all.get(&stream.0).cloned().unwrap_or_default();
        let others = self
            .replies
            .iter()
            .map(|(node, all)| (*node, all.as_ref().map(of_stream)));
        LogReports(
            others
                .chain([(self.me, Some(self.own_report(stream)))])
                .collect(),
        )
    }

    /// Returns, where that is known, an entry after which this member has helped to commit nothing.
    pub(super) fn known_ends(&self) -> LogEnds {
        let ends = self.remains.logs.keys().filter_map(|&stream| {
            let (own, reports) = (self.own_report(stream), self.reports(stream));
            if own.is_whole() && !own.is_behind {
                return Some((stream.0, own.whole));
            }
            Some((
                stream.0,
                reports
                    .best()
                    .filter(|_| reports.has_all_committed())?
                    .whole,
            ))
        });
        ends.collect()
    }

    /// Fetches the missing entries above the index `after` of the log that ends with `last`, newest
    /// first. Returns the index of the first one that is still missing, or 0.
    pub(super) fn fetch_entries(
        &self,
        stream: LogStreamId,
        last: LogPosition,
        after: u64,
    ) -> Result<u64, Obstacle> {
        let (log, reports) = (&self.remains.logs[&stream], self.reports(stream));
        let mut missing = log.lock().missing(last);
        while let Some(last) = missing.filter(|missing| missing.index() > after) {
            let mut failure = Ok(last.index());
            for (node, _) in reports
                .replies()
                .filter(|(node, own)| *node != self.me && own.last.is_some())
            {
                let call = SalvageCall::Entries {
                    stream: stream.0,
                    last,
                    after,
                };
                match self.call(node, StoreId(0), call) {
                    Some(SalvageReply::Entries(copies)) => log.lock().supply(copies),
                    _ => failure = Err(Obstacle::silent(node)),
                }
                missing = log.lock().missing(last);
                if missing != Some(last) {
                    break;
                }
            }
            if missing == Some(last) {
                return failure;
            }
        }
        Ok(missing.map_or(0, LogPosition::index))
    }

    /// Succeeds if this member may start with what it has of a log afterwards.
    pub(super) fn recover_log(
        &self,
        stream: LogStreamId,
        metadata: &Metadata,
    ) -> Result<(), Obstacle> {
        let (own, reports) = (self.own_report(stream), self.reports(stream));
        // A node that is not a member takes no entries that it did not have.
        let logs = reports
            .replies()
            .filter(|(_, other)| other.has_voter(self.me));
        let ends = BTreeSet::from_iter(
            logs.flat_map(|(_, other)| [other.whole, other.last])
                .flatten(),
        );
        for last in own.last.into_iter().chain(ends.into_iter().rev()) {
            let now = self.own_report(stream);
            if !now.is_whole() && now.whole < Some(last) {
                self.fetch_entries(stream, last, own.covered)?;
            }
        }
        let reports = self.reports(stream);
        tracing::debug!(stream = stream.0, ?reports, "compared the members' logs");
        if self.own_report(stream).is_whole() {
            return Ok(());
        }
        // A silent member may have the missing entry, and need those that a cut would give up.
        if reports.has_all_committed() && (!self.is_early || reports.silent_voters().is_empty()) {
            return Ok(());
        }
        Obstacle::require_voters(&reports)?;
        if !self.is_loss_accepted {
            return Err(Obstacle::NoCopy);
        }
        self.give_up_entries(stream, &reports, metadata)
    }

    /// Only the member with the newest whole log knows that nobody has applied what it lacks. The
    /// others get the result from it.
    fn give_up_entries(
        &self,
        stream: LogStreamId,
        reports: &LogReports,
        metadata: &Metadata,
    ) -> Result<(), Obstacle> {
        let (remains, whole) = (self.remains, self.own_report(stream).whole);
        let mut log = remains.logs[&stream].lock();
        if stream == METADATA_STREAM {
            // Queue ids follow from the order of the declarations, so none can be left out.
            let saved = remains
                .checkpoints
                .get(&METADATA_STORE)
                .map_or(0, |saved| saved.covered);
            let best = reports.best().and_then(|best| best.whole);
            let lacks_queues =
                whole == best && remains.last_queue >= Some(metadata.next_queue_id().0);
            if lacks_queues || best.is_none_or(|best| saved > best.index()) {
                return Err(Obstacle::NoDefinitions);
            }
        } else if reports.best().is_some_and(|best| best.whole > whole) {
            log.set_end(None);
            return Err(Obstacle::NoCopy);
        } else if let Some(last) = reports.replies().filter_map(|(_, own)| own.last).max() {
            // New messages must not get the ids of stored or removed ones.
            let is_in_group = |store: &StoreId| {
                record_of(metadata, *store)
                    .is_some_and(|queue| replicated_stream(&queue) == Some(stream))
            };
            let used = remains
                .stores()
                .filter(is_in_group)
                .map(|store| remains.last_index_of(store));
            log.fill(last, used.max().unwrap_or(0));
        }
        log.cut();
        Ok(())
    }
}
