//! An index of a history, for the questions that the rules ask.

mod faults;
mod queue_log;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use broker_core::queue::RemovalCounts;

pub(super) use self::queue_log::{ClientRequest, GivenUp, MessageCopy, Observation, QueueLog};
use super::classic_home::{ClassicHome, is_left_out};
use crate::excuse::Excuse;
use crate::history::{
    ConnectionId, Event, LEADER_POLL_INTERVAL, MessageId, NOTICE_TIME, Place, Record, Step,
};
use crate::pipeline::Action;
use crate::queues::Queue;
use crate::role::Role;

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
    role: Role,
    pub(super) opened: Duration,
    /// When it was told to close, because its node is stopped or drained.
    pub(super) closed_by_operator: Duration,
    /// When its node closed it with an error.
    pub(super) failed: Duration,
    pub(super) closing: Duration,
    pub(super) closed: Duration,
    /// When its process ended.
    pub(super) lost: Duration,
    /// Whether that was the end of an orderly stop.
    was_stopped: bool,
    /// Its publishes without a confirm.
    pub(super) plain: Vec<Entry>,
}

impl Connection {
    /// Returns when it began to close, or was lost.
    pub(super) fn ended(&self) -> Duration {
        self.closing.min(self.lost)
    }

    /// Returns when its node crashed, or failed to stop.
    pub(super) fn crashed(&self) -> Duration {
        if self.was_stopped { NEVER } else { self.lost }
    }

    pub(super) fn is_prober(&self) -> bool {
        self.role == Role::Prober
    }

    /// Returns whether it uses `basic.get`.
    pub(super) fn is_poller(&self) -> bool {
        matches!(self.role, Role::Poller(_))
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
    pub(super) queues: QueueLog,
    /// When the process of a node ended.
    exits: Vec<(Duration, u64)>,
    /// When it began to end with an error.
    fatal_errors: Vec<(Duration, u64)>,
    /// When a node began an orderly stop.
    stops: Vec<(Duration, u64)>,
    /// When such a stop succeeded.
    stopped: Vec<(Duration, u64)>,
    /// When the files of a node were replaced or damaged.
    file_losses: Vec<(Duration, u64)>,
    /// When a journal was seen to be nearly full.
    full_journals: Vec<Duration>,
    /// When a node was seen without a lease.
    lease_gaps: Vec<(Duration, u64)>,
    link_delays: Vec<(Duration, Period)>,
    full_disks: Vec<Period>,
    has_small_default_queue: bool,

    /// The times in which the workers of the failing queue fail on every job.
    pub(super) outages: Vec<Range<Duration>>,
    pub(super) poison_job: Option<MessageId>,
    /// The memory and disk alarms, each with the position of its fault in `disturbances`.
    alarms: Vec<(usize, Period)>,
    store_limits: Vec<Period>,
    /// The sum of what all processes have counted.
    pub(super) removed: RemovalCounts,
    /// For each queue, its places, each with the time in which it may have been there.
    places: BTreeMap<Queue, Vec<(Place, Range<Duration>)>>,
    elections: Vec<Election>,
    /// The administrator's actions, each until it was undone.
    actions: Vec<(Action, Range<Duration>)>,
    /// For each stage, when its link has begun to run, and on which node.
    link_starts: BTreeMap<Queue, Vec<(Duration, u64)>>,
    /// For each stage, when its link first stopped near the stage's delivery limit.
    pub(super) link_stops: BTreeMap<Queue, Duration>,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    /// For each episode, the nodes whose publishers may stall.
    pub(super) episodes: Vec<Period>,
    /// For each fault, the nodes that it disturbs.
    disturbances: Vec<Period>,
    /// The times in which a node is cut off from all others.
    pub(super) isolations: Vec<(u64, Range<Duration>)>,
    /// When the operator asked for a transfer of a group's leadership.
    transfers: Vec<(Duration, u32)>,
    /// The times in which a group has one member less than `group_size`.
    short_groups: Vec<Period>,
    /// How long after its assignment the delivery at this time was sent.
    pub(super) late_dispatches: BTreeMap<Duration, Duration>,
    /// The messages that a rollback has saved as dead letters.
    pub(super) rolled_back: BTreeSet<MessageId>,
    /// The messages that a classic queue may have lost with its home. Their fate is not judged.
    pub(super) lost_with_home: BTreeSet<MessageId>,
    /// The times in which a node hands over all its leaderships.
    handovers: Vec<Period>,
    /// For each key, whether it is bound from each time on. `None` means that this is uncertain.
    bindings: BTreeMap<u64, Vec<(Duration, Option<bool>)>>,
    /// How often each excuse has applied.
    applied: RefCell<BTreeMap<Excuse, u64>>,
}

impl Timeline {
    pub(super) fn of(records: &[Record], group_size: usize) -> Self {
        let homes = [Queue::Classic, Queue::Converted].map(|queue| ClassicHome::of(records, queue));
        let mut timeline = Self {
            group_size,
            ..Self::default()
        };
        for (message, excuse) in homes.into_iter().flat_map(|home| home.lost) {
            if timeline.lost_with_home.insert(message) {
                timeline.count(excuse);
            }
        }
        for record in records {
            if !is_left_out(&record.event, &timeline.lost_with_home) {
                timeline.add(record.at, &record.event);
            }
        }
        timeline
    }

