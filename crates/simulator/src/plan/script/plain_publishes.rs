//! Scripts about publishes without confirms, and the acks that follow them.

use std::time::Duration;

use super::Condition::{Arrivals, Closes, Deliveries, Failover, Messages};
use super::Instruction::{self, Begin, Do, End, Expect, Use, Wait};
use super::{Script, isolation};
use crate::excuse::Excuse;
use crate::plan::Alarm;
use crate::plan::Fault::{self, FullDisk, Kill, LoseDirectory, PowerLoss, Stop, Transfer};
use crate::plan::operations::Act::{Cancel, Consume, Process, Publish};
use crate::plan::operations::{CLIENT, GROUP, LEADER, OTHER};
use crate::queues::Queue::{DefaultDeadLetters, Jobs, Plain, PlainClassic, Results, Retried};
use crate::queues::{LENGTH_LIMIT, PREFETCH, PUBLISH_WINDOW};

const ALARM: Fault = Fault::Alarm(CLIENT, Alarm::Memory);

const fn wait(seconds: u64) -> Instruction {
    Wait(Duration::from_secs(seconds))
}

/// Returns a script that begins with a worker whose result an alarm has parked, and whose job is
/// therefore still in its queue.
fn with_deferred_ack(name: &'static str, rest: &[Instruction]) -> Script {
    let start = [
        Do(LEADER, Publish(1)),
        Do(CLIENT, Consume),
        Expect(Deliveries(1)),
        Begin(ALARM),
        wait(1),
        Do(CLIENT, Process),
        // Longer than the hold timeout.
        wait(3),
        Expect(Messages(OTHER, 1)),
    ];
    Script::new(name, Jobs, &[&start, rest].concat())
}

/// Returns a script that begins with a full queue of results, which has no consumer.
fn with_full_results(name: &'static str, rest: &[Instruction]) -> Script {
    let start = [
        Do(CLIENT, Publish(LENGTH_LIMIT + 1)),
        Expect(Arrivals(LENGTH_LIMIT + 1)),
        wait(1),
    ];
    Script::new(name, Results, &[&start, rest].concat())
}

