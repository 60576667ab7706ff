//! Buffers the publishes of a channel's open transaction, in memory or on disk.
//!
//! Messages stay in memory until the node's transactions together exceed their share of it. Later
//! messages are written to a file. Their bookkeeping cannot leave memory, and may use a second
//! share of the same size.

use std::sync::atomic::Ordering;

use broker_core::Refusal;
use bytes::Bytes;

use crate::base::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_EXEMPT_BYTES};
use crate::client::spill::{SpillFile, SpillSpan};
use crate::session::incoming_body::buffering_failed;
use crate::session::node::Node;

/// The location of an uncommitted publish: its property block, followed by its body.
pub(crate) enum UncommittedBytes {
    Memory(Bytes),
    Disk(SpillSpan),
}

/// The message contents of one transaction. Dropping it releases their memory and disk space.
pub(crate) struct TransactionBuffer {
    node: Node,
    file: SpillFile,
    /// The size of its messages, except for the one that `has_oversized` stands for.
    message_bytes: u64,
    /// Whether it has a message that alone exceeds the limit, as `limits.max_message_size` may allow.
    has_oversized: bool,
    memory_bytes: u64,
}

impl TransactionBuffer {
    pub(crate) fn new(node: Node) -> Self {
        Self {
            node,
            file: SpillFile::default(),
            message_bytes: 0,
            has_oversized: false,
            memory_bytes: 0,
        }
    }

    /// Stores a message whose bookkeeping needs `overhead_bytes` of memory.
    pub(crate) fn push(
        &mut self,
        parts: [&[u8]; 2],
        overhead_bytes: u64,
    ) -> Result<UncommittedBytes, Refusal> {
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        let is_exempt = bytes > TRANSACTION_BYTES_MAX && !self.has_oversized;
        let counted_bytes = if is_exempt { 0 } else { bytes };
        if self.message_bytes + counted_bytes > TRANSACTION_BYTES_MAX {
            return Err(limit_reached(
                "transaction size (bytes)",
                TRANSACTION_BYTES_MAX,
            ));
        }
        let memory = &self.node.context().flow.memory;
        let (used, share) = (memory.transactions.used(), memory.buffer_share());
        let is_small = |more| self.memory_bytes + more <= TRANSACTION_EXEMPT_BYTES;
        if used + overhead_bytes > 2 * share && !is_small(overhead_bytes) {
            let what = "memory for the open transactions of this node (bytes)";
            return Err(limit_reached(what, 2 * share));
        }
        let kept = if used + bytes <= share || is_small(bytes + overhead_bytes) {
            self.charge(bytes);
            UncommittedBytes::Memory(parts.concat().into())
        } else {
            UncommittedBytes::Disk(self.spill(parts, bytes)?)
        };
        self.charge(overhead_bytes);
        self.message_bytes += counted_bytes;
        self.has_oversized |= is_exempt;
        Ok(kept)
    }

    /// Takes a message out of the buffer to commit it.
    pub(crate) fn take(&mut self, kept: UncommittedBytes) -> Result<Bytes, Refusal> {
        match kept {
            UncommittedBytes::Memory(bytes) => {
                self.memory_bytes -= bytes.len() as u64;
                self.node
                    .context()
                    .flow
                    .memory
                    .transactions
                    .sub(bytes.len() as u64);
                Ok(bytes)
            }
            UncommittedBytes::Disk(span) => self.file.read(span).map_err(buffering_failed),
        }
    }

    fn charge(&mut self, bytes: u64) {
        self.memory_bytes += bytes;
        self.node.context().flow.memory.transactions.add(bytes);
    }

    fn spill(&mut self, parts: [&[u8]; 2], bytes: u64) -> Result<SpillSpan, Refusal> {
        let flow = &self.node.context().flow;
        let (on_disk, limit) = (
            &flow.uncommitted_disk_bytes,
            flow.options.parked_disk_max_bytes,
        );
        if on_disk.load(Ordering::Relaxed) + bytes > limit {
            let what = "disk space for the open transactions of this node (bytes)";
            return Err(limit_reached(what, limit));
        }
        let span = self.file.write(&self.node.context().publish_spill, &parts);
        let span = span.map_err(buffering_failed)?;
        on_disk.fetch_add(bytes, Ordering::Relaxed);
        Ok(span)
    }
}

impl Drop for TransactionBuffer {
    fn drop(&mut self) {
        let flow = &self.node.context().flow;
        flow.memory.transactions.sub(self.memory_bytes);
        let on_disk = &flow.uncommitted_disk_bytes;
        on_disk.fetch_sub(self.file.len(), Ordering::Relaxed);
    }
}

fn limit_reached(what: &str, limit: u64) -> Refusal {
    let what = what.into();
    Refusal::TableFull { what, limit }
}
