//! `accept-loss` brings a standalone node back from damage in each kind of file.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use self::Fault::{Cut, Flip, FlipTwo};
use self::Place::{End, Start, Text};
use super::{ALICE, MANAGEMENT, assert_messages, request, run_task, stop, unpack};
use crate::support::{BrokerProcess, command, http_as, refused, temp_dir};

const JOURNAL: &str = "journal/0000000000000003.journal";
const NEWEST: &str = "journal/0000000000000005.journal";
const ADOPTED: &str = "segments/0000000000000000-00000002.segment";
const CLOSED: &str = "segments/0000000000000001-00000001.segment";
const OPEN: &str = "segments/0000000000000001-00000002.segment";
const CHECKPOINTS: &str = "checkpoints";
const MANIFESTS: &str = "manifest.1 manifest.2";
/// Queues whose declarations are only in `NEWEST`.
const DECLARED: [&str; 2] = ["declared-first", "declared-second"];

#[derive(Debug, Clone, Copy)]
enum Place {
    Start(usize),
    End(usize),
    Text(&'static str),
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Flip,
    FlipTwo,
    Cut,
}

/// The last column has the lost messages: of `quorum` for `ADOPTED`, and otherwise of `classic`.
const CASES: &[(&str, Fault, Place, Range<u32>)] = &[
    (JOURNAL, Flip, Start(16), 0..0),
    (JOURNAL, Flip, Start(48), 0..0),
    (JOURNAL, FlipTwo, Start(48), 24..25),
    (JOURNAL, Flip, Text("classic-30-"), 30..31),
    (JOURNAL, Cut, Text("classic-54-"), 54..56),
    (NEWEST, Flip, Text(DECLARED[0]), 0..0),
    (OPEN, Flip, Start(16), 0..0),
    (OPEN, Flip, Text("classic-13-"), 13..14),
    (OPEN, Cut, Text("classic-22-"), 22..24),
    (CLOSED, Flip, Text("classic-7-"), 7..8),
    (CLOSED, FlipTwo, End(10), 0..0),
    (CLOSED, Cut, End(100), 0..0),
    (ADOPTED, Flip, Start(32), 0..0),
    (ADOPTED, Flip, Text("quorum-60-"), 60..61),
    (ADOPTED, Flip, Text("SLQSEGM"), 0..0),
    (ADOPTED, Flip, End(500), 0..0),
    (ADOPTED, Flip, End(10), 0..0),
    (ADOPTED, Cut, End(100), 0..0),
    (ADOPTED, Cut, Text("quorum-60-"), 52..80),
    (CHECKPOINTS, Flip, Start(8), 0..0),
    (CHECKPOINTS, Flip, Start(20), 0..0),
    (CHECKPOINTS, Flip, Text("alice"), 0..0),
    (MANIFESTS, Flip, Start(50), 0..0),
    (MANIFESTS, Cut, Start(50), 0..0),
];

fn node(dir: &Path) -> Command {
    command(dir, &["--set", MANAGEMENT])
}

/// Returns the fixture after one run, which has given it a manifest.
fn prepare() -> TempDir {
    let root = unpack("0.1.0/lone-node.tar.gz");
    let mut program = BrokerProcess::spawn(node(&root.path().join("lone")));
    let address = program.listens("management");
    for queue in DECLARED {
        let path = format!("/api/queues/shop/{queue}");
        let (status, answer) = http_as(ALICE, address, "PUT", &path, r#"{"durable":true}"#);
        assert_eq!(status, 201, "{answer}");
    }
    stop(vec![program]);
    copy(&root.path().join("lone"))
}

fn copy(dir: &Path) -> TempDir {
    let copy = temp_dir();
    let mut cp = Command::new("cp");
    cp.arg("-R").arg(dir.join(".")).arg(copy.path());
    assert!(cp.status().expect("cp can be run").success());
    copy
}

/// Returns the damaged contents.
fn damage(path: &Path, fault: Fault, place: Place) -> Vec<u8> {
    let mut bytes = fs::read(path).expect("it exists");
    let at = match place {
        Start(at) => at,
        End(before) => bytes.len() - before,
        Text(text) => (bytes
            .windows(text.len())
            .position(|at| at == text.as_bytes()))
        .expect("it has the text"),
    };
    match fault {
        Flip => bytes[at] ^= 1,
        FlipTwo => bytes[at] ^= 3,
        Cut => bytes.truncate(at),
    }
    fs::write(path, &bytes).expect("written");
    bytes
}

#[test]
fn accept_loss_keeps_everything_else_for_each_kind_of_file() {
    let whole = prepare();
    for (name, fault, place, lost) in CASES.iter().cloned() {
        println!("{name}: {fault:?} at {place:?}");
        let root = copy(whole.path());
        let dir = root.path();
        let files = Vec::from_iter(name.split(' '));
        let damaged = Vec::from_iter(
            files
                .iter()
                .map(|file| damage(&dir.join(file), fault, place)),
        );
        // A start does not read every segment.
        if !name.starts_with("segments") {
            let (_, log) = refused(node(dir));
            assert!(log.contains("`sluicemq accept-loss "), "{log}");
        }

        let (code, output) = run_task("accept-loss", dir);
        assert!(code == Some(0) && output.contains(files[0]), "{output}");
        let affected = if name == ADOPTED { "quorum" } else { "classic" };
        assert!(lost.is_empty() || output.contains(affected), "{output}");
        let original = fs::read(dir.join(format!("{name}.set-aside-1")));
        assert!(name == MANIFESTS || original.is_ok_and(|bytes| bytes == damaged[0]));
        let (code, output) = run_task("check-data", dir);
        assert_eq!(code, Some(0), "{output}");

        let mut program = BrokerProcess::spawn(node(dir));
        let address = program.listens("management");
        for (queue, all) in [("quorum", 5..100), ("classic", 5..70)] {
            let kept = all.filter(|number| queue != affected || !lost.contains(number));
            assert_messages(address, queue, kept);
        }
        for queue in DECLARED {
            request(address, "GET", &format!("/api/queues/shop/{queue}"), "");
        }
    }
}

#[test]
fn accept_loss_keeps_the_messages_of_queues_whose_checkpoints_are_lost() {
    /// `rescue:rescue`, in base64.
    const RESCUE: &str = "cmVzY3VlOnJlc2N1ZQ==";
    let whole = prepare();
    for fault in [Some(FlipTwo), Some(Cut), None] {
        println!("{fault:?}");
        let root = copy(whole.path());
        let (dir, path) = (root.path(), root.path().join(CHECKPOINTS));
        let damaged = fault.map(|fault| damage(&path, fault, Text("alice")));
        if fault.is_none() {
            fs::remove_file(&path).expect("it exists");
        }
        let (code, output) = run_task("accept-loss", dir);
        assert_eq!(code, Some(0), "{output}");
        assert!(
            output.contains("'queue-1' in vhost 'recovered'"),
            "{output}"
        );
        assert!(fs::read(dir.join("checkpoints.set-aside-1")).ok() == damaged);
        let (code, output) = run_task("check-data", dir);
        assert_eq!(code, Some(0), "{output}");

        // The second start reads what the first one has stored.
        for _ in 0..2 {
            let mut start = node(dir);
            start.envs([
                ("RABBITMQ_DEFAULT_USER", "rescue"),
                ("RABBITMQ_DEFAULT_PASS", "rescue"),
                ("RABBITMQ_DEFAULT_VHOST", "recovered"),
            ]);
            let mut program = BrokerProcess::spawn(start);
            let address = program.listens("management");
            for (id, name, numbers) in [(0, "quorum", 5..100), (1, "classic", 5..70)] {
                let path = format!("/api/queues/recovered/queue-{id}/get");
                let body = r#"{"count":200,"ackmode":"ack_requeue_true","encoding":"auto"}"#;
                let (status, answer) = http_as(RESCUE, address, "POST", &path, body);
                assert_eq!(status, 200, "{answer}");
                for number in numbers {
                    let text = format!("\"{name}-{number}-");
                    assert_eq!(answer.matches(&text).count(), 1, "{text}");
                }
            }
            stop(vec![program]);
        }
    }
}

#[test]
fn accept_loss_changes_nothing_if_definitions_cannot_be_recovered() {
    let root = prepare();
    damage(&root.path().join(NEWEST), FlipTwo, Text(DECLARED[0]));
    // The correction of this bit must be undone.
    damage(&root.path().join(JOURNAL), Flip, Start(16));
    let before = copy(root.path());
    let (code, output) = run_task("accept-loss", root.path());
    assert_eq!(code, Some(64), "{output}");
    assert!(
        output.contains(NEWEST) && output.contains("sluicemq restore"),
        "{output}"
    );
    let mut diff = Command::new("diff");
    diff.arg("-r").args([before.path(), root.path()]);
    assert!(diff.status().expect("diff can be run").success());
}
