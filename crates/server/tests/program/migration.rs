//! The program with the files of a RabbitMQ installation.

use std::ffi::OsStr;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{BrokerProcess, address_in, http, http_as, refused, temp_dir, until};

const LISTENERS: &str = "listeners.tcp.1 = 127.0.0.1:0\nprometheus.tcp.listener = none\n\
                         management.listener.ip = 127.0.0.1\nmanagement.listener.port = 0\n";

/// `app:pw`, as basic authentication encodes it.
const APP: &str = "YXBwOnB3";

/// The program in `directory`, configured only by a `rabbitmq.conf` with these further lines.
fn configured(directory: &Path, lines: &str) -> Command {
    fs::write(
        directory.join("rabbitmq.conf"),
        format!("{LISTENERS}{lines}"),
    )
    .expect("written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_sluicemq"));
    command
        .env_clear()
        .current_dir(directory)
        .args(["--rabbitmq-conf", "rabbitmq.conf"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Runs `check-config`, and returns its exit code and all of its output.
fn check(mut command: Command) -> (Option<i32>, String) {
    let output = command.arg("check-config").output().expect("it runs");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
    (output.status.code(), text)
}

fn as_app(api: SocketAddr, method: &str, path: &str) -> (u16, String) {
    http_as(APP, api, method, path, "")
}

/// Writes definitions with the user `app` and the queue `jobs`, and one section replaced.
fn write_definitions(directory: &Path, section: &str, contents: Value) {
    let mut definitions = json!({
        "users": [{"name": "app", "password": "pw", "tags": "administrator"}],
        "vhosts": [{"name": "/"}],
        "permissions": [permission("app")],
        "queues": [{"name": "jobs", "vhost": "/"}],
    });
    definitions[section] = contents;
    fs::write(directory.join("d.json"), definitions.to_string()).expect("written");
}

fn permission(user: &str) -> Value {
    json!({"user": user, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"})
}

const LOAD: &str = "management.load_definitions = d.json";

#[test]
fn definitions_of_a_rabbitmq_conf_replace_guest_and_are_imported_at_every_start() {
    let dir = temp_dir();
    write_definitions(dir.path(), "bindings", json!([]));
    for _ in 0..2 {
        let mut program = BrokerProcess::spawn(configured(dir.path(), LOAD));
        let api = program.listens("management");
        assert_eq!(as_app(api, "GET", "/api/users/guest").0, 404);
        assert_eq!(as_app(api, "DELETE", "/api/queues/%2F/jobs").0, 204);
        program.signal(Signal::TERM);
        assert!(program.end().0.success());
    }
}

#[test]
fn check_config_refuses_the_definitions_that_the_start_refuses() {
    let policy = json!({"name": "p", "vhost": "/", "pattern": "(", "definition": {"expires": 1}});
    let exchange = json!({"name": "e", "vhost": "/", "type": "unheard-of"});
    for (section, element, named) in [
        ("permissions", permission("nobody"), "user \"nobody\""),
        ("policies", policy, "policy \"p\" in vhost \"/\""),
        ("exchanges", exchange, "exchange \"e\" in vhost \"/\""),
    ] {
        let dir = temp_dir();
        write_definitions(dir.path(), section, json!([element]));
        let checked = check(configured(dir.path(), LOAD));
        for (code, text) in [checked, refused(configured(dir.path(), LOAD))] {
            assert_eq!(code, Some(78), "{text}");
            assert!(text.contains(named), "{text}");
        }
    }
}

#[test]
fn check_config_and_the_log_name_what_is_dropped_skipped_or_idle() {
    let policy = |definition: Value| json!({"name": "p", "vhost": "/", "pattern": "", "definition": definition});
    for (section, element, expected) in [
        (
            "policies",
            policy(json!({"ha-mode": "all", "expires": 60_000})),
            "policy \"p\" in vhost \"/\": dropped keys",
        ),
        (
            "policies",
            policy(json!({"ha-mode": "all"})),
            "skipped policy \"p\"",
        ),
        (
            "parameters",
            json!({"component": "shovel", "name": "s", "vhost": "/", "value": {}}),
            "invalid definition: Key",
        ),
    ] {
        let dir = temp_dir();
        write_definitions(dir.path(), section, json!([element]));
        let (code, text) = check(configured(dir.path(), LOAD));
        assert_eq!(code, Some(0), "{text}");
        assert!(text.contains(expected), "{text}");
        let mut program = BrokerProcess::spawn(configured(dir.path(), LOAD));
        let line = program.line_with(expected);
        assert!(line.contains("WARN"), "{line}");
        program.ready();
    }
}

#[test]
fn check_config_only_warns_about_objects_that_the_data_directory_may_have() {
    let dir = temp_dir();
    BrokerProcess::spawn(configured(dir.path(), "")).ready();
    let definitions = json!({"permissions": [permission("guest")]});
    fs::write(dir.path().join("d.json"), definitions.to_string()).expect("written");
    let (code, text) = check(configured(dir.path(), LOAD));
    assert_eq!(code, Some(0), "{text}");
    assert!(
        text.contains("warning: permissions of user \"guest\""),
        "{text}"
    );
}

#[test]
fn the_first_user_gets_the_tags_and_permissions_of_the_file() {
    let dir = temp_dir();
    let lines = "default_user = $(NAME)\ndefault_pass = $(PASSWORD)\n\
                 default_user_tags.administrator = false\ndefault_user_tags.management = true\n\
                 default_permissions.configure = ^c\ndefault_permissions.write = ^w\n\
                 default_permissions.read = ^r";
    let mut first = configured(dir.path(), lines);
    first.env("NAME", "app").env("PASSWORD", "pw");
    let mut program = BrokerProcess::spawn(first);
    let (_, body) = as_app(program.listens("management"), "GET", "/api/whoami");
    assert!(body.contains(r#""tags":["management"]"#), "{body}");
    drop(program);

    // Only an administrator can read permissions.
    let mut second = configured(dir.path(), "");
    second.env("RABBITMQ_DEFAULT_USER", "guest");
    let mut program = BrokerProcess::spawn(second);
    let (_, body) = http(
        program.listens("management"),
        "GET",
        "/api/permissions/%2F/app",
        "",
    );
    let found: Value = serde_json::from_str(&body).expect("JSON");
    for (field, pattern) in [("configure", "^c"), ("write", "^w"), ("read", "^r")] {
        assert_eq!(found[field], pattern, "{body}");
    }
}

#[test]
fn every_listener_of_the_file_is_opened() {
    let dir = temp_dir();
    let key = rcgen::KeyPair::generate().expect("a key");
    let parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let certificate = parameters.self_signed(&key).expect("signed");
    fs::write(dir.path().join("c.pem"), certificate.pem()).expect("written");
    fs::write(dir.path().join("k.pem"), key.serialize_pem()).expect("written");
    let https = "management.ssl.ip = 127.0.0.1\nmanagement.ssl.port = 0\n\
                 management.ssl.certfile = c.pem\nmanagement.ssl.keyfile = k.pem\n";
    let amqp = "listeners.tcp.2 = 127.0.0.1:0\nlisteners.ssl.1 = 127.0.0.1:0\n\
                listeners.ssl.2 = 127.0.0.1:0\nssl_options.certfile = c.pem\n\
                ssl_options.keyfile = k.pem\n";
    for (lines, listeners) in [
        (https, vec!["management", "management_tls"]),
        (
            amqp,
            vec!["amqp", "additional_amqp", "amqps", "additional_amqps"],
        ),
    ] {
        let mut program = BrokerProcess::spawn(configured(dir.path(), lines));
        let ready = program.line_with("ready amqp=");
        for listener in listeners {
            let address = address_in(&ready, listener).unwrap_or_else(|| panic!("{ready}"));
            TcpStream::connect(address).expect("it listens");
        }
    }
}

#[test]
fn an_unsupported_security_setting_fails_the_check_and_the_start() {
    let dir = temp_dir();
    let lines = "auth_backends.1 = ldap";
    let checked = check(configured(dir.path(), lines));
    for (code, text) in [checked, refused(configured(dir.path(), lines))] {
        assert_eq!(code, Some(78), "{text}");
        assert!(text.contains("auth_backends.1 is NOT SUPPORTED"), "{text}");
        assert!(!text.contains("is valid"), "{text}");
    }
    let harmless = "trust_store.directory = /trusted";
    BrokerProcess::spawn(configured(dir.path(), harmless)).ready();
}

#[test]
fn a_first_user_that_cannot_be_read_stops_the_start() {
    let dir = temp_dir();
    let mut garbled = configured(dir.path(), "");
    garbled.env("RABBITMQ_DEFAULT_PASS", OsStr::from_bytes(b"\xff"));
    let (code, text) = refused(garbled);
    assert_eq!(code, Some(78), "{text}");
    assert!(text.contains("RABBITMQ_DEFAULT_PASS"), "{text}");

    let terms = "[{rabbit, [\n{default_pass, {encrypted, <<\"hunter2\">>}}]}].";
    fs::write(dir.path().join("rabbitmq.config"), terms).expect("written");
    let (code, text) = refused(configured(dir.path(), ""));
    assert_eq!(code, Some(78), "{text}");
    assert!(text.contains("rabbitmq.config:2:1: default_pass"), "{text}");
    assert!(!text.contains("hunter2"), "{text}");
}

#[test]
fn a_name_with_a_password_replaces_guest_but_not_a_user_of_the_policy_files() {
    const LOGIN: &str = "YXBwOnB3";
    for has_policy_file in [false, true] {
        let dir = temp_dir();
        let mut shared = configured(dir.path(), "");
        shared.env("RABBITMQ_USERNAME", "app");
        shared.env("RABBITMQ_PASSWORD", "pw");
        if has_policy_file {
            let file = dir.path().join("users.yaml");
            let users = "users: [{name: app, password_env: RABBITMQ_PASSWORD, tags: [management]}]";
            fs::write(&file, users).expect("written");
            shared.env("SLUICEMQ__POLICIES__PATH", file);
        }
        let mut program = BrokerProcess::spawn(shared);
        let api = program.listens("management");
        let (_, me) = until(
            || http_as(LOGIN, api, "GET", "/api/whoami", ""),
            |(status, _)| *status == 200,
        );
        assert_eq!(me.contains("administrator"), !has_policy_file, "{me}");
        assert_eq!(http(api, "GET", "/api/whoami", "").0, 401);
    }
}

#[test]
fn virtual_hosts_get_the_default_limits() {
    let dir = temp_dir();
    let lines = "default_limits.vhosts.1.pattern = ^tenant\n\
                 default_limits.vhosts.1.max_queues = 7\nvhost_max = 2";
    let mut program = BrokerProcess::spawn(configured(dir.path(), lines));
    let api = program.listens("management");
    assert_eq!(http(api, "PUT", "/api/vhosts/tenant", "{}").0, 201);
    let limits = |path: &str| http(api, "GET", path, "").1;
    until(
        || limits("/api/vhost-limits/tenant"),
        |body| body.contains(r#""max-queues":7"#),
    );
    assert!(!limits("/api/vhost-limits/%2F").contains("max-queues"));
    assert!(http(api, "PUT", "/api/vhosts/third", "{}").0 >= 400);
}

#[test]
fn every_new_password_is_stored_with_the_hashing_module_of_the_file() {
    const PBKDF2: &str = "rabbit_password_hashing_pbkdf2_sha256";
    let module = format!("password_hashing_module = {PBKDF2}\n");
    let expect_login = |api: SocketAddr, name: &str, credentials: &str| {
        let (status, body) = http_as(credentials, api, "GET", &format!("/api/users/{name}"), "");
        assert_eq!(status, 200, "{name}: {body}");
        let user: Value = serde_json::from_str(&body).expect("JSON");
        assert_eq!(user["hashing_algorithm"], PBKDF2, "{name}");
    };

    let dir = temp_dir();
    write_definitions(dir.path(), "exchanges", json!([]));
    let lines = format!("{module}load_definitions = d.json");
    let mut program = BrokerProcess::spawn(configured(dir.path(), &lines));
    expect_login(program.listens("management"), "app", APP);
    drop(program);

    let dir = temp_dir();
    let mut program = BrokerProcess::spawn(configured(dir.path(), &module));
    let api = program.listens("management");
    expect_login(api, "guest", "Z3Vlc3Q6Z3Vlc3Q=");
    let (_, hashed) = http(api, "GET", "/api/auth/hash_password/pw", "");
    let hashed: Value = serde_json::from_str(&hashed).expect("JSON");
    for (field, value) in [
        ("password", json!("pw")),
        ("password_hash", hashed["ok"].clone()),
    ] {
        let mut user = json!({"name": "app", "tags": "administrator"});
        user[field] = value;
        for (method, path, body) in [
            ("POST", "/api/definitions", json!({"users": [&user]})),
            ("PUT", "/api/users/app", user),
        ] {
            let (status, answer) = http(api, method, path, &body.to_string());
            assert!(status < 300, "{path} with {field}: {answer}");
            expect_login(api, "app", APP);
            assert_eq!(http(api, "DELETE", "/api/users/app", "").0, 204);
        }
    }
}
