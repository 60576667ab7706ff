//! The messages that brokers exchange outside Raft, mostly between the node of a client and the
//! leader of its queue.
//!
//! A message is one version byte followed by a [`Wire`] in postcard encoding. That encoding is
//! positional: variants and fields can be renamed but not reordered. New variants go at the end,
//! need a line in `protocol/samples.txt`, and are sent only on links whose protocol version has
//! them. A variant that no peer sends any more keeps its position as [`Retired`].
//!
//! Channel and consumer ids are unique in the cluster, because they include the id of their node.

mod convert;
pub(super) mod delivery;
pub(super) mod key;
pub(crate) mod salvage;
#[cfg(any(test, fuzzing))]
pub(super) mod samples;
#[cfg(test)]
mod tests;
mod validate;

use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{ChannelId, ReturnCause};
use bytes::Bytes;
use cluster::NodeId;
use serde::{Deserialize, Serialize};

use self::key::WireKey;
use self::salvage::{SalvageCall, SalvageReply};
use super::connection_limits::{ConnectionCounts, CountRequest};
use super::gossip::clocks::ClockReadings;
use super::gossip::latency::LatencyReport;
use super::gossip::queue_balance::WireBalance;
use super::gossip::queue_stats::WireQueueStats;
use super::gossip::shared_settings::SettingValues;
use super::gossip::stream_activity::StreamReport;
use super::gossip::tenant_usage::UsageByTenant;
use super::membership::group_count::GroupReport;
use super::membership::node_list::NodeList;
use super::queue_calls::stream::{StreamCall, StreamResponse};
use super::replica_call::{ReplicaCall, ReplicaResponse};
use crate::engine::backup_source::{BackupReply, BackupStep};
use crate::queue::admission::LeaderState;
use crate::queue::admission::remote_wait_list::{CapacityGrant, ParkedReport};
use crate::resources::disk_limits::DiskHolds;
use crate::stats::history::HistoryUpdate;
use crate::stats::totals::RunCounts;

pub(super) const VERSION: u8 = 1;

/// The most queues in a `Call::CurrentCounts`.
pub(super) const QUEUES_PER_CALL_MAX: usize = 1_024;

/// The most messages in a `Call::DeduplicationKeys`.
pub(super) const KEYS_PER_CALL_MAX: usize = 4_096;

/// The content of a variant that only keeps its position. It can be neither created nor decoded.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Retired {}

/// The settings of a consumer, as they are sent to its queue's leader.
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

/// How deliveries are settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WireSettlement {
    Ack,
    Requeue(WireCause),
    Discard {
        nack: bool,
    },
    /// The receipt of deliveries without acks.
    AutoAck,
}

/// Why deliveries are requeued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WireCause {
    Nack,
    Reject,
    Recover,
    ChannelClosed,
    ConnectionLost,
    Timeout,
    Broker,
    Excused(ReturnCause),
}

/// A message in the form in which it is delivered.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct WireMessage {
    pub(super) exchange: String,
    pub(super) routing_key: WireKey,
    pub(super) properties: Bytes,
    pub(super) body: Bytes,
}

/// Why a queue refuses a consumer or a `basic.get`, or a node cannot serve a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WireError {
    ExclusiveUse,
    SingleActiveConsumerGet,
    TooManyConsumers,
    ConsumerExists,
    /// The node does not lead the queue, does not know it, or cannot serve the call yet.
    Unavailable,
    ConsumerLimit(u32),
    ConsumersUnknown,
    /// A `LoggedPurge` may have run in part, and must be repeated to the next leader.
    Interrupted,
    /// The leader cannot tell whether an earlier attempt of a `LoggedPurge` has run, or whether a
    /// `RetrySlice` is stored.
    OutcomeUnknown,
}

