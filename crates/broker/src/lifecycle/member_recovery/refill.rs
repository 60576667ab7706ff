//! Refills the segments of a quorum queue that has lost messages whose ids are unknown.
//!
//! A member's segments and checkpoint hold the live messages up to its covered index, and its log
//! holds the later ones. So the log and the segments of any one intact member list everything that
//! this one may lack.
//!
//! If every member has lost a part, the queue gets what any of them has. Segments are mostly in id
//! order, so the neighbours of a lost part bound its ids. An operator is needed only if those ranges
//! overlap on all members, and no log has entries for the overlap that are known to be committed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use amqp::Properties;
use broker_core::metadata::QueueRecord;
use broker_core::queue::{ArrivalRules, EntryId};
use broker_core::work_queue::delivery_time;
use bytes::Bytes;
use storage::{DamagedDirectory, LogStreamId, StorageError, StoreId, StoredItem};

use super::remains::Remains;
use super::round::{Obstacle, Round};
use crate::format::attributes::{Attributes, uncounted};
use crate::format::batch::{self, BatchCommand, Blob, EntryMeta, commands_with_messages};
use crate::format::checkpoint::QueueCheckpoint;
use crate::format::ids::{first_id_after, index_of};
use crate::queue::work::restored_ttl_start;
use crate::replication::protocol::salvage::{SalvageCall, SalvageReply};

/// The id ranges in which a member may lack messages.
#[derive(Default)]
struct Holes {
    ranges: Vec<Range<u64>>,
    /// The damaged messages whose ids are known.
    damaged: Vec<u64>,
    /// The id after the last one that was listed.
    next: u64,
    is_unordered: bool,
}

impl Holes {
    /// Adds the index of the next segment.
    fn add(&mut self, index: &[Option<u64>], damaged: &[u64]) {
        self.damaged.extend(damaged);
        for item in index {
            let open = self.ranges.last_mut().filter(|range| range.end == u64::MAX);
            match (*item, open) {
                (None, None) => self.ranges.push(self.next..u64::MAX),
                (Some(id), Some(open)) => open.end = id,
                _ => {}
            }
            self.is_unordered |= item.is_some_and(|id| id < self.next);
            self.next = item.map_or(self.next, |id| id.saturating_add(1));
        }
    }

    /// Keeps those parts of `unknown` that this member lacks too, or that begin at `end`.
    fn narrow(&self, unknown: &mut Vec<Range<u64>>, end: u64) {
        if self.is_unordered && !self.ranges.is_empty() {
            return;
        }
        let lacking = self
            .ranges
            .iter()
            .cloned()
            .chain(self.damaged.iter().map(|id| *id..id.saturating_add(1)))
            .chain(std::iter::once(end..u64::MAX));
        let common = lacking.flat_map(|own| {
            unknown
                .iter()
                .map(move |range| range.start.max(own.start)..range.end.min(own.end))
        });
        *unknown = common.filter(|range| !range.is_empty()).collect();
    }
}

/// The progress of one queue, which lasts from round to round.
pub(super) struct Refill {
    queue: Arc<QueueRecord>,
    is_delay_store: bool,
    stream: LogStreamId,
    checkpoint: QueueCheckpoint,
    /// The ids of each segment of this node.
    spans: Vec<(u32, RangeInclusive<u64>)>,
    holes: Holes,
    /// Messages that were removed up to the covered index. The checkpoint lists only stored ones.
    removed: BTreeSet<u64>,
    pub(super) fetched: BTreeSet<u64>,
}

/// What one round has found out about a queue.
struct Search {
    /// Segments must hold every live message below this id (`queue::segments::lazy_load`).
    end: u64,
    /// The ids of which no node has said yet whether they belong to live messages.
    unknown: Vec<Range<u64>>,
    /// Live messages that a node has listed and could not read.
    unreadable: BTreeSet<u64>,
}

impl Search {
    /// Notes that the live messages with these ids are known.
    fn mark_known(&mut self, known: Range<u64>) {
        if known.is_empty() {
            return;
        }
        let parts = self.unknown.iter().flat_map(|ids| {
            [
                ids.start..ids.end.min(known.start),
                ids.start.max(known.end)..ids.end,
            ]
        });
        self.unknown = parts.filter(|ids| !ids.is_empty()).collect();
    }
}

