//! Sends the depth of queues that have a flow-control capacity to the nodes that have no replica of
//! them.
//!
//! Such a queue must also block publishers on those nodes. Its leader sends the depth with each
//! response to a batch, and whenever the depth has changed.

use std::collections::{HashMap, HashSet};

use broker_core::metadata::QueueId;
use cluster::NodeId;
use parking_lot::Mutex;

use super::Host;
use super::queue_stats::RemoteStats;
use crate::base::clock;
use crate::engine::Engine;
use crate::format::batch::{BatchCommand, BatchCommands, Blob};
use crate::queue::Queue;
use crate::queue::admission::Load;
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
    pub(super) fn forget(&self, node: NodeId) {
        self.depths.lock().retain(|(_, to), _| *to != node);
    }

    /// Starts tracking a queue if it has a capacity. Called when a queue is created or
    /// reconfigured.
    pub(crate) fn track_limits(&self, queue: &Queue) {
        if !queue.admission.is_unrestricted() {
            self.limited.lock().insert(queue.id);
        }
    }

    /// Sends a queue's depth to all nodes without a replica, if the queue has a capacity and this
    /// node leads it.
    pub(in crate::replication) fn broadcast(&self, host: &impl Host, queue: &Queue) {
        if queue.admission.is_unrestricted() || host.engine().context.is_remote(queue) {
            return;
        }
        for node in host.peers() {
            if host.links().is_up(node) && !host.has_replica(node, queue.driver) {
                self.send_if_changed(host, node, queue);
            }
        }
    }

    /// Sends the depth of every queue with a capacity to the nodes that lack it because a link, a
    /// leader or a limit is new. Called once a second.
    pub(in crate::replication) fn broadcast_all(&self, host: &impl Host) {
        let context = &host.engine().context;
        let limited = std::mem::take(&mut *self.limited.lock());
        for queue in limited.into_iter().filter_map(|id| context.queue(id)) {
            self.track_limits(&queue);
            self.broadcast(host, &queue);
        }
    }

    /// Sends a queue's depth to a node that may publish to it, unless that node already has the
    /// current value.
    pub(in crate::replication) fn send_if_changed(
        &self,
        host: &impl Host,
        to: NodeId,
        queue: &Queue,
    ) {
        if queue.admission.is_unrestricted() {
            return;
        }
        // Read and send under the lock, so that an older depth cannot overtake a newer one.
        let mut last_sent = self.depths.lock();
        let size = queue_depth(queue);
        if last_sent.insert((queue.id, to), size) != Some(size) {
            let (messages, bytes) = size;
            let message = Wire::QueueDepth {
                queue: queue.id,
                messages,
                bytes,
            };
            host.send(to, &message);
        }
    }

    /// Sends the depths that have changed since they were last sent.
    pub(super) fn tick(&self, host: &impl Host) {
        let context = &host.engine().context;
        let last_sent = Vec::from_iter(self.depths.lock().keys().copied());
        for (id, to) in last_sent {
            match context.queue(id).filter(|queue| !context.is_remote(queue)) {
                Some(queue) => self.send_if_changed(host, to, &queue),
                None => drop(self.depths.lock().remove(&(id, to))),
            }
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
    let Ok(mut commands) = BatchCommands::of(payload) else {
        return;
    };
    let mut limited = Vec::new();
    while let Some(command) = commands.next() {
        let Ok(BatchCommand::Publish {
            targets,
            blob_at,
            blob_len,
            ..
        }) = command
        else {
            continue;
        };
        let queues = targets
            .iter()
            .filter_map(|id| engine.context.queue(QueueId(id)));
        limited.clear();
        limited.extend(queues.filter(|queue| !queue.admission.is_unrestricted()));
        for (at, len) in commands.run_from((blob_at, blob_len)) {
            for queue in &limited {
                let blob = payload.get(at as usize..(at + len) as usize);
                let Some(blob) = blob.and_then(Blob::parse) else {
                    continue;
                };
                let load = Load::of(queue.logical_bytes(blob.lengths()), u64::from(len));
                queue.admission.remote_size_changed(
                    &engine.context,
                    queue,
                    clock::now(),
                    None,
                    load,
                );
                engine.release_parked(queue);
            }
        }
    }
}

/// Notes the pending dead letters in a queue's new statistics, and passes those statistics to its
/// admission control if it has no local replica.
pub(super) fn on_queue_stats(host: &impl Host, stats: &RemoteStats, queue: QueueId) {
    let engine = host.engine();
    if let Some(queue) = engine.context.queue(queue)
        && let Some((counts, ..)) = stats.reported_by(host.queue_leader(&queue), &queue)
    {
        if counts.dead_lettering > 0 {
            engine.context.dead_letter_room.add_backlog(queue.id);
        }
        if queue.admission.is_unrestricted() || host.has_replica(engine.node_id(), queue.driver) {
            return;
        }
        queue
            .admission
            .remote_counts_changed(&engine.context, &queue, clock::now(), &counts);
        engine.release_parked(&queue);
    }
}

/// Handles the depth that the leader of a remote queue has reported.
pub(super) fn on_queue_depth(host: &impl Host, queue: QueueId, messages: u64, bytes: u64) {
    let engine = host.engine();
    let queue = engine.context.queue(queue);
    if let Some(queue) = queue.filter(|queue| !host.has_replica(engine.node_id(), queue.driver)) {
        let size = Some((messages, bytes));
        queue.admission.remote_size_changed(
            &engine.context,
            &queue,
            clock::now(),
            size,
            Load::default(),
        );
        engine.release_parked(&queue);
    }
}
