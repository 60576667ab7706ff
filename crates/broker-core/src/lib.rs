//! The rules of the broker, as pure and deterministic code.
//!
//! The crate covers names, exchanges and routing, queues, channels, policies, permissions, limits
//! and metadata. Functions receive the time as an argument and return their effects as values. The
//! crate must not use a clock, randomness, I/O, async, YAML, JSON or frames. From `amqp` it uses
//! only values and properties.
//!
//! Start with [`metadata`] for the topology, [`router`] for the path from an exchange to queues,
//! [`queue`] for the queue state machine and [`stream`] for streams. [`Refusal`] is the error type.

pub mod accounting;
pub mod arguments;
pub mod audit;
pub mod channel;
pub mod client_patterns;
pub mod consequences;
pub mod dead_letter;
pub mod definitions;
pub mod desired_state;
pub mod exchange;
pub mod expiration;
pub mod federation;
pub mod flow;
pub mod foreign_settings;
pub mod grants;
mod ids;
mod internal_purpose;
pub mod link_keys;
pub mod member_planner;
mod message_view;
pub mod metadata;
pub mod moves;
pub mod names;
mod object_kind;
pub mod object_memory;
pub mod parameter_error;
pub mod password_format;
pub mod pattern;
pub mod permission;
pub mod placement;
pub mod policy;
pub mod policy_value;
pub mod push_in_place;
pub mod queue;
pub mod queue_forecast;
pub mod rate_limit;
pub mod refusal;
pub mod router;
pub mod secrets;
pub mod setting_table;
pub mod settings;
mod settlement;
mod shares;
pub mod shortening;
pub mod spelling;
pub mod stream;
pub mod target_nodes;
pub mod time;
pub mod unknown_arguments;
pub mod value_checks;
pub mod wait_times;
pub mod work_queue;

#[cfg(test)]
mod tests;

pub use metadata::{Metadata, MetadataChange, MetadataEvent, MetadataOutcome};
pub use names::{ConsumerTag, ExchangeName, QueueName, UserName, VhostName};
pub use refusal::Refusal;
pub use time::{Millis, Timestamp};
