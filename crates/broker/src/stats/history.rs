//! What recently happened to queues and exchanges: their latest removals and their main publishers.
//!
//! One table serves the node, so that all histories share a memory limit and an idle queue has none.
//! Each node records what it does itself, and `replication::gossip::evidence` copies that to the others.
//! An item names the *run* (one start of one node) that recorded it, so copies merge in any order.
//! Nothing is stored on disk. The table's lock may be taken under any other.

mod publishers;
mod removals;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use broker_core::metadata::QueueId;
use broker_core::{ExchangeName, Millis, Timestamp, VhostName};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use self::publishers::Publisher;
pub(crate) use self::publishers::qualified_user;
use self::publishers::{PublisherCount, PublisherList, window_start};
pub(crate) use self::removals::{DESTINATIONS_MAX, SINGLE_REMOVALS_MAX};
use self::removals::{Entry, RemovalList};
pub use self::removals::{REMOVALS_KEPT_MAX, Removal, RemovalCause};
use crate::base::clock;

const REMOVALS_KEPT_FOR: Millis = Millis(24 * 3_600_000);

/// The memory limit is the memory watermark divided by this, within the two bounds below.
const WATERMARK_DIVISOR: u64 = 128;
const BYTES_MIN: usize = 1 << 20;
const BYTES_MAX: usize = 16 << 20;

/// A random number that identifies one start of one node.
pub(crate) type RunId = u32;

/// Returns the memory of a string, with the allocator's overhead.
fn text_bytes(text: &str) -> usize {
    text.len() + 24
}

/// An object that has a history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Subject {
    Queue(QueueId),
    Exchange(VhostName, ExchangeName),
}

/// The latest removals of a queue or an exchange.
#[derive(Clone, Debug)]
pub struct RemovalHistory {
    /// Earlier removals may be missing.
    pub since: Timestamp,
    /// Whether earlier removals were dropped for lack of room, before they were too old.
    pub has_overflowed: bool,
    /// The removals, newest first.
    pub removals: Vec<Removal>,
}

/// The main publishers of a queue.
#[derive(Clone, Debug)]
pub struct MainPublishers {
    /// When their counts begin.
    pub since: Timestamp,
    /// The publishers, largest first.
    pub publishers: Vec<Publisher>,
}

/// Items of one history, for another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HistoryUpdate {
    pub(crate) subject: Subject,
    /// If these are all items that the sender has, since when it has them.
    complete_since: Option<Timestamp>,
    removals: Vec<Entry>,
    publishers: Vec<PublisherCount>,
}

impl HistoryUpdate {
    fn bytes(&self) -> usize {
        let publishers = self.publishers.iter().map(PublisherCount::bytes);
        self.removals
            .iter()
            .map(Entry::bytes)
            .chain(publishers)
            .sum()
    }
}

/// The history of one subject.
#[derive(Default)]
struct Record {
    since: Timestamp,
    /// The number of the latest change, by any node.
    last_change: u64,
    /// The number of this node's first change that the others have not been sent.
    first_unsent: Option<u64>,
    must_resend: bool,
    removals: RemovalList,
    /// Apart from the other removals, which they would soon displace.
    acks: RemovalList,
    publishers: PublisherList,
}

impl Record {
    fn list_for(&mut self, cause: RemovalCause) -> &mut RemovalList {
        if cause.is_ack() {
            &mut self.acks
        } else {
            &mut self.removals
        }
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.removals.entries().iter().chain(self.acks.entries())
    }

    fn bytes(&self) -> usize {
        // The nodes of the table may be half empty.
        let fixed = size_of::<Self>() + 2 * size_of::<(Subject, Box<Self>)>();
        fixed + self.removals.bytes() + self.acks.bytes() + self.publishers.bytes()
    }

    fn take_update(&mut self, subject: Subject, own_run: RunId) -> HistoryUpdate {
        let is_complete = std::mem::take(&mut self.must_resend);
        let first_unsent = self.first_unsent.take().unwrap_or(u64::MAX);
        let is_due =
            |run: RunId, change: u64| is_complete || (run == own_run && change >= first_unsent);
        let publishers = self.publishers.counts().iter();
        HistoryUpdate {
            subject,
            complete_since: is_complete.then_some(self.since),
            removals: self
                .entries()
                .filter(|own| is_due(own.run, own.last))
                .cloned()
                .collect(),
            publishers: publishers
                .filter(|own| is_due(own.run, own.change))
                .cloned()
                .collect(),
        }
    }
}

