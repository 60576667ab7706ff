//! The limits on the disk space that messages use, and their current state.
//!
//! `engine::disk_monitor` measures the queues and publishes a [`DiskStatus`]. Publishers could
//! overshoot a limit between two measurements, so the queues under a limit that is near also report
//! every change to a [`DiskPool`], which stops them at once.
// ActiveMQ: storeUsage and tempUsage

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use broker_core::VhostName;
use broker_core::flow::{DiskLimit, WorkerAllowance};
use broker_core::metadata::QueueId;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Deserializer, Serialize};
use smallvec::SmallVec;
use tokio::sync::Notify;

/// The value of a limit that is off.
const UNLIMITED: u64 = u64::MAX;

/// The messages that one limit counts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskScope {
    Store,
    Temp,
    Vhost(VhostName),
}

impl DiskScope {
    pub(crate) fn limit(&self) -> DiskLimit {
        match self {
            Self::Store => DiskLimit::Store,
            Self::Temp => DiskLimit::Temp,
            Self::Vhost(_) => DiskLimit::Vhost,
        }
    }

    pub(crate) fn vhost(&self) -> Option<&VhostName> {
        match self {
            Self::Vhost(vhost) => Some(vhost),
            Self::Store | Self::Temp => None,
        }
    }
}

/// The publishers that one node's disk limits hold. Part of the link protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskHolds {
    /// The limits of the whole node that are reached.
    pub(crate) alarms: Vec<DiskLimit>,
    /// The queues whose publishers are held, each with the limit that holds them.
    pub(crate) queues: BTreeMap<QueueId, DiskLimit>,
    /// Those of the queues that workers may publish to. It must end its message, because it is left
    /// out when it is empty.
    #[serde(
        default,
        deserialize_with = "empty_if_absent",
        skip_serializing_if = "BTreeSet::is_empty"
    )]
    pub(crate) open_to_workers: BTreeSet<QueueId>,
}

fn empty_if_absent<'de, D: Deserializer<'de>>(rest: D) -> Result<BTreeSet<QueueId>, D::Error> {
    Ok(BTreeSet::deserialize(rest).unwrap_or_default())
}

impl DiskHolds {
    /// Adds a limit's hold. A queue is open to workers only if all of its holds are.
    pub(crate) fn add(&mut self, queue: QueueId, limit: DiskLimit, is_open_to_workers: bool) {
        if !is_open_to_workers {
            self.open_to_workers.remove(&queue);
        } else if !self.queues.contains_key(&queue) {
            self.open_to_workers.insert(queue);
        }
        self.queues.entry(queue).or_insert(limit);
    }

    /// Returns the limit that holds a queue, and whether workers pass it.
    pub(crate) fn of(&self, queue: QueueId) -> (Option<DiskLimit>, bool) {
        let limit = self.queues.get(&queue).copied();
        (limit, self.open_to_workers.contains(&queue))
    }
}

/// The result of the last measurement.
#[derive(Default)]
pub(crate) struct DiskStatus {
    /// The limits that are reached, each with its value in bytes.
    pub(crate) reached: BTreeMap<DiskScope, u64>,
    /// The allowances of the limits that have held all publishers since they were reached.
    pub(crate) allowances: BTreeMap<DiskScope, WorkerAllowance>,
    /// The limits on persistent messages that are near or reached.
    pub(crate) pools: BTreeMap<DiskScope, Arc<DiskPool>>,
    pub(crate) holds: DiskHolds,
    /// The replica groups of which this node is a member, and whose queues therefore count.
    pub(crate) own_groups: Vec<u32>,
}

/// The pools that one queue reports to: the node's, its vhost's, or both.
pub(crate) type DiskPools = SmallVec<Arc<DiskPool>, 2>;

impl DiskStatus {
    /// Returns the pools that count the persistent messages of this vhost.
    pub(crate) fn pools_of(&self, vhost: &VhostName) -> DiskPools {
        let scopes = [DiskScope::Store, DiskScope::Vhost(vhost.clone())];
        let pools = scopes.iter().filter_map(|scope| self.pools.get(scope));
        pools.cloned().collect()
    }
}

/// The running total of the persistent messages under one limit, including those that are admitted
/// and not stored yet.
pub(crate) struct DiskPool {
    pub(crate) limit: DiskLimit,
    used_bytes: AtomicU64,
    stop_at_bytes: AtomicU64,
    workers_stop_at_bytes: AtomicU64,
    /// Whether the monitor knows that the pool is exhausted.
    is_reported: AtomicBool,
    check_due: Arc<Notify>,
}

impl DiskPool {
    /// Returns whether the pool's queues must not grow until the monitor has decided again.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed) >= self.stop_at_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether not even workers may add to the pool's queues.
    pub(crate) fn stops_workers(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed)
            >= self.workers_stop_at_bytes.load(Ordering::Relaxed)
    }

    /// Replaces one queue's part of the total, and wakes the monitor if that exhausts the pool.
    pub(crate) fn update(&self, before: u64, after: u64) {
        if after <= before {
            self.used_bytes.fetch_sub(before - after, Ordering::Relaxed);
            return;
        }
        let stopped_workers = self.stops_workers();
        self.used_bytes.fetch_add(after - before, Ordering::Relaxed);
        if (self.is_exhausted() && !self.is_reported.swap(true, Ordering::Relaxed))
            || (self.stops_workers() && !stopped_workers)
        {
            self.check_due.notify_one();
        }
    }

    /// Sets the total at which the pool is exhausted, and that at which workers stop too. If the
    /// first is 0, there is nothing left to decide about other publishers.
    pub(crate) fn set_stop_at(&self, [bytes, worker_bytes]: [u64; 2]) {
        self.workers_stop_at_bytes
            .store(worker_bytes, Ordering::Relaxed);
        self.stop_at_bytes.store(bytes, Ordering::Relaxed);
        self.is_reported.store(bytes == 0, Ordering::Relaxed);
    }
}

