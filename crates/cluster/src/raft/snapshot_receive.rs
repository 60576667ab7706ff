//! Snapshots on their way to this member. They may be larger than its memory, and half of one is none: each is spooled
//! until it is whole. Knows chunks as bytes.

use std::collections::HashMap;
use std::io;

use bytes::Bytes;
use parking_lot::Mutex;

use super::types::{SnapshotMeta, Vote};
use crate::group::NodeId;
use crate::machine::Scratch;

/// Snapshots that arrive at once; more are refused, and come again.
const ARRIVING_MAX: usize = 2;

/// The sender of a snapshot, and the number of its call.
type Key = (NodeId, u64);

/// Chunks, one behind the other.
pub(crate) struct Spool {
    scratch: Box<dyn Scratch>,
    lengths: Vec<usize>,
}

impl Spool {
    pub(super) fn new(scratch: Box<dyn Scratch>) -> Self {
        Self {
            scratch,
            lengths: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.lengths.len() as u64
    }

    fn push(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.lengths.push(chunk.len());
        self.scratch.write_all(chunk)
    }

    pub(super) fn read(self) -> impl Iterator<Item = io::Result<Bytes>> {
        let Self {
            mut scratch,
            lengths,
        } = self;
        lengths
            .into_iter()
            .enumerate()
            .map(move |(number, length)| {
                if number == 0 {
                    scratch.rewind()?;
                }
                let mut chunk = vec![0; length];
                scratch.read_exact(&mut chunk)?;
                Ok(chunk.into())
            })
    }
}

pub(super) struct Parts {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    pub(super) chunks: Spool,
}

/// What the end of a snapshot finds.
pub(super) enum Arrived {
    /// It is to be installed, and `Arriving::installed` told.
    Whole(Box<Parts>),
    /// Its sender asks again.
    BeingInstalled,
    /// Something is missing, or another one is being installed.
    InVain,
}

#[derive(Default)]
pub(super) struct Arriving(Mutex<State>);

#[derive(Default)]
struct State {
    begun: HashMap<Key, Parts>,
    installing: Option<Key>,
}

impl Arriving {
    pub(super) fn begin(&self, key: Key, parts: Parts) {
        // A sender that began again has given up what it sent before.
        self.forget(key.0);
        let mut state = self.0.lock();
        if state.begun.len() < ARRIVING_MAX {
            state.begun.insert(key, parts);
        }
    }

    /// A chunk that is not the next one ends the snapshot: something between was lost. So does a fault.
    pub(super) fn chunk(&self, key: Key, number: u64, chunk: &[u8]) -> io::Result<()> {
        let mut state = self.0.lock();
        if let Some(mut parts) = state.begun.remove(&key)
            && parts.chunks.len() == number
        {
            parts.chunks.push(chunk)?;
            state.begun.insert(key, parts);
        }
        Ok(())
    }

    pub(super) fn end(&self, key: Key, chunks: u64) -> Arrived {
        let mut state = self.0.lock();
        match (state.begun.remove(&key), state.installing) {
            (_, Some(own)) if own == key => Arrived::BeingInstalled,
            (Some(parts), None) if parts.chunks.len() == chunks => {
                state.installing = Some(key);
                Arrived::Whole(Box::new(parts))
            }
            _ => Arrived::InVain,
        }
    }

    /// For better or worse.
    pub(super) fn installed(&self) {
        self.0.lock().installing = None;
    }

    pub(super) fn forget(&self, node: NodeId) {
        self.0.lock().begun.retain(|(from, _), _| *from != node);
    }
}
