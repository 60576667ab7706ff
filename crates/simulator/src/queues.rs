//! The queues of a run. Each stands for one workload, and a seed uses some of them.

mod failing;
mod sources;

use std::time::Duration;

use amqp::{Table, Value};
use broker_core::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use broker_core::queue::RemovalReason;

pub(crate) use self::failing::{Failing, Failure, Order, Trouble};
pub(crate) use self::sources::{Cause, Obstacle, SOURCES_MAX, Source};

/// The virtual host of the queues outside the pipeline.
pub(crate) const VHOST: &str = "/";

/// The virtual host of a stage of the pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Site {
    East,
    West,
    /// On the other broker.
    Remote,
}

impl Site {
    pub(crate) fn vhost(self) -> &'static str {
        match self {
            Self::East => "east",
            Self::West => "west",
            Self::Remote => "remote",
        }
    }
}

/// The capacity of the queues that [have one](Queue::has_capacity), the `x-max-length` of [`Queue::MaxLength`] and
/// the `x-group-max-length` of [`Queue::GroupLength`].
pub(crate) const LENGTH_LIMIT: usize = 6;
/// The `x-delivery-limit` of the queues whose consumers often requeue.
const DELIVERY_LIMIT: u32 = 3;
/// The delivery limit of a quorum queue that sets none.
pub(crate) const DEFAULT_DELIVERY_LIMIT: u32 = 20;
/// A delivery limit that no message of a run reaches.
const UNREACHED_DELIVERY_LIMIT: u32 = 10_000;
/// The most unconfirmed messages of a publisher.
pub(crate) const PUBLISH_WINDOW: usize = 4;
/// The most unacknowledged deliveries of a consumer, except in a failing queue.
pub(crate) const PREFETCH: usize = 4;
/// A message's group is its id modulo this.
pub(crate) const GROUP_COUNT: u64 = 3;

/// The header that names a message's group.
pub(crate) const GROUP_HEADER: &str = "group";

/// The deliveries per second, the burst and the `x-max-unacked` of [`Queue::Throttled`].
pub(crate) const DELIVERY_RATE: u32 = 10;
pub(crate) const DELIVERY_BURST: u32 = 2;
pub(crate) const MAX_UNACKED: usize = 3;

/// Returns how long after its publish a scheduled message is due.
pub(crate) fn scheduled_delay(message: u64) -> Duration {
    Duration::from_millis([0, 300, 1_000, 4_000][message as usize % 4])
}

/// Returns whether a removal drops a dead letter for want of a place.
pub(crate) fn is_giving_way(is_in_default_queue: bool, reason: RemovalReason) -> bool {
    use RemovalReason::{DeadLetterCycle, DeadLetterRefused, DeadLetterUnroutable, MaxLength};
    matches!(
        reason,
        DeadLetterCycle | DeadLetterRefused | DeadLetterUnroutable
    ) || is_in_default_queue && reason == MaxLength
}

/// The `x-expires` of [`Queue::Expiring`].
pub(crate) const UNUSED_TIME: Duration = Duration::from_secs(2);

/// The delay of a delayed exchange and of a retry, and the short TTLs.
pub(crate) const DELAY: Duration = Duration::from_millis(400);

pub(crate) const ACK_TIMEOUT: Duration = Duration::from_secs(1);

/// The `x-hold-timeout` of [`Queue::Results`].
pub(crate) const RESULT_HOLD_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The direct exchange in front of [`Queue::Routed`].
pub(crate) const EXCHANGE: &str = "routes";