/// The node's disk limits and their state.
pub(crate) struct DiskLimits {
    store_limit_bytes: AtomicU64,
    temp_limit_bytes: AtomicU64,
    /// The bytes of paged messages at the last measurement.
    pub(crate) paged_bytes: AtomicU64,
    /// Written only by the monitor. Locked before a queue's admission control, never after it.
    pub(crate) status: RwLock<Arc<DiskStatus>>,
    /// The holds that other nodes report, by node number.
    pub(crate) remote: Mutex<BTreeMap<u64, DiskHolds>>,
    /// The holds that the queues' admission controls have been given, local and remote ones.
    pub(crate) applied: Mutex<DiskHolds>,
    /// Wakes the monitor before its next tick.
    pub(crate) check_due: Arc<Notify>,
}

impl DiskLimits {
    pub(crate) fn new(store_bytes: Option<u64>, temp_bytes: Option<u64>) -> Self {
        Self {
            store_limit_bytes: AtomicU64::new(store_bytes.unwrap_or(UNLIMITED)),
            temp_limit_bytes: AtomicU64::new(temp_bytes.unwrap_or(UNLIMITED)),
            paged_bytes: AtomicU64::new(0),
            status: RwLock::default(),
            remote: Mutex::default(),
            applied: Mutex::default(),
            check_due: Arc::default(),
        }
    }

    pub(crate) fn set_limits(&self, store_bytes: Option<u64>, temp_bytes: Option<u64>) {
        self.store_limit_bytes
            .store(store_bytes.unwrap_or(UNLIMITED), Ordering::Relaxed);
        self.temp_limit_bytes
            .store(temp_bytes.unwrap_or(UNLIMITED), Ordering::Relaxed);
        self.check_due.notify_one();
    }

    pub(crate) fn store_limit(&self) -> Option<u64> {
        let limit = self.store_limit_bytes.load(Ordering::Relaxed);
        (limit != UNLIMITED).then_some(limit)
    }

    pub(crate) fn temp_limit(&self) -> Option<u64> {
        let limit = self.temp_limit_bytes.load(Ordering::Relaxed);
        (limit != UNLIMITED).then_some(limit)
    }

    /// Returns whether the temporary limit has space left beside these parked bytes.
    pub(crate) fn has_temp_space(&self, parked_bytes: u64) -> bool {
        let used_bytes = self.paged_bytes.load(Ordering::Relaxed) + parked_bytes;
        self.temp_limit().is_none_or(|limit| used_bytes < limit)
    }

    /// Returns the result of the last measurement.
    pub(crate) fn status(&self) -> Arc<DiskStatus> {
        self.status.read().clone()
    }

    /// Returns whether a limit of this node is near or reached, or another node holds a queue.
    pub(crate) fn may_hold(&self) -> bool {
        let status = self.status();
        !status.pools.is_empty() || !status.reached.is_empty() || !self.remote.lock().is_empty()
    }

    /// Creates a pool that no queue reports to yet.
    pub(crate) fn new_pool(&self, limit: DiskLimit) -> Arc<DiskPool> {
        Arc::new(DiskPool {
            limit,
            used_bytes: AtomicU64::new(0),
            stop_at_bytes: AtomicU64::new(UNLIMITED),
            workers_stop_at_bytes: AtomicU64::new(UNLIMITED),
            is_reported: AtomicBool::new(false),
            check_due: self.check_due.clone(),
        })
    }

    /// Replaces the holds that another node reports.
    pub(crate) fn set_remote(&self, node: u64, holds: DiskHolds) {
        let mut remote = self.remote.lock();
        if holds == DiskHolds::default() {
            remote.remove(&node)
        } else {
            remote.insert(node, holds)
        };
        self.check_due.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_are_exchanged_with_release_0_3_0() {
        type Earlier = (Vec<DiskLimit>, BTreeMap<QueueId, DiskLimit>);
        let mut holds = DiskHolds::default();
        holds.add(QueueId(7), DiskLimit::Vhost, true);
        let bytes = postcard::to_vec(&holds).unwrap();
        assert_eq!(bytes, [0, 1, 7, 2, 1, 7]);
        assert_eq!(postcard::from_bytes::<DiskHolds>(&bytes).unwrap(), holds);

        let earlier: Earlier = postcard::from_bytes(&bytes).unwrap();
        let bytes = postcard::to_vec(&earlier).unwrap();
        let read: DiskHolds = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(read.of(QueueId(7)), (Some(DiskLimit::Vhost), false));
    }

    #[test]
    fn workers_pass_only_if_every_hold_lets_them() {
        for order in [[true, false], [false, true], [true, true]] {
            let mut holds = DiskHolds::default();
            for is_open in order {
                holds.add(QueueId(7), DiskLimit::Store, is_open);
            }
            assert_eq!(holds.of(QueueId(7)).1, order == [true, true]);
        }
    }
}
