//! What each policy key and queue argument does. An argument is listed without its prefix `x-`.

/// The settings that are accepted only for compatibility.
const WITHOUT_EFFECT: &[&str] = &[
    "max-in-memory-bytes",
    "max-in-memory-length",
    "queue-mode",
    "queue-version",
    "stream-filter-size-bytes",
    "target-group-size",
];

const DESCRIPTIONS: &[(&str, &str)] = &[
    (
        "alternate-exchange",
        "The exchange that receives the messages that cannot be routed",
    ),
    (
        "capacity",
        "Publishers are blocked while the queue has more bytes than this",
    ),
    (
        "capacity-messages",
        "Publishers are blocked while the queue has more messages than this",
    ),
    (
        "consumer-disconnected-timeout",
        "How long a consumer on a silent node keeps its deliveries, up to cluster.node_timeout",
    ),
    (
        "consumer-timeout",
        "How long a consumer may take to acknowledge a delivery",
    ),
    (
        "consumer-timeout-action",
        "What happens to a consumer that exceeds consumer-timeout",
    ),
    (
        "dead-letter-exchange",
        "The exchange for rejected, expired and dropped messages; empty for the default exchange",
    ),
    (
        "dead-letter-routing-key",
        "The routing key of dead letters; by default each keeps its own",
    ),
    (
        "dead-letter-strategy",
        "With at-least-once, a dead letter stays until its target confirms it",
    ),
    (
        "deduplication-header",
        "The header that has the deduplication key",
    ),
    (
        "deduplication-keep",
        "Whether the first or the last message with a key is kept",
    ),
    (
        "deduplication-max-keys",
        "The most keys that are remembered after their messages have left",
    ),
    (
        "deduplication-property",
        "The property that has the deduplication key, instead of a header",
    ),
    (
        "deduplication-window",
        "How long after its first arrival a key is remembered",
    ),
    (
        "delayed-retry-jitter",
        "The most, in percent, by which a retry's delay is randomly shortened",
    ),
    ("delayed-retry-max", "The longest delay of a retry"),
    (
        "delayed-retry-min",
        "The first delay of a retry; required with delayed-retry-type",
    ),
    (
        "delayed-retry-multiplier",
        "The factor by which each delay grows; by default it grows linearly",
    ),
    (
        "delayed-retry-type",
        "Which requeued messages wait before they are delivered again",
    ),
    (
        "delivery-burst",
        "Deliveries that an idle queue may save up",
    ),
    (
        "delivery-limit",
        "The requeues after which a message is dead-lettered; negative for no limit",
    ),
    (
        "delivery-limit-counts",
        "Whether all returns or only failures count towards delivery-limit",
    ),
    (
        "default-dead-letter-queue",
        "Whether messages that would otherwise be lost go to sluicemq.dead-letters",
    ),
    (
        "delivery-rate",
        "Deliveries per period, for all consumers together",
    ),
    ("delivery-rate-period", "The period of the delivery rate"),
    (
        "expire-anywhere",
        "Whether messages also expire behind the head of the queue",
    ),
    (
        "expires",
        "The queue is deleted when it has been unused for this long",
    ),
    (
        "federation-upstream",
        "The upstream from which messages are federated",
    ),
    (
        "federation-upstream-pattern",
        "Federates from the upstreams whose names match this regular expression",
    ),
    (
        "federation-upstream-set",
        "Federates from this set of upstreams; the set all has every upstream",
    ),
    (
        "flow-resume-capacity",
        "The bytes at which blocked publishers resume; by default the capacity",
    ),
    (
        "flow-resume-messages",
        "The messages at which blocked publishers resume; by default 80 % of the capacity",
    ),
    ("group-header", "The header that names a message's group"),
    (
        "group-max-unacked",
        "Messages of one group that may be in progress at once; 0 is unlimited",
    ),
    (
        "group-property",
        "The property that names a message's group, instead of a header",
    ),
    (
        "hold-timeout",
        "How long a blocked publisher's message waits before it is nacked",
    ),
    ("initial-cluster-size", "The number of a stream's replicas"),
    (
        "max-age",
        "How long a stream keeps its messages: a number and Y, M, D, h, m or s",
    ),
    (
        "max-consumers",
        "Further consumers are refused at this number",
    ),
    (
        "max-length",
        "The most ready messages; overflow says what happens beyond it",
    ),
    (
        "max-length-bytes",
        "The most bytes of ready messages, or those beyond which a stream drops its oldest",
    ),
    ("max-priority", "The highest priority of a message"),
    ("max-unacked", "Unacknowledged messages of the whole queue"),
    (
        "memory-high-water",
        "The percentage of memory-limit above which messages move to disk",
    ),
    (
        "memory-limit",
        "Publishers are blocked while the queue has this many bytes in memory",
    ),
    (
        "message-deduplication",
        "Drops a message whose key the queue already knows",
    ),
    (
        "message-ttl",
        "How long a message may wait before it expires",
    ),
    ("overflow", "What happens at the length limit"),
    (
        "poison-loop-returns",
        "More requeues of a message per minute are reported; 0 turns this off",
    ),
    ("qpid-capacity", "Another name of x-capacity"),
    (
        "qpid-flow-resume-capacity",
        "Another name of x-flow-resume-capacity",
    ),
    ("qpid.group_header_key", "Qpid's name for x-group-header"),
    (
        "queue-leader-locator",
        "With balanced, a new classic queue is placed on the node that has the fewest",
    ),
    (
        "queue-master-locator",
        "Another name of x-queue-leader-locator",
    ),
    (
        "queue-type",
        "A classic queue is on one node, a quorum queue is replicated, and a stream is a log",
    ),
    ("quorum-initial-group-size", "The number of replicas"),
    (
        "single-active-consumer",
        "Whether only one consumer at a time receives messages",
    ),
    (
        "stream-max-segment-size-bytes",
        "The size of the segments in which a stream drops its oldest messages",
    ),
];

pub(super) fn has_effect(key: &str) -> bool {
    !WITHOUT_EFFECT.contains(&key)
}

/// Returns the description of a setting, or an empty string if it has none.
pub(super) fn description(key: &str) -> &'static str {
    if !has_effect(key) {
        return "Accepted for compatibility with RabbitMQ; has no effect";
    }
    let found = DESCRIPTIONS.iter().find(|(name, _)| *name == key);
    found.map_or("", |(_, description)| *description)
}
