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
//! pages out when the resident size approaches the watermark, and slows the publishers until that is done.

use std::sync::Arc;
use std::time::Duration;

use broker_core::flow::{fair_share, throttled_rate};
use broker_core::metadata::QueueId;
use broker_core::{Millis, Timestamp, VhostName};
use rustc_hash::FxHashSet;

use super::Engine;
use crate::queue::Queue;
use crate::resources::memory::{MemoryPool, QueueMemory};

/// How long blocking the publishers of over-share queues may take to free memory, before all
/// publishers are blocked.
const BLOCK_ALL_AFTER: Millis = Millis(1_000);

/// A queue that exceeds its paging target by less than this is not paged out. The largest queues go
/// first, and small amounts are not worth a file.
const PAGE_OUT_BYTES_MIN: u64 = 256 << 10;

/// The percentage of the watermark from which the process counts as close to a memory alarm.
pub(super) const NEAR_WATERMARK_PERCENT: u64 = 75;

/// The percentage of the watermark below which the throttle keeps the process. The rest is for what is in
/// flight, and for the page-out itself.
const THROTTLE_END_PERCENT: u64 = 93;

/// The percentage of the watermark that queued messages may keep in memory while the process is
/// close to an alarm.
const KEPT_NEAR_WATERMARK_PERCENT: u64 = 15;
/// The same above the watermark.
const KEPT_ABOVE_WATERMARK_PERCENT: u64 = 3;

