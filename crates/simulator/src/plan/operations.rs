//! The acts of scripted clients, and the operations that aimed faults interrupt. Together
//! these send every kind of message between nodes.

use super::{Alarm, Fault, Machine};
use crate::history::{Request, Step};
use crate::queues::{LENGTH_LIMIT, Queue};

/// At first it leads both groups, and is the home of the classic queues.
pub(crate) const LEADER: Machine = 0;
/// Most requests are made here.
pub(crate) const CLIENT: Machine = 1;
pub(crate) const OTHER: Machine = 2;

/// The replica group of all quorum queues.
pub(crate) const GROUP: u32 = 1;

/// Enough messages for the leader to purge its log, so that an empty member needs a snapshot.
const LOG_FILL: usize = 400;

/// Something that a client or an operator does with the queue of an operation or a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Act {
    /// Publishes this many messages, and does not wait for their confirms.
    Publish(usize),
    /// Publishes this many messages on a connection without confirms.
    PublishPlain(usize),
    /// Publishes this many messages in a transaction, and waits for its commit.
    Commit(usize),
    /// Publishes messages that together exceed the delivery window of another node.
    PublishLarge,
    /// Succeeds at once, and then publishes as fast as it may until [`Fault::Overload`] ends.
    Flood,
    Get,
    /// Starts a consumer, which holds its deliveries.
    Consume,
    /// Settles the consumer's oldest delivery.
    Settle(Step),
    /// Requeues all its deliveries in one turn, the oldest first.
    RequeueAll,
    /// Extends the timeout of its oldest delivery, gives a reason for its settlement, and chooses its retry time.
    Annotate,
    /// Pauses and resumes the consumer, and changes its prefetch.
    Throttle,
    /// Publishes on the consumer's connection, one message more than it has deliveries.
    Forward,
    /// Publishes the result of the consumer's oldest delivery without a confirm, and acks that delivery.
    Process,
    /// The same in one turn, which lasts from the drain of a conversion until its seal.
    ProcessAcrossSeal,
    /// Acks the consumer's oldest delivery and publishes its next step, in one transaction.
    CommitNextStep,
    Cancel,
    /// Closes the consumer's connection.
    Close,
    Send(Request),
    Discard,
    /// Retries the messages now that wait after a failure.
    RetryNow,
    Declare,
    /// Requests that the queue becomes a quorum queue, and does not wait for that.
    Convert,
    CancelConversion,
    /// Asks whether the latest requester of direct replies exists.
    FindRequester,
    Bind,
    Unbind,
    /// Gives the dead letters of all sources a target.
    OpenRoutes,
    /// Gives the virtual host a limit that all nodes enforce together.
    SetLimit,
    /// Opens and closes another connection, which counts towards that limit.
    Connect,
    /// Asks the other nodes for their state.
    Inspect,
    /// Makes [`OTHER`] the leader of the queue's group.
    Transfer,
    Rebalance,
    Backup,
    /// Starts a scrub, which also compares the node's replicas with the others, and does not wait for it.
    Scrub,
    /// An event in the cluster, which lasts a few seconds.
    Cause(Fault),
    /// Nothing, so that only periodic messages are sent.
    Idle,
}

/// A request, with what precedes and follows it. Clients on all nodes also publish meanwhile.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) queue: Queue,
    pub(crate) setup: Vec<(Machine, Act)>,
    pub(crate) request: (Machine, Act),
    /// Done on a healthy node, before a failed request is retried there.
    pub(crate) meanwhile: Option<Act>,
    /// Done on a healthy node after that.
    pub(crate) afterwards: Option<Act>,
}

impl Operation {
    fn new(name: &'static str, queue: Queue, request: Act) -> Self {
        Self {
            name,
            queue,
            setup: Vec::new(),
            afterwards: match request {
                Act::Send(Request::Purge) => None,
                Act::Send(_) => Some(Act::Declare),
                Act::Unbind => Some(Act::Bind),
                _ => None,
            },
            meanwhile: (request == Act::Send(Request::Purge)).then_some(Act::Get),
            request: (CLIENT, request),
        }
    }

    fn on(mut self, machine: Machine) -> Self {
        self.request.0 = machine;
        self
    }

