//! Queues with a capacity hold publishers on nodes that have no copy of them as well: whoever decides in one says how
//! large it is, with each answer to a batch and whenever that has changed.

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
    /// What nodes without a copy were told last: messages and bytes. Bounded by the queues with a capacity, once for
    /// each node.
    sizes: Mutex<HashMap<(QueueId, NodeId), (u64, u64)>>,
    /// Queues that have a limit, or had one a second ago: a look at all others would be a tenth of what idle ones cost.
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
    /// Whether the node knows from its own copy how full queues of this lane are.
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

    /// Tells all who have no copy of it how full a queue is, if this node decides in it.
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

    /// The queue is new, or its settings are.
    pub(crate) fn note_limits(&self, queue: &Queue) {
        if !queue.gate.is_free() {
            self.told.limited.lock().insert(queue.id);
        }
    }

    /// Finds who has not been told, since links, leaders or limits are new. Called once a second.
    pub(in crate::replication) fn spread_sizes(&self) {
        let limited = std::mem::take(&mut *self.told.limited.lock());
        for queue in limited.into_iter().filter_map(|id| self.queue(id)) {
            self.note_limits(&queue);
            self.spread_size(&queue);
        }
    }

    /// Another node publishes to the queue: it wants to know how full it is.
    pub(in crate::replication) fn tell_size(&self, to: NodeId, queue: &Queue) {
        if queue.gate.is_free() || !self.links.has(to, Skill::RollCalls) {
            return;
        }
        // Under the lock, so that an older size does not pass a newer one.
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

    /// Tells the others what has changed. Called by the ticker.
    pub(in crate::replication) fn tend_sizes(&self) {
        let told = Vec::from_iter(self.told.sizes.lock().keys().copied());
        for (id, to) in told {
            match self.queue(id).filter(|queue| !self.is_away(queue)) {
                Some(queue) => self.tell_size(to, &queue),
                None => drop(self.told.sizes.lock().remove(&(id, to))),
            }
        }
    }

    /// A queue of another node is this large.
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

    /// A batch for queues of another node has its answer: nothing of it is under way.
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