#[derive(Default)]
struct Table {
    records: BTreeMap<Subject, Box<Record>>,
    /// The node's start, or the last time that records were dropped for lack of memory.
    complete_since: Timestamp,
    changes: u64,
    bytes: usize,
    bytes_max: usize,
}

impl Table {
    /// Calls `change` with a record and the number of this change.
    fn change(&mut self, subject: Subject, change: impl FnOnce(&mut Record, u64)) {
        self.changes += 1;
        let record = self.records.entry(subject).or_default();
        if record.last_change == 0 {
            record.since = self.complete_since;
        } else {
            self.bytes -= record.bytes();
        }
        record.last_change = self.changes;
        change(record, self.changes);
        self.bytes += record.bytes();
        if self.bytes > self.bytes_max {
            self.evict();
        }
    }

    /// Frees a quarter of the limit, from the records that have been unchanged for longest.
    #[cold]
    fn evict(&mut self) {
        let records = self.records.values();
        let mut sizes = Vec::from_iter(records.map(|own| (own.last_change, own.bytes())));
        sizes.sort_unstable();
        let mut last_evicted = 0;
        for (change, bytes) in sizes {
            if self.bytes <= self.bytes_max / 4 * 3 {
                break;
            }
            self.bytes -= bytes;
            last_evicted = change;
        }
        self.records
            .retain(|_, record| record.last_change > last_evicted);
        self.complete_since = clock::now();
    }

    fn retain(&mut self, mut keep: impl FnMut(&Subject, &mut Record) -> bool) {
        self.records.retain(|subject, record| keep(subject, record));
        self.bytes = self.records.values().map(|record| record.bytes()).sum();
    }
}

/// The histories of all queues and exchanges.
pub(crate) struct Histories {
    pub(crate) run: RunId,
    pub(crate) started_at: Timestamp,
    table: Mutex<Table>,
}

impl Default for Histories {
    fn default() -> Self {
        Self::new(rand::random(), clock::now())
    }
}

impl Histories {
    fn new(run: RunId, started_at: Timestamp) -> Self {
        let table = Mutex::new(Table {
            complete_since: started_at,
            bytes_max: BYTES_MIN,
            ..Table::default()
        });
        Self {
            run,
            started_at,
            table,
        }
    }

    pub(crate) fn set_watermark(&self, watermark_bytes: Option<u64>) {
        let share = watermark_bytes.unwrap_or(u64::MAX) / WATERMARK_DIVISOR;
        self.table.lock().bytes_max = share.clamp(BYTES_MIN as u64, BYTES_MAX as u64) as usize;
    }

