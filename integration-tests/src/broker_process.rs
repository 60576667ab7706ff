//! Runs this workspace's broker as a child process, with free ports and a temporary data directory.
//! Only processes that were started here are signalled.

mod given_command;

use std::env;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use tempfile::TempDir;

use crate::broker_log::BrokerLog;
use crate::channel::Channel;
use crate::connection::Connection;
use crate::http::Http;

/// How long a broker may take to print its ready line, including recovery of a large journal.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the log is checked for an expected line.
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a broker may take to exit after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);
/// If this variable is set, the data directory of a failed test is kept for inspection.
const KEEP_DATA: &str = "SLUICEMQ_TEST_KEEP_DATA";
/// Name of a file of settings.
const SETTINGS_FILE: &str = "broker.yaml";
/// The settings of every broker under test: free loopback ports, and only the log lines that help
/// to explain a failure.
const BASE_SETTINGS: &[&str] = &[
    "listeners.amqp=127.0.0.1:0",
    "listeners.management=127.0.0.1:0",
    "listeners.metrics=127.0.0.1:0",
    "log.level=warn",
];

/// A running broker; dropping it kills the process and removes the data directory.
#[derive(Debug)]
pub struct BrokerProcess {
    /// A wrapper program and its arguments. If empty, the broker is run directly.
    launcher: Vec<String>,
    settings: Vec<String>,
    config: Option<PathBuf>,
    /// Options of the next start only.
    next_start_options: Vec<String>,
    environment: Vec<(String, String)>,
    data_dir: TempDir,
    running: Option<Running>,
    stderr: BrokerLog,
    /// The lines of the log that `line_with` has searched.
    lines_read: usize,
    /// Whether the test has supplied the command, and so knows the settings and the data directory.
    has_given_command: bool,
}

#[derive(Debug)]
struct Running {
    child: Child,
    /// Kills the broker if the test process exits without dropping it, as happens with statics.
    watchdog: Child,
    /// Not set by `spawn`, which does not wait for it.
    ready: Option<ReadyLine>,
}

/// The listener addresses that the broker prints when it is ready.
#[derive(Clone, Copy, Debug)]
struct ReadyLine {
    amqp: SocketAddr,
    management: Option<SocketAddr>,
    metrics: Option<SocketAddr>,
}

/// A file of settings that a test writes while its broker runs.
pub struct SettingsFile {
    dir: TempDir,
}

impl SettingsFile {
    /// Creates the file with this content.
    #[track_caller]
    pub fn new(text: &str) -> SettingsFile {
        let dir = tempfile::Builder::new().prefix("sluicemq-test-").tempdir();
        let file = SettingsFile {
            dir: dir.expect("A temporary directory can be created."),
        };
        file.write(text);
        file
    }

    /// Replaces the content atomically.
    #[track_caller]
    pub fn write(&self, text: &str) {
        self.write_beside(SETTINGS_FILE, text);
    }

    /// Writes another file in the same directory, such as a policy file.
    #[track_caller]
    pub fn write_beside(&self, name: &str, text: &str) {
        let written = self.dir.path().join("written");
        std::fs::write(&written, text).expect("A temporary file can be written.");
        std::fs::rename(&written, self.dir.path().join(name))
            .expect("A file can be renamed in its folder.");
    }

    /// Starts a broker with the file, and with `KEY=VALUE` settings that override it.
    #[track_caller]
    pub fn start_broker(&self, settings: &[&str]) -> BrokerProcess {
        BrokerProcess::start_from(&[], settings, &[], Some(self.path()))
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join(SETTINGS_FILE)
    }
}

impl BrokerProcess {
    /// Starts a broker with nothing but free ports and an empty data directory.
    #[track_caller]
    pub fn start() -> BrokerProcess {
        BrokerProcess::start_with(&[])
    }

    /// Starts a broker with `KEY=VALUE` settings as well.
    #[track_caller]
    pub fn start_with(settings: &[&str]) -> BrokerProcess {
        BrokerProcess::start_with_env(settings, &[])
    }

