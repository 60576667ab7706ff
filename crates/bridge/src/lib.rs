//! Shovels and federation: AMQP clients inside the broker that move messages between brokers.
//!
//! A *link* consumes from a source and publishes to a destination. Each of the two is an
//! [`Endpoint`]: a session in this broker, or a connection to another one. A [`Forwarder`] moves the
//! messages and decides when the source is acknowledged.
//!
//! Each kind of link implements [`Link`], which derives the links that should exist from the
//! metadata. [`Bridges`] starts one supervisor per kind. It assigns every link to one node of the
//! cluster, restarts it after a failure, and keeps its [`LinkStatus`]. [`check_parameter`] validates
//! a definition before it is stored.

mod access;
mod back_off;
mod buffer;
mod carbon_copy;
mod context;
mod delivery_limit;
mod endpoint;
mod error;
mod events;
mod federation;
mod files;
mod forward;
mod link;
mod links;
mod message;
mod naming;
mod node;
mod parameter;
mod placement;
mod redelivery;
mod restore;
mod runner;
mod secret;
mod shovel;
mod status;
mod stop;
mod supervisor;
mod uri;
mod validation;

pub use access::{RemoteAccess, check_local_access};
pub use context::{LinkContext, StopReason};
pub use endpoint::{Endpoint, EndpointOptions};
pub use error::LinkError;
pub use files::FileParameter;
pub use forward::{AckMode, ForwardEnd, ForwardOptions, Forwarder};
pub use link::{Inactive, Link, LinkDescription};
pub use links::Bridges;
pub use message::{Message, Verdict};
pub use node::BridgesOptions;
pub use parameter::{InvalidParameter, ParameterReader};
pub use restore::{is_paused_by_restore, pause_after_restore};
pub use status::{Backpressure, LinkCounts, LinkId, LinkKind, LinkState, LinkStatus};
pub use uri::LinkUri;
pub use validation::check_parameter;
