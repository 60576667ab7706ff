//! Divides a node's memory for queues, exchanges, bindings, channels and consumers among its vhosts.
//!
//! A vhost may take two thirds of what the others leave of a pool. So the largest one is refused
//! first, and capacity remains for the others. Besides the pool for all objects there are two small
//! reserves, one for the topology and one for channels and consumers, so that a leak of either does
//! not stop the other.
//!
//! These limits go by estimates, so they apply only once real memory is short too. The same holds for
//! the limit on connections.
//!
//! Real memory does not show what large names and arguments will take once they are encoded
//! ([`Size::large_bytes`]). So those have a pool of their own, which is divided in the same way, and whose
//! limit always applies. It never refuses an ordinary object.
//!
//! Nodes have different watermarks, and stored objects must always load. The limit is therefore
//! checked before a change is proposed, and never when it is applied.

pub mod sizes;

pub use self::sizes::Size;
use crate::accounting::release;
use crate::names::VhostName;
pub use crate::object_kind::ObjectKind;
use crate::refusal::{Refusal, Result};

/// What the program and the least in-flight budget take. The watermark counts without it.
const BASE_BYTES: u64 = 64 << 20;
/// The percentage of the watermark for all objects. A single vhost gets half of the watermark.
const POOL_PERCENT: u64 = 75;
/// The percentage of the watermark for each reserve.
const RESERVE_PERCENT: u64 = 15;
/// A vhost's part of a reserve is at least the watermark divided by this, even if others have more
/// than their limits, as they may after an import.
const GUARANTEE_DIVISOR: u64 = 256;
/// A lower watermark counts as this one.
const WATERMARK_BYTES_MIN: u64 = 64 << 20;
/// The most large bytes of all vhosts, whatever the watermark is. A snapshot of the metadata must fit
/// into one frame between nodes, and a checkpoint into one item of the storage.
const LARGE_BYTES_MAX: u64 = 512 << 20;
/// The large bytes of all parameters may take the pool for those of objects divided by this.
const PARAMETERS_DIVISOR: u64 = 4;

/// Real memory is short when this percentage of the watermark is used by something other than messages.
const SHORT_PERCENT: u64 = 70;
/// Connections may always take the watermark divided by this, so that workers can drain a full node.
const CONNECTIONS_DIVISOR: u64 = 6;

/// Returns how much more may be used before real memory is short. `fixed_bytes` is the memory use
/// without that of messages.
pub fn spare_bytes(watermark_bytes: u64, fixed_bytes: u64) -> u64 {
    (watermark_bytes / 100 * SHORT_PERCENT).saturating_sub(fixed_bytes)
}

/// Returns the part of the watermark that the pools divide.
fn divided_bytes(watermark_bytes: u64) -> u64 {
    watermark_bytes
        .saturating_sub(BASE_BYTES)
        .max(WATERMARK_BYTES_MIN)
}

/// Checks that all parameters together may have so many [`Size::large_bytes`].
///
/// # Errors
/// `TableFull`.
pub fn check_parameters(watermark_bytes: u64, large_bytes: u64) -> Result<()> {
    let pool_bytes = divided_bytes(watermark_bytes) / 100 * POOL_PERCENT;
    let limit = pool_bytes.min(LARGE_BYTES_MAX) / PARAMETERS_DIVISOR;
    (large_bytes <= limit).ok_or_else(|| Refusal::TableFull {
        what: "memory for parameters with large values (bytes)".into(),
        limit,
    })
}

/// Returns whether so many connections exceed what they may always take.
fn are_many_connections(watermark_bytes: u64, count: u64) -> bool {
    count * sizes::CONNECTION_BYTES
        >= watermark_bytes.max(WATERMARK_BYTES_MIN) / CONNECTIONS_DIVISOR
}

/// Checks that a node with this many connections may have another.
///
/// # Errors
/// `ConnectionMemoryLimit`.
pub fn check_connections(
    watermark_bytes: u64,
    count: u64,
    spare_bytes: impl FnOnce() -> u64,
) -> Result<()> {
    if !are_many_connections(watermark_bytes, count) || spare_bytes() >= sizes::CONNECTION_BYTES {
        return Ok(());
    }
    Err(Refusal::ConnectionMemoryLimit { count })
}

/// The channels and consumers of a connection may always take this much, so that a new worker can
/// drain a queue while another connection leaks.
pub const CONNECTION_ALLOWANCE_BYTES: u64 = 64 << 10;

/// The number and the estimated size of objects, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectUsage {
    counts: [u64; ObjectKind::ALL.len()],
    bytes: [u64; ObjectKind::ALL.len()],
    large_bytes: u64,
}

impl ObjectUsage {
    /// Counts one object.
    pub fn add(&mut self, kind: ObjectKind, size: impl Into<Size>) {
        let size = size.into();
        self.counts[kind as usize] += 1;
        self.bytes[kind as usize] += size.bytes;
        self.large_bytes += size.large_bytes;
    }

