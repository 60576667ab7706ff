//! Policy files from the command line.

use std::fs;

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
fn prune_deletes_unlisted_policies_only_within_the_files_scope() {
    let server = TestServer::start();
    fs::write(server.dir().join("p.yaml"), FILE).expect("written");
    server.run("declare vhost other").ok();
    for vhost in ["/", "other"] {
        let words = ["declare", "policy", "old", "--vhost", vhost];
        let rest = ["--pattern", "x", "--definition", r#"{"expires":1000}"#];
        server.run_words(&[&words[..], &rest[..]].concat()).ok();
    }
    server.run("policy apply p.yaml").ok();
    let drift = server.run("policy drift p.yaml");
    assert_eq!(
        drift.out.lines().next(),
        Some("- policy old in vhost /"),
        "{drift:?}"
    );
    let printed = drift.fails_with(65);
    assert!(printed.contains("policy apply p.yaml --prune"), "{printed}");
    server.run("policy apply p.yaml --prune").ok();
    server.run("policy drift p.yaml").ok();
    let left = server.run("list policies -o csv --columns vhost,name").ok();
    assert_eq!(left, "vhost,name\n/,limit\nother,old\n");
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
