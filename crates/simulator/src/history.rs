//! The record of a run: what the clients did and saw, what the queues did with each message, and which
//! faults happened. The checks read nothing else, and its hash identifies the run.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_core::dead_letter::GiveUpReason;
use broker_core::queue::RemovalReason;

use crate::environment::scheduler;
use crate::environment::shared::Shared;
use crate::excuse::Excuse;
use crate::pipeline::Action;
use crate::queues::Queue;
use crate::role::Role;

/// How often each node looks for new leaders.
pub(crate) const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a healthy cluster may take to close a channel whose messages or queue it has given up.
pub(crate) const NOTICE_TIME: Duration = Duration::from_secs(2);

/// Messages are numbered in the order of publishing.
pub(crate) type MessageId = u64;
pub(crate) type ConnectionId = u64;

/// The name of a rule. `crates/simulator/README.md` has the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Check {
    /// No thread panics
    Panic,
    /// No node stops or fails to start without a cause
    FatalStop,
    /// After the faults, the cluster recovers and its queues drain
    Liveness,
    /// After the faults, every group has the number of members that the operator has asked for
    GroupSize,
    /// No message stays unacknowledged without a client that holds it
    StuckDelivery,
    /// In the end, all members have the same messages and metadata
    MembersEqual,
    /// On every member, a message has the TTL that was in force when it was enqueued
    Expiry,
    /// After the faults, every node knows what each other node has announced
    Announced,
    /// Every confirmed message is consumed or dead-lettered
    Lost,
    /// A message or a queue is removed only by a rule that applies to it at that time
    Removal,
    /// A purge or a deletion takes effect at most once, at one instant
    RequestOnce,
    /// A failed request affects nothing that was published, declared or bound after its failure
    LateRequest,
    /// A purge spares unacknowledged messages
    PurgedUnacked,
    /// A deletion with `if-empty` removes no confirmed message that is ready
    DeletedNonempty,
    /// A queue is not deleted as unused while its consumer or its owner is connected
    DeletedInUse,
    /// A queue confirms nothing that is published after its deletion
    DeletedConfirm,
    /// A message that waits for a queue is not confirmed and dropped when that queue is deleted
    DeletedWaiting,
    /// A message without a confirm reaches its queue or the default dead-letter queue, short of a crash
    PlainLoss,
    /// A message without a confirm is given up only for a true reason
    GivenUp,
    /// A job is not removed while its result waits, nor without it
    JobResult,
    /// A worker's retry enters the full queue that it consumes from
    RetryWait,
    /// Dead letters block only the publishers of their own queue, and only if they must be kept
    DeadLetterBlock,
    /// An alarm alone causes no nack, close or drop
    Alarm,
    /// The absence of a classic queue's node closes no publisher
    AbsentHome,
    /// A message with an automatic ack is lost only if its consumer's channel ends
    AutoAckLoss,
    /// A confirmed direct reply is lost only if its requester's channel ends
    ReplyLoss,
    /// The broker's counts of dropped messages agree with the messages that clients miss
    Counts,
    /// Waiting for a destination does not use up a delivery limit
    WaitCount,
    /// No message passes a delay, a TTL or its delivery time before its time
    TooEarly,
    /// A restored backup has what was confirmed before it, and its links to other brokers are paused
    Restore,
    /// The messages that entered a queue are those that it has and those that left for a reason
    Balance,
    /// No node reports that it has dropped a message although nobody asked for it
    UnrequestedDrop,
    /// Every delivered message was published to that queue, with that body
    Invented,
    /// First deliveries keep the order of their publisher
    Order,
    /// A message that is held or acknowledged is not delivered again without a cause
    Duplicate,
    /// At most one delivery of a message lacks the `redelivered` flag
    RedeliveredFlag,
    /// A first delivery has the flag only after a crash of a busy queue, and only a few do
    UnfoundedFlag,
    /// A message whose ack was followed by a prompt close is not delivered again
    AckBeforeClose,
    /// The delivery count of a message never goes back
    DeliveryCount,
    /// A delivery that is outstanding when its node crashes counts
    CrashCount,
    /// A delivery that an orderly stop or a drain ends does not count
    StopCount,
    /// A requeue counts once, except for a nack under the default limit, which does not
    RequeueCount,
    /// No message is delivered with a count above the delivery limit, except after the end of a channel
    DeliveryLimit,
    /// The count of a message rises only by deliveries
    ExtraCount,
    /// A queue dead-letters neither the neighbours of a poison job, nor jobs that are nacked under the default limit
    HealthyJob,
    /// A poison job crashes its workers at most once more than its limit allows
    PoisonJob,
    /// A queue delivers the messages of an endless loop only about once a second
    HotLoop,
    /// No message overtakes a retry at a single active consumer, or in an outage
    RetryOrder,
    /// Only the publishes of a commit are delivered
    Transaction,
    /// A message of a stream has the same offset for all consumers and on all members
    StreamOffset,
    /// A consumer of a stream skips only what was acknowledged or what retention has removed
    StreamPosition,
    /// A queue stays near its capacity
    Capacity,
    /// A queue with `reject-publish` confirms nothing above its length limit
    LengthLimit,
    /// The active consumer is not replaced without a cause
    SingleActive,
    /// A message of an ordered group is delivered only after the earlier ones are acknowledged
    GroupOrder,
    /// An ordered group of a replicated queue repeats only its last message
    GroupRepeat,
    /// A replaced message is not delivered after a newer one with its key
    LastValue,
    /// No group and no queue has more messages in progress than its limit
    InProgress,
    /// No delivery rate is exceeded
    DeliveryRate,
    /// A message that is counted as discarded is never delivered afterwards
    Discarded,
    /// An acknowledged change of a binding holds on every node
    Topology,
    /// A node that is cut off from all others confirms nothing
    MinorityConfirm,
    /// Confirms resume within 5 s of a fault of one node
    FailoverTime,
    /// A fault of one node causes no nack on the others
    FailoverNack,
    /// The cluster never gives up on a node that runs and reaches a majority
    HealthyEpoch,
    /// Saturated disks alone cause no nack and no election
    Overload,
    /// Every act of a script succeeds, and every condition that it expects comes to hold
    Script,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = clap::ValueEnum::to_possible_value(self);
        f.write_str(value.as_ref().map_or("", |value| value.get_name()))
    }
}

