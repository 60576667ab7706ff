//! Incidents: problems with a queue or a client that an operator may want to investigate.
//!
//! Each incident is logged and counted, and the most recent ones are kept for listings.

use std::collections::VecDeque;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::client_patterns::ClientPattern;
use broker_core::queue::TimeoutAction;
use broker_core::{ConsumerTag, QueueName, UserName, VhostName};
use parking_lot::Mutex;

use crate::base::clock;

/// The maximum number of incidents kept for listings. Each takes about 200 bytes.
pub const INCIDENTS_KEPT_MAX: usize = 1_000;

/// Why a queue cannot deliver its dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeadLetterFailure {
    /// The dead-letter exchange does not exist.
    ExchangeMissing,
    /// The dead-letter exchange does not route them to any queue.
    NoRoute,
    /// A target queue refused them, or could not be reached.
    Refused,
    /// The stored message cannot be read.
    Unreadable,
    /// The default dead-letter queue is full.
    DefaultQueueFull,
    /// Each would be stored several times, and a disk alarm is set.
    DiskAlarm,
}

impl fmt::Display for DeadLetterFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DeadLetterFailure::ExchangeMissing => "the dead-letter exchange does not exist",
            DeadLetterFailure::NoRoute => {
                "the dead-letter exchange does not route them to any queue"
            }
            DeadLetterFailure::Refused => {
                "a target queue did not accept them: it is full, unreachable or changing its leader"
            }
            DeadLetterFailure::Unreadable => "a stored message cannot be read",
            DeadLetterFailure::DefaultQueueFull => "the default dead-letter queue is full",
            DeadLetterFailure::DiskAlarm => "each goes to several queues, and a disk alarm is set",
        })
    }
}

