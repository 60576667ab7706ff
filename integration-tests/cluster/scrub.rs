//! The scrub finds damage under running nodes, which repair it without an operator.

use std::os::unix::fs::FileExt;
use std::path::Path;

use integration_tests::stream::{expect_from, reader, start_reading, stream};
use integration_tests::{BrokerProcess, ConsumerSpec, QueueSpec, expect_soon};
use serde_json::json;

use crate::backup::{Archive, declare, publish, take_numbered};
use crate::classic_queues::sluicectl;
use crate::local_cluster::{NODES, SMALL, TestCluster};
use crate::repair::fill;

const FAST: [&str; 3] = [SMALL[0], SMALL[1], "storage.scrub_rate=1GB"];
/// The first segments of the first two queues.
const FIRST: &str = "segments/0000000000000000-00000001.segment";
const SECOND: &str = "segments/0000000000000001-00000001.segment";

fn open(node: &BrokerProcess, name: impl AsRef<Path>) -> std::fs::File {
    let file = std::fs::File::options()
        .read(true)
        .write(true)
        .open(node.data_dir().join(name));
    file.expect("It exists.")
}

fn flip(node: &BrokerProcess, name: &str, at: u64) {
    let (file, mut byte) = (open(node, name), [0]);
    let read = file.read_exact_at(&mut byte, at);
    read.and_then(|()| file.write_all_at(&[byte[0] ^ 1], at))
        .expect("It can be changed.");
}

fn delete(node: &BrokerProcess, name: impl AsRef<Path>) {
    std::fs::remove_file(node.data_dir().join(name)).expect("It exists.");
}

/// Returns the number of deleted files that were in use.
fn delete_journal(node: &BrokerProcess) -> usize {
    let entries = std::fs::read_dir(node.data_dir().join("journal")).expect("It exists.");
    let paths = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    let deleted = paths
        .iter()
        .filter(|path| std::fs::remove_file(path).is_ok());
    deleted
        .filter(|path| path.extension() == Some("journal".as_ref()))
        .count()
}

fn expect_metric(node: &BrokerProcess, name: &str, value: usize) {
    expect_soon(name, &Some(format!("{name} {value}")), || {
        node.scrape()
            .lines()
            .find(|line| line.starts_with(name))
            .map(str::to_owned)
    });
}

fn expect_repaired(node: &BrokerProcess, files: usize) {
    expect_metric(node, "sluicemq_disk_repaired_files_total", files);
}

