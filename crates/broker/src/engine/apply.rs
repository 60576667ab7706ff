//! The replicated driver: applies committed batches to the queues, in log order.
//!
//! The same code runs for a publish on this node and, later, for one that another member
//! proposed; only the origins differ. Ends of messages in a batch were carried out when they were
//! staged, so a leader only notes them here.

use std::ops::Range;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Weak};

use broker_core::channel::Verdict;
use broker_core::in_place;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, Settlement};
use bytes::Bytes;
use cluster::{Abandoned, CommittedEntry, StateMachine};
use storage::{ReplayedRecord, StreamId};

use super::restore::restore_batch;
use super::route::keeps;
use super::{Node, complete};
use crate::base::clock;
use crate::format::batch::{BlobPlace, Command, Commands, EntryMeta, Ids, message_bytes};
use crate::format::ids::{ENTRY_ID_MAX, entry_id, group_of, ordinal};
use crate::format::message_ref::Batch;
use crate::format::placements::Placements;
use crate::log::completion::{self, Origin};
use crate::queue::{After, Arrivals, Lane, Queue};
use crate::replication::failover::resync::RollCall;
use crate::replication::proxy::publish::{refused_places, write_refused};

/// Messages of the batch that follow each other into the same queues, with the same meta.
struct Published {
    ordinals: Range<usize>,
    meta: EntryMeta,
}

/// What the messages of a batch are.
struct Contents<'a> {
    placements: Placements<'a, Published>,
    /// By ordinal.
    blobs: Vec<BlobPlace>,
    /// Bytes of all messages.
    bytes: usize,
    /// Messages that go to several queues.
    shared: Vec<(u32, AtomicU32)>,
    /// Up to which log index messages of queues may be handed out.
    marks: Vec<(QueueId, u64)>,
}

impl<'a> Contents<'a> {
    /// Notes messages of the batch by the place and length of their blobs, up to one that is damaged.
    fn add(
        &mut self,
        batch: &[u8],
        (meta, targets): (EntryMeta, Ids<'a>),
        mut blob: (u32, u32),
        commands: &mut Commands<'a>,
    ) {
        let first = self.blobs.len();
        let is_shared = targets.iter().len() > 1;
        let end = loop {
            let (at, len) = blob;
            self.bytes += len as usize;
            let Some(place) = BlobPlace::of(batch, at, len) else {
                // It keeps its ordinal.
                self.blobs.push(BlobPlace::default());
                break self.blobs.len() - 1;
            };
            in_place::push(&mut self.blobs, || place);
            if is_shared {
                self.shared.push((at, AtomicU32::new(0)));
            }
            match commands.next_alike() {
                Some(next) => blob = next,
                None => break self.blobs.len(),
            }
        };
        if first < end {
            let ordinals = first..end;
            self.placements.add(targets, Published { ordinals, meta });
        }
    }
}

/// What the leader before this one decided last comes as a batch of another node.
fn take_over(node: &Node, payload: &[u8]) {
    for command in Commands::of(payload).into_iter().flatten().flatten() {
        match command {
            Command::Forget { queue, entries } => {
                let entries = entries.iter().filter(|entry| *entry <= ENTRY_ID_MAX);
                let entries = Vec::from_iter(entries.map(EntryId));
                node.settled_before(QueueId(queue), &entries, Settlement::Ack);
            }
            Command::Returned {
                queue,
                entry,
                counted,
            } => {
                if let Some(queue) = node.queue(QueueId(queue)) {
                    queue.returned_before(node, EntryId(entry), counted);
                }
            }
            Command::Publish { .. } | Command::HandedOut { .. } => {}
        }
    }
}

/// The machine of one group: the queues that belong to it.
pub(crate) struct QueueGroup {
    node: Weak<Node>,
    stream: StreamId,
    roll_call: RollCall,
}

impl QueueGroup {
    pub(crate) fn new(node: Weak<Node>, stream: StreamId) -> Self {
        Self {
            node,
            stream,
            roll_call: RollCall::default(),
        }
    }

    pub(crate) fn roll_call(&self) -> &RollCall {
        &self.roll_call
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.upgrade()
    }

    pub(crate) fn stream(&self) -> StreamId {
        self.stream
    }

    fn committed(&self, node: &Node, origins: &[Origin]) {
        if let Some(group) = group_of(self.stream) {
            node.groups.committed(group, origins);
        }
    }

    /// A node that is no member never applies its batches.
    fn landed_outside(&self, node: &Node, payload: &[u8]) {
        if let (Some(replication), Some(group)) = (&node.replication, group_of(self.stream))
            && !node.has_copy(replication.me(), Lane::Group(group))
        {
            node.landed_away(payload);
        }
    }

