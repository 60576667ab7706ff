//! The state of streams, their messages and their named offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::{Refusal, Timestamp};

use crate::broker::Broker;
use crate::format::blind_copies::without_bcc;
use crate::format::message_view::MessageView;
use crate::format::stream_block::StreamBlock;
use crate::stream::ReadOutcome;
use crate::stream::activity::NamedOffsets;

/// One call of [`Broker::browse_stream`] reads no further block once it holds this many bytes.
const BROWSE_BYTES_MAX: usize = 16 << 20;

/// The state of a stream. A node without a replica has it from the leader, up to a second late.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamView {
    /// The offset of the oldest retained message. Equal to `next_offset` if there is none.
    pub first_offset: u64,
    /// The offset that the next message will get.
    pub next_offset: u64,
    /// The stored size of the retained messages, which `max-length-bytes` limits.
    pub bytes: u64,
    /// The number of segments, which are the units that retention removes.
    pub segments: u64,
    /// When the oldest retained message arrived, in milliseconds since the epoch.
    pub first_timestamp_ms: Option<u64>,
    /// When the newest retained message arrived, in milliseconds since the epoch.
    pub last_timestamp_ms: Option<u64>,
    /// The number of consumers on each node that has any. A standalone node has the number 0.
    pub readers: BTreeMap<u64, u64>,
    /// The named offsets, ordered by name. Empty on a node without a replica, where
    /// [`Broker::stream_offsets`] has them.
    pub named_offsets: Vec<NamedOffset>,
}

impl StreamView {
    /// Returns the number of retained messages.
    pub fn messages(&self) -> u64 {
        self.next_offset.saturating_sub(self.first_offset)
    }
}

/// A position in a stream that the broker stores for consumers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedOffset {
    /// The name that consumers give.
    pub name: String,
    /// The offset at which the next consumer with this name starts. Everything before it is
    /// acknowledged.
    pub next_offset: u64,
    /// The number of retained messages from there on.
    pub lag: u64,
}

fn with_lags(offsets: NamedOffsets) -> Vec<NamedOffset> {
    let (first, next) = (offsets.first_offset, offsets.next_offset);
    let named = |(name, offset): (String, u64)| NamedOffset {
        name,
        next_offset: offset,
        lag: next.saturating_sub(offset.max(first)),
    };
    offsets.by_name.into_iter().map(named).collect()
}

/// Where [`Broker::browse_stream`] starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrowseFrom {
    /// At this offset, or at the oldest retained message if that is later.
    Offset(u64),
    /// At the first message that arrived at or after this time, in milliseconds since the epoch.
    Time(u64),
    /// This many messages before the end.
    Newest(u64),
}

/// A message in a stream.
#[derive(Clone, Debug)]
pub struct StreamMessage {
    /// The message's offset.
    pub offset: u64,
    /// When the message arrived, in milliseconds since the epoch.
    pub timestamp_ms: u64,
    block: Arc<StreamBlock>,
}

impl StreamMessage {
    /// Calls `f` with the message as it was published, without a `BCC` header. Returns `None` if
    /// the stored message is damaged.
    pub fn with_view<R>(&self, f: impl FnOnce(MessageView<'_>) -> R) -> Option<R> {
        let blob = self.block.messages_from(self.offset).next()?.parse()?;
        let edited = blob
            .has_bcc
            .then(|| without_bcc(amqp::Properties::trusted(blob.properties)))
            .flatten();
        let mut view = blob.view(self.block.buffer());
        if let Some(properties) = &edited {
            view.properties = properties;
        }
        Some(f(view))
    }
}

impl Broker {
    /// Returns the state of a stream, or `None` if the queue is not a stream or no longer exists.
    pub fn stream_view(&self, queue: QueueId) -> Option<StreamView> {
        let queue = self.node().context().queue(queue)?;
        let stream = queue.as_stream()?;
        let summary = stream.summary();
        let (first_offset, next_offset) = (summary.first_offset, summary.next_offset);
        let if_retained = |ms: u64| (first_offset < next_offset).then_some(ms);
        let has_replica = self.node().has_local_replica(&queue);
        let named = has_replica.then(|| with_lags(stream.named_offsets()));
        Some(StreamView {
            first_offset,
            next_offset,
            bytes: summary.bytes,
            segments: summary.segments,
            first_timestamp_ms: if_retained(summary.first_arrived_ms),
            last_timestamp_ms: if_retained(summary.last_arrived_ms),
            readers: stream.readers_by_node(self.node().engine.node_id().0),
            named_offsets: named.unwrap_or_default(),
        })
    }