    /// Returns the memory of all histories, and its limit.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        let table = self.table.lock();
        (table.bytes as u64, table.bytes_max as u64)
    }

    pub(crate) fn add_removal(&self, subject: Subject, removal: Removal) {
        self.table.lock().change(subject, |record, number| {
            record.first_unsent.get_or_insert(number);
            record
                .list_for(removal.cause)
                .add(self.run, number, removal);
        });
    }

    /// Returns whether these messages would be part of a mass removal, so that their ids are not needed.
    pub(crate) fn is_mass_removal(&self, subject: &Subject, removal: &Removal) -> bool {
        let (table, empty) = (self.table.lock(), RemovalList::default());
        let list = table
            .records
            .get(subject)
            .map_or(&empty, |record| &record.removals);
        list.mass_removal(self.run, removal).is_some()
    }

    /// Counts messages of the client with this user and name.
    pub(crate) fn add_publishes(
        &self,
        queue: QueueId,
        now: Timestamp,
        by: (&str, &str),
        messages: u64,
    ) {
        self.table
            .lock()
            .change(Subject::Queue(queue), |record, number| {
                record.first_unsent.get_or_insert(number);
                record.publishers.add((self.run, number), now, by, messages);
            });
    }

    pub(crate) fn removals(&self, subject: &Subject, now: Timestamp) -> RemovalHistory {
        let table = self.table.lock();
        let (mut since, mut removals) = (table.complete_since, Vec::new());
        let mut is_truncated = false;
        if let Some(record) = table.records.get(subject) {
            since = record.since;
            for list in [&record.removals, &record.acks] {
                since = since.max(list.truncated_at().unwrap_or_default());
                is_truncated |= list.truncated_at().is_some();
                removals.extend(list.removals());
            }
        }
        drop(table);
        removals.sort_by_key(|removal: &Removal| removal.at);
        removals.reverse();
        let oldest = Timestamp(now.0.saturating_sub(REMOVALS_KEPT_FOR.0));
        RemovalHistory {
            has_overflowed: since > oldest.max(self.started_at) || is_truncated,
            since: since.max(oldest),
            removals,
        }
    }

    /// Returns, for each queue, the messages that other runs have removed for this cause after `since`.
    pub(crate) fn removed_by_others(
        &self,
        cause: RemovalCause,
        since: Timestamp,
    ) -> Vec<(QueueId, u64)> {
        let table = self.table.lock();
        let counts = table.records.iter().filter_map(|(subject, record)| {
            let Subject::Queue(queue) = subject else {
                return None;
            };
            let others = record
                .removals
                .entries()
                .iter()
                .filter(|own| own.run != self.run);
            let matching =
                others.filter(|own| own.removal.cause == cause && own.removal.at > since);
            Some((*queue, matching.map(|own| own.removal.messages).sum())).filter(|own| own.1 > 0)
        });
        counts.collect()
    }

    pub(crate) fn publishers(&self, queue: QueueId, now: Timestamp) -> MainPublishers {
        let table = self.table.lock();
        let record = table.records.get(&Subject::Queue(queue));
        let since = record.map_or(table.complete_since, |record| record.since);
        MainPublishers {
            since: since.max(window_start(now)),
            publishers: record
                .map(|own| own.publishers.largest())
                .unwrap_or_default(),
        }
    }

    pub(crate) fn remove(&self, subject: &Subject) {
        let mut table = self.table.lock();
        if let Some(record) = table.records.remove(subject) {
            table.bytes -= record.bytes();
        }
    }

    pub(crate) fn remove_vhost(&self, vhost: &VhostName) {
        let mut table = self.table.lock();
        table.retain(|subject, _| !matches!(subject, Subject::Exchange(own, _) if own == vhost));
    }

    /// Drops the items that are too old, and the histories of deleted queues.
    pub(crate) fn expire(&self, now: Timestamp, exists: impl Fn(QueueId) -> bool) {
        self.table.lock().retain(|subject, record| {
            record.publishers.expire(now);
            for list in [&mut record.removals, &mut record.acks] {
                list.remove_where(|entry| now.since(entry.removal.at) > REMOVALS_KEPT_FOR);
            }
            let has_items =
                record.entries().next().is_some() || !record.publishers.counts().is_empty();
            has_items && !matches!(subject, Subject::Queue(queue) if !exists(*queue))
        });
    }

    /// Returns what the other nodes have yet to be sent, up to about `bytes_max`. The changes that have
    /// waited longest come first, and repetitions last.
    pub(crate) fn take_updates(&self, bytes_max: usize) -> Vec<HistoryUpdate> {
        let mut table = self.table.lock();
        let all = table.records.iter_mut();
        let mut due =
            Vec::from_iter(all.filter(|(_, own)| own.must_resend || own.first_unsent.is_some()));
        due.sort_by_key(|(_, record)| record.first_unsent.unwrap_or(u64::MAX));
        let (mut updates, mut bytes) = (Vec::new(), 0);
        for (subject, record) in due {
            if bytes >= bytes_max {
                break;
            }
            let update = record.take_update(subject.clone(), self.run);
            bytes += update.bytes();
            updates.push(update);
        }
        updates
    }

    /// Has every item sent again, also those of other nodes, for a node that may have restarted.
    pub(crate) fn resend_all(&self) {
        for record in self.table.lock().records.values_mut() {
            record.must_resend = true;
        }
    }

    pub(crate) fn merge(&self, update: HistoryUpdate) {
        let HistoryUpdate {
            subject,
            complete_since,
            removals,
            publishers,
        } = update;
        self.table.lock().change(subject, |record, _| {
            record.since = record.since.min(complete_since.unwrap_or(record.since));
            for entry in removals.into_iter().filter(|own| own.run != self.run) {
                record.list_for(entry.removal.cause).merge(entry);
            }
            for count in publishers.into_iter().filter(|own| own.run != self.run) {
                record.publishers.merge(count);
            }
        });
    }
}