    /// Returns `applies`, and counts the excuse if it does. Ask only about something that breaks a rule otherwise.
    pub(super) fn excuses(&self, excuse: Excuse, applies: bool) -> bool {
        if applies {
            self.count(excuse);
        }
        applies
    }

    pub(super) fn count(&self, excuse: Excuse) {
        *self.applied.borrow_mut().entry(excuse).or_default() += 1;
    }

    pub(super) fn into_excuses(self) -> BTreeMap<Excuse, u64> {
        self.applied.into_inner()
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
                role,
            } => {
                let own = Connection {
                    node,
                    role,
                    opened: at,
                    closed_by_operator: NEVER,
                    failed: NEVER,
                    closing: NEVER,
                    closed: NEVER,
                    lost: NEVER,
                    was_stopped: false,
                    plain: Vec::new(),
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
            Event::FatalError(node) => self.fatal_errors.push((at, node)),
            Event::Stopping(node) => self.stops.push((at, node)),
            Event::Stopped(node) => {
                self.stopped.push((at, node));
                for own in self.connections.values_mut().filter(|own| own.node == node) {
                    own.was_stopped |= own.lost == NEVER;
                }
            }
            Event::EpochEnding(_) => {}
            Event::SmallDefaultQueue => self.has_small_default_queue = true,

            Event::Outage(true) => self.outages.push(at..NEVER),
            Event::Outage(false) => {
                if let Some(outage) = self.outages.last_mut() {
                    outage.end = outage.end.min(at);
                }
            }
            Event::PoisonJob(message) => self.poison_job = Some(message),
            Event::JournalFull => self.full_journals.push(at),
            Event::LacksLease(node) => self.lease_gaps.push((at, node)),
            Event::LinksDelayed(delay) => self.link_delays.push((delay, period(&[]))),
            Event::FilesLost(node) => self.file_losses.push((at, node)),
            Event::DiskFull(node) => self.full_disks.push(period(&[node])),
            Event::AlarmRaised(node) => {
                self.alarms
                    .push((self.disturbances.len() - 1, period(&[node])));
            }
            Event::StoreLimit(node, true) => self.store_limits.push(period(&[node])),
            Event::StoreLimit(node, false) => {
                for limit in self
                    .store_limits
                    .iter_mut()
                    .filter(|own| own.nodes == [node])
                {
                    limit.time.end = limit.time.end.min(at);
                }
            }
            Event::AlarmCleared(node) => {
                for (_, alarm) in self
                    .alarms
                    .iter_mut()
                    .filter(|(_, own)| own.nodes == [node])
                {
                    alarm.time.end = alarm.time.end.min(at);
                }
            }
            Event::Ended(node) => {
                self.exits.push((at, node));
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
                if let (Step::Plain, Some(own)) = (step, self.connections.get_mut(&connection)) {
                    own.plain.push(entry);
                }
                if queue.is_in_pipeline() {
                    self.in_pipeline.entry(message).or_default().push(entry);
                } else {
                    self.entries.push(entry);
                    self.by_message.entry(message).or_default().push(entry);
                }
            }
            Event::Failed(id) => drop(self.connections.entry(id).and_modify(|own| own.failed = at)),
            Event::Subscribed(..)
            | Event::Cancelled(_)
            | Event::Requested(..)
            | Event::Answered(..)
            | Event::Queue { .. }
            | Event::GivenUp { .. }
            | Event::Copy { .. } => self.queues.add(at, event),
            Event::Binding(key) | Event::Unbinding(key) => {
                self.bindings.entry(key).or_default().push((at, None))
            }
            Event::Bound(key) | Event::Unbound(key) => {
                let (states, is_bound) = (
                    self.bindings.entry(key).or_default(),
                    *event == Event::Bound(key),
                );
                // The opposite change may have overtaken this answer.
                let is_overtaken = states
                    .last()
                    .is_some_and(|(_, state)| *state == Some(!is_bound));
                states.push((at, (!is_overtaken).then_some(is_bound)));
            }
            Event::EpisodeBegan { ref may_stall } => self.episodes.push(period(may_stall)),
            Event::FaultBegan { ref disturbed, .. } => self.disturbances.push(period(disturbed)),
            Event::Isolated { node, until } => self.isolations.push((node, at..until)),
            Event::IsolationEnded(node) => {
                let mut isolations = self.isolations.iter_mut();
                if let Some((_, time)) = isolations.rfind(|(isolated, _)| *isolated == node) {
                    time.end = time.end.min(at);
                }
            }
            Event::TransferRequested(group) => self.transfers.push((at, group)),
            Event::RolledBack(_, message) => drop(self.rolled_back.insert(message)),
            Event::DispatchedLate(time) => drop(self.late_dispatches.insert(at, time)),
            Event::GroupShrinks => self.short_groups.push(period(&[])),
            Event::HandsOver(node) => self.handovers.push(period(&[node])),
            Event::Placed(queue, place) => {
                let places = self.places.entry(queue).or_default();
                if let Some((_, time)) = places.last_mut() {
                    time.end = at;
                }
                places.push((place, at.saturating_sub(LEADER_POLL_INTERVAL)..NEVER));
            }
            Event::LinkStopped(source) => {
                self.link_stops.entry(source).or_insert(at);
            }
            Event::Elected { group, leader, .. } => self.elections.push(Election {
                time: at.saturating_sub(LEADER_POLL_INTERVAL)..at,
                group,
                leader,
            }),
            Event::LinkRuns { source, node } => {
                self.link_starts.entry(source).or_default().push((at, node));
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
                    &mut self.full_disks,
                    &mut self.short_groups,
                ];
                let delays = self.link_delays.iter_mut().map(|(_, period)| period);
                for period in periods.into_iter().flatten().chain(delays) {
                    period.time.end = period.time.end.min(at);
                }
            }
            Event::StreamHolds(..)
            | Event::Drained
            | Event::Sent(_)
            | Event::Note(_)
            | Event::FilesDamaged(_)
            | Event::Forgotten(_)
            | Event::Overloaded
            | Event::UnreadableTail(_)
            | Event::InDamagedFile(..)
            | Event::Excused(_)
            | Event::Violated(..) => {}
        }
    }