/// The response to a [`Call`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum CallResponse {
    Attached,
    Counts {
        ready: u64,
        consumers: u64,
    },
    Purged {
        messages: u64,
    },
    Empty,
    Fetched {
        entry: u64,
        redelivered: bool,
        ready_left: u64,
        message: WireMessage,
    },
    Error(WireError),
    RetiredReplicaStatus(Retired),
    /// The response of the node's query handler.
    Query(Bytes),
    /// The result of a backup step, or why it failed.
    Backup(Result<BackupReply, String>),
    /// The status of the responding node's replica of the queue.
    ExtendedReplicaStatus {
        term: u64,
        last_index: u64,
        commit_index: u64,
        applied_index: u64,
        checkpoint_index: u64,
        messages: u64,
        is_voter: bool,
    },
    /// The committed members of a group, or `None` if the responding node cannot be sure of them.
    CommittedMembers(Option<Vec<NodeId>>),

    /// The response to a call about a stream.
    Stream(StreamResponse),
    /// The ids and blobs of the requested messages that the node can read.
    Copies(Vec<(u64, Bytes)>),
    /// `None` if the node cannot answer now.
    Salvage(Option<SalvageReply>),
    Replica(ReplicaResponse),
    Connections(ConnectionCounts),
    /// The hashes of the keys of those messages that have one.
    DeduplicationKeys(Vec<[u64; 2]>),
    /// The counts of each queue in the call, or `None` if the node cannot be sure of them.
    CurrentCounts(Vec<Option<[u64; 9]>>),
    /// The fields of a `RetriedSlice`.
    Retried {
        messages: u32,
        candidates: u64,
    },
}

/// A consumer to attach, with its channel and the deliveries that it has not acknowledged yet.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AttachRequest {
    pub(super) channel_id: ChannelId,
    pub(super) channel_number: u16,
    pub(super) consumer: WireConsumer,
    pub(super) unacked: Vec<u64>,
}

/// Bytes of deliveries for one consumer.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Credit {
    pub(super) queue: QueueId,
    pub(super) consumer: u64,
    pub(super) bytes: u32,
}

/// A request that expects a [`CallResponse`]. Most go to the leader of a queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Call {
    RetiredAttach(Retired),
    Counts,
    Purge,
    Get {
        channel_id: ChannelId,
        no_ack: bool,
    },
    /// Requests the status of a replica. It can be sent to any member.
    ReplicaStatus,
    /// A query for the node's query handler. It concerns no queue.
    Query(Bytes),
    /// Adds a consumer with the tag that its client knows.
    AttachWithTag(AttachRequest, String),
    /// Like `Counts`, and marks the queue as used because a client has declared it again.
    Redeclare,
    /// Like `Counts`, and prepares the queue for deletion if these conditions hold.
    PrepareDelete {
        unused: bool,
        empty: bool,
    },
    /// Runs one step of the backup with this id. It concerns no queue.
    Backup {
        id: u64,
        step: BackupStep,
    },
    /// Like `AttachWithTag`, for a consumer that no leader has accepted yet.
    AttachNew(AttachRequest, String),
    /// Asks the leader of a group for its committed members. It concerns no queue.
    CommittedMembers {
        group: GroupId,
    },

    /// A call about a stream.
    Stream(StreamCall),
    /// Requests any node's copies of the messages with these ids.
    ReadCopies(Vec<u64>),
    /// From a member that starts with damaged files.
    Salvage(SalvageCall),
    /// A call about the messages of a group.
    Replica(GroupId, ReplicaCall),
    /// Counts the connections that share a limit with a new one. It concerns no queue.
    CountConnections(CountRequest),
    /// Purges a replicated queue once for each `request`. `unanswered_ms` is the time since the first
    /// attempt that got no answer.
    LoggedPurge {
        request: u64,
        unanswered_ms: Option<u64>,
    },
    /// Asks whether a client of the receiver has this direct reply address. The response counts it as a
    /// consumer.
    HasRequester(String),
    /// Asks for the deduplication keys of up to [`KEYS_PER_CALL_MAX`] messages.
    DeduplicationKeys(Vec<u64>),
    /// Asks for the counts of up to [`QUEUES_PER_CALL_MAX`] queues that the receiver leads.
    CurrentCounts(Vec<QueueId>),
    /// Makes a slice of the messages deliverable that wait for a retry.
    RetrySlice,
}

