//! AMQP 0-9-1 for clients: sockets, handshake, heartbeats, frames to channel calls and back.
//!
//! Knows the codec (`amqp`), the engine's `Session` and `Channel` (`broker`), refusals and names
//! (`broker-core`) and logins (`auth`). Must not know storage, the cluster or HTTP. What a method
//! means is decided by the broker; here is decided what the protocol allows at this moment, and
//! in which words the client hears about it.

mod assembler;
mod bulk_read;
mod channel_table;
mod client_capabilities;
mod close_reason;
mod connection;
mod connection_count;
mod context;
mod dispatch;
mod frame_handler;
mod frame_run;
mod handshake;
mod heartbeat;
mod linger;
mod listener;
mod low_water;
mod options;
mod outbox;
mod outgoing;
mod partial_messages;
mod protocol_error;
mod read_buffer;
mod read_delay;
mod reply;
mod socket;
mod stalled_bodies;
mod write_buffer;
mod writer;

#[cfg(test)]
mod tests;

pub use listener::{AmqpServer, TlsDoor};
pub use options::{
    AmqpServerOptions, FRAME_SIZE_CEILING, FRAME_SIZE_MIN, LiveOptions, MESSAGE_SIZE_CEILING,
    ServerIdentity,
};
