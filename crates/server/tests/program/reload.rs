//! Files that change while the broker runs: policies, configuration, definitions at the start.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::Value;

use crate::support::{BrokerProcess, TIMEOUT, command, http, http_as, refused, temp_dir, until};

const MANAGEMENT: [&str; 2] = ["--set", "listeners.management=127.0.0.1:0"];

fn policies(name: &str, max_length: u32) -> String {
    format!(
        "vhosts:\n  /:\n    policies:\n      - name: {name}\n        pattern: '^q'\n        \
         apply_to: queues\n        definition: {{max-length: {max_length}}}\n"
    )
}

/// A broker with this policy path.
fn start(data: &Path, policies: &Path) -> (BrokerProcess, SocketAddr) {
    let set = format!("policies.path={}", policies.display());
    let options = [MANAGEMENT[0], MANAGEMENT[1], "--set", &set];
    let mut program = BrokerProcess::spawn(command(data, &options));
    let management = program.listens("management");
    (program, management)
}

fn json(address: SocketAddr, path: &str) -> Value {
    let (status, body) = http(address, "GET", path, "");
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).expect("JSON")
}

fn max_length(address: SocketAddr) -> Value {
    json(address, "/api/queues/%2F/q")["effective_policy_definition"]["max-length"].clone()
}

fn metric(address: SocketAddr, name: &str) -> String {
    let (_, text) = http(address, "GET", "/metrics", "");
    let line = text.lines().find(|line| line.starts_with(name));
    line.and_then(|line| line.rsplit(' ').next())
        .unwrap_or_default()
        .to_owned()
}

/// Lines of the event stream, from now on.
fn listening(management: SocketAddr) -> impl Iterator<Item = String> {
    let mut stream = TcpStream::connect(management).expect("it listens");
    stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("a socket takes a timeout");
    stream
        .write_all(
            b"GET /api/events HTTP/1.1\r\nHost: localhost\r\n\
              Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n\r\n",
        )
        .expect("sent");
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    // The head's end says that somebody listens.
    let head = lines.by_ref().find(String::is_empty);
    assert!(head.is_some(), "no answer");
    lines
}

#[test]
fn a_policy_file_applies_to_live_queues_when_it_changes_and_is_read_only_over_http() {
    let dir = temp_dir();
    let file = dir.path().join("policies.yaml");
    fs::write(&file, policies("limit", 5)).expect("written");
    let (_program, management) = start(&dir.path().join("data"), &file);
    let (status, _) = http(
        management,
        "PUT",
        "/api/queues/%2F/q",
        r#"{"durable":true}"#,
    );
    assert_eq!(status, 201);
    assert_eq!(max_length(management), 5);
    let policy = json(management, "/api/policies/%2F/limit");
    assert_eq!(policy["origin"], "file");

    fs::write(&file, policies("limit", 77)).expect("written");
    until(|| max_length(management), |found| *found == 77);

    let body = r#"{"pattern":"x","definition":{"max-length":1}}"#;
    let (status, answer) = http(management, "PUT", "/api/policies/%2F/limit", body);
    assert_eq!(status, 400, "{answer}");
    assert!(answer.contains("comes from a policy file"), "{answer}");
    let (status, _) = http(management, "DELETE", "/api/policies/%2F/limit", "");
    assert_eq!(status, 400);

    fs::remove_file(&file).expect("removed");
    fs::write(&file, "vhosts: {}\n").expect("written");
    until(|| max_length(management), Value::is_null);
}

#[test]
fn a_queue_that_asks_for_more_than_the_vhost_default_keeps_its_messages_after_a_kill() {
    let dir = temp_dir();
    let (data, file) = (dir.path().join("data"), dir.path().join("policies.yaml"));
    fs::write(&file, "vhosts:\n  /:\n    defaults: {max-length: 1}\n").expect("written");
    let (program, management) = start(&data, &file);
    let queue = r#"{"durable":true,"arguments":{"x-max-length":10}}"#;
    assert_eq!(http(management, "PUT", "/api/queues/%2F/q", queue).0, 201);
    let message = r#"{"routing_key":"q","properties":{"delivery_mode":2},"payload":"a",
                      "payload_encoding":"string"}"#;
    for _ in 0..3 {
        let publish = "/api/exchanges/%2F/amq.default/publish";
        assert_eq!(http(management, "POST", publish, message).0, 200);
    }
    assert_eq!(json(management, "/api/queues/%2F/q")["messages"], 3);
    drop(program);

    let (_program, management) = start(&data, &file);
    assert_eq!(json(management, "/api/queues/%2F/q")["messages"], 3);
}

