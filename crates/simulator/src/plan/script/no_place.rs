//! Scripts about dead letters that have no place. The usual checks show in the end that none is lost.

use std::time::Duration;

use super::Condition::{Arrivals, Confirms, Deaths, Deliveries, Failover, Messages};
use super::Instruction::{self, Begin, Do, Expect, Use, Wait};
use super::Script;
use crate::history::Request::Delete;
use crate::plan::Fault::Kill;
use crate::plan::operations::Act::{
    Close, Consume, OpenRoutes, Process, Publish, PublishLarge, RequeueAll, Send,
};
use crate::plan::operations::{CLIENT, LEADER};
use crate::queues::Queue::{
    self, ClassicJobs, DeadLetters, DefaultDeadLetters, FullTarget, PlainClassic, Work,
};
use crate::queues::{Cause, LENGTH_LIMIT, Obstacle, PREFETCH, Source};

/// It holds each message of [`PublishLarge`], but not all three.
const SMALL_QUEUE_BYTES: u64 = 2_000_000;
/// In this time a dead letter reaches its place, or is found to have none.
const SETTLE: Instruction = Wait(Duration::from_secs(3));
const FAILOVER: [Instruction; 2] = [Begin(Kill(LEADER)), Expect(Failover)];

/// A quorum queue with a delivery limit, and no dead-letter exchange.
const LIMITED: Source = Source {
    number: 0,
    is_classic: false,
    cause: Cause::DeliveryLimit,
    obstacle: None,
    is_at_least_once: false,
    is_deleted: false,
};

/// A quorum queue with a TTL, whose dead-letter exchange has no binding.
const EXPIRING: Source = Source {
    cause: Cause::Ttl,
    obstacle: Some(Obstacle::NoBinding),
    ..LIMITED
};

fn script(name: &'static str, source: Source, parts: &[&[Instruction]]) -> Script {
    Script::new(name, Queue::Source(source), &parts.concat())
}

/// Returns the instructions by which this many messages of [`LIMITED`] exceed its delivery limit.
fn exhaust(messages: usize) -> [Instruction; 7] {
    [
        Expect(Confirms(messages)),
        Do(LEADER, Consume),
        Expect(Deliveries(messages)),
        Do(LEADER, Close),
        Do(LEADER, Consume),
        Expect(Deliveries(2 * messages)),
        // A close would make them suspects.
        Do(LEADER, RequeueAll),
    ]
}

pub(super) fn all() -> Vec<Script> {
    vec![
        // A full default dead-letter queue evicts no failed message, and blocks no other queue.
        script(
            "full-default-queue",
            LIMITED,
            &[
                &[Do(LEADER, PublishLarge)],
                &exhaust(3),
                &[
                    Expect(Deaths(3)),
                    SETTLE,
                    Use(Work),
                    Do(CLIENT, Publish(1)),
                    Expect(Confirms(1)),
                ],
                &FAILOVER,
            ],
        )
        .with_default_queue_bytes(SMALL_QUEUE_BYTES),
        // Dead letters that go nowhere on purpose give way, and never block their publisher.
        script(
            "dead-letters-to-nowhere",
            EXPIRING,
            &[
                &[
                    Do(LEADER, PublishLarge),
                    Expect(Deaths(3)),
                    SETTLE,
                    Do(LEADER, PublishLarge),
                    Expect(Deaths(6)),
                    SETTLE,
                    Do(CLIENT, Publish(20)),
                    Expect(Confirms(26)),
                ],
                &FAILOVER,
            ],
        )
        .with_default_queue_bytes(SMALL_QUEUE_BYTES),
        // The dead letters of a classic queue enter a quorum queue beyond its limit, and stay there.
        script(
            "classic-dead-letters-to-full-target",
            Source {
                is_classic: true,
                obstacle: Some(Obstacle::FullTarget),
                ..EXPIRING
            },
            &[
                &[
                    Do(LEADER, Publish(20)),
                    Expect(Confirms(20)),
                    Expect(Deaths(20)),
                    SETTLE,
                    Use(FullTarget),
                    Expect(Messages(LEADER, 20)),
                ],
                &FAILOVER,
            ],
        ),
        // At-least-once keeps more pending dead letters than the length limit, or blocks the publisher.
        script(
            "at-least-once-beyond-length-limit",
            Source {
                cause: Cause::LengthLimit,
                obstacle: Some(Obstacle::MissingExchange),
                is_at_least_once: true,
                ..LIMITED
            },
            &[
                &[Do(CLIENT, Publish(30)), SETTLE],
                &FAILOVER,
                &[
                    Do(CLIENT, OpenRoutes),
                    Use(DeadLetters),
                    Expect(Arrivals(30 - LENGTH_LIMIT)),
                ],
            ],
        ),
        // A deletion moves the dead letters that wait for a route, even to a full default queue.
        script(
            "delete-source-with-held-dead-letters",
            Source {
                is_at_least_once: true,
                is_deleted: true,
                ..EXPIRING
            },
            &[
                &[
                    Do(LEADER, PublishLarge),
                    Expect(Deaths(3)),
                    SETTLE,
                    Do(CLIENT, Send(Delete)),
                    Use(DefaultDeadLetters),
                    Expect(Arrivals(3)),
                ],
                &FAILOVER,
            ],
        )
        .with_default_queue_bytes(SMALL_QUEUE_BYTES),
        // It also moves those that wait for the default queue to be created.
        script(
            "delete-source-before-default-queue",
            Source {
                is_deleted: true,
                ..LIMITED
            },
            &[
                &[Do(LEADER, Publish(PREFETCH))],
                &exhaust(PREFETCH),
                &[
                    Do(LEADER, Send(Delete)),
                    Use(DefaultDeadLetters),
                    Expect(Arrivals(PREFETCH)),
                ],
                &FAILOVER,
            ],
        ),
        // A worker keeps its jobs or their results, although more is given up than the default queue holds.
        Script::new(
            "results-beyond-default-queue",
            ClassicJobs,
            &[
                Begin(Kill(LEADER)),
                Expect(Failover),
                Do(CLIENT, Publish(PREFETCH)),
                Do(CLIENT, Consume),
                Expect(Deliveries(PREFETCH)),
                Do(CLIENT, Process),
                Do(CLIENT, Process),
                Use(PlainClassic),
                Do(CLIENT, PublishLarge),
                Use(ClassicJobs),
                Do(CLIENT, Process),
                Do(CLIENT, Process),
                // Longer than `cluster.node_timeout`.
                Wait(Duration::from_secs(40)),
                Use(PlainClassic),
                Expect(Arrivals(0)),
            ],
        )
        .with_default_queue_bytes(SMALL_QUEUE_BYTES),
    ]
}
