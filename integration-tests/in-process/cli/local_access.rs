//! `sluicectl` on the broker's own machine: the operator key, and proxies in the environment.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

use crate::support::{RunOutput, TestServer};

#[test]
fn every_verb_works_after_the_default_user_is_deleted() {
    let server = TestServer::start();
    server.run("delete_user guest").ok();
    server.run("declare queue q").ok();
    server.run("declare queue other").ok();
    server.run("publish -k q hello").ok();
    assert!(server.run("peek q").ok().contains("hello"));
    assert!(server.run("get q").ok().contains("hello"));
    server.run("move q other").ok();
    let consumed = server.run("consume other --until-empty").ok();
    assert!(consumed.contains("hello"), "{consumed}");
    assert!(server.dir().join("operator.key").is_file());
}

#[test]
fn a_vhost_that_the_operator_creates_is_granted_to_no_user() {
    let server = TestServer::start();
    server.run("delete_user guest").ok();
    server.run("add_vhost first").ok();
    server.run("add_user operator secret").ok();
    server.run("add_vhost second").ok();
    std::fs::write(
        server.dir().join("d.json"),
        r#"{"vhosts":[{"name":"third"}]}"#,
    )
    .expect("a file");
    server.run("import_definitions d.json").ok();
    assert_eq!(server.run("list_user_permissions -s operator").ok(), "");
}

#[test]
fn no_home_directory_is_needed() {
    let server = TestServer::start();
    let mut command = server.command();
    let url = format!("http://{}", server.api);
    command.env_clear().args(["--url", &url, "whoami"]);
    RunOutput::of(command.output().expect("the program")).ok();
}

#[test]
fn events_are_followed_after_the_default_user_is_deleted() {
    let server = TestServer::start();
    server.run("delete_user guest").ok();
    let mut command = server.command();
    command.args(["--url", &format!("http://{}", server.api), "events"]);
    let mut events = command.stdout(Stdio::piped()).spawn().expect("the program");
    let mut output = BufReader::new(events.stdout.take().expect("piped"));
    let first_line = std::thread::spawn(move || {
        let mut line = String::new();
        output.read_line(&mut line).expect("text");
        line
    });
    // Only events that follow the subscription are printed.
    for number in (0..10_000).take_while(|_| !first_line.is_finished()) {
        server.run(&format!("declare queue q{number}")).ok();
    }
    events.kill().expect("our own process");
    events.wait().expect("our own process");
    let line = first_line.join().expect("no panic");
    assert!(line.contains("queue"), "{line:?}");
}

#[test]
fn the_key_causes_no_failed_login_and_does_not_help_a_named_user() {
    let server = TestServer::start();
    assert!(server.run("whoami").ok().contains("guest"));
    server.run("change_password guest other").ok();
    assert!(server.run("whoami").ok().contains("operator"));
    assert_eq!(server.failed_logins(), 0);
    server.run("whoami --user guest").fails_with(65);
    assert_eq!(server.failed_logins(), 1);
}

#[test]
fn a_wrong_key_gives_no_access() {
    let server = TestServer::start();
    server.run("delete_user guest").ok();
    let forged = serde_json::json!({"ports": [server.api.port()], "urls": [], "key": "wrong"});
    std::fs::write(server.dir().join("operator.key"), forged.to_string()).expect("a file");
    server.run("whoami").fails_with(65);
}

#[test]
fn loopback_requests_bypass_every_proxy() {
    let server = TestServer::start();
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let proxy_url = format!("http://{}", proxy.local_addr().expect("an address"));
    for variable in ["http_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"] {
        for words in [["list", "queues"], ["health", "ready"]] {
            let mut command = server.command();
            command
                .env(variable, &proxy_url)
                .env("SLUICECTL_URL", format!("http://{}", server.api))
                .env("SLUICECTL_HEALTH_URL", format!("http://{}", server.metrics))
                .args(words);
            RunOutput::of(command.output().expect("the program")).ok();
        }
    }
    proxy.set_nonblocking(true).expect("a socket");
    assert!(proxy.accept().is_err(), "the proxy was contacted");
}

#[test]
fn a_proxy_is_asked_for_a_tunnel_even_for_plain_http() {
    let server = TestServer::start();
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = proxy.local_addr().expect("an address");
    let asked = std::thread::spawn(move || {
        let (socket, _) = proxy.accept().expect("a connection");
        let lines = BufReader::new(socket).lines().map_while(Result::ok);
        Vec::from_iter(lines.take_while(|line| !line.is_empty()))
    });
    let mut command = server.command();
    command
        .env("http_proxy", format!("http://user:p%40ss@{address}"))
        .env("no_proxy", "other.invalid")
        .env("SLUICECTL_URL", "http://broker.invalid:15672")
        .args(["list", "queues"]);
    let output = command.output().expect("the program");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains(&format!("the proxy {address}")), "{said}");
    // Ends the thread's wait if the program did not connect.
    drop(TcpStream::connect(address));
    let head = asked.join().expect("a request").join("\n");
    assert!(head.starts_with("CONNECT broker.invalid:15672 "), "{head}");
    assert!(head.contains("Basic dXNlcjpwQHNz"), "{head}");
}
