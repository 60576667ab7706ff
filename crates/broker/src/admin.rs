//! The operator's interface to a running node: listings of queues, connections, channels and
//! consumers, and actions such as a purge, a backup or a membership change.
//!
//! Most of it consists of methods on [`Broker`](crate::Broker), and this module exports the types
//! that they return. Each component keeps its own statistics. A query takes one short lock at a
//! time and copies what it needs. HTTP and JSON belong to the `management` crate.
//!
//! The crate also exports this module as `observe`.

pub(crate) mod backup;
mod client;
mod cluster;
mod consumer;
pub(crate) mod convert;
mod disk;
mod events;
mod flow;
mod import;
mod journal;
mod maintenance;
mod messages;
mod nodes;
mod peer_query;
mod queue;
mod readiness;
mod replicas;
mod route;
mod traffic;

pub use self::client::{ChannelView, ConnectionView};
pub use self::cluster::{ClusterNodeView, GroupView};
pub use self::consumer::{ConsumerInfo, ConsumerSight, ConsumerStanding};
pub use self::disk::{DiskReport, Pin, QueueDisk};
pub use self::flow::{AlarmView, HeldBy, HeldChannel, HoldView, MemoryView, MeterView, QueueFlow};
pub use self::journal::{JournalView, LogView, SYNC_CLASSES_US, StoredView, SyncTimes};
pub use self::messages::{MessageState, QueuedMessage, Which};
pub use self::nodes::RosterFault;
pub use self::queue::{QueueEnds, QueueView, UnackedAge, persistent};
pub use self::readiness::NotReady;
pub use self::replicas::{MemberView, MembersFault};
pub use self::route::Reached;
pub use crate::client::connection_state::{INTERNAL_MECHANISM, OPERATOR_MECHANISM};
pub use crate::queue::resident::ResidentCounts;
pub use crate::replication::membership::replicas::CopyView;
pub use crate::replication::peer_query::Informant;
pub use crate::resources::disk_space::{Forecast, RESERVE_FOR_ACKS_BYTES};
pub use crate::stats::channel::SentView;
pub use crate::stats::deaths::{DeathCounts, DeathStrategy, QueueDeaths};
pub use crate::stats::events::{Event, EventListener, FilesEvent, Heard};
pub use crate::stats::exchange::Reach;
pub use crate::stats::flow::FlowCounts;
pub use crate::stats::incidents::{HeldBecause, INCIDENTS_KEPT_MAX, Incident, IncidentKind};
pub use crate::stats::sizes::{SIZE_CLASSES, SizeCounts};
pub use crate::stats::traffic::{ChurnCounts, Octets, QueueTraffic, TrafficCounts};