#[test]
fn a_broken_policy_file_leaves_the_old_state_and_is_reported_in_log_metrics_and_api() {
    let dir = temp_dir();
    let file = dir.path().join("policies.yaml");
    fs::write(&file, policies("limit", 5)).expect("written");
    let set = format!("policies.path={}", file.display());
    let options = [
        "--set",
        &set,
        MANAGEMENT[0],
        MANAGEMENT[1],
        "--set",
        "listeners.metrics=127.0.0.1:0",
    ];
    let mut program = BrokerProcess::spawn(command(&dir.path().join("data"), &options));
    let line = program.line_with("ready amqp=");
    let [management, metrics] = ["management", "metrics"]
        .map(|name| crate::support::address_in(&line, name).expect("an address"));
    http(
        management,
        "PUT",
        "/api/queues/%2F/q",
        r#"{"durable":true}"#,
    );

    let mut events = listening(management);
    fs::write(
        &file,
        policies("limit", 9).replace("max-length", "max-lenght"),
    )
    .expect("written");
    let event = events
        .find(|line| line.starts_with("event: policies."))
        .expect("an event");
    assert_eq!(event.trim(), "event: policies.refused");
    let line = program.line_with("failed to apply the policy files; policies are unchanged");
    assert!(line.contains("policies.yaml:7:"), "{line}");
    assert!(line.contains("did you mean `max-length`?"), "{line}");
    assert_eq!(max_length(management), 5);
    assert_eq!(
        metric(metrics, "sluicemq_policy_files_load_failures_total"),
        "1"
    );
    assert_eq!(metric(metrics, "sluicemq_policy_files_in_force"), "0");
    let status = json(management, "/api/reload");
    assert_eq!(status["policies"]["failures"], 1);
    let (code, answer) = http(management, "POST", "/api/reload", "");
    assert_eq!(code, 400, "{answer}");
    assert!(answer.contains("did you mean"), "{answer}");

    fs::write(&file, policies("limit", 9)).expect("written");
    until(|| max_length(management), |found| *found == 9);
    assert_eq!(metric(metrics, "sluicemq_policy_files_in_force"), "1");
}

#[test]
fn a_broken_policy_file_ends_the_start() {
    let dir = temp_dir();
    let file = dir.path().join("policies.yaml");
    fs::write(&file, "vhosts: [").expect("written");
    let set = format!("policies.path={}", file.display());
    let (code, log) = refused(command(&dir.path().join("data"), &["--set", &set]));
    assert_eq!(code, Some(78), "{log}");
    assert!(log.contains("invalid policy files"), "{log}");
    assert!(log.contains("policies.yaml:2:1: not valid YAML"), "{log}");
}

#[test]
fn a_file_without_a_version_creates_its_virtual_host() {
    let dir = temp_dir();
    let file = dir.path().join("policies.yaml");
    fs::write(&file, policies("limit", 5).replace("  /:", "  later:")).expect("written");
    let (_program, management) = start(&dir.path().join("data"), &file);
    assert_eq!(
        json(management, "/api/policies/later/limit")["origin"],
        "file"
    );
}

#[test]
fn a_mounted_directory_whose_link_is_turned_is_read_again() {
    let dir = temp_dir();
    let mounted = dir.path().join("mounted");
    let version = |number: u32| -> PathBuf {
        let version = mounted.join(format!("..v{number}"));
        fs::create_dir_all(&version).expect("a folder");
        fs::write(version.join("p.yaml"), policies("limit", number)).expect("written");
        version
    };
    let turn = |to: &Path| {
        let link = mounted.join("..new");
        std::os::unix::fs::symlink(to, &link).expect("a link");
        fs::rename(&link, mounted.join("..data")).expect("turned at once");
    };
    turn(&version(1));
    std::os::unix::fs::symlink("..data/p.yaml", mounted.join("p.yaml")).expect("a link");
    let (_program, management) = start(&dir.path().join("data"), &mounted);
    http(
        management,
        "PUT",
        "/api/queues/%2F/q",
        r#"{"durable":true}"#,
    );
    assert_eq!(max_length(management), 1);
    turn(&version(2));
    until(|| max_length(management), |found| *found == 2);
}

