//! [`Spool`], which keeps an incoming snapshot in scratch storage.

use std::io;

use bytes::Bytes;

use crate::machine::Scratch;

/// The chunks of a snapshot, stored consecutively.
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

    pub(super) fn push(&mut self, chunk: &[u8]) -> io::Result<()> {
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
