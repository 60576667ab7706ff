//! The program's command line, and small clients for it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

pub(crate) use integration_tests::broker_process::{BrokerProcess, address_in};
use tempfile::TempDir;
use test_kit::http::{encode_request, read_answer};
use test_kit::wait::poll_for;

/// No step takes nearly so long; a test that waits for it has failed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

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

/// Runs a program that is expected not to start.
pub(crate) fn refused(command: Command) -> (Option<i32>, String) {
    let (status, log) = BrokerProcess::spawn(command).end();
    (status.code(), log)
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