fn scrub(cluster: &TestCluster) {
    let (code, output) = sluicectl(cluster, "scrub start --wait");
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn every_kind_of_file_is_repaired_on_every_member() {
    let mut cluster = TestCluster::of_nodes(NODES, &FAST);
    let names = || ["quorum".to_owned()].into_iter();
    declare(&cluster.channel(1));
    cluster.expect_voters(names());
    publish(&cluster.channel(1), &["quorum"], 0..250);
    cluster.expect_equal_members(names());
    scrub(&cluster);
    (1..=NODES).for_each(|node| expect_repaired(cluster.node(node), 0));

    flip(cluster.node(1), FIRST, 1_000);
    assert!(
        !Archive::new()
            .try_save(cluster.node(2), &[])
            .status
            .success()
    );
    expect_repaired(cluster.node(1), 1);
    Archive::new().save(cluster.node(2));

    cluster.stop_and_start(2);
    flip(cluster.node(1), "identity.json", 60);
    delete(cluster.node(1), "peers.json");
    flip(cluster.node(2), FIRST, 9);
    open(cluster.node(2), "checkpoints")
        .set_len(20)
        .expect("It can be cut.");
    delete(cluster.node(3), FIRST);
    delete(cluster.node(3), "manifest.1");
    let journal_files = delete_journal(cluster.node(3));
    scrub(&cluster);
    for (node, files) in [(1, 3), (2, 2), (3, 2 + journal_files)] {
        expect_repaired(cluster.node(node), files);
    }

    cluster.kill(3);
    assert_eq!(sluicectl(&cluster, "scrub start").0, Some(69));
    assert!(sluicectl(&cluster, "scrub status").1.contains("unknown"));
    cluster.kill(1);
    cluster.kill(2);
    cluster.restart(&[1, 2, 3]);
    cluster.expect_equal_members(names());
    assert!((1..=NODES).all(|node| !cluster.node(node).data_dir().join("set-aside-1").exists()));
    assert_eq!(take_numbered(&cluster.channel(2), "quorum"), 250);
}

#[test]
fn a_standalone_node_repairs_what_it_can_and_reports_the_rest() {
    let mut node = BrokerProcess::start_with(&[&FAST[..], &["storage.scrub_interval=1s"]].concat());
    declare(&node.channel());
    publish(&node.channel(), &["quorum", "classic"], 0..150);
    node.terminate();
    node.restart();
    open(&node, "checkpoints")
        .set_len(20)
        .expect("It can be cut.");
    expect_repaired(&node, 1);
    publish(&node.channel(), &["quorum"], 150..152);
    flip(&node, FIRST, 9);
    expect_repaired(&node, 2);
    expect_repaired(&node, 2 + delete_journal(&node));
    node.kill9();
    node.restart();
    assert_eq!(take_numbered(&node.channel(), "quorum"), 152);

    flip(&node, SECOND, 1_000);
    expect_metric(&node, "sluicemq_disk_damaged_files", 1);
    assert_eq!(
        node.http().get("/api/scrub")[0]["damaged_files"],
        json!([SECOND])
    );
    expect_soon("the problem", &1, || {
        node.http().problems("files-damaged").len()
    });
    let channel = node.channel();
    channel.consume(&ConsumerSpec::of("classic").no_ack());
    channel.expect_texts(149);
    assert_eq!(channel.purge("classic"), 1);
    expect_metric(&node, "sluicemq_disk_damaged_files", 0);
}

#[test]
fn a_stream_is_repaired_after_a_read_a_scrub_and_a_start() {
    let mut cluster = TestCluster::of_nodes(NODES, &FAST);
    let (channel, texts) = (cluster.channel(1), ["a", "b", "c"]);
    let names = || ["s", "filler"].map(str::to_owned).into_iter();
    channel.declare(&stream("s"));
    channel.declare(&QueueSpec::quorum("filler"));
    cluster.expect_voters(names());
    cluster.expect_led(names());
    channel.put_all("s", texts);
    fill(&channel, "filler", 6);
    cluster.expect_equal_members(names());
    let read = |cluster: &TestCluster, node| {
        expect_from(
            &start_reading(cluster.channel(node), 10, &reader("s", "first")),
            0,
            &texts,
        );
    };

    flip(cluster.node(1), FIRST, 100);
    read(&cluster, 1);
    expect_repaired(cluster.node(1), 1);
    open(cluster.node(2), FIRST)
        .set_len(50)
        .expect("It can be cut.");
    scrub(&cluster);
    expect_repaired(cluster.node(2), 1);
    cluster.terminate_nodes(&[3]);
    flip(cluster.node(3), FIRST, 100);
    cluster.restart(&[3]);
    read(&cluster, 3);
    let unreadable = "sluicemq_incidents_total{kind=\"messages-unreadable\"";
    expect_soon("the gap is reported", &true, || {
        cluster.node(3).metric(unreadable) > 0
    });

    for node in 1..=NODES {
        cluster.stop_and_start(node);
        read(&cluster, node);
        expect_metric(
            cluster.node(node),
            "sluicemq_incidents_total{kind=\"messages-repaired\"}",
            0,
        );
    }
}

#[test]
fn a_consumer_skips_a_gap_only_if_every_member_lacks_it() {
    for damaged in [&[2, 3][..], &[1, 2, 3][..]] {
        let mut cluster = TestCluster::of_nodes(NODES, &FAST);
        let (channel, texts) = (cluster.channel(1), ["a", "b", "c"]);
        let names = || ["s", "filler"].map(str::to_owned).into_iter();
        channel.declare(&stream("s"));
        channel.declare(&QueueSpec::quorum("filler"));
        cluster.expect_voters(names());
        cluster.expect_led(names());
        channel.put_all("s", texts);
        fill(&channel, "filler", 6);
        cluster.expect_equal_members(names());
        cluster.terminate();
        for node in damaged {
            flip(cluster.node(*node), FIRST, 100);
        }

        cluster.restart(&[2, 3]);
        let consumer = start_reading(cluster.channel(3), 10, &reader("s", "first"));
        let incidents = |cluster: &TestCluster, kind: &str| {
            let name = format!("sluicemq_incidents_total{{kind=\"{kind}\"");
            cluster.node(3).metric(&name)
        };
        let before = incidents(&cluster, "messages-unreadable");
        expect_soon("further attempts", &true, || {
            incidents(&cluster, "messages-unreadable") > before + 1
        });
        assert_eq!(incidents(&cluster, "consumer-overtaken"), 0);

        cluster.restart(&[1]);
        if damaged.contains(&1) {
            expect_soon("the skip", &1, || incidents(&cluster, "consumer-overtaken"));
        } else {
            expect_from(&consumer, 0, &texts);
        }
    }
}
