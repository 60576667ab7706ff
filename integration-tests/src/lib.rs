//! Support for the integration tests: a broker as a child process, a raw AMQP client that sends
//! exact bytes, and the context of a conformance test.
//! It treats the broker as a black box and uses none of its crates, not even the codec, so that the
//! tests and the broker cannot share a bug.

pub mod auth_service;
mod broker_log;
pub mod broker_process;
pub mod channel;
pub mod connection;
pub mod dead_letter_access;
pub mod differences;
pub mod fixture;
pub mod login;
pub mod namesakes;
pub mod ports;
pub mod programs;
pub mod request;
pub mod socket;
pub mod stream;
pub mod vhost;
pub mod wire;
pub mod withdrawn_access;

pub use broker_process::{BrokerProcess, SettingsFile};
pub use channel::{Channel, Declared, Delivery, Return};
pub use connection::{Close, Connection};
pub use fixture::{TestContext, conformance, conformance_in_vhost, own_broker, print_note};
pub use login::Login;
pub use request::{ConsumerSpec, ExchangeSpec, Publication, QueueSpec};
pub use test_kit::http;
pub use test_kit::wait::{expect_after, expect_soon, poll_for};
pub use vhost::Vhost;
pub use wire::{Method, PERSISTENT, Properties, TRANSIENT, Table, Value};