#[test]
fn each_value_of_a_queue_is_reported_with_its_origin_and_a_plan_changes_nothing() {
    let dir = temp_dir();
    let file = dir.path().join("policies.yaml");
    fs::write(&file, policies("limit", 5)).expect("written");
    let (_program, management) = start(&dir.path().join("data"), &file);
    let body = r#"{"durable":true,"arguments":{"x-message-ttl":1000}}"#;
    http(management, "PUT", "/api/queues/%2F/q", body);
    let values = json(management, "/api/queues/%2F/q/settings");
    let origin = |key: &str| {
        let values = values["settings"].as_array().expect("a list");
        let found = values.iter().find(|value| value["key"] == key);
        found.map(|value| value["origin"].clone())
    };
    assert_eq!(
        origin("max-length"),
        Some("policy limit".into()),
        "{values}"
    );
    assert_eq!(origin("message-ttl"), Some("argument".into()), "{values}");
    assert_eq!(origin("overflow"), Some("default".into()), "{values}");

    let plan = r#"{"policies":[{"vhost":"/","scope":"user","policy":{"name":"limit",
        "pattern":"^q","apply-to":"queues","priority":0,"definition":{"max-length":7}}}]}"#;
    let (status, answer) = http(management, "POST", "/api/policy-files/plan", plan);
    assert_eq!(status, 200, "{answer}");
    let plan: Value = serde_json::from_str(&answer).expect("JSON");
    let value = &plan["queues"][0]["values"][0];
    assert_eq!(value["key"], "max-length", "{plan}");
    assert_eq!(
        (&value["from"], &value["to"]),
        (&5.into(), &7.into()),
        "{plan}"
    );
    assert_eq!(max_length(management), 5, "a plan is a look");
}

#[test]
fn definitions_are_imported_once_for_each_content() {
    let dir = temp_dir();
    let file = dir.path().join("definitions.yaml");
    let topology = |name: &str| {
        format!(
            "vhosts: [{{name: shop}}]\nqueues:\n  - {{name: {name}, vhost: shop, durable: true}}\n"
        )
    };
    fs::write(&file, topology("one")).expect("written");
    let set = format!("definitions.path={}", file.display());
    let options = [MANAGEMENT[0], MANAGEMENT[1], "--set", &set];
    let data = dir.path().join("data");
    let mut first = BrokerProcess::spawn(command(&data, &options));
    let management = first.listens("management");
    let status = |address, queue: &str| {
        let path = format!("/api/queues/shop/{queue}");
        http(address, "GET", &path, "").0
    };
    http(
        management,
        "PUT",
        "/api/permissions/shop/guest",
        r#"{"configure":".*","write":".*","read":".*"}"#,
    );
    assert_eq!(status(management, "one"), 200);
    assert_eq!(
        http(management, "DELETE", "/api/queues/shop/one", "").0,
        204
    );
    first.signal(Signal::TERM);
    assert_eq!(first.end().0.code(), Some(0));

    let mut second = BrokerProcess::spawn(command(&data, &options));
    let management = second.listens("management");
    assert_eq!(status(management, "one"), 404, "the file is unchanged");
    second.signal(Signal::TERM);
    assert_eq!(second.end().0.code(), Some(0));

    fs::write(&file, topology("two")).expect("written");
    let mut third = BrokerProcess::spawn(command(&data, &options));
    let management = third.listens("management");
    assert_eq!(status(management, "two"), 200);
}

#[test]
fn users_of_a_file_of_definitions_may_have_a_password_in_the_clear() {
    let dir = temp_dir();
    let file = dir.path().join("definitions.json");
    let definitions = r#"{"users": [{"name": "by hand", "password": "in the clear",
        "tags": ["administrator"]}], "vhosts": [{"name": "/"}]}"#;
    fs::write(&file, definitions).expect("written");
    let set = format!("definitions.path={}", file.display());
    let options = [MANAGEMENT[0], MANAGEMENT[1], "--set", &set];
    let mut program = BrokerProcess::spawn(command(&dir.path().join("data"), &options));
    let management = program.listens("management");
    let whoami = |credentials: &str| http_as(credentials, management, "GET", "/api/whoami", "").0;
    // `by hand:in the clear`, and the same user with another password.
    assert_eq!(whoami("YnkgaGFuZDppbiB0aGUgY2xlYXI="), 200);
    assert_eq!(whoami("YnkgaGFuZDpzb21ldGhpbmcgZWxzZQ=="), 401);
    assert!(!program.earlier_lines().join("\n").contains("in the clear"));
}