    /// Starts a broker with settings and environment.
    #[track_caller]
    pub fn start_with_env(settings: &[&str], environment: &[(&str, &str)]) -> BrokerProcess {
        BrokerProcess::start_from(&[], settings, environment, None)
    }

    /// Starts a broker through a wrapper program, which must `exec` it.
    #[track_caller]
    pub fn start_with_launcher(
        launcher: &[&str],
        settings: &[&str],
        environment: &[(&str, &str)],
    ) -> BrokerProcess {
        BrokerProcess::start_from(launcher, settings, environment, None)
    }

    #[track_caller]
    fn start_from(
        launcher: &[&str],
        settings: &[&str],
        environment: &[(&str, &str)],
        config: Option<PathBuf>,
    ) -> BrokerProcess {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let mut broker = BrokerProcess::stopped();
        broker.launcher = texts(launcher);
        broker.settings = texts(settings);
        broker.environment = environment.iter().map(owned).collect();
        broker.config = config;
        broker.restart();
        broker
    }

    #[track_caller]
    fn stopped() -> BrokerProcess {
        let data_dir = tempfile::Builder::new().prefix("sluicemq-test-").tempdir();
        BrokerProcess {
            launcher: Vec::new(),
            settings: Vec::new(),
            environment: Vec::new(),
            config: None,
            next_start_options: Vec::new(),
            data_dir: data_dir.expect("A temporary directory can be created."),
            running: None,
            stderr: BrokerLog::new(),
            lines_read: 0,
            has_given_command: false,
        }
    }

    /// Removes the test's environment variables from later starts.
    pub fn clear_environment(&mut self) {
        self.environment.clear();
    }

    /// Starts the broker again, this once with further options.
    #[track_caller]
    pub fn restart_once_with(&mut self, options: &[&str]) {
        self.next_start_options = options.iter().map(|option| (*option).to_owned()).collect();
        self.restart();
        self.next_start_options.clear();
    }

    /// Starts the broker again on the same data directory; it must have ended before.
    #[track_caller]
    pub fn restart(&mut self) {
        self.restart_until_ready_after("");
    }

    /// As [`Self::restart`], for a broker that may restart itself. It counts as ready only after it has
    /// logged these words.
    #[track_caller]
    pub fn restart_until_ready_after(&mut self, words: &str) {
        assert!(
            self.running.is_none(),
            "stop the broker before starting it again"
        );
        let start_at = self.stderr.end();
        let mut child = self
            .command()
            .stderr(self.stderr.writer())
            .spawn()
            .expect("The broker's binary must start.");
        let watchdog = watchdog(child.id(), self.data_dir.path());
        match self.await_ready(&mut child, start_at, words) {
            Some(ready) => {
                self.running = Some(Running {
                    child,
                    watchdog,
                    ready: Some(ready),
                })
            }
            None => {
                end(&mut child);
                stop_watchdog(watchdog);
                panic!("expected the ready line; got:\n{}", self.stderr_tail());
            }
        }
    }

    /// Starts the broker and kills it after this delay, whether or not it is ready.
    #[track_caller]
    pub fn start_and_kill_after(&mut self, after: Duration) {
        assert!(self.running.is_none(), "stop the broker first");
        let mut command = self.command();
        let mut child = command
            .stderr(Stdio::null())
            .spawn()
            .expect("The broker's binary must start.");
        std::thread::sleep(after);
        end(&mut child);
    }

    fn command(&self) -> Command {
        self.command_in(self.data_dir.path())
    }