/// The kind of an incident, with its details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IncidentKind {
    /// A consumer has requeued the same message too often within a minute.
    PoisonLoop {
        /// The consumer, or `None` if the message was fetched with `basic.get`.
        consumer: Option<ConsumerTag>,
        /// The client-provided connection name, or else the connection's addresses.
        client: String,
        /// The message's entry id in its queue.
        entry: u64,
        /// How often the message was requeued.
        returns: u32,
    },
    /// A delivery was not acknowledged or rejected in time.
    DeliveryTimedOut {
        /// The consumer, or `None` if the message was fetched with `basic.get`.
        consumer: Option<ConsumerTag>,
        /// The client-provided connection name, or else the connection's addresses.
        client: String,
        /// The channel number.
        channel: u16,
        /// The delivery tag, or `None` if the channel has settled the delivery in the meantime or
        /// is on another node.
        delivery_tag: Option<u64>,
        /// The timeout that applied.
        timeout_ms: u64,
        /// The action that the broker took.
        action: TimeoutAction,
        /// See [`broker_core::queue::TimedOut::backlog`].
        backlog: Option<u32>,
    },
    /// Dead letters could not be delivered. They are kept and retried.
    DeadLettersHeld {
        /// The cause of the failure.
        why: DeadLetterFailure,
    },
    /// Dead letters that were kept for a retry are being delivered again.
    DeadLettersReleased,
    /// The queue is above its capacity, so its publishers are held.
    QueueOverfull {
        /// The size of the queue's messages, as its limits count it.
        bytes: u64,
        /// The number of messages in the queue.
        messages: u64,
    },
    /// The queue has drained to its resume capacity.
    QueueUnderfull {
        /// The size of the queue's messages, as its limits count it.
        bytes: u64,
        /// The number of messages in the queue.
        messages: u64,
    },
    /// The queue is full and rejects publishes. Reported at most once a minute.
    PublishesRefused {
        /// The number of publishes rejected since the last report.
        messages: u64,
    },
    /// Messages were rejected because they were parked for longer than the hold timeout.
    WaitedTooLong {
        /// The number of rejected messages.
        messages: u64,
    },
    /// Messages could not be read from disk when they were needed, and are set aside for a retry.
    /// Reported at most once a minute.
    MessagesUnreadable {
        /// The number of unreadable messages since the last report.
        messages: u64,
        /// The error for the first of them, with the file and the offset.
        why: String,
    },
    /// Messages of a stream could not be read from disk. It has the name of `MessagesUnreadable`,
    /// and is reported at most once a minute for each stream.
    StreamUnreadable {
        /// The offset at which the read failed.
        offset: u64,
        /// The offset after the unreadable messages.
        end: u64,
        /// The error, with the file and the position in it.
        why: String,
    },
    /// A repair has found replicated messages that this node cannot read. It has the name of
    /// `MessagesUnreadable`, and is reported for each attempt.
    ReplicaDamaged {
        /// The number of unreadable messages in one segment.
        messages: u64,
        /// Those of them that could not be repaired yet.
        missing: u64,
        /// The error for the first of them, with the file and the offset.
        why: String,
    },
    /// A cluster member has started without files that may have held messages of this classic queue.
    /// It has the name of `MessagesUnreadable`.
    FilesLost {
        /// What happened to the first of the files.
        why: String,
    },
    /// Unreadable messages were replaced with the copies of other nodes.
    MessagesRepaired {
        /// Their number.
        messages: u64,
    },
    /// This node's replica lacks messages that the majority has, or has some that no majority has.
    ReplicaDiffers {
        /// Their number.
        messages: u64,
    },
    /// This node had messages that the majority has gone on without, and has saved them at its start. It has
    /// the name of `ReplicaDiffers`.
    RolledBack {
        /// Their number.
        messages: u64,
        /// Those of them that go to the default dead-letter queue too.
        dead_letters: u64,
        /// The file in the data directory that has all of them.
        file: String,
    },
    /// This node's replica agrees with the majority again.
    ReplicaRepaired {
        /// The number of messages that it lacked.
        restored: u64,
        /// The number of messages that the majority had removed.
        removed: u64,
    },
    /// Retention has removed messages of a stream before a consumer received them. Reported at most
    /// once a minute for each consumer.
    ConsumerOvertaken {
        /// The consumer.
        consumer: ConsumerTag,
        /// The client-provided connection name, or else the connection's addresses.
        client: String,
        /// The number of messages that the consumer has missed since the last report.
        messages: u64,
        /// The offset at which it continues.
        offset: u64,
    },
    /// Messages have an `x-opt-delivery-time` that is not an integer, and were not scheduled. Reported
    /// at most once a minute.
    InvalidHeader {
        /// The type that the header has in the last of them.
        type_name: &'static str,
        /// The number of such messages since the last report.
        messages: u64,
    },
    /// Keys were forgotten before their windows ended, because of `deduplication-max-keys`. Reported at
    /// most once a minute.
    DeduplicationOverflow {
        /// The number of such keys since the last report.
        keys: u64,
    },
    /// A client uses the broker in a way that is probably a mistake.
    Client {
        /// What it does.
        pattern: ClientPattern,
        /// The client-provided connection name, or else the connection's addresses.
        client: String,
        /// The client's user.
        user: UserName,
        /// The client's IP address.
        address: IpAddr,
        /// The consumer involved, if there is one and it has not been cancelled.
        consumer: Option<ConsumerTag>,
    },
}

impl IncidentKind {
    /// The names of all kinds, in the order of the counters.
    pub const NAMES: [&'static str; 19] = [
        "poison-loop",
        "delivery-timed-out",
        "dead-letters-held",
        "dead-letters-released",
        "queue-overfull",
        "queue-underfull",
        "waited-too-long",
        "publishes-refused",
        "messages-unreadable",
        "empty-polling",
        "connection-churn",
        "channel-leak",
        "closed-with-unacked",
        "consumer-overtaken",
        "invalid-header",
        "deduplication-overflow",
        "messages-repaired",
        "replica-differs",
        "replica-repaired",
    ];

    fn index(&self) -> usize {
        match self {
            IncidentKind::PoisonLoop { .. } => 0,
            IncidentKind::DeliveryTimedOut { .. } => 1,
            IncidentKind::DeadLettersHeld { .. } => 2,
            IncidentKind::DeadLettersReleased => 3,
            IncidentKind::QueueOverfull { .. } => 4,
            IncidentKind::QueueUnderfull { .. } => 5,
            IncidentKind::WaitedTooLong { .. } => 6,
            IncidentKind::PublishesRefused { .. } => 7,
            IncidentKind::MessagesUnreadable { .. }
            | IncidentKind::StreamUnreadable { .. }
            | IncidentKind::FilesLost { .. }
            | IncidentKind::ReplicaDamaged { .. } => 8,
            IncidentKind::ConsumerOvertaken { .. } => 13,
            IncidentKind::InvalidHeader { .. } => 14,
            IncidentKind::DeduplicationOverflow { .. } => 15,
            IncidentKind::MessagesRepaired { .. } => 16,
            IncidentKind::ReplicaDiffers { .. } | IncidentKind::RolledBack { .. } => 17,
            IncidentKind::ReplicaRepaired { .. } => 18,
            IncidentKind::Client { pattern, .. } => match pattern {
                ClientPattern::EmptyPolling { .. } => 9,
                ClientPattern::ConnectionChurn { .. } => 10,
                ClientPattern::ChannelLeak { .. } => 11,
                ClientPattern::ClosedWithUnacked { .. } => 12,
            },
        }
    }

