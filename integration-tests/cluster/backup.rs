//! `sluicectl backup` and `sluicemq restore`, of a standalone node, a member and a whole cluster.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use integration_tests::programs::built;
use integration_tests::{
    BrokerProcess, Channel, Connection, Properties, Publication, QueueSpec, expect_soon,
};
use tempfile::TempDir;

use crate::local_cluster::{SMALL, TestCluster};

const QUEUES: [&str; 2] = ["quorum", "classic"];

/// Large enough that a hundred of them fill several journal files.
fn body(number: u32) -> String {
    format!("{number} {}", "x".repeat(20_000))
}

pub(crate) fn declare(channel: &Channel) {
    channel.declare(&QueueSpec::quorum("quorum"));
    channel.declare(&QueueSpec::durable("classic"));
}

pub(crate) fn publish(channel: &Channel, queues: &[&str], numbers: std::ops::Range<u32>) {
    channel.confirm_select();
    for number in numbers {
        for queue in queues {
            // An election can cause a nack. Each retry is marked, so real duplicates stay visible.
            let retries = Cell::new(0);
            expect_soon("a confirm", &true, || {
                let text = body(number) + &"!".repeat(retries.replace(retries.get() + 1));
                let message = Publication::to_queue(queue, text);
                channel.publish_confirmed(&message.with(Properties::persistent()))
            });
        }
    }
}

/// Takes all messages, which must be numbered from 0 without a gap, and returns their count.
#[track_caller]
pub(crate) fn take_numbered(channel: &Channel, queue: &str) -> u32 {
    let mut taken = channel.take_all(queue);
    // A nacked attempt may have been stored too.
    taken.dedup_by(|a, b| a != b && a.trim_end_matches('!') == b.trim_end_matches('!'));
    let count = taken.len() as u32;
    let texts = taken.iter().map(|text| text.trim_end_matches('!'));
    assert!(texts.eq((0..count).map(body)), "{queue}: {count} messages");
    count
}

fn backup_command(node: &BrokerProcess) -> Command {
    let port = node.management().expect("It is served.").port().to_string();
    let mut command = Command::new(built("sluicectl"));
    command.args(["--host", "127.0.0.1", "--port", &port, "backup"]);
    command
}

pub(crate) struct Archive(TempDir);

impl Archive {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("A temporary directory."))
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("backup.tar")
    }

    pub(crate) fn try_save(&self, node: &BrokerProcess, options: &[&str]) -> Output {
        let mut command = backup_command(node);
        command.arg(self.path()).args(options);
        let mut run = || command.output().expect("sluicectl can be run.");
        // On a busy machine, a node can end its pause before the others have begun theirs.
        let must_retry = |output: &Output| {
            let text = String::from_utf8_lossy(&output.stderr);
            text.contains("waited too long") || text.contains("another backup is running")
        };
        (0..3)
            .map(|_| run())
            .find(|output| !must_retry(output))
            .unwrap_or_else(run)
    }

    #[track_caller]
    pub(crate) fn save(&self, node: &BrokerProcess) {
        let output = self.try_save(node, &[]);
        assert!(output.status.success(), "{output:?}");
    }

    pub(crate) fn try_restore(&self, node: &BrokerProcess, options: &[&str]) -> Output {
        let path = self.path();
        node.try_subcommand(&[&["restore", path.to_str().expect("UTF-8.")], options].concat())
    }

    #[track_caller]
    pub(crate) fn restore(&self, node: &BrokerProcess, options: &[&str]) {
        let output = self.try_restore(node, options);
        assert!(output.status.success(), "{output:?}");
    }

    /// Saves while a publisher runs; returns how many messages were confirmed before that began.
    fn save_under_load(&self, node: &BrokerProcess) -> u32 {
        let (confirmed, stop) = (AtomicU32::new(0), AtomicBool::new(false));
        let address = node.address();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let channel = Connection::open(address).channel(1);
                for number in (0..1_000).take_while(|_| !stop.load(Ordering::Relaxed)) {
                    publish(&channel, &QUEUES, number..number + 1);
                    confirmed.store(number + 1, Ordering::Relaxed);
                }
            });
            while confirmed.load(Ordering::Relaxed) < 120 {
                let before = confirmed.load(Ordering::Relaxed);
                expect_soon("a confirm", &true, || {
                    confirmed.load(Ordering::Relaxed) > before
                });
            }
            let before = confirmed.load(Ordering::Relaxed);
            let output = self.try_save(node, &[]);
            stop.store(true, Ordering::Relaxed);
            assert!(
                output.status.success(),
                "{output:?}\n{}",
                node.stderr_tail()
            );
            before
        })
    }
}

#[track_caller]
fn expect_failure(output: &Output, expected: &str) {
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && text.contains(expected),
        "{output:?}"
    );
}

