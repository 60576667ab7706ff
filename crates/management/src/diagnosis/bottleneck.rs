//! Diagnoses what limits a queue's throughput.
//!
//! [`QueueLoad::diagnose`] is a pure function from a queue's statistics to an explanation and a
//! suggested next step. [`super::queue`] collects the statistics.

use broker_core::flow::DiskLimit;
use management_api::ConsumerLoad;
use management_api::text::{counted, duration_ms};
use serde::{Deserialize, Serialize};

use super::failures::{self, Failures};
use super::holding::HOLDING_STEP;
use crate::base::time::iso8601;

/// The held channels whose messages a queue refuses. Field names are part of the format between
/// nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refusals {
    pub(crate) channels: usize,
    /// The messages refused since the queue began to hold these channels.
    pub(crate) messages: u64,
}

impl Refusals {
    pub(crate) fn describe(self) -> Option<String> {
        let publishers = counted(self.channels, "publisher");
        let messages = counted(self.messages, "message");
        (self.channels > 0).then(|| format!("{publishers} refused, {messages} so far"))
    }
}

/// What stops deliveries to a consumer, other than a prefetch that it chose or a tenant's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ceiling {
    /// The node is short of memory, and limits the bytes of its deliveries.
    Bytes,
    MaxPrefetch(u16),
    DefaultPrefetch(u16),
    /// The prefetch that a quorum queue applies to a consumer without one.
    Unlimited(u16),
    /// Another consumer is the single active one.
    Standby,
}

/// A recent timeout that a lower prefetch would probably have prevented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BacklogTimeout {
    pub(crate) age_ms: u64,
    pub(crate) timeout_ms: u64,
    /// The deliveries that the consumer held.
    pub(crate) held: u32,
}

/// The statistics that a diagnosis is based on.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct QueueLoad {
    pub(crate) ready: u64,
    pub(crate) unacked: u64,
    /// Whether an operator has paused the queue.
    pub(crate) is_paused: bool,
    /// When the pause ends by itself, in milliseconds since the Unix epoch.
    pub(crate) paused_until_ms: Option<u64>,
    /// Whether the list of problems has a poison loop for the queue.
    pub(crate) has_poison_loop: bool,
    pub(crate) failures: Failures,
    pub(crate) max_consumers: Option<u64>,
    /// Whether a consumer waits for the in-flight budget of its node.
    pub(crate) waits_for_memory: bool,
    /// The client with the oldest delivery, if flow control blocks its publishes.
    pub(crate) blocked_worker: Option<String>,
    /// Whether the messages are meant to expire into a dead-letter exchange.
    pub(crate) is_delay_queue: bool,
    /// Whether all consumers that count as stuck may be keeping their deliveries on purpose.
    pub(crate) may_hold_jobs: bool,
    /// The number of channels that the queue blocks. `parked` counts their waiting messages.
    pub(crate) blocked_publishers: usize,
    pub(crate) parked: u64,
    /// The channels that no longer wait. They are not among `blocked_publishers`.
    pub(crate) refusals: Refusals,
    /// Whether the queue is over its capacity.
    pub(crate) is_overfull: bool,
    /// Whether the channels are blocked by the queue's memory use instead of its capacity.
    pub(crate) over_memory_share: bool,
    /// The disk limit that blocks the queue's publishers, on any node.
    pub(crate) disk_limit: Option<DiskLimit>,
    /// What a node is low on, if an alarm blocks the channels instead of the queue.
    pub(crate) alarm: Option<String>,
    /// Messages per second over the last sampling interval, like the two rates below.
    pub(crate) published_per_s: f64,
    pub(crate) delivered_per_s: f64,
    pub(crate) acked_per_s: f64,
    /// All consumers of the queue.
    pub(crate) consumers: Vec<ConsumerLoad>,
    /// One for each consumer that is stopped by one.
    pub(crate) ceilings: Vec<Ceiling>,
    pub(crate) backlog_timeout: Option<BacklogTimeout>,
    /// For how long the oldest message has been due.
    pub(crate) oldest_due_ms: Option<u64>,
    pub(crate) max_wait_ms: Option<u64>,
    /// The work queue rule that holds the ready messages back.
    pub(crate) work_limit: Option<QueueDiagnosis>,
    /// What there is to say about scheduled messages.
    pub(crate) scheduled: Option<String>,
}