#[test]
fn a_file_of_definitions_is_imported_again_when_that_is_asked_for() {
    let dir = temp_dir();
    let file = dir.path().join("definitions.yaml");
    let topology = "vhosts: [{name: /}]\nqueues:\n  - {name: q, vhost: /, durable: true}\n";
    fs::write(&file, topology).expect("written");
    let set = format!("definitions.path={}", file.display());
    let again = "definitions.skip_if_unchanged=false";
    let options = [MANAGEMENT[0], MANAGEMENT[1], "--set", &set, "--set", again];
    let data = dir.path().join("data");
    for _ in 0..2 {
        let mut program = BrokerProcess::spawn(command(&data, &options));
        let management = program.listens("management");
        assert_eq!(http(management, "DELETE", "/api/queues/%2F/q", "").0, 204);
        program.signal(Signal::TERM);
        assert_eq!(program.end().0.code(), Some(0));
    }
}

#[test]
fn an_invalid_file_of_definitions_ends_the_start_with_its_place() {
    let dir = temp_dir();
    let file = dir.path().join("definitions.json");
    fs::write(&file, "{\"queues\": [\n{\"name\": 7}]}").expect("written");
    let set = format!("definitions.path={}", file.display());
    let (code, log) = refused(command(&dir.path().join("data"), &["--set", &set]));
    assert_eq!(code, Some(78), "{log}");
    assert!(log.contains("definitions.json:2:"), "{log}");
}

#[test]
fn settings_change_for_clients_that_come_later_and_open_connections_stay() {
    let dir = temp_dir();
    let config = dir.path().join("broker.yaml");
    fs::write(&config, "limits: {heartbeat: 60s}\n").expect("written");
    let options = ["--config", config.to_str().expect("a text")];
    let mut program = BrokerProcess::spawn(command(&dir.path().join("data"), &options));
    let amqp = program.ready();
    let mut open = crate::tls::Amqp::plain(amqp);
    assert_eq!(open.log_in_plain().heartbeat, 60);
    let text = "limits: {heartbeat: 7s}\nflow: {users: {guest: {channel_flow: never}}}\n";
    fs::write(&config, text).expect("written");
    let line = program.line_with("configuration reloaded");
    assert!(line.contains("flow.users, limits.heartbeat"), "{line}");
    let mut later = crate::tls::Amqp::plain(amqp);
    assert_eq!(later.log_in_plain().heartbeat, 7);
    open.open_vhost();
}

#[test]
fn a_start_imports_no_file_of_a_directory_if_one_would_be_refused() {
    let dir = temp_dir();
    let (data, files) = (dir.path().join("data"), dir.path().join("files"));
    fs::create_dir(&files).expect("a directory");
    fs::write(files.join("1.yaml"), "vhosts: [{name: shop}]").expect("written");
    let queues = "queues: [{name: q, vhost: shop, arguments: {x-max-length: -1}}]";
    fs::write(files.join("2.yaml"), queues).expect("written");
    let set = format!("definitions.path={}", files.display());
    let (code, log) = refused(command(&data, &["--set", &set]));
    assert_eq!(code, Some(78), "{log}");
    assert!(log.contains("2.yaml: queue \"q\""), "{log}");

    let mut program = BrokerProcess::spawn(command(&data, &MANAGEMENT));
    let management = program.listens("management");
    assert_eq!(http(management, "GET", "/api/vhosts/shop", "").0, 404);
}

/// Starts a broker with the `broker.yaml` of a directory.
fn start_in(directory: &Path) -> (BrokerProcess, SocketAddr) {
    let config = directory.join("broker.yaml");
    let config = config.to_str().expect("a text");
    let options = [MANAGEMENT[0], MANAGEMENT[1], "--config", config];
    let mut program = BrokerProcess::spawn(command(&directory.join("data"), &options));
    let management = program.listens("management");
    (program, management)
}

const SHOVELS: &str = "shovels:\n  - {name: s, src-uri: 'amqp://', src-queue: a, \
                       dest-uri: 'amqp://', dest-queue: b}\n";

/// Returns the numbers of policies and of shovels.
fn policies_and_shovels(management: SocketAddr) -> [usize; 2] {
    ["/api/policies", "/api/shovels"]
        .map(|path| json(management, path).as_array().expect("a list").len())
}