/// The publisher alternates between the queues, so one instant has them at most one message apart.
#[track_caller]
fn expect_one_instant(channel: &Channel, confirmed: u32) {
    expect_soon("whether the queues are back", &true, || {
        QUEUES
            .iter()
            .all(|queue| channel.ready(queue) >= confirmed.into())
    });
    let [quorum, classic] = QUEUES.map(|queue| take_numbered(channel, queue));
    assert!(
        quorum == classic || quorum == classic + 1,
        "{quorum} and {classic}"
    );
}

fn cluster_id(data_dir: &Path) -> String {
    let file = std::fs::read(data_dir.join("identity.json")).expect("It is stored.");
    let json: serde_json::Value = serde_json::from_slice(&file).expect("JSON.");
    json["contents"]["identity"]["cluster_id"].to_string()
}

#[test]
fn a_standalone_node_is_saved_under_load_and_restored() {
    let mut broker = BrokerProcess::start_with(&SMALL);
    declare(&broker.channel());
    let archive = Archive::new();
    let confirmed = archive.save_under_load(&broker);
    expect_failure(&archive.try_save(&broker, &[]), "already exists");
    let links = std::fs::read_dir(broker.data_dir().join("backup"));
    assert_eq!(links.expect("It was created.").count(), 0);
    broker.kill9();
    expect_failure(&archive.try_restore(&broker, &[]), "already contains");

    broker.empty_disk();
    let whole = std::fs::read(archive.path()).expect("It was saved.");
    let mut flipped = whole.clone();
    let body_at = whole.windows(64).position(|bytes| bytes == [b'x'; 64]);
    flipped[body_at.expect("A body.")] ^= 1;
    for damaged in [&whole[..100], &whole[..whole.len() / 2], &flipped] {
        std::fs::write(archive.path(), damaged).expect("It can be written.");
        expect_failure(
            &archive.try_restore(&broker, &[]),
            "the backup is not usable",
        );
    }
    broker.expect_unready_start(None, &[], "run `sluicemq restore` again");
    std::fs::write(archive.path(), whole).expect("It can be written.");
    archive.restore(&broker, &[]);
    broker.restart();
    expect_one_instant(&broker.channel(), confirmed);
}

#[test]
fn a_whole_cluster_is_saved_at_one_instant_and_restored_with_a_new_id() {
    let mut cluster = TestCluster::of_nodes(3, &SMALL);
    declare(&cluster.channel(2));
    cluster.expect_voters(["quorum".to_owned()].into_iter());
    let archive = Archive::new();
    let confirmed = archive.save_under_load(cluster.node(1));
    let mut ids = BTreeSet::from([cluster_id(cluster.node(1).data_dir())]);
    for node in 1..=3 {
        cluster.lose_disk(node);
        archive.restore(cluster.node(node), &["--new-cluster"]);
        ids.insert(cluster_id(cluster.node(node).data_dir()));
    }
    assert_eq!(ids.len(), 2, "{ids:?}");
    cluster.restart(&[1, 2, 3]);
    cluster.expect_voters(["quorum".to_owned()].into_iter());
    expect_one_instant(&cluster.channel(3), confirmed);
}

#[test]
fn a_restored_member_cannot_elect_a_leader_that_lacks_confirmed_messages() {
    let mut cluster = TestCluster::start();
    declare(&cluster.channel(3));
    cluster.expect_voters(["quorum".to_owned()].into_iter());
    publish(&cluster.channel(3), &QUEUES, 0..10);
    let archive = Archive::new();
    archive.save(cluster.node(1));
    cluster.terminate_nodes(&[2]);
    publish(&cluster.channel(1), &["quorum"], 10..100);
    cluster.kill(1);
    cluster.lose_disk(3);
    archive.restore(cluster.node(3), &[]);

    std::thread::scope(|scope| {
        for node in [2, 3] {
            let node = cluster.node(node);
            scope.spawn(|| node.expect_unready_start(None, &[], "waiting for a majority"));
        }
    });
    cluster.restart(&[1, 2, 3]);
    cluster.expect_voters(["quorum".to_owned()].into_iter());
    let channel = cluster.channel(3);
    expect_soon("whether the queue is back", &true, || {
        channel.ready("quorum") >= 100
    });
    assert_eq!(take_numbered(&channel, "quorum"), 100);
    assert_eq!(take_numbered(&cluster.channel(2), "classic"), 10);
}

#[test]
fn a_backup_whose_coordinator_has_crashed_does_not_prevent_the_next() {
    let mut cluster = TestCluster::start();
    declare(&cluster.channel(1));
    // The archive must be larger than the buffers between the node and this test.
    publish(&cluster.channel(1), &QUEUES, 0..300);
    let mut unread = (0..4)
        .find_map(|_| begin_backup(cluster.node(1)))
        .expect("A backup begins.");
    let archive = Archive::new();
    expect_failure(
        &archive.try_save(cluster.node(2), &[]),
        "another backup is running",
    );

    cluster.kill(1);
    unread
        .kill()
        .and_then(|()| unread.wait())
        .expect("sluicectl ends.");
    cluster.restart(&[1]);
    expect_soon("whether a backup succeeds", &true, || {
        archive.try_save(cluster.node(2), &[]).status.success()
    });
}