impl Refill {
    pub(super) fn new(
        remains: &Remains,
        queue: Arc<QueueRecord>,
        is_delay_store: bool,
        stream: LogStreamId,
    ) -> Result<Self, StorageError> {
        let (store, mut spans, mut holes) = (StoreId(queue.id.0), Vec::new(), Holes::default());
        for segment in remains.segments.of(store) {
            let index = remains.segments.index(store, segment)?;
            holes.add(&index.items, &index.damaged);
            let ids = index.items.iter().flatten();
            spans.extend(
                ids.clone()
                    .min()
                    .zip(ids.max())
                    .map(|(first, last)| (segment, *first..=*last)),
            );
        }
        Ok(Self {
            checkpoint: remains.queue_checkpoint(store),
            queue,
            is_delay_store,
            stream,
            spans,
            holes,
            removed: BTreeSet::new(),
            fetched: BTreeSet::new(),
        })
    }

    fn store(&self) -> StoreId {
        StoreId(self.queue.id.0)
    }

    /// Fetches what the other nodes have. Returns what keeps the queue from being complete.
    pub(super) fn run(
        &mut self,
        round: &Round<'_>,
        dir: &mut DamagedDirectory,
    ) -> Result<Option<Obstacle>, StorageError> {
        let (own, reports) = (round.own_report(self.stream), round.reports(self.stream));
        let members = reports
            .replies()
            .filter(|(node, other)| *node != round.me && other.has_voter(*node));
        let mut members = Vec::from_iter(members.map(|(node, other)| (node, other.covered)));
        members.sort_by_key(|(_, covered)| Reverse(*covered));

        // The log comes first, because a running node moves messages from there to its segments.
        let oldest = members.last().map_or(own.covered, |(_, covered)| *covered);
        let logged_after = match own
            .whole
            .map(|last| round.fetch_entries(self.stream, last, oldest))
        {
            Some(Err(obstacle)) => return Ok(Some(obstacle)),
            fetched => fetched.and_then(Result::ok).unwrap_or(0),
        };
        let last_stored = round
            .remains
            .last_ids
            .get(&self.store())
            .copied()
            .unwrap_or(0);
        let before_log = self.checkpoint.floor.max(first_id_after(0))..first_id_after(logged_after);
        let mut search = Search {
            end: first_id_after(own.covered).max(last_stored),
            unknown: Vec::from_iter(Some(before_log).filter(|ids| !ids.is_empty())),
            unreadable: BTreeSet::new(),
        };
        let batches = round.remains.logs[&self.stream].lock().batches();
        let logged = self.read_log(batches, own.covered);
        self.add_lacking(dir, logged, &search)?;
        if search.unknown.is_empty() {
            return Ok(None);
        }

        let mut obstacle = Obstacle::require_voters(&reports).err();
        let mut is_listed = false;
        for (node, covered) in members {
            // A member that lags has removed messages too, so it is the last resort.
            let is_current = covered >= logged_after;
            if !is_current && obstacle.is_some() {
                break;
            }
            let Some(holes) = self.fetch_from(node, round, dir, &mut search, is_listed)? else {
                obstacle = Some(Obstacle::silent(node));
                continue;
            };
            holes.narrow(&mut search.unknown, first_id_after(covered));
            is_listed |= is_current && holes.ranges.is_empty() && holes.damaged.is_empty();
            if is_listed && search.unreadable.is_empty() {
                return Ok(None);
            }
        }
        self.holes.narrow(&mut search.unknown, u64::MAX);
        // An entry that no member has may have removed messages of earlier entries, so those are used
        // only when all members have answered.
        if obstacle.is_none() {
            obstacle = self.fetch_before_gap(round, dir, &mut search)?;
        }
        let is_complete = search.unknown.is_empty() && search.unreadable.is_empty();
        let is_member = reports.best().is_none_or(|best| best.has_voter(round.me));
        let may_start = is_complete || round.is_loss_accepted || !is_member;
        Ok(obstacle.or((!may_start).then_some(Obstacle::NoCopy)))
    }