    /// Stops counting one object.
    pub fn remove(&mut self, kind: ObjectKind, size: impl Into<Size>) {
        let size = size.into();
        release(&mut self.counts[kind as usize], 1);
        release(&mut self.bytes[kind as usize], size.bytes);
        release(&mut self.large_bytes, size.large_bytes);
    }

    /// Returns the number of objects of one kind.
    pub fn count(&self, kind: ObjectKind) -> u64 {
        self.counts[kind as usize]
    }

    /// Returns the size of the objects of one kind.
    pub fn bytes(&self, kind: ObjectKind) -> u64 {
        self.bytes[kind as usize]
    }

    /// Returns the size of all objects.
    pub fn total(&self) -> Size {
        Size {
            bytes: self.bytes.iter().sum(),
            large_bytes: self.large_bytes,
        }
    }
}

/// What one vhost and all others have of either the topology, or channels and consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharedUsage {
    /// The vhost's objects.
    pub own: ObjectUsage,
    /// The size of the other vhosts' objects.
    pub others: Size,
}

/// The figures from which one vhost's limit on one node follows.
#[derive(Clone, Copy, Debug)]
pub struct ObjectBudget {
    /// The node's memory watermark.
    pub watermark_bytes: u64,
    /// See [`spare_bytes`].
    pub spare_bytes: u64,
    /// Queues, exchanges and bindings.
    pub topology: SharedUsage,
    /// The channels and consumers of the node's connections.
    pub clients: SharedUsage,
}

impl ObjectBudget {
    /// Returns the size of the vhost's objects.
    fn used(&self) -> Size {
        self.topology.own.total() + self.clients.own.total()
    }

    /// Returns what the vhost uses of the limit to which it is closest, and that limit.
    pub fn nearest_limit(&self) -> (u64, u64) {
        let used = self.used();
        let limit_bytes = self
            .limit_for(ObjectKind::Queue)
            .min(self.limit_for(ObjectKind::Channel));
        std::cmp::max_by_key(
            (used.large_bytes, self.large_limit()),
            (used.bytes, limit_bytes),
            |(used, limit)| used.saturating_mul(100) / (limit + 1),
        )
    }

    /// Returns the kind that takes the most memory in the vhost, and the number of such objects.
    pub fn largest(&self) -> (ObjectKind, u64) {
        let kinds = ObjectKind::ALL.into_iter();
        let kind = kinds.max_by_key(|kind| self.usage_with(*kind).own.bytes(*kind));
        let kind = kind.unwrap_or(ObjectKind::Queue);
        (kind, self.usage_with(kind).own.count(kind))
    }

    /// Checks that the vhost may have another object of this size.
    ///
    /// # Errors
    /// `ObjectMemoryLimit`.
    pub fn check(&self, vhost: &VhostName, kind: ObjectKind, size: Size) -> Result<()> {
        self.check_total(vhost, kind, self.used() + size, size)
    }

    /// Like [`check`](Self::check), for new objects that the budget includes already.
    ///
    /// # Errors
    /// `ObjectMemoryLimit`.
    pub fn check_planned(&self, vhost: &VhostName, kind: ObjectKind, added: Size) -> Result<()> {
        self.check_total(vhost, kind, self.used(), added)
    }

    fn check_total(
        &self,
        vhost: &VhostName,
        kind: ObjectKind,
        total: Size,
        added: Size,
    ) -> Result<()> {
        let limits = [
            (added.bytes, total.bytes, self.limit_for(kind)),
            (added.large_bytes, total.large_bytes, self.large_limit()),
        ];
        let exceeded = limits
            .into_iter()
            .find(|(added, total, limit)| *added > 0 && total > limit);
        let Some((_, _, limit_bytes)) = exceeded else {
            return Ok(());
        };
        let (largest, count) = self.largest();
        Err(Refusal::ObjectMemoryLimit {
            kind,
            vhost: vhost.clone(),
            limit_bytes,
            largest,
            count,
        })
    }

    fn usage_with(&self, kind: ObjectKind) -> &SharedUsage {
        if kind.is_topology() {
            &self.topology
        } else {
            &self.clients
        }
    }

    /// Returns the size up to which objects of this kind may take all objects of the vhost.
    fn limit_for(&self, kind: ObjectKind) -> u64 {
        let of_pool = self.share(
            POOL_PERCENT,
            self.topology.others.bytes + self.clients.others.bytes,
        );
        let alike = self.usage_with(kind);
        let of_reserve = self
            .share(RESERVE_PERCENT, alike.others.bytes)
            .max(divided_bytes(self.watermark_bytes) / GUARANTEE_DIVISOR);
        let used_bytes = self.used().bytes;
        let of_estimates = of_pool.max(used_bytes - alike.own.total().bytes + of_reserve);
        match self.spare_bytes {
            0 => of_estimates,
            spare_bytes => of_estimates.max(used_bytes + spare_bytes),
        }
    }

    /// Returns the limit of the vhost's [`Size::large_bytes`].
    fn large_limit(&self) -> u64 {
        let other_bytes = self.topology.others.large_bytes;
        let guaranteed = divided_bytes(self.watermark_bytes) / GUARANTEE_DIVISOR;
        let of_pool = self.share(POOL_PERCENT, other_bytes).max(guaranteed);
        of_pool.min(LARGE_BYTES_MAX.saturating_sub(other_bytes) / 8 * 7)
    }

