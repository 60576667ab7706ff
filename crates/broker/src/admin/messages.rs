//! Lists and reads the messages of a queue without side effects: nothing is delivered, and no count
//! or order changes.

use amqp::Properties;
use broker_core::ConsumerTag;
use broker_core::dead_letter::DeathReason;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, EntryState, EntryView, GroupCounts, MessageFailure};
use storage::{Location, Tier};

use super::client::ChannelView;
use crate::broker::Broker;
use crate::engine::Engine;
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::format::message_view::MessageView;
use crate::queue::QueueState;

/// The number of messages scanned each time the queue is locked.
const SLICE: usize = 4_096;

/// Selects which messages of a queue are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageStateFilter {
    /// All messages, in publish order.
    All,
    /// Messages that are delivered and not yet acknowledged.
    Unacked,
}

/// The state of a message in its queue.
#[derive(Clone)]
pub enum MessageState {
    /// The message is waiting for a consumer.
    Ready,
    /// The message was requeued and is waiting for a delayed retry.
    Delayed {
        /// When it becomes ready, in milliseconds since the epoch.
        until_ms: u64,
    },
    /// The message is waiting for its delivery time.
    Scheduled {
        /// When it becomes ready, in milliseconds since the epoch.
        until_ms: u64,
    },
    /// The message is being sent to the dead-letter exchange.
    DeadLettering {
        /// Why it is dead-lettered.
        reason: DeathReason,
    },
    /// The message is delivered and not yet acknowledged.
    Unacked {
        /// The channel that holds it, or `None` if that channel has just closed.
        channel: Option<ChannelView>,
        /// The consumer that holds it, or `None` if it was fetched with `basic.get`.
        consumer: Option<ConsumerTag>,
        /// When it was delivered, in milliseconds since the epoch.
        since_ms: u64,
    },
}

/// A message in a queue.
pub struct QueuedMessage {
    /// The message's entry id. Ids increase in publish order.
    pub entry: u64,
    /// The message's state.
    pub state: MessageState,
    /// The message's size, as the length limits count it.
    pub bytes: u32,
    /// The priority level at which the message is delivered.
    pub priority: u8,
    /// Whether the message was published as persistent.
    pub persistent: bool,
    /// When the message expires, in milliseconds since the epoch.
    pub expires_at_ms: Option<u64>,
    /// The number of counted requeues. It includes those in earlier queues once the content is loaded.
    pub delivery_count: u32,
    /// The total number of requeues.
    pub acquired_count: u32,
    /// What this node knows about the last requeue.
    pub failure: Option<MessageFailure>,
    /// Where the content was on disk when the message was listed.
    pub(super) place: Option<(Tier, Location)>,
    loaded: Option<LoadedBlob>,
    /// The properties to show, if they differ from the stored ones.
    properties: Option<Vec<u8>>,
}

impl QueuedMessage {
    pub(super) fn with_content(self, loaded: Option<LoadedBlob>) -> Self {
        let blob = loaded.as_ref().and_then(LoadedBlob::blob);
        let (inherited, properties) = blob.and_then(|blob| blob.split_inherited_count()).unzip();
        Self {
            delivery_count: self.delivery_count.saturating_add(inherited.unwrap_or(0)),
            loaded,
            properties,
            ..self
        }
    }

    /// Calls `f` with the message's content. Returns `None` if the content was not loaded, for
    /// example because the message has left the queue since it was listed.
    pub fn with_view<R>(&self, f: impl FnOnce(MessageView<'_>) -> R) -> Option<R> {
        let loaded = self.loaded.as_ref()?;
        let mut view = loaded.blob()?.view(loaded.owner());
        view.properties = self.properties.as_deref().unwrap_or(view.properties);
        Some(f(view))
    }

    /// Returns whether the content is loaded, and its `x-death` header is the broker's and not a
    /// publisher's.
    pub fn is_dead_letter(&self) -> bool {
        let blob = self.loaded.as_ref().and_then(LoadedBlob::blob);
        blob.is_some_and(|blob| blob.dead_lettered)
    }
}

impl Broker {
    /// Returns the `timestamp` property of the queue's first message, if that message has one and
    /// is in memory.
    // rabbitmq: head_message_timestamp
    pub fn head_timestamp(&self, queue: QueueId) -> Option<u64> {
        let queue = self.node().context().queue(queue)?;
        let first = queue.with_state(|state| {
            let first = state.machine.live_from(EntryId(0)).next()?;
            let content = first.content.into_owned();
            matches!(content, MessageRef::Resident { .. }).then_some(content)
        })??;
        let loaded = self.node().context().load_blob(queue.store(), &first)?;
        let blob = loaded.blob()?;
        Properties::trusted(blob.view(loaded.owner()).properties).timestamp()
    }

    /// Returns at most `count` of the selected messages, after skipping `offset` of them. The
    /// skipped messages are scanned too, in slices.
    pub fn messages(
        &self,
        queue: QueueId,
        which: MessageStateFilter,
        offset: usize,
        count: usize,
    ) -> Vec<QueuedMessage> {
        self.messages_from(queue, which, 0, offset, count)
    }

    /// Like [`Broker::messages`], but starts at entry id `first` or the next one that exists. This
    /// lets a caller page through a queue without scanning any message twice.
    pub fn messages_from(
        &self,
        queue: QueueId,
        which: MessageStateFilter,
        first: u64,
        offset: usize,
        count: usize,
    ) -> Vec<QueuedMessage> {
        let listed = self
            .list_messages(queue, which, first, offset, count)
            .into_iter();
        let mut reader = self.message_reader(queue);
        listed.map(|message| reader.load(message)).collect()
    }