    /// Returns the most retained messages that any consumer of this node's clients has yet to read,
    /// or `None` if the stream has no such consumer.
    pub fn stream_consumer_lag(&self, queue: QueueId) -> Option<u64> {
        let queue = self.node().context().queue(queue)?;
        let stream = queue.as_stream()?;
        let readers = stream.readers();
        let slowest = readers.iter().map(|reader| reader.position()).min()?;
        let summary = stream.summary();
        Some(
            summary
                .next_offset
                .saturating_sub(slowest.max(summary.first_offset)),
        )
    }

    /// Returns the named offsets of a stream, ordered by name, on any node. Returns `None` if the
    /// stream no longer exists.
    ///
    /// # Errors
    /// The queue is not a stream, or this node has no replica and the stream has no leader.
    pub async fn stream_offsets(
        &self,
        queue: QueueId,
    ) -> Result<Option<Vec<NamedOffset>>, Refusal> {
        let Some(queue) = self.node().context().queue(queue) else {
            return Ok(None);
        };
        Ok(Some(with_lags(self.node().named_offsets(&queue).await?)))
    }

    /// Returns up to `count` messages of a stream in offset order, on any node. It returns fewer
    /// if they are very large, and none if the queue is not a stream or no longer exists.
    ///
    /// # Errors
    /// The messages cannot be read, or they are on other nodes and the stream has no leader.
    pub async fn browse_stream(
        &self,
        queue: QueueId,
        from: BrowseFrom,
        count: usize,
    ) -> Result<Vec<StreamMessage>, Refusal> {
        let (node, mut found) = (self.node(), Vec::new());
        let Some(queue) = node
            .context()
            .queue(queue)
            .filter(|queue| queue.is_stream())
        else {
            return Ok(found);
        };
        let time = match from {
            BrowseFrom::Time(ms) => Timestamp(ms),
            BrowseFrom::Offset(_) | BrowseFrom::Newest(_) => Timestamp(0),
        };
        let bounds = node.stream_bounds(&queue, time, None).await?;
        let mut offset = match from {
            BrowseFrom::Offset(offset) => offset,
            BrowseFrom::Time(_) => bounds.offset_at_time,
            BrowseFrom::Newest(messages) => bounds.next_offset.saturating_sub(messages),
        };
        let mut bytes = 0;
        while offset < bounds.next_offset && found.len() < count && bytes < BROWSE_BYTES_MAX {
            let block = match node.read_stream(&queue, offset).await? {
                ReadOutcome::Block(block) => block,
                ReadOutcome::End => break,
                ReadOutcome::Skip { to } => {
                    offset = to;
                    continue;
                }
                ReadOutcome::Unreadable { why, .. } => {
                    let what = format!("cannot read offset {offset} of the stream: {why}").into();
                    return Err(Refusal::Broken { what });
                }
            };
            let messages = block.messages_from(offset);
            let wanted = messages.filter(|message| message.arrived >= time);
            for message in wanted.take(count - found.len()) {
                bytes += message.blob.len();
                found.push(StreamMessage {
                    offset: message.offset,
                    timestamp_ms: message.arrived.0,
                    block: block.clone(),
                });
            }
            offset = block.end();
        }
        Ok(found)
    }

    /// Deletes a named offset, and waits until that is committed. Returns false if it did not
    /// exist. A running consumer with this name stores it again with its next ack.
    ///
    /// # Errors
    /// The stream has no leader.
    pub async fn delete_stream_offset(&self, queue: QueueId, name: &str) -> Result<bool, Refusal> {
        match self.node().context().queue(queue) {
            Some(queue) if queue.is_stream() => self.node().delete_named_offset(&queue, name).await,
            _ => Ok(false),
        }
    }
}
