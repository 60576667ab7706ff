//! Members exchange only what differs between them: in a snapshot, and after a comparison.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use integration_tests::{Channel, ConsumerSpec, Publication, QueueSpec, expect_after, expect_soon};

use crate::backup::Archive;
use crate::local_cluster::{NODES, SMALL, TestCluster, others};

const QUEUE: &str = "q";
const FILLER: &str = "filler";
const MESSAGES: usize = 300;
const SEGMENT: &str = "segments/0000000000000000-00000001.segment";
/// The size of the header of a segment's item, and of a frame of the checkpoint file.
const HEADER_BYTES: usize = 32;
/// The longest pause after a comparison that could not finish, as while all nodes start.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);

fn names() -> impl Iterator<Item = String> {
    [QUEUE, FILLER].map(str::to_owned).into_iter()
}

fn text(number: usize) -> String {
    format!("message {number:04}")
}

fn publish(channel: &Channel, queue: &str, texts: impl Iterator<Item = String>) {
    for text in texts {
        assert!(channel.publish_confirmed(&Publication::to_queue(queue, text)));
    }
}

/// Returns messages of 100 kB.
fn large(numbers: Range<usize>) -> impl Iterator<Item = String> {
    numbers.map(|number| format!("{number:>10}").repeat(10_000))
}

fn declare(cluster: &TestCluster) -> Channel {
    let channel = cluster.channel(1);
    for name in names() {
        channel.declare(&QueueSpec::quorum(&name));
    }
    cluster.expect_voters(names());
    cluster.expect_led(names());
    channel
}

/// Publishes enough to make the running nodes flush their journal files.
fn flush(channel: &Channel) {
    publish(channel, FILLER, large(0..80));
}

/// Returns a cluster whose members have the messages in a segment. The first ten are consumed.
fn start(messages: usize) -> TestCluster {
    let cluster = TestCluster::of_nodes(NODES, &[SMALL[0], SMALL[1], "log.level=info"]);
    let channel = declare(&cluster);
    channel.confirm_select();
    channel.publish_at_once(&Vec::from_iter(
        (0..messages).map(|number| Publication::to_queue(QUEUE, text(number))),
    ));
    assert!(channel.outcomes().iter().all(|(_, ack)| *ack));
    flush(&channel);
    assert!((0..10).all(|_| channel.take(QUEUE).is_some()));
    flush(&channel);
    cluster.expect_equal_members(names());
    cluster
}

fn edit<T>(cluster: &TestCluster, node: u64, file: &str, change: impl FnOnce(&mut [u8]) -> T) -> T {
    let path = cluster.node(node).data_dir().join(file);
    let mut bytes = std::fs::read(&path).expect("The file exists.");
    let result = change(&mut bytes);
    std::fs::write(&path, bytes).expect("It can be written.");
    result
}

fn last_position(bytes: &[u8], part: &[u8]) -> usize {
    let found = bytes.windows(part.len()).rposition(|own| own == part);
    found.expect("The file has these bytes.")
}

/// Returns a segment from the item with this message on.
fn item(segment: &mut [u8], number: usize) -> &mut [u8] {
    let body = last_position(segment, text(number).as_bytes());
    let start = last_position(&segment[..body], b"ITEM") - 28;
    &mut segment[start..]
}

/// Gives an item or a frame a valid CRC-32C, so that only a comparison can notice its change.
fn update_checksum(record: &mut [u8]) {
    let len = u32::from_le_bytes([record[4], record[5], record[6], record[7]]) as usize;
    let sum = record[4..HEADER_BYTES + len]
        .iter()
        .fold(!0, |sum: u32, byte| {
            (0..8).fold(sum ^ u32::from(*byte), |sum, _| {
                (sum >> 1) ^ ((sum & 1) * 0x82F6_3B78)
            })
        });
    record[..4].copy_from_slice(&(!sum).to_le_bytes());
}

/// Makes a stopped node lose a message, by giving it an id below the checkpoint's floor.
fn lose(cluster: &TestCluster, node: u64, number: usize) {
    edit(cluster, node, SEGMENT, |segment| {
        let item = item(segment, number);
        item[8..16].copy_from_slice(&2_u64.to_le_bytes());
        update_checksum(item);
    });
}

/// Makes a stopped node take this message for the first one that is not consumed.
fn move_floor(cluster: &TestCluster, node: u64, number: usize) {
    let [old, new] = edit(cluster, node, SEGMENT, |segment| {
        [10, number].map(|number| item(segment, number)[8..16].to_vec())
    });
    edit(cluster, node, "checkpoints", |file| {
        // The floor follows the format of the queue's state, which is 6 if it has a delivery intent.
        let is_floor = |own: &[u8]| matches!(own[0], 5 | 6) && own[1..] == old;
        let at = 1 + file.windows(9).rposition(is_floor).expect("A floor.");
        file[at..at + 8].copy_from_slice(&new);
        let frame = last_position(&file[..at], b"QFCK") - 12;
        update_checksum(&mut file[frame..]);
    });
}

fn incidents(cluster: &TestCluster, node: u64, kind: &str) -> u64 {
    cluster
        .node(node)
        .metric(&format!("sluicemq_incidents_total{{kind=\"{kind}\""))
}

