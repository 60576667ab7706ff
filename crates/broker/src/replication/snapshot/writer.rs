//! Packs a snapshot into chunks. It offers the messages to the receiver by id, and reads only the
//! bodies that the receiver needs.

use std::sync::Arc;

use broker_core::metadata::GroupId;
use bytes::Bytes;
use cluster::NodeId;

use super::Snapshots;
use super::own_copies::OwnCopy;
use super::send::{
    CHUNK_BYTES, ListedMessage, SnapshotError, SnapshotMessage, encode_chunk, load_message,
};
use crate::queue::Queue;
use crate::replication::replica_call::call_other_member;
use crate::replication::replica_call::{ReplicaCall, ReplicaResponse};

/// The most messages in one offer, which costs a round trip. They may be of many queues.
const OFFER_MESSAGES_MAX: usize = 4_096;

pub(super) enum Piece {
    Listed(Arc<Queue>, ListedMessage),
    Ready(SnapshotMessage),
}

/// Its methods return false when the receiver is gone.
pub(super) struct ChunkWriter<'a> {
    snapshots: &'a Snapshots,
    /// `None` if the receiver needs all bodies.
    offer_to: Option<(NodeId, GroupId)>,
    send: &'a mut dyn FnMut(Bytes) -> bool,
    pieces: Vec<Piece>,
    ready_bytes: usize,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(
        snapshots: &'a Snapshots,
        offer_to: Option<(NodeId, GroupId)>,
        send: &'a mut dyn FnMut(Bytes) -> bool,
    ) -> Self {
        Self {
            snapshots,
            offer_to,
            send,
            pieces: Vec::new(),
            ready_bytes: 0,
        }
    }

    pub(super) fn add(&mut self, piece: Piece) -> Result<bool, SnapshotError> {
        if let Piece::Ready(message) = &piece {
            self.ready_bytes += message.blob.len();
        }
        self.pieces.push(piece);
        if self.ready_bytes < CHUNK_BYTES && self.pieces.len() < OFFER_MESSAGES_MAX {
            return Ok(true);
        }
        self.flush()
    }

    pub(super) fn flush(&mut self) -> Result<bool, SnapshotError> {
        let mut copies = self.offer()?.into_iter();
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        let (mut ahead, mut last_queue) = (None, None);
        self.ready_bytes = 0;
        for piece in self.pieces.drain(..) {
            if bytes >= CHUNK_BYTES {
                if !(self.send)(encode_chunk(&chunk)?) {
                    return Ok(false);
                }
                (chunk, bytes) = (Vec::new(), 0);
            }
            let message = match piece {
                Piece::Ready(message) => Some(message),
                Piece::Listed(queue, listed) => {
                    if last_queue.replace(queue.id) != Some(queue.id) {
                        ahead = None;
                    }
                    let mut load = || load_message(self.snapshots, &queue, &listed, &mut ahead);
                    let reference = || Some(listed.reference(&queue));
                    match copies.next().unwrap_or(OwnCopy::Missing) {
                        OwnCopy::Missing => load()?,
                        OwnCopy::Damaged => load().unwrap_or_else(|_| reference()),
                        OwnCopy::Usable => reference(),
                    }
                }
            };
            bytes += message.as_ref().map_or(0, |message| message.blob.len());
            chunk.extend(message);
        }
        Ok((self.send)(encode_chunk(&chunk)?))
    }

    /// Returns what the receiver has of each listed message.
    fn offer(&self) -> Result<Vec<OwnCopy>, SnapshotError> {
        let keys = Vec::from_iter(self.pieces.iter().filter_map(|piece| match piece {
            Piece::Listed(queue, listed) => Some((queue.id, listed.id.0)),
            Piece::Ready(_) => None,
        }));
        let Some((node, group)) = self.offer_to.filter(|_| !keys.is_empty()) else {
            return Ok(Vec::new());
        };
        match call_other_member(&self.snapshots.local, node, group, ReplicaCall::Offer(keys)) {
            Some(ReplicaResponse::OwnCopies(copies)) => Ok(copies),
            _ => Err(SnapshotError::OfferUnanswered),
        }
    }
}
