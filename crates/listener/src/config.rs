//! The settings and their defaults.

mod duration;
#[cfg(test)]
mod tests;
mod text;
mod validate;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;

use crate::broker_url::BrokerUrl;
use crate::error::Error;

/// The name of the publisher pool that always exists.
pub(crate) const DEFAULT_POOL: &str = "default";

/// All settings of an application. In YAML, durations are written as `200ms`, `5s`, `10m` or `1h`.
///
/// ```
/// use sluicemq_listener::Config;
///
/// let config = Config::from_yaml("{app: billing, listeners: {orders: {handlers: {max: 37}}}}")?;
/// assert_eq!(config.listeners["orders"].handlers.max, 37);
///
/// let error = Config::from_yaml("{app: billing, maxPoolDepth: 37}").unwrap_err();
/// assert!(error.to_string().contains("unknown field `maxPoolDepth`"));
/// # Ok::<(), sluicemq_listener::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The broker and the login. Required, but it may be set in code after the file is read.
    pub url: BrokerUrl,
    /// The name of the application, which the broker shows. Required.
    pub app: String,
    /// The name of this process. Default: `HOST-PID`.
    pub instance: Option<String>,
    /// The time for opening a connection and its channels. Default: 10 s.
    #[serde(deserialize_with = "duration::required")]
    pub connect_timeout: Duration,
    /// The delays between attempts to connect, or to create a handler.
    pub reconnect: ReconnectOptions,
    /// The time that handlers get to finish at shutdown. Default: 30 s.
    #[serde(deserialize_with = "duration::required")]
    pub shutdown_timeout: Duration,
    /// Whether to look for SluiceMQ's control exchanges. RabbitMQ logs an error for each look,
    /// once per connection. Default: true.
    pub broker_extensions: bool,
    /// Publisher pools by name. The pool `default` exists even if it is not listed.
    pub pools: BTreeMap<String, PoolOptions>,
    /// Listeners by name, for [`Listeners::options`](crate::Listeners::options).
    pub listeners: BTreeMap<String, ListenerOptions>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            url: BrokerUrl::default(),
            app: String::new(),
            instance: None,
            connect_timeout: Duration::from_secs(10),
            reconnect: ReconnectOptions::default(),
            shutdown_timeout: Duration::from_secs(30),
            broker_extensions: true,
            pools: BTreeMap::new(),
            listeners: BTreeMap::new(),
        }
    }
}

impl Config {
    /// Parses and validates YAML of at most 1 MiB.
    ///
    /// # Errors
    /// A key is unknown or repeated, or a value is invalid. The error names the key.
    pub fn from_yaml(text: &str) -> Result<Self, Error> {
        Self::parse(text.as_bytes()).map_err(Error::Config)
    }

    /// Reads a UTF-8 file as [`Config::from_yaml`] does.
    ///
    /// # Errors
    /// The file cannot be read or is invalid.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| {
                file.take(text::BYTES_MAX as u64 + 1)
                    .read_to_end(&mut bytes)
            })
            .map_err(|error| error.to_string())
            .and_then(|_| Self::parse(&bytes))
            .map_err(|error| Error::Config(format!("{}: {error}", path.display())))
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let yaml = text::decode(bytes)?;
        let config: Self = text::parse_yaml(&yaml)?;
        // A `BTreeMap` accepts a repeated key, and a `Value` does not.
        text::parse_yaml::<serde_yaml::Value>(&yaml)?;
        config.validate()?;
        Ok(config)
    }

    /// Returns the options of a pool.
    pub(crate) fn pool(&self, name: &str) -> Result<PoolOptions, String> {
        match self.pools.get(name) {
            Some(options) => Ok(options.clone()),
            None if name == DEFAULT_POOL => Ok(PoolOptions::default()),
            None => Err(format!("there is no pool {name:?}; add it to `pools`")),
        }
    }
}

/// Exponential backoff: each delay is random, up to a ceiling that doubles from `min` to `max`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReconnectOptions {
    /// Default: 200 ms.
    #[serde(deserialize_with = "duration::required")]
    pub min: Duration,
    /// Default: 30 s.
    #[serde(deserialize_with = "duration::required")]
    pub max: Duration,
}

impl Default for ReconnectOptions {
    fn default() -> Self {
        Self {
            min: Duration::from_millis(200),
            max: Duration::from_secs(30),
        }
    }
}