    /// Looks for the remaining messages in the log entries before the newest one that no member has. A
    /// lagging member can have them there, and not yet in its segments.
    fn fetch_before_gap(
        &mut self,
        round: &Round<'_>,
        dir: &mut DamagedDirectory,
        search: &mut Search,
    ) -> Result<Option<Obstacle>, StorageError> {
        let (log, own) = (
            &round.remains.logs[&self.stream],
            round.own_report(self.stream),
        );
        let Some(gap) = own.whole.and_then(|last| log.lock().missing(last)) else {
            return Ok(None);
        };
        let unreadable = search.unreadable.iter().map(|id| *id..id.saturating_add(1));
        for ids in Vec::from_iter(search.unknown.iter().cloned().chain(unreadable)) {
            let last_index = index_of(EntryId(ids.end - 1)).min(gap.index() - 1);
            let Some(last) = gap.earlier_of_same_leader(last_index) else {
                continue;
            };
            let after = index_of(EntryId(ids.start)).saturating_sub(1);
            let logged_after = match round.fetch_entries(self.stream, last, after) {
                Ok(index) => index,
                Err(obstacle) => return Ok(Some(obstacle)),
            };
            let batches = log.lock().batches_up_to(last);
            let mut logged = self.read_log(batches, own.covered);
            logged.retain(|id, _| ids.contains(id));
            self.add_lacking(dir, logged, search)?;
            search.mark_known(
                ids.start.max(first_id_after(logged_after))
                    ..ids.end.min(first_id_after(last_index)),
            );
        }
        search.unreadable.retain(|id| !self.fetched.contains(id));
        Ok(None)
    }

    /// Fetches from the segments of one node; if `is_listed`, only the unreadable messages. Returns
    /// `None` if it stops answering.
    fn fetch_from(
        &mut self,
        node: u64,
        round: &Round<'_>,
        dir: &mut DamagedDirectory,
        search: &mut Search,
        is_listed: bool,
    ) -> Result<Option<Holes>, StorageError> {
        let store = self.store();
        let Some(SalvageReply::Checkpoint(saved)) =
            round.call(node, store, SalvageCall::Checkpoint)
        else {
            return Ok(None);
        };
        let theirs = saved
            .and_then(|saved| QueueCheckpoint::read(&saved))
            .unwrap_or_default();
        search
            .unknown
            .iter_mut()
            .for_each(|ids| ids.start = ids.start.max(theirs.floor));
        search.unknown.retain(|ids| !ids.is_empty());
        let (mut holes, mut after) = (Holes::default(), None);
        // A compaction moves messages only to later segments.
        while let Some(SalvageReply::Index(next)) =
            round.call(node, store, SalvageCall::Index { after })
        {
            let Some((segment, index, damaged)) = next else {
                search
                    .unreadable
                    .retain(|id| !self.fetched.contains(id) && !theirs.is_removed(*id));
                return Ok(Some(holes));
            };
            after = Some(segment);
            holes.add(&index, &damaged);
            let is_wanted = |id: &u64| {
                !theirs.is_removed(*id) && (!is_listed || search.unreadable.contains(id))
            };
            let mut ids =
                self.lacking(dir, index.into_iter().flatten().filter(is_wanted), search)?;
            while !ids.is_empty() {
                let call = SalvageCall::Items {
                    segment,
                    ids: ids.clone(),
                };
                let Some(SalvageReply::Items(mut items)) = round.call(node, store, call) else {
                    return Ok(None);
                };
                items.retain(|(id, _, item)| Blob::parse(item).is_some() && ids.remove(id));
                if items.is_empty() {
                    search.unreadable.append(&mut ids);
                }
                self.add(dir, &items)?;
            }
        }
        Ok(None)
    }

    /// Returns those ids that this node's segments should have and do not.
    fn lacking(
        &self,
        dir: &DamagedDirectory,
        ids: impl Iterator<Item = u64>,
        search: &Search,
    ) -> Result<BTreeSet<u64>, StorageError> {
        let is_dead = |id: &u64| self.checkpoint.is_removed(*id) || self.removed.contains(id);
        let mut ids = BTreeSet::from_iter(
            ids.filter(|id| *id < search.end && !is_dead(id) && !self.fetched.contains(id)),
        );
        for (segment, span) in &self.spans {
            if ids.range(span.clone()).next().is_some() {
                for id in dir
                    .segments
                    .index(self.store(), *segment)?
                    .items
                    .iter()
                    .flatten()
                {
                    ids.remove(id);
                }
            }
        }
        Ok(ids)
    }

    fn add_lacking(
        &mut self,
        dir: &mut DamagedDirectory,
        mut items: BTreeMap<u64, StoredItem>,
        search: &Search,
    ) -> Result<(), StorageError> {
        let lacking = self.lacking(dir, items.keys().copied(), search)?;
        let items = Vec::from_iter(lacking.iter().filter_map(|id| items.remove(id)));
        self.add(dir, &items)
    }

