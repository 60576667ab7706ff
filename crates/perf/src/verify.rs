//! Detects lost, duplicated, reordered and misrouted messages by their sequence numbers.
//!
//! Each queue has a tracker that records, per producer, which sequence numbers were consumed. The
//! queue's consumers share it and lock it once per socket read. Order is checked per consumer by
//! [`OrderCheck`].

mod sequence_set;

use std::sync::{Mutex, MutexGuard, PoisonError};

use rustc_hash::FxHashMap;

pub(crate) use sequence_set::SequenceSet;
use sequence_set::{InsertOutcome, SeenSet};

/// The most lost messages that are listed individually.
const EXAMPLES_MAX: usize = 8;

/// Receives the deliveries that consumers keep, that is, do not requeue.
pub(crate) trait DeliveryObserver: Send + Sync {
    /// Records kept deliveries. Returns how many of them were seen for the first time.
    fn record_kept(&self, kept: &[Observation]) -> u64;

    /// Returns whether consumers must also call `arrived` and `settled`, and so remember their kept
    /// deliveries until the acks are known to be stored.
    fn tracks_acks(&self) -> bool {
        false
    }

    /// Called when a delivery arrives. Its consumer may keep it much later, or requeue it.
    fn arrived(&self, _delivery: &Observation) {}

    /// Called when the broker is known to have stored the acks of these deliveries.
    fn settled(&self, _kept: &[Observation]) {}

    /// Returns whether `earlier` was published on the same channel as sequence number `later`. AMQP
    /// guarantees order only within a channel.
    fn shares_channel(&self, _earlier: &Observation, _later: u64) -> bool {
        true
    }
}

/// One delivery of a message that this run published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Observation {
    pub(crate) queue: u32,
    pub(crate) producer: u16,
    pub(crate) redelivered: bool,
    pub(crate) sequence: u64,
}

/// The messages of one producer that go to one queue: every `stride`-th, starting at `offset`,
/// because a producer publishes to its queues round-robin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct QueueShare {
    pub(crate) producer: u16,
    pub(crate) offset: u64,
    pub(crate) stride: u64,
}

/// The messages that a producer published.
#[derive(Debug, Default)]
pub(crate) struct PublishedMessages {
    /// The number of messages. In a run, their sequence numbers start at 0.
    pub(crate) count: u64,
    /// Messages that are allowed to be missing: nacked, returned or unconfirmed.
    pub(crate) exempt: SequenceSet,
}

/// Tracks the messages consumed from one queue.
#[derive(Debug, Default)]
struct QueueTracker {
    streams: FxHashMap<u16, ProducerStream>,
    duplicated: u64,
    misrouted: u64,
}

#[derive(Debug)]
struct ProducerStream {
    share: QueueShare,
    seen: SeenSet,
}

/// The trackers of all queues.
#[derive(Debug)]
pub(crate) struct QueueTrackers(Vec<Mutex<QueueTracker>>);

/// The result of the verification.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    /// Messages found in a queue that they were not published to.
    pub(crate) misrouted: u64,
    /// The first lost messages.
    pub(crate) lost_examples: Vec<Observation>,
}

impl QueueTrackers {
    /// Creates a tracker for each queue from its list of shares.
    pub(crate) fn new(queues: &[Vec<QueueShare>]) -> Self {
        let tracker = |shares: &Vec<QueueShare>| {
            let stream = |share: &QueueShare| {
                let seen = SeenSet::default();
                (
                    share.producer,
                    ProducerStream {
                        share: *share,
                        seen,
                    },
                )
            };
            Mutex::new(QueueTracker {
                streams: shares.iter().map(stream).collect(),
                ..QueueTracker::default()
            })
        };
        Self(queues.iter().map(tracker).collect())
    }

