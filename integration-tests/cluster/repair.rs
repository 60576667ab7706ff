//! A running leader with a damaged segment repairs it from the other members.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use integration_tests::{Channel, ConsumerSpec, Publication, QueueSpec, expect_soon};

use crate::local_cluster::{NODES, SMALL, TestCluster, others};

const QUEUE: &str = "q";
const FILLER: &str = "filler";
const DEAD: &str = "dead";
const MESSAGES: usize = 300;
/// The first message that the damage affects.
const DAMAGED: usize = 10;

#[derive(Clone, Copy, Debug)]
enum Damage {
    FlippedBit,
    Truncation,
}

/// What finds the damage.
#[derive(Clone, Copy, Debug)]
enum Reader {
    /// Its receiver has lost its disk, and so needs every body.
    Snapshot,
    AutomaticAcks,
    ManualAcks,
    Get,
    DeadLetter,
    UnkeptDeadLetter,
}

fn names() -> impl Iterator<Item = String> {
    [QUEUE, FILLER, DEAD].map(str::to_owned).into_iter()
}

fn texts() -> Vec<String> {
    Vec::from_iter((0..MESSAGES).map(|number| format!("message {number:04}")))
}

pub(crate) fn fill(channel: &Channel, queue: &str, megabytes: usize) {
    let message = Publication::to_queue(queue, "m".repeat(100_000));
    for _ in 0..megabytes * 10 {
        expect_soon("a confirm", &true, || channel.publish_confirmed(&message));
    }
}

/// Returns a cluster whose members have the messages in a segment, and the queue's leader.
fn start(settings: &[&str]) -> (TestCluster, u64) {
    let cluster = TestCluster::of_nodes(NODES, &[&SMALL[..], settings].concat());
    let channel = cluster.channel(1);
    let queue = QueueSpec::quorum(QUEUE).argument("x-dead-letter-exchange", "");
    channel.declare(&queue.argument("x-dead-letter-routing-key", DEAD));
    channel.declare(&QueueSpec::quorum(FILLER));
    channel.declare(&QueueSpec::quorum(DEAD));
    cluster.expect_voters(names());
    cluster.expect_led(names());
    channel.confirm_select();
    for text in texts() {
        assert!(channel.publish_confirmed(&Publication::to_queue(QUEUE, text)));
    }
    fill(&channel, FILLER, 8);
    cluster.expect_equal_members(names());
    let leader = cluster.leader(QUEUE, 1);
    (cluster, leader)
}

/// Damages the first segment of the first queue, and returns its path.
fn inflict(cluster: &TestCluster, node: u64, damage: Damage) -> PathBuf {
    let path = (cluster.node(node).data_dir()).join("segments/0000000000000000-00000001.segment");
    let bytes = std::fs::read(&path).expect("The segment exists.");
    let text = texts().remove(DAMAGED).into_bytes();
    let at = bytes.windows(text.len()).position(|part| part == text);
    let at = at.expect("The segment has the message.");
    let file = std::fs::File::options().write(true).open(&path);
    let done = file.and_then(|file| match damage {
        Damage::FlippedBit => file.write_all_at(&[bytes[at] ^ 1], at as u64),
        Damage::Truncation => file.set_len(at as u64),
    });
    done.expect("It can be written.");
    path
}

fn has_repaired(cluster: &TestCluster, node: u64) -> bool {
    let metrics = cluster.node(node).scrape();
    let mut lines = metrics.lines();
    lines.any(|line| line.contains("kind=\"messages-repaired\"") && !line.ends_with(" 0"))
}

fn expect_repair(damage: Damage, reader: Reader) {
    let is_kept = !matches!(reader, Reader::UnkeptDeadLetter);
    let (mut cluster, leader) = start(&[&format!("quorum.default_dead_letter_queue={is_kept}")]);
    let [receiver, _] = others(leader);
    let (channel, consumer) = (cluster.channel(leader), ConsumerSpec::of(QUEUE));
    let mut left = texts();
    let segment;
    match reader {
        Reader::Snapshot => {
            cluster.terminate_nodes(&[receiver]);
            channel.confirm_select();
            fill(&channel, QUEUE, 40);
            segment = inflict(&cluster, leader, damage);
            cluster.empty_disk(receiver);
            cluster.restart(&[receiver]);
        }
        Reader::AutomaticAcks => {
            segment = inflict(&cluster, leader, damage);
            channel.consume(&consumer.no_ack());
            assert_eq!(channel.expect_texts(MESSAGES), std::mem::take(&mut left));
        }
        Reader::ManualAcks => {
            segment = inflict(&cluster, leader, damage);
            channel.consume(&consumer);
            assert_eq!(channel.expect_texts(MESSAGES), left);
        }
        Reader::Get => {
            segment = inflict(&cluster, leader, damage);
            for text in left.drain(..=DAMAGED) {
                assert_eq!(channel.take(QUEUE).map(|got| got.text()), Some(text));
            }
        }
        Reader::DeadLetter | Reader::UnkeptDeadLetter => {
            channel.consume(&consumer);
            let deliveries = channel.expect_deliveries(MESSAGES);
            segment = inflict(&cluster, leader, damage);
            channel.discard(&deliveries[DAMAGED]);
            assert_eq!(channel.get_soon(DEAD).text(), left.remove(DAMAGED));
            channel.discard(&deliveries[0]);
            assert_eq!(channel.get_soon(DEAD).text(), left.remove(0));
        }
    }
    channel.close();
    cluster.expect_equal_members(names());
    expect_soon("a repair", &true, || has_repaired(&cluster, leader));
    expect_soon("the damaged segment exists", &false, || segment.exists());

    cluster.stop_and_start(leader);
    cluster.expect_voters(names());
    cluster.expect_equal_members(names());
    cluster.move_leader(QUEUE, leader, leader);
    expect_soon("the leader", &leader, || cluster.leader(QUEUE, leader));
    let mut taken = cluster.channel(leader).take_all(QUEUE);
    taken.retain(|text| text.starts_with("message"));
    assert_eq!(taken, left);
    assert!(!has_repaired(&cluster, leader), "the repair did not last");
}

#[test]
fn a_damaged_segment_of_the_leader_loses_no_message() {
    for (damage, reader) in [
        (Damage::FlippedBit, Reader::Snapshot),
        (Damage::Truncation, Reader::Snapshot),
        (Damage::FlippedBit, Reader::AutomaticAcks),
        (Damage::Truncation, Reader::AutomaticAcks),
        (Damage::FlippedBit, Reader::ManualAcks),
        (Damage::Truncation, Reader::ManualAcks),
        (Damage::Truncation, Reader::Get),
        (Damage::FlippedBit, Reader::DeadLetter),
    ] {
        eprintln!("{damage:?}, {reader:?}");
        expect_repair(damage, reader);
    }
}

#[test]
fn an_unreadable_dead_letter_is_repaired_although_its_queue_keeps_none() {
    expect_repair(Damage::FlippedBit, Reader::UnkeptDeadLetter);
}

#[test]
fn a_message_without_an_intact_copy_stays_and_the_others_are_delivered() {
    let (cluster, leader) = start(&[]);
    for node in 1..=NODES {
        inflict(&cluster, node, Damage::FlippedBit);
    }
    let (channel, mut intact) = (cluster.channel(leader), texts());
    intact.remove(DAMAGED);
    channel.consume(&ConsumerSpec::of(QUEUE).no_ack());
    assert_eq!(channel.expect_texts(MESSAGES - 1), intact);
    assert_eq!(channel.purge(QUEUE), 1);
}