    /// Takes in what the leader decided.
    fn keep(&self, node: &Node, entry: &CommittedEntry) {
        let Some(at) = entry.at else {
            tracing::error!(
                index = entry.index,
                "failed to store a committed batch: it has no position in the journal"
            );
            return;
        };
        let record = ReplayedRecord {
            at,
            stream: self.stream,
            index: entry.index,
            payload: entry.payload.clone(),
        };
        let mut touched: Vec<Arc<Queue>> = Vec::new();
        let kept = restore_batch(node, &record, &mut |queue| {
            let id = QueueId(queue);
            if let Some(last) = touched.last().filter(|last| last.id == id) {
                return Some(last.clone());
            }
            node.files.note(entry.at, self.stream, entry.index, id);
            let queue = node.queue(id).or_else(|| self.early(node, id, &record))?;
            touched.push(queue.clone());
            Some(queue)
        });
        for queue in touched {
            queue.tell_kept(node);
        }
        if let Err(error) = kept {
            tracing::error!(index = entry.index, %error, "failed to read a committed batch");
        }
    }

    /// The news of a queue comes through another group, and may be later than its first messages.
    fn early(&self, node: &Node, queue: QueueId, record: &ReplayedRecord) -> Option<Arc<Queue>> {
        node.replication.as_ref()?.early(node, queue, record)
    }

    /// Notes which stores a batch touches and lists where its messages go. `publishes`
    /// is how many there are, if that is known.
    fn read<'a>(&self, node: &Node, entry: &'a CommittedEntry, publishes: usize) -> Contents<'a> {
        let mut contents = Contents {
            placements: Placements::default(),
            blobs: Vec::with_capacity(publishes),
            bytes: 0,
            shared: Vec::new(),
            marks: Vec::new(),
        };
        let mut commands = match Commands::of(&entry.payload) {
            Ok(commands) => commands,
            Err(fault) => {
                tracing::error!(index = entry.index, %fault, "failed to read a committed batch");
                return contents;
            }
        };
        let is_replicated =
            group_of(self.stream).is_some_and(|group| node.replicates(Lane::Group(group)));
        while let Some(command) = commands.next() {
            match command {
                Ok(Command::Publish {
                    meta,
                    targets,
                    blob_at,
                    blob_len,
                }) => {
                    let blob = (blob_at, blob_len);
                    contents.add(&entry.payload, (meta, targets), blob, &mut commands);
                }
                Ok(Command::HandedOut { queue, up_to_index }) => {
                    node.files
                        .note(entry.at, self.stream, entry.index, QueueId(queue));
                    // Elsewhere a mark counts from the moment that it is staged.
                    if is_replicated {
                        contents.marks.push((QueueId(queue), up_to_index));
                    }
                }
                Ok(Command::Forget { queue, .. } | Command::Returned { queue, .. }) => {
                    node.files
                        .note(entry.at, self.stream, entry.index, QueueId(queue));
                }
                Err(fault) => {
                    tracing::error!(index = entry.index, %fault, "failed to read a committed batch");
                    break;
                }
            }
        }
        contents
    }
}

impl StateMachine for QueueGroup {
    type Context = Origin;

    /// Not before all queues are taken in: one that is not may have to be read from disk first.
    fn is_brief(&self) -> bool {
        self.node
            .upgrade()
            .is_some_and(|node| node.warming.is_over())
    }