/// A state that was not reached, with the rule that demands it.
pub(crate) type Unmet = (Check, String);

/// What happens to a message on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// It was published in a transaction. `Published` follows if the client commits.
    Buffered,
    /// It was published to [`Queue::Routed`] with this key. `Published` follows.
    Keyed(u64),
    /// It is the result or the retry of this job. `Published` follows, and then the job's ack.
    ResultOf(MessageId),
    /// It has neither a confirm nor a transaction. `Published` follows.
    Plain,
    Published,
    Confirmed,
    Nacked,
    Returned,
    Delivered {
        redelivered: bool,
        count: u32,
    },
    /// It was delivered from a stream.
    Read {
        offset: u64,
    },
    /// The dead letter that is delivered next has exceeded the delivery limit of this stage.
    Exhausted(u8),
    /// A worker publishes it to the next stage, and waits until `Answered`.
    Forwarding,
    Answered,
    /// The broker has returned a worker's publish.
    Unroutable,
    /// A worker begins the commit that acks it and publishes it to the next stage.
    Committing,
    Committed,
    Acked,
    Requeued,
    Rejected,
    /// Its worker crashes on it, and so drops its connection.
    Crashed,
    /// An operator asks to discard it.
    Discarding,
    /// The broker has counted it as discarded.
    Discarded,
}

/// A queue from its declaration to its deletion. A name that is declared again gets another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Incarnation {
    pub(crate) queue: Queue,
    pub(crate) id: u64,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.queue.name(), self.id)
    }
}

/// What a node does with a whole queue. Only the first node that creates it is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum QueueStep {
    Created,
    /// It becomes a quorum queue. Only the first node is recorded.
    Converted,
    Deleted,
    Purging,
}

/// What a node does with one copy of a message. See [`broker::QueueEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CopyStep {
    Arrived,
    Dispatched,
    /// The length limit has chosen it. Its next step is its death or its removal.
    Overflowed,
    /// It becomes a dead letter, and would otherwise be dropped for this reason.
    Died(RemovalReason),
    Removed(RemovalReason),
}

/// A request that removes messages without naming them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Request {
    Purge,
    Delete,
    DeleteIfEmpty,
    DeleteIfUnused,
    /// A policy file deletes the queue, if that is empty.
    Prune,
}

/// The broker's answer to a [`Request`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Answer {
    /// It has removed this many messages.
    Done(u64),
    /// Its condition does not hold.
    Refused,
    /// It may or may not have taken effect.
    Failed,
}

