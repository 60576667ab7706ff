//! The audit file: one JSON object per line, rotated by size.
//!
//! The broker only adds a record to a bounded queue, and a thread of this module writes it. Records
//! that do not fit into the queue or cannot be written are counted, and the next line that is
//! written says how many are missing.

mod login_budget;
mod rotating_file;
mod security_files;

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use broker::admin::AuditSink;
use broker_core::audit::{Action, Actor, AuditRecord, Category};
use management_api::text::terminal_safe_json;

use self::login_budget::LoginBudget;
use self::rotating_file::RotatingFile;
use self::security_files::SecurityFiles;
use crate::base::time::now_ms;
use crate::render;

/// The number of records that may wait for the thread.
const QUEUED_MAX: usize = 65_536;
/// The number of further records that may wait if they have priority.
const QUEUED_RESERVED: usize = 8_192;
/// The number of further records of [`Category::Access`]. Clients can fill the rest with purges.
const QUEUED_FOR_ACCESS: usize = 4_096;
/// Records are collected for this long, so that a burst needs only one sync.
const BATCH_TIME: Duration = Duration::from_millis(100);
/// A batch ends at this size. A file exceeds its limit only if one batch does.
const BATCH_BYTES: usize = 256 << 10;

/// Where the audit file is, and how much of it is kept.
#[derive(Clone, Debug)]
pub struct AuditFileOptions {
    /// The current file. Rotated ones get the suffixes `.1`, `.2` and so on, newest first.
    pub path: PathBuf,
    /// The size at which the file is rotated.
    pub bytes_max: u64,
    /// The number of rotated files that are kept, at least 1.
    pub files_kept: u32,
    /// The node's name in the records.
    pub node: String,
}

/// An open audit file.
pub struct AuditFile {
    queue: Arc<RecordQueue>,
    thread: JoinHandle<()>,
}

struct RecordQueue {
    /// `None` stops the thread.
    sender: SyncSender<Option<Arc<AuditRecord>>>,
    /// The number of records that the thread has not taken yet.
    queued: Arc<AtomicUsize>,
    dropped: Arc<AtomicU64>,
}

/// Returns the length of the queue at which records of a category are dropped.
fn queued_max(category: Category) -> usize {
    match category {
        Category::Access => QUEUED_MAX + QUEUED_RESERVED + QUEUED_FOR_ACCESS,
        _ if category.has_priority() => QUEUED_MAX + QUEUED_RESERVED,
        _ => QUEUED_MAX,
    }
}

