//! Replaces the lost checkpoints of a standalone node, for `accept-loss`.
//!
//! The definitions are those of the last readable checkpoint, with the journal's changes up to the
//! first missing one. Segments and records name queues only by id. Each id that those definitions do
//! not reach is given to a new queue in a new vhost, so its messages stay where they are.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use amqp::Table;
use broker_core::metadata::{
    GroupId, Metadata, MetadataChange, NodeId, QueueDeclaration, QueueDeleteReason, QueueId,
    VhostRecord,
};
use broker_core::queue::EntryId;
use broker_core::settings::QueueKind;
use broker_core::{QueueName, VhostName};
use storage::{LostFile, Repair, ScannedData, StoreId};

use super::data_loss::AcceptLossError;
use super::stored_state::StoredState;
use crate::format::batch::{BatchCommand, BatchCommands};
use crate::format::ids::{METADATA_STORE, METADATA_STREAM, group_of, index_of, stream_of};
use crate::format::stream_block::StreamBlock;
use crate::metadata::MetadataStore;
use crate::options::BrokerOptions;

const VHOST: &str = "recovered";
/// The most queue ids that the definitions are advanced by. Each costs a declaration.
const NEW_IDS_MAX: u64 = 1 << 28;

/// What the files show of one queue.
#[derive(Default)]
struct Traces {
    /// The group of its journal records.
    group: Option<GroupId>,
    is_stream: bool,
    /// From the first to the last offset of its blocks.
    offsets: Option<Range<u64>>,
}

struct Scan {
    metadata: MetadataStore,
    is_readable: bool,
    /// The index of the last change of definitions, and whether an earlier one is missing.
    metadata_index: u64,
    has_gap: bool,
    /// The highest index of a queue group that any file refers to.
    last_index: u64,
    queues: BTreeMap<u64, Traces>,
}

/// Adds the new checkpoints to the repair, and returns sentences that name the loss. Changes nothing.
pub(super) fn plan(
    dir: &Path,
    known: &StoredState,
    repair: &mut Repair,
) -> Result<Vec<String>, AcceptLossError> {
    let mut scan = Scan {
        metadata: MetadataStore::new(BrokerOptions::new(dir).fresh_metadata(), None),
        is_readable: known.unreadable_checkpoints.is_empty(),
        metadata_index: 0,
        has_gap: false,
        last_index: 0,
        queues: BTreeMap::new(),
    };
    let checked = storage::check(dir, |found| scan.visit(found))?;
    if !scan.is_readable {
        return Err(AcceptLossError::Metadata);
    }
    for store in &checked.segment_stores {
        scan.queues.entry(store.0).or_default();
    }
    for id in known.streams.keys() {
        scan.queues.entry(*id).or_default().is_stream = true;
    }
    let mut lost = vec![
        "definitions may be older or gone, including users, and acknowledged messages may be \
         delivered again"
            .to_owned(),
    ];
    let mut metadata = Metadata::clone(&scan.metadata.read());
    lost.extend(declare_unknown(&mut metadata, &scan.queues).ok_or(AcceptLossError::Metadata)?);

    let of_copies = metadata.conversion_copies().map(|copy| copy.group);
    let groups = metadata.queues().map(|queue| queue.group);
    let last_group = groups.chain(of_copies).max();
    let mut groups = BTreeSet::from_iter(0..=last_group.unwrap_or(0) + 1);
    groups.extend(scan.queues.values().filter_map(|own| Some(own.group?.0)));
    let streams = groups.into_iter().map(|group| stream_of(GroupId(group)));
    repair.last_indexes = streams.map(|stream| (stream, scan.last_index)).collect();
    repair
        .last_indexes
        .push((METADATA_STREAM, scan.metadata_index));

    for (id, traces) in &scan.queues {
        // A start trusts no block beyond the checkpoint. No trim may remove a replayed message.
        let mut state = known.streams.get(id).cloned().unwrap_or_default();
        let trimmed_to = known.trims.get(id).copied().unwrap_or(0);
        let offsets = traces.offsets.clone().unwrap_or(trimmed_to..trimmed_to);
        let end = offsets.end.max(trimmed_to);
        if end > state.next_offset {
            state.first_offset = state.first_offset.max(offsets.start);
            state.next_offset = end;
            let blob = state.encode().to_vec();
            repair
                .checkpoints
                .push((StoreId(*id), state.applied_index, blob));
            lost.push(format!(
                "the stream with queue number {id} may repeat messages and have other offsets"
            ));
        }
    }
    let blob = encode(metadata, scan.metadata_index).ok_or(AcceptLossError::Metadata)?;
    repair
        .checkpoints
        .push((METADATA_STORE, scan.metadata_index, blob));
    repair.creates_checkpoints = true;
    repair.checkpoint_damage = checked
        .damage
        .iter()
        .find(|damage| storage::file_at(&damage.path) == Some(LostFile::Checkpoints))
        .map(|damage| damage.offset);
    Ok(lost)
}

