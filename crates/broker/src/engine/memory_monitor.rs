//! Keeps the node within its memory limits.
//!
//! The flow monitor calls [`Engine::enforce_memory_limits`] on every tick. It checks the producers'
//! memory pool of the node and the pool of each vhost. A queue's *fair share* is the amount of
//! memory in question divided by the number of queues that use some of it. The response escalates
//! in three steps:
//!
//! 1. Above the pool's high-water mark, queues page out what exceeds half of their fair share.
//! 2. When the pool is full, the publishers of queues above their fair share are blocked.
//! 3. If the pool is still full after a second, all of its publishers are blocked.
//!
//! Unacked messages count towards the consumers' meter. Above its high-water mark they are paged
//! out too, and each consumer is limited to its share of the bytes.
//!
//! The meters do not see all the memory of the process, so [`Engine::page_out_near_watermark`] also
//! pages out when the resident size approaches the watermark.

use std::sync::Arc;

use broker_core::flow::guilty;
use broker_core::metadata::QueueId;
use broker_core::{Millis, Timestamp, VhostName};
use rustc_hash::FxHashSet;

use super::Engine;
use crate::queue::Queue;
use crate::resources::memory::{Pool, QueueMemory};

/// How long blocking the publishers of over-share queues may take to free memory, before all
/// publishers are blocked.
const HELP_WITHIN: Millis = Millis(1_000);

/// A queue that exceeds its paging target by less than this is not paged out. The largest queues go
/// first, and small amounts are not worth a file.
const PAGE_OUT_BYTES_MIN: u64 = 256 << 10;

/// The percentage of the watermark from which the process counts as close to a memory alarm.
const NEAR_WATERMARK_PERCENT: u64 = 75;

/// The percentage of the watermark that queued messages may keep in memory while the process is
/// close to an alarm.
const KEPT_NEAR_WATERMARK_PERCENT: u64 = 15;

impl Engine {
    /// Checks every memory pool. While one is full, the publishers of queues above their fair share
    /// are blocked. If that does not help within a second, all publishers are blocked.
    pub(super) fn police_memory(&self, now: Timestamp) {
        let memory = &self.flow.memory;
        let mut guilty = FxHashSet::default();
        let (mut is_tight, exhausted) = self.police(now, memory.pool(), None, &mut guilty);
        self.flow.alarms.set_pool_full(exhausted);
        is_tight |= memory.whole().is_almost_full();
        for (name, vhost) in memory.vhosts() {
            let limit = self.metadata.read().memory_limit(&name);
            vhost.pool.meter.set_limit(limit.unwrap_or(0));
            is_tight |= self.police(now, &vhost.pool, Some(&name), &mut guilty).0;
        }
        memory.set_tight(is_tight);
        self.hold_guilty(guilty);
        self.spare_consumers();
        #[cfg(debug_assertions)]
        memory.check(crate::base::limits::UNSEEN_BYTES_MAX);
    }

    /// Pages messages out early when the process is close to its watermark. This is needed because
    /// the meters do not count the program itself, its connections, HTTP requests or the copies of
    /// large messages.
    ///
    /// `coming_bytes` is memory that is about to be allocated. Returns whether paging was needed
    /// and there was something to page out.
    pub(crate) fn page_out_near_watermark(&self, coming_bytes: u64) -> bool {
        let (alarms, memory) = (&self.flow.alarms, &self.flow.memory);
        let Some(watermark) = alarms.memory_limit() else {
            return false;
        };
        let kept_bytes = watermark / 100 * KEPT_NEAR_WATERMARK_PERCENT;
        let unqueued_bytes =
            memory.ingest.used() + memory.transactions.used() + memory.parked.used();
        let is_due = alarms.memory_used() + coming_bytes
            >= watermark / 100 * NEAR_WATERMARK_PERCENT
            && memory.producers.used() > kept_bytes + unqueued_bytes;
        if is_due {
            self.page_out_beyond_shares(kept_bytes, None);
        }
        is_due
    }

    /// Checks the pool of the node or of a vhost, and adds the queues whose publishers must be
    /// blocked to `guilty`. Returns whether the pool is almost full, and whether blocking those
    /// publishers has failed to free memory.
    fn police(
        &self,
        now: Timestamp,
        pool: &Pool,
        vhost: Option<&VhostName>,
        guilty: &mut FxHashSet<QueueId>,
    ) -> (bool, bool) {
        let Some(limit) = pool.meter.limit() else {
            self.note_room(pool, vhost);
            return (false, false);
        };
        let used = pool.meter.used();
        let mark = pool.meter.high_water().unwrap_or(limit);
        if used >= mark && mark < limit {
            self.page_out_beyond_shares(mark, vhost);
        }
        if !pool.is_almost_full() {
            self.note_room(pool, vhost);
            return (false, false);
        }
        let (queues, share) = self.shares_of(limit, vhost, QueueMemory::resident_bytes);
        pool.set_share(share);
        let full = pool.note_full(now, HELP_WITHIN.0);
        let (holds, exhausted) = (full.is_full, full.is_exhausted);
        if let Some(vhost) = vhost.filter(|_| full.is_news) {
            tracing::warn!(%vhost, used, limit,
                "vhost memory limit reached: publishers to the queues that use the most memory are blocked");
        }
        if holds {
            let all = exhausted && vhost.is_some();
            let held = queues.iter().filter(|(_, bytes)| all || *bytes > share);
            guilty.extend(held.map(|(queue, _)| queue.id));
        }
        (true, exhausted)
    }

