//! A queue, for listings.

use std::sync::Arc;

use broker_core::metadata::{ExchangeRecord, QueueId, QueueRecord};
use broker_core::policy::SettingSource;
use broker_core::queue::{ConsumerState, EntryId, EntryState, QueueCounts};
use broker_core::settings::QueueKind;
use broker_core::{ConsumerTag, Timestamp};
use rustc_hash::FxHashMap;

use crate::base::clock;
use crate::broker::Broker;
use crate::queue::Queue;
use crate::queue::resident::ResidentCounts;
use crate::stats::deaths::QueueDeaths;
use crate::stats::incidents::HeldBecause;
use crate::stats::traffic::QueueTraffic;

/// A queue at one moment.
#[derive(Clone, Debug)]
pub struct QueueView {
    /// What is known of it.
    pub record: Arc<QueueRecord>,
    /// What it holds.
    pub counts: QueueCounts,
    /// Its messages that are in memory, on the node that leads it.
    pub resident: ResidentCounts,
    /// Bytes of memory that it takes, message bodies not counted.
    pub memory_bytes: usize,
    /// Ready messages of each priority that has any, from the highest.
    pub ready_by_priority: Vec<(u8, u64)>,
    /// The single active consumer.
    pub active_consumer: Option<ConsumerTag>,
    /// The consumer that wanted to be alone.
    pub exclusive_consumer: Option<ConsumerTag>,
    /// What passed through it since it was made or the node started.
    pub traffic: QueueTraffic,
    /// Messages that died in it since it was made or the node started.
    pub deaths: QueueDeaths,
    /// Why its dead letters are held, and since when (milliseconds since the epoch).
    pub dead_letters_held: Option<(HeldBecause, u64)>,
    /// When the first and the last of the messages that are held back are ready again
    /// (milliseconds since the epoch).
    pub delayed_until_ms: Option<(u64, u64)>,
}

/// Messages that outlive a restart, and their bytes: in a quorum queue all, in a transient one none.
pub fn persistent(record: &QueueRecord, counts: &QueueCounts) -> (u64, u64) {
    match record.kind {
        QueueKind::Quorum => (counts.messages(), counts.bytes()),
        QueueKind::Classic if record.durable => (counts.persistent, counts.persistent_bytes),
        QueueKind::Classic => (0, 0),
    }
}

impl QueueView {
    /// Messages that outlive a restart, and their bytes.
    pub fn persistent(&self) -> (u64, u64) {
        persistent(&self.record, &self.counts)
    }

    pub(super) fn of(queue: &Queue, record: Arc<QueueRecord>) -> Self {
        queue.with_state(|state| {
            let machine = &state.machine;
            let tag_where = |wanted: fn(&broker_core::queue::ConsumerView<'_>) -> bool| {
                let found = machine.consumers().find(wanted);
                found.map(|view| view.consumer.tag.clone())
            };
            Self {
                counts: machine.counts(),
                resident: ResidentCounts::of(state),
                memory_bytes: machine.memory_bytes(),
                ready_by_priority: match record.kind {
                    QueueKind::Quorum => machine.ready_by_priority().collect(),
                    QueueKind::Classic => Vec::new(),
                },
                active_consumer: tag_where(|view| view.state == ConsumerState::SingleActive),
                exclusive_consumer: tag_where(|view| view.consumer.exclusive),
                traffic: state.clients.traffic,
                deaths: state.deaths.as_deref().copied().unwrap_or_default(),
                dead_letters_held: state.letters.as_ref().and_then(|letters| letters.held),
                delayed_until_ms: machine
                    .delayed_until()
                    .map(|(first, last)| (first.0, last.0)),
                record,
            }
        })
    }
}

/// The oldest and the newest message of a queue by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueEnds {
    /// The oldest that is there.
    pub oldest: u64,
    /// The newest that was ever there.
    pub newest: u64,
}

/// How long a consumer has held its oldest delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnackedAge {
    /// Its number; `None` when the message was got.
    pub consumer: Option<u64>,
    /// Since when, in milliseconds since the epoch.
    pub since_ms: u64,
}

/// Messages looked at for one answer about who holds what.
const AGES_SEEN_MAX: usize = 100_000;

impl Broker {
    /// The ends of a queue; `None` when it is empty or gone.
    pub fn queue_ends(&self, queue: QueueId) -> Option<QueueEnds> {
        self.node().queue(queue)?.with_state(|state| {
            let oldest = state.machine.live_from(EntryId(0)).next()?.id.0;
            let newest = state.machine.last_id()?.0;
            Some(QueueEnds { oldest, newest })
        })
    }