    /// Returns the name used in listings and metrics.
    pub fn name(&self) -> &'static str {
        Self::NAMES[self.index()]
    }
}

/// An incident with a queue or a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    /// When the incident occurred, in milliseconds since the epoch.
    pub at_ms: u64,
    /// The vhost of the queue or the client.
    pub vhost: VhostName,
    /// The queue's name. Empty if the incident concerns no queue.
    pub queue: QueueName,
    /// What happened.
    pub kind: IncidentKind,
}

impl Incident {
    pub(crate) fn new(vhost: &VhostName, queue: &QueueName, kind: IncidentKind) -> Self {
        Self {
            at_ms: clock::now().0,
            vhost: vhost.clone(),
            queue: queue.clone(),
            kind,
        }
    }
}

/// The node's recent incidents, and a counter for each kind.
#[derive(Debug, Default)]
pub(crate) struct Incidents {
    recent: Mutex<VecDeque<Incident>>,
    counts: [AtomicU64; IncidentKind::NAMES.len()],
}

impl Incidents {
    /// Logs and counts an incident, and keeps it for listings.
    pub(crate) fn record(&self, incident: Incident) {
        log_incident(&incident);
        let mut recent = self.recent.lock();
        self.counts[incident.kind.index()].fetch_add(1, Ordering::Relaxed);
        if recent.len() >= INCIDENTS_KEPT_MAX {
            recent.pop_front();
        }
        recent.push_back(incident);
    }

    /// Removes the incidents of a deleted vhost, so that a new vhost with the same name does not
    /// show its queues and clients. The counters are not changed.
    pub(crate) fn remove_vhost(&self, vhost: &VhostName) {
        let mut recent = self.recent.lock();
        recent.retain(|incident| incident.vhost != *vhost);
    }

    /// Returns the most recent incidents, oldest first.
    pub(crate) fn recent(&self) -> Vec<Incident> {
        self.recent.lock().iter().cloned().collect()
    }

    /// Returns a number that grows whenever the result of `recent` changes.
    pub(crate) fn version(&self) -> u64 {
        let recent = self.recent.lock();
        let recorded: u64 = self
            .counts
            .iter()
            .map(|own| own.load(Ordering::Relaxed))
            .sum();
        // The second term is the number of those that have been removed.
        recorded + (recorded - recent.len() as u64)
    }

    /// Returns how often each kind has occurred since the node started, by name.
    pub(crate) fn counts(&self) -> Vec<(&'static str, u64)> {
        let counts = self
            .counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed));
        IncidentKind::NAMES.into_iter().zip(counts).collect()
    }
}