/// A queue. It is a quorum queue, unless it [is classic](Self::is_classic) or a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Queue {
    /// Has no consumer until the end, so its messages reach segments and snapshots.
    Backlog,
    /// Has competing consumers, one of which polls with `basic.get`.
    Work,
    /// Has one consumer that often closes its channel.
    Reconnects,
    /// A durable classic queue.
    Classic,
    /// A durable classic queue that an operator converts to a quorum queue. The checks keep treating it as a
    /// classic one, but know where it is.
    Converted,
    /// Like `Jobs`, with results for `Converted`.
    ConvertedJobs,
    /// Has a delivery limit, and consumers that often requeue or reject.
    Retries,
    /// The at-least-once dead-letter target of `Retries`, and in the end the target of each `Source`.
    DeadLetters,
    /// Has a delivery limit, no dead-letter exchange, and consumers that often requeue.
    NoExchange,
    /// Like `Retries`, but its dead letters are at-most-once and have no route.
    Unroutable,
    /// The default dead-letter queue, which the broker creates on first use.
    DefaultDeadLetters,
    /// Its dead letters have no place until the faults are over.
    Source(Source),
    /// A target of those that rejects publishes when it is full.
    FullTarget,
    /// Its workers fail.
    Failing(Failing),
    /// Blocks its publishers when it is full.
    Capacity,
    /// Rejects publishes when it is full.
    MaxLength,
    /// Its publishers and consumers commit and roll back.
    Transactions,
    /// Has a single active consumer.
    SingleActive,
    /// Is reached through bindings that keep changing.
    Routed,
    /// Its messages have delivery times, and an operator discards some of them.
    Scheduled,
    /// Remembers keys for longer than any run, and its publishers send messages again.
    Deduplicated,
    /// Has [`GROUP_COUNT`] ordered groups.
    Grouped,
    /// Has fair groups, and rejects publishes to a full one.
    GroupLength,
    /// A message replaces the older ones with its [`GROUP_HEADER`].
    KeepLast,
    /// The same, and it takes their place.
    KeepUpdate,
    /// Has a delivery rate, and a limit on unacknowledged messages.
    Throttled,
    /// Has one consumer with automatic acks, which stays connected.
    AutoAcked,
    /// The same with `basic.get`.
    Fetched,
    /// Its publisher uses no confirms, and stays connected.
    Plain,
    PlainClassic,
    /// Its consumers publish a result without a confirm, and then ack.
    Jobs,
    /// Gets those results. It has a slow consumer, a capacity and a short hold timeout.
    Results,
    /// Like `Jobs`, with results for `ClassicResults`.
    ClassicJobs,
    /// A classic queue with a capacity.
    ClassicResults,
    /// Is kept full. Its consumer retries jobs: it publishes to it, with or without a confirm, and then acks.
    Retried,
    /// A client purges it, deletes it with and without conditions, and declares it again.
    Purged,
    PurgedClassic,
    /// Is deleted when its last consumer leaves.
    AutoDelete,
    /// Is deleted when it has not been used for [`UNUSED_TIME`].
    Expiring,
    /// Its messages have a TTL of ten minutes, which no script lasts.
    LongTtl,
    /// Is deleted with the connection of its consumer.
    Exclusive,
    /// Closes the channel of a consumer that holds a delivery for [`ACK_TIMEOUT`].
    TimeoutClose,
    /// Cancels such a consumer.
    TimeoutCancel,
    /// Not a queue: direct replies to a requester that stays connected.
    Replies,
    /// A stream without retention, whose consumer has a named offset.
    Stream,
    /// A stream that keeps only its newest messages.
    TrimmedStream,
    /// The stage of the [pipeline](crate::pipeline) with this number. Its plan has its settings.
    Stage(u8),
    /// The messages that wait in the delayed exchange of the stage with this number. No client sees it.
    DelayStore(u8),
    /// Gets a copy of what enters the last stage, and has a slow consumer.
    Sibling,
    /// The default dead-letter queue of one of the pipeline's virtual hosts.
    SiteDeadLetters(Site),
}

/// The queues that try the work queue features alone.
pub(crate) const WORK_QUEUES: [Queue; 4] = [
    Queue::Scheduled,
    Queue::Deduplicated,
    Queue::Grouped,
    Queue::Throttled,
];

