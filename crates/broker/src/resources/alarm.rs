//! Node-wide resource alarms: memory use above the watermark, or free disk space below the limit.
//!
//! During an alarm, publishes are parked, and connections that only publish are not read. An alarm
//! on any node of a cluster blocks the publishers of all nodes.
// rabbitmq: alarms

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use broker_core::Timestamp;
use broker_core::flow::{Meter, memory_ceiling};
use parking_lot::Mutex;
use platform::GroupMemory;

use crate::base::clock;

const MEMORY: u8 = 1;
const DISK: u8 = 2;
/// The producers' memory stays full although the publishers of the largest queues are held.
const POOL_FULL: u8 = 4;
/// An operator raised the alarm, regardless of the actual use.
const MEMORY_MANUAL: u8 = 8;
const DISK_MANUAL: u8 = 16;
/// Another node has the alarm.
const MEMORY_REMOTE: u8 = 32;
const DISK_REMOTE: u8 = 64;
const LOW_ON_MEMORY: u8 = MEMORY | POOL_FULL | MEMORY_MANUAL;
const LOW_ON_DISK: u8 = DISK | DISK_MANUAL;

/// The value of the memory limit when there is none.
const UNLIMITED: u64 = u64::MAX;

/// A fragmented heap may exceed the watermark by this percentage, which is granted in steps of the second.
const FRAGMENTED_PERCENT_MAX: u64 = 20;
const FRAGMENTED_PERCENT_STEP: u64 = 5;

/// How many checks are left out after one has found no control group with a limit. Finding that out
/// reads several files of each ancestor, which is much of what an idle node does.
const UNLIMITED_GROUP_SKIPS: u8 = 9;

/// The active alarms, and the limits that raise them.
#[derive(Debug)]
pub(crate) struct Alarms {
    raised: AtomicU8,
    /// When the last alarm was cleared.
    cleared_at_ms: AtomicU64,
    memory_limit_bytes: AtomicU64,
    disk_free_limit_bytes: AtomicU64,
    memory_used_bytes: AtomicU64,
    resident_bytes: fn() -> Option<u64>,
    group_memory: fn() -> Option<GroupMemory>,
    /// What the control group is charged beside this process's resident memory, as far as it does not
    /// fit above the watermark. It counts as used.
    group_excess_bytes: AtomicU64,
    /// Whether the control group is above its ceiling. The kernel exempts nothing, so neither does the alarm.
    is_group_full: AtomicBool,
    /// What is left of [`UNLIMITED_GROUP_SKIPS`].
    group_skips: AtomicU8,
    /// The contents and the entries of parked messages. They leave only after an alarm, so they must
    /// not keep it on.
    parked: Vec<Arc<Meter>>,
    /// See [`Alarms::allow_fragmentation`].
    fragmented_percent: AtomicU64,
    /// The memory use that running work is expected to reach.
    announced_bytes: AtomicU64,
    /// The watermark of the settings, which an operator's override does not change.
    configured_limit_bytes: AtomicU64,
    /// The alarms of other nodes by node number, as (memory, disk).
    remote: Mutex<BTreeMap<u64, (bool, bool)>>,
}

impl Alarms {
    pub(crate) fn new(
        memory_limit_bytes: Option<u64>,
        disk_free_limit_bytes: u64,
        resident_bytes: fn() -> Option<u64>,
        group_memory: fn() -> Option<GroupMemory>,
        parked: Vec<Arc<Meter>>,
    ) -> Self {
        Self {
            raised: AtomicU8::new(0),
            cleared_at_ms: AtomicU64::new(0),
            memory_limit_bytes: AtomicU64::new(memory_limit_bytes.unwrap_or(UNLIMITED)),
            disk_free_limit_bytes: AtomicU64::new(disk_free_limit_bytes),
            memory_used_bytes: AtomicU64::new(0),
            resident_bytes,
            group_memory,
            parked,
            group_excess_bytes: AtomicU64::new(0),
            is_group_full: AtomicBool::new(false),
            group_skips: AtomicU8::new(0),
            announced_bytes: AtomicU64::new(0),
            fragmented_percent: AtomicU64::new(0),
            configured_limit_bytes: AtomicU64::new(memory_limit_bytes.unwrap_or(0)),
            remote: Mutex::default(),
        }
    }

    pub(crate) fn any(&self) -> bool {
        self.raised.load(Ordering::Relaxed) != 0
    }

