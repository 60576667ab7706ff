//! An index of a history, for the questions that the rules ask.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use broker_core::queue::RemovalCounts;

use crate::history::{ConnectionId, Event, LEADER_POLL_INTERVAL, MessageId, Place, Record, Step};
use crate::pipeline::Action;
use crate::queues::Queue;

/// The time of something that never happened.
pub(super) const NEVER: Duration = Duration::MAX;

/// How long a leader may take to learn that a connection on a healthy node has ended.
const CLOSE_TIME: Duration = Duration::from_millis(500);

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

impl Connection {
    pub(super) fn is_prober(&self) -> bool {
        self.role.starts_with("probes")
    }
}

/// The time from a fault until the cluster is healthy again, with the nodes that it concerns.
pub(super) struct Period {
    pub(super) time: Range<Duration>,
    pub(super) nodes: Vec<u64>,
}

impl Period {
    pub(super) fn overlaps(&self, time: &Range<Duration>) -> bool {
        overlap(&self.time, time)
    }
}

struct Election {
    /// The time in which it has happened.
    time: Range<Duration>,
    group: u32,
    leader: u64,
}

fn overlap(a: &Range<Duration>, b: &Range<Duration>) -> bool {
    a.start <= b.end && b.start <= a.end
}

#[derive(Default)]
pub(super) struct Timeline {
    group_size: usize,
    /// The steps outside the pipeline.
    pub(super) entries: Vec<Entry>,
    pub(super) by_message: BTreeMap<MessageId, Vec<Entry>>,
    /// The steps of the pipeline's messages.
    pub(super) in_pipeline: BTreeMap<MessageId, Vec<Entry>>,
    /// The sum of what all processes have counted.
    pub(super) removed: RemovalCounts,
    places: BTreeMap<Queue, Place>,
    elections: Vec<Election>,
    /// The administrator's actions, each until it was undone.
    actions: Vec<(Action, Range<Duration>)>,
    clock_jumps: Vec<Duration>,
    /// For each link, when it has begun to run, and on which node.
    link_starts: BTreeMap<String, Vec<(Duration, u64)>>,
    connections: BTreeMap<ConnectionId, Connection>,
    /// For each episode, the nodes whose publishers may stall.
    pub(super) episodes: Vec<Period>,
    /// For each fault, the nodes that it disturbs.
    disturbances: Vec<Period>,
    /// The times in which a node is cut off from all others.
    pub(super) isolations: Vec<(u64, Range<Duration>)>,
    /// When the operator asked for a transfer of a group's leadership.
    transfers: Vec<(Duration, u32)>,
    /// The times in which a node hands over all its leaderships.
    handovers: Vec<Period>,
    /// For each key, the time in which it is certainly bound.
    pub(super) bound: BTreeMap<u64, Range<Duration>>,
    /// For each key, the time from which it is certainly unbound.
    pub(super) unbound: BTreeMap<u64, Duration>,
}

