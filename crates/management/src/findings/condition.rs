//! The figures that describe each kind of problem.

mod kinds;

use std::sync::Arc;

use auth::BackendFailure;
use bridge::{LinkState, LinkStatus};
use broker::admin::{
    DeadLetterFailure, GroupView, InFlightAccount, ObjectMemoryView, ReplicaDifference,
    SettingDifference, Slowness, Usage,
};
use broker_core::dead_letter::DeadLetterBlock;
use broker_core::flow::{CapacityLimits, DiskLimit};
use broker_core::metadata::{ExchangeRecord, QueueRecord};
use broker_core::queue::{FailureReport, RemovalCounts};
use broker_core::{ConsumerTag, QueueName, VhostName};

pub(crate) use self::kinds::Kind;
use self::kinds::Severity;
use super::zone_risks::ZoneRisks;
use crate::options::reload::SupersededFiles;

/// What is wrong, and with which object.
pub(crate) enum Condition {
    /// With the node of this name.
    Node(String, NodeCondition),
    /// These replica groups have no majority or no leader. They are one problem, because they
    /// usually lack the same nodes.
    Group {
        /// Ordered by number, and never empty.
        views: Vec<GroupView>,
        /// Their queues, ordered by vhost and name.
        queues: Vec<Arc<QueueRecord>>,
    },
    /// A vhost has reached its `max-disk` on this node.
    VhostDiskLimit(VhostName, Usage),
    /// A vhost is close to its object memory limit on this node, or has reached it.
    ObjectMemory(Box<ObjectMemoryView>),
    /// A shovel or federation link of this node moves no messages.
    Link(Box<LinkStatus>),
    Zones(Box<ZoneRisks>),
    Queue(Arc<QueueRecord>, QueueCondition),
    Drops(Box<Drops>),
    /// An exchange has dropped this many unroutable messages of this node's clients.
    Unroutable(Arc<ExchangeRecord>, u64),
}

/// The messages of one queue or delayed exchange that this node has dropped although nobody asked
/// for it. The finding outlasts the queue.
pub(crate) struct Drops {
    pub(crate) vhost: VhostName,
    pub(crate) name: QueueName,
    pub(crate) is_delayed_exchange: bool,
    /// The queue that has the name now.
    pub(crate) queue: Option<Arc<QueueRecord>>,
    /// Whether that queue names a dead-letter exchange that exists.
    pub(crate) has_dead_letter_exchange: bool,
    pub(crate) messages: RemovalCounts,
    pub(crate) last_ms: u64,
    /// Whether the last drop is so recent that more are likely.
    pub(crate) is_ongoing: bool,
}

/// The space on a node's disk, and the broker's share of it.
pub(crate) struct DiskFigures {
    pub(crate) free_bytes: u64,
    /// The alarm is raised while less than this is free.
    pub(crate) needed_bytes: u64,
    /// The part of them that is needed to write messages from the journal to each of their queues.
    pub(crate) copy_bytes: u64,
    pub(crate) lacks_inodes: bool,
    pub(crate) file_bytes: u64,
    pub(crate) message_bytes: u64,
    /// The time until the alarm, if it is expected soon.
    pub(crate) full_in_s: Option<u64>,
}

/// What a memory alarm was raised for.
pub(crate) enum MemoryShortage {
    /// Has the bytes in use and the limit, if they are known.
    Watermark(Option<(u64, u64)>),
    /// The container is close to its limit.
    Container,
}

pub(crate) enum NodeCondition {
    Unreachable,
    ReplicaDiffers(Vec<ReplicaDifference>),
    /// Has the number of nodes in the cluster, and `cluster.target_size`.
    ClusterTooSmall(usize, usize),
    ResizeBlocked(broker::admin::ResizeObstacle),
    MemoryAlarm(MemoryShortage),
    DiskAlarm(DiskFigures),
    DiskFilling(DiskFigures),
    /// Has the first file that is not repaired yet, and their number.
    FilesDamaged(String, usize),
    /// Has the replica group, and the bytes of its snapshot that did fit.
    SnapshotDeclined(u32, u64),
    StoreLimit(Usage),
    TempLimit(Usage),
    AuthBackendFailing(Vec<BackendFailure>),
    CertificateExpiring {
        expires_at_ms: u64,
        has_expired: bool,
    },
    FilesSuperseded(SupersededFiles),
    /// Has the id of the change, and its losses.
    FilesAwaitConsent(String, String),
    /// Has the differences.
    FilesDrift(String),
    ReloadFailed {
        first_error: String,
        errors: usize,
    },
    SettingsDiffer(Vec<SettingDifference>),
    /// Has the keys that have changed.
    RestartNeeded(Vec<String>),
    /// Has their keys.
    UnknownChartValues(Vec<String>),
    /// Has the bytes that the disk takes per second.
    DiskSaturated(u64),
    Slow(Slowness),
    /// Has the milliseconds that the clock is ahead, which are negative if it is behind.
    ClockDiffers(i64),
    Drained,
    /// Has the accounts of the in-flight budget, of which some wait.
    InFlightMemory(Vec<InFlightAccount>),
}

