//! Message-driven consumers for AMQP 0-9-1, with bounded pools that count every wait.
//!
//! The library is built on [`lapin`] and Tokio, and works with SluiceMQ and RabbitMQ.
//!
//! ```no_run
//! use sluicemq_listener::{Context, HandlerResult, ListenerOptions, Listeners, Message, Outcome};
//!
//! async fn on_order(message: Message, context: Context) -> HandlerResult {
//!     let Ok(order) = message.text() else {
//!         return Ok(Outcome::dead("the body is not UTF-8"));
//!     };
//!     context.reply(format!("accepted {order}")).await?;
//!     Ok(Outcome::Ack)
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), sluicemq_listener::Error> {
//!     let listeners = Listeners::builder("amqp://localhost").app("billing").build().await?;
//!     listeners.listen("orders", ListenerOptions::concurrency(37), on_order).await?;
//!     listeners.run_until(tokio::signal::ctrl_c()).await;
//!     Ok(())
//! }
//! ```
//!
//! | Type | Purpose |
//! |---|---|
//! | [`Listeners`] | An application's listeners and publisher pools |
//! | [`Listener`] | The consumers of one queue and their handlers: pause, resize, drain |
//! | [`Handler`] | A handler with state of its own, created by a factory |
//! | [`Context`], [`Outcome`] | Replying, deadlines, and what becomes of a message |
//! | [`Publisher`] | Publishes with confirms through a pool of channels |
//! | [`Config`] | All settings, in code or YAML |
//! | [`Snapshot`] | Every counter. They also go to the `metrics` facade |
//!
//! `docs/using/consumer-pools.md` in the repository is the manual.

mod activity;
mod broker_url;
mod config;
mod connector;
mod context;
mod control_exchange;
mod dispatch;
mod error;
mod export;
mod handler;
mod lane;
mod listener;
mod listeners;
mod message;
mod pool;
mod publisher;
mod reload;
mod session;
mod snapshot;
mod timing;

pub use lapin;

pub use broker_url::BrokerUrl;
pub use config::{
    AckOptions, ChannelOptions, Config, GrowOptions, HandlerOptions, ListenerOptions, OnError,
    PoolOptions, Priority, ReconnectOptions, ReplyCacheOptions, ShrinkOptions,
};
pub use context::Context;
pub use error::{BoxError, Error, PoolExhausted};
pub use handler::Handler;
pub use listener::Listener;
pub use listeners::{Builder, Listeners};
pub use message::{HandlerResult, Message, Outcome};
pub use publisher::{Publication, Publisher, PublisherChannel};
pub use snapshot::{
    Acquires, BlockedSeconds, Closed, Created, Durations, Handled, ListenerSnapshot, ListenerState,
    PoolSnapshot, PublisherSnapshot, ReplyCacheCounts, Snapshot,
};

/// Compiles the examples of the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/using/consumer-pools.md")]
struct Manual;
