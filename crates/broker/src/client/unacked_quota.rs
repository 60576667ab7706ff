//! Deliveries that a user, or a vhost, has in hand: counted for those that have a limit, and
//! nowhere else.
//!
//! A channel takes a place for each delivery on its way to it, and tells the counts whenever its
//! unacked deliveries have changed. At the limit, consumers are passed over like those without
//! credit, and wait here until a place is free. Each node counts its own clients; a queue that
//! another node leads may go beyond the limit by what is under way from there. Must not know when
//! deliveries are settled, or how.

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

/// What one tenant has in hand, and who waits for it to become less.
pub(crate) struct InHand {
    holder: Tenant,
    pub(crate) limit: AtomicU64,
    count: AtomicU64,
    waiting: Mutex<Waiting>,
    any_waiting: AtomicBool,
    /// Somebody is about to let in those who wait.
    is_waking: AtomicBool,
}

/// Consumers that wait, in the order in which they came.
struct Waiting {
    line: VecDeque<Waiter>,
    /// The length at which those of deleted queues are looked for.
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

    /// Tells those who look without the lock whether somebody waits.
    fn tell_any(&self, waiting: &Waiting) {
        self.any_waiting
            .store(!waiting.line.is_empty(), Ordering::SeqCst);
    }

    /// Lets consumers go on, one after the other, while there is room.
    pub(crate) fn wake(&self, resume: impl Fn(QueueId, ConsumerId)) {
        let is_due = || self.any_waiting.load(Ordering::SeqCst) && self.has_room();
        // Whoever wakes looks once more when it is done, so that one at a time is enough; a call
        // from within a consumer's dispatch ends here.
        while is_due() && !self.is_waking.swap(true, Ordering::SeqCst) {
            // Those who are there now: one who waits for somebody else's room comes back at the end
            // of the line.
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

/// The counts that a channel's deliveries are part of: none, of its user, of its vhost, or both.
pub(crate) type Counts = SmallVec<[Arc<InHand>; 2]>;

/// A channel's part in them.
#[derive(Default)]
pub(crate) struct Share {
    pub(crate) counts: Counts,
    /// What they were told.
    told: u64,
    /// Places of deliveries that are on their way to the channel.
    coming: u64,
}

impl Share {
    /// Takes a place for a delivery, or answers which count is full.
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
            // Less than before wraps, and is taken off.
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
    /// Tells the counts that the unacked deliveries have changed.
    pub(crate) fn tell(&mut self) {
        self.share.tell(self.unacked.in_hand());
    }

    /// So many deliveries that had a place are among the unacked ones now.
    pub(crate) fn arrived(&mut self, deliveries: usize) {
        self.share.coming = self.share.coming.saturating_sub(deliveries as u64);
        self.tell();
    }

    /// The channel ends: what it has in hand is nobody's. Answers the counts that have room by it.
    pub(crate) fn end_share(&mut self) -> Counts {
        self.share.replace(Counts::new(), 0)
    }
}

/// Whether a consumer may be handed a message; takes the place that it needs. Runs under the
/// queue's lock; once that is free, those who wait at `looked_at` have to be woken.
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
    // All of them: the place that was given back may be the one that somebody else waits for.
    for count in &deliveries.share.counts {
        if !looked_at.iter().any(|known| Arc::ptr_eq(known, count)) {
            looked_at.push(count.clone());
        }
    }
    false
}

impl Holder {
    /// The limit that keeps its consumers waiting.
    pub(crate) fn full_hands(&self) -> Option<Refusal> {
        let deliveries = self.deliveries.lock();
        let mut counts = deliveries.share.counts.iter();
        counts
            .find(|count| !count.has_room())
            .map(|full| full.refusal())
    }
}

/// Limits of what is in hand.
#[derive(Default)]
pub(crate) struct InHandLimits {
    pub(crate) counts: Mutex<HashMap<Tenant, Arc<InHand>>>,
    /// How many there are.
    pub(crate) known: AtomicUsize,
}

impl InHandLimits {
    /// Whether anybody has such a limit.
    pub(crate) fn any(&self) -> bool {
        self.known.load(Ordering::Acquire) > 0
    }

    /// Sets or lifts the limit of a tenant that is counted. Returns its count, which the caller wakes.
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

    /// Returns the limit under which a tenant is counted, if it is.
    pub(crate) fn limit_of(&self, tenant: &Tenant) -> Option<u64> {
        let count = self.counts.lock().get(tenant).cloned();
        count.map(|count| count.limit.load(Ordering::SeqCst))
    }

    /// Puts a channel's deliveries into the counts of the tenants that `limits` returns.
    pub(crate) fn assign(
        &self,
        holder: &Holder,
        limits: impl FnOnce() -> SmallVec<[(Tenant, u64); 2]>,
    ) {
        // Under the table's lock, so that whoever comes later has read later.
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