fn make_leader(cluster: &TestCluster, node: u64) -> Channel {
    cluster.expect_voters(names());
    cluster.move_leader(QUEUE, node, node);
    expect_soon("the leader", &node, || cluster.leader(QUEUE, node));
    cluster.channel(node)
}

#[test]
fn a_returning_member_is_sent_at_most_twice_what_it_missed() {
    let (mut cluster, proxies) =
        TestCluster::behind_proxies_with(&["storage.journal_file_size=8MiB", "log.level=info"]);
    declare(&cluster);
    let channel = make_leader(&cluster, 1);
    // Two files are flushed, and the third is almost full.
    publish(&channel, QUEUE, large(0..225));
    cluster.expect_equal_members(names());
    cluster.terminate_nodes(&[3]);
    publish(&channel, QUEUE, large(225..265));
    expect_soon("the flush of the third file", &true, || {
        let status = cluster.http(1).get("/api/queues/quorum/%2F/q/status");
        status[0]["Snapshot Index"].as_u64() > Some(235)
    });
    // A running member may keep flushed entries for a while.
    cluster.terminate_nodes(&[1, 2]);
    cluster.restart(&[1, 2]);
    let before = proxies[2].bytes();
    cluster.restart(&[3]);
    cluster.expect_equal_members(names());
    let sent = proxies[2].bytes() - before;
    assert!(
        cluster
            .node(3)
            .stderr_tail()
            .contains("installing a snapshot")
    );
    assert!((4_000_000..8_000_000).contains(&sent), "{sent} bytes");
    assert_eq!(incidents(&cluster, 3, "replica-differs"), 0);
    cluster.stop_and_start(3);
    assert!(
        make_leader(&cluster, 3)
            .take_all(QUEUE)
            .into_iter()
            .eq(large(0..265))
    );
}

#[test]
fn a_member_catches_up_although_no_other_can_read_a_message_that_it_has() {
    let mut cluster = start(MESSAGES);
    let channel = make_leader(&cluster, 1);
    cluster.terminate_nodes(&[3]);
    publish(&channel, QUEUE, large(0..80));
    flush(&channel);
    for node in others(3) {
        edit(&cluster, node, SEGMENT, |segment| {
            item(segment, 20)[HEADER_BYTES] ^= 1
        });
    }
    cluster.restart(&[3]);
    cluster.expect_equal_members(names());
    assert!(
        cluster
            .node(3)
            .stderr_tail()
            .contains("installing a snapshot")
    );
    assert_eq!(
        incidents(&cluster, 1, "messages-unreadable"),
        0,
        "it was read"
    );
}

#[test]
fn a_member_catches_up_although_a_message_has_no_intact_copy() {
    let cluster = start(MESSAGES);
    let consumer = make_leader(&cluster, 1);
    for node in 1..=NODES {
        edit(&cluster, node, SEGMENT, |segment| {
            item(segment, 20)[HEADER_BYTES] ^= 1
        });
    }
    consumer.consume(&ConsumerSpec::of(QUEUE).no_ack());
    consumer.expect_texts(MESSAGES - 11);
    consumer.close();
    cluster.node(3).pause();
    cluster.expect_missed(1);
    let channel = cluster.channel(1);
    publish(&channel, QUEUE, large(0..80));
    cluster.node(3).resume();
    cluster.expect_equal_members(names());
    assert!(
        cluster
            .node(3)
            .stderr_tail()
            .contains("installing a snapshot")
    );
}

#[test]
fn a_long_gap_in_a_deep_queue_is_repaired_while_it_is_consumed() {
    const DEPTH: usize = 9_000;
    let mut cluster = start(DEPTH);
    let channel = make_leader(&cluster, 1);
    cluster.terminate_nodes(&[3]);
    move_floor(&cluster, 3, 8_500);
    cluster.restart(&[3]);
    let next = Cell::new(10);
    expect_soon("a repair", &1, || {
        next.set(next.get() + (0..5).filter_map(|_| channel.take(QUEUE)).count());
        incidents(&cluster, 3, "replica-repaired")
    });
    channel.close();
    cluster.expect_equal_members(names());
    let (channel, next) = (make_leader(&cluster, 3), next.get());
    channel.consume(&ConsumerSpec::of(QUEUE).no_ack());
    assert!(
        channel
            .expect_texts(DEPTH - next)
            .into_iter()
            .eq((next..DEPTH).map(text))
    );
    let found = [1, 2, 3].map(|node| incidents(&cluster, node, "replica-differs"));
    assert_eq!(found, [0, 0, 1]);
}