    pub(super) fn connection(&self, entry: &Entry) -> &Connection {
        &self.connections[&entry.connection]
    }

    /// Returns the queues outside the pipeline that clients have used.
    pub(super) fn used_queues(&self) -> BTreeSet<Queue> {
        self.entries.iter().map(|entry| entry.queue).collect()
    }

    /// Returns how many consumers of the queue its leader may know at some point of this time. It
    /// knows one that a fault has hit until its node has recovered, and has had the time to report.
    pub(super) fn possible_consumers(&self, queue: Queue, time: Range<Duration>) -> usize {
        let role = Role::Consumer(queue);
        let consumers = self.connections.values().filter(|own| own.role == role);
        let is_known = |own: &&Connection| {
            let ended = own.ended();
            let faults = self
                .disturbances
                .iter()
                .filter(|fault| fault.time.contains(&ended));
            let forgotten = faults.filter(|fault| fault.nodes.contains(&own.node));
            let forgotten = forgotten.map(|fault| fault.time.end).max();
            let end = forgotten.unwrap_or(ended).saturating_add(CLOSE_TIME);
            overlap(&(own.opened..end), &time)
        };
        consumers.filter(is_known).count()
    }

    /// Returns how many faults the cluster had not recovered from at some point of this time.
    pub(super) fn faults_during(&self, time: Range<Duration>) -> usize {
        let faults = self.disturbances.iter();
        faults.filter(|own| own.overlaps(&time)).count()
    }