/// A message between nodes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Wire {
    /// A call without a deadline, for `salvage`, which has no session.
    Call {
        number: u64,
        queue: QueueId,
        call: Call,
    },
    Response {
        number: u64,
        response: CallResponse,
    },
    Cancel {
        queue: QueueId,
        consumer: u64,
    },
    Settle {
        queue: QueueId,
        channel_id: ChannelId,
        entries: Vec<u64>,
        how: WireSettlement,
    },
    Detach {
        queue: QueueId,
        channel_id: ChannelId,
        cause: WireCause,
    },
    Pause {
        queue: QueueId,
        consumer: u64,
        why: u8,
    },
    Resume {
        queue: QueueId,
        consumer: u64,
        why: u8,
    },
    /// To the consumer's node: a delivery.
    Deliver {
        consumer: u64,
        entry: u64,
        redelivered: bool,
        message: WireMessage,
    },
    /// To the consumer's node: the queue has cancelled the consumer.
    Cancelled {
        consumer: u64,
    },
    /// To the channel's node: a delivery was not acknowledged in time, so the channel must be
    /// closed.
    TimedOut {
        channel_id: ChannelId,
        timeout_ms: u64,
    },
    /// The sender's link has come up, so what it has sent outside a session may be lost.
    Reattach,
    RetiredPublish(Retired),
    /// The result of a `TimedPublish`, with the positions of the rejected messages. `format::outcome` marks
    /// those that are lost.
    PublishResult {
        number: u64,
        rejected: Vec<u32>,
    },
    /// Asks the receiver to rebalance the groups that it leads now.
    Rebalance,
    /// The sender's usage for each tenant that has limits.
    TenantUsage(UsageByTenant),
    /// The sender has dropped the receiver's consumers of one group's queues.
    ReattachGroup {
        stream: u32,
    },
    /// From a group's new leader: asks for the receiver's unacknowledged deliveries and uncommitted
    /// settlements.
    ResyncRequest {
        group: GroupId,
    },
    /// To the group's leader: the sender's resync response is complete.
    ResyncDone {
        group: GroupId,
    },
    /// Settlements that clients made under an earlier leader.
    ReplaySettlements {
        queue: QueueId,
        entries: Vec<u64>,
        how: WireSettlement,
    },
    /// Unacknowledged deliveries of a channel that belong to no attached consumer.
    Unacked {
        queue: QueueId,
        channel_id: ChannelId,
        channel_number: u16,
        entries: Vec<u64>,
    },
    /// To the group's leader: asks to be notified when all settlements that the sender has sent to
    /// the group are committed.
    BarrierRequest {
        group: GroupId,
        barrier: u64,
    },
    /// The response to a `BarrierRequest`: those settlements are committed.
    BarrierCommitted {
        group: GroupId,
        barrier: u64,
    },
    /// The depth of a queue that the receiver may publish to.
    QueueDepth {
        queue: QueueId,
        messages: u64,
        bytes: u64,
    },
    RetiredQueueStats(Retired),
    /// The sender has applied a metadata change that the receiver proposed.
    MetadataApplied {
        index: u64,
    },
    RetiredDirectReply(Retired),
    /// The sender's memory and disk alarms. They block publishers on all nodes.
    Alarms {
        memory: bool,
        disk: bool,
    },
    /// To the metadata leader: requests a lease. `requested_ms` is the time on the sender's clock.
    LeaseRequest {
        requested_ms: u64,
    },
    /// Grants a lease. `last_index` is the end of the leader's log at some time after the request.
    LeaseGrant {
        requested_ms: u64,
        last_index: u64,
    },
    /// Whether the sender is in maintenance mode and must not lead.
    Maintenance {
        is_drained: bool,
    },
    /// From the metadata leader: these nodes hold no lease, and cannot get one before they have
    /// applied the change at `index`.
    WithoutLease {
        index: u64,
        nodes: Vec<NodeId>,
    },
    /// To the channel's node: these deliveries timed out and have been requeued.
    Withdrawn {
        queue: QueueId,
        channel_id: ChannelId,
        entries: Vec<u64>,
    },
    /// Restarts the acknowledgement timeout of a delivery.
    ExtendTimeout {
        queue: QueueId,
        channel_id: ChannelId,
        entry: u64,
    },
    /// The application's reason for how it is about to settle a delivery.
    SetReason {
        queue: QueueId,
        channel_id: ChannelId,
        entry: u64,
        reason: String,
    },
    /// Cancels a `PrepareDelete`, because the deletion was refused.
    CancelDelete {
        queue: QueueId,
    },
    /// To the leader: these channels are blocked by the queue.
    Blocked {
        queue: QueueId,
        reports: Vec<ParkedReport>,
    },
    /// From the leader: these messages may enter the queue.
    Granted {
        queue: QueueId,
        grants: Vec<CapacityGrant>,
        leader: LeaderState,
    },
    /// The statistics of queues that the sender leads, each with the fields of its `ResidentCounts`.
    ExtendedQueueStats(Vec<(QueueId, WireQueueStats, [u64; 4])>),
    RetiredDirectReplyTo(Retired),
    /// To the leader: changes the prefetch of a consumer.
    SetPrefetch {
        queue: QueueId,
        consumer: u64,
        prefetch: u16,
    },
    /// To the leader: how its incidents should name a channel that has just attached a consumer or
    /// got a delivery.
    ChannelClient {
        channel_id: ChannelId,
        channel_number: u16,
        client_name: String,
    },
    /// Follows `ExtendedQueueStats`. Each row has a queue, its milliseconds with every consumer at
    /// its prefetch, and whether that time is still growing.
    TimeAtPrefetch(Vec<(QueueId, u64, bool)>),
    /// The publishers that the sender's disk limits hold. Replaces its previous report.
    DiskHolds(DiskHolds),
    /// From the queue's leader: this is now its single active consumer, or none if it is 0.
    ActiveConsumer {
        queue: QueueId,
        consumer: u64,
    },
    /// To the queue's leader: this consumer, which has just been attached again, was the single
    /// active one.
    WasActive {
        queue: QueueId,
        consumer: u64,
    },

    /// The sender's consumers and traffic for each of these streams.
    StreamReports(Vec<StreamReport>),
    /// What the sender has counted for each of these queues.
    QueueBalances(Vec<WireBalance>),
    /// To the leader: the sender is blocking the client of this channel.
    ChannelBlocked {
        queue: QueueId,
        channel_id: ChannelId,
    },
    /// The replica groups that the sender runs. Replaces its previous report.
    Groups(GroupReport),
    /// The sender's shared settings. Replaces its previous ones.
    SharedSettings(SettingValues),
    /// Like `ReplaySettlements`, for requeues. Each entry has its acquired count at the delivery.
    ReplayRequeues {
        queue: QueueId,
        entries: Vec<u64>,
        acquired_counts: Vec<u32>,
        cause: WireCause,
    },
    /// Requests a `LatencyReport`. `sent_ms` is the time on the sender's clock.
    LatencyProbe {
        sent_ms: u64,
    },
    /// The sender's latencies, with the time of the probe that it answers.
    LatencyReport {
        sent_ms: u64,
        report: LatencyReport,
    },
    /// Whether the sender runs shovels and federation links.
    RunsLinks(bool),
    RetiredClockReport(Retired),
    /// Like `Call`. It is not served once the sender's `Links::clock_ms` has passed `deadline_ms`.
    TimedCall {
        deadline_ms: u64,
        number: u64,
        queue: QueueId,
        call: Call,
    },
    /// A batch of publishes for classic queues on the receiver, with the sender's broker time. A message
    /// without targets carries a direct reply (`ForwardedReply::envelope`).
    TimedPublish {
        now_ms: u64,
        number: u64,
        batch: Bytes,
    },
    /// Like `ReattachGroup`, for one queue.
    ReattachQueue {
        queue: QueueId,
    },
    /// To a new leader: how long ago these deliveries were made.
    DeliveryAges {
        queue: QueueId,
        channel_id: ChannelId,
        ages_ms: Vec<(u64, u64)>,
    },
    /// The total bytes that the sender has delivered to the receiver's clients.
    DeliveredBytes(u64),
    /// The answer to `DeliveredBytes`: the total up to which deliveries need no further credit.
    DeliveryLimit(u64),
    /// To the consumer's node: its next delivery needs this much credit.
    CreditRequest(Credit),
    /// To the leader: the memory is reserved until `CreditUsed`.
    CreditGrant(Credit),
    /// Follows the deliveries that a `CreditGrant` has allowed, if there were any.
    CreditUsed {
        consumer: u64,
    },
    /// The bytes per second that publishers must keep to while the sender pages out.
    PagingRate(Option<u64>),
    /// Counts and histories that the sender or another node has recorded.
    Evidence {
        counts: Vec<(QueueId, RunCounts)>,
        histories: Vec<HistoryUpdate>,
    },
    /// The nodes in the sender's metadata.
    NodeList(NodeList),
    /// The sender's clocks when it answered the `LatencyProbe` with this `sent_ms`.
    Clocks {
        sent_ms: u64,
        readings: ClockReadings,
    },
    /// To the leader: if the channel requeues this delivery, it waits until `delay_ms` from now.
    SetRetryDelay {
        queue: QueueId,
        channel_id: ChannelId,
        entry: u64,
        delay_ms: u64,
    },
}

pub(super) fn encode(message: &Wire) -> Option<Vec<u8>> {
    // Most messages are small, and need no second allocation then.
    let mut bytes = Vec::with_capacity(64);
    bytes.push(VERSION);
    match postcard::to_extend(message, &mut bytes) {
        Ok(()) => Some(bytes),
        Err(error) => {
            tracing::error!(%error, "failed to encode a cluster message for another node");
            None
        }
    }
}

pub(super) fn decode(bytes: &[u8]) -> Option<Wire> {
    let (&version, rest) = bytes.split_first()?;
    if version != VERSION {
        return None;
    }
    postcard::from_bytes(rest).ok().filter(validate::is_valid)
}
