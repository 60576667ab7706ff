//! The flags that describe a workload. A scenario of `compare` consists of the same flags.

use amqp::{Table, Value};
use clap::{Args, ValueEnum};

use crate::arguments::{ArgumentError, JsonTable, Property};
use crate::body::{BodySizes, IDENTITY_BYTES, PRODUCERS_MAX};
use crate::confirms::CONFIRM_WINDOW_MAX;
use crate::variation::{KEY_WORD, TRACE_HEADER, Vary};

/// The consumer argument, and the header of each delivery, that is a position in a stream.
pub(crate) const STREAM_OFFSET: &str = "x-stream-offset";

/// The longest name of a queue or an exchange, in bytes.
const NAME_BYTES_MAX: usize = 255;
const QUEUES_MAX: u32 = 100_000;
const CONSUMERS_MAX: u32 = 100_000;
/// The most pairs of a producer and a queue with `--key-per-queue`. Each has its own template.
const ROUTES_MAX: u64 = 1_000_000;

/// A workload that repeats one operation instead of sending messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Churn {
    /// Open and close a connection and a channel.
    Connect,
    /// Declare and delete a queue.
    Declare,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct LoadOptions {
    /// Queue name. A queue that does not exist is declared, and deleted afterwards. With --queues,
    /// %d is replaced by the queue number.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "sluicemq-perf",
        help_heading = "Queues"
    )]
    pub(crate) queue: String,
    /// Number of queues, numbered from 1.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(QUEUES_MAX)), help_heading = "Queues")]
    pub(crate) queues: u32,
    /// Optional queue arguments.
    #[arg(long, value_name = "JSON", help_heading = "Queues")]
    pub(crate) queue_args: Option<JsonTable>,
    /// Queue type: classic, quorum or stream. Shorthand for x-queue-type in --queue-args.
    #[arg(long, value_name = "TYPE", help_heading = "Queues")]
    pub(crate) queue_type: Option<String>,
    /// Declare non-durable queues.
    #[arg(long, help_heading = "Queues")]
    pub(crate) transient_queues: bool,
    /// Publish to this exchange and bind every queue to it, so that each queue gets every message.
    /// By default, messages go through the default exchange.
    #[arg(long, value_name = "NAME", help_heading = "Queues")]
    pub(crate) exchange: Option<String>,
    /// Exchange type: direct, fanout, topic, headers or any other that the broker supports.
    #[arg(
        long,
        value_name = "TYPE",
        default_value = "direct",
        requires = "exchange",
        help_heading = "Queues"
    )]
    pub(crate) exchange_type: String,
    /// Optional exchange arguments.
    #[arg(
        long,
        value_name = "JSON",
        requires = "exchange",
        help_heading = "Queues"
    )]
    pub(crate) exchange_args: Option<JsonTable>,
    /// Routing key for messages published to the exchange.
    #[arg(
        long,
        value_name = "KEY",
        default_value = "perf",
        requires = "exchange",
        help_heading = "Queues"
    )]
    pub(crate) routing_key: String,
    /// Binding key for the queues; defaults to the routing key.
    #[arg(
        long,
        value_name = "KEY",
        requires = "exchange",
        help_heading = "Queues"
    )]
    pub(crate) binding_key: Option<String>,
    /// Append the queue number to the routing and binding keys, so that each message goes to one
    /// queue. Every producer publishes to all queues in turn.
    #[arg(
        long,
        requires = "exchange",
        conflicts_with = "binding_key",
        help_heading = "Queues"
    )]
    pub(crate) key_per_queue: bool,
    /// Optional binding arguments.
    #[arg(
        long,
        value_name = "JSON",
        requires = "exchange",
        help_heading = "Queues"
    )]
    pub(crate) binding_args: Option<JsonTable>,
    /// Do not delete queues or exchanges afterwards.
    #[arg(long, help_heading = "Queues")]
    pub(crate) keep: bool,

    /// Number of publishing channels; the queues are divided among them.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        help_heading = "Producers"
    )]
    pub(crate) producers: u32,
    /// Number of producers that share a connection.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=2_047), help_heading = "Producers")]
    pub(crate) producers_per_connection: u32,
    /// Number of connections that each producer publishes on concurrently.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000), conflicts_with = "producers_per_connection", help_heading = "Producers")]
    pub(crate) connections_per_producer: u32,
    /// Body size in bytes: a single size (16), a list used in turn (16,1024) or a random range
    /// (16..1024).
    #[arg(
        long,
        value_name = "BYTES",
        default_value = "1024",
        help_heading = "Producers"
    )]
    pub(crate) size: BodySizes,
    /// Fill bodies with random bytes.
    #[arg(long, help_heading = "Producers")]
    pub(crate) random_bytes: bool,
    /// Mark messages persistent.
    #[arg(long, help_heading = "Producers")]
    pub(crate) persistent: bool,
    /// Set the mandatory flag, so that unroutable messages are returned.
    #[arg(long, help_heading = "Producers")]
    pub(crate) mandatory: bool,
    /// Property to set on every message, such as priority=5 (repeatable).
    #[arg(
        long = "property",
        value_name = "NAME=VALUE",
        help_heading = "Producers"
    )]
    pub(crate) properties: Vec<Property>,
    /// Headers to set on every message.
    #[arg(long, value_name = "JSON", help_heading = "Producers")]
    pub(crate) headers: Option<JsonTable>,
    /// Parts that differ in every message, separated by commas.
    #[arg(
        long,
        value_name = "PARTS",
        value_delimiter = ',',
        help_heading = "Producers"
    )]
    pub(crate) vary: Vec<Vary>,
    /// Use publisher confirms, with at most this many unconfirmed messages; 0 disables confirms.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=i64::from(CONFIRM_WINDOW_MAX)), help_heading = "Producers")]
    pub(crate) confirm_window: u32,
    /// Wait for each confirm before the next publish. Shorthand for --confirm-window 1.
    #[arg(long, conflicts_with = "confirm_window", help_heading = "Producers")]
    pub(crate) confirm_per_publish: bool,
    /// Publish in transactions of this many messages; 0 disables transactions.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=i64::from(crate::roles::TRANSACTION_MESSAGES_MAX)), help_heading = "Producers")]
    pub(crate) tx: u32,
    /// Maximum number of publishes per socket write. Typical clients use 1.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000), help_heading = "Producers")]
    pub(crate) write_batch: u32,
    /// Messages per second for each producer; unlimited by default.
    #[arg(long, value_name = "N", help_heading = "Producers")]
    pub(crate) rate: Option<f64>,

    /// Number of consuming channels; the queues are divided among them.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=i64::from(CONSUMERS_MAX)), help_heading = "Consumers")]
    pub(crate) consumers: u32,
    /// Number of consumers that share a connection.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=2_047), help_heading = "Consumers")]
    pub(crate) consumers_per_connection: u32,
    /// Acknowledge every N deliveries with one multiple ack; 0 uses automatic acknowledgement.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        help_heading = "Consumers"
    )]
    pub(crate) ack_every: u32,
    /// Maximum number of unacknowledged deliveries; 0 means no limit.
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(0..=65_535), help_heading = "Consumers")]
    pub(crate) prefetch: u32,
    /// Where the consumers of a stream start: first, last, next, an offset, or an age such as 15m.
    /// Each of them receives every message.
    #[arg(
        long,
        value_name = "OFFSET",
        conflicts_with = "poll",
        help_heading = "Consumers"
    )]
    pub(crate) stream_offset: Option<String>,
    /// Poll with basic.get instead of subscribing.
    #[arg(long, help_heading = "Consumers")]
    pub(crate) poll: bool,
    /// Pause after a poll that returned no message.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 10.0,
        requires = "poll",
        help_heading = "Consumers"
    )]
    pub(crate) poll_pause: f64,
    /// Maximum messages per second for each consumer.
    #[arg(long, value_name = "N", help_heading = "Consumers")]
    pub(crate) consume_rate: Option<f64>,
    /// Simulated processing time for each message before it is acknowledged.
    #[arg(
        long,
        value_name = "MICROSECONDS",
        default_value_t = 0,
        help_heading = "Consumers"
    )]
    pub(crate) think: u64,
    /// Requeue every Nth first-time delivery; 0 disables requeueing.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 0,
        help_heading = "Consumers"
    )]
    pub(crate) requeue_every: u32,
    /// Also requeue redelivered messages, so that they cycle indefinitely.
    #[arg(long, requires = "requeue_every", help_heading = "Consumers")]
    pub(crate) requeue_again: bool,
    /// Never acknowledge every Nth delivery to each consumer, starting with the first; 0 disables
    /// this. These messages count towards --prefetch.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 0,
        help_heading = "Consumers"
    )]
    pub(crate) stuck_every: u64,
    /// Acknowledge each message only after N more have arrived, so that N stay unacknowledged.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 0,
        help_heading = "Consumers"
    )]
    pub(crate) lag: u32,
    /// Apply --consume-rate and --think only to the last N consumers; by default they apply to all.
    #[arg(long, value_name = "N", help_heading = "Consumers")]
    pub(crate) slow_consumers: Option<u32>,

    /// Stop after this many messages are published in total (or consumed, if there are no
    /// producers).
    #[arg(long, value_name = "N", help_heading = "Run control")]
    pub(crate) messages: Option<u64>,
    /// Stop publishing after this long. Without --messages or --time, the run continues until
    /// interrupted.
    #[arg(long, value_name = "SECONDS", help_heading = "Run control")]
    pub(crate) time: Option<f64>,
    /// Start consuming after this many messages have been published.
    #[arg(long, value_name = "N", help_heading = "Run control")]
    pub(crate) consume_after: Option<u64>,
    /// Start consuming this long after publishing starts.
    #[arg(
        long,
        value_name = "SECONDS",
        conflicts_with = "consume_after",
        help_heading = "Run control"
    )]
    pub(crate) consume_delay: Option<f64>,
    /// Start publishing this long after consuming starts.
    #[arg(long, value_name = "SECONDS", conflicts_with_all = ["consume_after", "consume_delay"], help_heading = "Run control")]
    pub(crate) publish_delay: Option<f64>,
    /// Maximum time to wait for the remaining messages after publishing ends. With --verify, there
    /// is no limit as long as messages keep arriving.
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 30.0,
        help_heading = "Run control"
    )]
    pub(crate) drain: f64,
    /// Stop waiting if nothing arrives for this long.
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 5.0,
        help_heading = "Run control"
    )]
    pub(crate) idle: f64,
    /// Check every body, and fail if a message was lost, duplicated, reordered or corrupted.
    #[arg(long, help_heading = "Run control")]
    pub(crate) verify: bool,
    /// Repeatedly open connections or declare queues instead of sending messages; --producers sets
    /// the concurrency.
    #[arg(long, value_name = "KIND", help_heading = "Run control")]
    pub(crate) churn: Option<Churn>,
}

