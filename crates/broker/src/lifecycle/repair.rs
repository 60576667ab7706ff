//! Repairs the damaged segments of queues, delayed exchanges and streams, on leaders and followers.
//!
//! Whatever fails to read a segment marks it. A *pass* then writes all its live messages to another
//! one, and fetches those that it cannot read from other nodes. The storage removes the emptied
//! segment. Passes are repeated until it has.
//!
//! Without other copies, the messages are moved only if all of them can be read. The damage is then
//! in a header, a footer or a removed message, or the process can still read a deleted file.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use storage::StorageError;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::format::message_ref::MessageRef;
use crate::queue::Queue;
use crate::queue::context::QueueContext;
use crate::queue::dead_letter::waits::DeadLetterWait;
use crate::queue::segments::repair::{BATCH_BYTES, RepairItem};
use crate::queue::segments::repair_schedule::SegmentKey;
use crate::replication::local_node::LocalNode;
use crate::replication::repair::{fetch_block, fetch_copies};
use crate::session::node::Node;
use crate::stats::incidents::IncidentKind;
use crate::stream::repair::{GAPS, RepairedBlock};
use crate::stream::{ReadOutcome, Stream};

/// Has the latest pass. One runs at a time.
#[derive(Default)]
pub(crate) struct Repairer(Option<JoinHandle<()>>);

impl Repairer {
    /// Starts the next pass, unless one is running.
    pub(crate) fn tick(&mut self, node: &Node) {
        let context = node.context();
        if self.0.is_some() {
            context.activity.record();
        }
        if context.failure.has_failed() {
            context.repairs.stop();
        }
        if self.0.as_ref().is_some_and(|pass| !pass.is_finished()) || context.repairs.is_stopped() {
            return;
        }
        for key in context.storage.segments().damaged() {
            if context.has_queue(QueueId(key.0.0)) {
                context.repairs.add(key);
            }
        }
        self.0 = context.repairs.begin_pass().map(|(key, waiters)| {
            let node = node.clone();
            spawn_blocking(move || {
                run_pass(&node, key);
                drop(waiters);
            })
        });
    }
}

/// Schedules the repair of the streams that lack retained messages.
pub(super) fn find_gaps(node: &Node) {
    for (queue, _) in node.engine.all_streams() {
        if has_gaps(&queue) {
            node.context().repairs.add((queue.store(), GAPS));
        }
    }
}

fn has_gaps(queue: &Queue) -> bool {
    let stream = queue.as_stream().filter(|_| queue.has_other_copies());
    stream.is_some_and(|stream| stream.next_to_repair(GAPS, 0).is_some())
}

fn run_pass(node: &Node, key: SegmentKey) {
    let context = node.context();
    let Some(queue) = context.queue(QueueId(key.0.0)) else {
        return context.repairs.end_pass(key, None);
    };
    let is_damaged =
        key.1 == GAPS && has_gaps(&queue) || context.storage.segments().damaged().contains(&key);
    let pass = Pass {
        context,
        peers: node
            .replication
            .as_ref()
            .map(|replication| &replication.local)
            .filter(|_| queue.has_other_copies()),
        queue: &queue,
        segment: key.1,
        unreadable: 0,
        repaired: 0,
        why: None,
    };
    context
        .repairs
        .end_pass(key, is_damaged.then(|| pass.run()));
    if !context.has_queue(queue.id) {
        // The pass may have appended after the deletion.
        context.storage.drop_store(key.0);
    } else if !context.repairs.is_stopped() && !queue.is_stream() {
        // This dispatches too. It is repeated when the segment is gone, for a dead letter whose
        // failure was still being reported.
        node.engine
            .resend_dead_letters(&queue, DeadLetterWait::Target);
    }
}

struct Pass<'a> {
    context: &'a QueueContext,
    peers: Option<&'a Arc<LocalNode>>,
    queue: &'a Queue,
    segment: u32,
    /// The messages that this node cannot read, and those of them that have been replaced.
    unreadable: u64,
    repaired: u64,
    /// The first error.
    why: Option<String>,
}

