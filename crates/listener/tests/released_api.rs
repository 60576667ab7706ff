//! Every public item of release 0.6.0. If this file does not compile, a change breaks programs that
//! use the library: correct the change, not this file. `crates/README.md` has the rules.

#![deny(unexpected_cfgs)]

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::path::{Path, PathBuf};
use std::str::Utf8Error;
use std::time::Duration;

use lapin::BasicProperties;
use lapin::types::AMQPValue;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sluicemq_listener::*;
use test_kit::released_api::{Plain, any};
use test_kit::{enums, functions, implements, structs};
use tokio::time::Instant;

// The feature must exist. It adds no item.
const _: bool = cfg!(feature = "tls");

const _: fn(sluicemq_listener::lapin::Channel) -> ::lapin::Channel = |same| same;
const _: fn(HandlerResult) -> Result<Outcome, BoxError> = |same| same;
const _: fn(BoxError) -> Box<dyn std::error::Error + Send + Sync> = |same| same;

implements! { [Plain + Clone + Debug + Default + DeserializeOwned + Eq] BrokerUrl }
implements! { [Plain + Clone + Debug] Builder, Publication }
implements! { [Send + Sync + Unpin + Clone + Debug] Context, Listener, Publisher }
implements! { [Send + Sync + Unpin + Debug] Listeners, PublisherChannel<'static> }

enums! {
    [Plain + Clone + Debug + Eq]
    Outcome {
        Ack, Retry { after: Option<Duration>, reason: String }, Dead { reason: String }, Requeue,
        Drop,
    }
}

enums! {
    [Plain + Copy + Debug + Default + Eq + Serialize]
    ListenerState {
        Starting = 0, Consuming = 1, Reconnecting = 2, Paused = 3, Draining = 4, Stopped = 5,
    }
}

enums! {
    [Plain + Copy + Debug + DeserializeOwned + Eq]
    OnError { Retry = 0, Dead = 1, Requeue = 2, Drop = 3 }
    Priority { Normal = 0, High = 1 }
}

enums! {
    non_exhaustive [Plain + Clone + std::error::Error]
    Error {
        Config(String), Start { what: String, cause: String }, PoolExhausted(Box<PoolExhausted>),
        Nacked { target: String }, Unroutable { target: String },
        Unconfirmed { target: String, cause: String },
        NameTooLong { what: &'static str, bytes: usize }, NoReplyTo, Closed(String),
    }
}

structs! {
    [Plain + Clone + Debug + Default]
    Message {
        body: Vec<u8>, properties: BasicProperties, exchange: String, routing_key: String,
        redelivered: bool,
    }
}

structs! {
    [Plain + Clone + Debug + Default + DeserializeOwned + PartialEq]
    AckOptions { messages_per_ack: usize, interval: Duration }
    ChannelOptions {
        min: usize, max: Option<usize>, per_connection: usize, reserved_percent: usize,
    }
    Config {
        url: BrokerUrl, app: String, instance: Option<String>, connect_timeout: Duration,
        reconnect: ReconnectOptions, shutdown_timeout: Duration, broker_extensions: bool,
        pools: BTreeMap<String, PoolOptions>, listeners: BTreeMap<String, ListenerOptions>,
    }
    GrowOptions { after: Option<Duration>, step_percent: usize }
    HandlerOptions {
        max: usize, warm: Option<usize>, create_timeout: Duration, grow: GrowOptions,
        shrink: ShrinkOptions,
    }
    ListenerOptions {
        queue: Option<String>, url: Option<BrokerUrl>, pool: String, priority: Priority,
        lanes: usize, handlers: HandlerOptions, prefetch: Option<u16>, ack: AckOptions,
        on_error: OnError, retry_delay: Duration, consumer_timeout: Duration,
        handler_timeout: Option<Duration>, paused: bool,
    }
    PoolOptions {
        channels: ChannelOptions, acquire_timeout: Duration, max_waiters: Option<usize>,
        publish_timeout: Duration, confirm_window: usize, max_lifetime: Duration,
        reply_cache: ReplyCacheOptions, grow: GrowOptions, shrink: ShrinkOptions,
    }
    ReconnectOptions { min: Duration, max: Duration }
    ReplyCacheOptions { size: usize, ttl: Duration }
    ShrinkOptions {
        after: Duration, interval: Duration, step_percent: usize, average_window: Duration,
        peak_window: Duration,
    }
}

structs! {
    non_exhaustive [Plain + Clone + Debug + Default + Serialize]
    ListenerSnapshot {
        name: String, queue: String, state: ListenerState, lanes: usize, prefetch: u16,
        handlers: PoolSnapshot, received: u64, redelivered: u64, handled: Handled, errors: u64,
        panics: u64, timeouts: u64, late_acks: u64, ack_timeout_near: u64,
        blocked_seconds: BlockedSeconds, reconnects: Durations, last_error: Option<String>,
    }
    PoolSnapshot {
        size: usize, in_use: usize, idle: usize, min: usize, max: usize, waiters: usize,
        waiters_peak: usize, at_max_seconds: f64, acquires: Acquires, wait: Durations,
        hold: Durations, create: Durations, created: Created, create_errors: u64, closed: Closed,
        regret: u64,
    }
}

structs! {
    non_exhaustive [Plain + Clone + Debug + Display]
    PoolExhausted {
        pool: String, in_use: usize, max: usize, reserved: usize, waiters: usize,
        oldest_holder: Option<(String, Duration)>, waited: Duration, open_error: Option<String>,
    }
}

structs! {
    non_exhaustive [Plain + Clone + Debug + Serialize]
    PublisherSnapshot {
        name: String, login: String, channels: PoolSnapshot, reply_cache: ReplyCacheCounts,
    }
    Snapshot {
        listeners: Vec<ListenerSnapshot>, pools: Vec<PublisherSnapshot>,
        config_error: Option<String>,
    }
}

structs! {
    non_exhaustive [Plain + Copy + Debug + Default + Eq + Serialize]
    Acquires { direct: u64, waited: u64, timed_out: u64, rejected: u64, cancelled: u64 }
    Closed { shrink: u64, lifetime: u64, error: u64, broker: u64, user: u64 }
    Created { warm: u64, grow: u64, replace: u64 }
    Handled { ack: u64, retry: u64, dead: u64, requeue: u64, drop: u64, abandoned: u64 }
    ReplyCacheCounts { hit: u64, miss: u64, evict: u64 }
}

structs! {
    non_exhaustive [Plain + Copy + Debug + Default + PartialEq + Serialize]
    BlockedSeconds {
        disconnected: f64, paused: f64, broker_blocked: f64, broker_held: f64, no_channel: f64,
        no_handler: f64, no_message: f64,
    }
    Durations { count: u64, total_seconds: f64, max_seconds: f64 }
}

functions! {
    Acquires {
        fn total(this: &Acquires) -> u64;
    }
    Builder {
        fn app(this: Builder, app: impl Into<String>) -> Builder;
        fn instance(this: Builder, instance: impl Into<String>) -> Builder;
        fn pool(this: Builder, name: impl Into<String>, options: PoolOptions) -> Builder;
    }
    Closed {
        fn total(this: &Closed) -> u64;
    }
    Config {
        fn from_yaml(text: &str) -> Result<Config, Error>;
        fn from_file(path: impl AsRef<Path>) -> Result<Config, Error>;
    }
    Context {
        fn reply_to(this: &Context) -> Option<&str>;
        fn publisher(this: &Context) -> &Publisher;
        fn attempt(this: &Context) -> u64;
        fn deadline(this: &Context) -> Instant;
    }
    Created {
        fn total(this: &Created) -> u64;
    }
    Handled {
        fn total(this: &Handled) -> u64;
    }
    Listener {
        fn name(this: &Listener) -> &str;
        fn state(this: &Listener) -> ListenerState;
        fn snapshot(this: &Listener) -> ListenerSnapshot;
    }
    ListenerOptions {
        fn concurrency(max: usize) -> ListenerOptions;
    }
    Listeners {
        fn builder(url: impl Into<BrokerUrl>) -> Builder;
        fn options(this: &Listeners, name: &str) -> Result<ListenerOptions, Error>;
        fn watch(this: &Listeners, path: impl Into<PathBuf>) -> Result<(), Error>;
        fn snapshot(this: &Listeners) -> Snapshot;
    }
    Message {
        fn text(this: &Message) -> Result<&str, Utf8Error>;
        fn header<'a>(this: &'a Message, name: &str) -> Option<&'a AMQPValue>;
    }
    Outcome {
        fn retry(reason: impl Into<String>) -> Outcome;
        fn retry_after(delay: Duration, reason: impl Into<String>) -> Outcome;
        fn dead(reason: impl Into<String>) -> Outcome;
    }
    Publication {
        fn to_queue(queue: impl Into<String>, body: impl Into<Vec<u8>>) -> Publication;
        fn to_exchange(
            exchange: impl Into<String>, routing_key: impl Into<String>, body: impl Into<Vec<u8>>
        ) -> Publication;
        fn properties(this: Publication, properties: BasicProperties) -> Publication;
        fn mandatory(this: Publication, mandatory: bool) -> Publication;
    }
    Publisher {
        fn snapshot(this: &Publisher) -> PublisherSnapshot;
    }
}

functions! {
    async
    Builder {
        fn build(this: Builder) -> Result<Listeners, Error>;
    }
    Context {
        fn reply(this: &Context, body: impl Into<Vec<u8>>) -> Result<(), Error>;
        fn reply_with(this: &Context, body: impl Into<Vec<u8>>, properties: BasicProperties)
            -> Result<(), Error>;
        fn extend(this: &Context, time: Duration) -> bool;
    }
    Listener {
        fn pause(this: &Listener) -> Result<(), Error>;
        fn resume(this: &Listener) -> Result<(), Error>;
        fn resize(this: &Listener, max: usize) -> Result<(), Error>;
        fn drain(this: &Listener, timeout: Duration) -> usize;
    }
    Listeners {
        fn start(config: Config) -> Result<Listeners, Error>;
        fn publisher(this: &Listeners, pool: &str) -> Result<Publisher, Error>;
        fn publisher_as(this: &Listeners, url: impl Into<BrokerUrl>, pool: &str)
            -> Result<Publisher, Error>;
        fn run_until(this: &Listeners, signal: impl Future);
        fn shutdown(this: &Listeners);
    }
    Publisher {
        fn publish(this: &Publisher, publication: Publication) -> Result<(), Error>;
        fn publish_all(this: &Publisher, publications: impl IntoIterator<Item = Publication>)
            -> Result<(), Error>;
        fn acquire(this: &Publisher) -> Result<PublisherChannel<'_>, Error>;
    }
    PublisherChannel {
        fn publish(this: &mut PublisherChannel<'_>, publication: Publication) -> Result<(), Error>;
        fn publish_all(
            this: &mut PublisherChannel<'_>, publications: impl IntoIterator<Item = Publication>
        ) -> Result<(), Error>;
    }
}

fn _url(text: impl Into<String>) -> BrokerUrl {
    BrokerUrl::from(text)
}

async fn _listen<F, R>(this: &Listeners, name: &str, handler: F) -> Result<Listener, Error>
where
    F: Fn(Message, Context) -> R + Send + Sync + 'static,
    R: Future<Output = HandlerResult> + Send,
{
    _send(this.listen::<F, R>(name, any::<ListenerOptions>(), handler)).await
}

async fn _listen_with<F, R, H>(this: &Listeners, name: &str, factory: F) -> Result<Listener, Error>
where
    F: Fn() -> R + Send + Sync + 'static,
    R: Future<Output = Result<H, BoxError>> + Send,
    H: Handler,
{
    _send(this.listen_with::<F, R, H>(name, any::<ListenerOptions>(), factory)).await
}

fn _send<T: Send>(value: T) -> T {
    value
}

fn _futures_are_send(
    context: &Context,
    listener: &Listener,
    listeners: &Listeners,
    publisher: &Publisher,
) -> impl Send {
    (
        any::<Builder>().build(),
        context.reply(""),
        context.reply_with("", any()),
        context.extend(any()),
        listener.pause(),
        listener.resume(),
        listener.resize(any()),
        listener.drain(any()),
        Listeners::start(any()),
        listeners.publisher(""),
        listeners.publisher_as("", ""),
        listeners.run_until(async {}),
        listeners.shutdown(),
        publisher.publish(any()),
        publisher.publish_all([]),
        publisher.acquire(),
        any::<&mut PublisherChannel>().publish(any()),
        any::<&mut PublisherChannel>().publish_all([]),
    )
}

/// A handler with only the required traits and methods.
struct _Minimal<T>(T);

impl<T: Send + 'static> Handler for _Minimal<T> {
    async fn on_message(&mut self, _: Message, _: Context) -> HandlerResult {
        any()
    }
}

fn _call_handler(mut handler: impl Handler) -> impl Future<Output = ()> + Send + 'static {
    _send(async move {
        let _: HandlerResult = handler.on_message(any(), any()).await;
        handler.on_remove().await
    })
}
