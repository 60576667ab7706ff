//! The operator's interface to a running node: listings of queues, connections, channels and
//! consumers, and actions such as a purge, a backup or a membership change.
//!
//! Most of it consists of methods on [`Broker`](crate::Broker), and this module exports the types
//! that they return. Each component keeps its own statistics. A query takes one short lock at a
//! time and copies what it needs. HTTP and JSON belong to the `management` crate.
//!
//! The crate also exports this module as `observe`.

mod audit;
pub(crate) mod backup;
mod change;
mod client;
mod cluster;
mod consumer;
mod conversion;
pub(crate) mod convert;
mod disk;
mod events;
mod federation;
mod flow;
mod group_logs;
mod history;
mod import;
mod journal;
mod links;
mod maintenance;
mod message_reader;
mod messages;
mod nodes;
mod object_memory;
mod parked;
mod peer_query;
mod prune;
mod queue;
mod queue_sample;
mod queue_scan;
mod queue_selection;
mod readiness;
mod replica_differences;
mod replicas;
mod resize;
mod route;
mod scrub;
mod search;
mod shared_settings;
mod slowness;
mod stream;
mod traffic;
mod usage;

pub use self::client::{ChannelView, ConnectionView};
pub use self::cluster::{ClusterNodeView, GroupView};
pub use self::consumer::{ConsumerInfo, ConsumerSnapshot, ConsumerStatus};
pub use self::conversion::ConversionProgress;
pub use self::disk::{DiskReport, OldestStoredMessage, PinnedSegment, QueueDiskUsage};
pub use self::flow::{
    AlarmView, AnnouncedMemory, HeldChannel, HoldCause, HoldView, MemoryView, MeterView,
    QueueFlowView,
};
pub use self::journal::{JournalView, LogView, SYNC_BUCKETS_US, SegmentsView, SyncTimes};
pub use self::message_reader::MessageReader;
pub use self::messages::{MessageState, MessageStateFilter, QueuedMessage};
pub use self::nodes::NodeMembershipError;
pub use self::object_memory::{ObjectMemoryView, ObjectOwner};
pub use self::parked::{ParkedEntry, ParkedRead};
pub use self::queue::{LocalQueue, QueueIdRange, QueueView, persistent};
pub use self::queue_sample::{QueueLeader, QueueSample};
pub use self::queue_scan::QueueScan;
pub use self::queue_selection::{QueueCursor, QueueSelection};
pub use self::readiness::NotReady;
pub use self::replicas::{MemberView, ReplicaChangeError};
pub use self::resize::{ResizeError, ResizeObstacle, ResizeStatus};
pub use self::route::RoutedQueue;
pub use self::stream::{BrowseFrom, NamedOffset, StreamMessage, StreamView};
pub use self::traffic::{ExchangePublishes, VhostTraffic};
pub use self::usage::{Usage, UsageView, VhostUsage};
pub use crate::base::consent::LossConsent;
pub use crate::client::connection_state::{INTERNAL_MECHANISM, OPERATOR_MECHANISM};
pub use crate::lifecycle::scrub::ScrubView;
pub use crate::queue::resident::ResidentCounts;
pub use crate::replication::comparison::disputes::ReplicaDifference;
pub use crate::replication::gossip::AnnouncedValues;
pub use crate::replication::gossip::shared_settings::{SettingDifference, SettingValues};
pub use crate::replication::gossip::slowness::{SlowPart, Slowness};
pub use crate::replication::membership::replicas::ReplicaStatus;
pub use crate::replication::peer_query::QueryHandler;
pub use crate::resources::disk_space::Forecast;
pub use crate::resources::in_flight::{Charge, InFlightAccount, InFlightBudget};
pub use crate::session::change::{Decision, Preview};
pub use crate::stats::audit::{AuditDrops, AuditSink};
pub use crate::stats::audit_scope::AuditScope;
pub use crate::stats::channel::ExchangePublishView;
pub use crate::stats::deaths::{DeathCounts, DeathStrategy, QueueDeaths};
pub use crate::stats::declarations::DifferingDeclaration;
pub use crate::stats::events::{Event, EventListener, ReceivedEvent, ReloadEvent};
pub use crate::stats::exchange::ExchangeOutcomes;
pub use crate::stats::flow::FlowCounts;
pub use crate::stats::history::{
    MainPublishers, Publisher, REMOVALS_KEPT_MAX, Removal, RemovalCause, RemovalHistory,
};
pub use crate::stats::incidents::{DeadLetterFailure, INCIDENTS_KEPT_MAX, Incident, IncidentKind};
pub use crate::stats::removals::{DROPS_KEPT_MAX, DROPS_REPORTED_FOR, DroppedMessages};
pub use crate::stats::sizes::{SIZE_CLASSES, SizeCounts};
pub use crate::stats::topology::TopologyChange;
pub use crate::stats::totals::QueueTotals;
pub use crate::stats::traffic::{ChurnCounts, QueueTraffic, SocketCounts, TrafficCounts};
