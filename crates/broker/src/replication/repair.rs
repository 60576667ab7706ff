//! Repairs the damaged segments of quorum queues and delayed exchanges, on leaders and followers.
//!
//! Whatever fails to read a message marks its segment. A *pass* then writes all live messages of
//! that segment to another one, and fetches those that it cannot read from other nodes. The storage
//! removes the emptied segment. Passes are repeated until it has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use cluster::{Capability, NodeId};
use parking_lot::Mutex;
use storage::{StorageError, StoreId};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Instant;

use super::Replication;
use super::protocol::{Call, CallResponse, Wire};
use super::rpc::wait_for;
use crate::engine::hooks::ClusterHooks;
use crate::format::batch::Blob;
use crate::format::message_ref::MessageRef;
use crate::queue::Queue;
use crate::queue::log_throttle::LogThrottle;
use crate::queue::repair::RepairItem;
use crate::resources::disk_space::RESERVE_FOR_ACKS_BYTES;
use crate::stats::incidents::IncidentKind;

/// The pause after the first pass over a segment. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

type SegmentKey = (StoreId, u32);

#[derive(Default)]
pub(super) struct Repairs {
    /// The latest pass. One runs at a time.
    pass: Mutex<Option<JoinHandle<()>>>,
    /// When the next pass over each segment is due, and the pause before it.
    schedule: Mutex<BTreeMap<SegmentKey, (Instant, Duration)>>,
    /// Snapshots that have failed at an unreadable message.
    pub(super) failed_snapshots: Mutex<LogThrottle>,
}

impl Replication {
    fn repairable_queue(&self, id: QueueId) -> Option<Arc<Queue>> {
        self.context().queue(id).filter(|queue| queue.can_repair())
    }

    /// Starts the pass that has been due for the longest time, unless one is running.
    pub(super) fn tick_repairs(self: &Arc<Self>) {
        let mut pass = self.repairs.pass.lock();
        if pass.as_ref().is_some_and(|pass| !pass.is_finished()) || self.must_stop_repairs() {
            return;
        }
        let (now, mut schedule) = (Instant::now(), self.repairs.schedule.lock());
        for key in self.context().storage.segments().damaged() {
            if self.repairable_queue(QueueId(key.0.0)).is_some() {
                schedule.entry(key).or_insert((now, Duration::ZERO));
            }
        }
        let due = schedule.iter().filter(|(_, (at, _))| *at <= now);
        *pass = due
            .min_by_key(|(_, (at, _))| *at)
            .map(|(&key, &(_, pause))| {
                let this = self.clone();
                spawn_blocking(move || this.run_pass(key, pause))
            });
    }

    fn must_stop_repairs(&self) -> bool {
        self.is_shutting_down.load(Ordering::Acquire) || self.context().failure.has_failed()
    }

    fn run_pass(&self, key: SegmentKey, pause: Duration) {
        let (context, queue) = (self.context(), self.repairable_queue(QueueId(key.0.0)));
        let mut is_stalled = false;
        if let Some(queue) = &queue
            && context.storage.segments().damaged().contains(&key)
        {
            match self.move_messages(queue, key.1) {
                // Deliveries wait for three passes, so that a brief failure does not reorder them.
                Ok(missing) => is_stalled = missing > 0 && pause > PAUSE_MIN,
                Err(error) => context.fail(&error.to_string()),
            }
            let pause = (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
            let next = (Instant::now() + pause, pause);
            self.repairs.schedule.lock().insert(key, next);
        } else {
            self.repairs.schedule.lock().remove(&key);
        }
        if is_stalled {
            context.stalled_repairs.lock().insert(key);
        } else {
            context.stalled_repairs.lock().remove(&key);
        }
        // This dispatches too. It is repeated when the segment is gone, for a dead letter whose
        // failure was still being reported.
        if let Some(queue) = queue.filter(|_| !self.must_stop_repairs()) {
            self.engine.with_queue(&queue, |deferred| {
                queue.retry_dead_letters(context, deferred)
            });
        }
    }

    /// Moves the live messages out of a segment. Returns the number of those that stay unreadable.
    fn move_messages(&self, queue: &Queue, segment: u32) -> Result<u64, StorageError> {
        let (context, mut peers) = (self.context(), self.repair_peers());
        let (mut next, mut messages, mut missing, mut why) = (EntryId(0), 0, 0, None);
        let lacking =
            |items: &[RepairItem]| items.iter().filter(|item| item.bytes.is_none()).count() as u64;
        while !self.must_stop_repairs()
            && let Some(mut items) = queue.next_to_repair(context, segment, &mut next)
        {
            if items.is_empty() {
                continue;
            }
            if let Some(first) = items.iter().find(|item| item.bytes.is_none()) {
                let content = MessageRef::Stored(first.from);
                why.get_or_insert_with(|| context.why_unreadable(queue.store(), &content));
            }
            messages += lacking(&items);
            let bytes: u64 = items.iter().map(|item| u64::from(item.from.len)).sum();
            if context.storage.free_bytes().unwrap_or(0) > bytes + RESERVE_FOR_ACKS_BYTES {
                self.fetch_copies(queue.id, &mut items, &mut peers);
                queue.rewrite(context, &items)?;
            }
            missing += lacking(&items);
        }
        if let Some(why) = why {
            context.report_incident(
                queue,
                IncidentKind::ReplicaDamaged {
                    messages,
                    missing,
                    why,
                },
            );
        }
        if messages > missing {
            let messages = messages - missing;
            context.report_incident(queue, IncidentKind::MessagesRepaired { messages });
        }
        Ok(missing)
    }

    /// Returns the nodes that can be asked for copies. Learners and former members may have them too.
    pub(super) fn repair_peers(&self) -> BTreeSet<NodeId> {
        let peers = ClusterHooks::responsive_peers(self).into_iter();
        peers
            .filter(|node| self.links.supports(*node, Capability::MessageRepair))
            .collect()
    }

    /// Asks one peer after another for the items without bytes, and removes the peers that do not
    /// respond. Blocks.
    pub(super) fn fetch_copies(
        &self,
        queue: QueueId,
        items: &mut [RepairItem],
        peers: &mut BTreeSet<NodeId>,
    ) {
        peers.retain(|&node| {
            let lacking = items.iter_mut().filter(|item| item.bytes.is_none());
            let mut lacking = BTreeMap::from_iter(lacking.map(|item| (item.id.0, item)));
            if lacking.is_empty() {
                return true;
            }
            let call = Call::ReadCopies(lacking.keys().copied().collect());
            let this = self.weak_self.upgrade();
            let response = wait_for(async move { this?.call(node, queue, call).await });
            let Some(CallResponse::Copies(copies)) = response else {
                return false;
            };
            for (id, bytes) in copies {
                if let Some(item) = lacking.remove(&id)
                    && bytes.len() == item.from.len as usize
                    && Blob::parse(&bytes).is_some()
                {
                    item.bytes = Some(bytes);
                }
            }
            true
        });
    }

    /// Serves [`Call::ReadCopies`] on a blocking thread.
    pub(super) fn on_read_copies(&self, from: NodeId, number: u64, queue: QueueId, ids: Vec<u64>) {
        let Some(this) = self.weak_self.upgrade() else {
            return;
        };
        spawn_blocking(move || {
            let queue = this.repairable_queue(queue);
            let copies = queue.map(|queue| queue.read_copies(this.context(), &ids));
            let response = CallResponse::Copies(copies.unwrap_or_default());
            this.send_to(from, &Wire::Response { number, response });
        });
    }
}
