//! An in-process broker with HTTP listeners on free ports, and helpers that run `sluicectl` on it.

#[path = "../../../crates/management/tests/test_broker/server.rs"]
mod server;

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use broker::{Session, Signal};
use management::ManagementOptions;
use management_api::{Client, ClientOptions};
use tokio::runtime::Runtime;

use self::server::NODE;
pub(crate) use self::server::TestServer;

/// The timeout of every wait.
const TIMEOUT: Duration = Duration::from_secs(30);

impl TestServer {
    /// A broker with vhost `/` and user guest, who may do everything.
    pub(crate) fn start() -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let mut server = runtime.block_on(Self::open(Some("data"), ManagementOptions::new(NODE)));
        server.runtime = Some(runtime);
        server
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("`start` has set it")
    }

    pub(crate) fn set_disk_alarm(&self, is_raised: bool) {
        let _runtime = self.runtime().enter();
        self.broker.simulate_alarms(None, Some(is_raised));
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Also serves the HTTP API over TLS, and returns the port.
    pub(crate) fn listen_tls(&self, options: &tls::TlsOptions) -> u16 {
        let _runtime = self.runtime().enter();
        let acceptor = tls::TlsAcceptor::load(options).expect("valid certificates");
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        let server = self
            .management
            .bind_api_tls(any_port, acceptor)
            .expect("a port");
        let port = server.local_addr().expect("an address").port();
        tokio::spawn(server.serve(self.shutdown.clone()));
        port
    }

    /// Reads a path of the HTTP API as the operator.
    pub(crate) fn get(&self, path: &str) -> serde_json::Value {
        let client = Client::new(ClientOptions {
            url: format!("http://{}", self.api),
            credentials: None,
            timeout: Some(TIMEOUT),
            certificates: Vec::new(),
            insecure: false,
        });
        let client = client.expect("valid options").as_local_operator();
        client.get(path).expect("an answer")
    }

    /// Counts the failed logins over HTTP, asking as the operator.
    pub(crate) fn failed_logins(&self) -> u64 {
        let failed = self.get("/api/auth/attempts/rabbit@test")[0]["auth_attempts_failed"].as_u64();
        failed.expect("a number")
    }

    /// Opens a client session with this peer port.
    pub(crate) fn connect(&self, peer_port: u16) -> Session {
        self.connect_with(peer_port, amqp::Table::default())
    }

    /// The next signal of the broker to this connection.
    pub(crate) fn next_signal(&self, session: &mut Session) -> Signal {
        let signal = async { tokio::time::timeout(TIMEOUT, session.next_signal()).await };
        self.runtime().block_on(signal).expect("a signal")
    }

    /// Runs `sluicectl` with arguments that are separated by single spaces.
    pub(crate) fn run(&self, line: &str) -> RunOutput {
        let words: Vec<&str> = line.split(' ').collect();
        self.run_words(&words)
    }

    /// Runs the program until its output contains a text, and returns that output.
    pub(crate) fn wait_for_output(&self, line: &str, expected: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let shown = self.run(line).ok();
            if shown.contains(expected) {
                return shown;
            }
            assert!(Instant::now() < deadline, "no {expected} in {shown}");
        }
    }

    pub(crate) fn run_words(&self, words: &[&str]) -> RunOutput {
        let mut command = self.command();
        command.env("SLUICECTL_URL", format!("http://{}", self.api));
        command.args(words);
        RunOutput::of(command.output().expect("the program"))
    }

    /// Runs a line as if it were pasted into a shell. One that does not end exits with 124.
    pub(crate) fn run_in_shell(&self, line: &str) -> RunOutput {
        let program = integration_tests::programs::built("sluicectl");
        let programs = program.parent().expect("a directory").display();
        let mut command = self.isolated(Command::new("timeout"));
        command
            .env("PATH", format!("{programs}:/usr/bin:/bin"))
            .env("SLUICECTL_URL", format!("http://{}", self.api))
            .arg(TIMEOUT.as_secs().to_string())
            .args(["bash", "-c", line]);
        RunOutput::of(command.output().expect("a shell"))
    }

    /// Returns a `sluicectl` command with an empty environment and its own contexts file.
    pub(crate) fn command(&self) -> Command {
        self.isolated(Command::new(integration_tests::programs::built(
            "sluicectl",
        )))
    }

    fn isolated(&self, mut command: Command) -> Command {
        command
            .env_clear()
            .env("SLUICECTL_CONFIG", self.dir.path().join("contexts.yaml"))
            .current_dir(self.dir.path())
            .stdin(Stdio::null());
        command
    }
}

/// The exit code and the output of one run.
#[derive(Debug)]
pub(crate) struct RunOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl RunOutput {
    pub(crate) fn of(output: Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8(output.stdout).expect("text"),
            err: String::from_utf8(output.stderr).expect("text"),
        }
    }

    /// Asserts success and returns the standard output.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.out
    }

    /// Asserts this exit code and returns the standard error.
    #[track_caller]
    pub(crate) fn fails_with(self, code: i32) -> String {
        assert_eq!(self.code, code, "{self:?}");
        self.err
    }
}
