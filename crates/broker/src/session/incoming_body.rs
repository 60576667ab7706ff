//! Memory accounting and spilling for message bodies that are still being received.
//!
//! A body is counted as its bytes arrive, so announcing one costs nothing. Once the node's partial
//! bodies exceed their share of memory, further ones are written to a temporary file until they are
//! complete. A body that has started is therefore always read to its end, and no publisher waits
//! for another publisher's body.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::Refusal;

use super::node::Node;
use crate::base::limits::{INCOMING_DISK_BYTES_MAX, INCOMING_EXEMPT_BYTES};
use crate::base::open_file::OpenFile;
use crate::client::connection_state::ConnectionState;

/// The number of copies of a complete body while it is routed: as received, in its batch, and in
/// the journal's write buffer.
const COPIES: u64 = 3;
/// Those copies may exceed the memory watermark by the watermark divided by this. A body that
/// needs more waits for queues to page out.
const HEADROOM_DIVISOR: u64 = 4;

/// The partial messages of one connection, by channel.
pub struct IncomingBodies {
    node: Node,
    session: Arc<ConnectionState>,
    /// The bytes currently charged to this connection's memory.
    memory_bytes: u64,
    /// An unnamed temporary file, which exists only while it holds a body.
    file: Option<OpenFile>,
    /// Sorted by offset.
    regions: Vec<Region>,
}

/// The part of the file that is reserved for one body.
struct Region {
    channel: u16,
    offset: u64,
    size: u64,
    written: u64,
}

/// A complete body that is being routed; see [`IncomingBodies::begin_routing`].
pub struct RoutedBody {
    node: Node,
    bytes: usize,
}

impl Drop for RoutedBody {
    fn drop(&mut self) {
        self.node.context().write_backlog.remove(self.bytes);
    }
}

impl IncomingBodies {
    pub(crate) fn new(node: Node, session: Arc<ConnectionState>) -> Self {
        Self {
            node,
            session,
            memory_bytes: 0,
            file: None,
            regions: Vec::new(),
        }
    }

    /// Handles a content header that announces a body of this size. During an alarm, a large body
    /// blocks its publisher at once.
    pub fn on_content_header(&self, size: u64) {
        if Self::is_large(size) {
            self.node.context().flow.block_if_alarmed(&self.session);
        }
    }

    /// Sets how many bytes of partial messages the connection has in memory.
    pub fn set_memory_bytes(&mut self, bytes: u64) {
        let meter = &self.session.memory.ingest;
        meter.add(bytes.saturating_sub(self.memory_bytes));
        meter.sub(self.memory_bytes.saturating_sub(bytes));
        self.memory_bytes = bytes;
    }

    /// Returns whether the part of the channel's body received so far must be written to the file.
    pub fn must_spill(&self, channel: u16) -> bool {
        let memory = &self.node.context().flow.memory;
        self.regions.iter().any(|region| region.channel == channel)
            || self.memory_bytes > INCOMING_EXEMPT_BYTES
                && memory.ingest.used() > memory.buffer_share()
    }

    /// Returns the sum of the announced sizes of the bodies in the file.
    pub fn spilled_bytes(&self) -> u64 {
        self.regions.iter().map(|region| region.size).sum()
    }

