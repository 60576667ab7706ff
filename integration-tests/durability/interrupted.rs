//! Kills the broker during recovery and during segment compaction. Confirmed messages must survive
//! in order, and acked ones must not reappear. Only messages acked just before the kill may
//! reappear, because their acks may not have been logged yet.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use integration_tests::{BrokerProcess, Channel, Properties, Publication, QueueSpec, print_note};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::from_environment;

/// Small files, so that little load makes many of them.
const SMALL_FILES: &[&str] = &[
    "storage.journal_file_size=1MiB",
    "storage.journal_cap=4MiB",
    "storage.segment_size=256KiB",
];
/// The number of kills per test. `SLUICEMQ_TEST_CRASH_CYCLES` overrides it.
const KILLS: u32 = 15;
/// The longest delay from a start to its kill, in microseconds. Some starts finish within it.
const START_KILL_DELAY_MAX_US: u64 = 150_000;
/// The longest delay from the last ack to the kill, in microseconds.
const ACK_KILL_DELAY_MAX_US: u64 = 30_000;
/// Messages of a queue, and bytes of each.
const MESSAGES: u64 = 10_000;
const BODY_BYTES: usize = 400;
/// Publishes that wait for their confirms together.
const CONFIRM_BATCH: u64 = 500;
/// One in this many messages is left unacked.
const SURVIVOR_IN: u64 = 16;
const KINDS: [&str; 2] = ["quorum", "classic"];

/// Publishes numbered messages and waits for all confirms.
fn publish(channel: &Channel, queue: &str, numbers: std::ops::Range<u64>) {
    channel.confirm_select();
    for number in numbers.clone() {
        let mut body = vec![b'.'; BODY_BYTES];
        body[..8].copy_from_slice(&number.to_be_bytes());
        let publication = Publication::to_queue(queue, body);
        channel.publish(&publication.with(Properties::persistent()));
        if number % CONFIRM_BATCH == CONFIRM_BATCH - 1 || number + 1 == numbers.end {
            assert!(channel.outcomes().iter().all(|(_, ack)| *ack));
        }
    }
}

/// Gets all ready messages in order, and acks those for which `should_ack` returns true.
fn get_all(channel: &Channel, queue: &str, mut should_ack: impl FnMut(u64) -> bool) {
    while let Some(delivery) = channel.get(queue) {
        let number = delivery.body.first_chunk();
        let number = u64::from_be_bytes(*number.expect("A body begins with its number."));
        if should_ack(number) {
            channel.ack(&delivery);
        }
    }
}

/// Acks all but the survivors, without waiting for the acks to be logged.
fn settle(channel: &Channel, queue: &str) {
    get_all(channel, queue, |number| number % SURVIVOR_IN != 0);
}

/// Returns the numbers of all ready messages in order, and leaves them in the queue.
fn found_in(broker: &BrokerProcess, queue: &str) -> Vec<u64> {
    let channel = broker.channel();
    let mut found = Vec::new();
    get_all(&channel, queue, |number| {
        found.push(number);
        false
    });
    found
}

/// Checks that the queue is in order, has all of `expected`, and otherwise has only messages from
/// `may_return`. Returns the messages that reappeared.
fn expect_numbers(
    broker: &BrokerProcess,
    queue: &str,
    expected: &[u64],
    may_return: &BTreeSet<u64>,
    when: &str,
) -> BTreeSet<u64> {
    let found = found_in(broker, queue);
    let in_order = found.windows(2).all(|pair| pair[0] < pair[1]);
    let present: BTreeSet<u64> = found.iter().copied().collect();
    let lost = expected
        .iter()
        .filter(|number| !present.contains(*number))
        .count();
    let wanted: BTreeSet<u64> = expected.iter().copied().collect();
    let returned: BTreeSet<u64> = &present - &wanted;
    let reappeared = (&returned - may_return).len();
    assert!(
        in_order && lost == 0 && reappeared == 0,
        "{queue}, {when}: {lost} of {} messages are lost, {reappeared} were acked long ago but reappeared, \
         in order: {in_order}\n{}",
        expected.len(),
        broker.stderr_tail()
    );
    returned
}

fn declare(broker: &BrokerProcess) {
    let channel = broker.channel();
    for kind in KINDS {
        let spec = QueueSpec::durable(kind).argument("x-queue-type", kind);
        let limit = if kind == "quorum" { Some(-1) } else { None };
        channel.declare(&match limit {
            Some(limit) => spec.argument("x-delivery-limit", limit),
            None => spec,
        });
    }
}

fn seeded(what: &str) -> (SmallRng, u32) {
    let seed = from_environment("SLUICEMQ_TEST_SEED", rand::random::<u64>());
    let kills = from_environment("SLUICEMQ_TEST_CRASH_CYCLES", KILLS);
    print_note(&format!("{what}: SLUICEMQ_TEST_SEED={seed}, {kills} kills"));
    (SmallRng::seed_from_u64(seed), kills)
}

#[test]
fn a_recovery_that_is_killed_again_and_again_loses_nothing() {
    let (mut random, kills) = seeded("recovery");
    let mut broker = BrokerProcess::start_with(SMALL_FILES);
    declare(&broker);
    for kind in KINDS {
        let channel = broker.channel();
        publish(&channel, kind, 0..MESSAGES);
        settle(&channel, kind);
        publish(&channel, kind, MESSAGES..2 * MESSAGES);
    }
    broker.kill9();
    for _ in 0..kills {
        let after = random.random_range(0..START_KILL_DELAY_MAX_US);
        broker.start_and_kill_after(Duration::from_micros(after));
    }
    broker.restart();
    let survivors = (0..MESSAGES).filter(|number| number % SURVIVOR_IN == 0);
    let expected: Vec<u64> = survivors.chain(MESSAGES..2 * MESSAGES).collect();
    for kind in KINDS {
        let none_may_return = BTreeSet::new();
        expect_numbers(
            &broker,
            kind,
            &expected,
            &none_may_return,
            "after the last start",
        );
    }
}

#[test]
fn a_compaction_that_is_killed_again_and_again_loses_nothing() {
    let (mut random, kills) = seeded("compaction");
    let mut broker = BrokerProcess::start_with(SMALL_FILES);
    declare(&broker);
    let mut expected = Vec::new();
    let mut returned: [BTreeSet<u64>; 2] = Default::default();
    for kill in 0..u64::from(kills) {
        let numbers = kill * MESSAGES / 4..(kill + 1) * MESSAGES / 4;
        expected.extend(numbers.clone().filter(|number| number % SURVIVOR_IN == 0));
        for kind in KINDS {
            let channel = broker.channel();
            publish(&channel, kind, numbers.clone());
        }
        // Survivors of earlier rounds move to segments with the rest, and are compacted with them.
        for kind in KINDS {
            let channel = broker.channel();
            settle(&channel, kind);
        }
        let after = random.random_range(0..ACK_KILL_DELAY_MAX_US);
        thread::sleep(Duration::from_micros(after));
        broker.kill9();
        broker.restart();
        for (kind, returned) in KINDS.into_iter().zip(&mut returned) {
            // These were acked just before the kill, for the first time or again.
            returned.extend(numbers.clone());
            let when = format!("after kill {kill}");
            *returned = expect_numbers(&broker, kind, &expected, returned, &when);
        }
    }
    let left = broker.disk_bytes();
    let live = 2 * expected.len() as u64 * BODY_BYTES as u64;
    print_note(&format!("{live} bytes live, {left} on disk"));
}