fn log_incident(incident: &Incident) {
    let Incident {
        vhost, queue, kind, ..
    } = incident;
    let describe = |consumer: &Option<ConsumerTag>| match consumer {
        Some(tag) => tag.to_string(),
        None => "none (basic.get)".to_owned(),
    };
    match kind {
        IncidentKind::PoisonLoop {
            consumer,
            client,
            entry,
            returns,
        } => tracing::warn!(
            %vhost, %queue, consumer = describe(consumer), client, entry, returns,
            "a consumer requeued the same message too often within a minute; check how it \
             handles this message, or delay redeliveries with the policy key delayed-retry-type"
        ),
        IncidentKind::DeliveryTimedOut {
            consumer,
            client,
            channel,
            delivery_tag,
            timeout_ms,
            action,
            backlog,
        } => tracing::error!(
            %vhost, %queue, consumer = describe(consumer), client, channel, delivery_tag, timeout_ms,
            ?action, backlog, "consumer timeout: a delivery was not acknowledged in time"
        ),
        IncidentKind::DeadLettersHeld { why } => tracing::warn!(
            %vhost, %queue, %why,
            "failed to dead-letter messages; keeping them and retrying; \
             `sluicectl queue why` names the way out"
        ),
        IncidentKind::DeadLettersReleased => {
            tracing::info!(%vhost, %queue, "resumed dead-lettering the messages that were kept for retry");
        }
        // The queue's admission control logs these, in Qpid's wording.
        IncidentKind::QueueOverfull { .. } | IncidentKind::QueueUnderfull { .. } => {}
        IncidentKind::PublishesRefused { messages } => tracing::warn!(
            %vhost, %queue, messages,
            "rejected publishes according to the queue's overflow setting: the queue is full"
        ),
        IncidentKind::WaitedTooLong { messages } => tracing::warn!(
            %vhost, %queue, messages,
            "rejected messages that waited longer than hold-timeout for a full queue; add \
             consumers or raise the queue's capacity"
        ),
        IncidentKind::ConsumerOvertaken {
            consumer,
            client,
            messages,
            offset,
        } => tracing::warn!(
            %vhost, %queue, %consumer, client, messages, offset,
            "retention removed messages of a stream before a consumer received them; make the \
             consumer faster, or raise max-age or max-length-bytes"
        ),
        IncidentKind::InvalidHeader {
            type_name,
            messages,
        } => tracing::warn!(
            %vhost, %queue, messages, type_name,
            "did not schedule messages whose header x-opt-delivery-time is not an integer; send \
             milliseconds since the Unix epoch as a signed 64-bit integer"
        ),
        IncidentKind::DeduplicationOverflow { keys } => tracing::warn!(
            %vhost, %queue, keys,
            "forgot deduplication keys before their windows ended; raise deduplication-max-keys or \
             the memory limits, or shorten deduplication-window"
        ),
        IncidentKind::StreamUnreadable { offset, end, why } => tracing::error!(
            %vhost, %queue, offset, end, why,
            "failed to read messages of a stream from disk; a consumer that is cancelled there can \
             continue at the offset `end`. To find the damage, stop the node and run `sluicemq \
             check-data`"
        ),
        IncidentKind::ReplicaDamaged {
            messages,
            missing: 0,
            why,
        } => tracing::warn!(
            %vhost, %queue, messages, why,
            "failed to read replicated messages from disk; check the disk"
        ),
        IncidentKind::ReplicaDamaged { missing, why, .. } => tracing::error!(
            %vhost, %queue, messages = missing, why,
            "failed to repair unreadable messages; keeping them and retrying. The repair needs free \
             disk space and a running member with an intact copy. If no member has one, consume \
             the other messages and then purge the queue"
        ),
        IncidentKind::FilesLost { why } => tracing::error!(
            %vhost, %queue, why,
            "a classic queue may have lost messages with a damaged file, and may deliver others again; \
             it continues with what was readable. Check the disk"
        ),
        IncidentKind::ReplicaDiffers { messages } => tracing::error!(
            name: "replica-differs",
            %vhost, %queue, messages,
            "this node's replica differs from those of the other members; check the disks, and run \
             `sluicectl doctor` if no repair follows"
        ),
        IncidentKind::RolledBack {
            messages,
            dead_letters,
            file,
        } => tracing::error!(
            %vhost, %queue, messages, dead_letters, file,
            "saved messages that the majority has gone on without; redrive the dead letters from \
             sluicemq.dead-letters, publish any others from the file, and then delete it"
        ),
        IncidentKind::ReplicaRepaired { restored, removed } => tracing::info!(
            %vhost, %queue, restored, removed,
            "repaired a replica that differed from the majority"
        ),
        IncidentKind::MessagesRepaired { messages } => tracing::info!(
            %vhost, %queue, messages,
            "repaired unreadable messages with the copies of other nodes"
        ),
        IncidentKind::MessagesUnreadable { messages, why } => tracing::error!(
            %vhost, %queue, messages, why,
            "failed to read messages from disk; skipping them and retrying in five minutes. To \
             find the damage, stop the node and run `sluicemq check-data`"
        ),
        IncidentKind::Client {
            pattern,
            client,
            user,
            address,
            consumer,
        } => {
            let queue = Some(queue.as_str()).filter(|name| !name.is_empty());
            let consumer = consumer.as_ref().map(ConsumerTag::as_str);
            tracing::warn!(%vhost, queue, consumer, client, %user, %address, "a client {pattern}");
        }
    }
}
