//! Sends the depth of queues that have a flow-control capacity to the nodes that have no replica of
//! them.
//!
//! Such a queue must also block publishers on those nodes. Its leader sends the depth with each
//! response to a batch, and whenever the depth has changed.

use std::collections::{HashMap, HashSet};

use broker_core::metadata::QueueId;
use cluster::{NodeId, Skill};
use parking_lot::Mutex;

use crate::base::clock;
use crate::format::batch::{Blob, Command, Commands};
use crate::queue::admission::Load;
use crate::queue::{Lane, Queue};
use crate::replication::Replication;
use crate::replication::protocol::Wire;

#[derive(Default)]
pub(in crate::replication) struct Told {
    /// The messages and bytes that were last sent to each node without a replica. At most one entry
    /// per node for each queue with a capacity.
    sizes: Mutex<HashMap<(QueueId, NodeId), (u64, u64)>>,
    /// The queues that have a capacity, or had one a second ago. Scanning all other queues as well
    /// would make up a tenth of the cost of idle queues.
    limited: Mutex<HashSet<QueueId>>,
}

impl Told {
    pub(in crate::replication) fn forget(&self, node: NodeId) {
        self.sizes.lock().retain(|(_, to), _| *to != node);
    }
}

fn size(queue: &Queue) -> (u64, u64) {
    let counts = queue.counts();
    (counts.messages(), counts.bytes())
}

impl Replication {
    /// Returns whether `node` has its own replica of the queues with this driver, and so knows
    /// their depth.
    pub(crate) fn has_copy(&self, node: NodeId, lane: Lane) -> bool {
        match lane {
            Lane::Replicated(group) => self
                .groups
                .status(group)
                .is_some_and(|status| status.members.contains(&node)),
            Lane::Away(_) => false,
            Lane::Group(_) | Lane::Inline => node.0 == self.core_node().0,
        }
    }

    /// Sends a queue's depth to all nodes without a replica, if the queue has a capacity and this
    /// node leads it.
    pub(crate) fn spread_size(&self, queue: &Queue) {
        if queue.gate.is_free() || self.is_away(queue) {
            return;
        }
        for node in self.other_nodes() {
            if !self.is_gone(node) && !self.has_copy(node, queue.lane) {
                self.tell_size(node, queue);
            }
        }
    }

    /// Starts tracking a queue if it has a capacity. Called when a queue is created or
    /// reconfigured.
    pub(crate) fn note_limits(&self, queue: &Queue) {
        if !queue.gate.is_free() {
            self.told.limited.lock().insert(queue.id);
        }
    }

    /// Sends the depth of every queue with a capacity to the nodes that lack it because a link, a
    /// leader or a limit is new. Called once a second.
    pub(in crate::replication) fn spread_sizes(&self) {
        let limited = std::mem::take(&mut *self.told.limited.lock());
        for queue in limited.into_iter().filter_map(|id| self.queue(id)) {
            self.note_limits(&queue);
            self.spread_size(&queue);
        }
    }

    /// Sends a queue's depth to a node that may publish to it, unless that node already has the
    /// current value.
    pub(in crate::replication) fn tell_size(&self, to: NodeId, queue: &Queue) {
        if queue.gate.is_free() || !self.links.has(to, Skill::RollCalls) {
            return;
        }
        // Read and send under the lock, so that an older depth cannot overtake a newer one.
        let mut told = self.told.sizes.lock();
        let size = size(queue);
        if told.insert((queue.id, to), size) != Some(size) {
            self.say_size(to, queue.id, size);
        }
    }

    fn say_size(&self, to: NodeId, queue: QueueId, (messages, bytes): (u64, u64)) {
        let queue = queue.0;
        self.say(
            to,
            &Wire::Size {
                queue,
                messages,
                bytes,
            },
        );
    }

    /// Sends the depths that have changed since they were last sent. Called on each tick.
    pub(in crate::replication) fn tend_sizes(&self) {
        let told = Vec::from_iter(self.told.sizes.lock().keys().copied());
        for (id, to) in told {
            match self.queue(id).filter(|queue| !self.is_away(queue)) {
                Some(queue) => self.tell_size(to, &queue),
                None => drop(self.told.sizes.lock().remove(&(id, to))),
            }
        }
    }

    /// Handles the depth that the leader of a remote queue has reported.
    pub(in crate::replication) fn heard_size(&self, queue: QueueId, messages: u64, bytes: u64) {
        let queue = self.queue(queue);
        if let Some(queue) =
            queue.filter(|queue| !self.has_copy(NodeId(self.core_node().0), queue.lane))
        {
            let size = Some((messages, bytes));
            queue
                .gate
                .told(self, &queue, clock::now(), size, Load::default());
            self.release_parked(&queue);
        }
    }

    /// Tells admission control that a batch for queues without a local replica has completed, so
    /// its messages are no longer in flight.
    pub(crate) fn landed_away(&self, payload: &[u8]) {
        for command in Commands::of(payload).into_iter().flatten() {
            let Ok(Command::Publish {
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
                .filter_map(|queue| self.queue(QueueId(queue)))
            {
                if queue.gate.is_free() {
                    continue;
                }
                let blob = payload.get(blob_at as usize..(blob_at + blob_len) as usize);
                let Some(blob) = blob.and_then(Blob::parse) else {
                    continue;
                };
                let bytes = queue.logical_bytes(blob.lengths());
                let load = Load::of(bytes, u64::from(blob_len));
                queue.gate.told(self, &queue, clock::now(), None, load);
                self.release_parked(&queue);
            }
        }
    }
}
