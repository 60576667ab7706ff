//! The streams of a run as one node shows them, whether or not it has a replica.

use broker::Broker;
use broker::admin::BrowseFrom;

use crate::clients::message_of;
use crate::history::MessageId;
use crate::queues::Queue;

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
        let mut next = view.first_offset;
        while next < view.next_offset {
            // One call returns a limited number of bytes.
            let found = broker.browse_stream(id, BrowseFrom::Offset(next), usize::MAX);
            let found = found.await.unwrap_or_default();
            next = found.last().map_or(u64::MAX, |last| last.offset + 1);
            for message in found {
                let id = message.with_view(|view| message_of(view.body));
                contents.messages.extend(id.map(|id| (message.offset, id)));
                contents.arrival_times.push(message.timestamp_ms);
            }
        }
        Some(contents)
    }

    /// Returns whether every retained offset has a readable message.
    pub(crate) fn is_dense(&self) -> bool {
        let offsets = self.messages.iter().map(|(offset, _)| *offset);
        offsets.eq(self.bounds.0..self.bounds.1)
    }
}

fn id_of(broker: &Broker, queue: Queue) -> Option<broker_core::metadata::QueueId> {
    let metadata = broker.metadata();
    let mut records = metadata.queues();
    let found = records.find(|record| record.name.as_str() == queue.name());
    found.map(|record| record.id)
}
