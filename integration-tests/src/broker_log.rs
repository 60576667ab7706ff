//! What a broker under test writes to standard error. Knows lines, not what they say.
//!
//! It is a file in memory and no pipe: what the broker wrote before it answered a client is there
//! when the test looks, and does not hang on a reading thread that has not run yet.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Stdio;

use rustix::fs::{MemfdFlags, memfd_create};

/// Lines that a test is shown of the end.
const TAIL_LINES_MAX: usize = 200;
/// Octets of the end in which they are looked for.
const TAIL_BYTES_MAX: u64 = 1 << 20;

/// Standard error of all starts of one broker.
#[derive(Debug)]
pub(crate) struct BrokerLog(File);

impl BrokerLog {
    pub(crate) fn new() -> BrokerLog {
        let file = memfd_create("broker-log", MemfdFlags::CLOEXEC);
        BrokerLog(file.expect("There is memory for a file.").into())
    }

    /// Standard error for one more start; it writes on where the last has ended.
    pub(crate) fn writer(&self) -> Stdio {
        let file = self.0.try_clone();
        file.expect("There is a descriptor left.").into()
    }

    /// Octets written so far.
    pub(crate) fn end(&self) -> u64 {
        self.0.metadata().expect("An open file has a length.").len()
    }

    /// All that was written from this octet on; the last line may not be whole.
    pub(crate) fn since(&self, from: u64) -> String {
        let mut octets = vec![0; usize::try_from(self.end() - from).expect("It is in memory.")];
        self.0
            .read_exact_at(&mut octets, from)
            .expect("The file only grows.");
        String::from_utf8_lossy(&octets).into_owned()
    }

    /// The last lines.
    pub(crate) fn tail(&self) -> String {
        let text = self.since(self.end().saturating_sub(TAIL_BYTES_MAX));
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES_MAX)..].join("\n")
    }
}
