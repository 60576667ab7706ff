//! Memory accounting: a tree of meters that shows what producers and consumers use, by vhost.
//!
//! ```text
//! root
//! ├── producers
//! │   ├── parked, ingest   (each with one meter per connection)
//! │   ├── transactions
//! │   └── one per vhost    (own and shared bodies)
//! └── consumers
//! ```
//!
//! Unacked messages count for the consumers. Other queued messages, parked messages and partially
//! received ones count for the producers. A *pool* ([`MemoryPool`]) is a meter at whose limit
//! publishers are held: the root, the producers or a vhost.
//!
//! Each queue counts its resident messages under its own lock ([`QueueMemory`]) and reports to the
//! [`MemoryTree`] once per turn. A body that several queues share is counted in full by each of
//! them, but only once in the tree. `engine::memory_monitor` checks the pools five times a second.
//! While one is almost full, publishers also check before each publish.
// ActiveMQ: system usage, split between producers and consumers

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use broker_core::accounting::release;
use broker_core::flow::{Meter, unacked_resident_bytes};
use broker_core::queue::{EntryId, QueueCounts};
use broker_core::{Timestamp, VhostName};
use dashmap::DashMap;
use parking_lot::Mutex;

use super::buffers::BufferPool;
use super::in_flight::InFlightBudget;
use super::pending_copies::PendingCopies;
use crate::base::limits::{BUFFER_SHARE_BYTES, BUFFER_SHARE_DIVISOR};
use crate::format::message_ref::{MessageRef, ResidentBatch};

/// The memory that an entry takes in its queue's table, in addition to its message.
pub(crate) const ENTRY_BYTES: u64 = 64;

/// A message is large if it takes at least the memory limit divided by this.
const LARGE_MESSAGE_DIVISOR: u64 = 64;
/// An id that no message has.
const NO_DEAD_LETTER: EntryId = EntryId(u64::MAX);

/// A meter at whose limit publishers are held, and its current state.
#[derive(Debug)]
pub(crate) struct MemoryPool {
    pub(crate) meter: Arc<Meter>,
    /// The bytes that one queue may use while the pool is full or almost full.
    share_bytes: AtomicU64,
    /// Whether the pool has refused a publish since the last check.
    refused: AtomicBool,
    /// Since when the pool is full, and whether holding the publishers of the queues over their
    /// share failed to help.
    full_state: Mutex<(Option<Timestamp>, bool)>,
}

impl MemoryPool {
    fn new(meter: Arc<Meter>) -> Self {
        Self {
            meter,
            share_bytes: AtomicU64::new(u64::MAX),
            refused: AtomicBool::new(false),
            full_state: Mutex::default(),
        }
    }

    /// Returns whether at least 90 % of the limit is used.
    pub(crate) fn is_almost_full(&self) -> bool {
        let limit = self.meter.limit();
        limit.is_some_and(|limit| self.meter.used() >= limit / 10 * 9)
    }

    /// Returns whether the pool was full at the last periodic check.
    pub(crate) fn is_full(&self) -> bool {
        self.full_state.lock().0.is_some()
    }

    /// Returns whether a queue with this many resident bytes is over its share. Until the monitor
    /// has computed the share, it is half of the limit.
    fn is_over_share(&self, bytes: u64) -> bool {
        match self.share_bytes.load(Ordering::Relaxed) {
            u64::MAX => self.meter.limit().is_some_and(|limit| bytes > limit / 2),
            share => bytes > share,
        }
    }

    /// Returns whether adding `bytes` would exceed the limit.
    fn would_exceed(&self, bytes: u64) -> bool {
        let limit = self.meter.limit();
        limit.is_some_and(|limit| self.meter.used().saturating_add(bytes) > limit)
    }