impl Timeline {
    pub(super) fn of(records: &[Record], group_size: usize) -> Self {
        let mut timeline = Self {
            group_size,
            ..Self::default()
        };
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
                if queue.is_in_pipeline() {
                    self.in_pipeline.entry(message).or_default().push(entry);
                } else {
                    self.entries.push(entry);
                    self.by_message.entry(message).or_default().push(entry);
                }
            }
            Event::Bound(key) => drop(self.bound.insert(key, at..NEVER)),
            Event::Unbinding(key) => drop(self.bound.entry(key).and_modify(|time| time.end = at)),
            Event::Unbound(key) => drop(self.unbound.insert(key, at)),
            Event::EpisodeBegan { ref may_stall } => self.episodes.push(period(may_stall)),
            Event::FaultBegan { ref disturbed, .. } => self.disturbances.push(period(disturbed)),
            Event::Isolated { node, until } => self.isolations.push((node, at..until)),
            Event::TransferRequested(group) => self.transfers.push((at, group)),
            Event::HandsOver(node) => self.handovers.push(period(&[node])),
            Event::ClockJumped => self.clock_jumps.push(at),
            Event::Placed(queue, place) => drop(self.places.insert(queue, place)),
            Event::Elected { group, leader, .. } => self.elections.push(Election {
                time: at.saturating_sub(LEADER_POLL_INTERVAL)..at,
                group,
                leader,
            }),
            Event::LinkRuns { ref link, node } => {
                self.link_starts
                    .entry(link.clone())
                    .or_default()
                    .push((at, node));
            }
            Event::ActionBegan(action) => self.actions.push((action, at..NEVER)),
            Event::ActionEnded => {
                for (_, time) in &mut self.actions {
                    time.end = time.end.min(at);
                }
            }
            Event::Removed(ref counts) => {
                for (reason, messages) in counts {
                    self.removed.add(*reason, *messages);
                }
            }
            Event::Recovered => {
                let periods = [
                    &mut self.episodes,
                    &mut self.disturbances,
                    &mut self.handovers,
                ];
                for period in periods.into_iter().flatten() {
                    period.time.end = period.time.end.min(at);
                }
            }
            Event::StreamHolds(..) | Event::Drained | Event::Note(_) | Event::Violated(..) => {}
        }
    }

    pub(super) fn connection(&self, entry: &Entry) -> &Connection {
        &self.connections[&entry.connection]
    }

    /// Returns how many consumers of the queue its leader may know at some point of this time. It
    /// knows one that a fault has hit until the cluster has recovered.
    pub(super) fn possible_consumers(&self, queue: Queue, time: Range<Duration>) -> usize {
        let role = format!("consumer of {}", queue.name());
        let consumers = self.connections.values().filter(|own| own.role == role);
        let is_known = |own: &&Connection| {
            let ended = own.closing.min(own.lost);
            let faults = self
                .disturbances
                .iter()
                .filter(|fault| fault.time.contains(&ended));
            let forgotten = faults.filter(|fault| fault.nodes.contains(&own.node));
            let forgotten = forgotten.map(|fault| fault.time.end).max();
            let end = forgotten.unwrap_or(ended.saturating_add(CLOSE_TIME));
            overlap(&(own.opened..end), &time)
        };
        consumers.filter(is_known).count()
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

    /// Returns the elections of the queue's group. Those of any group count for a queue that the
    /// broker has declared itself.
    fn elections_of(&self, queue: Queue) -> impl Iterator<Item = &Election> {
        let place = self.places.get(&queue);
        let elections = self.elections.iter();
        elections.filter(move |own| place.is_none_or(|place| *place == Place::Group(own.group)))
    }

    /// Returns whether a quorum queue is on a standalone node.
    pub(super) fn is_standalone(&self, queue: Queue) -> bool {
        let place = self.places.get(&queue).or(self.places.get(&Queue::Backlog));
        matches!(place, Some(Place::Node(_)))
    }

    /// Returns the nodes that have led the queue in this time.
    fn leaders_of(&self, queue: Queue, time: &Range<Duration>) -> Vec<u64> {
        if let Some(Place::Node(home)) =
            self.places.get(&queue).or(self.places.get(&Queue::Backlog))
        {
            return vec![*home];
        }
        let (mut earlier, mut leaders) = (BTreeMap::new(), Vec::new());
        for election in self.elections_of(queue) {
            if overlap(&election.time, time) {
                leaders.push(election.leader);
            } else if election.time.end < time.start {
                earlier.insert(election.group, election.leader);
            }
        }
        leaders.extend(earlier.into_values());
        leaders
    }

    /// Returns the nodes that faults have disturbed in this time.
    fn disturbed(&self, time: &Range<Duration>) -> BTreeSet<u64> {
        let periods = self.disturbances.iter().filter(|own| own.overlaps(time));
        periods.flat_map(|own| own.nodes.iter().copied()).collect()
    }

    fn has_disturbance(&self, time: Range<Duration>) -> bool {
        !self.disturbed(&time).is_empty()
    }

    /// Returns whether the queue has had an election, or a disturbed leader, in this time.
    pub(super) fn has_failover(&self, queue: Queue, time: Range<Duration>) -> bool {
        let disturbed = self.disturbed(&time);
        let mut leaders = self.leaders_of(queue, &time).into_iter();
        leaders.any(|node| disturbed.contains(&node))
            || self
                .elections_of(queue)
                .any(|own| overlap(&own.time, &time))
    }

    /// Returns whether enough members were disturbed in this time for a leader to lose its majority.
    /// It then steps down as in a failover, even if it leads again in the same term.
    pub(super) fn may_lack_majority(&self, time: Range<Duration>) -> bool {
        self.group_size > 1 && self.disturbed(&time).len() >= self.group_size.div_ceil(2)
    }

    /// Returns the longest part of this time in which the entry's worker waited for one answer of
    /// its destination.
    pub(super) fn longest_wait(&self, entry: &Entry, time: Range<Duration>) -> Duration {
        let steps = self.in_pipeline.values().flatten();
        let mut steps = Vec::from_iter(steps.filter(|own| own.connection == entry.connection));
        steps.sort_by_key(|own| own.at);
        let mut waits = Vec::new();
        for (at, step) in steps.iter().enumerate() {
            if matches!(step.step, Step::Forwarding | Step::Committing) {
                let mut later = steps[at..].iter();
                let answer = later.find(|own| matches!(own.step, Step::Answered | Step::Committed));
                let end = answer.map_or(self.connection(entry).closing, |own| own.at);
                waits.push(end.min(time.end).saturating_sub(step.at.max(time.start)));
            }
        }
        waits.into_iter().max().unwrap_or_default()
    }

    /// Returns whether a fault may have kept a request of the entry's client from being committed in
    /// the queue in this time. That takes its own node, the leader, or enough other members.
    pub(super) fn is_impaired(&self, entry: &Entry, queue: Queue, time: Range<Duration>) -> bool {
        let disturbed = self.disturbed(&time);
        disturbed.contains(&self.connection(entry).node)
            || disturbed.len() >= self.group_size.div_ceil(2).max(1)
            || self.has_failover(queue, time)
    }

    /// Returns whether the operator has caused a transfer of the queue's leadership in this time.
    pub(super) fn has_transfer(&self, queue: Queue, time: Range<Duration>) -> bool {
        let is_own = |group| self.places.get(&queue) == Some(&Place::Group(group));
        let mut transfers = self.transfers.iter();
        let (leaders, mut handovers) = (self.leaders_of(queue, &time), self.handovers.iter());
        // A node that is stopping can win an election and hand over before it is seen to lead.
        let may_lead = |own: &Period| {
            let mut elections = self.elections_of(queue);
            leaders.contains(&own.nodes[0])
                || elections.any(|won| overlap(&won.time, &time) && own.overlaps(&won.time))
        };
        transfers.any(|(at, group)| time.contains(at) && is_own(*group))
            || handovers.any(|own| own.overlaps(&time) && may_lead(own))
    }

    /// Returns whether a fault, an election or a transfer has touched the queue in this time: its
    /// leader, a majority of its members, or the node of a client that takes its messages.
    pub(super) fn is_touched(&self, queue: Queue, time: Range<Duration>) -> bool {
        let (disturbed, of_queue) = (self.disturbed(&time), format!(" of {}", queue.name()));
        let clients = self.connections.values();
        let mut clients = clients.filter(|own| own.role.ends_with(&of_queue));
        let is_replicated = !matches!(self.places.get(&queue), Some(Place::Node(_)));
        self.has_failover(queue, time.clone())
            || self.has_transfer(queue, time.clone())
            || is_replicated && self.may_lack_majority(time.clone())
            || clients.any(|own| {
                disturbed.contains(&own.node) && overlap(&(own.opened..own.closed), &time)
            })
    }

    /// Returns whether a fault has disturbed the node of a link in this time.
    pub(super) fn has_disturbed_link(&self, time: Range<Duration>) -> bool {
        let disturbed = self.disturbed(&time);
        self.link_starts.values().any(|starts| {
            let first = starts.partition_point(|(at, _)| *at < time.start);
            let runs = starts[first.saturating_sub(1)..].iter();
            let mut runs = runs.take_while(|(at, _)| *at <= time.end);
            runs.any(|(_, node)| disturbed.contains(node))
        })
    }

    /// Returns whether a link has started again in this time.
    pub(super) fn has_link_restart(&self, time: Range<Duration>) -> bool {
        let mut starts = self.link_starts.values().flat_map(|own| &own[1..]);
        starts.any(|(at, _)| time.contains(at))
    }

    /// Returns whether a fault, an election or a transfer has touched any node in this time.
    pub(super) fn is_any_node_touched(&self, time: Range<Duration>) -> bool {
        // The first elections precede all clients.
        let opened = self.connections.values().map(|own| own.opened);
        let (started, mut elections) = (opened.min().unwrap_or(NEVER), self.elections.iter());
        elections.any(|own| own.time.end > started && overlap(&own.time, &time))
            || self.handovers.iter().any(|own| own.overlaps(&time))
            || self.has_disturbance(time)
    }

    /// Returns whether the administrator was busy with this action at some point of this time.
    pub(super) fn has_action(&self, action: Action, time: Range<Duration>) -> bool {
        let mut actions = self.actions.iter();
        actions.any(|(own, during)| *own == action && overlap(during, &time))
    }

    /// Returns whether this action may have taken effect after this time.
    pub(super) fn follows(&self, action: Action, at: Duration) -> bool {
        let mut actions = self.actions.iter();
        actions.any(|(own, time)| *own == action && at < time.end)
    }

    pub(super) fn has_clock_jump(&self, time: Range<Duration>) -> bool {
        self.clock_jumps.iter().any(|at| time.contains(at))
    }

    /// Returns whether a fault may have separated the entry's client from its queue in this time. A
    /// queue that is on one node does not survive a fault of that node, and one whose leader and
    /// majority are disturbed may stay on their side of a partition.
    pub(super) fn is_disturbed(&self, entry: &Entry, time: Range<Duration>) -> bool {
        let disturbed = self.disturbed(&time);
        let is_on_one_node = self.group_size == 1 || entry.queue == Queue::Classic;
        let mut homes = self.leaders_of(entry.queue, &time).into_iter();
        disturbed.contains(&self.connection(entry).node)
            || (is_on_one_node || self.may_lack_majority(time.clone()))
                && homes.any(|home| disturbed.contains(&home))
            || self.has_isolated_winner(entry.queue, &time)
    }

    /// Returns whether a node that was cut off in this time has become the queue's leader before it
    /// had recovered. To that leader, the other nodes are the ones that are cut off.
    fn has_isolated_winner(&self, queue: Queue, time: &Range<Duration>) -> bool {
        let mut elections = self.elections_of(queue);
        elections.any(|election| {
            let mut isolations = self.isolations.iter();
            overlap(&election.time, time)
                && self.disturbed(&election.time).contains(&election.leader)
                && isolations.any(|(node, own)| *node == election.leader && overlap(own, time))
        })
    }

    /// Returns whether a delivery may have left its queue before `time` and been delayed.
    pub(super) fn may_predate(&self, delivery: &Entry, time: Duration) -> bool {
        self.connection(delivery).opened < time && self.is_disturbed(delivery, time..delivery.at)
    }
}
