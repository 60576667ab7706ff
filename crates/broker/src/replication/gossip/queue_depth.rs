//! Sends the depth of queues that have a flow-control capacity to the nodes that have no replica of
//! them.
//!
//! Such a queue must also block publishers on those nodes. Its leader sends the depth with each
//! response to a batch, and whenever the depth has changed.

use std::collections::{HashMap, HashSet};

use broker_core::metadata::QueueId;
use cluster::NodeId;
use parking_lot::Mutex;

use crate::base::clock;
use crate::engine::Engine;
use crate::format::batch::{BatchCommand, BatchCommands, Blob};
use crate::queue::admission::Load;
use crate::queue::{Queue, QueueDriver};
use crate::replication::Replication;
use crate::replication::protocol::Wire;

#[derive(Default)]
pub(in crate::replication) struct SentDepths {
    /// The messages and bytes that were last sent to each node without a replica. At most one entry
    /// per node for each queue with a capacity.
    depths: Mutex<HashMap<(QueueId, NodeId), (u64, u64)>>,
    /// The queues that have a capacity, or had one a second ago. Scanning all other queues as well
    /// would make up a tenth of the cost of idle queues.
    limited: Mutex<HashSet<QueueId>>,
}

impl SentDepths {
    pub(in crate::replication) fn forget(&self, node: NodeId) {
        self.depths.lock().retain(|(_, to), _| *to != node);
    }

    /// Starts tracking a queue if it has a capacity. Called when a queue is created or
    /// reconfigured.
    pub(crate) fn track_limits(&self, queue: &Queue) {
        if !queue.admission.is_unrestricted() {
            self.limited.lock().insert(queue.id);
        }
    }
}

fn queue_depth(queue: &Queue) -> (u64, u64) {
    let counts = queue.counts();
    (counts.messages(), counts.bytes())
}

/// Tells admission control that a batch for queues without a local replica has completed, so
/// its messages are no longer in flight.
pub(crate) fn on_remote_batch_completed(engine: &Engine, payload: &[u8]) {
    for command in BatchCommands::of(payload).into_iter().flatten() {
        let Ok(BatchCommand::Publish {
            targets,
            blob_at,
            blob_len,
            ..
        }) = command
        else {
            continue;
        };
        for queue in targets
            .iter()
            .filter_map(|queue| engine.context.queue(QueueId(queue)))
        {
            if queue.admission.is_unrestricted() {
                continue;
            }
            let blob = payload.get(blob_at as usize..(blob_at + blob_len) as usize);
            let Some(blob) = blob.and_then(Blob::parse) else {
                continue;
            };
            let bytes = queue.logical_bytes(blob.lengths());
            let load = Load::of(bytes, u64::from(blob_len));
            queue
                .admission
                .remote_size_changed(&engine.context, &queue, clock::now(), None, load);
            engine.release_parked(&queue);
        }
    }
}

impl Replication {
    /// Returns whether `node` has its own replica of the queues with this driver, and so knows
    /// their depth.
    pub(crate) fn has_replica(&self, node: NodeId, driver: QueueDriver) -> bool {
        match driver {
            QueueDriver::Replicated(group) => self
                .context()
                .groups
                .status(group)
                .is_some_and(|status| status.members.contains(&node)),
            QueueDriver::Remote(_) => false,
            QueueDriver::Logged(_) | QueueDriver::Transient => node.0 == self.engine.node_id().0,
        }
    }

    /// Sends a queue's depth to all nodes without a replica, if the queue has a capacity and this
    /// node leads it.
    pub(crate) fn broadcast_depth(&self, queue: &Queue) {
        if queue.admission.is_unrestricted() || self.context().is_remote(queue) {
            return;
        }
        for node in self.other_nodes() {
            if !self.is_unreachable(node) && !self.has_replica(node, queue.driver) {
                self.send_depth_if_changed(node, queue);
            }
        }
    }

    /// Sends the depth of every queue with a capacity to the nodes that lack it because a link, a
    /// leader or a limit is new. Called once a second.
    pub(in crate::replication) fn broadcast_depths(&self) {
        let limited = std::mem::take(&mut *self.sent_depths.limited.lock());
        for queue in limited
            .into_iter()
            .filter_map(|id| self.context().queue(id))
        {
            self.sent_depths.track_limits(&queue);
            self.broadcast_depth(&queue);
        }
    }

    /// Sends a queue's depth to a node that may publish to it, unless that node already has the
    /// current value.
    pub(in crate::replication) fn send_depth_if_changed(&self, to: NodeId, queue: &Queue) {
        if queue.admission.is_unrestricted() {
            return;
        }
        // Read and send under the lock, so that an older depth cannot overtake a newer one.
        let mut last_sent = self.sent_depths.depths.lock();
        let size = queue_depth(queue);
        if last_sent.insert((queue.id, to), size) != Some(size) {
            self.send_depth(to, queue.id, size);
        }
    }

    fn send_depth(&self, to: NodeId, queue: QueueId, (messages, bytes): (u64, u64)) {
        self.send_to(
            to,
            &Wire::QueueDepth {
                queue,
                messages,
                bytes,
            },
        );
    }

    /// Sends the depths that have changed since they were last sent. Called on each tick.
    pub(in crate::replication) fn tick_depths(&self) {
        let last_sent = Vec::from_iter(self.sent_depths.depths.lock().keys().copied());
        for (id, to) in last_sent {
            match self
                .context()
                .queue(id)
                .filter(|queue| !self.context().is_remote(queue))
            {
                Some(queue) => self.send_depth_if_changed(to, &queue),
                None => drop(self.sent_depths.depths.lock().remove(&(id, to))),
            }
        }
    }

    /// Handles the depth that the leader of a remote queue has reported.
    pub(in crate::replication) fn on_queue_depth(&self, queue: QueueId, messages: u64, bytes: u64) {
        let queue = self.context().queue(queue);
        if let Some(queue) =
            queue.filter(|queue| !self.has_replica(self.engine.node_id(), queue.driver))
        {
            let size = Some((messages, bytes));
            queue.admission.remote_size_changed(
                self.context(),
                &queue,
                clock::now(),
                size,
                Load::default(),
            );
            self.engine.release_parked(&queue);
        }
    }
}