    /// Publishes that a queue refused since it was full: how many, and when the last; `None` when there
    /// was none or the queue is gone.
    pub fn refused_publishes(&self, queue: QueueId) -> Option<(u64, Timestamp)> {
        let queue = self.node().queue(queue)?;
        queue.with_state(|state| state.storms.as_ref()?.refusals.so_far())
    }

    /// Messages that could not be read from this node's disk when their turn came: how many times, and when last;
    /// `None` when all could, or the queue is gone.
    pub fn unreadable_messages(&self, queue: QueueId) -> Option<(u64, Timestamp)> {
        let queue = self.node().queue(queue)?;
        queue.with_state(|state| state.storms.as_ref()?.unreadable.so_far())
    }

    /// Unreadable messages that wait for a retry, without those that are delayed for another reason.
    pub fn messages_set_aside(&self, queue: QueueId) -> u64 {
        let Some(queue) = self.node().queue(queue) else {
            return 0;
        };
        let now = clock::now();
        queue.with_state(|state| {
            let storms = state.storms.as_ref();
            let waiting = storms.map_or(0, |storms| storms.set_aside.waiting(now));
            waiting.min(state.machine.counts().delayed)
        })
    }

    /// Who holds deliveries of a queue, and since when the oldest of each; the longest first.
    /// Looks at no more than the hundred thousand oldest messages.
    pub fn unacked_ages(&self, queue: QueueId) -> Vec<UnackedAge> {
        let Some(queue) = self.node().queue(queue) else {
            return Vec::new();
        };
        let mut ages = queue.with_state(|state| {
            let mut ages = FxHashMap::default();
            for entry in state.machine.live_from(EntryId(0)).take(AGES_SEEN_MAX) {
                let EntryState::Unacked {
                    holder,
                    consumer,
                    since,
                } = entry.state
                else {
                    continue;
                };
                let age = ages.entry((holder, consumer)).or_insert(UnackedAge {
                    consumer: consumer.map(|id| id.0),
                    since_ms: since.0,
                });
                age.since_ms = age.since_ms.min(since.0);
            }
            ages.into_values().collect::<Vec<_>>()
        });
        ages.sort_by_key(|age| age.since_ms);
        ages
    }

    /// What a queue holds; nothing when it is gone.
    pub fn queue_counts(&self, queue: QueueId) -> Option<QueueCounts> {
        let queue = self.node().queue(queue)?;
        let elsewhere = self.figures_elsewhere(&queue);
        Some(elsewhere.map_or_else(|| queue.counts(), |(counts, ..)| counts))
    }

    /// A queue at this moment; `None` when it is gone.
    pub fn queue_view(&self, record: &Arc<QueueRecord>) -> Option<QueueView> {
        let queue = self.node().queue(record.id)?;
        let mut view = QueueView::of(&queue, record.clone());
        if let Some(figures) = self.figures_elsewhere(&queue) {
            (view.counts, view.traffic, view.resident) = figures;
        }
        Some(view)
    }

    /// Looks at every queue, one short lock each.
    pub fn each_queue(&self, mut look: impl FnMut(QueueId, &QueueCounts, &QueueTraffic)) {
        let queues = self.node().all_queues().into_iter();
        for queue in queues.filter(|queue| queue.holds_for.is_none()) {
            let (counts, traffic) =
                queue.with_state(|state| (state.machine.counts(), state.clients.traffic));
            look(queue.id, &counts, &traffic);
        }
    }

    /// Messages that a delayed exchange holds back; `None` for other exchanges. A transient exchange
    /// holds messages on each node that they were published to, and this counts only this node's.
    pub fn delayed_messages(&self, exchange: &ExchangeRecord) -> Option<u64> {
        Some(self.queue_counts(exchange.delay_store?)?.messages())
    }

    /// Every setting of a queue with its origin (argument, policy, operator policy, default of the
    /// vhost, default), in a fixed order; nothing when the queue is gone.
    pub fn explain_queue(&self, record: &QueueRecord) -> Vec<SettingSource> {
        let explained = self.metadata().explain_settings(record);
        explained.map_or_else(Vec::new, |effective| effective.every_setting())
    }

    /// The statistics of a queue as its leader sent them, if that is another node.
    fn figures_elsewhere(
        &self,
        queue: &Queue,
    ) -> Option<(QueueCounts, QueueTraffic, ResidentCounts)> {
        self.node().replication.as_ref()?.figures_elsewhere(queue)
    }
}
