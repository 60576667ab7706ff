//! Runs the scripts of other languages as tests, one test a script.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use integration_tests::{BrokerProcess, TestContext, own_broker, print_note};

use crate::alarms::repeat_until_all_seen;

/// How long one script may take.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(180);

/// This package's folder.
fn package() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

const PYTHON: &str = "venv/bin/python";
const NODE_MODULES: &str = "node_modules";

/// Returns the path of a tool that `integration-tests/run` installs.
pub(crate) fn tool(path: &str) -> PathBuf {
    package().join(".tools").join(path)
}

/// Runs a test that needs this tool, or prints `SKIPPED` if it is not installed.
fn with_tool(path: &str, test: impl FnOnce()) {
    if tool(path).exists() {
        test();
    } else {
        print_note(&format!(
            "SKIPPED: a client that needs .tools/{path}; run `integration-tests/run --only setup`"
        ));
    }
}

/// Runs a command against the shared broker; it must end with success.
#[track_caller]
pub(crate) fn run(mut command: Command) {
    run_against(TestContext::shared().address(), &mut command);
}

/// Runs a command against a broker; it must end with success.
#[track_caller]
fn run_against(address: SocketAddr, command: &mut Command) {
    let output = tempfile::NamedTempFile::new().expect("A temporary file can be written.");
    let out = output.reopen().expect("The file was just made.");
    let err = out.try_clone().expect("A descriptor can be copied.");
    command
        .current_dir(package().join("clients"))
        .env("AMQP_HOST", address.ip().to_string())
        .env("AMQP_PORT", address.port().to_string())
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(err);
    let mut child = command
        .spawn()
        .expect("The script's interpreter must start.");
    let deadline = Instant::now() + SCRIPT_TIMEOUT;
    let status = loop {
        if let Some(status) = child.try_wait().expect("The child can be polled.") {
            break Some(status);
        }
        if Instant::now() > deadline {
            // It may have ended by itself in this moment.
            let _ = child.kill();
            let _ = child.wait();
            break None;
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    let printed = std::fs::read_to_string(output.path()).unwrap_or_default();
    assert!(
        status.is_some_and(|status| status.success()),
        "expected {command:?} to succeed; got {status:?} (None means a timeout):\n{printed}"
    );
}

#[track_caller]
fn pika_command(script: &str) -> Command {
    let mut command = Command::new(tool(PYTHON));
    command
        .args(["-W", "ignore", script])
        .env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

#[track_caller]
fn pika(script: &str) {
    with_tool(PYTHON, || run(pika_command(script)));
}

/// Runs the two halves of a script with kill -9 of the broker between them.
#[track_caller]
fn pika_over_a_crash(script: &str) {
    own_broker(|| {
        let mut broker = BrokerProcess::start();
        for phase in ["before", "after"] {
            let mut command = pika_command(script);
            command.env("PHASE", phase);
            run_against(broker.address(), &mut command);
            if phase == "before" {
                broker.kill9();
                broker.restart();
            }
        }
    });
}

#[track_caller]
fn amqplib_command(script: &str) -> Command {
    let mut command = Command::new("node");
    command
        .args(["--test", "--test-force-exit", script])
        .env("NODE_PATH", tool(NODE_MODULES));
    command
}

#[track_caller]
fn amqplib(script: &str) {
    with_tool(NODE_MODULES, || run(amqplib_command(script)));
}

/// Runs a command against a broker that cycles through alarms, with enough messages for each
/// scenario to overlap some of them.
#[track_caller]
pub(crate) fn run_through_alarms(mut command: Command) {
    command.env("MESSAGES", "500");
    repeat_until_all_seen(|address| run_against(address, &mut command));
}

#[test]
fn pika_connects_and_closes() {
    pika("pika_connections.py");
}

#[test]
fn pika_declares_and_routes() {
    pika("pika_topology.py");
}

#[test]
fn pika_publishes() {
    pika("pika_publishing.py");
}

#[test]
fn pika_consumes() {
    pika("pika_consuming.py");
}

#[test]
fn pika_sees_quorum_queue_state_survive_a_crash() {
    with_tool(PYTHON, || pika_over_a_crash("pika_quorum.py"));
}

#[test]
fn http_api_responses_have_the_same_keys_and_types_as_rabbitmq() {
    let compare = || {
        let broker = BrokerProcess::start();
        let api = broker.management().expect("The HTTP API is on.");
        let mut command = pika_command("../management/shapes.py");
        command
            .args(["check", "../management/rabbitmq-4.3.json"])
            .args(["--http", &format!("http://{api}")])
            .args(["--amqp", &broker.address().to_string()]);
        run_against(broker.address(), &mut command);
    };
    with_tool(PYTHON, || own_broker(compare));
}

#[test]
fn amqplib_connects_and_closes() {
    amqplib("amqplib_connections.test.js");
}

#[test]
fn amqplib_passes_messages() {
    amqplib("amqplib_messages.test.js");
}

#[test]
fn python_clients_live_through_overfull_queues() {
    pika("flow_clients.py");
}

#[test]
fn node_clients_live_through_overfull_queues() {
    amqplib("flow_clients.test.js");
}

#[test]
fn python_clients_live_through_alarms_of_memory_and_disk() {
    with_tool(PYTHON, || {
        run_through_alarms(pika_command("flow_clients.py"))
    });
}

#[test]
fn node_clients_live_through_alarms_of_memory_and_disk() {
    with_tool(NODE_MODULES, || {
        run_through_alarms(amqplib_command("flow_clients.test.js"))
    });
}