impl AuditSink for RecordQueue {
    fn append(&self, record: &Arc<AuditRecord>) {
        let queued = self.queued.fetch_add(1, Ordering::Relaxed);
        let may_wait = queued < queued_max(record.action.category);
        if !may_wait || self.sender.try_send(Some(record.clone())).is_err() {
            self.queued.fetch_sub(1, Ordering::Relaxed);
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

impl AuditFile {
    /// Creates the file and its directory if they are missing, and starts the thread.
    ///
    /// # Errors
    /// The path is not a regular file that can be written.
    pub fn open(options: AuditFileOptions) -> io::Result<Self> {
        if let Some(directory) = options.path.parent() {
            fs::create_dir_all(directory)?;
        }
        let (sender, receiver) = sync_channel(queued_max(Category::Access));
        let dropped = Arc::new(AtomicU64::new(0));
        let writer = Writer::new(options, dropped.clone());
        writer.file.open()?;
        let queued = writer.queued.clone();
        let thread = thread::Builder::new().name("audit-file".into());
        Ok(Self {
            thread: thread.spawn(move || writer.run(&receiver))?,
            queue: Arc::new(RecordQueue {
                sender,
                queued,
                dropped,
            }),
        })
    }

    /// Returns the sink to give to the broker.
    pub fn sink(&self) -> Arc<dyn AuditSink> {
        self.queue.clone()
    }

    /// Writes the waiting records and stops the thread. Blocks until then.
    pub fn close(self) {
        // Both fail only if the thread has panicked, which has been reported.
        let _ = self.queue.sender.send(None);
        let _ = self.thread.join();
    }
}

struct Writer {
    file: RotatingFile,
    security_files: SecurityFiles,
    node: String,
    queued: Arc<AtomicUsize>,
    dropped: Arc<AtomicU64>,
    /// The part of `dropped` that the file has reported.
    reported: u64,
    is_failing: bool,
    logins: LoginBudget,
}

impl Writer {
    fn new(options: AuditFileOptions, dropped: Arc<AtomicU64>) -> Self {
        let file = RotatingFile {
            path: options.path,
            bytes_max: options.bytes_max,
            files_kept: options.files_kept,
        };
        Self {
            security_files: SecurityFiles::beside(&file),
            file,
            node: options.node,
            queued: Arc::default(),
            dropped,
            reported: 0,
            is_failing: false,
            logins: LoginBudget::default(),
        }
    }

    fn run(mut self, receiver: &Receiver<Option<Arc<AuditRecord>>>) {
        let mut is_open = true;
        while is_open {
            let (mut lines, mut count) = (Vec::new(), 0);
            let first = match self.logins.report_at() {
                Some(due) => receiver.recv_timeout(due.saturating_duration_since(Instant::now())),
                None => receiver.recv().map_err(RecvTimeoutError::from),
            };
            is_open = !matches!(first, Err(RecvTimeoutError::Disconnected));
            let mut next = first.ok();
            let end = Instant::now() + BATCH_TIME;
            while let Some(message) = next.take() {
                let Some(record) = message else {
                    is_open = false;
                    break;
                };
                self.queued.fetch_sub(1, Ordering::Relaxed);
                count += u64::from(self.encode_within_budget(&record, &mut lines));
                let left = end.checked_duration_since(Instant::now());
                if let Some(left) = left.filter(|_| lines.len() < BATCH_BYTES) {
                    next = receiver.recv_timeout(left).ok();
                }
            }
            let is_due = self
                .logins
                .report_at()
                .is_some_and(|due| due <= Instant::now());
            if (is_due || !is_open)
                && let Some(report) = self.logins.take_report()
            {
                let start = lines.len();
                self.encode_report(report, &mut lines);
                self.security_files.add(Category::Login, &lines[start..]);
                count += 1;
            }
            self.security_files.write();
            self.write_batch(lines, count);
        }
    }

    /// Encodes the record, unless it is a failed login beyond their limit. Returns whether it did.
    fn encode_within_budget(&mut self, record: &AuditRecord, lines: &mut Vec<u8>) -> bool {
        let start = lines.len();
        self.encode(record, lines);
        let address = record.actor.address.map(|address| address.ip());
        let is_admitted = record.action.category != Category::Login
            || self
                .logins
                .admit(address, lines.len() - start, Instant::now());
        if is_admitted {
            self.security_files
                .add(record.action.category, &lines[start..]);
        } else {
            lines.truncate(start);
        }
        is_admitted
    }

    /// Encodes a record about the file itself.
    fn encode_report(&self, action: Action, lines: &mut Vec<u8>) {
        let report = AuditRecord {
            at_ms: now_ms(),
            actor: Actor::BROKER,
            action,
        };
        self.encode(&report, lines);
    }

    fn encode(&self, record: &AuditRecord, lines: &mut Vec<u8>) {
        let rendered = render::audit_record(record, &self.node);
        // The record has string keys and infallible fields, so serialization cannot fail.
        let json = serde_json::to_string(&rendered).unwrap_or_default();
        lines.extend_from_slice(terminal_safe_json(&json).as_bytes());
        lines.push(b'\n');
    }

    /// Writes `count` encoded records, and a report of those that were dropped since the last one.
    fn write_batch(&mut self, mut lines: Vec<u8>, count: u64) {
        let missing = self.dropped.load(Ordering::Relaxed) - self.reported;
        if missing > 0 {
            let action = Action::new("audit.records_dropped", None, "audit file");
            self.encode_report(action.number("records", missing), &mut lines);
        }
        if lines.is_empty() {
            return;
        }
        let written = self.file.append(&lines);
        let path = self.file.path.display();
        match &written {
            Ok(()) if missing > 0 => {
                self.reported += missing;
                tracing::warn!(%path, missing, "records are missing from the audit file");
            }
            Ok(()) => {}
            Err(error) => {
                self.dropped.fetch_add(count, Ordering::Relaxed);
                if !self.is_failing {
                    tracing::error!(
                        %path,
                        %error,
                        "failed to write the audit file; records are dropped until it can be written"
                    );
                }
            }
        }
        self.is_failing = written.is_err();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use broker_core::audit::{Interface, LoginAttempt};

    use super::*;

    fn writer(path: PathBuf) -> Writer {
        let options = AuditFileOptions {
            path,
            bytes_max: 4,
            files_kept: 2,
            node: "n".into(),
        };
        Writer::new(options, Arc::default())
    }

    #[test]
    fn rotation_keeps_the_newest_files_and_whole_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let writer = writer(path("audit"));
        for line in 1..=6 {
            writer.file.append(format!("{line}\n").as_bytes()).unwrap();
        }
        fs::write(path("audit"), "c").unwrap();
        for line in 7..=8 {
            writer.file.append(format!("{line}\n").as_bytes()).unwrap();
        }
        let texts =
            ["audit", "audit.1", "audit.2"].map(|name| fs::read_to_string(path(name)).unwrap());
        assert_eq!(texts, ["8\n", "c\n7\n", "3\n4\n"]);
        assert!(!path("audit.3").exists());
        assert_eq!(fs::metadata(path("audit")).unwrap().mode() & 0o007, 0);
    }

    #[test]
    fn a_queue_that_is_full_of_one_category_still_takes_a_more_important_one() {
        let (sender, receiver) = sync_channel(queued_max(Category::Access));
        let queue = RecordQueue {
            sender,
            queued: Arc::default(),
            dropped: Arc::default(),
        };
        let record = |category: Category| {
            Arc::new(AuditRecord {
                at_ms: 0,
                actor: Actor::BROKER,
                action: Action::new("event", None, "").category(category),
            })
        };
        let routine = record(Category::Routine);
        for _ in 0..QUEUED_MAX + 2 {
            queue.append(&routine);
        }
        queue.append(&record(Category::Change));
        assert_eq!(queue.dropped(), 2);
        let purge = record(Category::Operation);
        for _ in 0..QUEUED_RESERVED {
            queue.append(&purge);
        }
        queue.append(&record(Category::Access));
        assert_eq!(queue.dropped(), 3);
        assert_eq!(
            receiver.try_iter().count(),
            QUEUED_MAX + QUEUED_RESERVED + 1
        );
    }

    #[test]
    fn other_records_do_not_rotate_security_events_away() {
        let directory = tempfile::tempdir().unwrap();
        let read = |name: &str| fs::read_to_string(directory.path().join(name)).unwrap();
        let file = AuditFile::open(AuditFileOptions {
            path: directory.path().join("audit"),
            bytes_max: 1 << 16,
            files_kept: 1,
            node: "n".into(),
        })
        .unwrap();
        let sink = file.sink();
        let append = |category: Category, object: &str| {
            sink.append(&Arc::new(AuditRecord {
                at_ms: 0,
                actor: Actor::BROKER,
                action: Action::new("event", None, object).category(category),
            }));
        };
        append(Category::Access, "first user");
        append(Category::Login, "first login");
        let long = "x".repeat(2_000);
        for _ in 0..200 {
            for category in [Category::Routine, Category::Operation, Category::Change] {
                append(category, &long);
            }
        }
        file.close();

        assert!(!read("audit").contains("first") && !read("audit.1").contains("first"));
        assert!(read("audit.access").contains("first user"));
        assert!(read("audit.logins").contains("first login"));
        assert!(read("audit.changes").contains(&long));
    }

    #[test]
    fn a_name_cannot_control_the_terminal() {
        let name = "é\x1b\x7f\u{9b}\u{202e}";
        let mut line = Vec::new();
        writer("unused".into()).encode_report(Action::new("event", None, name), &mut line);
        let line = String::from_utf8(line).unwrap();
        assert!(line.contains(r"é\u001b\u007f\u009b\u202e"), "{line}");
        let record: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(record["object"], name);
    }

    #[test]
    fn a_flood_of_failed_logins_is_counted_and_rotates_nothing_away() {
        const FAILURES: u64 = 6_000;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit");
        let file = AuditFile::open(AuditFileOptions {
            path: path.clone(),
            bytes_max: 1 << 20,
            files_kept: 1,
            node: "n".into(),
        })
        .unwrap();
        let sink = file.sink();
        let append = |(actor, action): (Actor, Action)| {
            sink.append(&Arc::new(AuditRecord {
                at_ms: 0,
                actor,
                action,
            }));
        };
        let attempt = LoginAttempt {
            interface: Interface::Amqp,
            user: "eve",
            peer: "192.0.2.7:4000".parse().unwrap(),
        };
        append((Actor::BROKER, Action::new("queue.purged", None, "before")));
        for _ in 0..FAILURES {
            append(attempt.failed("wrong password"));
        }
        append((Actor::BROKER, Action::new("queue.purged", None, "after")));
        file.close();

        let (mut purges, mut written, mut omitted) = (0, 0_u64, 0);
        for line in fs::read_to_string(path).unwrap().lines() {
            let record: serde_json::Value = serde_json::from_str(line).unwrap();
            match record["event"].as_str().unwrap() {
                "queue.purged" => purges += 1,
                "user.authentication.failure" => written += 1,
                _ => omitted += record["details"]["records"].as_u64().unwrap(),
            }
        }
        assert_eq!((purges, written + omitted), (2, FAILURES));
        assert!((1_000..3_000).contains(&written), "{written}");
    }

    #[test]
    fn records_that_cannot_be_written_are_counted_and_reported_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("later/audit");
        let mut writer = writer(path.clone());
        writer.write_batch(b"1\n2\n".to_vec(), 2);
        assert_eq!(writer.dropped.load(Ordering::Relaxed), 2);

        fs::create_dir(directory.path().join("later")).unwrap();
        writer.write_batch(Vec::new(), 0);
        writer.write_batch(Vec::new(), 0);
        let report: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!(report["event"], "audit.records_dropped");
        assert_eq!(report["details"]["records"], 2);
        assert!(!writer.file.path_with(1).exists());
    }
}
