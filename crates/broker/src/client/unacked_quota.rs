//! Enforces `max-unacked`, the limit on the unacked deliveries of a tenant (a user or a vhost).
//! Only tenants with a limit are counted.
//!
//! Before each delivery, the queue reserves a slot in the channel's quotas ([`reserve_or_wait`]).
//! The channel updates the quotas whenever its unacked deliveries change. At the limit, a consumer
//! is skipped like one without credit, and waits in the [`UnackedQuota`] until a slot is free.
//!
//! Each node counts only its own clients. A queue that another node leads can exceed the limit by
//! the deliveries in flight from that node.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use broker_core::Refusal;
use broker_core::metadata::QueueId;
use broker_core::queue::{ConsumerId, HolderId};
use broker_core::refusal::{Tenant, TenantThing};
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::channel_state::{Deliveries, Holder};
use crate::base::limits::WAITING_KEPT;

/// The count and limit of one tenant's unacked deliveries, and the consumers that wait for a slot.
pub(crate) struct InHand {
    holder: Tenant,
    pub(crate) limit: AtomicU64,
    count: AtomicU64,
    waiting: Mutex<Waiting>,
    any_waiting: AtomicBool,
    /// Whether a thread is currently resuming the waiting consumers.
    is_waking: AtomicBool,
}

/// The waiting consumers, in order of arrival.
struct Waiting {
    line: VecDeque<Waiter>,
    /// The length at which the consumers of deleted queues are removed next.
    look_at: usize,
}

pub(crate) struct Waiter {
    pub(crate) queue: QueueId,
    pub(crate) consumer: ConsumerId,
    pub(crate) holder: HolderId,
}

impl InHand {
    pub(crate) fn new(holder: Tenant, limit: u64) -> Self {
        Self {
            holder,
            limit: AtomicU64::new(limit),
            count: AtomicU64::new(0),
            waiting: Mutex::new(Waiting {
                line: VecDeque::new(),
                look_at: WAITING_KEPT,
            }),
            any_waiting: AtomicBool::new(false),
            is_waking: AtomicBool::new(false),
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.count.load(Ordering::SeqCst) < self.limit.load(Ordering::SeqCst)
    }

    fn take(&self) -> bool {
        let limit = self.limit.load(Ordering::SeqCst);
        let one_more = |count| (count < limit).then_some(count + 1);
        let order = Ordering::SeqCst;
        self.count.fetch_update(order, order, one_more).is_ok()
    }

    pub(crate) fn refusal(&self) -> Refusal {
        Refusal::TenantLimit {
            what: TenantThing::Unacked,
            holder: self.holder.clone(),
            limit: self.limit.load(Ordering::SeqCst),
        }
    }

    pub(crate) fn wait(&self, waiter: Waiter, exists: impl Fn(QueueId) -> bool) {
        let mut waiting = self.waiting.lock();
        if waiting.line.len() >= waiting.look_at {
            waiting.line.retain(|waiter| exists(waiter.queue));
            waiting.look_at = WAITING_KEPT.max(waiting.line.len() * 2);
        }
        waiting.line.push_back(waiter);
        self.tell_any(&waiting);
    }

    pub(crate) fn forget(&self, which: impl Fn(&Waiter) -> bool) {
        if !self.any_waiting.load(Ordering::SeqCst) {
            return;
        }
        let mut waiting = self.waiting.lock();
        waiting.line.retain(|waiter| !which(waiter));
        self.tell_any(&waiting);
    }

    fn next(&self) -> Option<Waiter> {
        if !self.has_room() {
            return None;
        }
        let mut waiting = self.waiting.lock();
        let next = waiting.line.pop_front();
        self.tell_any(&waiting);
        next
    }

    /// Updates the flag that is read without the lock.
    fn tell_any(&self, waiting: &Waiting) {
        self.any_waiting
            .store(!waiting.line.is_empty(), Ordering::SeqCst);
    }

    /// Resumes the waiting consumers in order while the quota has capacity.
    pub(crate) fn wake(&self, resume: impl Fn(QueueId, ConsumerId)) {
        let is_due = || self.any_waiting.load(Ordering::SeqCst) && self.has_room();
        // One thread at a time is enough, because it checks again when it is done. This also stops
        // a recursive call from a consumer's dispatch.
        while is_due() && !self.is_waking.swap(true, Ordering::SeqCst) {
            // Visit only the current waiters. One that is blocked by another quota is appended
            // again.
            let mut left = self.waiting.lock().line.len();
            while left > 0
                && let Some(waiter) = self.next()
            {
                resume(waiter.queue, waiter.consumer);
                left -= 1;
            }
            self.is_waking.store(false, Ordering::SeqCst);
        }
    }
}

/// The quotas that apply to a channel: its user's, its vhost's, both or none.
pub(crate) type Counts = SmallVec<[Arc<InHand>; 2]>;

/// One channel's contribution to its quotas.
#[derive(Default)]
pub(crate) struct Share {
    pub(crate) counts: Counts,
    /// The number that the quotas currently count for this channel.
    told: u64,
    /// Slots that are reserved for deliveries on their way to the channel.
    coming: u64,
}

impl Share {
    /// Reserves a slot for a delivery in every quota, or returns the quota that is exhausted.
    pub(crate) fn take(&mut self) -> Result<(), Arc<InHand>> {
        for (at, count) in self.counts.iter().enumerate() {
            if !count.take() {
                for taken in &self.counts[..at] {
                    taken.count.fetch_sub(1, Ordering::SeqCst);
                }
                return Err(count.clone());
            }
        }
        let taken = u64::from(!self.counts.is_empty());
        self.told += taken;
        self.coming += taken;
        Ok(())
    }

