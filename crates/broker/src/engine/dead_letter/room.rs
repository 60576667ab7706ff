//! Measures the room for dead letters, and blocks the publishers of the queues whose dead letters have
//! none. Every node does so for its own publishers, from its replicas and the leaders' statistics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_core::dead_letter::DeadLetterBlock;
use broker_core::queue::QueueCounts;
use broker_core::{Timestamp, VhostName};

use crate::engine::Engine;
use crate::engine::route::Route;
use crate::log::republish_progress::RepublishProgress;
use crate::queue::Queue;
use crate::queue::dead_letter::room::MeasuredQueue;
use crate::stats::incidents::DeadLetterFailure;

impl Engine {
    /// Does the periodic work. `counts_of` returns the counts of a queue, wherever it is led, and
    /// `has_replica` whether this node's copy of it is kept up to date.
    pub(crate) fn tick_dead_letter_room(
        self: &Arc<Self>,
        now: Timestamp,
        counts_of: impl Fn(&Queue) -> QueueCounts,
        has_replica: impl Fn(&Queue) -> bool,
    ) {
        let ids = Vec::from_iter(self.metadata.read().default_dead_letter_queues());
        let queues = ids.into_iter().filter_map(|id| self.context.queue(id));
        let sizes = Vec::from_iter(queues.map(|queue| (counts_of(&queue).bytes(), queue)));
        let total_bytes: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
        let in_use = sizes.iter().filter(|(bytes, _)| *bytes > 0).count() as u64;
        let room = &self.context.dead_letter_room;
        let (mut measured, mut demands) = (BTreeMap::new(), Vec::new());
        for (bytes, queue) in sizes {
            let mut new = self.measure(bytes, in_use + u64::from(bytes == 0), total_bytes - bytes);
            new.has_replica = has_replica(&queue);
            let demand_bytes = match room.measured(&queue.vhost) {
                _ if self.disk_space.is_alarm_near() => u64::MAX,
                Some(old) => new.others_bytes.saturating_sub(old.others_bytes),
                None => 0,
            };
            measured.insert(queue.vhost.clone(), new);
            self.block_publishers(
                &queue,
                new.is_full().then_some(DeadLetterBlock::DefaultQueue),
            );
            demands.push((queue, new.space, demand_bytes));
        }
        let files_max = self.context.flow.options.parked_disk_max_bytes;
        room.set_measured(measured, self.dead_letter_files.bytes() > files_max);
        let blocked = self.check_backlogs(now, counts_of, has_replica);
        for (queue, _, demand_bytes) in &mut demands {
            // After its space has shrunk, those that give way can fill it, and nothing arrives.
            if blocked.contains(&queue.vhost) {
                *demand_bytes = u64::MAX;
            }
        }
        self.enforce_default_queue_limits(demands);
    }

    fn measure(&self, bytes: u64, queues: u64, others_bytes: u64) -> MeasuredQueue {
        let limits = self.metadata.read().defaults().default_dead_letter_queues;
        let mut space = limits.space(self.disk_space.volume_bytes(), queues, others_bytes);
        if self.disk_space.is_alarm_near() {
            space.giving_way_bytes_max = 0;
        }
        MeasuredQueue {
            space,
            bytes,
            others_bytes,
            has_replica: false,
        }
    }

    /// Returns the vhosts in which a queue blocks its publishers because the default queue is full.
    fn check_backlogs(
        &self,
        now: Timestamp,
        counts_of: impl Fn(&Queue) -> QueueCounts,
        has_replica: impl Fn(&Queue) -> bool,
    ) -> BTreeSet<VhostName> {
        let room = &self.context.dead_letter_room;
        let mut blocked = BTreeSet::new();
        for (id, mut backlog) in room.backlogs() {
            let Some(queue) = self.context.queue(id) else {
                room.set_backlog(id, None);
                continue;
            };
            let counts = counts_of(&queue);
            let full = room.measured(&queue.vhost).filter(MeasuredQueue::is_full);
            let full_at_bytes = full.map(|full| full.space.bytes_max);
            let pending = (counts.dead_lettering, counts.dead_lettering_bytes);
            let exhausted =
                queue.with_state_unloaded(|state| state.machine.exhausted_dead_letters());
            // The leader's statistics do not tell the reasons apart.
            let exhausted = exhausted.filter(|_| has_replica(&queue)).unwrap_or(pending);
            let settings = self.settings_of(&queue);
            let block = backlog.update(now, &settings, pending, exhausted, full_at_bytes);
            // The publishers of a delayed exchange have not asked for at-least-once.
            let block = block.filter(|_| !queue.is_delay_store());
            self.block_publishers(&queue, block);
            if block == Some(DeadLetterBlock::DefaultQueue) {
                blocked.insert(queue.vhost.clone());
            }
            if counts.dead_lettering > 0 {
                room.set_backlog(id, Some(backlog));
                continue;
            }
            room.set_backlog(id, None);
            queue.forget_held_if_none(&self.context);
            // A message may have died while the queue was still listed.
            if counts_of(&queue).dead_lettering > 0 {
                room.add_backlog(id);
            }
        }
        blocked
    }

    fn block_publishers(&self, queue: &Arc<Queue>, block: Option<DeadLetterBlock>) {
        let has_changed = (queue.admission).set_dead_letter_block(&self.context, queue, block);
        if has_changed && block.is_none() {
            self.release_parked(queue);
        }
    }

    /// Returns the space and the present size of a default dead-letter queue, or `None` for any other.
    pub(super) fn room_in(&self, queue: &Queue) -> Option<MeasuredQueue> {
        if !queue.is_default_dead_letter_queue {
            return None;
        }
        let measured = self.context.dead_letter_room.measured(&queue.vhost);
        let mut room = measured.unwrap_or_else(|| self.measure(0, 1, 0));
        let local_bytes = queue.counts().bytes();
        if self.context.leads(queue.driver) {
            room.bytes = local_bytes;
        } else if room.has_replica {
            room.bytes = room.bytes.max(local_bytes);
        }
        Some(room)
    }

    pub(super) fn has_disk_alarm(&self) -> bool {
        let alarms = &self.context.flow.alarms;
        alarms.any()
            && (alarms.is_low_on_disk() || alarms.remote().iter().any(|(_, (_, disk))| *disk))
    }

    /// Checks that a message which its source can keep may be sent on this route now.
    ///
    /// # Errors
    /// Its copies would take more than it frees during a disk alarm, or its only target is a full
    /// default dead-letter queue.
    pub(in crate::engine) fn check_room_on(
        &self,
        route: &Route,
        progress: &RepublishProgress,
    ) -> Result<(), DeadLetterFailure> {
        let targets = route.queues_and_stores().map(|(target, _)| target);
        let mut targets = targets.filter(|target| !progress.is_accepted_by(target.id));
        match (targets.next(), targets.next()) {
            (_, Some(_)) if self.has_disk_alarm() => Err(DeadLetterFailure::DiskAlarm),
            (Some(only), None) if self.room_in(only).is_some_and(|room| room.is_full()) => {
                Err(DeadLetterFailure::DefaultQueueFull)
            }
            _ => Ok(()),
        }
    }
}
