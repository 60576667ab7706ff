//! The program in place of RabbitMQ: the switch, and setups that must not look healthy.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{BrokerProcess, command, http, temp_dir, until};

/// Returns the program with its HTTP API, and with `text` in the file that `option` names.
fn with_file(directory: &Path, option: &str, name: &str, text: &str) -> Command {
    let file = directory.join(name);
    fs::write(&file, text).expect("written");
    let options = ["--set", "listeners.management=127.0.0.1:0"];
    let mut program = command(&directory.join("data"), &options);
    program.arg(option).arg(file);
    program
}

fn with_conf(directory: &Path, text: &str) -> Command {
    with_file(directory, "--rabbitmq-conf", "rabbitmq.conf", text)
}

fn get(api: SocketAddr, path: &str) -> Value {
    let (status, body) = http(api, "GET", path, "");
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).expect("JSON")
}

fn put(api: SocketAddr, path: &str, body: &Value) {
    let (status, body) = http(api, "PUT", path, &body.to_string());
    assert_eq!(status, 201, "{path}: {body}");
}

fn timeout_of(api: SocketAddr, queue: &str) -> Value {
    setting_of(api, queue, "consumer-timeout")
}

/// Returns an effective setting of a queue.
fn setting_of(api: SocketAddr, queue: &str, key: &str) -> Value {
    let explained = get(api, &format!("/api/queues/%2F/{queue}/settings"));
    let mut rows = explained["settings"].as_array().expect("rows").iter();
    let row = rows.find(|row| row["key"] == key);
    row.expect("the setting")["value"].clone()
}

#[test]
fn the_switch_removes_the_timeout_of_classic_queues_without_a_restart() {
    let dir = temp_dir();
    let off = "compatibility: {rabbitmq: false}";
    let mut program = BrokerProcess::spawn(with_file(dir.path(), "--config", "broker.yaml", off));
    let api = program.listens("management");
    let definition =
        json!({"consumer-timeout": 3000, "delayed-retry-type": "all", "delayed-retry-min": 5});
    let policy = json!({"pattern": "", "definition": definition});
    put(api, "/api/policies/%2F/slow", &policy);
    for kind in ["classic", "quorum"] {
        let queue = json!({"durable": true, "arguments": {"x-queue-type": kind}});
        put(api, &format!("/api/queues/%2F/{kind}"), &queue);
        assert_eq!(timeout_of(api, kind), 3000);
        assert_eq!(setting_of(api, kind, "delayed-retry-type"), "all");
    }

    let on = "compatibility: {rabbitmq: true}";
    fs::write(dir.path().join("broker.yaml"), on).expect("written");
    until(|| timeout_of(api, "classic"), Value::is_null);
    assert_eq!(timeout_of(api, "quorum"), 3000);
    assert_eq!(setting_of(api, "classic", "delayed-retry-type"), "disabled");
    assert_eq!(setting_of(api, "quorum", "delayed-retry-type"), "all");
    until(
        || get(api, "/api/config/effective"),
        |shown| shown["quorum"]["delivery_limit_counts"] == "failures",
    );
}

#[test]
fn a_rabbitmq_conf_without_the_compatibility_switch_reports_the_differences() {
    let dir = temp_dir();
    let mut program = BrokerProcess::spawn(with_conf(dir.path(), "heartbeat = 30"));
    let line = program.line_with("quorum.delivery_limit_counts");
    assert!(line.contains("WARN"), "{line}");
    assert!(line.contains("set compatibility.rabbitmq"), "{line}");

    for (switch, notes) in [("false", 6), ("true", 0)] {
        let mut check = with_conf(dir.path(), "heartbeat = 30");
        check.env("SLUICEMQ__COMPATIBILITY__RABBITMQ", switch);
        let output = check.arg("check-config").output().expect("it runs");
        let text = String::from_utf8(output.stdout).expect("UTF-8");
        assert!(output.status.success(), "{text}");
        assert_eq!(text.matches("note: ").count(), notes, "{text}");
    }
}

#[test]
fn a_node_that_is_alone_does_not_reach_a_target_size_of_three() {
    for (size, expected) in [(1, 200), (3, 503)] {
        let dir = temp_dir();
        let hint = format!("cluster_formation.target_cluster_size_hint = {size}");
        let mut program = BrokerProcess::spawn(with_conf(dir.path(), &hint));
        let api = program.listens("management");
        let check = "/api/health/checks/reached-target-cluster-size";
        let (status, body) = http(api, "GET", check, "");
        assert_eq!(status, expected, "{body}");
        assert_eq!(body.contains("1 of 3 nodes are online"), size == 3);
        let problems = get(api, "/api/problems").to_string();
        assert_eq!(problems.contains("cluster-too-small"), size == 3);
    }
}
