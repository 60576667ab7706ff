//! Keeps the node within its disk limits: `storage.store_limit`, `storage.temp_limit` and each
//! vhost's `max-disk`.
//!
//! The flow monitor calls [`Engine::enforce_disk_limits`] on every tick, and sooner when a pool is
//! exhausted, a limit changes or another node reports its holds. Without limits nothing is
//! measured.
//!
//! Each node decides about the messages that it stores. A queue's publishers are held on all nodes
//! while any node holds the queue (`replication::gossip`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::VhostName;
use broker_core::flow::{DiskDecision, DiskLimit, WorkerAllowance};
use broker_core::metadata::GroupId;
use broker_core::settings::QueueKind;
use tokio::time::timeout;

use super::Engine;
use crate::base::clock;
use crate::queue::disk_usage::QueueDiskBytes;
use crate::queue::{Queue, QueueDriver};
use crate::resources::disk_limits::{DiskHolds, DiskPool, DiskPools, DiskScope, DiskStatus};

/// A limit is near when less than this is left, which is more than publishers can store between two
/// ticks. Its queues then take the slower path through admission control.
const NEAR_LIMIT_BYTES: u64 = 512 << 20;

/// How long a start waits for the queues to be loaded, if a limit counts their messages.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(5);

/// The queues that this node stores, by vhost, each with its usage.
pub(crate) type MeasuredQueues = BTreeMap<VhostName, Vec<(Arc<Queue>, QueueDiskBytes)>>;

/// Returns whether the queue's messages are stored on a node that is a member of these groups. What
/// a removed replica has left behind does not count, because no consumer can drain it.
fn is_stored_here(queue: &Queue, own_groups: &[u32]) -> bool {
    match queue.driver {
        QueueDriver::Transient | QueueDriver::Logged(_) => true,
        QueueDriver::Replicated(group) => own_groups.contains(&group.0),
        QueueDriver::Remote(_) => false,
    }
}

/// Returns the pools that count the queue's persistent messages.
fn pools_for(queue: &Queue, status: &DiskStatus) -> DiskPools {
    if queue.driver.group().is_some()
        && !queue.is_default_dead_letter_queue
        && is_stored_here(queue, &status.own_groups)
    {
        status.pools_of(&queue.vhost)
    } else {
        DiskPools::new()
    }
}

/// Returns the bytes that a limit counts for a queue, or `None` if such a queue has no messages of
/// that kind. In a default dead-letter queue, only what clients have published is measured.
fn counted_bytes(scope: &DiskScope, queue: &Queue, bytes: QueueDiskBytes) -> Option<u64> {
    match scope {
        _ if queue.is_default_dead_letter_queue && bytes.store == 0 => None,
        DiskScope::Store => queue.driver.group().map(|_| bytes.store),
        DiskScope::Temp => (queue.kind == QueueKind::Classic).then_some(bytes.temp),
        DiskScope::Vhost(_) => Some(bytes.store + bytes.temp),
    }
}

impl Engine {
    /// Enforces the limits on persistent messages before the first client connects, so that a node
    /// that stopped at a limit also starts at it. A queue counts only once it is loaded.
    pub(crate) async fn enforce_disk_limits_at_start(&self) {
        let limits = self.disk_limits();
        if limits.iter().any(|(scope, _)| *scope != DiskScope::Temp) {
            // A very large store must not keep its consumers out.
            let _ = timeout(LOAD_WAIT_MAX, self.context.preload.wait_finished()).await;
            self.enforce_disk_limits();
        }
    }

    /// Compares the usage with every disk limit, and holds or releases the publishers of each
    /// queue.
    pub(super) fn enforce_disk_limits(&self) {
        let disk = &self.context.flow.disk;
        let (limits, before) = (self.disk_limits(), disk.status());
        let (mut status, mut stops) = (DiskStatus::default(), Vec::new());
        if !limits.is_empty() {
            status.own_groups = self.own_groups();
            let queues = self.measure_queues();
            let paged = queues.values().flatten().map(|(_, bytes)| bytes.temp);
            disk.paged_bytes.store(paged.sum(), Ordering::Relaxed);
            for (scope, limit) in limits {
                stops.extend(self.check_disk_limit(scope, limit, &queues, &before, &mut status));
            }
        }
        for scope in before.reached.keys() {
            if !status.reached.contains_key(scope) {
                let (limit, vhost) = (scope.limit(), scope.vhost().map(VhostName::as_str));
                tracing::info!(vhost, "{limit} no longer blocks publishers");
            }
        }
        // The largest queues are held before the pools open their margin to the others.
        let changed = self.apply_disk_holds(&status);
        for (pool, bytes) in stops {
            pool.set_stop_at(bytes);
        }
        let status = Arc::new(status);
        *disk.status.write() = status.clone();
        if !before.pools.is_empty() || !status.pools.is_empty() {
            self.update_disk_pools(&status);
        }
        for queue in changed {
            self.release_parked(&queue);
        }
    }