/// The result of a diagnosis: a machine-readable name, an explanation and the next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueueDiagnosis {
    pub(crate) name: &'static str,
    pub(crate) text: String,
    pub(crate) next_step: Option<String>,
}

/// A consumer that has acknowledged before is not stuck until it holds a delivery for this long.
pub(crate) const STUCK_MS: u64 = 60_000;
/// Nor is it stuck before it has taken this multiple of its ack latency, so that slow jobs pass.
const STUCK_LATENCY_FACTOR: u64 = 4;
/// The time that a consumer has for its first ack.
pub(crate) const FIRST_ACK_MS: u64 = 10_000;

/// Returns whether a consumer whose oldest delivery has this age is stuck. `ack_latency_ms` is
/// `None` if it has never acknowledged.
pub(crate) fn is_stuck(oldest_unacked_ms: u64, ack_latency_ms: Option<u64>) -> bool {
    let limit_ms = ack_latency_ms.map_or(FIRST_ACK_MS, |latency_ms| {
        STUCK_MS.max(latency_ms.saturating_mul(STUCK_LATENCY_FACTOR))
    });
    oldest_unacked_ms >= limit_ms
}

/// Describes what a stuck consumer does, as the predicate of a sentence.
pub(crate) fn describe_stuck(oldest_unacked_ms: u64, ack_latency_ms: Option<u64>) -> String {
    let held = duration_ms(oldest_unacked_ms);
    match ack_latency_ms {
        None => format!("has never acknowledged a message, and has held one for {held}"),
        Some(latency_ms) => format!(
            "has had a message unacknowledged for {held}, and usually takes {}",
            duration_ms(latency_ms)
        ),
    }
}

/// Describes a queue that exceeds its `max-wait`.
pub(crate) fn describe_overdue(age_ms: u64, limit_ms: u64) -> String {
    let (age, limit) = (duration_ms(age_ms), duration_ms(limit_ms));
    format!("its oldest message has been due for {age}, and max-wait is {limit}")
}

pub(crate) const OVERDUE_STEP: &str =
    "have the oldest messages processed, move or remove them, or raise max-wait";

/// The next step for a consumer that does not acknowledge.
pub(crate) const STUCK_NEXT_STEP: &str = "check that the application acknowledges each message, \
     or close its connection to requeue its messages";

/// Returns the next step for publishers that a disk limit blocks. Any queue may be using the space.
pub(crate) fn disk_limit_step(limit: DiskLimit) -> String {
    let streams = match limit {
        DiskLimit::Store | DiskLimit::Vhost => "lower the retention of streams, ",
        DiskLimit::Temp => "",
    };
    format!("consume or purge the largest queues, {streams}or raise {limit}")
}

impl QueueLoad {
    pub(super) fn is_full(consumer: &ConsumerLoad) -> bool {
        let at_prefetch = consumer.prefetch > 0 && consumer.unacked >= u64::from(consumer.prefetch);
        at_prefetch || consumer.held_by.is_some()
    }

    /// Returns the number of consumers that can accept a delivery.
    fn free_consumers(&self) -> usize {
        let below_prefetch = self.consumers.iter().filter(|own| !Self::is_full(own));
        let stopped = self.count_ceilings(Ceiling::Bytes) + self.count_ceilings(Ceiling::Standby);
        below_prefetch.count().saturating_sub(stopped)
    }

    fn count_ceilings(&self, wanted: Ceiling) -> usize {
        self.ceilings.iter().filter(|own| **own == wanted).count()
    }