    /// Returns the publishes without a confirm, connection by connection.
    pub(super) fn plain_publishes(&self) -> impl Iterator<Item = &Entry> {
        self.connections.values().flat_map(|own| &own.plain)
    }

    /// Returns whether a message without a confirm has entered its queue more than once.
    pub(super) fn is_resent(&self, message: MessageId) -> bool {
        let plain = self
            .steps_of(message)
            .iter()
            .find(|own| own.step == Step::Plain);
        plain.is_some_and(|own| self.queues.arrivals(own).len() > 1)
    }

    /// Returns whether a delivery from the queue may count although no client has seen it. That
    /// takes a consumer that begins to close by itself in this time, or a `basic.get` that fails.
    pub(super) fn may_miss_delivery(&self, queue: Queue, time: Range<Duration>) -> bool {
        self.connections.values().any(|own| {
            let closes_by_itself = own.closed_by_operator == NEVER && time.contains(&own.closing);
            own.role.takes_from(queue) && (own.is_poller() || closes_by_itself)
        })
    }

    /// Returns whether a client that takes the queue's messages has ended its channel in this time. The leader
    /// may learn of that later.
    pub(super) fn has_ended_channel(&self, queue: Queue, time: Range<Duration>) -> bool {
        self.connections.values().any(|own| {
            own.role.takes_from(queue)
                && own.closing < time.end
                && time.start < self.notice_deadline(own.closing)
        })
    }

    /// Returns whether the administrator was busy with this action at some point of this time.
    pub(super) fn has_action(&self, action: Action, time: Range<Duration>) -> bool {
        let mut actions = self.actions.iter();
        actions.any(|(own, during)| *own == action && overlap(during, &time))
    }

    /// Returns whether a key was bound, or `None` unless that is certain for all of this time.
    pub(super) fn is_bound(&self, key: u64, time: Range<Duration>) -> Option<bool> {
        let (since, is_bound) = self
            .bindings
            .get(&key)?
            .iter()
            .rfind(|(at, _)| *at < time.end)?;
        is_bound.filter(|_| *since < time.start)
    }

    /// Returns how often the entry's queue has dispatched its message up to then.
    pub(super) fn dispatches_before(&self, entry: &Entry) -> usize {
        let copies = self.queues.copies_of(entry.message).iter();
        let copies = copies.filter(|copy| copy.queue.queue == entry.queue);
        let dispatches = copies.flat_map(MessageCopy::dispatches);
        dispatches.filter(|seen| seen.at < entry.at).count()
    }

    /// Returns whether this many deliveries of a message can have begun before this time, or `None` if no queue has
    /// reported it.
    pub(super) fn was_delivered(
        &self,
        message: MessageId,
        times: usize,
        at: Duration,
    ) -> Option<bool> {
        // A dead letter keeps the count of its earlier queues.
        let copies = self.queues.copies_of(message);
        let dispatches = copies.iter().flat_map(MessageCopy::dispatches);
        let sent = dispatches.filter(|seen| seen.at < at).count();
        let unsent = self.faults_during(copies.first()?.arrived..at);
        Some(sent >= times || self.excuses(Excuse::UnsentDelivery, sent + unsent >= times))
    }

    /// Returns what the clients did with a message.
    pub(super) fn steps_of(&self, message: MessageId) -> &[Entry] {
        let steps = self
            .by_message
            .get(&message)
            .or_else(|| self.in_pipeline.get(&message));
        steps.map_or(&[], Vec::as_slice)
    }

    /// Returns the time by which a client must have been told of something that happened at `at`: the
    /// end of the first [`NOTICE_TIME`] without a fault.
    pub(super) fn notice_deadline(&self, at: Duration) -> Duration {
        let calm_since = self.disturbances.iter().fold(at, |since, fault| {
            if fault.overlaps(&(since..since.saturating_add(NOTICE_TIME))) {
                fault.time.end
            } else {
                since
            }
        });
        calm_since.saturating_add(NOTICE_TIME)
    }

    /// Returns whether a client of the queue ended at about this time, so that a message that was
    /// sent to it may not have arrived.
    pub(super) fn excuses_ended_receiver(&self, queue: Queue, at: Duration) -> bool {
        let applies = self.connections.values().any(|client| {
            client.role.takes_from(queue)
                && client.opened < at
                && client.ended() <= self.notice_deadline(at)
                && at <= self.notice_deadline(client.ended())
        });
        self.excuses(Excuse::EndedReceiver, applies)
    }
}