    fn add(
        &mut self,
        dir: &mut DamagedDirectory,
        items: &[StoredItem],
    ) -> Result<(), StorageError> {
        if !items.is_empty() {
            dir.add_segment(self.store(), items)?;
            self.fetched.extend(items.iter().map(|(id, ..)| id));
        }
        Ok(())
    }

    /// Returns the queue's messages in these batches, and records its removals up to the covered index.
    fn read_log(&mut self, batches: Vec<(u64, Bytes)>, covered: u64) -> BTreeMap<u64, StoredItem> {
        let (own, mut items) = (self.queue.id.0, BTreeMap::new());
        let present = ArrivalRules::of(&self.queue.settings);
        for (index, batch) in batches {
            let rules = batch::rules(&batch).map_or(present, |logged| logged.of(own));
            for command in commands_with_messages(index, &batch) {
                match command {
                    (BatchCommand::Publish { meta, targets, .. }, Some((EntryId(id), blob))) => {
                        if targets.iter().any(|queue| queue == own)
                            && let Some(attributes) = self.attributes(rules, &meta, &blob)
                        {
                            items.insert(id, (id, attributes.pack(), blob));
                        }
                    }
                    (BatchCommand::Remove { queue, entries, .. }, _)
                        if queue == own && index <= covered =>
                    {
                        self.removed.extend(entries.iter());
                    }
                    _ => {}
                }
            }
        }
        items
    }

    fn attributes(
        &self,
        rules: ArrivalRules,
        meta: &EntryMeta,
        bytes: &Bytes,
    ) -> Option<Attributes> {
        let blob = Blob::parse(bytes)?;
        let is_scheduled = meta.has_delivery_time && !self.is_delay_store;
        let due = is_scheduled.then(|| delivery_time(Properties::trusted(blob.properties)).ok()?);
        let ttl_start = restored_ttl_start(due.flatten(), meta.published_at);
        let lengths = blob.lengths();
        Some(Attributes {
            expires_at: rules.expiry(
                ttl_start,
                meta.expires_at.map(|at| at.since(meta.published_at)),
            ),
            priority: meta.priority,
            uncounted_bytes: uncounted(
                bytes.len(),
                lengths.properties.saturating_add(lengths.body),
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the ranges below 100 that all members lack. 0 stands for a lost part.
    fn lacking_everywhere(members: &[&[u64]]) -> Vec<(u64, u64)> {
        let mut unknown = Vec::from_iter(Some(0..100));
        for ids in members {
            let mut holes = Holes::default();
            holes.add(
                &ids.iter()
                    .map(|id| Some(*id).filter(|id| *id > 0))
                    .collect::<Vec<_>>(),
                &[],
            );
            holes.narrow(&mut unknown, 100);
        }
        unknown
            .into_iter()
            .map(|ids| (ids.start, ids.end))
            .collect()
    }

    #[test]
    fn only_parts_that_overlap_on_all_members_are_lost() {
        assert_eq!(
            lacking_everywhere(&[&[0, 20, 30], &[10, 0, 30], &[10, 20, 0]]),
            []
        );
        assert_eq!(lacking_everywhere(&[&[10, 0, 0, 30], &[10, 0]]), [(11, 30)]);
    }

    #[test]
    fn damaged_neighbours_with_known_ids_do_not_overlap() {
        let mut unknown = Vec::from_iter(Some(0..100));
        for (intact, damaged, left) in [(20, 10, 1), (10, 20, 0)] {
            let mut holes = Holes::default();
            holes.add(&[Some(intact)], &[damaged]);
            holes.narrow(&mut unknown, 100);
            assert_eq!(unknown.len(), left);
        }
    }

    #[test]
    fn only_the_ids_that_were_read_become_known() {
        let mut search = Search {
            end: 100,
            unknown: vec![10..20, 30..31, 40..50],
            unreadable: BTreeSet::new(),
        };
        search.mark_known(Range { start: 45, end: 42 });
        search.mark_known(12..15);
        search.mark_known(30..31);
        assert_eq!(search.unknown, [10..12, 15..20, 40..50]);
    }

    #[test]
    fn segments_that_are_out_of_order_do_not_bound_a_lost_part() {
        assert_eq!(lacking_everywhere(&[&[20, 0, 40, 10]]), [(0, 100)]);
        assert_eq!(lacking_everywhere(&[&[20, 40, 10]]), []);
    }
}
