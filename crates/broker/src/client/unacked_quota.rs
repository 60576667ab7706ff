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
use broker_core::queue::{ChannelId, ConsumerId};
use broker_core::refusal::{Tenant, TenantLimitKind};
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::channel_state::{ChannelDeliveries, ChannelState};
use crate::base::limits::QUOTA_WAITERS_SWEEP_MIN;

/// The count and limit of one tenant's unacked deliveries, and the consumers that wait for a slot.
pub(crate) struct UnackedQuota {
    tenant: Tenant,
    pub(crate) limit: AtomicU64,
    count: AtomicU64,
    waiting: Mutex<QuotaWaiters>,
    any_waiting: AtomicBool,
    /// Whether a thread is currently resuming the waiting consumers.
    is_waking: AtomicBool,
}

/// The waiting consumers, in order of arrival.
struct QuotaWaiters {
    waiters: VecDeque<QuotaWaiter>,
    /// The length at which the consumers of deleted queues are removed next.
    sweep_at: usize,
}

pub(crate) struct QuotaWaiter {
    pub(crate) queue: QueueId,
    pub(crate) consumer: ConsumerId,
    pub(crate) channel: ChannelId,
}

impl UnackedQuota {
    pub(crate) fn new(tenant: Tenant, limit: u64) -> Self {
        Self {
            tenant,
            limit: AtomicU64::new(limit),
            count: AtomicU64::new(0),
            waiting: Mutex::new(QuotaWaiters {
                waiters: VecDeque::new(),
                sweep_at: QUOTA_WAITERS_SWEEP_MIN,
            }),
            any_waiting: AtomicBool::new(false),
            is_waking: AtomicBool::new(false),
        }
    }

    pub(crate) fn has_capacity(&self) -> bool {
        self.count.load(Ordering::SeqCst) < self.limit.load(Ordering::SeqCst)
    }

    fn try_reserve(&self) -> bool {
        let limit = self.limit.load(Ordering::SeqCst);
        let one_more = |count| (count < limit).then_some(count + 1);
        let order = Ordering::SeqCst;
        self.count.try_update(order, order, one_more).is_ok()
    }

    pub(crate) fn refusal(&self) -> Refusal {
        Refusal::TenantLimit {
            what: TenantLimitKind::Unacked,
            holder: self.tenant.clone(),
            limit: self.limit.load(Ordering::SeqCst),
        }
    }

    pub(crate) fn wait(&self, waiter: QuotaWaiter, exists: impl Fn(QueueId) -> bool) {
        let mut waiting = self.waiting.lock();
        if waiting.waiters.len() >= waiting.sweep_at {
            waiting.waiters.retain(|waiter| exists(waiter.queue));
            waiting.sweep_at = QUOTA_WAITERS_SWEEP_MIN.max(waiting.waiters.len() * 2);
        }
        waiting.waiters.push_back(waiter);
        self.update_any_waiting(&waiting);
    }

    pub(crate) fn remove_waiters(&self, which: impl Fn(&QuotaWaiter) -> bool) {
        if !self.any_waiting.load(Ordering::SeqCst) {
            return;
        }
        let mut waiting = self.waiting.lock();
        waiting.waiters.retain(|waiter| !which(waiter));
        self.update_any_waiting(&waiting);
    }

    fn pop_waiter(&self) -> Option<QuotaWaiter> {
        if !self.has_capacity() {
            return None;
        }
        let mut waiting = self.waiting.lock();
        let next = waiting.waiters.pop_front();
        self.update_any_waiting(&waiting);
        next
    }

    /// Updates the flag that is read without the lock.
    fn update_any_waiting(&self, waiting: &QuotaWaiters) {
        self.any_waiting
            .store(!waiting.waiters.is_empty(), Ordering::SeqCst);
    }

    /// Resumes the waiting consumers in order while the quota has capacity.
    pub(crate) fn wake(&self, resume: impl Fn(QueueId, ConsumerId)) {
        let is_due = || self.any_waiting.load(Ordering::SeqCst) && self.has_capacity();
        // One thread at a time is enough, because it checks again when it is done. This also stops
        // a recursive call from a consumer's dispatch.
        while is_due() && !self.is_waking.swap(true, Ordering::SeqCst) {
            // Visit only the current waiters. One that is blocked by another quota is appended
            // again.
            let mut left = self.waiting.lock().waiters.len();
            while left > 0
                && let Some(waiter) = self.pop_waiter()
            {
                resume(waiter.queue, waiter.consumer);
                left -= 1;
            }
            self.is_waking.store(false, Ordering::SeqCst);
        }
    }
}

/// The quotas that apply to a channel: its user's, its vhost's, both or none.
pub(crate) type Quotas = SmallVec<Arc<UnackedQuota>, 2>;

/// One channel's contribution to its quotas.
#[derive(Default)]
pub(crate) struct QuotaShare {
    pub(crate) quotas: Quotas,
    /// The number that the quotas currently count for this channel.
    reported: u64,
    /// Slots that are reserved for deliveries on their way to the channel.
    reserved: u64,
}

impl QuotaShare {
    /// Reserves a slot for a delivery in every quota, or returns the quota that is exhausted.
    pub(crate) fn try_reserve(&mut self) -> Result<(), Arc<UnackedQuota>> {
        for (at, count) in self.quotas.iter().enumerate() {
            if !count.try_reserve() {
                for taken in &self.quotas[..at] {
                    taken.count.fetch_sub(1, Ordering::SeqCst);
                }
                return Err(count.clone());
            }
        }
        let taken = u64::from(!self.quotas.is_empty());
        self.reported += taken;
        self.reserved += taken;
        Ok(())
    }