    /// Estimates the mean time from delivery to ack, from the unacked count and the ack rate.
    // Little's law.
    fn processing_time_ms(&self) -> Option<u64> {
        (self.acked_per_s > 0.0).then(|| (self.unacked as f64 * 1000.0 / self.acked_per_s) as u64)
    }

    /// Returns what limits the queue. If publishers are blocked, the text says that first.
    pub(crate) fn diagnose(&self) -> QueueDiagnosis {
        let mut verdict = failures::explain(self, self.diagnose_consumers());
        self.add_backlog_timeout(&mut verdict);
        if let Some((age_ms, limit_ms)) = self.oldest_due_ms.zip(self.max_wait_ms)
            && age_ms > limit_ms
        {
            verdict.text = format!("{}; {}", verdict.text, describe_overdue(age_ms, limit_ms));
            verdict
                .next_step
                .get_or_insert_with(|| OVERDUE_STEP.to_owned());
        }
        if let Some(scheduled) = self.scheduled.as_ref().filter(|_| verdict.name != "unused") {
            verdict.text = format!("{}; {scheduled}", verdict.text);
        }
        let mut publishers = Vec::new();
        if self.blocked_publishers > 0 {
            publishers.push(format!(
                "{} blocked with {} waiting",
                counted(self.blocked_publishers, "publisher"),
                counted(self.parked, "message"),
            ));
        }
        publishers.extend(self.refusals.describe());
        if !publishers.is_empty() {
            let cause = match (self.disk_limit, self.over_memory_share, &self.alarm) {
                (Some(limit), ..) => format!("{limit} is reached"),
                (None, true, _) => "over its memory limit".to_owned(),
                (None, false, Some(alarm)) => format!("resource alarm ({alarm})"),
                (None, false, None) => "over capacity".to_owned(),
            };
            verdict.text = format!("{cause}: {}; {}", publishers.join(", and "), verdict.text);
        } else if let Some(limit) = self.disk_limit {
            verdict.text = format!(
                "{limit} is reached: publishers are blocked; {}",
                verdict.text
            );
        } else if self.is_overfull {
            verdict.text = format!(
                "over capacity: new publishers are blocked; {}",
                verdict.text
            );
        }
        if let Some(limit) = self.disk_limit {
            let step = format!(
                "see what uses the space with `sluicectl disk`; {}",
                disk_limit_step(limit)
            );
            // The consumers of an empty queue cannot free anything.
            let has_messages = self.ready + self.unacked > 0;
            verdict.next_step = Some(match verdict.next_step.take() {
                Some(own) if has_messages => format!("{own}; {step}"),
                _ => step,
            });
        }
        verdict
    }

    /// Advises a lower prefetch after a timeout that it caused, unless all consumers have one by now.
    fn add_backlog_timeout(&self, verdict: &mut QueueDiagnosis) {
        let Some(BacklogTimeout {
            age_ms,
            timeout_ms,
            held,
        }) = self.backlog_timeout
        else {
            return;
        };
        let is_lower = |own: &ConsumerLoad| (1..held).contains(&u32::from(own.prefetch));
        if !self.consumers.is_empty() && self.consumers.iter().all(is_lower) {
            return;
        }
        verdict.text.push_str(&format!(
            "; a delivery timed out {} ago, while its consumer was working through {held} \
             prefetched messages",
            duration_ms(age_ms)
        ));
        let step = format!(
            "lower the prefetch, in the client or with the policy key max-prefetch, to what a \
             consumer can process well within {}",
            duration_ms(timeout_ms)
        );
        verdict.next_step = Some(match verdict.next_step.take() {
            // That step would be to raise the prefetch.
            Some(own) if verdict.name != "consumers_are_the_limit" => format!("{own}; {step}"),
            _ => step,
        });
    }