#[test]
fn members_that_each_differ_from_the_majority_repair_themselves() {
    let mut cluster = start(MESSAGES);
    cluster.terminate();
    move_floor(&cluster, 1, 5);
    move_floor(&cluster, 2, 15);
    lose(&cluster, 3, 100);
    lose(&cluster, 3, MESSAGES - 1);
    cluster.restart(&[1, 2, 3]);
    for node in 1..=NODES {
        expect_soon("a repair", &1, || {
            incidents(&cluster, node, "replica-repaired")
        });
        assert_eq!(incidents(&cluster, node, "replica-differs"), 1);
    }
    cluster.terminate();
    cluster.restart(&[1, 2, 3]);
    cluster.expect_equal_members(names());
    let channel = make_leader(&cluster, 2);
    for number in 10..20 {
        assert_eq!(
            channel.take(QUEUE).map(|got| got.text()),
            Some(text(number))
        );
    }
    channel.close();
    assert_eq!(
        make_leader(&cluster, 3).take_all(QUEUE),
        Vec::from_iter((20..MESSAGES).map(text))
    );
    for node in 1..=NODES {
        assert_eq!(
            incidents(&cluster, node, "replica-differs"),
            0,
            "the repair did not last"
        );
    }
}

#[test]
fn a_repaired_message_keeps_its_place_although_its_source_has_flagged_it_as_redelivered() {
    let mut cluster = start(MESSAGES);
    // A new leader flags the messages that its predecessor may have delivered.
    make_leader(&cluster, 2);
    make_leader(&cluster, 1).expect_ready(QUEUE, MESSAGES as u64 - 10);
    cluster.terminate_nodes(&[3]);
    lose(&cluster, 3, 100);
    cluster.restart(&[3]);
    expect_soon("a repair", &1, || {
        incidents(&cluster, 3, "replica-repaired")
    });
    assert_eq!(
        make_leader(&cluster, 3).take_all(QUEUE),
        Vec::from_iter((10..MESSAGES).map(text))
    );
}

#[test]
fn the_only_copy_of_a_message_is_kept_and_reported() {
    let mut cluster = start(MESSAGES);
    cluster.terminate();
    lose(&cluster, 1, 100);
    lose(&cluster, 2, 100);
    cluster.restart(&[1, 2, 3]);
    let problems = |cluster: &TestCluster| cluster.http(1).problems("replica-differs");
    expect_after(RETRY_PAUSE_MAX, "a problem", &1, || {
        problems(&cluster).len()
    });
    let problem = problems(&cluster)[0].to_string();
    for part in ["rabbit-3@", "keeps 1 message of 'q'", "transfer_leadership"] {
        assert!(problem.contains(part), "{problem}");
    }

    // The others consume beyond it, and then send a snapshot without it.
    let channel = make_leader(&cluster, 1);
    cluster.terminate_nodes(&[3]);
    assert_eq!(channel.take_all(QUEUE).len(), MESSAGES - 11);
    flush(&channel);
    cluster.restart(&[3]);
    expect_soon("its messages", &Some(1), || {
        cluster.http(3).get("/api/queues/quorum/%2F/q/status")[2]["Messages"].as_u64()
    });
    assert_eq!(make_leader(&cluster, 3).take_all(QUEUE), [text(100)]);
    expect_soon("no problem", &0, || problems(&cluster).len());
}

#[test]
fn a_copy_that_a_comparison_removes_is_saved() {
    let mut cluster = start(MESSAGES);
    cluster.terminate();
    move_floor(&cluster, 1, 11);
    move_floor(&cluster, 2, 11);
    cluster.restart(&[1, 2, 3]);
    expect_soon("a repair", &1, || {
        incidents(&cluster, 3, "replica-repaired")
    });
    let path = cluster.node(3).data_dir().join("removed-0-1.jsonl");
    let saved = std::fs::read_to_string(path).expect("The file exists.");
    let message: serde_json::Value = serde_json::from_str(&saved).expect("It has one message.");
    // "message 0010"
    assert_eq!(message["body"], "bWVzc2FnZSAwMDEw");
}

#[test]
fn a_dispute_is_backed_up_and_restored() {
    let mut cluster = start(MESSAGES);
    cluster.terminate();
    lose(&cluster, 1, 100);
    lose(&cluster, 2, 100);
    cluster.restart(&[1, 2, 3]);
    let path = cluster.node(3).data_dir().join("disputes.json");
    expect_after(RETRY_PAUSE_MAX, "a dispute", &true, || path.exists());
    let (archive, stored) = (Archive::new(), std::fs::read(&path).ok());
    archive.save(cluster.node(1));
    cluster.lose_disk(3);
    let path = cluster.node(3).data_dir().join("disputes.json");
    assert!(!path.exists());
    archive.restore(cluster.node(3), &[]);
    assert_eq!(std::fs::read(&path).ok(), stored);
}

#[test]
fn damage_just_after_a_snapshot_is_not_taken_for_a_torn_write() {
    let mut cluster = start(MESSAGES);
    make_leader(&cluster, 1);
    cluster.lose_disk(3);
    cluster.restart(&[3]);
    cluster.expect_equal_members(names());
    cluster.kill(3);
    edit(&cluster, 3, SEGMENT, |segment| {
        item(segment, 20)[HEADER_BYTES] ^= 1
    });
    cluster.restart(&[3]);
    assert_eq!(
        make_leader(&cluster, 3).take_all(QUEUE),
        Vec::from_iter((10..MESSAGES).map(text))
    );
    assert_eq!(incidents(&cluster, 3, "replica-differs"), 0);
}