/// The work queues that limit the messages with one key.
pub(crate) const KEYED_QUEUES: [Queue; 3] =
    [Queue::GroupLength, Queue::KeepLast, Queue::KeepUpdate];

/// The queues whose messages leave without an ack, or enter without a confirm.
pub(crate) const REMOVAL_QUEUES: [Queue; 10] = [
    Queue::AutoAcked,
    Queue::Fetched,
    Queue::Plain,
    Queue::PlainClassic,
    Queue::Purged,
    Queue::PurgedClassic,
    Queue::AutoDelete,
    Queue::Expiring,
    Queue::Exclusive,
    Queue::Replies,
];

/// The queues whose consumers publish before they ack.
pub(crate) const JOB_QUEUES: [Queue; 3] = [Queue::Jobs, Queue::ClassicJobs, Queue::Retried];

impl Queue {
    /// Returns whether its messages are on one node only. A stage has its kind in the plan.
    pub(crate) fn is_classic(self) -> bool {
        matches!(
            self,
            Self::Classic
                | Self::Converted
                | Self::PlainClassic
                | Self::ClassicResults
                | Self::PurgedClassic
                | Self::Replies
        ) || self.is_temporary()
            || self.source().is_some_and(|own| own.is_classic)
    }

    pub(crate) fn source(self) -> Option<Source> {
        match self {
            Self::Source(source) => Some(source),
            _ => None,
        }
    }

    pub(crate) fn failing(self) -> Option<Failing> {
        match self {
            Self::Failing(failing) => Some(failing),
            _ => None,
        }
    }

    /// Returns the order that it keeps when deliveries fail.
    pub(crate) fn order(self) -> Order {
        match self {
            Self::Grouped => Order::Groups,
            Self::SingleActive => Order::SingleActive,
            Self::Failing(failing) => failing.order,
            _ => Order::Any,
        }
    }

    /// Returns the most unacknowledged deliveries of one of its consumers.
    pub(crate) fn prefetch(self) -> usize {
        self.failing().map_or(PREFETCH, Failing::prefetch)
    }

    /// Returns whether it is a source whose messages die of this cause.
    pub(crate) fn has_cause(self, cause: Cause) -> bool {
        self.source().is_some_and(|own| own.cause == cause)
    }

    /// Returns whether the broker deletes it when it is unused.
    pub(crate) fn is_temporary(self) -> bool {
        matches!(self, Self::AutoDelete | Self::Expiring | Self::Exclusive)
    }

    pub(crate) fn is_purged(self) -> bool {
        matches!(self, Self::Purged | Self::PurgedClassic)
    }

    /// Returns whether a client deletes it, and declares it again.
    pub(crate) fn is_redeclared(self) -> bool {
        self.is_purged() || self.source().is_some_and(|own| own.is_deleted)
    }

    /// Returns whether there are times at which it does not exist.
    pub(crate) fn may_be_absent(self) -> bool {
        self.is_temporary() || self.is_redeclared() || self == Self::Replies
    }

    /// Returns whether others may delete it while its home is cut off and accepts messages for it.
    fn may_have_unleased_dead_letters(self) -> bool {
        self.is_temporary() || self == Self::PurgedClassic
    }

    pub(crate) fn has_automatic_acks(self) -> bool {
        matches!(self, Self::AutoAcked | Self::Fetched | Self::Replies)
    }

    pub(crate) fn has_plain_publishers(self) -> bool {
        matches!(
            self,
            Self::Plain | Self::PlainClassic | Self::Results | Self::ClassicResults
        )
    }

    /// Returns the queue to which its consumers publish before they ack.
    pub(crate) fn result_queue(self) -> Option<Self> {
        match self {
            Self::Jobs => Some(Self::Results),
            Self::ClassicJobs => Some(Self::ClassicResults),
            Self::ConvertedJobs => Some(Self::Converted),
            Self::Retried => Some(self),
            _ => None,
        }
    }