    fn tell(&mut self, in_hand: usize) {
        if self.counts.is_empty() {
            return;
        }
        let now = in_hand as u64 + self.coming;
        for count in &self.counts {
            // A decrease wraps around, so the addition subtracts it.
            count
                .count
                .fetch_add(now.wrapping_sub(self.told), Ordering::SeqCst);
        }
        self.told = now;
    }

    pub(crate) fn replace(&mut self, counts: Counts, in_hand: usize) -> Counts {
        for count in &self.counts {
            count.count.fetch_sub(self.told, Ordering::SeqCst);
        }
        self.told = 0;
        let before = std::mem::replace(&mut self.counts, counts);
        self.tell(in_hand);
        before
    }
}

impl Deliveries {
    /// Updates the quotas after the unacked deliveries have changed.
    pub(crate) fn tell(&mut self) {
        self.share.tell(self.unacked.in_hand());
    }

    /// Records that this many deliveries with a reserved slot are now among the unacked ones.
    pub(crate) fn arrived(&mut self, deliveries: usize) {
        self.share.coming = self.share.coming.saturating_sub(deliveries as u64);
        self.tell();
    }

    /// Releases all slots of a closing channel. Returns the quotas that have gained capacity.
    pub(crate) fn end_share(&mut self) -> Counts {
        self.share.replace(Counts::new(), 0)
    }
}

/// Reserves a slot for a delivery to the consumer and returns true, or makes the consumer wait and
/// returns false.
///
/// Runs under the queue's lock. After releasing it, the caller must wake the quotas in `looked_at`.
pub(crate) fn may_take(
    queue: QueueId,
    (holder, consumer): (&Arc<Holder>, ConsumerId),
    looked_at: &mut Counts,
    exists: impl Fn(QueueId) -> bool,
) -> bool {
    let mut deliveries = holder.deliveries.lock();
    let Err(count) = deliveries.share.take() else {
        return true;
    };
    let waiter = Waiter {
        queue,
        consumer,
        holder: holder.id,
    };
    count.wait(waiter, exists);
    // Wake all of the quotas: another consumer may be waiting for a slot that the failed
    // reservation took and released again.
    for count in &deliveries.share.counts {
        if !looked_at.iter().any(|known| Arc::ptr_eq(known, count)) {
            looked_at.push(count.clone());
        }
    }
    false
}

impl Holder {
    /// Returns the exhausted limit that keeps the channel's consumers waiting, if there is one.
    pub(crate) fn full_hands(&self) -> Option<Refusal> {
        let deliveries = self.deliveries.lock();
        let mut counts = deliveries.share.counts.iter();
        counts
            .find(|count| !count.has_room())
            .map(|full| full.refusal())
    }
}

/// The quotas of all tenants that have a `max-unacked` limit.
#[derive(Default)]
pub(crate) struct InHandLimits {
    pub(crate) counts: Mutex<HashMap<Tenant, Arc<InHand>>>,
    /// The number of quotas, readable without the lock.
    pub(crate) known: AtomicUsize,
}

impl InHandLimits {
    /// Returns whether any tenant has a quota.
    pub(crate) fn any(&self) -> bool {
        self.known.load(Ordering::Acquire) > 0
    }

    /// Changes or removes the limit of a tenant that has a quota. Returns the quota, which the
    /// caller must wake.
    pub(crate) fn set_limit(&self, tenant: &Tenant, limit: Option<u64>) -> Option<Arc<InHand>> {
        let count = {
            let mut counts = self.counts.lock();
            let count = match limit {
                Some(_) => counts.get(tenant).cloned(),
                None => counts.remove(tenant),
            };
            self.known.store(counts.len(), Ordering::Release);
            count
        };
        count.inspect(|count| {
            count
                .limit
                .store(limit.unwrap_or(u64::MAX), Ordering::SeqCst)
        })
    }

    /// Returns the limit of a tenant's quota, if it has one.
    pub(crate) fn limit_of(&self, tenant: &Tenant) -> Option<u64> {
        let count = self.counts.lock().get(tenant).cloned();
        count.map(|count| count.limit.load(Ordering::SeqCst))
    }

    /// Assigns a channel to the quotas of the tenants that `limits` returns.
    pub(crate) fn assign(
        &self,
        holder: &Holder,
        limits: impl FnOnce() -> SmallVec<[(Tenant, u64); 2]>,
    ) {
        // Read the limits under the table's lock, so that a later caller also sees later limits.
        let mut table = self.counts.lock();
        let counts = limits().into_iter().map(|(tenant, limit)| {
            let count = table
                .entry(tenant)
                .or_insert_with_key(|tenant| Arc::new(InHand::new(tenant.clone(), limit)));
            count.limit.store(limit, Ordering::SeqCst);
            count.clone()
        });
        let counts: Counts = counts.collect();
        self.known.store(table.len(), Ordering::Release);
        let mut deliveries = holder.deliveries.lock();
        if deliveries.open {
            let in_hand = deliveries.unacked.in_hand();
            deliveries.share.replace(counts, in_hand);
        }
    }
}