/// Conflicting flags, or a value that is out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OptionError {
    #[error("--{0} must be greater than 0")]
    NotPositive(&'static str),
    #[error(
        "--confirm-window and --tx cannot be combined: a channel uses either confirms or \
         transactions"
    )]
    ConfirmsAndTransactions,
    #[error(
        "--ack-every {ack_every} exceeds --prefetch {prefetch}: the consumer would reach \
         its prefetch limit before sending an ack"
    )]
    AckBeyondPrefetch { ack_every: u32, prefetch: u32 },
    #[error(
        "--lag {lag} plus --ack-every {ack_every} exceeds --prefetch {prefetch}: the \
         consumer would reach its prefetch limit before sending an ack"
    )]
    LagBeyondPrefetch {
        lag: u32,
        ack_every: u32,
        prefetch: u32,
    },
    #[error(
        "--stuck-every and --lag need manual acknowledgements: --ack-every must be greater than 0"
    )]
    HeldWithoutAcks,
    #[error("--verify needs bodies of at least {IDENTITY_BYTES} bytes, for their sequence number")]
    TooSmallToVerify,
    #[error("--verify needs at least one producer and one consumer in the same run")]
    NothingToVerify,
    #[error("nothing to do: no producers and no consumers")]
    NothingToDo,
    #[error("at most {PRODUCERS_MAX} producers (times connections per producer) are supported")]
    TooManyProducers,
    #[error("the name {0:?} is longer than {NAME_BYTES_MAX} bytes")]
    NameTooLong(String),
    #[error("--queue-type conflicts with x-queue-type in --queue-args")]
    TwoQueueTypes,
    #[error("--consume-after {after} can never be reached with --messages {messages}")]
    ConsumeNever { after: u64, messages: u64 },
    #[error("streams with --queues above 1 support at most one consumer each")]
    SharedStreams,
    #[error("--vary key needs --exchange and an --exchange-type other than direct, such as topic")]
    VariedKeyUnroutable,
    #[error("--key-per-queue needs --exchange-type direct or topic")]
    KeyPerQueueType,
    #[error("--key-per-queue supports at most {ROUTES_MAX} producers times queues")]
    TooManyRoutes,
    #[error("--vary conflicts with the fixed {0} in --property or --headers; remove one of them")]
    VariedAndFixed(&'static str),
    #[error(transparent)]
    Argument(#[from] ArgumentError),
}

impl LoadOptions {
    /// Returns how many confirms may be outstanding; 0 if confirms are off.
    pub(crate) fn window(&self) -> u32 {
        if self.confirm_per_publish {
            1
        } else {
            self.confirm_window
        }
    }

    /// Returns the number of publishing channels.
    pub(crate) fn publishing_channels(&self) -> u32 {
        self.producers.saturating_mul(self.connections_per_producer)
    }

    /// Returns whether the queues are streams, whose consumers do not share the messages.
    pub(crate) fn uses_streams(&self) -> bool {
        let arguments = self.queue_args.as_ref();
        let argument = arguments.and_then(|given| given.table.get("x-queue-type")?.as_str());
        self.stream_offset.is_some() || self.queue_type.as_deref().or(argument) == Some("stream")
    }

    /// Returns the arguments of `basic.consume`.
    pub(crate) fn consumer_arguments(&self) -> Table {
        let offset = self
            .stream_offset
            .as_deref()
            .map(|text| match text.parse() {
                Ok(number) => Value::I64(number),
                Err(_word) => Value::from(text),
            });
        offset
            .map(|offset| (STREAM_OFFSET, offset))
            .into_iter()
            .collect()
    }

    /// Returns the names of the queues.
    pub(crate) fn queue_names(&self) -> Vec<String> {
        if self.queues == 1 && !self.queue.contains("%d") {
            return vec![self.queue.clone()];
        }
        let pattern = if self.queue.contains("%d") {
            self.queue.clone()
        } else {
            format!("{}-%d", self.queue)
        };
        (1..=self.queues)
            .map(|number| pattern.replace("%d", &number.to_string()))
            .collect()
    }

    /// Returns the routing key for the queue with this index. With `--vary key`, its last word is a
    /// placeholder.
    pub(crate) fn routing_key_for(&self, queue: usize) -> String {
        self.key_for(queue, KEY_WORD)
    }

    /// Returns the binding key of the queue with this index.
    pub(crate) fn binding_key_for(&self, queue: usize) -> String {
        let given = self.binding_key.clone();
        given.unwrap_or_else(|| self.key_for(queue, "*"))
    }

    fn key_for(&self, queue: usize, varying_word: &str) -> String {
        let mut words = vec![self.routing_key.clone()];
        if self.key_per_queue {
            words.push((queue + 1).to_string());
        }
        if self.vary.contains(&Vary::Key) {
            words.push(varying_word.to_owned());
        }
        words.join(".")
    }

    /// Checks the rules that the flags' types cannot express.
    pub(crate) fn check(&self) -> Result<(), OptionError> {
        self.check_numbers()?;
        if self.producers == 0 && (self.consumers == 0 || self.churn.is_some()) {
            return Err(OptionError::NothingToDo);
        }
        if self.publishing_channels() > PRODUCERS_MAX {
            return Err(OptionError::TooManyProducers);
        }
        if self.uses_streams() && self.queues > 1 && self.consumers > self.queues {
            return Err(OptionError::SharedStreams);
        }
        if self.window() > 0 && self.tx > 0 {
            return Err(OptionError::ConfirmsAndTransactions);
        }
        let (ack_every, prefetch) = (self.ack_every, self.prefetch);
        if prefetch > 0 && ack_every > prefetch && !self.poll {
            return Err(OptionError::AckBeyondPrefetch {
                ack_every,
                prefetch,
            });
        }
        if self.stuck_every > 0 || self.lag > 0 {
            if ack_every == 0 {
                return Err(OptionError::HeldWithoutAcks);
            }
            let lag = self.lag;
            if prefetch > 0 && !self.poll && lag.saturating_add(ack_every) > prefetch {
                return Err(OptionError::LagBeyondPrefetch {
                    lag,
                    ack_every,
                    prefetch,
                });
            }
        }
        self.check_verification()?;
        self.check_keys()?;
        self.check_varied_properties()?;
        self.check_names()?;
        match (self.consume_after, self.messages) {
            (Some(after), Some(messages)) if after > messages => {
                Err(OptionError::ConsumeNever { after, messages })
            }
            _ => Ok(()),
        }
    }

    fn check_numbers(&self) -> Result<(), OptionError> {
        let positive = [
            ("rate", self.rate),
            ("consume-rate", self.consume_rate),
            ("time", self.time),
            ("messages", self.messages.map(|messages| messages as f64)),
        ];
        for (name, number) in positive {
            if number.is_some_and(|number| !number.is_finite() || number <= 0.0) {
                return Err(OptionError::NotPositive(name));
            }
        }
        Ok(())
    }

    fn check_verification(&self) -> Result<(), OptionError> {
        if !self.verify {
            return Ok(());
        }
        if self.size.smallest() < IDENTITY_BYTES {
            return Err(OptionError::TooSmallToVerify);
        }
        if self.producers == 0 || self.consumers == 0 || self.churn.is_some() {
            return Err(OptionError::NothingToVerify);
        }
        Ok(())
    }

    fn check_keys(&self) -> Result<(), OptionError> {
        let exchange_type = self.exchange_type.as_str();
        // Without --exchange, the type is direct.
        if self.vary.contains(&Vary::Key) && exchange_type == "direct" {
            return Err(OptionError::VariedKeyUnroutable);
        }
        if !self.key_per_queue {
            return Ok(());
        }
        if !matches!(exchange_type, "direct" | "topic") {
            return Err(OptionError::KeyPerQueueType);
        }
        if u64::from(self.publishing_channels()) * u64::from(self.queues) > ROUTES_MAX {
            return Err(OptionError::TooManyRoutes);
        }
        Ok(())
    }

    fn check_varied_properties(&self) -> Result<(), OptionError> {
        for (part, name) in [
            (Vary::MessageId, "message-id"),
            (Vary::CorrelationId, "correlation-id"),
            (Vary::Timestamp, "timestamp"),
        ] {
            let is_fixed = self.properties.iter().any(|fixed| fixed.name() == name);
            if is_fixed && self.vary.contains(&part) {
                return Err(OptionError::VariedAndFixed(name));
            }
        }
        let headers = self.headers.as_ref();
        let is_fixed = headers.is_some_and(|headers| headers.table.contains_key(TRACE_HEADER));
        if is_fixed && self.vary.contains(&Vary::Trace) {
            return Err(OptionError::VariedAndFixed(TRACE_HEADER));
        }
        Ok(())
    }

    fn check_names(&self) -> Result<(), OptionError> {
        let longest_key = self.routing_key_for(self.queues as usize - 1);
        let keys = [
            self.exchange.as_ref(),
            Some(&longest_key),
            self.binding_key.as_ref(),
        ];
        let queue_names = self.queue_names();
        let longest = queue_names.iter().max_by_key(|name| name.len());
        for name in keys.into_iter().chain([longest]).flatten() {
            if name.len() > NAME_BYTES_MAX {
                return Err(OptionError::NameTooLong(name.clone()));
            }
        }
        let argument = self
            .queue_args
            .as_ref()
            .and_then(|arguments| arguments.table.get("x-queue-type"));
        match (&self.queue_type, argument) {
            (Some(flag), Some(argument)) if argument.as_str() != Some(flag) => {
                Err(OptionError::TwoQueueTypes)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