/// The settings of one listener.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListenerOptions {
    /// The queue, which must exist. Default: the listener's name.
    pub queue: Option<String>,
    /// Another broker or login, for consuming and for publishing. Default: [`Config::url`].
    pub url: Option<BrokerUrl>,
    /// The publisher pool of the handlers. Default: `default`.
    pub pool: String,
    /// Whether the handlers may take the pool's reserved channels.
    pub priority: Priority,
    /// The number of consumers, each on its own channel. They share the handlers. Default: 1.
    pub lanes: usize,
    /// The pool of handlers.
    pub handlers: HandlerOptions,
    /// The prefetch of each lane. Default: `handlers.max` plus 20 %, divided among the lanes.
    pub prefetch: Option<u16>,
    /// The batching of acknowledgements.
    pub ack: AckOptions,
    /// What becomes of a message whose handler returns an error, panics or times out.
    pub on_error: OnError,
    /// How long a message is held before a retry that names no delay. Set it to zero if the queue
    /// has a `delayed-retry-type`. Default: 1 s.
    #[serde(deserialize_with = "duration::required")]
    pub retry_delay: Duration,
    /// The queue's `consumer-timeout`, which a client cannot query. Default: 30 minutes.
    #[serde(deserialize_with = "duration::required")]
    pub consumer_timeout: Duration,
    /// The time after which a handler is cancelled. Default: 80 % of `consumer_timeout`.
    #[serde(deserialize_with = "duration::optional")]
    pub handler_timeout: Option<Duration>,
    /// Whether the listener starts without consuming. Default: false.
    pub paused: bool,
}

impl Default for ListenerOptions {
    fn default() -> Self {
        Self {
            queue: None,
            url: None,
            pool: DEFAULT_POOL.into(),
            priority: Priority::Normal,
            lanes: 1,
            handlers: HandlerOptions::default(),
            prefetch: None,
            ack: AckOptions::default(),
            on_error: OnError::Retry,
            retry_delay: Duration::from_secs(1),
            consumer_timeout: Duration::from_secs(30 * 60),
            handler_timeout: None,
            paused: false,
        }
    }
}

impl ListenerOptions {
    /// Returns the defaults with this `handlers.max`.
    pub fn concurrency(max: usize) -> Self {
        let mut options = Self::default();
        options.handlers.max = max;
        options
    }

    /// Returns the prefetch of each lane for this number of handlers.
    pub(crate) fn prefetch_for(&self, handlers: usize) -> u16 {
        self.prefetch.unwrap_or_else(|| {
            let share = (handlers + handlers.div_ceil(5)).div_ceil(self.lanes);
            // Handled messages count against the prefetch until their batch is sent.
            u16::try_from(share + self.ack.messages_per_ack - 1).unwrap_or(u16::MAX)
        })
    }

    /// Returns how long a delivery may be held without an extension of its deadline.
    pub(crate) fn hold_limit(&self) -> Duration {
        self.consumer_timeout * 4 / 5
    }
}

/// The pool of a listener's handlers.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HandlerOptions {
    /// The number of messages that are handled at the same time. Default: 10.
    pub max: usize,
    /// The number of handlers that are created before consuming starts, and always kept.
    /// Default: 2, or `max` if that is less.
    pub warm: Option<usize>,
    /// The time that the factory has for one handler. Default: 60 s.
    #[serde(deserialize_with = "duration::required")]
    pub create_timeout: Duration,
    /// When and how fast handlers are added.
    pub grow: GrowOptions,
    /// When and how fast idle handlers are removed.
    pub shrink: ShrinkOptions,
}

impl Default for HandlerOptions {
    fn default() -> Self {
        Self {
            max: 10,
            warm: None,
            create_timeout: Duration::from_secs(60),
            grow: GrowOptions::default(),
            shrink: ShrinkOptions::default(),
        }
    }
}

impl HandlerOptions {
    pub(crate) fn warm_for(&self, max: usize) -> usize {
        self.warm.unwrap_or(2).min(max)
    }
}

/// The batching of acknowledgements.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AckOptions {
    /// The number of handled messages that a lane collects before it acknowledges them.
    /// Default: 1, which is no batching.
    pub messages_per_ack: usize,
    /// The longest time that an incomplete batch waits. Default: 1 s.
    #[serde(deserialize_with = "duration::required")]
    pub interval: Duration,
}

impl Default for AckOptions {
    fn default() -> Self {
        Self {
            messages_per_ack: 1,
            interval: Duration::from_secs(1),
        }
    }
}

/// The [`Outcome`](crate::Outcome) of a failed handler. The error becomes the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnError {
    /// Deliver the message again after `retry_delay`. The default.
    Retry,
    /// Dead-letter it.
    Dead,
    /// Requeue it at once.
    Requeue,
    /// Discard it.
    Drop,
}

