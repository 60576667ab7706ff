//! The part of a group's snapshot that holds one stream.
//!
//! It starts with the stream's checkpoint, whose `entry` is the first offset that is sent. Blocks
//! follow. The messages that the receiver already has are left out, so a member that was down for a
//! while does not receive a long stream again.

use broker_core::metadata::QueueId;
use bytes::Bytes;
use cluster::NodeId;

use super::send::{SnapshotError, SnapshotMessage};
use crate::format::stream_block::StreamBlock;
use crate::format::stream_checkpoint::StreamState;
use crate::queue::Queue;
use crate::replication::Replication;
use crate::replication::rpc::wait_for;
use crate::stream::{ReadOutcome, Stream};

fn piece(stream: &Stream, entry: u64, blob: Bytes) -> SnapshotMessage {
    SnapshotMessage {
        queue: stream.id.0,
        entry,
        priority: 0,
        persistent: true,
        expires_at: None,
        delivery_state: Vec::new(),
        blob,
    }
}

fn ask_replica_end(replication: &Replication, node: NodeId, stream: QueueId) -> Option<u64> {
    let replication = replication.weak_self.upgrade()?;
    wait_for(async move {
        replication
            .proxy
            .replica_end(&replication, node, stream)
            .await
    })
}

/// Reads this node's replica, or that of another node where this one has lost the message.
fn read(replication: &Replication, stream: &Stream, offset: u64) -> ReadOutcome {
    let (local, id) = (
        replication.engine.read_replica_blocking(stream, offset),
        stream.id,
    );
    if !stream.has_lost(offset, &local) {
        return local;
    }
    let elsewhere = replication.weak_self.upgrade().and_then(|own| {
        wait_for(async move { own.proxy.read_other_replicas(&own, id, offset).await })
    });
    elsewhere.map_or(local, ReadOutcome::Block)
}

/// Passes the pieces of a stream to `add`. Returns false as soon as `add` does. `receiver` is
/// cleared if that node does not respond, so that it is not asked about every other stream.
pub(super) fn send(
    replication: &Replication,
    queue: &Queue,
    stream: &Stream,
    receiver: &mut Option<NodeId>,
    mut add: impl FnMut(SnapshotMessage) -> Result<bool, SnapshotError>,
) -> Result<bool, SnapshotError> {
    let state = stream.state();
    let mut offset = state.first_offset;
    if let Some(node) = *receiver
        && offset < state.next_offset
    {
        match ask_replica_end(replication, node, stream.id) {
            Some(end) => offset = end.clamp(offset, state.next_offset),
            None => *receiver = None,
        }
    }
    if !add(piece(stream, offset, state.encode()))? {
        return Ok(false);
    }
    while offset < state.next_offset {
        offset = match read(replication, stream, offset) {
            ReadOutcome::Block(block) => {
                let (bytes, end) = stream.encode_from(block, offset);
                if !add(piece(stream, offset, bytes))? {
                    return Ok(false);
                }
                end
            }
            // Retention has removed them meanwhile, which the receiver learns from the log, or no
            // reachable node has them.
            ReadOutcome::Skip { to } => to,
            ReadOutcome::End => break,
            ReadOutcome::Unreadable { .. } => return Err(SnapshotError::unreadable(queue, offset)),
        };
    }
    Ok(true)
}

/// Installs the pieces of a stream. Without any, the stream is newer than the snapshot.
pub(super) fn install(
    replication: &Replication,
    stream: &Stream,
    mut pieces: impl Iterator<Item = Result<SnapshotMessage, SnapshotError>>,
) -> Result<(), SnapshotError> {
    let (storage, invalid) = (&replication.context().storage, || {
        SnapshotError::Stream(stream.id.0)
    });
    let Some(head) = pieces.next().transpose()? else {
        return Ok(stream.save(storage)?);
    };
    let state = StreamState::decode(&head.blob).ok_or_else(invalid)?;
    if head.entry > stream.next_offset().max(state.first_offset) {
        return Err(invalid());
    }
    let blocks = pieces.map(|piece| StreamBlock::decode(piece?.blob).ok_or_else(invalid));
    stream.install(storage, state, blocks)
}
