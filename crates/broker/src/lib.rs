//! A running node, driven through `Session` and `Channel`; no socket needed.
//!
//! Owns the machines of `broker-core` and carries out what they decide: durability, delivery,
//! timers, metadata, events. Must not know frames, HTTP, YAML or password hashes: what leaves goes
//! through the `Outbox` trait, what is configured comes in as values.

mod access;
mod ages;
mod apply;
mod backup;
mod bounds;
mod broker;
mod channel;
mod check;
mod clock;
mod content;
mod conversion;
mod counters;
mod data_dir;
mod dead_letterer;
mod delayed;
mod deliver;
mod disk_space;
mod doors;
mod durability;
mod ended_empty;
mod error;
mod failure;
mod files;
mod firehose;
mod flow;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod groups;
mod histories;
mod holder;
mod import;
mod ledger;
mod leftovers;
mod long_work;
mod loss;
mod maintenance;
mod metadata_store;
mod node;
pub mod observe;
mod options;
mod origin;
mod outbox;
mod placements;
mod pressure;
mod progress;
mod queue;
mod queue_home;
mod record;
mod recovery;
mod refetch;
mod replication;
mod replies;
mod route;
mod route_cache;
mod routing_key;
mod server_name;
mod session;
mod signals;
mod standing;
mod startup;
mod stored_state;
mod tenants;
mod timers;
mod touched;
mod until;
mod upgrade;
mod warming;

pub use backup::restore::{RestoreAs, RestoreError, restore};
pub use backup::{Backup, BackupError};
pub use broker::Broker;
pub use channel::{
    BindExchange, BindQueue, Channel, Consume, DeclareExchange, DeclareQueue, GotMessage,
    PlannedMove, Publish, QueueDeclared,
};
pub use check::{CheckError, DataReport, QueueFound, check_data};
pub use cluster::DIVERGED;
pub use cluster::Secret as ClusterSecret;
pub use cluster::{LinkSecurity, LinkStream, Securing};
pub use conversion::{ConvertError, convert_to_cluster};
pub use counters::MessageCounts;
pub use error::OpenError;
pub use flow::FlowOptions;
pub use flow::incoming_body::{IncomingBodies, RoutedBody};
pub use loss::{AcceptError, AcceptedLoss, accept_loss};
pub use options::BrokerOptions;
pub use outbox::{
    Fillable, MessageView, OUTBOX_MARK, Outbox, Outgoing, Sent, is_left_to_turn, turn,
};
pub use platform::memory_limit_bytes;
pub use replication::{ClusterMember, ClusterOptions, NODES_MAX};
pub use routing_key::RoutingKey;
pub use session::{Session, SessionOptions, TlsDetails};
pub use signals::Signal;
pub use startup::Startup;
pub use storage::{Options as StorageOptions, StorageError, free_large_blocks_at_once};
