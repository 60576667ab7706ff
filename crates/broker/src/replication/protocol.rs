//! What two nodes say to each other about the queues of one and the clients of the other.
//!
//! One enum, one version octet. Numbers of holders and consumers are unique in the cluster: they carry
//! their node's.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::gossip::queue_stats::Figures;
use super::gossip::tenant_usage::OpenByTenant;
use super::protocol_key::WireKey;
use super::protocol_validate;
use crate::engine::backup_source::{Reply, Step};
use crate::queue::admission::LeaderState;
use crate::queue::remote_wait_list::{Grant, Report};

const VERSION: u8 = 1;

/// A consumer on its way to its queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WireConsumer {
    pub(super) id: u64,
    pub(super) prefetch: u16,
    pub(super) priority: i64,
    pub(super) exclusive: bool,
    pub(super) no_ack: bool,
    pub(super) timeout_ms: Option<u64>,
    pub(super) cancel_notify: bool,
    pub(super) paused: u8,
}

/// How deliveries end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WireSettlement {
    Ack,
    Requeue(WireCause),
    Discard { nack: bool },
}

/// Why deliveries go back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WireCause {
    Nack,
    Reject,
    Recover,
    ChannelClosed,
    ConnectionLost,
    Timeout,
}

/// A delivery as it leaves its queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct WireMessage {
    pub(super) exchange: String,
    pub(super) routing_key: WireKey,
    pub(super) properties: Bytes,
    pub(super) body: Bytes,
}

/// Why a queue does not take a consumer or give a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WireFault {
    ExclusiveUse,
    SingleActiveConsumerGet,
    TooManyConsumers,
    ConsumerExists,
    /// The node does not lead the queue, or does not know it.
    NotHere,
}

/// What a call answers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Answer {
    Attached,
    Counts {
        ready: u64,
        consumers: u64,
    },
    Purged {
        messages: u64,
    },
    Empty,
    Got {
        entry: u64,
        redelivered: bool,
        ready_left: u64,
        message: WireMessage,
    },
    Fault(WireFault),
    /// Where the node's own copy of the queue stands.
    Copy {
        term: u64,
        last_index: u64,
        applied_index: u64,
        saved_index: u64,
        messages: u64,
        votes: bool,
    },
    /// What the node's informant says.
    Told(Bytes),
    /// The result of a backup step, or why it failed.
    Backup(Result<Reply, String>),
    // From here on: `Skill::ExtendedStats`.
    /// As `Copy`, with the commit index.
    ExtendedCopy {
        term: u64,
        last_index: u64,
        commit_index: u64,
        applied_index: u64,
        saved_index: u64,
        messages: u64,
        votes: bool,
    },
}

/// A consumer with its channel, and the deliveries that it has in hand already.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Attach {
    pub(super) holder: u64,
    pub(super) channel: u16,
    pub(super) consumer: WireConsumer,
    pub(super) held: Vec<u64>,
}

/// What is asked of the node that decides in a queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Adds a consumer, which goes by its number.
    Attach(Attach),
    Counts,
    Purge,
    Get {
        holder: u64,
        no_ack: bool,
    },
    /// Asked of any member.
    Copy,
    /// Asked of the node's informant, about no queue.
    Tell(Bytes),
    // From here on known to programs that run errands.
    /// Adds a consumer with the tag that its client knows.
    AttachAs(Attach, String),
    /// As `Counts`, and the queue is declared again: it is in use.
    Declared,
    /// As `Counts`, and it is about to be deleted if these conditions hold.
    EndIf {
        unused: bool,
        empty: bool,
    },
    // From here on: `Skill::Backups`.
    /// One step of the backup with this id; about no queue.
    Backup {
        id: u64,
        step: Step,
    },
}