    /// Sets the share of each queue while the pool is full or almost full.
    pub(crate) fn set_share(&self, bytes: u64) {
        self.share_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Updates and returns the state of a pool that is almost full. Called at each periodic check.
    pub(crate) fn update_full(&self, now: Timestamp, help_within_ms: u64) -> PoolFullness {
        let limit = self.meter.limit();
        let is_used_up = limit.is_some_and(|limit| self.meter.used() >= limit);
        let is_full = self.refused.swap(false, Ordering::Relaxed) || is_used_up;
        let mut full_state = self.full_state.lock();
        let (since, is_exhausted) = &mut *full_state;
        let is_new = is_full && since.is_none();
        match *since {
            None if is_full => *since = Some(now),
            Some(at) if is_used_up && now.since(at).0 >= help_within_ms => *is_exhausted = true,
            _ => {}
        }
        PoolFullness {
            is_full: since.is_some(),
            became_full: is_new,
            is_exhausted: *is_exhausted,
        }
    }

    /// Resets the state of a pool that has capacity. Returns whether it was full before.
    pub(crate) fn clear_full(&self) -> bool {
        self.set_share(u64::MAX);
        std::mem::take(&mut *self.full_state.lock()).0.is_some()
    }
}

/// The state of a pool that is full or almost full.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolFullness {
    /// The pool is full, or was full and has stayed almost full since.
    pub(crate) is_full: bool,
    /// The pool was not full at the previous check.
    pub(crate) became_full: bool,
    /// Holding the publishers of the queues over their share did not free memory in time.
    pub(crate) is_exhausted: bool,
}

/// The memory of one vhost's queues.
#[derive(Debug)]
pub(crate) struct VhostMemory {
    pub(crate) pool: MemoryPool,
    /// Bodies that belong to a single queue.
    own: Arc<Meter>,
    /// Bodies that several queues share.
    shared: Arc<Meter>,
    /// This and the next three fields are shared with the tree, so that the vhost's queues can reach
    /// them.
    consumers: Arc<Meter>,
    pools: Arc<[MemoryPool; 2]>,
    near_limit: Arc<AtomicBool>,
    pending_copies: Arc<PendingCopies>,
}

impl VhostMemory {
    /// Sets the tree's `near_limit` flag if a pool has become almost full. The monitor runs only
    /// five times a second, and publishers can fill a pool faster.
    fn check_near_limit(&self) {
        let almost_full = |pool: &MemoryPool| pool.is_almost_full();
        if almost_full(&self.pool) || self.pools.iter().any(almost_full) {
            self.near_limit.store(true, Ordering::Relaxed);
        }
    }
}

/// The node's meters above the level of single queues.
#[derive(Debug)]
pub(crate) struct MemoryTree {
    pub(crate) root: Arc<Meter>,
    pub(crate) producers: Arc<Meter>,
    pub(crate) consumers: Arc<Meter>,
    /// Parked messages.
    pub(crate) parked: Arc<Meter>,
    /// The entries of parked messages (`client::parking`). It is outside the root, because it has a
    /// bound of its own.
    pub(crate) parked_entries: Arc<Meter>,
    /// Partially received messages.
    pub(crate) ingest: Arc<Meter>,
    /// Publishes of open transactions.
    pub(crate) transactions: Arc<Meter>,
    /// The memory of deliveries and links. It is outside the root, because it holds no publisher.
    pub(crate) budget: Arc<InFlightBudget>,
    /// The read and write buffers of connections. Like the next pool, it has half of the buffer share.
    pub(crate) connection_buffers: Arc<BufferPool>,
    /// What queues have read from disk before it is needed.
    pub(crate) read_ahead: Arc<BufferPool>,
    pub(crate) pending_copies: Arc<PendingCopies>,
    /// Bounded by the number of vhosts.
    vhosts: DashMap<VhostName, Arc<VhostMemory>>,
    /// The producers' share of the limit. With 0, producers and consumers share one pool.
    producer_percent: u64,
    /// The producers' pool and the pool of the whole node.
    pools: Arc<[MemoryPool; 2]>,
    high_water_percent: u64,
    /// Whether any pool is almost full. If so, every publish is checked first.
    near_limit: Arc<AtomicBool>,
    /// Messages of at least this size are checked even if no pool is almost full.
    large_bytes: AtomicU64,
    /// Bytes over the limit that no publisher caused: the broker's own messages, and those that
    /// were there before the limit was set.
    excess_bytes: AtomicU64,
    #[cfg(debug_assertions)]
    was_checked: AtomicBool,
}