/// Where a queue's messages are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Place {
    Group(u32),
    /// Only on this node.
    Node(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    Connected {
        connection: ConnectionId,
        node: u64,
        role: Role,
    },
    /// The node has told the client to close, because it is being stopped or drained.
    ClosedByOperator(ConnectionId),
    /// The node has closed the channel or the connection with an error.
    Failed(ConnectionId),
    /// The client consumes from this queue.
    Subscribed(ConnectionId, Incarnation),
    /// The broker has sent `basic.cancel`.
    Cancelled(ConnectionId),
    /// The queue is the one that the client's node knows by that name.
    Requested(ConnectionId, Incarnation, Request),
    Answered(ConnectionId, Answer),
    Queue {
        node: u64,
        queue: Incarnation,
        step: QueueStep,
    },
    Copy {
        node: u64,
        queue: Incarnation,
        entry: u64,
        message: MessageId,
        step: CopyStep,
    },
    /// A node gives up a message without a confirm. `outcome` says whether it is kept or dropped.
    GivenUp {
        node: u64,
        queue: Incarnation,
        message: MessageId,
        reason: GiveUpReason,
        outcome: RemovalReason,
    },
    /// The client has begun to cancel or close.
    Closing(ConnectionId),
    /// The broker has answered the close of the channel.
    Closed(ConnectionId),
    Message {
        connection: ConnectionId,
        queue: Queue,
        message: MessageId,
        step: Step,
    },
    Binding(u64),
    /// The binding with this key was acknowledged.
    Bound(u64),
    Unbinding(u64),
    Unbound(u64),
    /// An episode begins. Publishers on these nodes may stall until `Recovered`.
    EpisodeBegan {
        may_stall: Vec<u64>,
    },
    /// Until `Recovered`, these nodes may lose contact with the leaders of their clients' queues.
    FaultBegan {
        fault: String,
        disturbed: Vec<u64>,
    },
    /// The operator transfers the leadership of this group.
    TransferRequested(u32),
    /// The operator has begun to remove a member, and will add one only afterwards.
    GroupShrinks,
    /// A thread was preempted for this long between assigning a message and sending it, which it does now.
    DispatchedLate(Duration),
    /// The process of this node ends with an error, such as a failed write.
    FatalError(u64),
    /// This node has found an unreadable write at the end of its journal.
    UnreadableTail(u64),
    /// This node has given up a log entry with the message, which goes to the default dead-letter queue.
    RolledBack(u64, MessageId),
    /// This node is drained or stopped, so it transfers its leaderships.
    HandsOver(u64),
    /// A node has noticed where a queue is, up to [`LEADER_POLL_INTERVAL`] after its declaration.
    Placed(Queue, Place),
    /// A node has noticed a leader, up to [`LEADER_POLL_INTERVAL`] after its election.
    Elected {
        group: u32,
        term: u64,
        leader: u64,
    },
    /// The link from a stage has begun to run on this node.
    LinkRuns {
        source: Queue,
        node: u64,
    },
    /// The link from this stage has stopped to protect the stage's delivery limit.
    LinkStopped(Queue),
    /// The administrator begins an action on the pipeline.
    ActionBegan(Action),
    /// The broker has answered the action that the administrator began last, or its undoing.
    ActionEnded,
    /// What has left the queues of a process, by reason. Recorded once, at its end.
    Removed(Vec<(RemovalReason, u64)>),
    /// Consumers have emptied all queues. The rules for clients ignore what follows.
    Drained,
    /// No packet reaches or leaves the node until the given time.
    Isolated {
        node: u64,
        until: Duration,
    },
    /// The isolation of this node has ended before its time.
    IsolationEnded(u64),
    /// The latest fault is a memory or disk alarm of this node.
    AlarmRaised(u64),
    AlarmCleared(u64),
    /// Whether this node has a store limit that blocks its publishers.
    StoreLimit(u64, bool),
    /// The disk of this node may be full until `Recovered`.
    DiskFull(u64),
    /// Until `Recovered`, some links may have this delay.
    LinksDelayed(Duration),
    /// This node has found that it holds no metadata lease. It looks every [`LEADER_POLL_INTERVAL`].
    LacksLease(u64),
    /// A node has found its journal nearly full, in such a look.
    JournalFull,
    /// The metadata leader proposes the end of this node's epoch.
    EpochEnding(u64),
    /// The files of this node are replaced or damaged.
    FilesLost(u64),
    /// Some of its files are damaged.
    FilesDamaged(u64),
    /// These messages were in such a file, or have been written to it since.
    InDamagedFile(u64, Vec<MessageId>),
    /// The cluster has forgotten this node.
    Forgotten(u64),
    /// The node begins an orderly stop.
    Stopping(u64),
    /// That stop has succeeded, so the `Ended` that follows is no crash.
    Stopped(u64),
    /// The node's process has ended, for whatever reason.
    Ended(u64),
    /// The publishers begin to offer more than the disks take.
    Overloaded,
    /// The default dead-letter queues are so small that the run can fill them.
    SmallDefaultQueue,

    /// Whether the workers of the failing queue fail on every job from now on.
    Outage(bool),
    /// They fail on this job, whenever they get it.
    PoisonJob(MessageId),
    /// The cluster is healthy.
    Recovered,
    /// What a stream holds in the end, as offsets with their messages.
    StreamHolds(Queue, Vec<(u64, MessageId)>),
    /// The names of the frames that nodes sent after the request of an aimed run without a fault.
    Sent(Vec<String>),
    Note(String),
    /// A rule was broken in a way that the other events do not show.
    Violated(Check, String),
    /// Such a rule has let something pass.
    Excused(Excuse),
}