    fn diagnose_consumers(&self) -> QueueDiagnosis {
        let count = self.consumers.len();
        let of = |name, text: String, next: Option<String>| QueueDiagnosis {
            name,
            text,
            next_step: next,
        };
        if self.is_paused {
            let end = self
                .paused_until_ms
                .map(|at| format!(" until {}", iso8601(at)));
            let text = format!(
                "the queue is paused{}: {} ready",
                end.unwrap_or_default(),
                counted(self.ready, "message")
            );
            let next = "resume it with `sluicectl queue resume`";
            return of("paused", text, Some(next.into()));
        }
        if self.ready + self.failures.delayed > 0 && count == 0 {
            let text = format!("no consumers: {} ready", counted(self.ready, "message"));
            if self.is_delay_queue {
                let text = format!("{text}, waiting to expire into the dead-letter exchange");
                return of("no_consumer", text, None);
            }
            return of("no_consumer", text, Some("start a consumer".into()));
        }
        if let Some(client) = &self.blocked_worker {
            let text = format!(
                "a consumer waits for the broker: the publishes of client '{client}' are blocked, \
                 which delays its acks"
            );
            let next =
                "see what blocks that client with `sluicectl publisher why`, and end the block";
            return of("consumer_blocked", text, Some(next.into()));
        }
        if let Some(stuck) = self.diagnose_stuck_consumer() {
            return stuck;
        }
        if self.has_poison_loop && self.ready + self.unacked > 0 {
            let text = "a message keeps being requeued and redelivered".to_owned();
            return of(
                "poison_loop",
                text,
                Some(failures::FAILING_NEXT_STEP.into()),
            );
        }
        if let Some(limit) = &self.work_limit {
            return limit.clone();
        }
        let free = self.free_consumers();
        let has_deliverable = self.ready > self.failures.waiting_as_ready();
        if has_deliverable && free == 0 && count > self.count_ceilings(Ceiling::Standby) {
            return self
                .diagnose_tenant_limit()
                .unwrap_or_else(|| self.diagnose_too_few_consumers());
        }
        if has_deliverable && self.waits_for_memory {
            return QueueDiagnosis {
                name: "in_flight_budget",
                text: "deliveries wait for memory: the in-flight budget of a consumer's node is used up".into(),
                next_step: Some("see who holds it in the problem in-flight-memory, or raise memory.high_watermark".into()),
            };
        }
        if has_deliverable {
            let consumers = counted(count, "consumer");
            let text = if self.delivered_per_s > 0.0 {
                format!(
                    "messages are being delivered at {:.0}/s; {free} of {consumers} can accept more",
                    self.delivered_per_s
                )
            } else {
                format!(
                    "{free} of {consumers} can accept more, but nothing is being delivered: the \
                 client is not reading from its connection, or its channel is paused"
                )
            };
            return of("consumers_have_room", text, None);
        }
        if self.unacked > 0 {
            let text = format!(
                "consumers are keeping up: {} unacknowledged",
                counted(self.unacked, "message")
            );
            return of("keeping_up", text, None);
        }
        if let Some(scheduled) = self.scheduled.as_ref().filter(|_| count == 0) {
            return of(
                "unused",
                format!("no consumers and no ready messages; {scheduled}"),
                None,
            );
        }
        match count {
            0 => of(
                "unused",
                "the queue is empty and has no consumers".into(),
                None,
            ),
            _ => of(
                "idle",
                format!("{} waiting for messages", counted(count, "consumer")),
                None,
            ),
        }
    }

    /// Names the stuck consumer that has the oldest delivery, if there is one.
    fn diagnose_stuck_consumer(&self) -> Option<QueueDiagnosis> {
        let (held_ms, stuck) = self
            .consumers
            .iter()
            .filter_map(|consumer| Some((consumer.oldest_unacked_ms?, consumer)))
            .filter(|(held_ms, consumer)| is_stuck(*held_ms, consumer.ack_latency_ms))
            .max_by_key(|(held_ms, _)| *held_ms)?;
        let tag = stuck.consumer_tag.as_deref().unwrap_or("(basic.get)");
        let channel = stuck.channel.as_deref().unwrap_or("a closed channel");
        let (state, next) = if self.may_hold_jobs {
            ("may be", HOLDING_STEP)
        } else {
            ("is", STUCK_NEXT_STEP)
        };
        Some(QueueDiagnosis {
            name: "stuck_consumer",
            text: format!(
                "a consumer {state} stuck: {tag} on {channel} {}",
                describe_stuck(held_ms, stuck.ack_latency_ms)
            ),
            next_step: Some(next.into()),
        })
    }