    fn after(mut self, machine: Machine, act: Act) -> Self {
        self.setup.push((machine, act));
        self
    }

    /// The queue has more messages than a consumer takes.
    fn filled(self) -> Self {
        self.after(LEADER, Act::Publish(LENGTH_LIMIT))
    }

    fn consumed(self) -> Self {
        self.after(CLIENT, Act::Consume)
    }

    /// The queue is over its capacity, and a message waits for it.
    fn blocking(self) -> Self {
        self.filled()
            .after(LEADER, Act::Publish(1))
            .after(OTHER, Act::Publish(2))
    }
}

/// Returns all operations.
pub(crate) fn all() -> Vec<Operation> {
    [
        messages(),
        consumers(),
        removals(),
        cluster(),
        conversions(),
    ]
    .concat()
}

fn messages() -> Vec<Operation> {
    let publish = |name, queue| Operation::new(name, queue, Act::Publish(1));
    let deliver = |name, queue| publish(name, queue).on(LEADER).consumed();
    vec![
        publish("publish", Queue::Work),
        publish("publish-classic", Queue::Classic),
        publish("publish-plain", Queue::Plain),
        publish("publish-plain-classic", Queue::PlainClassic),
        publish("publish-stream", Queue::Stream),
        publish("publish-blocked", Queue::Capacity).blocking(),
        publish("commit", Queue::Transactions),
        Operation::new("commit-next-step", Queue::Deduplicated, Act::CommitNextStep)
            .filled()
            .consumed(),
        deliver("deliver", Queue::Work),
        Operation::new("deliver-with-credit", Queue::Work, Act::Consume)
            .after(LEADER, Act::PublishLarge),
        deliver("deliver-auto-ack", Queue::AutoAcked),
        deliver("deliver-auto-delete", Queue::AutoDelete),
        deliver("deliver-expiring", Queue::Expiring),
        deliver("deliver-exclusive", Queue::Exclusive),
        deliver("timeout-close", Queue::TimeoutClose),
        deliver("timeout-cancel", Queue::TimeoutCancel),
        Operation::new("direct-reply", Queue::Replies, Act::Publish(2))
            .on(LEADER)
            .consumed(),
        Operation::new("find-requester", Queue::Replies, Act::FindRequester)
            .on(LEADER)
            .consumed(),
        Operation::new("get", Queue::Work, Act::Get).filled(),
        Operation::new("get-auto-ack", Queue::Fetched, Act::Get).filled(),
    ]
}

fn consumers() -> Vec<Operation> {
    let holding = |name, queue, act| Operation::new(name, queue, act).filled().consumed();
    vec![
        Operation::new("consume", Queue::SingleActive, Act::Consume),
        Operation::new("consume-stream", Queue::Stream, Act::Consume).filled(),
        holding("ack", Queue::Work, Act::Settle(Step::Acked)),
        holding("requeue", Queue::Retries, Act::Settle(Step::Requeued)),
        holding(
            "requeue-in-failover",
            Queue::Retries,
            Act::Settle(Step::Requeued),
        )
        .after(OTHER, Act::Consume)
        .after(LEADER, Act::Cause(Fault::Pause(LEADER)))
        // Either of the two nodes can be the next leader.
        .after(OTHER, Act::Settle(Step::Requeued)),
        holding("ack-in-failover", Queue::Work, Act::Settle(Step::Acked))
            .after(OTHER, Act::Consume)
            .after(LEADER, Act::Cause(Fault::Pause(LEADER)))
            .after(OTHER, Act::Settle(Step::Acked)),
        Operation::new("forward-blocked", Queue::Capacity, Act::Forward)
            .consumed()
            .blocking(),
        holding("reject", Queue::Retries, Act::Settle(Step::Rejected)),
        holding(
            "silent-consumer",
            Queue::Reconnects,
            Act::Cause(Fault::Pause(CLIENT)),
        ),
        holding("annotate", Queue::Work, Act::Annotate),
        holding("retry-now", Queue::Retries, Act::RetryNow)
            .after(CLIENT, Act::Annotate)
            .after(CLIENT, Act::Settle(Step::Requeued)),
        holding("throttle", Queue::Work, Act::Throttle),
        holding("cancel", Queue::Work, Act::Cancel),
        holding("close", Queue::Work, Act::Close),
    ]
}

