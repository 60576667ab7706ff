//! A running broker node, driven by function calls instead of sockets.
//!
//! This crate owns the state machines of `broker-core` and executes their decisions: durability,
//! delivery, timers, metadata changes and events. It does not handle frames, HTTP, YAML or password
//! hashes. Output for clients goes through the [`Outbox`] trait, and configuration arrives as typed
//! values.
//!
//! [`Broker::open`] starts a node, [`Broker::open_session`] creates a [`Session`] for each client
//! connection, and [`Session::open_channel`] creates a [`Channel`]. The [`admin`] module serves the
//! management API. A *turn* is the processing of one socket read: a channel collects the publishes
//! and acks of a turn and executes them together in [`Channel::end_turn`].
//!
//! # Layers
//!
//! Each top-level module uses only those below it. `integration-tests/tidy` enforces this order.
//!
//! | Module | Purpose |
//! |---|---|
//! | `admin` | Statistics and operations for operators |
//! | `broker` | The public handle: open, change metadata, shut down |
//! | `lifecycle` | Recovery, flushing, and offline work on a data directory |
//! | `options` | The configuration of a node |
//! | `session` | Client connections and channels |
//! | `replication` | Everything that only a cluster member does |
//! | `engine` | Work that spans queues, such as routing and applying committed batches |
//! | `queue` | One live queue |
//! | `stream` | One live stream: its log and its consumers |
//! | `log` | Staging of commands for replica groups |
//! | `client` | Connection and channel state that queues share |
//! | `metadata` | The metadata store |
//! | `resources` | Memory, disk space and alarms |
//! | `stats` | Counters and events |
//! | `format` | Encodings of batches, messages and checkpoints |
//! | `migrate` | The stored forms of earlier releases |
//! | `base` | Clock, errors, limits and other utilities |
//!
//! The state of a node is layered in the same way. `QueueContext` has the services that queues
//! share. `Engine` owns it and adds the metadata. `Replication` owns the `Engine` and adds the
//! cluster, in parts that each own their state. `Node` pairs an `Engine` with an optional
//! `Replication`.

pub mod admin;
mod base;
mod broker;
mod client;
mod engine;
mod format;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod lifecycle;
mod log;
mod metadata;
mod migrate;
mod options;
mod queue;
mod replication;
mod resources;
mod session;
mod stats;
mod stream;

pub use admin::backup::{Backup, BackupError};
pub use admin::convert::{ConvertError, convert_to_cluster};
pub use base::error::OpenError;
pub use broker::Broker;
pub use client::block_file::{BlockFile, FileBlock};
pub use client::connection_state::{SessionOptions, TlsDetails};
pub use client::flow::FlowOptions;
pub use client::outbox::{
    InlineFlush, OUTBOX_HIGH_WATER, Outbox, OutboxStats, Outgoing, defer_flush, set_worker_count,
    turn,
};
pub use client::signals::Signal;
pub use cluster::{
    FatalError, LinkSecurity, LinkStream, Secret as ClusterSecret, Securing, TcpNetwork, TickGrid,
};
pub use engine::apply_pool::ParallelApply;
pub use engine::backup_source::BackupStepError;
pub use format::message_view::MessageView;
pub use format::routing_key::RoutingKey;
pub use lifecycle::check::{CheckError, DataReport, QueueReport, check_data};
pub use lifecycle::data_loss::{AcceptLossError, AcceptedLoss, accept_loss};
pub use lifecycle::member_recovery::accept_member_loss;
pub use lifecycle::restore::{RestoreAs, RestoreError, RestoredBackup, restore, restore_with};
pub use lifecycle::startup::Startup;
pub use metadata::FILE_REVISIONS_PREFIX;
pub use options::BrokerOptions;
pub use platform::memory_limit_bytes;
pub use queue::observer::{QueueEvent, QueueObserver};
pub use replication::inspect::{peer_message_kind, peer_message_kinds};
pub use replication::{ClusterMember, ClusterOptions, NODES_MAX};
pub use resources::buffers::{BufferCharge, BufferPool};
pub use session::Session;
pub use session::channel::{
    BindExchange, BindQueue, Channel, Consume, DeclareExchange, DeclareQueue, GetResponse,
    PlannedMove, Publish, PublishParts, PublishProgress, QueueDeclared, RefusedTargets,
};
pub use session::external::{ExternalPermissions, ExternalUser, PermissionSource, RemoteCheck};
pub use session::incoming_body::{IncomingBodies, RoutedBody};
pub use stats::counters::MessageCounts;
pub use storage::{
    IoOperation, Options as StorageOptions, StorageError, free_large_blocks_at_once, trim_heap,
};