    /// Returns when the last alarm was cleared.
    pub(crate) fn cleared_at(&self) -> Timestamp {
        Timestamp(self.cleared_at_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn is_low_on_memory(&self) -> bool {
        self.raised.load(Ordering::Relaxed) & LOW_ON_MEMORY != 0
    }

    pub(crate) fn is_low_on_disk(&self) -> bool {
        self.raised.load(Ordering::Relaxed) & LOW_ON_DISK != 0
    }

    /// Returns this node's own alarms as (memory, disk).
    pub(crate) fn local(&self) -> (bool, bool) {
        (self.is_low_on_memory(), self.is_low_on_disk())
    }

    /// Returns the reason for `connection.blocked`, or `None` if there is no alarm.
    // rabbitmq: the reason of connection.blocked, disk first
    pub(crate) fn reason(&self) -> Option<&'static str> {
        let raised = self.raised.load(Ordering::Relaxed);
        let memory = raised & (LOW_ON_MEMORY | MEMORY_REMOTE) != 0;
        let disk = raised & (LOW_ON_DISK | DISK_REMOTE) != 0;
        match (memory, disk) {
            (false, false) => None,
            (true, false) => Some("low on memory"),
            (false, true) => Some("low on disk"),
            (true, true) => Some("low on disk & memory"),
        }
    }

    pub(crate) fn set_memory_limit(&self, bytes: Option<u64>) {
        self.memory_limit_bytes
            .store(bytes.unwrap_or(UNLIMITED), Ordering::Relaxed);
    }

    pub(crate) fn set_disk_free_limit(&self, bytes: u64) {
        self.disk_free_limit_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn memory_limit(&self) -> Option<u64> {
        let limit = self.memory_limit_bytes.load(Ordering::Relaxed);
        (limit != UNLIMITED).then_some(limit)
    }

    pub(crate) fn disk_free_limit(&self) -> u64 {
        self.disk_free_limit_bytes.load(Ordering::Relaxed)
    }

    /// Lets the process exceed its watermark by another step, until it is well below it again. Call this
    /// if nothing is left to free. The excess is then free memory between the allocations of
    /// connections and queues, which cannot be returned to the system but will be used again.
    pub(crate) fn allow_fragmentation(&self) {
        let percent = self.fragmented_percent.load(Ordering::Relaxed) + FRAGMENTED_PERCENT_STEP;
        self.fragmented_percent
            .store(percent.min(FRAGMENTED_PERCENT_MAX), Ordering::Relaxed);
    }

    /// Returns the memory that does not count towards the alarm.
    fn exempt_bytes(&self, limit_bytes: u64) -> u64 {
        // The limit of a control group allows for nothing.
        if !self.uses_percent(100 - FRAGMENTED_PERCENT_MAX)
            || self.group_excess_bytes.load(Ordering::Relaxed) > 0
        {
            self.fragmented_percent.store(0, Ordering::Relaxed);
        }
        let parked_bytes: u64 = self.parked.iter().map(|meter| meter.used()).sum();
        parked_bytes + limit_bytes / 100 * self.fragmented_percent.load(Ordering::Relaxed)
    }

    /// Returns whether the measured memory use has raised the alarm.
    pub(crate) fn is_above_watermark(&self) -> bool {
        self.raised.load(Ordering::Relaxed) & MEMORY != 0
    }

    pub(crate) fn set_announced(&self, used_bytes: u64) {
        self.announced_bytes.store(used_bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_configured_limit(&self, bytes: Option<u64>) {
        self.configured_limit_bytes
            .store(bytes.unwrap_or(0), Ordering::Relaxed);
    }

    /// Returns the watermark by which connections and objects are admitted. Operators lower the
    /// other one, often to 0, to block publishers. Consumers must then still connect and declare queues.
    pub(crate) fn admission_limit(&self) -> Option<u64> {
        let configured = self.configured_limit_bytes.load(Ordering::Relaxed);
        Some(configured.max(self.memory_limit().unwrap_or(0))).filter(|bytes| *bytes > 0)
    }

    /// Returns the memory use at the last check.
    pub(crate) fn memory_used(&self) -> u64 {
        self.memory_used_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether that memory is at least this percentage of the watermark.
    pub(crate) fn uses_percent(&self, percent: u64) -> bool {
        self.memory_limit()
            .is_some_and(|limit| self.memory_used() >= limit / 100 * percent)
    }

    /// Like [`Alarms::uses_percent`], but by the [`Alarms::admission_limit`].
    pub(crate) fn really_uses_percent(&self, percent: u64) -> bool {
        self.admission_limit()
            .is_some_and(|limit| self.memory_used() >= limit / 100 * percent)
    }

    /// Returns whether the control group was close to its limit at the last check.
    pub(crate) fn is_group_full(&self) -> bool {
        self.is_group_full.load(Ordering::Relaxed)
    }

    /// Measures what the control group is charged for socket buffers, the kernel and other processes.
    pub(crate) fn check_control_group(&self) {
        if let Some(left) = self.group_skips.load(Ordering::Relaxed).checked_sub(1) {
            return self.group_skips.store(left, Ordering::Relaxed);
        }
        let group = (self.group_memory)();
        if group.is_none() {
            self.group_skips
                .store(UNLIMITED_GROUP_SKIPS, Ordering::Relaxed);
        }
        let is_full = group
            .is_some_and(|group| group.unreclaimable_bytes > memory_ceiling(group.limit_bytes));
        self.is_group_full.store(is_full, Ordering::Relaxed);
        let excess = group.and_then(|group| {
            let alarm_bytes = memory_ceiling(group.limit_bytes);
            let room_bytes = alarm_bytes.saturating_sub(self.memory_limit()?);
            group
                .unreclaimable_bytes
                .checked_sub((self.resident_bytes)()? + room_bytes)
        });
        self.group_excess_bytes
            .store(excess.unwrap_or(0), Ordering::Relaxed);
    }

    /// Measures the resident memory of the process, and sets or clears the memory alarm.
    pub(crate) fn check_memory(&self) {
        let Some(resident_bytes) = (self.resident_bytes)() else {
            return;
        };
        let used_bytes = resident_bytes + self.group_excess_bytes.load(Ordering::Relaxed);
        let used_bytes = used_bytes.max(self.announced_bytes.load(Ordering::Relaxed));
        self.memory_used_bytes.store(used_bytes, Ordering::Relaxed);
        let limit_bytes = self.memory_limit_bytes.load(Ordering::Relaxed);
        let is_low = used_bytes.saturating_sub(self.exempt_bytes(limit_bytes)) > limit_bytes
            || self.is_group_full();
        if !self.set(MEMORY, is_low) {
            return;
        }
        if is_low {
            tracing::warn!(
                used_bytes,
                resident_bytes,
                limit_bytes,
                "memory alarm set: publishers are blocked until memory use falls below \
                 `memory.high_watermark`"
            );
        } else {
            tracing::info!(used_bytes, "memory alarm cleared");
        }
    }

    /// Sets or clears the disk alarm. Returns whether it changed.
    pub(crate) fn set_low_on_disk(&self, low: bool) -> bool {
        self.set(DISK, low)
    }

    /// Sets or clears one alarm bit. Returns whether it changed.
    fn set(&self, alarm: u8, raised: bool) -> bool {
        let before = if raised {
            self.raised.fetch_or(alarm, Ordering::Relaxed)
        } else {
            self.raised.fetch_and(!alarm, Ordering::Relaxed)
        };
        if !raised && before == alarm {
            self.cleared_at_ms.store(clock::now().0, Ordering::Relaxed);
        }
        (before & alarm != 0) != raised
    }

    /// Records the alarms that another node reports. Returns whether they changed.
    pub(crate) fn set_remote(&self, node: u64, memory: bool, disk: bool) -> bool {
        let mut elsewhere = self.remote.lock();
        let before = if memory || disk {
            elsewhere.insert(node, (memory, disk))
        } else {
            elsewhere.remove(&node)
        };
        let any = |which: fn(&(bool, bool)) -> bool| elsewhere.values().any(which);
        let (any_memory, any_disk) = (any(|short| short.0), any(|short| short.1));
        drop(elsewhere);
        self.set(MEMORY_REMOTE, any_memory);
        self.set(DISK_REMOTE, any_disk);
        before.unwrap_or_default() != (memory, disk)
    }

    /// Returns the other nodes that have alarms, each with (memory, disk).
    pub(crate) fn remote(&self) -> Vec<(u64, (bool, bool))> {
        let elsewhere = self.remote.lock();
        elsewhere
            .iter()
            .map(|(node, short)| (*node, *short))
            .collect()
    }

    /// Raises or clears an operator's manual alarms. `None` leaves an alarm unchanged.
    pub(crate) fn set_manual(&self, memory: Option<bool>, disk: Option<bool>) {
        for (alarm, raised) in [(MEMORY_MANUAL, memory), (DISK_MANUAL, disk)] {
            if let Some(raised) = raised {
                self.set(alarm, raised);
            }
        }
    }

    /// Sets or clears the alarm for producers' memory that stays full.
    pub(crate) fn set_pool_full(&self, full: bool) {
        match (self.set(POOL_FULL, full), full) {
            (true, true) => tracing::warn!(
                "memory for queued messages is full (`memory.producer_percent`): all publishers are \
                blocked until messages are consumed"
            ),
            (true, false) => tracing::info!("memory for queued messages is no longer full"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parked_messages_alone_do_not_keep_the_alarm_on() {
        let (contents, entries) = (Meter::root(0), Meter::root(0));
        let parked = vec![contents.clone(), entries.clone()];
        let alarms = Alarms::new(Some(600), 0, || Some(650), || None, parked);
        let is_low = [(contents, 49), (entries, 1)].map(|(meter, bytes)| {
            meter.add(bytes);
            alarms.check_memory();
            alarms.is_low_on_memory()
        });
        assert_eq!(is_low, [true, false]);
    }

    #[test]
    fn the_allowance_for_fragmentation_is_bounded_and_ends_well_below_the_watermark() {
        static RESIDENT: AtomicU64 = AtomicU64::new(0);
        let resident = || Some(RESIDENT.load(Ordering::Relaxed));
        let alarms = Alarms::new(Some(1_000), 0, resident, || None, Vec::new());
        let is_low = |(steps, bytes)| {
            (0..steps).for_each(|_| alarms.allow_fragmentation());
            RESIDENT.store(bytes, Ordering::Relaxed);
            alarms.check_memory();
            alarms.is_low_on_memory()
        };
        let course = [
            (1, 1_050),
            (0, 1_051),
            (9, 1_200),
            (1, 1_201),
            (0, 799),
            (0, 1_001),
        ];
        assert_eq!(course.map(is_low), [false, true, false, true, false, true]);
    }

    #[test]
    fn a_control_group_near_its_limit_raises_the_alarm_whoever_fills_it() {
        static CHARGED: AtomicU64 = AtomicU64::new(0);
        let group = || {
            Some(GroupMemory {
                limit_bytes: 1_000,
                unreclaimable_bytes: CHARGED.load(Ordering::Relaxed),
            })
        };
        let alarms = Alarms::new(Some(600), 0, || Some(200), group, Vec::new());
        let checked = |charged| {
            CHARGED.store(charged, Ordering::Relaxed);
            alarms.check_control_group();
            alarms.check_memory();
            (alarms.memory_used(), alarms.is_low_on_memory())
        };
        assert_eq!(
            [500, 900, 901, 150].map(checked),
            [(200, false), (600, false), (601, true), (200, false)]
        );
    }

    #[test]
    fn a_control_group_is_read_rarely_until_it_has_a_limit() {
        static READS: AtomicU8 = AtomicU8::new(0);
        let group = || {
            (READS.fetch_add(1, Ordering::Relaxed) > 0).then_some(GroupMemory {
                limit_bytes: 1_000,
                unreclaimable_bytes: 901,
            })
        };
        let alarms = Alarms::new(None, 0, || Some(901), group, Vec::new());
        let after_checks = |count: u8| {
            (0..count).for_each(|_| alarms.check_control_group());
            (READS.load(Ordering::Relaxed), alarms.is_group_full())
        };
        assert_eq!(after_checks(1 + UNLIMITED_GROUP_SKIPS), (1, false));
        assert_eq!(after_checks(3), (4, true));
    }

    #[test]
    fn a_full_control_group_raises_the_alarm_whatever_the_watermark_and_the_exemptions() {
        let group = || {
            Some(GroupMemory {
                limit_bytes: 1_000,
                unreclaimable_bytes: 901,
            })
        };
        for (watermark, parked_bytes) in [(Some(5_000), 0), (None, 0), (Some(600), 400)] {
            let parked = Meter::root(0);
            parked.add(parked_bytes);
            let alarms = Alarms::new(watermark, 0, || Some(901), group, vec![parked]);
            alarms.check_control_group();
            alarms.check_memory();
            assert!(alarms.is_low_on_memory(), "{watermark:?}");
        }
    }
}