fn removals() -> Vec<Operation> {
    use Queue::{Purged, PurgedClassic};
    use Request::{Delete, DeleteIfEmpty, DeleteIfUnused, Prune, Purge};
    let send = |name, queue, request| Operation::new(name, queue, Act::Send(request));
    vec![
        send("purge", Purged, Purge)
            .filled()
            .after(OTHER, Act::Consume),
        send("purge-on-leader", Purged, Purge).on(LEADER).filled(),
        send("purge-classic", PurgedClassic, Purge).filled(),
        send("purge-blocking", Queue::Capacity, Purge)
            .on(LEADER)
            .blocking(),
        send("delete", Purged, Delete).filled(),
        send("delete-classic", PurgedClassic, Delete)
            .filled()
            .consumed(),
        send("delete-blocking", Queue::Capacity, Delete)
            .on(LEADER)
            .blocking(),
        send("prune", Purged, Prune),
        send("delete-if-empty", PurgedClassic, DeleteIfEmpty),
        send("delete-if-empty-refused", PurgedClassic, DeleteIfEmpty).filled(),
        Operation {
            meanwhile: Some(Act::Consume),
            ..send("delete-if-unused", PurgedClassic, DeleteIfUnused).filled()
        },
        Operation::new("discard", Queue::Scheduled, Act::Discard)
            .on(LEADER)
            .filled(),
        Operation::new("declare", Purged, Act::Declare).after(LEADER, Act::Send(Delete)),
        Operation::new("declare-again", Purged, Act::Declare),
        Operation {
            afterwards: Some(Act::Unbind),
            ..Operation::new("bind", Queue::Routed, Act::Bind)
        },
        Operation::new("unbind", Queue::Routed, Act::Unbind).after(LEADER, Act::Bind),
    ]
}

fn cluster() -> Vec<Operation> {
    let operation = |name, act| Operation::new(name, Queue::Work, act).filled();
    let event = |name, fault| operation(name, Act::Cause(fault));
    vec![
        operation("idle", Act::Idle).consumed(),
        operation("inspect", Act::Inspect),
        operation("set-limit", Act::SetLimit),
        operation("connect-limited", Act::Connect).after(LEADER, Act::SetLimit),
        operation("rebalance", Act::Rebalance),
        operation("backup", Act::Backup),
        event("alarm", Fault::Alarm(CLIENT, Alarm::Memory)),
        event("store-limit", Fault::Alarm(CLIENT, Alarm::StoreLimit))
            .after(LEADER, Act::Publish(LOG_FILL)),
        Operation::new("repair", Queue::AutoAcked, Act::Consume)
            .on(LEADER)
            .after(LEADER, Act::Publish(LOG_FILL))
            .after(LEADER, Act::Cause(Fault::DamagedSegments(LEADER))),
        event("recover", Fault::Kill(OTHER))
            .after(LEADER, Act::Publish(LOG_FILL))
            .after(OTHER, Act::Cause(Fault::DamagedSegments(OTHER))),
        event("drain", Fault::Drain(CLIENT)),
        Operation {
            queue: Queue::SingleActive,
            ..operation("transfer", Act::Transfer).consumed()
        },
        event("failover", Fault::Kill(LEADER))
            .after(CLIENT, Act::Get)
            .after(OTHER, Act::Get),
        event("move-replica", Fault::MoveReplica(GROUP)),
        event("replace-node", Fault::Replace(OTHER))
            .after(LEADER, Act::Publish(LOG_FILL))
            .after(LEADER, Act::Send(Request::Purge)),
    ]
}

/// The consumer holds deliveries at the switch.
fn conversions() -> Vec<Operation> {
    let convert = |name| Operation::new(name, Queue::Converted, Act::Convert).filled();
    vec![
        convert("convert").consumed(),
        convert("convert-on-follower")
            .after(LEADER, Act::Transfer)
            .consumed()
            .after(CLIENT, Act::Settle(Step::Acked)),
    ]
}