/// Starts a backup, and reads only its first byte. On a busy machine it can fail before that.
fn begin_backup(node: &BrokerProcess) -> Option<Child> {
    let spawned = backup_command(node).arg("-").stdout(Stdio::piped()).spawn();
    let mut child = spawned.expect("sluicectl can be run.");
    let output = child.stdout.as_mut().expect("It is piped.");
    if output.read_exact(&mut [0]).is_err() {
        child.wait().expect("sluicectl ends.");
        return None;
    }
    Some(child)
}

#[test]
fn a_node_that_is_down_is_left_out_only_on_request() {
    let mut cluster = TestCluster::start();
    declare(&cluster.channel(1));
    publish(&cluster.channel(1), &QUEUES, 0..10);
    cluster.lose_disk(3);
    cluster.expect_missed(1);
    let archive = Archive::new();
    expect_failure(
        &archive.try_save(cluster.node(1), &[]),
        "node 3 cannot be reached",
    );
    let output = archive.try_save(cluster.node(1), &["--skip-unreachable"]);
    assert!(output.status.success(), "{output:?}");

    for node in 1..=2 {
        cluster.lose_disk(node);
        archive.restore(cluster.node(node), &["--new-cluster=second"]);
    }
    let refused = archive.try_restore(cluster.node(3), &["--new-cluster=second"]);
    expect_failure(&refused, "no data of node 3");
    cluster.restart(&[1, 2, 3]);
    expect_one_instant(&cluster.channel(3), 10);
}

/// The first segment of `classic`. With 400 messages in the queue, it has at least the first 150.
const SEGMENT: &str = "segments/0000000000000001-00000001.segment";

/// Flips one bit of a message in place.
fn damage_message(path: &Path, number: u32) {
    let (bytes, body) = (std::fs::read(path).expect("It exists."), body(number));
    let at = bytes
        .windows(20)
        .position(|at| at == &body.as_bytes()[..20]);
    let file = std::fs::File::options().write(true).open(path);
    let written = file.and_then(|file| file.write_all_at(b"y", at.expect("The body.") as u64 + 10));
    written.expect("It can be written.");
}

#[test]
fn skipped_damage_is_backed_up_and_a_restore_can_accept_a_loss() {
    let mut broker = BrokerProcess::start_with(&SMALL);
    declare(&broker.channel());
    // So few that the segment stays open. The others move them out of the journal.
    publish(&broker.channel(), &["classic"], 0..40);
    publish(&broker.channel(), &["quorum"; 6], 40..100);
    damage_message(&broker.data_dir().join(SEGMENT), 20);
    let archive = Archive::new();
    expect_failure(&archive.try_save(&broker, &[]), SEGMENT);
    broker.terminate();
    broker.restart();
    assert_eq!(broker.channel().ready("classic"), 39);
    archive.save(&broker);
    broker.kill9();
    broker.empty_disk();
    archive.restore(&broker, &[]);

    broker.empty_disk();
    damage_message(&archive.path(), 22);
    expect_failure(&archive.try_restore(&broker, &[]), "queue 'classic'");
    archive.restore(&broker, &["--accept-loss"]);
    broker.restart();
    let kept = (0..40).filter(|number| ![20, 22].contains(number));
    assert!(broker.channel().take_all("classic") == Vec::from_iter(kept.map(body)));
}

#[test]
fn damage_on_another_node_fails_the_backup_until_it_is_accepted() {
    let mut cluster = TestCluster::of_nodes(3, &SMALL);
    declare(&cluster.channel(3));
    publish(&cluster.channel(3), &["classic"], 0..400);
    let dir = cluster.node(3).data_dir().to_path_buf();
    damage_message(&dir.join(SEGMENT), 100);
    let archive = Archive::new();
    let failed = archive.try_save(cluster.node(1), &[]);
    for expected in ["node 3", SEGMENT, "accept-loss"] {
        expect_failure(&failed, expected);
    }
    let left = std::fs::read_dir(archive.0.path());
    assert_eq!(left.expect("It exists.").count(), 0);

    cluster.terminate_nodes(&[3]);
    std::fs::write(dir.join("identity.json"), "{").expect("It can be written.");
    let task = ["accept-loss", dir.to_str().expect("UTF-8.")];
    let accepted = cluster.node(3).try_subcommand(&task);
    assert!(accepted.status.success(), "{accepted:?}");
    cluster.restart(&[3]);
    cluster.expect_voters(["quorum".to_owned()].into_iter());
    assert_eq!(cluster.channel(3).ready("classic"), 399);
    archive.save(cluster.node(1));
}

#[test]
fn a_backup_fails_while_a_file_of_dead_letters_would_be_missing_from_it() {
    let node = BrokerProcess::start();
    let (archive, file) = (Archive::new(), node.data_dir().join("dead-letters.0a"));
    std::fs::write(&file, "").expect("It can be written.");
    let refused = archive.try_save(&node, &[]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success(), "{refused:?}");
    assert!(stderr.contains("default dead-letter queue"), "{stderr}");
    std::fs::remove_file(file).expect("It exists.");
    archive.save(&node);
}