impl Scan {
    fn visit(&mut self, found: ScannedData) {
        match found {
            ScannedData::Checkpoint(store, state) if store == METADATA_STORE => {
                self.is_readable &= self.metadata.restore(&state.blob).is_ok();
                self.metadata_index = state.covered;
            }
            ScannedData::Checkpoint(store, state) => {
                self.last_index = self.last_index.max(state.covered);
                self.queues.entry(store.0).or_default();
            }
            ScannedData::Item {
                store, id, bytes, ..
            } => {
                let traces = self.queues.entry(store.0).or_default();
                let Some(block) = StreamBlock::decode(bytes) else {
                    self.last_index = self.last_index.max(index_of(EntryId(id)));
                    return;
                };
                let seen = traces.offsets.take().unwrap_or(id..id);
                traces.offsets = Some(seen.start.min(id)..seen.end.max(block.end()));
                traces.is_stream = true;
            }
            ScannedData::Record {
                stream,
                index,
                payload,
            } => match group_of(stream) {
                Some(group) => self.visit_batch(group, index, &payload),
                None => {
                    // After a missing declaration, later ones would get the ids of other queues.
                    self.has_gap |= index > self.metadata_index + 1;
                    self.metadata_index = self.metadata_index.max(index);
                    if !self.has_gap && !self.metadata.covers(index) {
                        self.metadata.apply_entry(index, &payload, |_, _, _| {});
                    }
                }
            },
        }
    }

    fn visit_batch(&mut self, group: GroupId, index: u64, payload: &[u8]) {
        self.last_index = self.last_index.max(index);
        let mut note = |queue: u64, is_stream: bool| {
            let traces = self.queues.entry(queue).or_default();
            traces.group = Some(group);
            traces.is_stream |= is_stream;
        };
        for command in BatchCommands::of(payload).into_iter().flatten().flatten() {
            match command {
                BatchCommand::Publish { targets, .. } => {
                    for queue in targets.iter() {
                        note(queue, false);
                    }
                }
                BatchCommand::Remove { queue, .. } => note(queue, false),
                BatchCommand::Stream { queue, .. } => note(queue, true),
                _ => {}
            }
        }
    }
}

/// Declares a queue for each id that the metadata has not reached, and returns a sentence for each.
/// Returns `None` if that is refused.
fn declare_unknown(metadata: &mut Metadata, queues: &BTreeMap<u64, Traces>) -> Option<Vec<String>> {
    let first = metadata.next_queue_id().0;
    let end = queues
        .keys()
        .next_back()
        .map_or(0, |id| id.saturating_add(1));
    if end.saturating_sub(first) > NEW_IDS_MAX {
        return None;
    }
    // Without any vhost, the next start would take the node for a new one and create `guest`.
    if end <= first && metadata.vhosts().next().is_some() {
        return Some(Vec::new());
    }
    // No user has permissions in a new vhost, and no policy applies there.
    let (mut vhost, mut number) = (VhostName::new(VHOST), 1_u64);
    while metadata.vhost(&vhost).is_ok() {
        number += 1;
        vhost = VhostName::new(format!("{VHOST}-{number}"));
    }
    let change = MetadataChange::PutVhost {
        vhost: vhost.clone(),
        record: VhostRecord::default(),
    };
    metadata.apply(&change).ok()?;
    let mut sentences = Vec::new();
    for id in first..end {
        let traces = queues.get(&id);
        // A queue must stay in the group of its records, because the flush finds them by it.
        let group = traces.and_then(|own| own.group?.0.checked_sub(1));
        let kind = match group {
            _ if traces.is_some_and(|own| own.is_stream) => QueueKind::Stream,
            Some(_) => QueueKind::Quorum,
            None => QueueKind::Classic,
        };
        let mut arguments = Table::new();
        arguments.insert("x-queue-type", kind.name());
        let change = MetadataChange::DeclareQueue(QueueDeclaration {
            vhost: vhost.clone(),
            queue: QueueName::new(format!("queue-{id}")),
            server_named: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments,
            connection: None,
            user: None,
            node: NodeId(0),
            groups: 1,
            group: Some(group.unwrap_or(0)),
        });
        metadata.apply(&change).ok()?;
        if traces.is_some() {
            sentences.push(format!(
                "the definition of queue number {id} is gone; its messages are in queue \
                 'queue-{id}' in vhost '{}' until their TTL or delay ends",
                vhost.as_str()
            ));
        } else {
            metadata.apply(&removal(QueueId(id))).ok()?;
        }
    }
    Some(sentences)
}

fn removal(queue: QueueId) -> MetadataChange {
    let why = QueueDeleteReason::Deleted;
    MetadataChange::RemoveQueue { queue, why }
}

/// Returns a checkpoint that covers this index, so that a start replays no change up to there.
fn encode(metadata: Metadata, index: u64) -> Option<Vec<u8>> {
    // Only an entry advances the index. This one removes a queue that does not exist.
    let change = serde_json::to_vec(&removal(metadata.next_queue_id())).ok()?;
    let entry = [&(change.len() as u32).to_le_bytes()[..], &change[..]].concat();
    let (store, mut blob) = (MetadataStore::new(metadata, None), Vec::new());
    store.apply_entry(index, &entry, |_, _, _| {});
    (store.checkpoint(&mut blob)? == index).then_some(blob)
}