impl MemoryTree {
    pub(crate) fn new(limit_bytes: Option<u64>, producer_percent: u64, high_water: u64) -> Self {
        let main = Meter::root(0);
        let producers = main.child(0);
        let consumers = main.child(0);
        for meter in [&main, &producers, &consumers] {
            meter.set_high_water_percent(high_water);
        }
        let tree = Self {
            parked: producers.child(0),
            parked_entries: Meter::root(0),
            ingest: producers.child(0),
            transactions: producers.child(0),
            budget: Arc::default(),
            connection_buffers: Arc::default(),
            read_ahead: Arc::default(),
            pending_copies: Arc::default(),
            vhosts: DashMap::new(),
            producer_percent: producer_percent.min(100),
            pools: Arc::new([
                MemoryPool::new(producers.clone()),
                MemoryPool::new(main.clone()),
            ]),
            high_water_percent: high_water,
            near_limit: Arc::default(),
            large_bytes: AtomicU64::new(u64::MAX),
            excess_bytes: AtomicU64::new(0),
            #[cfg(debug_assertions)]
            was_checked: AtomicBool::new(false),
            consumers,
            root: main,
            producers,
        };
        tree.set_limit(limit_bytes);
        tree
    }

    /// Changes the memory limit. `None` means unlimited.
    pub(crate) fn set_limit(&self, limit_bytes: Option<u64>) {
        let limit = limit_bytes.unwrap_or(0);
        self.root.set_limit(limit);
        self.budget.set_watermark(limit_bytes);
        for pool in [&self.connection_buffers, &self.read_ahead] {
            pool.set_limit(buffer_share(limit_bytes) as usize / 2);
        }
        let share = |percent: u64| match self.producer_percent {
            0 | 100 => 0,
            _ => (u128::from(limit) * u128::from(percent) / 100) as u64,
        };
        self.producers.set_limit(share(self.producer_percent));
        self.consumers.set_limit(share(100 - self.producer_percent));
        self.large_bytes.store(
            limit_bytes.map_or(u64::MAX, |limit| limit / LARGE_MESSAGE_DIVISOR),
            Ordering::Relaxed,
        );
        self.near_limit.store(limit > 0, Ordering::Relaxed);
        self.allow_excess(self.root.used().saturating_sub(limit));
    }

    /// Returns the pool at which publishers are held: the producers', or the node's if the memory
    /// is not split.
    pub(crate) fn producer_pool(&self) -> &MemoryPool {
        match self.producers.limit() {
            Some(_) => &self.pools[0],
            None => self.node_pool(),
        }
    }

    /// Returns the buffer share. See [`BUFFER_SHARE_DIVISOR`].
    pub(crate) fn buffer_share(&self) -> u64 {
        buffer_share(self.root.limit())
    }

    pub(crate) fn node_pool(&self) -> &MemoryPool {
        &self.pools[1]
    }

    pub(crate) fn vhost(&self, vhost: &VhostName) -> Arc<VhostMemory> {
        let meters = self.vhosts.entry(vhost.clone());
        let make = || {
            let all = self.producers.child(0);
            all.set_high_water_percent(self.high_water_percent);
            Arc::new(VhostMemory {
                own: all.child(0),
                shared: all.child(0),
                consumers: self.consumers.clone(),
                pools: self.pools.clone(),
                near_limit: self.near_limit.clone(),
                pending_copies: self.pending_copies.clone(),
                pool: MemoryPool::new(all),
            })
        };
        meters.or_insert_with(make).clone()
    }

    /// Creates a connection's meters for partially received and parked messages.
    pub(crate) fn connection(&self) -> ConnectionMemory {
        ConnectionMemory {
            ingest: self.ingest.child(0),
            parked: self.parked.child(0),
            budget: self.budget.clone(),
        }
    }

    pub(crate) fn remove_vhost(&self, vhost: &VhostName) {
        self.vhosts.remove(vhost);
    }

    /// Returns each vhost with the memory of its queues.
    pub(crate) fn vhosts(&self) -> Vec<(VhostName, Arc<VhostMemory>)> {
        let vhosts = self.vhosts.iter();
        vhosts
            .map(|entry| (entry.key().clone(), entry.value().clone()))
            .collect()
    }

    /// Returns whether a publish of this size must be checked against the pools: either a pool is
    /// almost full, or the message is large compared with what an almost full pool has left.
    pub(crate) fn needs_check(&self, bytes: u64) -> bool {
        self.near_limit.load(Ordering::Relaxed) || bytes >= self.large_bytes.load(Ordering::Relaxed)
    }

    /// Sets whether any pool is almost full.
    pub(crate) fn set_near_limit(&self, tight: bool) {
        self.near_limit.store(tight, Ordering::Relaxed);
    }