    /// Returns whether it blocks its publishers at [`LENGTH_LIMIT`].
    pub(crate) fn has_capacity(self) -> bool {
        matches!(
            self,
            Self::Capacity | Self::Results | Self::ClassicResults | Self::Retried
        )
    }

    /// Returns whether its messages can reach the default dead-letter queue without having died.
    pub(crate) fn needs_default_dead_letter_queue(self) -> bool {
        self.may_have_unleased_dead_letters()
            || self.has_plain_publishers()
            || self == Self::Converted
            || self.result_queue().is_some()
    }

    pub(crate) fn is_in_pipeline(self) -> bool {
        matches!(
            self,
            Self::Stage(_) | Self::Sibling | Self::SiteDeadLetters(_)
        )
    }

    /// Returns whether it gets its messages from this queue of the pipeline.
    pub(crate) fn follows(self, source: Self) -> bool {
        match (source, self) {
            (Self::Stage(from), Self::Stage(to) | Self::DelayStore(to)) => from + 1 == to,
            (Self::DelayStore(from), Self::Stage(to)) => from == to,
            _ => false,
        }
    }

    pub(crate) fn is_work_queue(self) -> bool {
        WORK_QUEUES.contains(&self) || KEYED_QUEUES.contains(&self) || self.order() == Order::Groups
    }

    pub(crate) fn replaces_messages(self) -> bool {
        matches!(self, Self::KeepLast | Self::KeepUpdate)
    }

    /// Returns whether the broker creates it on first use.
    pub(crate) fn is_default_dead_letter_queue(self) -> bool {
        matches!(self, Self::DefaultDeadLetters | Self::SiteDeadLetters(_))
    }

    pub(crate) fn is_stream(self) -> bool {
        matches!(self, Self::Stream | Self::TrimmedStream)
    }

    /// Returns the queue in which its dead letters must arrive.
    pub(crate) fn dead_letter_target(self) -> Option<Self> {
        match self {
            Self::Retries => Some(Self::DeadLetters),
            Self::NoExchange | Self::Unroutable | Self::Failing(_) => {
                Some(Self::DefaultDeadLetters)
            }
            _ => None,
        }
    }

    /// Returns whether AMQP would drop those of its dead letters that no route takes. They may give way,
    /// unless they have exceeded the delivery limit.
    pub(crate) fn has_spare_dead_letters(self) -> bool {
        matches!(self, Self::Unroutable | Self::DelayStore(_))
            || self.source().is_some_and(|own| !own.is_at_least_once)
    }

    /// Returns the queues in which its dead letters may arrive.
    pub(crate) fn dead_letter_places(self) -> Vec<Self> {
        let Some(source) = self.source() else {
            return Vec::from_iter(self.dead_letter_target());
        };
        let mut places = vec![Self::DefaultDeadLetters];
        places.extend(source.obstacle.map(|_| Self::DeadLetters));
        places.extend((source.obstacle == Some(Obstacle::FullTarget)).then_some(Self::FullTarget));
        places
    }

    pub(crate) fn is_dead_letter_target(self) -> bool {
        matches!(
            self,
            Self::DeadLetters | Self::DefaultDeadLetters | Self::FullTarget
        )
    }

