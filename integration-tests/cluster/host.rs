//! Injects faults of a node's machine: clock jumps, full disks and slow disks.
//!
//! Uses libfaketime, tmpfs and strace, each of which may be missing.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use integration_tests::BrokerProcess;

/// Where Debian puts the library, for each architecture.
const LIBRARIES: &str = "/usr/lib";
const FAKE_CLOCK: &str = "faketime/libfaketimeMT.so.1";
/// Enough for a node's journal under the load of a scenario, plus the free disk limit.
const SMALL_DISK: &str = "size=256m";
const BALLAST: &str = "ballast";
const BALLAST_PIECE: usize = 64 << 10;

/// The faults that the nodes' machines support. The default is an ordinary machine.
#[derive(Default)]
pub(crate) struct Machines {
    clocks: Option<Clocks>,
    small_disks: bool,
}

struct Clocks {
    library: PathBuf,
    /// Has one file per node, with the offset of its clock.
    dir: tempfile::TempDir,
}

impl Machines {
    /// Machines whose clocks can be set.
    pub(crate) fn with_clocks() -> Result<Machines, String> {
        let architectures = fs::read_dir(LIBRARIES).map_err(|error| error.to_string())?;
        let mut libraries = architectures
            .flatten()
            .map(|dir| dir.path().join(FAKE_CLOCK));
        let library = libraries
            .find(|library| library.exists())
            .ok_or("clocks that jump need libfaketime (Debian's package faketime)")?;
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let clocks = Some(Clocks { library, dir });
        Ok(Machines {
            clocks,
            small_disks: false,
        })
    }

    /// Machines whose disks can be filled. A restart would begin with an empty one.
    pub(crate) fn with_small_disks() -> Result<Machines, String> {
        Ok(Machines {
            clocks: None,
            small_disks: true,
        })
    }

    /// Machines whose disks can be made slow.
    pub(crate) fn with_slow_disks() -> Result<Machines, String> {
        let strace = Command::new("strace").arg("-V").output();
        let is_installed = strace.is_ok_and(|probe| probe.status.success());
        is_installed
            .then(Machines::default)
            .ok_or_else(|| "slow disks need strace".to_owned())
    }

    /// Returns the command prefix that runs a program on a node's machine.
    pub(crate) fn launcher(&self, node: u64) -> Vec<String> {
        if let Some(clocks) = &self.clocks {
            let file = clocks.file(node);
            fs::write(&file, "+0").expect("The directory is writable.");
            let prefix = [
                "env".to_owned(),
                format!("LD_PRELOAD={}", clocks.library.display()),
                format!("FAKETIME_TIMESTAMP_FILE={}", file.display()),
                "FAKETIME_CACHE_DURATION=1".to_owned(),
                "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            ];
            return prefix.into();
        }
        if self.small_disks {
            // The broker's command line begins with PROGRAM --data-dir DIRECTORY.
            let mount = format!("mount -t tmpfs -o {SMALL_DISK} none \"$3\" && exec \"$@\"");
            return ["unshare", "-m", "sh", "-c", &mount, "sh"]
                .map(String::from)
                .into();
        }
        Vec::new()
    }

    /// Sets a node's clock so many seconds ahead of the right time.
    pub(crate) fn set_clock(&self, node: u64, ahead_s: i64) {
        let clocks = self.clocks.as_ref().expect("The clocks can be set.");
        let text = format!("{ahead_s:+}");
        fs::write(clocks.file(node), text).expect("The directory is writable.");
    }

    /// Fills a node's disk until the returned guard is dropped.
    pub(crate) fn fill_disk(&self, node: &BrokerProcess) -> Ballast {
        assert!(self.small_disks, "an ordinary disk is not filled");
        let root = PathBuf::from(format!("/proc/{}/root", node.pid()));
        let dir = node.data_dir();
        let dir = dir.trim_prefix("/");
        let path = root.join(dir).join(BALLAST);
        let mut file = File::create(&path).expect("The disk takes a file.");
        let piece = [1; BALLAST_PIECE];
        // Until it is full.
        while file.write_all(&piece).is_ok() {}
        Ballast(path)
    }

    /// Delays each sync of a node by `by_ms` until the returned guard is dropped.
    pub(crate) fn slow_disk(&self, node: &BrokerProcess, by_ms: u64) -> Slowed {
        let delay = Duration::from_millis(by_ms).as_micros();
        let inject = format!("inject=fdatasync,fsync:delay_exit={delay}");
        let strace = Command::new("strace")
            .args(["-f", "-qqq", "-e", "trace=fdatasync,fsync", "-e", &inject])
            .args(["-o", "/dev/null", "-p", &node.pid().to_string()])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Slowed(strace.expect("strace can be run."))
    }
}

impl Clocks {
    fn file(&self, node: u64) -> PathBuf {
        self.dir.path().join(node.to_string())
    }
}

/// A file that takes up all free space on a disk.
pub(crate) struct Ballast(PathBuf);

impl Drop for Ballast {
    fn drop(&mut self) {
        let path: &Path = &self.0;
        // The node may be gone, and its disk with it.
        let _ = fs::remove_file(path);
    }
}

/// A process that delays another one.
pub(crate) struct Slowed(Child);

impl Drop for Slowed {
    fn drop(&mut self) {
        let pid = rustix::process::Pid::from_child(&self.0);
        // On SIGINT, strace detaches from the broker and exits.
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::INT);
        let _ = self.0.wait();
    }
}