/// A listener's claim on its publisher pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Priority {
    /// The default.
    Normal,
    /// Served first, and may take the reserved channels.
    High,
}

/// The settings of a publisher pool. Each login that uses the pool gets a separate instance.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PoolOptions {
    /// The number of channels.
    pub channels: ChannelOptions,
    /// How long a caller waits for a channel. Default: 5 s.
    #[serde(deserialize_with = "duration::required")]
    pub acquire_timeout: Duration,
    /// The number of waiting callers of one priority, beyond which more are refused at once.
    /// Default: 10 times `channels.max`.
    pub max_waiters: Option<usize>,
    /// How long a publish waits for its confirm. Default: 120 s.
    #[serde(deserialize_with = "duration::required")]
    pub publish_timeout: Duration,
    /// The unconfirmed messages of one [`Publisher::publish_all`](crate::Publisher::publish_all).
    /// Default: 128.
    pub confirm_window: usize,
    /// The age, varied by 10 %, at which an idle channel is replaced. Zero means never.
    /// Default: 1 hour.
    #[serde(deserialize_with = "duration::required")]
    pub max_lifetime: Duration,
    /// The memory of which channel last replied to which queue.
    pub reply_cache: ReplyCacheOptions,
    /// When and how fast channels are opened.
    pub grow: GrowOptions,
    /// When and how fast idle channels are closed.
    pub shrink: ShrinkOptions,
}

impl Default for PoolOptions {
    fn default() -> Self {
        Self {
            channels: ChannelOptions::default(),
            acquire_timeout: Duration::from_secs(5),
            max_waiters: None,
            publish_timeout: Duration::from_secs(120),
            confirm_window: 128,
            max_lifetime: Duration::from_secs(3600),
            reply_cache: ReplyCacheOptions::default(),
            grow: GrowOptions::default(),
            shrink: ShrinkOptions::default(),
        }
    }
}

/// The number of channels of a publisher pool.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ChannelOptions {
    /// Opened at the start, and always kept. Default: 1.
    pub min: usize,
    /// Default: the sum of `handlers.max` of the pool's listeners plus 2, and at least 8.
    pub max: Option<usize>,
    /// Beyond this, another connection is opened. Default: 64.
    pub per_connection: usize,
    /// The share that is reserved while a listener of high priority uses the pool. Default: 20.
    pub reserved_percent: usize,
}

impl Default for ChannelOptions {
    fn default() -> Self {
        Self {
            min: 1,
            max: None,
            per_connection: 64,
            reserved_percent: 20,
        }
    }
}

/// The memory of which channel last replied to which queue.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReplyCacheOptions {
    /// The number of reply queues. Default: 256.
    pub size: usize,
    /// How long an unused entry is kept. Default: 5 minutes.
    #[serde(deserialize_with = "duration::required")]
    pub ttl: Duration,
}

impl Default for ReplyCacheOptions {
    fn default() -> Self {
        Self {
            size: 256,
            ttl: Duration::from_secs(300),
        }
    }
}

/// How a pool grows.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GrowOptions {
    /// How long work must have been waiting before each step. Default: 100 ms for handlers from a
    /// factory, and zero for handler functions and channels.
    #[serde(deserialize_with = "duration::optional")]
    pub after: Option<Duration>,
    /// The size of a step, as a share of the pool and at least one. Default: 50.
    pub step_percent: usize,
}

impl Default for GrowOptions {
    fn default() -> Self {
        Self {
            after: None,
            step_percent: 50,
        }
    }
}

/// How a pool shrinks. It never goes below its minimum, 125 % of its average use, or 80 % of its
/// recent peak.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ShrinkOptions {
    /// How long the average use must have been below half of the size. Default: 60 s.
    #[serde(deserialize_with = "duration::required")]
    pub after: Duration,
    /// The time between steps, varied by 20 %. Default: 5 s.
    #[serde(deserialize_with = "duration::required")]
    pub interval: Duration,
    /// The size of a step, as a share of the surplus and at least one. Default: 10.
    pub step_percent: usize,
    /// The time constant of the average use. Default: 60 s.
    #[serde(deserialize_with = "duration::required")]
    pub average_window: Duration,
    /// How long a peak is remembered. Default: 10 minutes.
    #[serde(deserialize_with = "duration::required")]
    pub peak_window: Duration,
}

impl Default for ShrinkOptions {
    fn default() -> Self {
        Self {
            after: Duration::from_secs(60),
            interval: Duration::from_secs(5),
            step_percent: 10,
            average_window: Duration::from_secs(60),
            peak_window: Duration::from_secs(600),
        }
    }
}
