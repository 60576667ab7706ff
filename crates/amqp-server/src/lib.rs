//! AMQP 0-9-1 for clients: sockets, handshake, heartbeats, frames to channel calls and back.
//!
//! Knows the codec (`amqp`), the engine's `Session` and `Channel` (`broker`), refusals and names
//! (`broker-core`) and logins (`auth`). Must not know storage, the cluster or HTTP. What a method
//! means is decided by the broker; here is decided what the protocol allows at this moment, and
//! in which words the client hears about it.

mod close_reason;
mod options;
mod partial_messages;
mod protocol_error;
mod reply;

mod listener;
mod low_water;
mod socket;

mod connection;
mod connection_count;
mod handshake;
mod heartbeat;
mod linger;

mod assembler;
mod bulk_read;
mod channel_table;
mod client_capabilities;
mod dispatch;
mod frame_handler;
mod frame_run;
mod read_buffer;
mod stalled_bodies;

mod outbox;
mod outgoing;
mod read_delay;
mod write_buffer;
mod writer;

pub use listener::{AmqpServer, TlsDoor};
pub use options::{
    AmqpServerOptions, FRAME_SIZE_CEILING, FRAME_SIZE_MIN, LiveOptions, MESSAGE_SIZE_CEILING,
    ServerIdentity,
};