pub(super) fn all() -> Vec<Script> {
    vec![
        // A stop requeues the job, and keeps its result as a dead letter.
        with_deferred_ack(
            "deferred-ack-at-stop",
            &[
                Begin(Stop(CLIENT)),
                Do(OTHER, Consume),
                Expect(Deliveries(2)),
                End(ALARM),
                End(Stop(CLIENT)),
                Use(DefaultDeadLetters),
                Expect(Arrivals(1)),
            ],
        ),
        // On a full disk the result is dropped, and the job is requeued all the same.
        with_deferred_ack(
            "deferred-ack-at-stop-on-full-disk",
            &[
                Begin(FullDisk(CLIENT)),
                Begin(Stop(CLIENT)),
                wait(20),
                Do(OTHER, Consume),
                Expect(Deliveries(2)),
            ],
        )
        .needing(Excuse::UnwritableFile),
        // A new leader leaves the job with its worker, and gets the ack when the alarm ends.
        with_deferred_ack(
            "deferred-ack-in-failover",
            &[
                Begin(Kill(LEADER)),
                Expect(Failover),
                Do(OTHER, Consume),
                wait(5),
                Expect(Messages(OTHER, 1)),
                End(ALARM),
                Expect(Messages(OTHER, 0)),
                Expect(Deliveries(1)),
                Use(Results),
                Expect(Arrivals(1)),
                Expect(Closes(0)),
            ],
        ),
        // The publisher that has filled a queue has nothing waiting, and stays connected.
        with_full_results("idle-at-hold-timeout", &[wait(3), Expect(Closes(0))]),
        // A result that times out becomes a dead letter, and its job does not return.
        with_full_results(
            "result-at-hold-timeout",
            &[
                Use(Jobs),
                Do(LEADER, Publish(1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(1)),
                Do(CLIENT, Process),
                Use(DefaultDeadLetters),
                Expect(Arrivals(1)),
                Use(Jobs),
                Expect(Messages(OTHER, 0)),
                Expect(Deliveries(1)),
                Expect(Closes(0)),
            ],
        ),
        // A worker gets beyond its prefetch although nobody drains its results, as in a cycle.
        with_full_results(
            "worker-past-full-queue",
            &[
                Use(Jobs),
                Do(LEADER, Publish(PREFETCH + 1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(PREFETCH)),
                Do(CLIENT, Process),
                Do(CLIENT, Process),
                Do(CLIENT, Process),
                Do(CLIENT, Process),
                Expect(Deliveries(PREFETCH + 1)),
                Do(CLIENT, Process),
                Expect(Messages(OTHER, 0)),
                Use(DefaultDeadLetters),
                Expect(Arrivals(PREFETCH + 1)),
                Expect(Closes(0)),
            ],
        ),
        // A worker retries into its own full queue, ahead of a blocked publisher, with any leader.
        Script::new(
            "retry-into-full-queue",
            Retried,
            &[
                Do(LEADER, Publish(LENGTH_LIMIT + 1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(PREFETCH)),
                wait(1),
                Do(OTHER, Publish(1)),
                Do(CLIENT, Process),
                Expect(Arrivals(LENGTH_LIMIT + 2)),
                Begin(Transfer(GROUP, OTHER)),
                Expect(Failover),
                Do(CLIENT, Process),
                Expect(Arrivals(LENGTH_LIMIT + 3)),
            ],
        ),
        // Retries that an alarm has parked enter the full queue before their acks give up their passes.
        Script::new(
            "retry-after-alarm",
            Retried,
            &[
                Do(LEADER, Publish(LENGTH_LIMIT + 1)),
                Do(CLIENT, Consume),
                Expect(Deliveries(PREFETCH)),
                Do(CLIENT, Cancel),
                Do(OTHER, Publish(PUBLISH_WINDOW)),
                Begin(ALARM),
                wait(1),
                Do(CLIENT, Process),
                Do(CLIENT, Process),
                Do(CLIENT, Process),
                Do(CLIENT, Process),
                wait(1),
                End(ALARM),
                // The blocked publisher may get a turn too, so only `job-result` judges the retries.
                wait(3),
                Expect(Closes(0)),
            ],
        ),
        // A stop also keeps the messages whose batch waits behind those in flight.
        Script::new(
            "plain-at-stop-of-cut-off-node",
            Plain,
            &[
                Do(CLIENT, Publish(1)),
                Expect(Arrivals(1)),
                Begin(isolation(CLIENT)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                Begin(Stop(CLIENT)),
                wait(20),
                End(isolation(CLIENT)),
                End(Stop(CLIENT)),
                Use(DefaultDeadLetters),
                Expect(Arrivals(10)),
            ],
        ),
        // They are only in a file of that node, and are lost with its directory.
        Script::new(
            "given-up-in-lost-directory",
            Plain,
            &[
                Do(CLIENT, Publish(1)),
                Expect(Arrivals(1)),
                Begin(isolation(CLIENT)),
                Do(CLIENT, Publish(2)),
                Begin(Stop(CLIENT)),
                wait(20),
                Begin(LoseDirectory(CLIENT)),
                End(isolation(CLIENT)),
                End(Stop(CLIENT)),
                End(LoseDirectory(CLIENT)),
                Expect(Messages(CLIENT, 1)),
            ],
        )
        .needing(Excuse::LostFile),
        // Messages wait for the node of a classic queue, and keep their order.
        Script::new(
            "plain-across-restart",
            PlainClassic,
            &[
                Do(CLIENT, Publish(2)),
                Expect(Arrivals(2)),
                Begin(Stop(LEADER)),
                wait(4),
                Do(CLIENT, Publish(3)),
                wait(5),
                Do(CLIENT, Publish(2)),
                Expect(Arrivals(2)),
                End(Stop(LEADER)),
                Do(CLIENT, Publish(1)),
                Expect(Arrivals(8)),
                Expect(Closes(0)),
            ],
        ),
        // So do the batches that were on their way when it fell silent.
        Script::new(
            "plain-in-flight-to-lost-node",
            PlainClassic,
            &[
                Begin(PowerLoss(LEADER)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                Do(CLIENT, Publish(2)),
                wait(5),
                End(PowerLoss(LEADER)),
                Expect(Arrivals(12)),
                Expect(Closes(0)),
            ],
        ),
        // After `cluster.node_timeout` they become dead letters, and their publisher stays connected.
        Script::new(
            "plain-to-absent-node",
            PlainClassic,
            &[
                Begin(Kill(LEADER)),
                Do(CLIENT, Publish(3)),
                Use(DefaultDeadLetters),
                wait(27),
                Expect(Arrivals(0)),
                Expect(Arrivals(3)),
                Use(PlainClassic),
                Do(CLIENT, Publish(1)),
                Use(DefaultDeadLetters),
                Expect(Arrivals(4)),
                Expect(Closes(0)),
            ],
        ),
    ]
}
