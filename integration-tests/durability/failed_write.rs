//! A device fails a write, and Linux keeps its pages as if they had been written.
//!
//! The volume is thin: ext4 on a loop device, whose sparse image is in a tmpfs. While that tmpfs is full,
//! every write to a new block fails. The test needs root, and is skipped without it.

use std::path::{Path, PathBuf};
use std::process::Command;

use integration_tests::connection::encode_publish;
use integration_tests::{
    BrokerProcess, Properties, Publication, QueueSpec, expect_soon, print_note,
};

const QUEUES: usize = 8;
const MESSAGES: usize = 20;
/// Enough to turn the journal twice.
const FILLERS: usize = 100;

/// Runs a script with the directory of the image as `$1` and the mount point as `$2`.
fn run(script: &str, volume: &ThinVolume) -> Result<(), String> {
    let mut command = Command::new("sh");
    command
        .args(["-ec", script, "sh"])
        .arg(volume.pool.path())
        .arg(&volume.mounted_at);
    let output = command.output().map_err(|error| error.to_string())?;
    let error = || String::from_utf8_lossy(&output.stderr).trim().to_owned();
    output.status.success().ok_or_else(error)
}

struct ThinVolume {
    pool: tempfile::TempDir,
    mounted_at: PathBuf,
}

impl ThinVolume {
    fn mount(at: &Path) -> Result<Self, String> {
        let pool = tempfile::tempdir().map_err(|error| error.to_string())?;
        let volume = Self {
            pool,
            mounted_at: at.to_owned(),
        };
        let script = r#"mount -t tmpfs -o size=300m none "$1"; truncate -s 256m "$1/image"
            mkfs.ext4 -q -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 "$1/image"
            fallocate -l 256m "$1/image"; mount -o loop "$1/image" "$2"; fstrim "$2""#;
        run(script, &volume).map(|()| volume)
    }

    fn fail_new_blocks(&self) {
        let script = r#"sync -f "$2"; mount -o remount "$2"; fstrim "$2"
            mount -o remount,size=$(df --output=used -B1 "$1" | tail -1 | tr -d ' ') "$1""#;
        run(script, self).expect("The pool can be shrunk.");
    }

    fn repair(&self) {
        run(r#"mount -o remount,size=300m "$1""#, self).expect("The pool can be grown.");
    }

    fn evict_cache(&self) {
        run(r#"umount "$2"; mount -o loop "$1/image" "$2""#, self)
            .expect("It can be mounted again.");
    }
}

impl Drop for ThinVolume {
    fn drop(&mut self) {
        // One of them may never have been mounted.
        let _ = run(r#"umount -l "$2" || true; umount -l "$1""#, self);
    }
}

fn filler() -> Publication {
    Publication::to_queue("filler", vec![b'x'; 100_000]).with(Properties::persistent())
}

fn turn_journal(broker: &BrokerProcess) {
    let channel = broker.channel();
    channel.confirm_select();
    (0..FILLERS).for_each(|_| assert!(channel.publish_confirmed(&filler())));
}

fn texts(queue: usize) -> Vec<String> {
    Vec::from_iter((0..MESSAGES).map(|number| format!("{queue} {number} {}", "m".repeat(2_000))))
}

#[test]
fn a_restart_does_not_trust_the_cached_pages_of_a_failed_write() {
    let mut broker =
        BrokerProcess::start_with(&["storage.journal_file_size=1MiB", "storage.journal_cap=4MiB"]);
    broker.terminate();
    let volume = match ThinVolume::mount(broker.data_dir()) {
        Ok(volume) => volume,
        Err(why) => {
            return print_note(&format!(
                "SKIPPED: a failed write needs a loop device: {why}"
            ));
        }
    };
    broker.restart();
    let channel = broker.channel();
    channel.declare(&QueueSpec::quorum("filler").argument("x-max-length", 0));
    // The journal then has all its files, so that the failure hits a segment.
    turn_journal(&broker);
    for queue in 0..QUEUES {
        channel.declare(&QueueSpec::quorum(&queue.to_string()));
        channel.put_all(&queue.to_string(), texts(queue));
    }

    volume.fail_new_blocks();
    let connection = channel.connection();
    let bytes = encode_publish(channel.number(), &filler(), connection.frame_max());
    expect_soon("the broker stops", &true, || {
        connection.try_send_bytes(&bytes).is_err()
    });
    assert_eq!(broker.wait_for_exit().code(), Some(70));
    let log = broker.stderr_tail();
    assert!(
        log.contains("/segments/"),
        "another write has failed: {log}"
    );

    // The kernel reports the error once more, to the next sync of the whole file system.
    volume.repair();
    let _ = run(r#"sync -f "$2""#, &volume);
    broker.restart();
    turn_journal(&broker);
    broker.terminate();
    volume.evict_cache();
    broker.restart();
    for queue in 0..QUEUES {
        assert!(
            broker.channel().take_all(&queue.to_string()) == texts(queue),
            "queue {queue} differs"
        );
    }
    broker.terminate();
}