    fn command_in(&self, data_dir: &Path) -> Command {
        assert!(!self.has_given_command, "spawn the command again instead");
        let mut command = match self.launcher.split_first() {
            None => Command::new(binary()),
            Some((program, arguments)) => {
                let mut command = Command::new(program);
                command.args(arguments).arg(binary());
                command
            }
        };
        command.arg("--data-dir").arg(data_dir);
        if let Some(config) = &self.config {
            command.arg("--config").arg(config);
        }
        let settings = BASE_SETTINGS
            .iter()
            .copied()
            .chain(self.settings.iter().map(String::as_str));
        settings.for_each(|setting| {
            command.args(["--set", setting]);
        });
        // These come last so that they override the settings above.
        command.args(&self.next_start_options);
        for (name, _) in env::vars() {
            if name.starts_with("SLUICEMQ__") || name.starts_with("RABBITMQ_") {
                command.env_remove(name);
            }
        }
        let environment = self.environment.iter().map(|(name, value)| (name, value));
        command.envs(environment).current_dir(self.data_dir.path());
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    /// Waits for a ready line after this log offset and these words. Returns `None` on exit or timeout.
    fn await_ready(&self, child: &mut Child, start_at: u64, words: &str) -> Option<ReadyLine> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            // Check this before reading the log: a broker may print its ready line and then exit.
            let is_running = matches!(child.try_wait(), Ok(None));
            let logged = self.stderr.since(start_at);
            let whole_lines = logged.rsplit_once('\n').map_or("", |(whole, _)| whole);
            let later = whole_lines.split_once(words).map_or("", |(_, later)| later);
            let ready = later.lines().find_map(ReadyLine::parse);
            if ready.is_some() || !is_running || Instant::now() > deadline {
                return ready;
            }
            std::thread::sleep(LOG_POLL_INTERVAL);
        }
    }

    /// Where AMQP is served.
    pub fn address(&self) -> SocketAddr {
        self.ready_line().amqp
    }

    /// Where the HTTP API is served.
    pub fn management(&self) -> Option<SocketAddr> {
        self.ready_line().management
    }

    /// Where the metrics are served.
    pub fn metrics(&self) -> Option<SocketAddr> {
        self.ready_line().metrics
    }

    /// Returns its AMQP URI, without credentials.
    pub fn uri(&self) -> String {
        format!("amqp://{}", self.address())
    }

    /// Opens a connection as guest.
    #[track_caller]
    pub fn connect(&self) -> Connection {
        Connection::open(self.address())
    }

    /// Opens channel 1 of a new connection as guest.
    #[track_caller]
    pub fn channel(&self) -> Channel {
        self.connect().channel(1)
    }

    /// Returns a client of the HTTP API, as guest.
    #[track_caller]
    pub fn http(&self) -> Http {
        Http::new(self.management().expect("The HTTP API is on."))
    }

    /// Returns the text of `/metrics`.
    #[track_caller]
    pub fn scrape(&self) -> String {
        let metrics = Http::new(self.metrics().expect("The metrics listener is on."));
        metrics.send("GET", "/metrics", None).text
    }

    /// Returns the sum of the integer samples whose line starts with `prefix`.
    #[track_caller]
    pub fn metric(&self, prefix: &str) -> u64 {
        let text = self.scrape();
        let samples = text.lines().filter(|line| line.starts_with(prefix));
        samples
            .filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok())
            .sum()
    }

    /// Starts another broker on the same data directory and waits for it to exit.
    ///
    /// # Panics
    /// If it keeps running.
    #[track_caller]
    pub fn run_second_broker(&self) -> Output {
        let mut second = self
            .command()
            .stderr(Stdio::piped())
            .spawn()
            .expect("The broker's binary must start.");
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while matches!(second.try_wait(), Ok(None)) {
            if Instant::now() > deadline {
                end(&mut second);
                panic!("expected the second broker to exit; it kept running");
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        second
            .wait_with_output()
            .expect("Its standard error is piped.")
    }

    /// Kills the process with SIGKILL.
    pub fn kill9(&mut self) {
        if let Some(mut running) = self.running.take() {
            end(&mut running.child);
            stop_watchdog(running.watchdog);
        }
    }

    /// Sends SIGTERM without waiting for the exit.
    #[track_caller]
    pub fn send_term(&self) {
        self.signal(Signal::TERM);
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.running().child.id()
    }

    /// Returns the most resident memory that the broker has had; `None` where the system does not say.
    pub fn peak_bytes(&self) -> Option<usize> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))?;
        Some(line.trim().trim_end_matches(" kB").parse::<usize>().ok()? << 10)
    }

    /// Suspends the process with SIGSTOP, as if its machine had frozen.
    #[track_caller]
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        // The signal is asynchronous, so wait until the threads have stopped.
        let child = WaitId::Pid(Pid::from_child(&self.running().child));
        let halt = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        rustix::process::waitid(child, halt).expect("Our own child can be waited for.");
    }

    /// Resumes a paused process.
    #[track_caller]
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends a signal without waiting for its effect.
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.running().child.id()).expect("A process id fits.");
        let id = Pid::from_raw(id).expect("A process id is not zero.");
        rustix::process::kill_process(id, signal).expect("The child can be signalled.");
    }

    /// Gives a stopped broker a new, empty data directory.
    #[track_caller]
    pub fn empty_disk(&mut self) {
        assert!(
            self.running.is_none(),
            "the broker still writes to its disk"
        );
        let data_dir = tempfile::Builder::new().prefix("sluicemq-test-").tempdir();
        self.data_dir = data_dir.expect("A temporary directory can be created.");
    }

    /// Adds settings to all later starts.
    pub fn add_settings(&mut self, settings: impl IntoIterator<Item = String>) {
        self.settings.extend(settings);
    }

    /// Runs a subcommand with this broker's settings, which must succeed; returns what it prints.
    #[track_caller]
    pub fn run_subcommand(&self, task: &str) -> String {
        let output = self.try_subcommand(&[task]);
        assert!(output.status.success(), "{task}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a subcommand and its arguments with this broker's settings.
    #[track_caller]
    pub fn try_subcommand(&self, arguments: &[&str]) -> Output {
        let output = self
            .command()
            .args(arguments)
            .stdout(Stdio::piped())
            .output();
        output.expect("The broker's binary must start.")
    }

    /// Exchanges the data directories of two brokers that have ended.
    pub fn swap_disk(&mut self, other: &mut BrokerProcess) {
        assert!(self.running.is_none() && other.running.is_none());
        std::mem::swap(&mut self.data_dir, &mut other.data_dir);
    }

    /// Starts another process with these settings and further options, kills it once its log holds
    /// `words`, and returns the log. `data_dir` replaces this broker's own.
    #[track_caller]
    pub fn start_until_logged(
        &self,
        data_dir: Option<&Path>,
        options: &[&str],
        words: &str,
    ) -> String {
        self.start_until_logged_then(data_dir, options, words, || ())
    }

    /// As [`Self::start_until_logged`], but the process runs until `then` has returned.
    #[track_caller]
    pub fn start_until_logged_then(
        &self,
        data_dir: Option<&Path>,
        options: &[&str],
        words: &str,
        then: impl FnOnce(),
    ) -> String {
        let log = BrokerLog::new();
        let mut command = self.command_in(data_dir.unwrap_or(self.data_dir.path()));
        let command = command.args(options).stderr(log.writer());
        let mut child = command.spawn().expect("The broker's binary must start.");
        let deadline = Instant::now() + READY_TIMEOUT;
        while !log.since(0).contains(words) && Instant::now() < deadline {
            std::thread::sleep(LOG_POLL_INTERVAL);
        }
        then();
        end(&mut child);
        let text = log.since(0);
        assert!(text.contains(words), "expected {words:?}; got:\n{text}");
        text
    }

    /// As [`Self::start_until_logged`], for a process that must not become ready.
    #[track_caller]
    pub fn expect_unready_start(&self, data_dir: Option<&Path>, options: &[&str], words: &str) {
        let text = self.start_until_logged(data_dir, options, words);
        assert!(
            !text.lines().any(|line| line.starts_with("ready ")),
            "{text}"
        );
    }

    /// Waits for the process to exit after [`Self::send_term`].
    ///
    /// # Panics
    /// If it does not exit in time.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let mut running = self.running.take().expect("The broker runs.");
        let deadline = Instant::now() + EXIT_TIMEOUT;
        loop {
            if let Some(status) = running.child.try_wait().expect("The child can be polled.") {
                stop_watchdog(running.watchdog);
                return status;
            }
            if Instant::now() > deadline {
                end(&mut running.child);
                stop_watchdog(running.watchdog);
                panic!(
                    "expected the broker to exit; it kept running:\n{}",
                    self.stderr_tail()
                );
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Sends SIGTERM and waits for the exit.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.send_term();
        self.wait_for_exit()
    }

    /// Whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        let running = self.running.as_mut();
        running.is_some_and(|running| matches!(running.child.try_wait(), Ok(None)))
    }

    /// Resident memory of the process, in bytes.
    #[track_caller]
    pub fn rss_bytes(&self) -> u64 {
        let path = format!("/proc/{}/status", self.running().child.id());
        let status = fs::read_to_string(&path).expect("The broker must still run.");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().trim_end_matches("kB").trim().parse().ok());
        kib.map(|kib: u64| kib * 1024)
            .expect("The kernel reports VmRSS of a running process.")
    }

    /// Its data directory.
    pub fn data_dir(&self) -> &Path {
        assert!(!self.has_given_command, "its command has the directory");
        self.data_dir.path()
    }

    /// Bytes that the data directory takes on disk.
    pub fn disk_bytes(&self) -> u64 {
        disk_bytes(self.data_dir())
    }

    /// The last lines of standard error, up to all that the broker has written by now.
    pub fn stderr_tail(&self) -> String {
        self.stderr.tail()
    }

    /// Returns a check of whether the broker has logged a text since this call. Other threads may use it.
    pub fn watch_log(&self, text: &'static str) -> impl Fn() -> bool + Send + use<> {
        let (log, from) = (self.stderr.reader(), self.stderr.end());
        move || log.since(from).contains(text)
    }

    #[track_caller]
    fn ready_line(&self) -> ReadyLine {
        let ready = self.running().ready;
        ready.expect("After `spawn`, the addresses come from `listens`.")
    }

    #[track_caller]
    fn running(&self) -> &Running {
        self.running
            .as_ref()
            .expect("The broker must be running for this.")
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        self.kill9();
        if std::thread::panicking() && env::var_os(KEEP_DATA).is_some() {
            self.data_dir.disable_cleanup(true);
            eprintln!(
                "The broker's data is kept in {}.",
                self.data_dir.path().display()
            );
        }
    }
}