    /// Returns whether a published message may enter a queue that has `resident_bytes` in memory.
    /// `coming_bytes` is the message's size plus the bytes in flight that no meter counts yet.
    ///
    /// Over the node's limit, nothing is admitted. Over the limit of the producers or the vhost,
    /// only messages for queues within their share are admitted.
    pub(crate) fn admits(&self, vhost: &VhostName, resident_bytes: u64, coming_bytes: u64) -> bool {
        let is_over_share = |pool: &MemoryPool| {
            let is_over_share = pool.would_exceed(coming_bytes)
                && pool.is_over_share(resident_bytes + coming_bytes);
            if is_over_share {
                pool.refused.store(true, Ordering::Relaxed);
            }
            is_over_share
        };
        let vhost = || {
            self.vhosts
                .get(vhost)
                .is_some_and(|vhost| is_over_share(&vhost.pool))
        };
        !(self.node_pool().would_exceed(coming_bytes)
            || is_over_share(self.producer_pool())
            || vhost())
    }

    /// Returns the node's limit if it is used up and the consumers have also used up their share.
    /// Until they have, new connections must be accepted, because consuming frees memory.
    pub(crate) fn exhausted_limit(&self) -> Option<u64> {
        let limit = self
            .root
            .limit()
            .filter(|limit| self.root.used() >= *limit)?;
        let consumers = self.consumers.limit()?;
        (self.consumers.used() >= consumers).then_some(limit)
    }

    /// Returns whether a message may be parked in memory. `coming_bytes` is as for
    /// [`MemoryTree::admits`].
    pub(crate) fn can_park(&self, coming_bytes: u64) -> bool {
        !self.node_pool().would_exceed(coming_bytes)
            && !self.producer_pool().would_exceed(coming_bytes)
    }

    /// Returns the memory of messages that have not reached a queue. Neither paging nor consumers free
    /// it, and during an alarm their publishers cannot either.
    pub(crate) fn unqueued_bytes(&self) -> u64 {
        self.ingest.used() + self.transactions.used() + self.parked.used()
    }

    /// Records bytes that may exceed the limit although no publisher caused them.
    pub(crate) fn allow_excess(&self, bytes: u64) {
        self.excess_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Asserts that every meter equals the sum of its children, and that publishers have not
    /// exceeded the limit. `slack_bytes` may have been in flight when memory got close to the
    /// limit.
    #[cfg(debug_assertions)]
    pub(crate) fn check_invariants(&self, slack_bytes: u64) {
        let count = self.root.audit();
        assert!(count.is_ok(), "the memory tree does not add up: {count:?}");
        if !self.was_checked.swap(true, Ordering::Relaxed) {
            // Recovery restores all stored messages, regardless of the limit.
            self.allow_excess(self.root.used());
        }
        // These buffers have their own bounds and never wait for memory.
        let buffered = self.ingest.used() + self.transactions.used();
        let used = self.root.used().saturating_sub(buffered);
        let Some(limit) = self.root.limit() else {
            return;
        };
        if used <= limit {
            self.excess_bytes.store(0, Ordering::Relaxed);
        }
        let beyond = self.excess_bytes.load(Ordering::Relaxed);
        assert!(
            used <= limit + beyond + slack_bytes,
            "{used} bytes of {limit} are used, with {beyond} and {slack_bytes} excused"
        );
    }
}

/// The memory that one connection uses outside the queues.
#[derive(Debug)]
pub(crate) struct ConnectionMemory {
    /// Partially received messages.
    pub(crate) ingest: Arc<Meter>,
    /// The messages that its channels have parked.
    pub(crate) parked: Arc<Meter>,
    /// The budget that its deliveries are charged to.
    pub(crate) budget: Arc<InFlightBudget>,
}

impl Drop for ConnectionMemory {
    fn drop(&mut self) {
        // Release the bodies that never arrived completely. Parked messages need no such step,
        // because they keep their connection's state alive.
        self.ingest.sub(self.ingest.used());
    }
}

/// The memory use of one queue. Guarded by the queue's lock.
#[derive(Debug)]
pub(crate) struct QueueMemory {
    vhost: Arc<VhostMemory>,
    resident_bytes: u64,
    resident_messages: u32,
    /// The part of `resident_bytes` that no other queue shares.
    own_bytes: u64,
    /// The change in shared bodies since the last report: those that this queue added first, minus
    /// those that it removed last. One queue can add a body and another remove it, so only the sum
    /// over all queues is meaningful. All of it is therefore reported to one meter.
    shared_bytes: i64,
    /// The change in logged bodies that another queue holds too, since the last report.
    copy_bytes: i32,
    /// The unshared bytes last reported to the tree, split into waiting and unacked messages.
    reported_waiting: u64,
    reported_unacked: u64,
    /// The last message that was dead-lettered. A refused message that is dead-lettered appears in
    /// two effects, and must be subtracted only once. Initially [`NO_DEAD_LETTER`].
    last_dead_letter: EntryId,
    /// The search hint for `ResidentBatch::shared`.
    next_shared: u32,
    /// The part of `own_bytes` that the indexes of a work queue take, in KiB. It cannot be paged out.
    index_kib: u32,
}

impl QueueMemory {
    pub(crate) fn new(tree: &MemoryTree, vhost: &VhostName) -> Self {
        Self {
            vhost: tree.vhost(vhost),
            resident_bytes: 0,
            resident_messages: 0,
            own_bytes: 0,
            shared_bytes: 0,
            copy_bytes: 0,
            reported_waiting: 0,
            reported_unacked: 0,
            last_dead_letter: NO_DEAD_LETTER,
            next_shared: 0,
            index_kib: 0,
        }
    }