/// [`Engine::wait_for_paging`] makes at most this many checks, which take two seconds.
const PAGING_CHECKS_MAX: u32 = 100;
const PAGING_CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl Engine {
    /// Checks every memory pool. While one is full, the publishers of queues above their fair share
    /// are blocked. If that does not help within a second, all publishers are blocked.
    pub(super) fn enforce_memory_limits(&self, now: Timestamp) {
        let memory = &self.context.flow.memory;
        let mut over_share = FxHashSet::default();
        let (mut is_tight, exhausted) =
            self.enforce_pool_limit(now, memory.producer_pool(), None, &mut over_share);
        self.context.flow.alarms.set_pool_full(exhausted);
        is_tight |= memory.node_pool().is_almost_full();
        for (name, vhost) in memory.vhosts() {
            let limit = self.metadata.read().memory_limit(&name);
            vhost.pool.meter.set_limit(limit.unwrap_or(0));
            is_tight |= self
                .enforce_pool_limit(now, &vhost.pool, Some(&name), &mut over_share)
                .0;
        }
        memory.set_near_limit(is_tight);
        self.block_over_share(over_share);
        self.limit_unacked_memory();
        #[cfg(debug_assertions)]
        memory.check_invariants(crate::base::limits::UNCHECKED_BYTES_MAX);
    }

    /// Pages messages out early when the process is close to its watermark. This is needed because
    /// the meters do not count the program itself, its connections, HTTP requests or the copies of
    /// large messages.
    ///
    /// `coming_bytes` is memory that is about to be allocated. Returns whether paging was needed
    /// and there was something to page out.
    pub(super) fn page_out_near_watermark(&self, coming_bytes: u64) -> bool {
        let (alarms, memory) = (&self.context.flow.alarms, &self.context.flow.memory);
        let backlog = &self.context.write_backlog;
        let Some(watermark) = alarms.memory_limit() else {
            backlog.set_paging_rate(None);
            return false;
        };
        let kept_percent = if alarms.uses_percent(100) {
            KEPT_ABOVE_WATERMARK_PERCENT
        } else {
            KEPT_NEAR_WATERMARK_PERCENT
        };
        let kept_bytes = watermark / 100 * kept_percent;
        let is_due = alarms.memory_used() + coming_bytes
            >= watermark / 100 * NEAR_WATERMARK_PERCENT
            && memory.producers.used() > kept_bytes + memory.unqueued_bytes();
        if is_due {
            self.page_out_beyond_shares(kept_bytes, None);
        }
        let left_bytes =
            (watermark / 100 * THROTTLE_END_PERCENT).saturating_sub(alarms.memory_used());
        // The throttle begins in the second half of this headroom, which is where paging begins.
        let headroom_bytes = watermark / 100 * 2 * (THROTTLE_END_PERCENT - NEAR_WATERMARK_PERCENT);
        let of_process = throttled_rate(left_bytes, headroom_bytes).filter(|_| is_due);
        backlog.set_paging_rate(
            of_process
                .into_iter()
                .chain(self.rate_for_replicas())
                .reduce(f64::min),
        );
        is_due
    }

    /// Returns the rate that lets replicated queues page out before the producers' pool is full. A
    /// replica cannot hold their publishers, which may be on other nodes, so it would raise an alarm.
    fn rate_for_replicas(&self) -> Option<f64> {
        let meter = &self.context.flow.memory.producer_pool().meter;
        let (mark, limit) = meter
            .high_water()
            .zip(meter.limit())
            .filter(|_| self.context.is_clustered())?;
        let headroom_bytes = (limit / 100 * THROTTLE_END_PERCENT).checked_sub(mark)?;
        let excess_bytes = meter.used().checked_sub(mark)?;
        let replicated = self
            .context
            .queues
            .iter()
            .filter(|queue| queue.driver.is_replicated());
        let pageable = replicated.filter_map(|queue| {
            queue.with_state_unloaded(|state| {
                state.memory.resident_bytes() - state.memory.index_bytes()
            })
        });
        throttled_rate(
            headroom_bytes.saturating_sub(excess_bytes),
            2 * headroom_bytes,
        )
        .filter(|_| pageable.sum::<u64>() > mark / 2)
    }

    /// Waits until `coming_bytes` more would take the process at most `excess_bytes` beyond its
    /// watermark. Returns earlier if paging out cannot achieve that, or takes too long.
    pub(crate) async fn wait_for_paging(&self, coming_bytes: u64, excess_bytes: u64) {
        let alarms = &self.context.flow.alarms;
        for _ in 0..PAGING_CHECKS_MAX {
            let Some(watermark) = alarms.memory_limit() else {
                return;
            };
            alarms.check_memory();
            if alarms.memory_used() + coming_bytes <= watermark.saturating_add(excess_bytes)
                || !self.page_out_near_watermark(coming_bytes)
            {
                return;
            }
            tokio::time::sleep(PAGING_CHECK_INTERVAL).await;
        }
    }

    /// Checks the pool of the node or of a vhost, and adds the queues whose publishers must be
    /// blocked to `over_share`. Returns whether the pool is almost full, and whether blocking those
    /// publishers has failed to free memory.
    fn enforce_pool_limit(
        &self,
        now: Timestamp,
        pool: &MemoryPool,
        vhost: Option<&VhostName>,
        over_share: &mut FxHashSet<QueueId>,
    ) -> (bool, bool) {
        let Some(limit) = pool.meter.limit() else {
            self.clear_pool_full(pool, vhost);
            return (false, false);
        };
        let used = pool.meter.used();
        let mark = pool.meter.high_water().unwrap_or(limit);
        if used >= mark && mark < limit {
            self.page_out_beyond_shares(mark, vhost);
        }
        if !pool.is_almost_full() {
            self.clear_pool_full(pool, vhost);
            return (false, false);
        }
        let (queues, share) = self.usage_and_fair_share(limit, vhost, QueueMemory::resident_bytes);
        pool.set_share(share);
        let full = pool.update_full(now, BLOCK_ALL_AFTER.0);
        let (holds, exhausted) = (full.is_full, full.is_exhausted);
        if let Some(vhost) = vhost.filter(|_| full.became_full) {
            tracing::warn!(%vhost, used, limit,
                "vhost memory limit reached: publishers to the queues that use the most memory are blocked");
        }
        if holds {
            let all = exhausted && vhost.is_some();
            let held = queues.iter().filter(|(_, bytes)| all || *bytes > share);
            over_share.extend(held.map(|(queue, _)| queue.id));
        }
        (true, exhausted)
    }

    fn clear_pool_full(&self, pool: &MemoryPool, vhost: Option<&VhostName>) {
        let was_full = pool.clear_full();
        if let Some(vhost) = vhost.filter(|_| was_full) {
            tracing::info!(%vhost, "vhost memory use is below its limit again");
        }
    }

    /// Blocks the publishers of exactly these queues for their memory use, and lifts that block
    /// from all other queues.
    fn block_over_share(&self, over_share: FxHashSet<QueueId>) {
        let before = std::mem::replace(
            &mut *self.context.flow.over_share.lock(),
            over_share.clone(),
        );
        for id in before.symmetric_difference(&over_share) {
            if let Some(queue) = self.context.queue(*id) {
                queue
                    .admission
                    .set_over_share(&self.context, &queue, over_share.contains(id));
            }
        }
        if !self.context.flow.alarms.any() {
            self.notify_alarms_cleared();
        }
    }

    /// Limits the memory of unacked messages once the consumers' meter reaches its high-water mark.
    ///
    /// Their bodies are paged out: they have already been written to the consumers, and are read
    /// back from disk if they are requeued. Unacked messages are at the head of their queue, so the
    /// rest of the queue is paged out with them. Meanwhile, a consumer above its share gets no more
    /// deliveries.
    fn limit_unacked_memory(&self) {
        let part = &self.context.flow.memory.consumers;
        let Some(mark) = part.high_water().filter(|mark| part.used() >= *mark) else {
            return self.clear_byte_limits();
        };
        let (queues, share) = self.usage_and_fair_share(mark, None, QueueMemory::unacked_bytes);
        let holding = queues.into_iter().filter(|(_, bytes)| *bytes > 0);
        let holding: Vec<_> = holding.collect();
        self.set_byte_limits(&holding, mark);
        for (queue, handed_out) in holding {
            if handed_out > share / 2 {
                self.context.page_out(&queue, 0);
            }
        }
    }

    /// Limits each consumer of these queues to an equal share of `bytes`.
    fn set_byte_limits(&self, queues: &[(Arc<Queue>, u64)], bytes: u64) {
        let consumers = queues.iter().filter_map(|(queue, _)| {
            queue.with_state_unloaded(|state| {
                let consumers = state.machine.consumers();
                consumers.filter(|view| view.unacked > 0).count() as u64
            })
        });
        let share = fair_share(bytes, consumers.sum());
        let mut byte_limited = self.context.flow.byte_limited.lock();
        byte_limited.extend(queues.iter().map(|(queue, _)| queue.id));
        drop(byte_limited);
        for (queue, _) in queues {
            self.with_queue(queue, |deferred| {
                queue.set_byte_credit(&self.context, Some(share), deferred)
            });
        }
    }

    fn clear_byte_limits(&self) {
        let byte_limited = std::mem::take(&mut *self.context.flow.byte_limited.lock());
        for queue in byte_limited
            .into_iter()
            .filter_map(|id| self.context.queue(id))
        {
            self.with_queue(&queue, |deferred| {
                queue.set_byte_credit(&self.context, None, deferred)
            });
        }
    }

    /// Returns the queues of the node or of a vhost, each with its usage as measured by `taken`,
    /// and the fair share of `bytes` per queue.
    fn usage_and_fair_share(
        &self,
        bytes: u64,
        vhost: Option<&VhostName>,
        taken: impl Fn(&QueueMemory) -> u64,
    ) -> (Vec<(Arc<Queue>, u64)>, u64) {
        let queues = self.context.queues.iter();
        let queues = queues.filter(|queue| vhost.is_none_or(|vhost| queue.vhost == *vhost));
        let queues: Vec<_> = queues
            .map(|queue| {
                let bytes = queue.with_state_unloaded(|state| taken(&state.memory));
                (queue, bytes.unwrap_or(0))
            })
            .collect();
        let holding = queues.iter().filter(|(_, bytes)| *bytes > 0).count();
        (queues, fair_share(bytes, holding as u64))
    }

    /// Pages out, in the background, what each queue keeps in memory beyond half of its fair share
    /// of `bytes`.
    fn page_out_beyond_shares(&self, bytes: u64, vhost: Option<&VhostName>) {
        let (queues, share) = self.usage_and_fair_share(bytes, vhost, QueueMemory::resident_bytes);
        let small = PAGE_OUT_BYTES_MIN.min(share / 2);
        for (queue, resident) in queues {
            if resident > share / 2 + small {
                self.context.page_out(&queue, share / 2);
            }
        }
    }
}