    /// Returns the limits that are set, each with its value in bytes.
    fn disk_limits(&self) -> Vec<(DiskScope, u64)> {
        let disk = &self.context.flow.disk;
        let mut limits = Vec::new();
        limits.extend(disk.store_limit().map(|limit| (DiskScope::Store, limit)));
        limits.extend(disk.temp_limit().map(|limit| (DiskScope::Temp, limit)));
        let metadata = self.metadata.read();
        for (vhost, limit) in metadata.disk_limits() {
            limits.push((DiskScope::Vhost(vhost.clone()), limit));
        }
        limits
    }

    /// Returns the queues that this node stores, including the stores of delayed exchanges.
    pub(crate) fn stored_queues(&self) -> impl Iterator<Item = Arc<Queue>> {
        self.stored_among(self.context.queues.iter())
    }

    /// Returns those of these queues that this node stores.
    pub(crate) fn stored_among(
        &self,
        queues: impl Iterator<Item = Arc<Queue>>,
    ) -> impl Iterator<Item = Arc<Queue>> {
        let groups = self.own_groups();
        queues.filter(move |queue| is_stored_here(queue, &groups))
    }

    /// Measures the stored queues, and corrects their disk charges.
    fn measure_queues(&self) -> MeasuredQueues {
        let mut measured = MeasuredQueues::new();
        for queue in self.stored_queues() {
            let mut bytes = queue.refresh_disk_charge(&self.context);
            // Its dead letters have limits of their own, and must block no publisher.
            if queue.is_default_dead_letter_queue {
                bytes.store = self.default_queue_scans.published_bytes(queue.id);
                bytes.temp = 0;
            }
            let of_vhost = measured.entry(queue.vhost.clone()).or_default();
            of_vhost.push((queue, bytes));
        }
        measured
    }

    /// Returns the replica groups of which this node is a member.
    fn own_groups(&self) -> Vec<u32> {
        let me = self.node_id();
        let groups = (1..=self.group_count).filter(|group| {
            let status = self.context.groups.status(GroupId(*group));
            status.is_some_and(|status| status.members.contains(&me))
        });
        groups.collect()
    }

    /// Adds the state of one limit to `status`. If the limit is near, returns its pool and the
    /// totals at which that pool is to stop publishers and workers.
    fn check_disk_limit(
        &self,
        scope: DiskScope,
        limit_bytes: u64,
        queues: &MeasuredQueues,
        before: &DiskStatus,
        status: &mut DiskStatus,
    ) -> Option<(Arc<DiskPool>, [u64; 2])> {
        let in_scope: Vec<&(Arc<Queue>, QueueDiskBytes)> = match scope.vhost() {
            Some(vhost) => queues.get(vhost).into_iter().flatten().collect(),
            None => queues.values().flatten().collect(),
        };
        let (ids, sizes): (Vec<_>, Vec<u64>) = in_scope
            .iter()
            .filter_map(|(queue, bytes)| Some((queue.id, counted_bytes(&scope, queue, *bytes)?)))
            .unzip();
        let limit = scope.limit();
        let parked_bytes = match limit {
            DiskLimit::Temp => self.context.flow.parked_bytes().1,
            DiskLimit::Store | DiskLimit::Vhost => 0,
        };
        let was_reached = before.reached.get(&scope) == Some(&limit_bytes);
        let decision = DiskDecision::new(limit_bytes, was_reached, &sizes, parked_bytes);
        let used_bytes = decision.used_bytes;
        let queued_bytes = used_bytes - parked_bytes;
        let earlier = before.allowances.get(&scope).filter(|_| was_reached);
        let mut ceiling = None;
        if let Some(mut allowance) = self.worker_allowance(&decision, earlier) {
            ceiling = allowance.update(limit_bytes, queued_bytes, clock::now());
            status.allowances.insert(scope.clone(), allowance);
        }
        let is_open_to_workers = ceiling.is_some_and(|bytes| queued_bytes < bytes);
        for (id, bytes) in ids.into_iter().zip(sizes) {
            if decision.holds(bytes) {
                status.holds.add(id, limit, is_open_to_workers);
            }
        }
        // Paging stops at the temporary limit, also for dead letters.
        if decision.holds_all() && limit != DiskLimit::Temp {
            let users = in_scope.iter().filter(|(queue, bytes)| {
                counted_bytes(&scope, queue, *bytes).is_some_and(|bytes| bytes > 0)
            });
            let vhosts: BTreeSet<&VhostName> = users.map(|(queue, _)| &queue.vhost).collect();
            self.hold_dead_letter_sources(&vhosts, limit, status);
        }
        if decision.held_from_bytes.is_some() {
            let vhost = scope.vhost().map(VhostName::as_str);
            if vhost.is_none() {
                status.holds.alarms.push(limit);
            }
            if !was_reached {
                tracing::warn!(
                    vhost,
                    used_bytes,
                    limit_bytes,
                    "{limit} is reached: publishers are blocked, those of the largest queues \
                     first, until messages are consumed or the limit is raised"
                );
            }
            status.reached.insert(scope.clone(), limit_bytes);
        }
        // The temporary limit needs no pool, because paging and parking stop at it by themselves.
        if limit == DiskLimit::Temp || used_bytes.saturating_add(NEAR_LIMIT_BYTES) < limit_bytes {
            return None;
        }
        let counted = in_scope
            .iter()
            .filter(|(queue, _)| !queue.is_default_dead_letter_queue);
        let stored_bytes: u64 = counted.map(|(_, bytes)| bytes.store).sum();
        let paged_bytes = used_bytes.saturating_sub(stored_bytes);
        let pool = before.pools.get(&scope).cloned();
        let pool = pool.unwrap_or_else(|| self.context.flow.disk.new_pool(limit));
        status.pools.insert(scope, pool.clone());
        let stop_at = decision.stop_at_bytes;
        let stops = [stop_at, ceiling.unwrap_or(stop_at)];
        Some((pool, stops.map(|bytes| bytes.saturating_sub(paged_bytes))))
    }

