//! The counters of listeners and pools at one moment.

use std::time::Duration;

use serde::Serialize;

/// The state of all listeners and publisher pools.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Snapshot {
    /// The listeners, by name.
    pub listeners: Vec<ListenerSnapshot>,
    /// The publisher pools, in the order in which they were opened.
    pub pools: Vec<PublisherSnapshot>,
    /// Why the current content of the watched file is not in effect.
    pub config_error: Option<String>,
}

/// What a listener is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ListenerState {
    /// It creates its first handlers and connects.
    #[default]
    Starting,
    /// Every lane has a consumer.
    Consuming,
    /// It has lost a consumer and tries to get it back.
    Reconnecting,
    /// It has no consumers until it is resumed.
    Paused,
    /// It finishes the messages that it has received.
    Draining,
    /// It has ended.
    Stopped,
}

/// The state of one listener.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct ListenerSnapshot {
    /// Its name.
    pub name: String,
    /// Its queue.
    pub queue: String,
    /// What it is doing.
    pub state: ListenerState,
    /// The number of lanes.
    pub lanes: usize,
    /// The effective prefetch of each lane.
    pub prefetch: u16,
    /// Its handlers. `in_use` are busy, `waiters` are prefetched messages, and `hold` is the time
    /// in the handler.
    pub handlers: PoolSnapshot,
    /// Deliveries. Each is counted in `handled` when it ends.
    pub received: u64,
    /// Deliveries that had the `redelivered` flag.
    pub redelivered: u64,
    /// How deliveries ended.
    pub handled: Handled,
    /// Handlers that returned an error.
    pub errors: u64,
    /// Handlers that panicked.
    pub panics: u64,
    /// Handlers that were cancelled at their deadline.
    pub timeouts: u64,
    /// Outcomes that came after their channel had closed. The broker delivers those messages again.
    pub late_acks: u64,
    /// How often a delivery reached half of `consumer_timeout`.
    pub ack_timeout_near: u64,
    /// What limited the listener, and for how long.
    pub blocked_seconds: BlockedSeconds,
    /// The outages from which it has recovered.
    pub reconnects: Durations,
    /// The most recent reason for losing a consumer, or for failing to get it back.
    pub last_error: Option<String>,
}

/// Deliveries by [`Outcome`](crate::Outcome).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Handled {
    /// Acknowledged.
    pub ack: u64,
    /// Returned for a retry.
    pub retry: u64,
    /// Dead-lettered.
    pub dead: u64,
    /// Requeued.
    pub requeue: u64,
    /// Discarded.
    pub drop: u64,
    /// Left to the broker without an outcome: the channel closed before a handler was free, or the
    /// time for draining ran out.
    pub abandoned: u64,
}

impl Handled {
    /// Returns the sum.
    pub fn total(&self) -> u64 {
        self.ack + self.retry + self.dead + self.requeue + self.drop + self.abandoned
    }
}

/// A listener's time, divided by what limited it. Each moment counts for the first cause that
/// applies, so the sum is the listener's age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct BlockedSeconds {
    /// It was starting or reconnecting.
    pub disconnected: f64,
    /// It was paused or draining.
    pub paused: f64,
    /// A handler published on a connection that the broker had blocked.
    pub broker_blocked: f64,
    /// A handler had waited for a confirm for more than 250 ms.
    pub broker_held: f64,
    /// A handler waited for a publisher channel.
    pub no_channel: f64,
    /// A message waited for a handler.
    pub no_handler: f64,
    /// Nothing was waiting: the listener kept up with its queue.
    pub no_message: f64,
}

/// The state of one publisher pool of one login.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PublisherSnapshot {
    /// The name of the pool.
    pub name: String,
    /// `user@host:port/vhost`.
    pub login: String,
    /// Its channels.
    pub channels: PoolSnapshot,
    /// Its replies to queues. Direct replies are not cached.
    pub reply_cache: ReplyCacheCounts,
}

/// How often a reply used the same channel as the previous reply to its queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ReplyCacheCounts {
    /// It did.
    pub hit: u64,
    /// The queue was not in the cache, or its channel was busy or closed.
    pub miss: u64,
    /// Entries that were removed for their age or to make space.
    pub evict: u64,
}

/// The state of a pool of handlers or channels.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct PoolSnapshot {
    /// Members, idle or in use.
    pub size: usize,
    /// Members in use.
    pub in_use: usize,
    /// Idle members.
    pub idle: usize,
    /// The effective minimum.
    pub min: usize,
    /// The effective maximum.
    pub max: usize,
    /// Callers that are waiting.
    pub waiters: usize,
    /// The most that have waited at once.
    pub waiters_peak: usize,
    /// The time during which `max` members were in use.
    pub at_max_seconds: f64,
    /// Requests for a member, by result.
    pub acquires: Acquires,
    /// The waits, however they ended.
    pub wait: Durations,
    /// The times from taking a member to returning it.
    pub hold: Durations,
    /// The times to create a member.
    pub create: Durations,
    /// Created members, by reason.
    pub created: Created,
    /// Failed attempts to create a member.
    pub create_errors: u64,
    /// Closed members, by reason.
    pub closed: Closed,
    /// How often a caller had to wait within a minute after the pool had shrunk.
    pub regret: u64,
}

/// Requests for a member of a pool. Each is counted once, when it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Acquires {
    /// Served at once.
    pub direct: u64,
    /// Served after a wait.
    pub waited: u64,
    /// Not served within `acquire_timeout`.
    pub timed_out: u64,
    /// Refused because of `max_waiters` or a shutdown.
    pub rejected: u64,
    /// The caller dropped its future while it waited.
    pub cancelled: u64,
}

impl Acquires {
    /// Returns the sum.
    pub fn total(&self) -> u64 {
        self.direct + self.waited + self.timed_out + self.rejected + self.cancelled
    }
}

/// Created members of a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Created {
    /// At the start, up to the minimum.
    pub warm: u64,
    /// Because work was waiting.
    pub grow: u64,
    /// To get back to the minimum.
    pub replace: u64,
}

impl Created {
    /// Returns the sum.
    pub fn total(&self) -> u64 {
        self.warm + self.grow + self.replace
    }
}

/// Closed members of a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Closed {
    /// Not needed any more.
    pub shrink: u64,
    /// Older than `max_lifetime`.
    pub lifetime: u64,
    /// Left in an unknown state by a panic, a timeout or a dropped future.
    pub error: u64,
    /// Closed by the broker, or lost with the connection.
    pub broker: u64,
    /// Removed by a lower maximum or a shutdown.
    pub user: u64,
}

impl Closed {
    /// Returns the sum.
    pub fn total(&self) -> u64 {
        self.shrink + self.lifetime + self.error + self.broker + self.user
    }
}

/// A summary of measured durations. The `metrics` facade gets each of them, as a histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Durations {
    /// Their number.
    pub count: u64,
    /// Their sum.
    pub total_seconds: f64,
    /// The longest.
    pub max_seconds: f64,
}

impl Durations {
    pub(crate) fn record(&mut self, duration: Duration, histogram: &metrics::Histogram) {
        let seconds = duration.as_secs_f64();
        self.count += 1;
        self.total_seconds += seconds;
        self.max_seconds = self.max_seconds.max(seconds);
        histogram.record(seconds);
    }
}
