//! A running node, driven through `Session` and `Channel`; no socket needed.
//!
//! Owns the machines of `broker-core` and carries out what they decide: durability, delivery,
//! timers, metadata, events. Must not know frames, HTTP, YAML or password hashes: what leaves goes
//! through the `Outbox` trait, what is configured comes in as values.
//!
//! Each top-level module uses only those after it: `admin`, `broker`, `lifecycle`, `options`,
//! `session`, `replication`, `engine`, `queue`, `log`, `client`, `metadata`, `resources`, `stats`,
//! `format`, `base`. `integration-tests/tidy` enforces that order.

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
mod options;
mod queue;
mod replication;
mod resources;
mod session;
mod stats;

pub use admin as observe;
pub use admin::backup::{Backup, BackupError};
pub use admin::convert::{ConvertError, convert_to_cluster};
pub use base::error::OpenError;
pub use broker::Broker;
pub use client::connection_state::{SessionOptions, TlsDetails};
pub use client::flow::FlowOptions;
pub use client::outbox::{Fillable, OUTBOX_MARK, Outbox, Outgoing, Sent, is_left_to_turn, turn};
pub use client::signals::Signal;
pub use cluster::{DIVERGED, LinkSecurity, LinkStream, Secret as ClusterSecret, Securing};
pub use format::message_view::MessageView;
pub use format::routing_key::RoutingKey;
pub use lifecycle::check::{CheckError, DataReport, QueueFound, check_data};
pub use lifecycle::data_loss::{AcceptError, AcceptedLoss, accept_loss};
pub use lifecycle::restore::{RestoreAs, RestoreError, restore};
pub use lifecycle::startup::Startup;
pub use options::BrokerOptions;
pub use platform::memory_limit_bytes;
pub use replication::{ClusterMember, ClusterOptions, NODES_MAX};
pub use session::Session;
pub use session::channel::{
    BindExchange, BindQueue, Channel, Consume, DeclareExchange, DeclareQueue, GotMessage,
    PlannedMove, Publish, QueueDeclared,
};
pub use session::incoming_body::{IncomingBodies, RoutedBody};
pub use stats::counters::MessageCounts;
pub use storage::{Options as StorageOptions, StorageError, free_large_blocks_at_once};