/// An event with its time. No two have the same time.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Record {
    pub(crate) at: Duration,
    pub(crate) event: Event,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:10.6} ", self.at.as_secs_f64())?;
        match &self.event {
            Event::Connected {
                connection,
                node,
                role,
            } => {
                write!(f, "c{connection} connects to node {node}: {role}")
            }
            Event::ClosedByOperator(connection) => {
                write!(f, "c{connection} must close for a stop or a drain")
            }
            Event::Closing(connection) => write!(f, "c{connection} begins to close"),
            Event::Closed(connection) => write!(f, "c{connection} has closed its channel"),
            Event::Message {
                connection,
                queue,
                message,
                step,
            } => {
                write!(f, "c{connection} {} m{message} {step:?}", queue.name())
            }
            Event::Failed(connection) => write!(f, "c{connection} has failed"),
            Event::Cancelled(connection) => write!(f, "the consumer of c{connection} is cancelled"),
            Event::Subscribed(connection, queue) => write!(f, "c{connection} consumes {queue}"),
            Event::Requested(connection, queue, request) => {
                write!(f, "c{connection} requests {request:?} of {queue}")
            }
            Event::Answered(connection, answer) => write!(f, "c{connection} gets {answer:?}"),
            Event::Queue { node, queue, step } => write!(f, "node {node} {queue} {step:?}"),
            Event::Copy {
                node,
                queue,
                message,
                step,
                ..
            } => write!(f, "node {node} {queue} m{message} {step:?}"),
            Event::GivenUp {
                node,
                queue,
                message,
                reason,
                outcome,
            } => write!(
                f,
                "node {node} {queue} m{message} GivenUp({reason:?}, {outcome:?})"
            ),
            Event::AlarmRaised(node) => write!(f, "node {node} raises an alarm"),
            Event::AlarmCleared(node) => write!(f, "node {node} clears an alarm"),
            Event::StoreLimit(node, true) => write!(f, "node {node} gets a small store limit"),
            Event::StoreLimit(node, false) => write!(f, "node {node} loses its store limit"),
            Event::DiskFull(node) => write!(f, "node {node} cannot write"),
            Event::LinksDelayed(delay) => write!(f, "links are delayed by {delay:?}"),
            Event::LacksLease(node) => write!(f, "node {node} has no lease"),
            Event::FatalError(node) => write!(f, "node {node} ends with an error"),
            Event::UnreadableTail(node) => write!(f, "node {node} has an unreadable tail"),
            Event::RolledBack(node, message) => write!(f, "node {node} rolls back m{message}"),
            Event::DispatchedLate(time) => {
                write!(f, "a delivery is sent {time:?} after it was assigned")
            }
            Event::JournalFull => write!(f, "a journal is nearly full"),
            Event::EpochEnding(node) => write!(f, "the cluster gives up on node {node}"),
            Event::FilesLost(node) => write!(f, "node {node} loses files"),
            Event::FilesDamaged(node) => write!(f, "node {node} has damaged files"),
            Event::InDamagedFile(node, messages) => {
                write!(f, "the damaged files of node {node} have {messages:?}")
            }
            Event::Forgotten(node) => write!(f, "node {node} is forgotten"),
            Event::Stopping(node) => write!(f, "node {node} begins to stop"),
            Event::Stopped(node) => write!(f, "node {node} has stopped"),
            Event::Binding(key) => write!(f, "key {key} is being bound"),
            Event::Bound(key) => write!(f, "key {key} is bound"),
            Event::Unbinding(key) => write!(f, "key {key} is being unbound"),
            Event::Unbound(key) => write!(f, "key {key} is unbound"),
            Event::EpisodeBegan { .. } => write!(f, "an episode of faults begins"),
            Event::FaultBegan { fault, .. } => write!(f, "FAULT: {fault}"),
            Event::TransferRequested(group) => write!(f, "the operator transfers group {group}"),
            Event::GroupShrinks => write!(f, "a group is short of a member until the recovery"),
            Event::HandsOver(node) => write!(f, "node {node} hands over its leaderships"),
            Event::Placed(queue, place) => write!(f, "{} is in {place:?}", queue.name()),
            Event::Elected {
                group,
                term,
                leader,
            } => write!(f, "node {leader} leads group {group} in term {term}"),
            Event::LinkRuns { source, node } => {
                write!(f, "the link from {} runs on node {node}", source.name())
            }
            Event::LinkStopped(source) => write!(
                f,
                "the link from {} stops near a delivery limit",
                source.name()
            ),
            Event::ActionBegan(action) => write!(f, "administrator: {action:?}"),
            Event::ActionEnded => write!(f, "administrator: done"),
            Event::Removed(counts) => write!(f, "a process has removed {counts:?}"),
            Event::Drained => write!(f, "all queues are empty"),
            Event::Isolated { node, .. } => write!(f, "node {node} is cut off from all others"),
            Event::IsolationEnded(node) => write!(f, "node {node} is no longer cut off"),
            Event::Ended(node) => write!(f, "the process of node {node} has ended"),
            Event::Recovered => write!(f, "the cluster is healthy"),
            Event::StreamHolds(queue, messages) => {
                write!(f, "{} holds {} messages", queue.name(), messages.len())
            }
            Event::Sent(frames) => write!(f, "the nodes have sent {}", frames.join(" ")),
            Event::Note(text) => f.write_str(text),
            Event::SmallDefaultQueue => f.write_str("the default dead-letter queue is small"),

            Event::Outage(true) => f.write_str("the workers' outage begins"),
            Event::Outage(false) => f.write_str("the workers' outage ends"),
            Event::PoisonJob(message) => write!(f, "m{message} is the poison job"),
            Event::Overloaded => f.write_str("the overload begins"),
            Event::Violated(check, text) => write!(f, "VIOLATION of {check}: {text}"),
            Event::Excused(excuse) => write!(f, "the excuse {excuse} applies"),
        }
    }
}