    fn report(&mut self, unacked: usize) {
        if self.quotas.is_empty() {
            return;
        }
        let now = unacked as u64 + self.reserved;
        for count in &self.quotas {
            // A decrease wraps around, so the addition subtracts it.
            count
                .count
                .fetch_add(now.wrapping_sub(self.reported), Ordering::SeqCst);
        }
        self.reported = now;
    }

    pub(crate) fn replace(&mut self, counts: Quotas, unacked: usize) -> Quotas {
        for count in &self.quotas {
            count.count.fetch_sub(self.reported, Ordering::SeqCst);
        }
        self.reported = 0;
        let before = std::mem::replace(&mut self.quotas, counts);
        self.report(unacked);
        before
    }
}

impl ChannelDeliveries {
    /// Updates the quotas after the unacked deliveries have changed.
    pub(crate) fn update_quotas(&mut self) {
        self.quota_share.report(self.unacked.active_len());
    }

    /// Records that this many deliveries with a reserved slot are now among the unacked ones.
    pub(crate) fn use_reservations(&mut self, deliveries: usize) {
        // A delivery reserves nothing while its channel has no quota.
        self.quota_share.reserved = self.quota_share.reserved.saturating_sub(deliveries as u64);
        self.update_quotas();
    }

    /// Releases all slots of a closing channel. Returns the quotas that have gained capacity.
    pub(crate) fn release_quotas(&mut self) -> Quotas {
        self.quota_share.replace(Quotas::new(), 0)
    }
}

/// Reserves a slot for a delivery to the consumer and returns true, or makes the consumer wait and
/// returns false.
///
/// Runs under the queue's lock. After releasing it, the caller must wake the quotas in `checked`.
pub(crate) fn reserve_or_wait(
    queue: QueueId,
    (channel, consumer): (&Arc<ChannelState>, ConsumerId),
    checked: &mut Quotas,
    exists: impl Fn(QueueId) -> bool,
) -> bool {
    let mut deliveries = channel.deliveries.lock();
    let Err(count) = deliveries.quota_share.try_reserve() else {
        return true;
    };
    let waiter = QuotaWaiter {
        queue,
        consumer,
        channel: channel.id,
    };
    count.wait(waiter, exists);
    // Wake all of the quotas: another consumer may be waiting for a slot that the failed
    // reservation took and released again.
    for count in &deliveries.quota_share.quotas {
        if !checked.iter().any(|known| Arc::ptr_eq(known, count)) {
            checked.push(count.clone());
        }
    }
    false
}

impl ChannelState {
    /// Returns the exhausted limit that keeps the channel's consumers waiting, if there is one.
    pub(crate) fn exhausted_quota(&self) -> Option<Refusal> {
        let deliveries = self.deliveries.lock();
        let mut counts = deliveries.quota_share.quotas.iter();
        counts
            .find(|count| !count.has_capacity())
            .map(|full| full.refusal())
    }
}

/// The quotas of all tenants that have a `max-unacked` limit.
#[derive(Default)]
pub(crate) struct UnackedQuotas {
    pub(crate) by_tenant: Mutex<HashMap<Tenant, Arc<UnackedQuota>>>,
    /// The number of quotas, readable without the lock.
    pub(crate) tenant_count: AtomicUsize,
}

impl UnackedQuotas {
    /// Returns whether any tenant has a quota.
    pub(crate) fn any(&self) -> bool {
        self.tenant_count.load(Ordering::Acquire) > 0
    }

    /// Changes or removes the limit of a tenant that has a quota. Returns the quota, which the
    /// caller must wake.
    pub(crate) fn set_limit(
        &self,
        tenant: &Tenant,
        limit: Option<u64>,
    ) -> Option<Arc<UnackedQuota>> {
        let count = {
            let mut counts = self.by_tenant.lock();
            let count = match limit {
                Some(_) => counts.get(tenant).cloned(),
                None => counts.remove(tenant),
            };
            self.tenant_count.store(counts.len(), Ordering::Release);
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
        let count = self.by_tenant.lock().get(tenant).cloned();
        count.map(|count| count.limit.load(Ordering::SeqCst))
    }

    /// Assigns a channel to the quotas of the tenants that `limits` returns.
    pub(crate) fn assign(
        &self,
        channel: &ChannelState,
        limits: impl FnOnce() -> SmallVec<(Tenant, u64), 2>,
    ) {
        // Read the limits under the table's lock, so that a later caller also sees later limits.
        let mut table = self.by_tenant.lock();
        let counts = limits().into_iter().map(|(tenant, limit)| {
            let count = table
                .entry(tenant)
                .or_insert_with_key(|tenant| Arc::new(UnackedQuota::new(tenant.clone(), limit)));
            count.limit.store(limit, Ordering::SeqCst);
            count.clone()
        });
        let counts: Quotas = counts.collect();
        self.tenant_count.store(table.len(), Ordering::Release);
        let mut deliveries = channel.deliveries.lock();
        if deliveries.open {
            let unacked = deliveries.unacked.active_len();
            deliveries.quota_share.replace(counts, unacked);
        }
    }
}
