//! Policy files from the command line.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;

use crate::support::TestServer;

const FILE: &str = "vhosts:
  /:
    policies:
      - name: limit
        pattern: '^q'
        apply_to: queues
        definition: {max-length: 7}
    operator_policies:
      - name: cap
        pattern: '.*'
        apply_to: queues
        definition: {max-length: 5}
";

#[test]
fn an_invalid_file_is_reported_with_line_and_nearest_key_and_needs_no_broker() {
    let server = TestServer::start();
    let file = server.dir().join("p.yaml");
    fs::write(&file, FILE.replace("max-length: 7", "max-lenght: 7")).expect("written");
    let outcome = crate::support::RunOutput::of(
        server
            .command()
            .args(["policy", "check", "p.yaml"])
            .output()
            .expect("the program"),
    );
    let printed = outcome.fails_with(65);
    assert!(printed.contains("p.yaml:7:"), "{printed}");
    assert!(printed.contains("did you mean `max-length`?"), "{printed}");
    fs::write(&file, FILE).expect("written");
    let printed = server.run("policy check p.yaml");
    assert!(printed.err.contains("2 policies"), "{printed:?}");
    printed.ok();
}

#[test]
fn a_file_is_planned_applied_and_found_in_force() {
    let server = TestServer::start();
    fs::write(server.dir().join("p.yaml"), FILE).expect("written");
    server.run("declare queue q1").ok();
    insta::assert_snapshot!(server.run("policy plan p.yaml").ok(), @r"
    + policy limit in vhost /
    + operator policy cap in vhost /
    ~ queue q1 in vhost /
        policy: none -> limit
        operator policy: none -> cap
        max-length: none -> 5
    ");
    let drift = server.run("policy drift p.yaml");
    assert!(drift.out.contains("+ policy limit in vhost /"), "{drift:?}");
    drift.fails_with(65);

    server.run("policy apply p.yaml").ok();
    server.run("policy drift p.yaml").ok();
    let why = server.run("policy why q1").ok();
    assert!(
        why.starts_with("policy: limit\noperator policy: cap\n"),
        "{why}"
    );
    let limit = why.lines().find(|line| line.starts_with("max-length "));
    let words: Vec<&str> = limit.unwrap_or_default().split_whitespace().collect();
    assert_eq!(
        words,
        ["max-length", "5", "operator", "policy", "cap"],
        "{why}"
    );
}

#[test]
fn prune_deletes_only_the_policies_that_the_file_has_created() {
    let server = TestServer::start();
    let file = server.dir().join("p.yaml");
    fs::write(&file, FILE).expect("written");
    server
        .run("declare policy other --pattern x --key max-length=1")
        .ok();
    server.run("policy apply p.yaml").ok();
    fs::write(&file, FILE.replace("name: limit", "name: bound")).expect("written");
    server.run("policy apply p.yaml").ok();
    let drift = server.run("policy drift p.yaml");
    assert!(
        drift.out.starts_with("! policy limit in vhost /"),
        "{drift:?}"
    );
    drift.fails_with(65);
    server.run("policy apply p.yaml --prune").ok();
    server.run("policy drift p.yaml").ok();
    let left = server.run("list policies -o csv --columns name").ok();
    let mut names = Vec::from_iter(left.lines().skip(1));
    names.sort_unstable();
    assert_eq!(names, ["bound", "other"]);
}

/// Answers as RabbitMQ answers a policymaker who has the policy `old`. Returns its URL, and the requests
/// that change something.
fn mock_rabbitmq() -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (changes, received) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let mut reader = BufReader::new(&stream);
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let length = head.iter().find_map(|line| {
                line.to_lowercase()
                    .strip_prefix("content-length: ")?
                    .parse::<usize>()
                    .ok()
            });
            reader
                .read_exact(&mut vec![0; length.unwrap_or(0)])
                .expect("a body");
            let request = head[0].trim_end_matches(" HTTP/1.1");
            let (status, body) = match request {
                "GET /api/policies" => (
                    200,
                    r#"[{"vhost":"/","name":"old","pattern":"","definition":{}}]"#,
                ),
                "GET /api/operator-policies" => (200, "[]"),
                _ if request.starts_with("GET") => (404, "{}"),
                _ if request.contains(" /api/policies/") => {
                    changes.send(request.to_owned()).expect("the test waits");
                    (200, "{}")
                }
                _ => (401, "{}"),
            };
            let length = body.len();
            let answer = format!(
                "HTTP/1.1 {status} X\r\ncontent-type: application/json\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
            (&stream).write_all(answer.as_bytes()).expect("sent");
        }
    });
    (url, received)
}

#[test]
fn a_policymaker_applies_policies_to_rabbitmq_with_and_without_a_version() {
    let server = TestServer::start();
    let (url, changes) = mock_rabbitmq();
    let apply = |text: &str| {
        fs::write(server.dir().join("p.yaml"), text).expect("written");
        let mut command = server.command();
        command.args(["--url", &url, "policy", "apply", "p.yaml", "--prune"]);
        crate::support::RunOutput::of(command.output().expect("the program"))
    };
    let (policies, _) = FILE
        .split_once("    operator_policies")
        .expect("both kinds");
    for version in ["", "version: 2\n"] {
        apply(&format!("{version}{policies}")).ok();
        assert_eq!(
            Vec::from_iter(changes.try_iter()),
            [
                "PUT /api/policies/%2F/limit",
                "DELETE /api/policies/%2F/old"
            ]
        );
    }
    let refusal = apply(&format!("{policies}    queues: [{{name: q}}]\n")).fails_with(65);
    assert!(refusal.contains("more than policies"), "{refusal}");
    assert_eq!(changes.try_iter().count(), 0);
}

#[test]
fn an_empty_file_prunes_nothing() {
    let server = TestServer::start();
    fs::write(server.dir().join("p.yaml"), "").expect("written");
    let outcome = server.run("policy apply p.yaml --prune");
    let error = outcome.fails_with(65);
    assert!(error.contains("`vhosts: {}`"), "{error}");
}

#[test]
fn declare_says_what_a_policy_replaces_and_displaces() {
    let server = TestServer::start();
    server.run("declare queue a").ok();
    server.run("declare queue q").ok();
    let declare = |words: &str| server.run(&format!("declare policy {words}")).err;
    declare("own --pattern q --key max-length=5");
    assert_eq!(
        declare("own --pattern q --key max-length=5"),
        "policy 'own': up to date\n"
    );
    insta::assert_snapshot!(declare("own --pattern q --key max-length=7"), @r#"
    policy 'own': updated
      max-length: 5 -> 7
      queue 'q': max-length 5 -> 7
    "#);
    insta::assert_snapshot!(declare("all --key max-length=9"), @r"
    policy 'all': created
      queue 'q': policy own -> all, max-length 7 -> 9
      queue 'a': policy none -> all, max-length none -> 9
      warning: policy 'own' in vhost '/' has the same priority as 'all', which applies instead because its name comes first (queue 'q'); only one policy applies, so give them different priorities, or mark one with `additive: true`
    ");
}

#[test]
fn an_additive_policy_is_declared_as_one() {
    let server = TestServer::start();
    server
        .run("declare policy extra --pattern q --key max-length=5 --additive")
        .ok();
    assert_eq!(server.get("/api/policies/%2F/extra")["additive"], true);
}
