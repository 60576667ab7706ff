//! Class connection: protocol header, handshake, login, tuning, heartbeats, frames and closing.

mod close;
mod content;
mod frames;
mod handshake;
mod heartbeat;
mod login;
mod state;
mod tables;
mod tune;