impl Pass<'_> {
    /// Returns the number of messages that stay unreadable, or 1 if they were not counted.
    fn run(mut self) -> u64 {
        if self.peers.is_none() && !self.is_all_readable() {
            return 1;
        }
        let moved = match self.queue.as_stream() {
            Some(stream) => self.move_blocks(stream),
            None => self.move_messages(),
        };
        if let Err(error) = moved {
            self.context.fail(&error.to_string());
        }
        let (messages, missing) = (self.unreadable, self.unreadable - self.repaired);
        let report = |kind| self.context.report_incident(self.queue, kind);
        if let Some(why) = self.why {
            report(IncidentKind::ReplicaDamaged {
                messages,
                missing,
                why,
            });
        }
        if let messages @ 1.. = self.repaired {
            report(IncidentKind::MessagesRepaired { messages });
        }
        missing
    }

    fn is_all_readable(&self) -> bool {
        let Some(stream) = self.queue.as_stream() else {
            let mut next = EntryId(0);
            let batch = || {
                self.queue
                    .next_to_repair(self.context, self.segment, &mut next)
            };
            return std::iter::from_fn(batch).all(|items| lacking(&items) == 0);
        };
        let next = |from| stream.next_to_repair(self.segment, from);
        std::iter::successors(next(0), |last| next(last.end)).all(|offsets| {
            !stream.has_lost(
                offsets.start,
                &stream.read(&self.context.storage, offsets.start),
            )
        })
    }

    fn has_space(&self, bytes: u64) -> bool {
        let storage = &self.context.storage;
        storage.free_bytes().unwrap_or(0) > bytes + storage.reserve_bytes()
    }

    fn move_messages(&mut self) -> Result<(), StorageError> {
        let (context, queue, mut next) = (self.context, self.queue, EntryId(0));
        let mut nodes = self
            .peers
            .map(|local| BTreeSet::from_iter(local.responsive_peers()))
            .unwrap_or_default();
        while !context.repairs.is_stopped()
            && let Some(mut items) = queue.next_to_repair(context, self.segment, &mut next)
        {
            if let Some(first) = items.iter().find(|item| item.bytes.is_none()) {
                let content = MessageRef::Stored(first.from);
                self.why
                    .get_or_insert_with(|| context.why_unreadable(queue.store(), &content));
            }
            let unreadable = lacking(&items);
            self.unreadable += unreadable;
            if !items.is_empty()
                && self.has_space(items.iter().map(|item| u64::from(item.from.len)).sum())
            {
                if let Some(peers) = self.peers {
                    fetch_copies(peers, queue.id, &mut items, &mut nodes);
                }
                queue.rewrite(context, &items)?;
                self.repaired += unreadable - lacking(&items);
            }
        }
        Ok(())
    }

    fn move_blocks(&mut self, stream: &Stream) -> Result<(), StorageError> {
        let (storage, segment, peers) = (&self.context.storage, self.segment, self.peers);
        let mut next = 0;
        while !self.context.repairs.is_stopped() {
            let (mut blocks, mut bytes, mut fetched) = (Vec::new(), 0, 0);
            while bytes < BATCH_BYTES
                && let Some(offsets) = stream.next_to_repair(segment, next)
            {
                let stored = match stream.read(storage, offsets.start) {
                    ReadOutcome::Block(block) => Some(block),
                    ReadOutcome::Unreadable { why, .. } => {
                        self.why.get_or_insert(why);
                        None
                    }
                    outcome if stream.has_lost(offsets.start, &outcome) => {
                        let (first, last) = (offsets.start, offsets.end - 1);
                        self.why.get_or_insert_with(|| {
                            format!("this node's replica lacks the offsets {first} to {last}")
                        });
                        None
                    }
                    ReadOutcome::Skip { .. } | ReadOutcome::End => None,
                };
                let block = RepairedBlock::collect(segment, offsets.clone(), |offset| {
                    let stored = stored.clone().filter(|block| block.contains(offset));
                    stored.or_else(|| fetch_block(peers?, stream.id, offset))
                });
                next = block
                    .as_ref()
                    .map_or(offsets.end, |block| block.offsets.end);
                let unreadable = stored.map_or(next - offsets.start, |_| 0);
                self.unreadable += unreadable;
                if let Some(block) = block {
                    (bytes, fetched) = (bytes + block.bytes(), fetched + unreadable);
                    blocks.push(block);
                }
            }
            if blocks.is_empty() || !self.has_space(bytes) {
                break;
            }
            stream.rewrite(storage, segment, &blocks)?;
            self.repaired += fetched;
        }
        Ok(())
    }
}

fn lacking(items: &[RepairItem]) -> u64 {
    items.iter().filter(|item| item.bytes.is_none()).count() as u64
}
