//! Reports how much of its usage limits the node has used, and changes the disk limits at run time.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::VhostName;
use broker_core::flow::DiskLimit;
use broker_core::metadata::QueueId;

use crate::broker::Broker;
use crate::queue::Queue;
use crate::resources::disk_limits::DiskScope;

/// The usage of one resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The bytes in use.
    pub used_bytes: u64,
    /// The limit, or `None` if there is none.
    pub limit_bytes: Option<u64>,
    /// Whether the limit is reached, so that publishers are blocked.
    pub is_reached: bool,
}

impl Usage {
    /// Returns the usage as a percentage of the limit, to one decimal place. It can exceed 100, and
    /// is 100 for a limit of 0.
    pub fn percent(&self) -> Option<f64> {
        self.limit_bytes.map(|limit| match limit {
            0 => 100.0,
            _ => (self.used_bytes as f64 * 1_000.0 / limit as f64).round() / 10.0,
        })
    }
}

/// What one vhost uses on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VhostUsage {
    /// Its waiting messages in memory, and `max-memory`.
    pub memory: Usage,
    /// Its persistent and paged messages, and `max-disk`.
    pub disk: Usage,
}

/// What this node uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsageView {
    /// The memory of the process, and the watermark.
    pub memory: Usage,
    /// The persistent messages, and the store limit.
    pub store: Usage,
    /// The paged messages and the parked ones on disk, and the temporary limit.
    pub temp: Usage,
    /// Every vhost with its usage.
    pub vhosts: BTreeMap<VhostName, VhostUsage>,
}

impl Broker {
    /// Returns the node's usage. Locks each queue briefly.
    pub fn usage(&self) -> UsageView {
        let node = self.node();
        let (flow, status) = (&node.context().flow, node.context().flow.disk.status());
        let mut vhosts = self.vhost_limits(|_| true);
        let (store_bytes, temp_bytes) =
            self.measure_usage(&mut vhosts, node.engine.stored_queues());
        let temp_bytes = temp_bytes + flow.parked_bytes().1;
        let of_disk = |scope: DiskScope, used_bytes: u64, limit_bytes: Option<u64>| Usage {
            used_bytes,
            limit_bytes,
            is_reached: status.reached.contains_key(&scope),
        };
        UsageView {
            memory: Usage {
                used_bytes: flow.alarms.memory_used(),
                limit_bytes: flow.alarms.memory_limit(),
                is_reached: flow.alarms.is_low_on_memory(),
            },
            store: of_disk(DiskScope::Store, store_bytes, flow.disk.store_limit()),
            temp: of_disk(DiskScope::Temp, temp_bytes, flow.disk.temp_limit()),
            vhosts,
        }
    }

    /// Returns the usage of one vhost, if it exists. Locks only its queues.
    pub fn vhost_usage(&self, name: &VhostName) -> Option<VhostUsage> {
        let node = self.node();
        let ids: Vec<QueueId> = {
            let metadata = node.engine.metadata.read();
            let vhost = metadata.vhost(name).ok()?;
            let exchanges = vhost.exchanges();
            let stores = exchanges.filter_map(|exchange| exchange.record().delay_store);
            vhost.queues().map(|queue| queue.id).chain(stores).collect()
        };
        let queues = ids.into_iter().filter_map(|id| node.context().queue(id));
        let mut vhosts = self.vhost_limits(|vhost| vhost == name);
        self.measure_usage(&mut vhosts, node.engine.stored_among(queues));
        vhosts.remove(name)
    }

    /// Fills in the usage of these vhosts. Returns the queues' persistent and temporary bytes.
    fn measure_usage(
        &self,
        vhosts: &mut BTreeMap<VhostName, VhostUsage>,
        queues: impl Iterator<Item = Arc<Queue>>,
    ) -> (u64, u64) {
        let context = self.node().context();
        let (mut store_bytes, mut temp_bytes) = (0, 0);
        for queue in queues {
            let bytes = queue.disk_bytes(context);
            store_bytes += bytes.store;
            temp_bytes += bytes.temp;
            if let Some(vhost) = vhosts.get_mut(&queue.vhost) {
                vhost.disk.used_bytes += bytes.store + bytes.temp;
            }
        }
        let status = context.flow.disk.status();
        for (name, vhost) in vhosts.iter_mut() {
            vhost.disk.is_reached = status.reached.contains_key(&DiskScope::Vhost(name.clone()));
        }
        for (name, memory) in context.flow.memory.vhosts() {
            if let Some(vhost) = vhosts.get_mut(&name) {
                vhost.memory.used_bytes = memory.pool.meter.used();
                vhost.memory.is_reached = memory.pool.is_full();
            }
        }
        (store_bytes, temp_bytes)
    }

    /// Returns the selected vhosts with their limits, and without their usage.
    fn vhost_limits(
        &self,
        is_selected: impl Fn(&VhostName) -> bool,
    ) -> BTreeMap<VhostName, VhostUsage> {
        let metadata = self.node().engine.metadata.read();
        let disk_limits: BTreeMap<&VhostName, u64> = metadata.disk_limits().collect();
        let mut vhosts = BTreeMap::new();
        for vhost in metadata.vhosts().filter(|vhost| is_selected(vhost.name())) {
            let (name, mut usage) = (vhost.name(), VhostUsage::default());
            // To a memory meter, 0 means no limit.
            usage.memory.limit_bytes = metadata.memory_limit(name).filter(|limit| *limit > 0);
            usage.disk.limit_bytes = disk_limits.get(name).copied();
            vhosts.insert(name.clone(), usage);
        }
        vhosts
    }

    /// Returns which of the store limit and the temporary limit this node has reached.
    pub fn disk_limit_alarms(&self) -> Vec<DiskLimit> {
        self.node()
            .context()
            .flow
            .disk
            .status()
            .holds
            .alarms
            .clone()
    }

    /// Like [`Broker::disk_limit_alarms`] for the other nodes, each limit with its node's number.
    pub fn remote_disk_limit_alarms(&self) -> Vec<(u64, DiskLimit)> {
        let remote = self.node().context().flow.disk.remote.lock();
        let mut alarms = Vec::new();
        for (node, holds) in &*remote {
            alarms.extend(holds.alarms.iter().map(|limit| (*node, *limit)));
        }
        alarms
    }

    /// Sets the store limit and the temporary limit. `None` removes a limit.
    pub fn set_disk_limits(&self, store_bytes: Option<u64>, temp_bytes: Option<u64>) {
        self.node()
            .context()
            .flow
            .disk
            .set_limits(store_bytes, temp_bytes);
    }
}