    fn note_room(&self, pool: &Pool, vhost: Option<&VhostName>) {
        let was_full = pool.note_room();
        if let Some(vhost) = vhost.filter(|_| was_full) {
            tracing::info!(%vhost, "vhost memory use is below its limit again");
        }
    }

    /// Blocks the publishers of exactly these queues for their memory use, and lifts that block
    /// from all other queues.
    fn hold_guilty(&self, guilty: FxHashSet<QueueId>) {
        let before = std::mem::replace(&mut *self.flow.guilty.lock(), guilty.clone());
        for id in before.symmetric_difference(&guilty) {
            if let Some(queue) = self.queue(*id) {
                queue.gate.set_guilty(self, &queue, guilty.contains(id));
            }
        }
        if !self.flow.alarms.any() {
            self.tell_alarms_over();
        }
    }

    /// Limits the memory of unacked messages once the consumers' meter reaches its high-water mark.
    ///
    /// Their bodies are paged out: they have already been written to the consumers, and are read
    /// back from disk if they are requeued. Unacked messages are at the head of their queue, so the
    /// rest of the queue is paged out with them. Meanwhile, a consumer above its share gets no more
    /// deliveries.
    fn spare_consumers(&self) {
        let part = &self.flow.memory.consumers;
        let Some(mark) = part.high_water().filter(|mark| part.used() >= *mark) else {
            return self.end_rations();
        };
        let (queues, share) = self.shares_of(mark, None, QueueMemory::handed_out_bytes);
        let holding = queues.into_iter().filter(|(_, bytes)| *bytes > 0);
        let holding: Vec<_> = holding.collect();
        self.ration(&holding, mark);
        for (queue, handed_out) in holding {
            if handed_out > share / 2 {
                self.page_out(&queue, 0);
            }
        }
    }

    /// Limits each consumer of these queues to an equal share of `bytes`.
    fn ration(&self, queues: &[(Arc<Queue>, u64)], bytes: u64) {
        let consumers = queues.iter().map(|(queue, _)| {
            queue.while_cold(|state| {
                let consumers = state.machine.consumers();
                consumers.filter(|view| view.unacked > 0).count() as u64
            })
        });
        let share = guilty(bytes, consumers.sum());
        let mut rationed = self.flow.rationed.lock();
        rationed.extend(queues.iter().map(|(queue, _)| queue.id));
        drop(rationed);
        for (queue, _) in queues {
            self.with_queue(queue, |after| {
                queue.set_byte_credit(self, Some(share), after)
            });
        }
    }

    fn end_rations(&self) {
        let rationed = std::mem::take(&mut *self.flow.rationed.lock());
        for queue in rationed.into_iter().filter_map(|id| self.queue(id)) {
            self.with_queue(&queue, |after| queue.set_byte_credit(self, None, after));
        }
    }

    /// Returns the queues of the node or of a vhost, each with its usage as measured by `taken`,
    /// and the fair share of `bytes` per queue.
    fn shares_of(
        &self,
        bytes: u64,
        vhost: Option<&VhostName>,
        taken: impl Fn(&QueueMemory) -> u64,
    ) -> (Vec<(Arc<Queue>, u64)>, u64) {
        let queues = self.all_queues().into_iter();
        let queues = queues.filter(|queue| vhost.is_none_or(|vhost| queue.vhost == *vhost));
        let queues: Vec<_> = queues
            .map(|queue| {
                let bytes = queue.while_cold(|state| taken(&state.memory));
                (queue, bytes)
            })
            .collect();
        let holding = queues.iter().filter(|(_, bytes)| *bytes > 0).count();
        (queues, guilty(bytes, holding as u64))
    }

    /// Pages out, in the background, what each queue keeps in memory beyond half of its fair share
    /// of `bytes`.
    fn page_out_beyond_shares(&self, bytes: u64, vhost: Option<&VhostName>) {
        let (queues, share) = self.shares_of(bytes, vhost, QueueMemory::resident_bytes);
        let small = PAGE_OUT_BYTES_MIN.min(share / 2);
        for (queue, resident) in queues {
            if resident > share / 2 + small {
                self.page_out(&queue, share / 2);
            }
        }
    }
}