    /// Appends the next part of the channel's body to the file. `size` is the size of the whole
    /// body.
    ///
    /// # Errors
    /// The node's limit for these files is reached, or the write fails.
    pub fn spill(&mut self, channel: u16, size: u64, part: &[u8]) -> Result<(), Refusal> {
        let on_disk = &self.node.context().flow.incoming_disk_bytes;
        if on_disk.load(Ordering::Relaxed) >= INCOMING_DISK_BYTES_MAX {
            return Err(Refusal::TableFull {
                what: "partly received messages of this node (bytes)".into(),
                limit: INCOMING_DISK_BYTES_MAX,
            });
        }
        let file = match &self.file {
            Some(file) => file,
            None => {
                let file = self.node.context().data_dir.temporary_file();
                self.file.insert(file.map_err(buffering_failed)?)
            }
        };
        let region = region_for(&mut self.regions, channel, size);
        let written = file.write_all_at(part, region.offset + region.written);
        written.map_err(buffering_failed)?;
        region.written += part.len() as u64;
        on_disk.fetch_add(part.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether a complete body of this size needs [`IncomingBodies::begin_routing`].
    pub fn is_large(size: u64) -> bool {
        size > INCOMING_EXEMPT_BYTES
    }

    /// Waits until a complete body may be loaded and copied, and counts it towards the write
    /// backlog until the result is dropped. Without this, every thread could hold several copies of
    /// a large message at once. It waits only for the disk, never for a client.
    pub async fn begin_routing(&self, size: u64) -> RoutedBody {
        let (node, bytes) = (self.node.clone(), size as usize);
        node.context().write_backlog.reserve(bytes).await;
        let routed = RoutedBody { node, bytes };
        let watermark = self
            .node
            .context()
            .flow
            .alarms
            .memory_limit()
            .unwrap_or(u64::MAX);
        let (coming, headroom) = (COPIES * size, watermark / HEADROOM_DIVISOR);
        if coming > headroom {
            self.node.engine.wait_for_paging(coming, headroom).await;
        }
        routed
    }

    /// Prepends the spilled part of the channel's body to `last_part`.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn complete(&mut self, channel: u16, last_part: &mut Vec<u8>) -> Result<(), Refusal> {
        let region = self.regions.iter().find(|region| region.channel == channel);
        let Some((region, file)) = region.zip(self.file.as_ref()) else {
            return Ok(());
        };
        let mut body = Vec::with_capacity(region.size as usize);
        body.resize(region.written as usize, 0);
        let read = file.read_exact_at(&mut body, region.offset);
        self.discard(channel);
        body.append(last_part);
        *last_part = body;
        read.map_err(buffering_failed)
    }

    /// Discards the spilled part of the channel's body.
    pub fn discard(&mut self, channel: u16) {
        for region in self
            .regions
            .extract_if(.., |region| region.channel == channel)
        {
            let on_disk = &self.node.context().flow.incoming_disk_bytes;
            on_disk.fetch_sub(region.written, Ordering::Relaxed);
        }
        if self.regions.is_empty() {
            self.file = None;
        }
    }
}

impl Drop for IncomingBodies {
    fn drop(&mut self) {
        self.set_memory_bytes(0);
        let written = self.regions.iter().map(|region| region.written).sum();
        let on_disk = &self.node.context().flow.incoming_disk_bytes;
        on_disk.fetch_sub(written, Ordering::Relaxed);
    }
}

/// Returns the channel's region, allocating it in the first gap that is large enough if needed.
fn region_for(regions: &mut Vec<Region>, channel: u16, size: u64) -> &mut Region {
    if let Some(at) = regions.iter().position(|region| region.channel == channel) {
        return &mut regions[at];
    }
    let (mut at, mut offset) = (0, 0);
    while let Some(next) = regions.get(at).filter(|next| next.offset - offset < size) {
        (at, offset) = (at + 1, next.offset + next.size);
    }
    let region = Region {
        channel,
        offset,
        size,
        written: 0,
    };
    regions.insert(at, region);
    &mut regions[at]
}

/// Logs an I/O error and returns the refusal for a message that can be buffered neither in memory
/// nor on disk.
pub(crate) fn buffering_failed(error: io::Error) -> Refusal {
    tracing::error!(%error, "failed to buffer a message in the data directory; check its disk");
    Refusal::Broken {
        what: "the message cannot be buffered on disk; publish it again later".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_takes_the_first_gap_that_fits() {
        let mut regions = Vec::new();
        let offsets = [1, 2, 3, 2].map(|channel| region_for(&mut regions, channel, 10).offset);
        assert_eq!(offsets, [0, 10, 20, 10]);
        regions.remove(1);
        assert_eq!(region_for(&mut regions, 4, 11).offset, 30);
        assert_eq!(region_for(&mut regions, 5, 10).offset, 10);
    }
}