    /// Returns the vhost's part of a pool with this percentage of the watermark.
    fn share(&self, percent: u64, other_bytes: u64) -> u64 {
        let pool_bytes = divided_bytes(self.watermark_bytes) / 100 * percent;
        pool_bytes.saturating_sub(other_bytes) / 3 * 2
    }
}

#[cfg(test)]
mod tests {
    use amqp::Table;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns whether a queue and a channel are admitted at a watermark of 1,000 MiB. Each argument
    /// has the MiB of the vhost and of the others.
    fn admitted(queues: (u64, u64), channels: (u64, u64)) -> [bool; 2] {
        admitted_with(0, queues, channels)
    }

    fn admitted_with(spare_bytes: u64, queues: (u64, u64), channels: (u64, u64)) -> [bool; 2] {
        let usage = |kind, (own_mib, other_mib): (u64, u64)| {
            let mut own = ObjectUsage::default();
            own.add(kind, own_mib * MIB);
            SharedUsage {
                own,
                others: Size::from(other_mib * MIB),
            }
        };
        let budget = ObjectBudget {
            watermark_bytes: 1_000 * MIB + BASE_BYTES,
            spare_bytes,
            topology: usage(ObjectKind::Queue, queues),
            clients: usage(ObjectKind::Channel, channels),
        };
        [ObjectKind::Queue, ObjectKind::Channel]
            .map(|kind| budget.check(&VhostName::new("/"), kind, 1.into()).is_ok())
    }

    #[test]
    fn a_leak_ends_at_half_of_the_watermark_and_leaves_the_other_reserve() {
        assert_eq!(admitted((499, 0), (0, 0)), [true, true]);
        assert_eq!(admitted((500, 0), (0, 0)), [false, true]);
        assert_eq!(admitted((0, 0), (500, 0)), [true, false]);
        assert_eq!(admitted((900, 0), (99, 0)), [false, true]);
        assert_eq!(admitted((500, 0), (100, 0)), [false, false]);
    }

    #[test]
    fn nothing_is_refused_while_real_memory_is_not_short() {
        assert_eq!(admitted_with(1, (900, 0), (900, 0)), [true, true]);
        let admits = |count, fixed_mib: u64| {
            check_connections(600 * MIB, count, || spare_bytes(600 * MIB, fixed_mib * MIB)).is_ok()
        };
        assert!(admits(50_000, 400) && admits(6_000, 700) && !admits(7_000, 420));
    }

    /// Returns how many queues with these arguments a vhost gets while real memory is not short, and
    /// its budget then.
    fn filled(watermark_mib: u64, others: Size, arguments: &Table) -> (u64, ObjectBudget) {
        let mut budget = ObjectBudget {
            watermark_bytes: watermark_mib * MIB,
            spare_bytes: u64::MAX / 2,
            topology: SharedUsage {
                own: ObjectUsage::default(),
                others,
            },
            clients: SharedUsage::default(),
        };
        let (vhost, size) = (VhostName::new("/"), sizes::queue("q", arguments));
        while budget.check(&vhost, ObjectKind::Queue, size).is_ok() {
            budget.topology.own.add(ObjectKind::Queue, size);
        }
        (budget.topology.own.count(ObjectKind::Queue), budget)
    }

    fn padded(letter: &str) -> Table {
        [("padding", letter.repeat(1 << 20))].into_iter().collect()
    }

    #[test]
    fn large_arguments_are_limited_as_encoded_although_real_memory_is_not_short() {
        let count = |watermark_mib, others, letter| filled(watermark_mib, others, &padded(letter));
        let (alone, budget) = count(100, Size::default(), "x");
        assert_eq!(alone, 32);
        let (used_bytes, limit_bytes) = budget.nearest_limit();
        assert!(used_bytes > limit_bytes / 100 * 99);
        assert_eq!(count(100, budget.topology.own.total(), "x").0, 10);
        assert_eq!(count(100, Size::default(), "\0").0, 5);
        assert_eq!(count(100_000, Size::default(), "x").0, 448);
    }

    #[test]
    fn an_ordinary_queue_passes_beyond_the_limit_of_large_arguments() {
        let (_, mut budget) = filled(100, Size::default(), &padded("x"));
        budget.topology.others.large_bytes = LARGE_BYTES_MAX;
        let entry = |number| (format!("x-ordinary-argument-{number}"), "v".repeat(20));
        let size = sizes::queue(&"q".repeat(255), &(0..10).map(entry).collect());
        let checked = budget.check(&VhostName::new("/"), ObjectKind::Queue, size);
        assert_eq!(checked, Ok(()));
    }

    #[test]
    fn a_vhost_has_capacity_whatever_the_others_use() {
        assert_eq!(admitted((50, 500), (49, 100)), [true, true]);
        assert_eq!(admitted((50, 500), (50, 100)), [false, false]);
        assert_eq!(admitted((3, 2_000), (3, 2_000)), [true, true]);
    }
}