/// A message between nodes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Wire {
    Call {
        number: u64,
        queue: u64,
        call: Call,
    },
    Answered {
        number: u64,
        answer: Answer,
    },
    Cancel {
        queue: u64,
        consumer: u64,
    },
    Settle {
        queue: u64,
        holder: u64,
        entries: Vec<u64>,
        how: WireSettlement,
    },
    Detach {
        queue: u64,
        holder: u64,
        cause: WireCause,
    },
    Pause {
        queue: u64,
        consumer: u64,
        why: u8,
    },
    Resume {
        queue: u64,
        consumer: u64,
        why: u8,
    },
    /// To the consumer's node.
    Deliver {
        consumer: u64,
        entry: u64,
        redelivered: bool,
        message: WireMessage,
    },
    /// To the consumer's node: the queue has ended it.
    Cancelled {
        consumer: u64,
    },
    /// To the channel's node: a delivery was not acknowledged in time.
    TimedOut {
        holder: u64,
        timeout_ms: u64,
    },
    /// To the node of clients: what it has attached here is void.
    Renew,
    /// A batch for queues that live on the node.
    Publish {
        number: u64,
        batch: Bytes,
    },
    /// What became of it: the places of the messages that were refused.
    Published {
        number: u64,
        refused: Vec<u32>,
    },
    /// Leaders should be spread evenly, now.
    Rebalance,
    /// What tenants with limits have open on the node that says so.
    Open(OpenByTenant),
    /// As `Renew`, for the queues of one group.
    RenewGroup {
        stream: u32,
    },
    // From here on known to programs that answer roll calls.
    /// The new leader of the group wants to know what clients of the node have in hand.
    RollCall {
        group: u32,
    },
    /// All that is to be said to the group's leader is said.
    Present {
        group: u32,
    },
    /// Clients settled this under an earlier leader.
    SettledBefore {
        queue: u64,
        entries: Vec<u64>,
        how: WireSettlement,
    },
    /// A channel has this in hand, and no consumer that would bring it along.
    InHand {
        queue: u64,
        holder: u64,
        channel: u16,
        entries: Vec<u64>,
    },
    /// Wants to know when all that the node has settled in the group is in the log.
    Mark {
        group: u32,
        mark: u64,
    },
    /// It is.
    Marked {
        group: u32,
        mark: u64,
    },
    /// How full a queue is that the node publishes to.
    Size {
        queue: u64,
        messages: u64,
        bytes: u64,
    },
    /// What queues hold and did that the node decides in.
    Figures(Vec<(u64, Figures)>),
    // From here on known to programs that tell of changes.
    /// The node that says so has applied a change of the metadata that the other one asked for.
    Applied {
        index: u64,
    },
    /// A direct reply for a client of the node.
    Reply {
        message: WireMessage,
    },
    /// Whether the node that says so is short of memory, and of disk space: publishers wait on all nodes.
    Alarms {
        memory: bool,
        disk: bool,
    },
    // From here on known to programs that relay links.
    /// To the leader of the metadata: how long is their log?
    HowFar {
        asked_ms: u64,
    },
    /// So long, at the earliest when that was asked.
    SoFar {
        asked_ms: u64,
        last_index: u64,
    },
    // From here on known to programs whose leaders give leave.
    /// Whether the node that says so wants to lead nothing.
    Maintenance {
        is_drained: bool,
    },
    // From here on known to programs that excuse.
    /// These nodes hold no lease on the metadata, and get none before they have applied this change.
    Excused {
        index: u64,
        nodes: Vec<u64>,
    },
    // From here on known to programs that run errands.
    /// To the channel's node: these deliveries were late, and are back in their queue.
    Withdrawn {
        queue: u64,
        holder: u64,
        entries: Vec<u64>,
    },
    /// The timeout of a delivery begins anew.
    Extend {
        queue: u64,
        holder: u64,
        entry: u64,
    },
    /// The application's reason for what it is about to do with a delivery.
    Reason {
        queue: u64,
        holder: u64,
        entry: u64,
        reason: String,
    },
    /// The deletion was refused.
    Stay {
        queue: u64,
    },
    // From here on: `Skill::SharedCapacity`.
    /// To the leader: these channels are blocked by the queue.
    Blocked {
        queue: u64,
        reports: Vec<Report>,
    },
    /// From the leader: these messages may enter the queue.
    Granted {
        queue: u64,
        grants: Vec<Grant>,
        leader: LeaderState,
    },
    // From here on: `Skill::ExtendedStats`.
    /// As `Figures`, each with the numbers of its `ResidentCounts`.
    ExtendedFigures(Vec<(u64, Figures, [u64; 4])>),
    // From here on: `Skill::Routing`.
    /// As `Reply`, for a message whose routing key need not be the address.
    ReplyTo {
        name: String,
        message: WireMessage,
    },
}

pub(super) fn write(message: &Wire) -> Option<Vec<u8>> {
    match postcard::to_extend(message, vec![VERSION]) {
        Ok(bytes) => Some(bytes),
        Err(error) => {
            tracing::error!(%error, "failed to encode a cluster message for another node");
            None
        }
    }
}

pub(super) fn read(bytes: &[u8]) -> Option<Wire> {
    let (&version, rest) = bytes.split_first()?;
    if version != VERSION {
        return None;
    }
    postcard::from_bytes(rest)
        .ok()
        .filter(protocol_validate::is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_comes_back_as_it_went_and_others_are_none() {
        let settle = Wire::Settle {
            queue: 7,
            holder: 1 << 50,
            entries: vec![1, 2, 3],
            how: WireSettlement::Requeue(WireCause::Nack),
        };
        let bytes = write(&settle).unwrap();
        assert!(matches!(
            read(&bytes),
            Some(Wire::Settle { queue: 7, entries, .. }) if entries == [1, 2, 3]
        ));
        assert!(read(&[]).is_none());
        assert!(read(&[9, 0, 0]).is_none());
    }
}
