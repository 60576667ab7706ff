//! The streams of a run as one node shows them, whether or not it has a replica.

use std::ops::Range;

use broker::Broker;
use broker::admin::{BrowseFrom, StreamMessage};
use broker_core::metadata::QueueId;
use futures::future::join_all;

use crate::clients::message_of;
use crate::history::MessageId;
use crate::queues::Queue;

/// A node without a replica needs a round trip for each block, and simulated blocks are small. One
/// sequential read of a long stream would take longer than a query may.
const CONCURRENT_READS: u64 = 16;

/// What a node shows of one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StreamContents {
    pub(crate) queue: Queue,
    /// The first retained offset, and the next one.
    pub(crate) bounds: (u64, u64),
    /// The messages that can be read, each with its offset.
    pub(crate) messages: Vec<(u64, MessageId)>,
    arrival_times: Vec<u64>,
}

impl StreamContents {
    /// Reads all streams of the run.
    pub(crate) async fn of(broker: Broker) -> Vec<Self> {
        let mut all = Vec::new();
        for queue in [Queue::Stream, Queue::TrimmedStream] {
            all.extend(Self::read(&broker, queue).await);
        }
        all
    }

    async fn read(broker: &Broker, queue: Queue) -> Option<Self> {
        let id = id_of(broker, queue)?;
        let view = broker.stream_view(id)?;
        let mut contents = Self {
            queue,
            bounds: (view.first_offset, view.next_offset),
            messages: Vec::new(),
            arrival_times: Vec::new(),
        };
        let (first, end) = contents.bounds;
        let boundary = |part| first + (end - first) * part / CONCURRENT_READS;
        let reads = (0..CONCURRENT_READS)
            .map(|part| read_range(broker, id, boundary(part)..boundary(part + 1)));
        for message in join_all(reads).await.into_iter().flatten() {
            let id = message.with_view(|view| message_of(view.body));
            contents.messages.extend(id.map(|id| (message.offset, id)));
            contents.arrival_times.push(message.timestamp_ms);
        }
        Some(contents)
    }

    /// Returns whether every retained offset has a readable message.
    pub(crate) fn is_dense(&self) -> bool {
        let offsets = self.messages.iter().map(|(offset, _)| *offset);
        offsets.eq(self.bounds.0..self.bounds.1)
    }
}

/// Returns the messages at these offsets, up to the first read that fails.
async fn read_range(broker: &Broker, id: QueueId, offsets: Range<u64>) -> Vec<StreamMessage> {
    let (mut next, mut messages) = (offsets.start, Vec::new());
    while next < offsets.end {
        // One call returns a limited number of bytes.
        let count = (offsets.end - next) as usize;
        let found = broker.browse_stream(id, BrowseFrom::Offset(next), count);
        let found = found.await.unwrap_or_default();
        next = found.last().map_or(u64::MAX, |last| last.offset + 1);
        messages.extend(found);
    }
    messages
}

fn id_of(broker: &Broker, queue: Queue) -> Option<QueueId> {
    let metadata = broker.metadata();
    let mut records = metadata.queues();
    let found = records.find(|record| record.name.as_str() == queue.name());
    found.map(|record| record.id)
}