    /// Returns the bytes of unacked messages, as last reported to the tree.
    pub(crate) fn unacked_bytes(&self) -> u64 {
        self.reported_unacked
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.resident_bytes
    }

    pub(crate) fn resident_messages(&self) -> u64 {
        self.resident_messages.into()
    }

    pub(crate) fn index_bytes(&self) -> u64 {
        u64::from(self.index_kib) << 10
    }

    /// Counts the indexes of a work queue as resident. Returns by how much they have grown, if they have.
    #[inline]
    pub(crate) fn set_index_bytes(&mut self, bytes: u64) -> Option<u64> {
        let kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
        if kib == self.index_kib {
            return None;
        }
        let before = self.index_bytes();
        self.index_kib = kib;
        self.resident_bytes = self.resident_bytes - before + self.index_bytes();
        self.own_bytes = self.own_bytes - before + self.index_bytes();
        self.index_bytes().checked_sub(before)
    }

    /// Counts a message if it is resident.
    pub(crate) fn add(&mut self, content: &MessageRef) {
        if let MessageRef::Resident { batch, at, len } = content {
            self.add_at(batch, *at, *len);
        }
    }

    /// Counts the resident message at offset `at` of `batch`.
    #[inline(always)]
    pub(crate) fn add_at(&mut self, batch: &ResidentBatch, at: u32, len: u32) {
        let bytes = u64::from(len) + ENTRY_BYTES;
        self.resident_bytes += bytes;
        self.resident_messages += 1;
        match batch.shared(at, &mut self.next_shared) {
            None => self.own_bytes += bytes,
            // Only the blob is shared. Each queue has an entry of its own.
            Some(queues) => {
                self.own_bytes += ENTRY_BYTES;
                if queues.fetch_add(1, Ordering::AcqRel) == 0 {
                    self.shared_bytes += i64::from(len);
                } else if batch.position.is_some() {
                    self.count_copy(i64::from(len));
                }
            }
        }
    }

    /// Stops counting a message if it is resident.
    #[inline(always)]
    pub(crate) fn remove(&mut self, content: &MessageRef) {
        let MessageRef::Resident { batch, at, len } = content else {
            return;
        };
        let bytes = u64::from(*len) + ENTRY_BYTES;
        release(&mut self.resident_bytes, bytes);
        self.resident_messages -= 1;
        match batch.shared(*at, &mut self.next_shared) {
            None => release(&mut self.own_bytes, bytes),
            Some(queues) => {
                release(&mut self.own_bytes, ENTRY_BYTES);
                if queues.fetch_sub(1, Ordering::AcqRel) == 1 {
                    self.shared_bytes -= i64::from(*len);
                } else if batch.position.is_some() {
                    self.count_copy(-i64::from(*len));
                }
            }
        }
    }