impl ReadyLine {
    /// Reads `ready amqp=ADDR management=ADDR metrics=ADDR`; `off` is a listener that is not there.
    fn parse(line: &str) -> Option<ReadyLine> {
        let words = line.strip_prefix("ready ")?;
        Some(ReadyLine {
            amqp: address_in(words, "amqp")?,
            management: address_in(words, "management"),
            metrics: address_in(words, "metrics"),
        })
    }
}

/// The address of a listener in a ready line.
pub fn address_in(line: &str, listener: &str) -> Option<SocketAddr> {
    let mut words = line.split_whitespace();
    let word = words.find_map(|word| word.strip_prefix(listener)?.strip_prefix('='))?;
    word.parse().ok()
}

/// Whether the process exited with code 0.
pub fn is_clean_exit(status: ExitStatus) -> bool {
    status.code() == Some(0) && status.signal().is_none()
}

/// The broker's binary: beside the test binaries, in the profile that they were built in.
///
/// # Panics
/// When it was not built.
fn binary() -> PathBuf {
    if let Some(path) = env::var_os("SLUICEMQ_TEST_BINARY") {
        return path.into();
    }
    crate::programs::built("sluicemq")
}

fn end(child: &mut Child) {
    // It may have ended by itself.
    let _ = child.kill();
    let _ = child.wait();
}

/// Starts a shell that kills the broker and removes its data when its standard input closes, which
/// happens when the test process exits. It has its own process group so that it survives Ctrl-C.
fn watchdog(broker: u32, data_dir: &Path) -> Child {
    Command::new("sh")
        .args([
            "-c",
            "read -r _; kill -9 \"$1\" 2>/dev/null; rm -rf \"$2\"",
            "watch",
        ])
        .arg(broker.to_string())
        .arg(data_dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .expect("A shell must be there.")
}

fn stop_watchdog(mut watchdog: Child) {
    // Kill it before its standard input closes, so that it does not clean up.
    let _ = watchdog.kill();
    let _ = watchdog.wait();
}

fn disk_bytes(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(entries) = fs::read_dir(dir) else {
        return 0;
    };
    let bytes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    bytes.sum()
}