/// Far more than any plan causes. It keeps a client that never waits from filling the memory.
const RECORDS_MAX: usize = 2_000_000;

static HISTORY: Shared<Vec<Record>> = Shared::new(Vec::new());
static IS_PRINTED: AtomicBool = AtomicBool::new(false);

/// Prints all later events as they happen.
pub(crate) fn print_events() {
    IS_PRINTED.store(true, Ordering::Relaxed);
}

/// Prints a line among the events, if those are printed.
pub(crate) fn print(line: &impl fmt::Display) {
    if IS_PRINTED.load(Ordering::Relaxed) {
        println!("{line}");
    }
}

pub(crate) fn record(event: Event) {
    let now = scheduler::now();
    HISTORY.with(|history| {
        let earliest = history.last().map(|last| last.at + Duration::from_nanos(1));
        let at = now.max(earliest.unwrap_or_default());
        let record = Record { at, event };
        print(&record);
        assert!(history.len() < RECORDS_MAX, "a client spins: {record}");
        history.push(record);
    });
}

pub(crate) fn note(text: String) {
    record(Event::Note(text));
}

pub(crate) fn violation(check: Check, text: String) {
    record(Event::Violated(check, text));
}

/// Returns `applies`, and records the excuse if it does. Ask only about something that breaks a rule otherwise.
pub(crate) fn excuses(excuse: Excuse, applies: bool) -> bool {
    if applies {
        record(Event::Excused(excuse));
    }
    applies
}

pub(crate) fn read<T>(read: impl FnOnce(&[Record]) -> T) -> T {
    HISTORY.with(|history| read(history))
}
