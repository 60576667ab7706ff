//! A running program, and small clients for it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use test_kit::http::{encode_request, read_answer};
use test_kit::wait::poll_for;

/// No step takes nearly so long; a test that waits for it has failed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A running program; it is killed when the test ends.
pub(crate) struct Program {
    child: Child,
    lines: Receiver<String>,
    pub(crate) log: Vec<String>,
}

/// The program on free ports, with a clean environment.
pub(crate) fn command(data_dir: &Path, options: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sluicemq"));
    command.env_clear().arg("--data-dir").arg(data_dir);
    command.args(["--set", "listeners.amqp=127.0.0.1:0"]);
    command.args([
        "--set",
        "listeners.management=off",
        "--set",
        "listeners.metrics=off",
    ]);
    command
        .args(options)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

pub(crate) fn temp_dir() -> TempDir {
    tempfile::tempdir().expect("a temporary folder")
}

impl Program {
    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command.spawn().expect("the program is built");
        let stderr = BufReader::new(child.stderr.take().expect("piped"));
        let (send, lines) = channel();
        std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                if send.send(line).is_err() {
                    return;
                }
            }
        });
        Self {
            child,
            lines,
            log: Vec::new(),
        }
    }

    /// The first line that holds `what`.
    #[track_caller]
    pub(crate) fn line_with(&mut self, what: &str) -> String {
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(line) if line.contains(what) => return line,
                Ok(line) => self.log.push(line),
                Err(_) => panic!("no line with {what:?} in:\n{}", self.log.join("\n")),
            }
        }
    }

    /// Waits for the ready line and answers where AMQP listens.
    #[track_caller]
    pub(crate) fn ready(&mut self) -> SocketAddr {
        self.listens("amqp")
    }

    /// Waits for the ready line and answers where this listener is.
    #[track_caller]
    pub(crate) fn listens(&mut self, listener: &str) -> SocketAddr {
        let line = self.line_with("ready amqp=");
        address_in(&line, listener).unwrap_or_else(|| panic!("{line}"))
    }

    /// Stops the program, and returns all of its standard output.
    pub(crate) fn standard_output(mut self) -> String {
        self.signal(Signal::TERM);
        let stdout = self.child.stdout.take().expect("piped");
        std::io::read_to_string(stdout).expect("a text")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        kill_process(pid.expect("a process id"), signal).expect("the process is there");
    }

    /// Waits for the end and answers with everything that was told and not yet looked at.
    pub(crate) fn end(mut self) -> (ExitStatus, String) {
        let rest: Vec<String> = self.lines.iter().collect();
        let status = self.child.wait().expect("the process is ours");
        (status, rest.join("\n"))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a program that is expected not to start.
pub(crate) fn refused(command: Command) -> (Option<i32>, String) {
    let (status, log) = Program::start(command).end();
    (status.code(), log)
}

/// The address of a listener in a ready line.
pub(crate) fn address_in(line: &str, listener: &str) -> Option<SocketAddr> {
    let mut words = line.split(' ');
    let word = words.find_map(|word| word.strip_prefix(listener)?.strip_prefix('='))?;
    word.parse().ok()
}

/// `guest:guest`, as basic authentication has it.
pub(crate) const GUEST: &str = "Z3Vlc3Q6Z3Vlc3Q=";

/// Sends a request to the HTTP API as guest. Returns the status and the body.
pub(crate) fn http(address: SocketAddr, method: &str, path: &str, body: &str) -> (u16, String) {
    http_as(GUEST, address, method, path, body)
}

/// Like [`http`], with other credentials in base64.
pub(crate) fn http_as(
    credentials: &str,
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
) -> (u16, String) {
    let stream = TcpStream::connect(address).expect("it listens");
    http_over(stream, credentials, method, path, body)
}

/// Like [`http_as`], over any stream.
pub(crate) fn http_over(
    mut stream: impl Read + Write,
    credentials: &str,
    method: &str,
    path: &str,
    body: &str,
) -> (u16, String) {
    let authorization = format!("Authorization: Basic {credentials}");
    let headers = ["Host: localhost".to_owned(), authorization];
    let request = encode_request(method, path, &headers, body.as_bytes());
    stream.write_all(&request).expect("sent");
    let mut bytes = Vec::new();
    // A TLS stream may end without `close_notify`.
    let _ = stream.read_to_end(&mut bytes);
    let answer = read_answer(&bytes).expect("an HTTP response");
    (answer.status, answer.text)
}

/// Calls `poll` until `is_wanted` accepts its result, and returns that result.
#[track_caller]
pub(crate) fn until<T: std::fmt::Debug>(poll: impl Fn() -> T, is_wanted: impl Fn(&T) -> bool) -> T {
    poll_for(TIMEOUT, "gave up waiting", poll, is_wanted)
}
