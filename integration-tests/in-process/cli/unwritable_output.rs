//! What commands do when their output cannot be written, or when nobody reads it.

use std::io::Write;

use crate::support::{RunOutput, TestServer};

/// Returns a broker with three messages in the queue `q`.
fn server_with_messages() -> TestServer {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    server.run("publish -k q hello --count 3").ok();
    server
}

fn messages_left(server: &TestServer) -> usize {
    server.run("peek q -o name").ok().lines().count()
}

/// Runs `sluicectl` with a pipe whose reader has gone.
fn run_unread(server: &TestServer, line: &str) -> RunOutput {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    // A process that another test is starting may still hold the reader.
    while writer.write_all(b"x").is_ok() {}
    let mut command = server.command();
    command
        .env("SLUICECTL_URL", format!("http://{}", server.api))
        .args(line.split(' '))
        .stdout(writer);
    RunOutput::of(command.output().expect("the program"))
}

#[test]
fn every_kind_of_output_fails_on_a_full_device_and_removes_no_message() {
    let server = server_with_messages();
    for name in ["rabbitmqctl", "rabbitmqadmin", "rabbitmq-plugins"] {
        let link = format!(r#"ln -s "$(command -v sluicectl)" {name}"#);
        server.run_in_shell(&link).ok();
    }
    for line in [
        "sluicectl --help",
        "sluicectl --version",
        "sluicectl list --help",
        "sluicectl help all",
        "sluicectl completions bash",
        "sluicectl status",
        "sluicectl top",
        "sluicectl list queues -o csv",
        "sluicectl definitions export -",
        "sluicectl backup -",
        "sluicectl get q",
        "sluicectl get q --ack ack",
        "sluicectl get q --ack discard",
        "sluicectl consume q",
        "./rabbitmqctl list_queues",
        "./rabbitmqctl help",
        "./rabbitmqadmin list queues",
        "./rabbitmqadmin get queue=q ackmode=ack_requeue_false",
        "./rabbitmq-plugins list",
    ] {
        let run = server.run_in_shell(&format!("{line} > /dev/full"));
        assert_eq!(run.code, 74, "{line}: {run:?}");
        let reports = run.err.matches("cannot write to standard output");
        assert_eq!(reports.count(), 1, "{line}: {run:?}");
    }
    for line in [
        "sluicectl status > /dev/full 2>&1",
        "sluicectl consume q 1< /dev/null",
        "sluicectl definitions export missing/definitions.json",
        "sluicectl backup missing/backup.tar",
    ] {
        assert_eq!(server.run_in_shell(line).code, 74, "{line}");
    }
    assert_eq!(messages_left(&server), 3);
}

#[test]
fn a_closed_pipe_is_quiet_and_neither_removes_a_message_nor_skips_a_change() {
    let server = server_with_messages();
    for line in [
        "list queues",
        "top",
        "--help",
        "consume q",
        "get q --ack ack",
    ] {
        let run = run_unread(&server, line);
        assert_eq!((run.code, run.err.as_str()), (0, ""), "{line}");
    }
    assert_eq!(messages_left(&server), 3);
    // These print a line before they act.
    run_unread(&server, "add_vhost shop").ok();
    assert!(server.run("list vhosts -o name").ok().contains("shop"));
    assert_ne!(run_unread(&server, "purge_queue missing").code, 0);
}

#[test]
fn a_removed_message_that_cannot_be_written_goes_to_standard_error() {
    let server = server_with_messages();
    let line = "trap '' XFSZ; ulimit -f 0; sluicectl consume q > messages";
    let error = server.run_in_shell(line).fails_with(74);
    assert!(error.contains(r#""payload":"hello""#), "{error}");
    assert!(
        error.contains("1 message removed from queue 'q'"),
        "{error}"
    );
    assert_eq!(messages_left(&server), 2);
}
