//! An index of a history, for the questions that the rules ask.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::history::{ConnectionId, Event, MessageId, Record, Step};
use crate::queues::Queue;

/// The time of something that never happened.
pub(super) const NEVER: Duration = Duration::MAX;

/// One step of a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) at: Duration,
    pub(super) connection: ConnectionId,
    pub(super) queue: Queue,
    pub(super) message: MessageId,
    pub(super) step: Step,
}

pub(super) struct Connection {
    pub(super) node: u64,
    /// Whether it uses `basic.get`.
    pub(super) is_poller: bool,
    role: String,
    pub(super) opened: Duration,
    /// When it was told to close, because its node is stopped or drained.
    pub(super) closed_by_operator: Duration,
    pub(super) closing: Duration,
    pub(super) closed: Duration,
    /// When its process ended.
    pub(super) lost: Duration,
}

/// The time from a fault until the cluster is healthy again, with the nodes that it concerns.
pub(super) struct Period {
    pub(super) time: Range<Duration>,
    pub(super) nodes: Vec<u64>,
}

impl Period {
    pub(super) fn overlaps(&self, time: &Range<Duration>) -> bool {
        self.time.start <= time.end && time.start <= self.time.end
    }
}

#[derive(Default)]
pub(super) struct Timeline {
    pub(super) entries: Vec<Entry>,
    pub(super) by_message: BTreeMap<MessageId, Vec<Entry>>,
    connections: BTreeMap<ConnectionId, Connection>,
    /// For each episode, the nodes whose publishers may stall.
    pub(super) episodes: Vec<Period>,
    /// For each fault, the nodes that it disturbs.
    disturbances: Vec<Period>,
    /// The times in which a node is cut off from all others.
    pub(super) isolations: Vec<(u64, Range<Duration>)>,
    /// When the operator asked for a leadership transfer.
    transfers: Vec<Duration>,
    /// For each key, the time in which it is certainly bound.
    pub(super) bound: BTreeMap<u64, Range<Duration>>,
    /// For each key, the time from which it is certainly unbound.
    pub(super) unbound: BTreeMap<u64, Duration>,
}

impl Timeline {
    pub(super) fn of(records: &[Record]) -> Self {
        let mut timeline = Self::default();
        for record in records {
            timeline.add(record.at, &record.event);
        }
        timeline
    }

    fn add(&mut self, at: Duration, event: &Event) {
        let period = |nodes: &[u64]| Period {
            time: at..NEVER,
            nodes: nodes.to_vec(),
        };
        match *event {
            Event::Connected {
                connection,
                node,
                ref role,
            } => {
                let own = Connection {
                    node,
                    is_poller: role.starts_with("poller"),
                    role: role.clone(),
                    opened: at,
                    closed_by_operator: NEVER,
                    closing: NEVER,
                    closed: NEVER,
                    lost: NEVER,
                };
                self.connections.insert(connection, own);
            }
            Event::ClosedByOperator(id) => {
                if let Some(own) = self.connections.get_mut(&id) {
                    own.closed_by_operator = at;
                }
            }
            Event::Closing(id) => drop(
                self.connections
                    .entry(id)
                    .and_modify(|own| own.closing = at),
            ),
            Event::Closed(id) => drop(self.connections.entry(id).and_modify(|own| own.closed = at)),
            Event::Ended(node) => {
                for own in self.connections.values_mut().filter(|own| own.node == node) {
                    own.lost = own.lost.min(at);
                }
            }
            Event::Message {
                connection,
                queue,
                message,
                step,
            } => {
                let entry = Entry {
                    at,
                    connection,
                    queue,
                    message,
                    step,
                };
                self.entries.push(entry);
                self.by_message.entry(message).or_default().push(entry);
            }
            Event::Bound(key) => drop(self.bound.insert(key, at..NEVER)),
            Event::Unbinding(key) => drop(self.bound.entry(key).and_modify(|time| time.end = at)),
            Event::Unbound(key) => drop(self.unbound.insert(key, at)),
            Event::EpisodeBegan { ref may_stall } => self.episodes.push(period(may_stall)),
            Event::FaultBegan { ref disturbed, .. } => self.disturbances.push(period(disturbed)),
            Event::Isolated { node, until } => self.isolations.push((node, at..until)),
            Event::TransferRequested => self.transfers.push(at),
            Event::Recovered => {
                for period in self.episodes.iter_mut().chain(&mut self.disturbances) {
                    period.time.end = period.time.end.min(at);
                }
            }
            Event::StreamHolds(..) | Event::Note(_) | Event::Violated(..) => {}
        }
    }

    pub(super) fn connection(&self, entry: &Entry) -> &Connection {
        &self.connections[&entry.connection]
    }

    /// Returns how many consumers of the queue a leader may know at this time: the current ones,
    /// and as many again for each fault so far that has disturbed a node.
    pub(super) fn possible_consumers(&self, queue: Queue, at: Duration) -> usize {
        let faults = self.disturbances.iter().filter(|own| !own.nodes.is_empty());
        queue.consumers() * (1 + faults.filter(|own| own.time.start < at).count())
    }

    /// Returns how many faults began before this time.
    pub(super) fn faults_before(&self, at: Duration) -> usize {
        let faults = self.disturbances.iter();
        faults.filter(|own| own.time.start < at).count()
    }

    /// Returns how many faults the cluster had not recovered from at some point of this time.
    pub(super) fn faults_during(&self, time: Range<Duration>) -> usize {
        let faults = self.disturbances.iter();
        faults.filter(|own| own.overlaps(&time)).count()
    }

    /// Returns whether a delivery from the queue may count although no client has seen it. That
    /// takes a consumer that begins to close by itself in this time, or a `basic.get` that fails.
    pub(super) fn may_miss_delivery(&self, queue: Queue, time: Range<Duration>) -> bool {
        let of_queue = format!(" of {}", queue.name());
        self.connections.values().any(|own| {
            let closes_by_itself = own.closed_by_operator == NEVER && time.contains(&own.closing);
            own.role.ends_with(&of_queue) && (own.is_poller || closes_by_itself)
        })
    }

    /// Returns whether the operator asked for a leadership transfer in this time.
    pub(super) fn has_transfer(&self, time: Range<Duration>) -> bool {
        self.transfers.iter().any(|at| time.contains(at))
    }

    /// Returns whether the cluster was healthy for the whole time.
    pub(super) fn is_calm(&self, time: Range<Duration>) -> bool {
        !self.episodes.iter().any(|episode| episode.overlaps(&time))
    }

    /// Returns whether a fault may have separated the entry's client from its queue in this time. A
    /// classic queue does not survive a fault of its node, so there any node counts.
    pub(super) fn is_disturbed(&self, entry: &Entry, time: Range<Duration>) -> bool {
        let node = self.connection(entry).node;
        let mut periods = self.disturbances.iter().filter(|own| own.overlaps(&time));
        periods.any(|own| {
            own.nodes.contains(&node) || entry.queue == Queue::Classic && !own.nodes.is_empty()
        })
    }

    /// Returns whether a delivery may have left its queue before `time` and been delayed.
    pub(super) fn may_predate(&self, delivery: &Entry, time: Duration) -> bool {
        self.connection(delivery).opened < time && self.is_disturbed(delivery, time..delivery.at)
    }
}