    /// Like [`Broker::list_messages`], for the messages with this deduplication key. Returns `None` if
    /// the queue has no deduplication.
    pub fn list_messages_with_key(
        &self,
        queue: QueueId,
        key: &[u8],
        first: u64,
        count: usize,
    ) -> Option<Vec<QueuedMessage>> {
        self.node().context().queue(queue)?.with_state(|state| {
            let hash = state
                .machine
                .work_settings()?
                .deduplication
                .as_ref()?
                .source
                .hash(key);
            let ids = state
                .machine
                .messages_with_key(hash, EntryId(first), count)
                .into_iter();
            let entries = ids.filter_map(|id| state.machine.entry(id));
            Some(
                entries
                    .map(|entry| queued_message(&self.node().engine, state, &entry))
                    .collect(),
            )
        })?
    }

    /// Returns the `count` largest groups of a queue that this node leads, each with its key.
    pub fn largest_groups(
        &self,
        queue: QueueId,
        count: usize,
    ) -> Vec<(GroupCounts, Option<Vec<u8>>)> {
        let found = self.node().context().queue(queue).and_then(|queue| {
            queue.with_state(|state| {
                let source = state
                    .machine
                    .work_settings()?
                    .groups
                    .as_ref()?
                    .source
                    .clone();
                Some((source, state.machine.largest_groups(count)))
            })?
        });
        let Some((source, groups)) = found else {
            return Vec::new();
        };
        let with_key = |group: GroupCounts| {
            if !group.has_key {
                return Some((group, None));
            }
            // The group is left out if that message has left in the meantime.
            let oldest = self
                .messages_from(queue, MessageStateFilter::All, group.oldest.0, 0, 1)
                .pop();
            let key = oldest
                .filter(|message| message.entry == group.oldest.0)?
                .with_view(|view| {
                    let routing_key = view.routing_key.bytes();
                    source
                        .key_in(Properties::trusted(view.properties), &routing_key)
                        .map(Vec::from)
                })?;
            Some((group, key))
        };
        groups.into_iter().filter_map(with_key).collect()
    }

    /// Like [`Broker::messages_from`], but does not read any content.
    pub fn list_messages(
        &self,
        queue: QueueId,
        which: MessageStateFilter,
        first: u64,
        offset: usize,
        count: usize,
    ) -> Vec<QueuedMessage> {
        let Some(queue) = self.node().context().queue(queue) else {
            return Vec::new();
        };
        let mut found: Vec<QueuedMessage> = Vec::new();
        let mut to_skip = offset;
        let mut from = EntryId(first);
        loop {
            let next = queue.with_state(|state| {
                let mut last = None;
                let mut seen = 0;
                for entry in state.machine.live_from(from).take(SLICE) {
                    seen += 1;
                    last = Some(entry.id);
                    if !is_selected(&entry, which) {
                        continue;
                    }
                    if to_skip > 0 {
                        to_skip -= 1;
                        continue;
                    }
                    if found.len() == count {
                        return None;
                    }
                    found.push(queued_message(&self.node().engine, state, &entry));
                }
                last.filter(|_| seen == SLICE).map(|id| EntryId(id.0 + 1))
            });
            match next.flatten() {
                Some(next) if found.len() < count => from = next,
                _ => break,
            }
        }
        found
    }
}

fn is_selected(entry: &EntryView<'_, MessageRef>, which: MessageStateFilter) -> bool {
    match which {
        MessageStateFilter::All => true,
        MessageStateFilter::Unacked => matches!(entry.state, EntryState::Unacked { .. }),
    }
}

/// Returns the state of an entry, with the channel and consumer that hold it.
pub(super) fn state_of(
    engine: &Engine,
    state: &QueueState,
    entry: &EntryView<'_, MessageRef>,
) -> MessageState {
    match entry.state {
        EntryState::Ready => MessageState::Ready,
        EntryState::Scheduled { until } => MessageState::Scheduled { until_ms: until.0 },
        EntryState::Delayed { until } => MessageState::Delayed { until_ms: until.0 },
        EntryState::DeadLettering { reason } => MessageState::DeadLettering { reason },
        EntryState::Unacked {
            channel,
            consumer,
            since,
        } => MessageState::Unacked {
            channel: state
                .clients
                .channels
                .get(&channel)
                .map(|channel| ChannelView::new(engine, channel.clone())),
            consumer: consumer.and_then(|consumer| state.machine.tag_of(consumer).cloned()),
            since_ms: since.0,
        },
    }
}

fn queued_message(
    engine: &Engine,
    state: &QueueState,
    entry: &EntryView<'_, MessageRef>,
) -> QueuedMessage {
    let expires_at = entry.expires_at.filter(|_| !state.machine.ignores_expiry());
    let place = entry.content.segment_location();
    QueuedMessage {
        entry: entry.id.0,
        state: state_of(engine, state, entry),
        bytes: entry.bytes,
        priority: entry.priority,
        persistent: entry.persistent,
        expires_at_ms: expires_at.map(|at| at.0),
        delivery_count: entry.delivery_count,
        acquired_count: entry.acquired_count,
        failure: state.machine.message_failure(entry.id),
        place: place.map(|(tier, place)| (tier, *place)),
        loaded: None,
        properties: None,
    }
}