    /// Compares the consumed messages with the published ones. `published` is indexed by producer.
    pub(crate) fn findings(&self, published: &[PublishedMessages]) -> Findings {
        let mut findings = Findings::default();
        for queue in 0..self.0.len() as u32 {
            let Some(tracker) = self.lock(queue) else {
                continue;
            };
            findings.duplicated += tracker.duplicated;
            findings.misrouted += tracker.misrouted;
            for stream in tracker.streams.values() {
                let Some(published) = published.get(usize::from(stream.share.producer)) else {
                    continue;
                };
                stream.find_lost(queue, published, &mut findings);
            }
        }
        findings
            .lost_examples
            .sort_by_key(|lost| (lost.queue, lost.producer, lost.sequence));
        findings
    }

    fn lock(&self, queue: u32) -> Option<MutexGuard<'_, QueueTracker>> {
        let tracker = self.0.get(queue as usize)?;
        Some(tracker.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl DeliveryObserver for QueueTrackers {
    fn record_kept(&self, kept: &[Observation]) -> u64 {
        let same_queue = |a: &Observation, b: &Observation| a.queue == b.queue;
        let mut fresh = 0;
        for of_queue in kept.chunk_by(same_queue) {
            let Some(tracker) = of_queue.first().and_then(|first| self.lock(first.queue)) else {
                continue;
            };
            fresh += record_all(tracker, of_queue);
        }
        fresh
    }
}

fn record_all(mut tracker: MutexGuard<'_, QueueTracker>, observations: &[Observation]) -> u64 {
    let tracker = &mut *tracker;
    let mut fresh = 0;
    for observation in observations {
        let stream = tracker.streams.get_mut(&observation.producer);
        let Some((stream, index)) = stream.and_then(|stream| {
            let index = stream.share.index_of(observation.sequence)?;
            Some((stream, index))
        }) else {
            tracker.misrouted += 1;
            continue;
        };
        match stream.seen.insert(index) {
            InsertOutcome::First => fresh += 1,
            InsertOutcome::Duplicate => tracker.duplicated += 1,
            InsertOutcome::OutOfRange => tracker.misrouted += 1,
        }
    }
    fresh
}

impl QueueShare {
    /// Returns the index of a sequence number within this share; `None` if it belongs to another
    /// queue.
    fn index_of(&self, sequence: u64) -> Option<u64> {
        if self.stride == 1 {
            return Some(sequence);
        }
        (sequence % self.stride == self.offset).then_some(sequence / self.stride)
    }

    fn sequence_of(&self, index: u64) -> u64 {
        index * self.stride + self.offset
    }

    /// Returns how many of the first `count` sequence numbers belong to this share.
    fn count_within(&self, count: u64) -> u64 {
        count.saturating_sub(self.offset).div_ceil(self.stride)
    }
}

impl ProducerStream {
    fn find_lost(&self, queue: u32, published: &PublishedMessages, findings: &mut Findings) {
        for index in self.seen.missing(self.share.count_within(published.count)) {
            let sequence = self.share.sequence_of(index);
            if published.exempt.contains(sequence) {
                continue;
            }
            findings.lost += 1;
            if findings.lost_examples.len() < EXAMPLES_MAX {
                findings.lost_examples.push(Observation {
                    queue,
                    producer: self.share.producer,
                    redelivered: false,
                    sequence,
                });
            }
        }
    }
}

/// Checks the order of one consumer's deliveries. A producer's messages must arrive with increasing
/// sequence numbers, even if other consumers share the queue, unless they were requeued.
#[derive(Debug, Default)]
pub(crate) struct OrderCheck {
    highest: FxHashMap<(u32, u16), u64>,
    reordered: u64,
}

impl OrderCheck {
    /// Records a delivery that is not marked as redelivered.
    pub(crate) fn record(&mut self, observation: &Observation, observer: &dyn DeliveryObserver) {
        let key = (observation.queue, observation.producer);
        let Some(highest) = self.highest.get_mut(&key) else {
            self.highest.insert(key, observation.sequence);
            return;
        };
        if observation.sequence < *highest {
            self.reordered += u64::from(observer.shares_channel(observation, *highest));
        } else {
            *highest = observation.sequence;
        }
    }

    pub(crate) fn reordered(&self) -> u64 {
        self.reordered
    }
}

#[cfg(test)]
mod tests;