    /// Adds to `copy_bytes`, or reports the sum early if it does not fit there.
    #[inline]
    fn count_copy(&mut self, change: i64) {
        let sum = i64::from(self.copy_bytes) + change;
        self.copy_bytes = i32::try_from(sum).unwrap_or_else(|_| {
            self.vhost.pending_copies.add(sum);
            0
        });
    }

    /// Stops counting a message that has left the queue as a dead letter.
    pub(crate) fn remove_dead_letter(&mut self, id: EntryId, content: &MessageRef) {
        self.last_dead_letter = id;
        self.remove(content);
    }

    /// Stops counting a message that the queue refused, unless it was just dead-lettered.
    /// Returns false if it was.
    pub(crate) fn remove_refused(&mut self, id: EntryId, content: &MessageRef) -> bool {
        let is_counted = self.last_dead_letter != id;
        if is_counted {
            self.remove(content);
        }
        is_counted
    }

    /// Reports the changes to the tree. Called at the end of each turn on the queue.
    pub(crate) fn report(&mut self, counts: &QueueCounts) {
        let handed_out = unacked_resident_bytes(
            self.resident_bytes - self.index_bytes(),
            self.resident_messages(),
            counts.messages(),
            counts.unacked,
        );
        let handed_out = handed_out.min(self.own_bytes);
        let waiting = self.own_bytes - handed_out;
        let VhostMemory {
            own,
            shared,
            consumers,
            ..
        } = &*self.vhost;
        // Bytes that change between producers and consumers are moved, so that the root never
        // counts them twice or misses them.
        let given = self.reported_waiting.saturating_sub(waiting);
        let moved = given.min(handed_out.saturating_sub(self.reported_unacked));
        own.move_to(consumers, moved);
        let given_back = self.reported_unacked.saturating_sub(handed_out);
        let back = given_back.min(waiting.saturating_sub(self.reported_waiting));
        consumers.move_to(own, back);
        charge(own, self.reported_waiting - moved + back, waiting);
        charge(consumers, self.reported_unacked + moved - back, handed_out);
        let grows = waiting + handed_out > self.reported_waiting + self.reported_unacked;
        (self.reported_waiting, self.reported_unacked) = (waiting, handed_out);
        if grows || self.shared_bytes > 0 {
            self.vhost.check_near_limit();
        }
        if self.copy_bytes != 0 {
            let change = std::mem::take(&mut self.copy_bytes);
            self.vhost.pending_copies.add(change.into());
        }
        match std::mem::take(&mut self.shared_bytes) {
            more if more > 0 => shared.add(more.unsigned_abs()),
            less => shared.sub(less.unsigned_abs()),
        }
    }
}

/// Returns the buffer share for a memory limit. See [`BUFFER_SHARE_DIVISOR`].
pub(crate) fn buffer_share(limit_bytes: Option<u64>) -> u64 {
    let share = limit_bytes.unwrap_or(u64::MAX) / BUFFER_SHARE_DIVISOR;
    share.clamp(*BUFFER_SHARE_BYTES.start(), *BUFFER_SHARE_BYTES.end())
}

fn charge(meter: &Meter, before: u64, after: u64) {
    meter.add(after.saturating_sub(before));
    meter.sub(before.saturating_sub(after));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_exhausted_only_while_consumers_hold_their_part_of_it() {
        let tree = MemoryTree::new(Some(1_000), 60, 70);
        tree.parked.add(1_000);
        assert_eq!(tree.exhausted_limit(), None, "a consumer would make room");
        tree.consumers.add(400);
        assert_eq!(tree.exhausted_limit(), Some(1_000));
        tree.parked.sub(900);
        assert_eq!(tree.exhausted_limit(), None);
    }

    #[test]
    fn without_parts_or_without_a_limit_memory_is_never_exhausted() {
        for (limit, percent) in [(Some(1_000), 0), (None, 60)] {
            let tree = MemoryTree::new(limit, percent, 70);
            tree.consumers.add(2_000);
            assert_eq!(tree.exhausted_limit(), None);
        }
    }

    #[test]
    fn announced_bytes_are_freed_with_their_connection() {
        let tree = MemoryTree::new(None, 60, 70);
        let connection = tree.connection();
        connection.ingest.add(70);
        assert_eq!(tree.ingest.used(), 70);
        drop(connection);
        assert_eq!((tree.ingest.used(), tree.root.used()), (0, 0));
    }
}
