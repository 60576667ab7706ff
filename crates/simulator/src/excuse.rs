//! The names of the cases in which a check lets pass what its rule forbids.

use std::fmt;

/// A case that a check lets pass. Each names the page that allows it, and `--coverage` fails for one that no run needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Excuse {
    // Repeated deliveries.
    /// A client that a fault has separated from its queue loses its deliveries and its place as the active consumer
    /// (`docs/reference/clustering.md`, "Silent nodes").
    DisturbedHolder,
    /// Such a client's last settlements may not be committed (`crates/broker/replication-design.md`, "Duplicates").
    UncommittedAck,
    /// "Closing a channel waits at most three seconds for its acks to commit" (the same section).
    SlowClose,
    /// "Deliveries that wait in the socket of a paused node still reach their consumer, however late" (the same section).
    DelayedDelivery,
    /// A job is delivered again if its ack has waited for a result in vain (`docs/guarantees.md`, "Other limits").
    DeferredAck,
    /// A delivery that is unacknowledged at the switch of a conversion is returned (`crates/broker/conversion.md`).
    HeldAtSwitch,
    /// "A crash or a failover publishes pending dead letters again" (`docs/reference/quorum-queues.md`).
    DeadLetterInFailover,
    /// Deleting a queue saves its pending dead letters, also those that are on their way
    /// (`crates/broker-core/queue-rules.md`).
    DeadLetterAtDeletion,
    /// Messages on their way to a classic queue whose node fails "are sent again" (`crates/broker-core/queue-rules.md`).
    ResentPublish,
    /// A rollback turns messages into dead letters, and "some may be duplicates" (`docs/reference/recovery.md`).
    RolledBack,

    // Counts, flags and order.
    /// A crash counts only for a delivery "that is logged as unacknowledged" (`crates/broker/replication.md`), and an
    /// earlier fault can prevent that.
    UnloggedDelivery,
    /// It does not count if "the leadership was transferred" (the same sentence).
    CrashAtTransfer,
    /// A redelivery that is "about to be repeated when its node crashes counts" (`docs/reference/quorum-queues.md`).
    UnsentDelivery,
    /// A fault, or another client's close, can add a count of its own (the same section).
    CountBesideRequeue,
    /// A requeue does not count if the broker causes it, or if it is lost with its node (`crates/broker/replication.md`).
    UncountedRequeue,
    /// After a crash, the broker "flags a few messages that it was about to deliver" (`docs/guarantees.md`).
    FlagAfterCrash,
    /// The end of a channel with several deliveries leaves messages beyond the limit in their queue
    /// (`docs/reference/quorum-queues.md`).
    Suspect,
    /// A change of leader ends the waits of loops and of rejects, and forgets the suspects
    /// (`crates/broker/replication-design.md`).
    ForgottenFailures,
    /// A crash of a node counts against all that its clients held, and makes no suspects (`docs/reference/quorum-queues.md`).
    DeathByFaults,

    // Removals and limits.
    /// A client cannot tell two copies of a message apart, and is not told of every timeout, so the simulator does not
    /// know whether it holds one (`docs/using/quorum-queues.md`).
    UnknownHolder,
    /// A purge removes its messages only once it is committed (`crates/broker/replication-design.md`).
    PurgeInProgress,
    /// A group also continues "after 5 s without a commit" (`docs/reference/work-queues.md`).
    StalledGroup,
    /// A message with an automatic ack and a direct reply are lost with their client (`docs/guarantees.md`).
    EndedReceiver,
    /// A consumer ends with its classic queue's node, and when the cluster gives up on its own
    /// (`docs/reference/clustering.md`, "Silent nodes").
    LostConsumer,
    /// A spare dead letter gives way while space is short (`docs/reference/quorum-queues.md`).
    GivingWay,
    /// Pending dead letters that must be kept block their queue's publishers (the same page).
    PendingDeadLetters,

    // Publishes without confirms.
    /// Such a message is lost if "the publisher's node crashes before it is stored" (`docs/guarantees.md`).
    CrashOfPublisher,
    /// One that is given up is only in a file of that node at first (`docs/reference/flow-control.md`).
    LostFile,
    /// It is dropped "if the file cannot be written" (the same section).
    UnwritableFile,
    /// It is lost if it "matches no queue" (`docs/guarantees.md`), as while its queue is being declared again.
    MissingQueue,
    /// It is given up at once by a home that fails, and so has no node to wait for (`crates/broker/flow-control.md`).
    FailedHome,
    /// A node that is cut off, or has blocked them until the hold timeout, closes its publishers
    /// (`docs/reference/clustering.md`, "Silent nodes").
    ClosedInFault,
    /// An ack does not wait for a result that is in flight (`crates/broker/flow-control.md`), which a fault delays.
    ResultInFault,
    /// So does the seal of a conversion (`crates/broker/conversion.md`).
    ResultInSeal,
    /// Writes wait while a journal is full (`crates/storage/README.md`).
    FullJournal,

    // Pipelines.
    /// When a link, a worker or a broker fails, "messages may be duplicated" (`docs/using/shovels.md`).
    InterruptedHop,
    /// So they may at a consumer timeout, and when one of two targets refuses them (`docs/reference/shovels.md`).
    RetriedHop,
    /// Such a copy, or an original whose copy has arrived, is counted like any other removal (`docs/guarantees.md`).
    DroppedCopy,
    /// "If only some targets accept it", the others can miss a message that leaves its source (`docs/guarantees.md`).
    MissedSibling,
    /// Waiting counts if a node "crashes or becomes unreachable" (`docs/reference/shovels.md`).
    CountInFault,
    /// "A pause, an edit, a move and a restart of the node can each cost one more delivery" (`docs/reference/shovels.md`).
    InterruptedLink,

    // Nodes that lose data.
    /// After a restore, a node's "classic queues are as they were in the copy" (`docs/reference/recovery.md`).
    ReplacedHome,
    /// A queue without another replica "loses the messages that cannot be read" (`docs/guarantees.md`).
    DamagedMessage,
    /// After damage to the journal, "acknowledged messages may be delivered again" (`docs/reference/recovery.md`).
    DamagedAck,
    /// Removing a node deletes its classic queues (`docs/guarantees.md`).
    ForgottenHome,

    // Availability.
    /// An alarm only delays publishers, but another fault at that time may harm them (`docs/guarantees.md`, "Failures").
    FaultBesideAlarm,
    /// Only clients on healthy nodes are served, and only with a healthy majority and no alarm (`docs/guarantees.md`).
    StallInFault,
    /// "A node whose disk fails a write stops" (`docs/guarantees.md`).
    FailedWrite,
    /// A start needs free space, and a stop does not wait for it (`crates/broker/disk-rules.md`).
    NoSpace,
    /// A node whose history has diverged "restarts itself" (`docs/reference/recovery.md`).
    Divergence,
    /// The number of groups "cannot be lowered" (`docs/reference/clustering.md`).
    TooFewGroups,
}

impl fmt::Display for Excuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = clap::ValueEnum::to_possible_value(self);
        f.write_str(value.as_ref().map_or("", |value| value.get_name()))
    }
}