#[test]
fn an_emptied_file_removes_nothing_in_a_reload_or_a_restart() {
    for (name, explicit, left) in [
        ("p.yaml", "vhosts: {}", [0, 1]),
        ("s.yaml", "shovels: []", [1, 0]),
        ("broker.yaml", "{}", [0, 0]),
    ] {
        let dir = temp_dir();
        let write = |name: &str, text: &str| {
            fs::write(dir.path().join(name), text).expect("written");
        };
        write(
            "broker.yaml",
            "policies: {path: p.yaml}\nshovels: {path: s.yaml}\n",
        );
        write("p.yaml", &policies("limit", 5));
        write("s.yaml", SHOVELS);
        let expect_kept = |management: SocketAddr| {
            let (status, answer) = http(management, "POST", "/api/reload", "");
            assert_eq!(status, 400, "{name}: {answer}");
            assert!(answer.contains(&format!("`{explicit}`")), "{answer}");
            until(
                || policies_and_shovels(management),
                |found| *found == [1, 1],
            );
        };
        let (program, management) = start_in(dir.path());
        until(
            || policies_and_shovels(management),
            |found| *found == [1, 1],
        );
        write(name, "");
        expect_kept(management);
        drop(program);

        let (_program, management) = start_in(dir.path());
        let status = json(management, "/api/reload").to_string();
        assert!(status.contains("the file is empty"), "{name}: {status}");
        expect_kept(management);
        write(name, explicit);
        until(|| policies_and_shovels(management), |found| *found == left);
    }
}

#[test]
fn a_configuration_that_has_become_blank_changes_nothing_and_is_reported() {
    let dir = temp_dir();
    fs::create_dir(dir.path().join("conf.d")).expect("a directory");
    let files = [
        ("broker.yaml", "limits: {heartbeat: 7s}\n"),
        ("conf.d/own.yaml", "auth: {mechanisms: [PLAIN]}\n"),
    ];
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("written");
    for (name, text) in files {
        write(name, text);
    }
    let (_program, management) = start_in(dir.path());
    let reload = || http(management, "POST", "/api/reload", "");
    let settings = || json(management, "/api/config/effective");
    let before = settings();
    for (name, text) in files {
        for blank in [
            "",
            " \n\n",
            "# nothing\n",
            "\u{feff}",
            "\u{feff}# nothing",
            "---\n",
        ] {
            write(name, blank);
            let (status, answer) = reload();
            assert_eq!(status, 400, "{name} {blank:?}: {answer}");
            assert!(
                answer.contains(&format!("{name}: the file is empty")),
                "{answer}"
            );
            assert_eq!(settings(), before, "{name} {blank:?}");
        }
        write(name, text);
        assert!(reload().0 < 300);
    }
    write("broker.yaml", "{}");
    assert!(reload().0 < 300);
    assert_ne!(settings(), before);
}

#[test]
fn files_that_were_always_blank_stop_neither_a_start_nor_a_removal() {
    let dir = temp_dir();
    let at = |name: &str| dir.path().join(name);
    fs::create_dir(at("policies.d")).expect("a directory");
    for name in [
        "broker.yaml",
        "policies.yaml",
        "shovels.yaml",
        "federation.yaml",
    ] {
        fs::write(at(name), "# nothing yet\n").expect("written");
    }
    fs::write(at("policies.d/p.yaml"), policies("limit", 5)).expect("written");
    let (program, management) = start_in(dir.path());
    assert_eq!(policies_and_shovels(management), [1, 0]);
    let log = program.stderr_tail();
    let warning = log
        .lines()
        .find(|line| line.contains("a configuration file sets nothing"));
    assert!(
        warning.is_some_and(|line| line.contains("broker.yaml")),
        "{log}"
    );
    fs::remove_file(at("policies.d/p.yaml")).expect("removed");
    let (status, answer) = http(management, "POST", "/api/reload", "");
    assert!(status < 300, "{answer}");
    assert_eq!(policies_and_shovels(management), [0, 0]);
}

#[test]
fn check_config_warns_about_an_empty_file_of_definitions() {
    let dir = temp_dir();
    let file = dir.path().join("definitions.json");
    fs::write(&file, "").expect("written");
    let set = format!("definitions.path={}", file.display());
    let options = ["check-config", "--set", &set];
    let mut check = command(&dir.path().join("data"), &options);
    let output = check.output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    assert!(
        text.contains("definitions.json: the file is empty"),
        "{text}"
    );
}