    /// Detects that a user or vhost has reached its limit of unacked deliveries, over all its
    /// queues.
    fn diagnose_tenant_limit(&self) -> Option<QueueDiagnosis> {
        let limit = self
            .consumers
            .iter()
            .find_map(|load| load.held_by.as_ref())?;
        Some(QueueDiagnosis {
            name: "tenant_limit",
            text: format!("deliveries are paused: {limit}"),
            next_step: Some(
                "acknowledge or reject that user's or vhost's deliveries, or raise its \
                 max-unacked limit"
                    .into(),
            ),
        })
    }

    fn diagnose_too_few_consumers(&self) -> QueueDiagnosis {
        let (count, standby) = (self.consumers.len(), self.count_ceilings(Ceiling::Standby));
        let mut text = match count {
            _ if standby > 0 => {
                "the single active consumer has reached its prefetch limit".to_owned()
            }
            1 => "the consumer has reached its prefetch limit".to_owned(),
            _ => format!("all {count} consumers have reached their prefetch limit"),
        };
        let mut raise = "raise the prefetch count";
        match self.ceilings.iter().min() {
            Some(Ceiling::Bytes) => {
                return QueueDiagnosis {
                    name: "consumers_are_the_limit",
                    text: format!(
                        "the node is short of memory, and delivers no more to {} with many \
                         unacknowledged bytes",
                        counted(self.count_ceilings(Ceiling::Bytes), "consumer")
                    ),
                    next_step: Some("acknowledge sooner, or raise memory.high_watermark".into()),
                };
            }
            Some(Ceiling::MaxPrefetch(limit)) => {
                text.push_str(&format!(" (max-prefetch is {limit})"));
                raise = "raise max-prefetch";
            }
            Some(Ceiling::DefaultPrefetch(limit)) => {
                text.push_str(&format!(" (default-prefetch is {limit})"));
            }
            Some(Ceiling::Unlimited(limit)) => {
                text.push_str(&format!(" (a quorum queue applies {limit} if none is set)"));
            }
            Some(Ceiling::Standby) | None => {}
        }
        // More consumers that do not acknowledge would not help.
        let has_acked = |consumer: &ConsumerLoad| consumer.ack_latency_ms.is_some();
        if !self.consumers.iter().any(has_acked) {
            return QueueDiagnosis {
                name: "consumers_are_the_limit",
                text: format!("{text} without acknowledging any message yet"),
                next_step: Some(STUCK_NEXT_STEP.into()),
            };
        }
        if let Some(ms) = self.processing_time_ms() {
            text.push_str(&format!("; processing takes about {ms} ms per message"));
        }
        let more = if self.acked_per_s > 0.0 {
            // Suggest enough additional consumers to match the publish rate, and at least one.
            let wanted = self.published_per_s / self.acked_per_s * count as f64;
            (wanted.ceil() as usize).saturating_sub(count).max(1)
        } else {
            1
        };
        let prerequisite = match self.max_consumers {
            Some(limit) if count.saturating_add(more) as u64 > limit => {
                format!("raise max-consumers ({limit}) and ")
            }
            _ => String::new(),
        };
        QueueDiagnosis {
            name: "consumers_are_the_limit",
            text,
            next_step: Some(match standby {
                0 => format!(
                    "{prerequisite}add about {}, or {raise}",
                    counted(more, "consumer")
                ),
                _ => format!("make that consumer faster, or {raise}"),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer(prefetch: u16, unacked: u64, oldest_ms: u64) -> ConsumerLoad {
        ConsumerLoad {
            consumer_tag: Some("c".into()),
            channel: Some("x (1)".into()),
            prefetch,
            unacked,
            oldest_unacked_ms: (unacked > 0).then_some(oldest_ms),
            client_name: None,
            ack_latency_ms: Some(100),
            held_by: None,
        }
    }

    fn named(load: QueueLoad) -> &'static str {
        load.diagnose().name
    }

    #[test]
    fn blocked_publishers_are_reported_before_the_limit_of_the_consumers() {
        let load = QueueLoad {
            ready: 5,
            blocked_publishers: 2,
            parked: 7,
            ..QueueLoad::default()
        };
        let verdict = load.diagnose();
        assert_eq!(verdict.name, "no_consumer");
        assert!(verdict.text.starts_with(
            "over capacity: 2 publishers blocked with 7 messages waiting; no consumers"
        ));
    }

    #[test]
    fn refused_publishers_are_distinguished_from_blocked_ones() {
        let text = |blocked_publishers, channels| {
            let load = QueueLoad {
                blocked_publishers,
                refusals: Refusals {
                    channels,
                    messages: 9,
                },
                is_overfull: true,
                ..QueueLoad::default()
            };
            load.diagnose().text
        };
        assert!(text(0, 1).starts_with("over capacity: 1 publisher refused, 9 messages so far; "));
        assert!(text(2, 1).contains("2 publishers blocked with 0 messages waiting, and 1 "));
        assert!(text(0, 0).starts_with("over capacity: new publishers are blocked; "));
    }

    #[test]
    fn ready_messages_without_consumers_give_no_consumer() {
        let load = QueueLoad {
            ready: 5,
            ..QueueLoad::default()
        };
        assert_eq!(named(load), "no_consumer");
        assert_eq!(named(QueueLoad::default()), "unused");
    }

    #[test]
    fn busy_consumers_at_their_prefetch_are_the_limit() {
        let load = QueueLoad {
            ready: 500,
            unacked: 20,
            published_per_s: 300.0,
            acked_per_s: 100.0,
            consumers: vec![consumer(10, 10, 200), consumer(10, 10, 100)],
            ..QueueLoad::default()
        };
        let verdict = load.diagnose();
        assert_eq!(verdict.name, "consumers_are_the_limit");
        assert!(verdict.text.contains("200 ms per message"), "{verdict:?}");
        assert_eq!(
            verdict.next_step.as_deref(),
            Some("add about 4 consumers, or raise the prefetch count")
        );
        let limited = QueueLoad {
            max_consumers: Some(5),
            ..load
        };
        assert_eq!(
            limited.diagnose().next_step.as_deref(),
            Some("raise max-consumers (5) and add about 4 consumers, or raise the prefetch count")
        );
    }

    #[test]
    fn tenant_limit_is_reported_when_no_consumer_has_capacity() {
        let mut held = consumer(0, 3, 100);
        held.held_by = Some("unacked delivery limit of user 'ann' (3) is reached".into());
        let with = |consumers| QueueLoad {
            ready: 5,
            unacked: 3,
            consumers,
            ..QueueLoad::default()
        };
        let verdict = with(vec![held.clone()]).diagnose();
        assert_eq!(verdict.name, "tenant_limit");
        assert!(verdict.text.contains("user 'ann' (3)"), "{verdict:?}");
        let other_has_room = with(vec![held, consumer(0, 0, 0)]);
        assert_eq!(named(other_has_room), "consumers_have_room");
    }

    #[test]
    fn a_consumer_that_acknowledges_nothing_for_a_minute_is_stuck() {
        let load = |ms| QueueLoad {
            ready: 5,
            unacked: 1,
            consumers: vec![consumer(1, 1, ms)],
            ..QueueLoad::default()
        };
        assert_eq!(named(load(STUCK_MS)), "stuck_consumer");
        assert_eq!(named(load(STUCK_MS - 1)), "consumers_are_the_limit");
    }

    #[test]
    fn a_consumer_that_has_never_acknowledged_is_not_answered_with_more_consumers() {
        let diagnose = |prefetch, ready, ms| {
            let consumer = ConsumerLoad {
                ack_latency_ms: None,
                ..consumer(prefetch, 1, ms)
            };
            let load = QueueLoad {
                ready,
                unacked: 1,
                consumers: vec![consumer],
                ..QueueLoad::default()
            };
            load.diagnose()
        };
        let verdicts = [
            (diagnose(1, 5, FIRST_ACK_MS - 1), "consumers_are_the_limit"),
            (diagnose(1, 5, FIRST_ACK_MS), "stuck_consumer"),
            // Without a prefetch limit it takes every message, and none is ready.
            (diagnose(0, 0, FIRST_ACK_MS), "stuck_consumer"),
        ];
        for (verdict, name) in verdicts {
            assert_eq!(verdict.name, name);
            assert_eq!(verdict.next_step.as_deref(), Some(STUCK_NEXT_STEP));
        }
    }

    #[test]
    fn a_stuck_consumer_is_found_among_working_ones_and_a_slow_one_is_not_stuck() {
        let slow = ConsumerLoad {
            ack_latency_ms: Some(STUCK_MS),
            ..consumer(1, 1, 3 * STUCK_MS)
        };
        let with = |consumers| QueueLoad {
            unacked: 2,
            acked_per_s: 10.0,
            consumers,
            ..QueueLoad::default()
        };
        let working = consumer(10, 1, 50);
        assert_eq!(named(with(vec![working.clone(), slow])), "keeping_up");
        let stuck = consumer(1, 1, STUCK_MS);
        assert_eq!(named(with(vec![working, stuck])), "stuck_consumer");
    }

    #[test]
    fn a_consumer_at_any_ceiling_has_no_room() {
        let (full, idle) = (consumer(5, 5, 1), consumer(5, 0, 0));
        for (ceiling, other, text, step) in [
            (
                Ceiling::MaxPrefetch(5),
                &full,
                "max-prefetch is 5",
                "raise max-prefetch",
            ),
            (
                Ceiling::DefaultPrefetch(5),
                &full,
                "default-prefetch is 5",
                "add about",
            ),
            (
                Ceiling::Unlimited(5),
                &full,
                "5 if none is set",
                "add about",
            ),
            (Ceiling::Standby, &idle, "single active", "faster"),
            (
                Ceiling::Bytes,
                &idle,
                "short of memory",
                "memory.high_watermark",
            ),
        ] {
            let load = QueueLoad {
                ready: 1,
                consumers: vec![full.clone(), other.clone()],
                ceilings: vec![ceiling],
                ..QueueLoad::default()
            };
            let verdict = load.diagnose();
            assert_eq!(verdict.name, "consumers_are_the_limit");
            assert!(verdict.text.contains(text), "{verdict:?}");
            assert!(
                verdict.next_step.is_some_and(|own| own.contains(step)),
                "{ceiling:?}"
            );
        }
    }

    #[test]
    fn a_lower_prefetch_is_advised_after_its_timeout_until_it_is_lower() {
        let step = |prefetch| {
            let load = QueueLoad {
                ready: 1,
                consumers: vec![consumer(prefetch, prefetch.into(), 1)],
                backlog_timeout: Some(BacklogTimeout {
                    age_ms: 0,
                    timeout_ms: 1_000,
                    held: 50,
                }),
                ..QueueLoad::default()
            };
            load.diagnose().next_step.expect("a step")
        };
        assert!(step(50).starts_with("lower the prefetch"));
        assert!(step(5).starts_with("add about"));
    }

    #[test]
    fn consumers_with_capacity_are_distinguished_from_an_idle_queue() {
        let with = |ready, unacked, consumers| QueueLoad {
            ready,
            unacked,
            consumers,
            ..QueueLoad::default()
        };
        assert_eq!(
            named(with(5, 0, vec![consumer(10, 0, 0)])),
            "consumers_have_room"
        );
        assert_eq!(named(with(0, 3, vec![consumer(10, 3, 5)])), "keeping_up");
        assert_eq!(named(with(0, 0, vec![consumer(10, 0, 0)])), "idle");
    }
}