    /// Returns the arguments of a consumer.
    pub(crate) fn consumer_arguments(self) -> Table {
        let mut table = Table::default();
        if self.is_stream() {
            table.push("x-stream-offset", "first");
        }
        if self == Self::Stream {
            table.push("x-stream-offset-name", "reader");
        }
        table
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Backlog => "backlog",
            Self::DelayStore(_) => "a delayed exchange",
            Self::Work => "work",
            Self::Reconnects => "reconnects",
            Self::Classic => "classic",
            Self::Converted => "converted",
            Self::ConvertedJobs => "converted-jobs",
            Self::Retries => "retries",
            Self::DeadLetters => "dead-letters",
            Self::NoExchange => "no-exchange",
            Self::Unroutable => "unroutable",
            Self::DefaultDeadLetters | Self::SiteDeadLetters(_) => DEFAULT_DEAD_LETTER_QUEUE,
            Self::Source(source) => source.name(),
            Self::FullTarget => "full-target",
            Self::Failing(_) => "failing",
            Self::Capacity => "capacity",
            Self::MaxLength => "max-length",
            Self::Transactions => "transactions",
            Self::SingleActive => "single-active",
            Self::Routed => "routed",
            Self::Scheduled => "scheduled",
            Self::Deduplicated => "deduplicated",
            Self::Grouped => "grouped",
            Self::GroupLength => "group-length",
            Self::KeepLast => "keep-last",
            Self::KeepUpdate => "keep-update",
            Self::Throttled => "throttled",
            Self::AutoAcked => "auto-acked",
            Self::Fetched => "fetched",
            Self::Plain => "plain",
            Self::PlainClassic => "plain-classic",
            Self::Jobs => "jobs",
            Self::Results => "results",
            Self::ClassicJobs => "classic-jobs",
            Self::ClassicResults => "classic-results",
            Self::Retried => "retried",
            Self::Purged => "purged",
            Self::PurgedClassic => "purged-classic",
            Self::AutoDelete => "auto-delete",
            Self::Expiring => "expiring",
            Self::LongTtl => "long-ttl",
            Self::Exclusive => "exclusive",
            Self::Replies => "amq.rabbitmq.reply-to",
            Self::TimeoutClose => "timeout-close",
            Self::TimeoutCancel => "timeout-cancel",
            Self::Stream => "stream",
            Self::TrimmedStream => "trimmed-stream",
            Self::Stage(number) => {
                ["stage-0", "stage-1", "stage-2", "stage-3"][usize::from(number)]
            }
            Self::Sibling => "sibling",
        }
    }

    /// Returns the delivery limit. Only a queue that has one counts deliveries lost in a crash.
    pub(crate) fn delivery_limit(self) -> Option<u32> {
        match self {
            Self::Retries | Self::NoExchange | Self::Unroutable => Some(DELIVERY_LIMIT),
            Self::Failing(failing) => {
                Some(failing.set_limit.map_or(DEFAULT_DELIVERY_LIMIT, u32::from))
            }
            _ if self.has_cause(Cause::DeliveryLimit) => Some(1),
            _ if self == Self::Routed || self.is_dead_letter_target() || self.is_classic() => None,
            _ => Some(UNREACHED_DELIVERY_LIMIT),
        }
    }

    pub(crate) fn arguments(self) -> Table {
        let mut table = Table::default();
        if self == Self::Expiring {
            table.push("x-expires", Value::I64(UNUSED_TIME.as_millis() as i64));
        }
        if self == Self::LongTtl {
            table.push("x-message-ttl", Value::I64(600_000));
        }
        if self == Self::PlainClassic {
            // It is never reached, but makes the home report the length to the other nodes.
            table.push("x-capacity-messages", Value::I64(1_000_000));
        }
        if self.has_capacity() {
            table.push("x-capacity-messages", Value::I64(LENGTH_LIMIT as i64));
        }
        if let Some(source) = self.source() {
            source.push_arguments(&mut table);
        }
        if self.is_classic() {
            table.push("x-queue-type", "classic");
            return table;
        }
        if self.is_stream() {
            table.push("x-queue-type", "stream");
            if self == Self::TrimmedStream {
                table.push("x-max-length-bytes", Value::I64(20_000));
                table.push("x-stream-max-segment-size-bytes", Value::I64(4_000));
            }
            return table;
        }
        table.push("x-queue-type", "quorum");

        if let Some(failing) = self.failing() {
            failing.push_arguments(&mut table);
            return table;
        }
        let delivery_limit = self.delivery_limit().map_or(-1, i64::from);
        table.push("x-delivery-limit", Value::I64(delivery_limit));
        let length_limit = Value::I64(LENGTH_LIMIT as i64);
        match self {
            Self::Reconnects => table.push("x-consumer-disconnected-timeout", Value::I64(1_000)),
            Self::Retries => {
                table.push("x-dead-letter-exchange", "");
                table.push("x-dead-letter-routing-key", Self::DeadLetters.name());
                table.push("x-dead-letter-strategy", "at-least-once");
            }
            Self::Unroutable => {
                table.push("x-dead-letter-exchange", EXCHANGE);
                table.push("x-dead-letter-routing-key", "unbound");
                table.push("x-dead-letter-strategy", "at-most-once");
            }
            Self::Results => {
                let timeout_ms = RESULT_HOLD_TIMEOUT.as_millis() as i64;
                table.push("x-hold-timeout", Value::I64(timeout_ms));
            }
            Self::MaxLength | Self::FullTarget => {
                table.push("x-max-length", length_limit);
                table.push("x-overflow", "reject-publish");
            }
            Self::Deduplicated => {
                table.push("x-message-deduplication", Value::Bool(true));
                table.push("x-deduplication-property", "message_id");
                table.push("x-deduplication-window", Value::I64(7 * 86_400_000));
            }
            Self::TimeoutClose | Self::TimeoutCancel => {
                let action = if self == Self::TimeoutClose {
                    "close"
                } else {
                    "cancel"
                };
                table.push(
                    "x-consumer-timeout",
                    Value::I64(ACK_TIMEOUT.as_millis() as i64),
                );
                table.push("x-consumer-timeout-action", action);
            }
            Self::Grouped => table.push("x-group-header", GROUP_HEADER),
            Self::GroupLength => {
                table.push("x-group-header", GROUP_HEADER);
                table.push("x-group-max-unacked", Value::I64(0));
                table.push("x-group-max-length", length_limit);
            }
            Self::KeepLast | Self::KeepUpdate => {
                let keep = if self == Self::KeepLast {
                    "last"
                } else {
                    "update"
                };
                table.push("x-message-deduplication", Value::Bool(true));
                table.push("x-deduplication-header", GROUP_HEADER);
                table.push("x-deduplication-keep", keep);
            }
            Self::Throttled => {
                table.push("x-delivery-rate", Value::U32(DELIVERY_RATE));
                table.push("x-delivery-burst", Value::U32(DELIVERY_BURST));
                table.push("x-max-unacked", Value::I64(MAX_UNACKED as i64));
            }
            Self::SingleActive => table.push("x-single-active-consumer", Value::Bool(true)),
            _ => {}
        }
        table
    }

    pub(crate) fn publishers(self) -> usize {
        match self {
            Self::Results | Self::ClassicResults => 0,
            _ if self.is_dead_letter_target() => 0,
            Self::Backlog
            | Self::Capacity
            | Self::MaxLength
            | Self::Routed
            | Self::Retried
            | Self::Converted
            | Self::Deduplicated => 2,
            _ if KEYED_QUEUES.contains(&self) => 2,
            _ => 1,
        }
    }

    /// Returns the number of consumers while there are faults.
    pub(crate) fn consumers(self) -> usize {
        match self {
            Self::Backlog => 0,
            Self::Work
            | Self::Jobs
            | Self::ClassicJobs
            | Self::Converted
            | Self::ConvertedJobs
            | Self::Retries
            | Self::NoExchange
            | Self::Unroutable
            | Self::Failing(_)
            | Self::Grouped
            | Self::Throttled => 2,
            Self::SingleActive => 3,
            _ => 1,
        }
    }

    /// Returns whether only a missing leader or majority keeps its publishes from being confirmed.
    pub(crate) fn always_confirms(self) -> bool {
        use Queue::{Backlog, Reconnects, SingleActive, Work};
        matches!(self, Backlog | Work | Reconnects | SingleActive)
            || self.dead_letter_target().is_some()
            || self
                .source()
                .is_some_and(|own| !(own.is_classic || own.is_deleted || own.may_block()))
            || self.is_stream()
    }
}