pub(crate) enum QueueCondition {
    /// Channels of this node have waited too long, or have no space left to wait in.
    PublishersRefused {
        messages: u64,
        cause: BlockCause,
        consumers: u64,
    },
    PublishersBlocked {
        /// The blocked channels of this node; 0 if the queue would block the next publisher.
        channels: u64,
        cause: BlockCause,
        messages: u64,
        message_bytes: u64,
        consumers: u64,
    },
    ConsumerStuck {
        /// The one with the oldest delivery. Those that may be holding delayed jobs come last.
        first: Box<StuckConsumer>,
        stuck: u64,
        /// Whether the queue as a whole has stopped making progress.
        stalls_queue: bool,
    },
    /// A client keeps a delivery of `basic.get` or of a cancelled consumer.
    UnackedWithoutConsumer {
        client: String,
        unacked_ms: u64,
    },
    DeadLettersHeld {
        why: DeadLetterFailure,
        messages: u64,
    },
    /// Nothing succeeds, so the failed messages stay.
    DeliveriesFailing {
        report: Box<FailureReport>,
        now_ms: u64,
    },
    MaxWaitExceeded {
        age_ms: u64,
        limit_ms: u64,
    },
    PoisonLoop {
        /// `None` for `basic.get`.
        consumer: Option<ConsumerTag>,
        client: String,
        entry: u64,
        returns: u32,
    },
    /// Messages went to the queue's dead-letter exchange.
    DeliveryLimitExceeded {
        messages: u64,
        /// The queues that have them, in words.
        targets: Option<String>,
    },
    TooFewReplicas {
        replicas: usize,
        wanted: usize,
    },
    /// A default dead-letter queue has messages.
    DeadLettersWaiting {
        messages: u64,
    },
    DeclarationRefused(Box<RefusedDeclaration>),
    OverrideOverdue {
        policy: String,
    },
    Growing {
        ready: u64,
        added: u64,
    },
    DiskPinned {
        dead_bytes: u64,
        /// What the oldest message is waiting for.
        waits_for: String,
    },
}

/// Why a queue blocks its publishers.
#[derive(Clone)]
pub(crate) enum BlockCause {
    Capacity(CapacityLimits),
    Memory,
    DeadLetters(DeadLetterBlock),
    Disk(DiskLimit),
    /// The cause as it appears in the log.
    Other(String),
}

/// The declarations of the client that was refused last.
pub(crate) struct RefusedDeclaration {
    pub(crate) user: String,
    pub(crate) client: String,
    pub(crate) count: u64,
    /// The first argument or flag that differs, with both values.
    pub(crate) difference: String,
    /// The command after which the queue would accept them, if there is one.
    pub(crate) command: Option<String>,
}

pub(crate) struct StuckConsumer {
    pub(crate) tag: ConsumerTag,
    pub(crate) client: String,
    pub(crate) unacked: u32,
    pub(crate) oldest_unacked_ms: u64,
    /// `None` if it has never acknowledged.
    pub(crate) ack_latency_ms: Option<u64>,
    /// Whether it may be keeping its deliveries on purpose.
    pub(crate) may_hold_jobs: bool,
}

impl Condition {
    /// Returns the queue that has the problem, if there is one.
    pub(crate) fn queue(&self) -> Option<&QueueRecord> {
        match self {
            Self::Queue(record, _) => Some(record.as_ref()),
            Self::Drops(drops) => drops.queue.as_deref(),
            Self::Node(..)
            | Self::Group { .. }
            | Self::VhostDiskLimit(..)
            | Self::ObjectMemory(_)
            | Self::Unroutable(..)
            | Self::Zones(_)
            | Self::Link(_) => None,
        }
    }

    /// Returns the queues that are unavailable because their replica groups are.
    pub(crate) fn unavailable_queues(&self) -> &[Arc<QueueRecord>] {
        match self {
            Self::Group { queues, .. } => queues.as_slice(),
            _ => &[],
        }
    }

    /// Returns whether clients or messages are affected now.
    pub(crate) fn is_critical(&self) -> bool {
        match self.kind().severity() {
            Severity::Critical => true,
            Severity::Warning => false,
            Severity::ByFigures => self.has_critical_figures(),
        }
    }

    fn has_critical_figures(&self) -> bool {
        match self {
            Self::Node(_, NodeCondition::ClusterTooSmall(nodes, _)) => *nodes == 1,
            Self::Node(_, NodeCondition::ReplicaDiffers(differences)) => {
                differences.iter().any(|difference| difference.is_disputed)
            }
            Self::Node(_, NodeCondition::CertificateExpiring { has_expired, .. }) => *has_expired,
            Self::ObjectMemory(view) => view.is_reached(),
            // A link that has never been started is invalid or unsupported.
            Self::Link(link) => link.state == LinkState::Running || link.counts.failures > 0,
            Self::Drops(drops) => drops.is_ongoing,
            Self::Queue(_, QueueCondition::PublishersBlocked { channels, .. }) => *channels > 0,
            Self::Queue(_, QueueCondition::ConsumerStuck { stalls_queue, .. }) => *stalls_queue,
            _ => false,
        }
    }
}
