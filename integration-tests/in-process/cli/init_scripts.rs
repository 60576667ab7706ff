//! The commands of `rabbitmqctl` that set up a node and stop it.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;

use integration_tests::BrokerProcess;

use crate::support::{RunOutput, TestServer};

/// Its host is a loopback address that does not count as the name of this machine.
const NODE: &str = "rabbit@127.0.0.2";

fn start_broker() -> BrokerProcess {
    BrokerProcess::start_with(&[&format!("node.name={NODE}")])
}

/// Runs a command on the broker's machine.
fn run(broker: &BrokerProcess, port: u16, line: &str) -> RunOutput {
    let mut command = Command::new(integration_tests::programs::built("sluicectl"));
    command
        .env_clear()
        .env("SLUICECTL_CONFIG", broker.data_dir().join("contexts.yaml"))
        .env("SLUICEMQ__NODE__DATA_DIR", broker.data_dir())
        .args(["--port", &port.to_string()])
        .args(line.split(' '));
    RunOutput::of(command.output().expect("the program"))
}

fn port_of(broker: &BrokerProcess) -> u16 {
    broker.management().expect("an HTTP listener").port()
}

#[test]
fn stop_returns_once_the_data_directory_is_free_for_the_next_start() {
    let mut broker = start_broker();
    for (user, stop) in [
        ("a", "stop".to_owned()),
        ("b", format!("-n {NODE} stop rabbitmq.pid")),
        ("c", "-n rabbit shutdown".to_owned()),
    ] {
        let port = port_of(&broker);
        run(&broker, port, &format!("add_user {user} pw")).ok();
        run(&broker, port, &stop).ok();
        let lock = File::open(broker.data_dir().join("lock")).expect("the lock file");
        assert!(lock.try_lock().is_ok(), "{stop}");
        drop(lock);
        assert_eq!(broker.wait_for_exit().code(), Some(0), "{stop}");
        broker.restart();
        let check = format!("authenticate_user {user} pw");
        run(&broker, port_of(&broker), &check).ok();
    }
    run(&broker, port_of(&broker), "shutdown --no-wait").ok();
    assert_eq!(broker.wait_for_exit().code(), Some(0));
}

#[test]
fn stop_spares_another_node_and_needs_more_than_an_administrator() {
    let broker = start_broker();
    let port = port_of(&broker);
    let error = run(&broker, port, "-n hare stop").fails_with(64);
    assert!(error.contains(NODE), "{error}");
    run(&broker, port, "stop a b").fails_with(64);
    let error = run(&broker, port, "stop -u guest --password guest").fails_with(69);
    assert!(error.contains("operator key"), "{error}");
    run(&broker, port, "check_running").ok();
}

#[test]
fn stop_of_a_node_that_does_not_answer_succeeds_only_if_idempotent() {
    let server = TestServer::start();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let closer = std::thread::spawn(move || listener.incoming().take(2).for_each(drop));
    server.run(&format!("stop --url {url}")).fails_with(69);
    let shown = server.run(&format!("stop --idempotent --url {url}")).ok();
    assert!(shown.contains("no longer running"), "{shown}");
    closer.join().expect("two connections");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the address 127.0.0.2")]
fn a_node_on_another_host_is_asked_at_that_host() {
    let server = TestServer::start();
    // The port is the server's, so a request that stays at 127.0.0.1 reaches this test too.
    let port = server.api.port();
    let other_host = TcpListener::bind(("127.0.0.2", port)).expect("a port");
    let other_node = std::thread::spawn(move || {
        let (mut stream, _) = other_host.accept().expect("a connection");
        let head = BufReader::new(&stream).lines().map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).for_each(drop);
        let body = r#"[{"name": "remote", "tags": []}]"#;
        let length = body.len();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).expect("written");
    });
    let mut command = server.command();
    command.env("SLUICEMQ__NODE__DATA_DIR", server.dir()).args([
        "-n",
        NODE,
        "-P",
        &port.to_string(),
        "list_users",
    ]);
    let listed = RunOutput::of(command.output().expect("the program")).ok();
    assert!(listed.contains("remote"), "{listed}");
    other_node.join().expect("one request");
    // A URL still decides where the request goes.
    let listed = server.run(&format!("-n {NODE} list_users")).ok();
    assert!(listed.contains("guest"), "{listed}");
}

#[test]
fn permissions_are_set_in_every_virtual_host() {
    let server = TestServer::start();
    server.run("add_vhost v").ok();
    server.run("add_user app pw").ok();
    server.run("set_permissions_globally app c w r").ok();
    for vhost in ["%2F", "v"] {
        let granted = server.get(&format!("/api/permissions/{vhost}/app"));
        assert_eq!(granted["configure"], "c");
        assert_eq!(granted["read"], "r");
    }
    server
        .run("set_permissions_globally x c w r")
        .fails_with(67);
    server
        .run("set_permissions_globally -p v app c w r")
        .fails_with(64);
}