    /// Returns a limit's allowance, which lasts while the limit is reached. It begins only when all
    /// queues are loaded, because loading them would use it up.
    fn worker_allowance(
        &self,
        decision: &DiskDecision,
        earlier: Option<&WorkerAllowance>,
    ) -> Option<WorkerAllowance> {
        decision.held_from_bytes?;
        let is_due = decision.holds_all() && self.context.preload.is_finished();
        earlier
            .copied()
            .or_else(|| is_due.then(|| WorkerAllowance::new(clock::now())))
    }

    /// Holds the queues and delay stores of these vhosts that pass messages on by themselves. A
    /// limit does not count those that are transient or on another node, but they can fill a queue
    /// that it counts.
    fn hold_dead_letter_sources(
        &self,
        vhosts: &BTreeSet<&VhostName>,
        limit: DiskLimit,
        status: &mut DiskStatus,
    ) {
        for queue in self.context.queues.iter() {
            if vhosts.contains(&queue.vhost)
                && !queue.is_default_dead_letter_queue
                && !status.holds.queues.contains_key(&queue.id)
                && self.has_dead_letter_exchange(&queue)
            {
                status.holds.queues.insert(queue.id, limit);
            }
        }
    }

    /// Returns whether the queue has a dead-letter exchange. Every delay store has one.
    pub(crate) fn has_dead_letter_exchange(&self, queue: &Queue) -> bool {
        self.settings_of(queue).dead_letter_exchange.is_some()
    }

    /// Makes every queue report to exactly the pools that count it.
    fn update_disk_pools(&self, status: &DiskStatus) {
        for queue in self.context.queues.iter() {
            let pools = pools_for(&queue, status);
            if queue.admission.set_disk_pools(queue.kind, pools) {
                queue.refresh_disk_charge(&self.context);
            }
        }
    }

    /// Makes a newly registered queue report to its pools, so that it cannot overshoot a limit
    /// before the next tick.
    pub(super) fn add_to_disk_pools(&self, queue: &Queue) {
        // The lock is kept, so that the monitor cannot retire a pool before the queue has it.
        let status = self.context.flow.disk.status.read();
        if !status.pools.is_empty() {
            let pools = pools_for(queue, &status);
            queue.admission.set_disk_pools(queue.kind, pools);
        }
    }

    /// Holds the publishers of the queues that this node or another one holds, and lifts all other
    /// disk holds. Returns the queues whose hold has changed.
    fn apply_disk_holds(&self, status: &DiskStatus) -> Vec<Arc<Queue>> {
        let disk = &self.context.flow.disk;
        let mut wanted = DiskHolds::default();
        for holds in [&status.holds]
            .into_iter()
            .chain(disk.remote.lock().values())
        {
            for (id, limit) in &holds.queues {
                wanted.add(*id, *limit, holds.open_to_workers.contains(id));
            }
        }
        // Another node may hold a queue whose declaration has not arrived here yet.
        wanted.queues.retain(|id, _| self.context.has_queue(*id));
        let before = std::mem::replace(&mut *disk.applied.lock(), wanted.clone());
        let lifted = before
            .queues
            .keys()
            .filter(|id| !wanted.queues.contains_key(*id));
        let mut changed = Vec::new();
        for id in lifted.chain(wanted.queues.keys()) {
            if wanted.of(*id) != before.of(*id)
                && let Some(queue) = self.context.queue(*id)
            {
                let (limit, is_open) = wanted.of(*id);
                queue.admission.set_disk_hold(&queue, limit, is_open);
                changed.push(queue);
            }
        }
        changed
    }
}
