//! What `definitions import` and `doctor` say about objects that are skipped or do not run.

use serde_json::{Value, json};

use crate::support::TestServer;

fn start_server() -> TestServer {
    let server = TestServer::start();
    let definitions = json!({
        "policies": [
            {"vhost": "/", "name": "copies", "pattern": "", "definition": {"ha-mode": "all"}},
            {"vhost": "/", "name": "link", "pattern": "", "definition": {"federation-upstream": "u"}},
        ],
        "parameters": [{"vhost": "/", "component": "shovel", "name": "move", "value": {
            "src-protocol": "amqp10", "src-uri": "amqp://", "src-address": "a", "dest-uri": "amqp://",
        }}],
        "queues": [
            {"vhost": "/", "name": "jobs", "arguments": {"x-queue-master-locator": "random"}},
            {"vhost": "/", "name": "amq.audit"},
        ],
    });
    std::fs::write(server.dir().join("d.json"), definitions.to_string()).expect("written");
    server
}

#[test]
fn an_import_names_what_it_created_and_skipped() {
    let server = start_server();
    let outcome = server.run("definitions import d.json");
    for expected in [
        "skipped policy \"copies\"",
        "skipped queue \"amq.audit\"",
        "warning: queue \"jobs\"",
        "imported: 3 created, 0 changed, 0 unchanged, 2 skipped",
    ] {
        assert!(outcome.err.contains(expected), "{expected}: {outcome:?}");
    }
    insta::assert_snapshot!(outcome.ok(), @r#"
    created policy "link" in vhost "/"
    created queue "jobs" in vhost "/"
    created parameter "shovel/move" in vhost "/"
    "#);

    let quiet = server.run("import_definitions -q d.json");
    assert!(
        quiet.err.contains("skipped queue \"amq.audit\""),
        "{quiet:?}"
    );
    assert_eq!(quiet.ok(), "");
    let report = server.run("definitions import d.json -o json").ok();
    let report: Value = serde_json::from_str(&report).expect("JSON");
    assert_eq!(report["unchanged"], 3);
}

#[test]
fn setting_an_invalid_shovel_is_refused_with_the_reason() {
    let server = TestServer::start();
    for line in ["set_parameter shovel s {}", "declare parameter shovel s {}"] {
        let outcome = server.run(line);
        assert!(outcome.err.contains("Must specify"), "{outcome:?}");
    }
}

#[test]
fn a_dry_run_names_what_would_be_skipped_and_fails_for_what_would_be_refused() {
    let server = start_server();
    let outcome = server.run("definitions import d.json --dry-run");
    assert!(
        outcome.err.contains("skipped queue \"amq.audit\""),
        "{outcome:?}"
    );
    assert!(outcome.ok().contains("+ queues / jobs"));
    let queue = json!({"vhost": "/", "name": "bad", "arguments": {"x-expires": 0}});
    let file = server.dir().join("bad.json");
    std::fs::write(file, json!({"queues": [queue]}).to_string()).expect("written");
    let refused = server.run("definitions import bad.json --dry-run");
    assert_eq!(refused.code, 65, "{refused:?}");
    assert!(refused.err.contains("queue \"bad\""), "{refused:?}");
}