    fn apply(&self, entry: CommittedEntry, origins: Vec<Origin>) -> Bytes {
        let Some(node) = self.node.upgrade() else {
            return Bytes::new();
        };
        self.committed(&node, &origins);
        if !entry.leading {
            let bytes = message_bytes(&entry.payload);
            self.keep(&node, &entry);
            if !origins.is_empty() {
                node.pressure.remove(bytes);
                complete::tell(&node, &origins, |_| Verdict::Stored);
            }
            return Bytes::new();
        }
        if entry.from_elsewhere {
            take_over(&node, &entry.payload);
        }
        let now = clock::now();
        node.ages.note(self.stream, entry.index, now);
        let Contents {
            mut placements,
            blobs,
            bytes,
            shared,
            marks,
        } = self.read(&node, &entry, completion::messages(&origins));
        for (queue, up_to_index) in marks {
            if let Some(queue) = node.queue(queue) {
                queue.marked(&node, up_to_index);
            }
        }
        let batch = Arc::new(Batch {
            bytes: entry.payload.clone(),
            at: entry.at,
            shared: shared.into(),
        });
        let mut rejected: Vec<usize> = Vec::new();
        for (queue, run) in placements.by_queue() {
            let id = QueueId(queue);
            node.files.note(entry.at, self.stream, entry.index, id);
            let found = node.queue(id).or_else(|| {
                let record = ReplayedRecord {
                    at: entry.at?,
                    stream: self.stream,
                    index: entry.index,
                    payload: batch.bytes.clone(),
                };
                self.early(&node, id, &record)
            });
            let Some(queue) = found else {
                if node.ended_empty.has(id) {
                    rejected.extend(run.flat_map(|new| new.ordinals.clone()));
                }
                continue;
            };
            let mut after = After::default();
            let rows = run.clone().map(|new| Arrivals {
                first_id: Some(entry_id(entry.index, new.ordinals.start)),
                meta: &new.meta,
                blobs: &blobs[new.ordinals.clone()],
            });
            queue.enqueue(&node, now, &batch, rows, &mut after);
            let ordinals = run.clone().flat_map(|new| new.ordinals.clone());
            let mut ids = ordinals.map(|ordinal| entry_id(entry.index, ordinal));
            if run
                .clone()
                .any(|new| !keeps(queue.kind, new.meta.persistent))
                && let Some(first) = ids.next()
            {
                let last = ids.next_back().unwrap_or(first);
                node.leftovers.note(&batch, queue.id, first, last, now);
            }
            rejected.extend(after.refused.drain(..).map(ordinal));
            node.carry_out(&queue, after);
            if entry.from_elsewhere {
                node.spread_size(&queue);
            }
        }
        rejected.sort_unstable();
        if origins.is_empty() {
            return write_refused(&rejected);
        }
        node.pressure.remove(bytes);
        complete::tell(&node, &origins, |publish| {
            match rejected.binary_search(&publish) {
                Ok(_) => Verdict::Rejected,
                Err(_) => Verdict::Stored,
            }
        });
        Bytes::new()
    }

    fn abandon(&self, payload: Bytes, origins: Vec<Origin>, why: Abandoned) {
        let Some(node) = self.node.upgrade() else {
            return;
        };
        if why == Abandoned::LeadershipLost
            && let Some(group) = group_of(self.stream)
        {
            node.groups.forget_again(group, &payload, &origins);
        }
        if completion::messages(&origins) == 0 {
            return;
        }
        node.pressure.remove(message_bytes(&payload));
        self.landed_outside(&node, &payload);
        node.ways_changed();
        tracing::warn!(
            publishes = completion::messages(&origins),
            ?why,
            "rejected pending publishes: the replica group did not confirm their commit"
        );
        complete::tell(&node, &origins, |_| Verdict::Rejected);
    }

    fn answered(&self, payload: Bytes, origins: Vec<Origin>, answer: Bytes) {
        let Some(node) = self.node.upgrade() else {
            return;
        };
        if origins.is_empty() {
            return;
        }
        node.pressure.remove(message_bytes(&payload));
        self.committed(&node, &origins);
        self.landed_outside(&node, &payload);
        let refused = refused_places(&answer);
        complete::tell(&node, &origins, |publish| {
            match refused.contains(&publish) {
                true => Verdict::Rejected,
                false => Verdict::Stored,
            }
        });
    }

    /// A message gets the time to live that its queue has when it is taken in.
    fn awaits_news(&self) -> bool {
        self.node().is_some_and(|node| !node.is_up_to_date())
    }

    fn fail(&self, why: &str) {
        if let Some(node) = self.node() {
            node.fail(why);
        }
    }

    /// Not while batches wait for the news of their queue, as after a start: the roll call would tell of acks for messages
    /// that are not there yet, and they would be delivered again.
    fn is_complete(&self) -> bool {
        let has_early = |node: Arc<Node>| {
            let replication = node.replication.as_ref();
            replication.is_some_and(|own| own.has_early(self.stream))
        };
        !self.node().is_some_and(has_early)
    }

    fn lead(&self) {
        let Some(node) = self.node.upgrade() else {
            return;
        };
        if let Some(group) = group_of(self.stream) {
            node.call_roll(group, &self.roll_call);
        }
    }

    fn follow(&self) {
        let Some(node) = self.node.upgrade() else {
            return;
        };
        self.roll_call.fall();
        for queue in node.queues_of(self.stream) {
            queue.step_down(&node);
        }
        if let Some(replication) = &node.replication {
            node.unsettle_group(self.stream, replication.me());
            node.renew_group(self.stream);
        }
    }
}
