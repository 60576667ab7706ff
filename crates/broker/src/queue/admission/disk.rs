//! The part of admission control that enforces the disk limits. `engine::disk_monitor` decides
//! which queues are held, and which report their growth to a pool.

use std::sync::Arc;

use broker_core::Millis;
use broker_core::flow::{Claim, DiskLimit, DiskPass, Exemption};
use broker_core::settings::QueueKind;

use super::{AdmissionControl, AdmissionState, Load};
use crate::base::clock;
use crate::queue::Queue;
use crate::queue::context::QueueContext;
use crate::queue::disk_usage::{DiskCharge, QueueDiskBytes};
use crate::resources::disk_limits::DiskPools;

/// The longest time that an admitted message is expected to take to join the write backlog.
const STAGING_TIME_MAX: Millis = Millis(1_000);

impl AdmissionState {
    /// Returns the disk limit that holds the queue's publishers, if any.
    pub(crate) fn disk_limit(&self) -> Option<DiskLimit> {
        self.disk_hold
            .or_else(|| self.disk_charge.as_ref()?.exhausted_limit())
    }

    /// Returns whether a disk limit holds the queue's publishers, but not work with this pass.
    pub(super) fn passes_disk_limit(&self, pass: DiskPass) -> bool {
        self.exemption(Claim::Disk(pass)) == Exemption::DiskLimit
    }

    /// Returns whether a disk limit of this node lets not even workers add to the queue.
    pub(super) fn is_beyond_disk_allowance(&self) -> bool {
        let mut pools = self.disk_charge.iter().flat_map(|charge| charge.pools());
        pools.any(|pool| pool.stops_workers())
    }

    /// Counts an admitted message towards the disk limits that are near.
    pub(super) fn charge_disk(&mut self, load: Load, is_persistent: bool) {
        if let Some(charge) = &mut self.disk_charge {
            charge.add_arriving(load.memory_bytes, is_persistent);
        }
    }
}

impl AdmissionControl {
    /// Returns whether a disk limit of any node holds the queue's publishers.
    pub(crate) fn is_held_for_disk(&self) -> bool {
        !self.is_unrestricted() && self.with_state(|state| state.disk_limit().is_some())
    }

    /// Sets the disk limit that holds the queue's publishers, or lifts that hold. The caller then
    /// releases the parked messages.
    pub(crate) fn set_disk_hold(
        &self,
        queue: &Queue,
        limit: Option<DiskLimit>,
        is_open_to_workers: bool,
    ) {
        let mut state = self.state();
        state.disk_hold = limit;
        state.is_open_to_workers = is_open_to_workers;
        self.set_flags(&state);
        if let Some(limit) = limit {
            let waiting = state
                .wait_list
                .iter()
                .filter(|line| !line.parked.is_empty());
            for line in waiting {
                line.channel.block_for_disk(queue.id, limit);
            }
        }
    }

    /// Sets the pools that the queue reports to. Returns whether it has a new charge, which counts
    /// nothing until the queue is measured or changes.
    pub(crate) fn set_disk_pools(&self, kind: QueueKind, pools: DiskPools) -> bool {
        if pools.is_empty() && self.is_unrestricted() {
            return false;
        }
        let mut state = self.state();
        let is_unchanged = state.disk_charge.as_ref().is_some_and(|charge| {
            let current = charge.pools().iter().map(Arc::as_ptr);
            current.eq(pools.iter().map(Arc::as_ptr))
        });
        if is_unchanged || state.closed {
            return false;
        }
        state.disk_charge = if pools.is_empty() {
            None
        } else {
            Some(Box::new(DiskCharge::new(pools, kind)))
        };
        self.set_flags(&state);
        state.disk_charge.is_some()
    }

    /// Corrects the queue's charge with a measurement. Returns the bytes of the persistent messages
    /// that are admitted and not stored yet. Called under the queue's lock.
    pub(crate) fn correct_disk_charge(
        &self,
        context: &QueueContext,
        measured: QueueDiskBytes,
    ) -> u64 {
        if self.is_unrestricted() {
            return 0;
        }
        let mut state = self.state();
        // The messages of an abandoned batch never arrive, and must not count forever.
        let arriving_max = if clock::now().since(state.last_admitted_at) > STAGING_TIME_MAX {
            context.write_backlog.staged_bytes()
        } else {
            u64::MAX
        };
        let charge = state.disk_charge.as_mut();
        charge.map_or(0, |charge| charge.correct(measured, arriving_max))
    }
}
