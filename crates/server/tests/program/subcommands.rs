//! What the program does besides serving, and what containers ask of it.

use std::os::unix::net::UnixDatagram;

use rustix::process::Signal;

use crate::support::{BrokerProcess, command, temp_dir};

fn output(command: &mut std::process::Command) -> (Option<i32>, String, String) {
    let output = command.output().expect("it runs");
    let text = |octets: &[u8]| String::from_utf8_lossy(octets).into_owned();
    (
        output.status.code(),
        text(&output.stdout),
        text(&output.stderr),
    )
}

#[test]
fn check_config_reports_what_differs_and_starts_nothing() {
    let dir = temp_dir();
    let data = dir.path().join("data");
    let options = ["--set", "limits.heartbeat=30s", "check-config"];
    let (code, log, _) = output(&mut command(&data, &options));
    assert_eq!(code, Some(0), "{log}");
    assert!(log.starts_with("the configuration is valid\n"), "{log}");
    assert!(
        log.contains("limits.heartbeat = 30s (option --set limits.heartbeat)"),
        "{log}"
    );
    assert!(!data.exists(), "no data folder is made");
}

#[test]
fn check_config_reports_a_weak_cluster_secret_without_showing_it() {
    let dir = temp_dir();
    for (secret, is_weak) in [
        ("secret cookie here", true),
        ("aaaaaaaaaaaaaaaa", true),
        ("9c41e07b5d2af8360b7e1c94d5a2f6083e7b19c4d0a5f268", false),
    ] {
        let options = [
            "--set=cluster.nodes=1@127.0.0.1:1,2@127.0.0.1:2",
            "--set=cluster.node=1",
            "--set=listeners.cluster=127.0.0.1:1",
            "check-config",
        ];
        let mut check = command(dir.path(), &options);
        let (code, log, errors) = output(check.env("RABBITMQ_ERLANG_COOKIE", secret));
        assert_eq!(code, Some(0), "{errors}");
        assert_eq!(log.contains("does not look random"), is_weak, "{log}");
        assert!(!log.contains(secret), "{log}");
    }
}

#[test]
fn check_config_reports_errors_in_policy_files() {
    let dir = temp_dir();
    let config = dir.path().join("broker.yaml");
    std::fs::write(&config, "").expect("written");
    std::fs::write(dir.path().join("policies.yaml"), "vhost: {}\n").expect("written");
    let options = ["check-config", "--config", config.to_str().expect("a text")];
    let (code, _, log) = output(&mut command(&dir.path().join("data"), &options));
    assert_eq!(code, Some(78), "{log}");
    assert!(
        log.contains("unknown key `vhost`; did you mean `vhosts`?"),
        "{log}"
    );
}

#[test]
fn explain_reports_meaning_default_value_and_variable() {
    let dir = temp_dir();
    let options = [
        "explain",
        "limits.heartbeat",
        "--set",
        "limits.heartbeat=30s",
    ];
    let (code, log, _) = output(&mut command(dir.path(), &options));
    assert_eq!(code, Some(0));
    for words in [
        "Heartbeat period that is proposed to clients",
        "default: 1m",
        "configured: 30s (option --set limits.heartbeat)",
        "environment: SLUICEMQ__LIMITS__HEARTBEAT",
    ] {
        assert!(log.contains(words), "{words}: {log}");
    }
    let (code, _, log) = output(&mut command(dir.path(), &["explain", "limits.hartbeat"]));
    assert_eq!(code, Some(64));
    assert!(log.contains("did you mean `limits.heartbeat`?"), "{log}");
}

#[test]
fn explain_covers_keys_in_maps_and_lists() {
    let dir = temp_dir();
    let config = dir.path().join("broker.yaml");
    let text = "flow:\n  clients: [{product: x, obeys_flow: true}]\n  users:\n    batch:\n      \
                channel_flow: never\n";
    std::fs::write(&config, text).expect("written");
    let config = config.to_str().expect("a text");
    let said = [
        (
            "flow.clients",
            "configured: [{product: \"x\", platform: \"\", obeys_flow: true}] (",
        ),
        (
            "flow.users",
            "configured: {batch: {channel_flow: \"never\"}} (",
        ),
        ("flow.vhosts", "default: {}"),
        (
            "flow.users.batch.channel_flow",
            "FLOW__USERS__BATCH__CHANNEL_FLOW",
        ),
    ];
    for (key, words) in said {
        let options = ["explain", key, "--config", config];
        let (code, log, _) = output(&mut command(dir.path(), &options));
        assert_eq!(code, Some(0), "{key}");
        assert!(log.contains(words), "{words}: {log}");
    }
}

#[test]
fn a_rabbitmq_conf_is_taken_over_and_what_is_lost_is_named() {
    let dir = temp_dir();
    let conf = dir.path().join("rabbitmq.conf");
    std::fs::write(&conf, "heartbeat = 30\nshovel.x = y\n").expect("written");
    let conf = conf.to_str().expect("a text");
    let options = ["check-config", "--rabbitmq-conf", conf];
    let (code, log, _) = output(&mut command(&dir.path().join("data"), &options));
    assert_eq!(code, Some(0), "{log}");
    assert!(
        log.contains("rabbitmq.conf:1: heartbeat maps to limits.heartbeat"),
        "{log}"
    );
    assert!(
        log.contains("rabbitmq.conf:2: shovel.x is NOT SUPPORTED"),
        "{log}"
    );
    let options = ["--rabbitmq-conf", conf];
    let mut program = BrokerProcess::spawn(command(&dir.path().join("data"), &options));
    let line = program.line_with("ignoring unsupported rabbitmq.conf setting");
    assert!(line.contains("shovel.x"), "{line}");
    program.ready();
}

#[test]
fn variables_of_container_images_are_honoured_and_unknown_ones_named_once() {
    let dir = temp_dir();
    let mut named = command(dir.path(), &[]);
    named.env("RABBITMQ_NODENAME", "rabbit@here");
    named.env("RABBITMQ_DEFAULT_USER", "admin");
    named.env("RABBITMQ_DEFAULT_PASS", "x");
    named.env("RABBITMQ_SERVER_START_ARGS", "x");
    named.env("RABBITMQ_LOGS", "-");
    let mut program = BrokerProcess::spawn(named);
    let line = program.line_with("starting");
    assert!(line.contains("rabbit@here"), "{line}");
    let line = program.line_with("ignoring unsupported environment variables");
    assert!(
        line.contains("RABBITMQ_LOGS, RABBITMQ_SERVER_START_ARGS"),
        "{line}"
    );
    let line = program.line_with("RABBITMQ_DEFAULT_USER");
    assert!(line.contains("user=admin"), "{line}");
    program.ready();
}

#[test]
fn a_user_that_the_environment_names_is_made_even_where_others_are() {
    let dir = temp_dir();
    let mut first = BrokerProcess::spawn(command(dir.path(), &[]));
    first.ready();
    first.signal(Signal::TERM);
    assert_eq!(first.end().0.code(), Some(0));
    let mut named = command(dir.path(), &[]);
    named.env("RABBITMQ_DEFAULT_USER", "admin");
    named.env("RABBITMQ_DEFAULT_PASS", "x");
    let mut second = BrokerProcess::spawn(named);
    let line = second.line_with("created the first user");
    assert!(line.contains("admin"), "{line}");
    let line = second.line_with("the data directory");
    assert!(line.contains("user=guest"), "{line}");
    second.ready();
}

#[test]
fn the_service_manager_is_notified_of_ready_reloading_and_stopping() {
    let dir = temp_dir();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket
        .set_read_timeout(Some(crate::support::TIMEOUT))
        .expect("set");
    let mut notified = command(&dir.path().join("data"), &[]);
    notified.env("NOTIFY_SOCKET", &path);
    let mut program = BrokerProcess::spawn(notified);
    program.ready();
    let log = || {
        let mut words = [0; 256];
        let count = socket.recv(&mut words).expect("told");
        String::from_utf8_lossy(&words[..count]).into_owned()
    };
    assert_eq!(log(), "READY=1\n");
    program.signal(Signal::HUP);
    let reloading = log();
    assert!(
        reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="),
        "{reloading}"
    );
    assert_eq!(log(), "READY=1\n");
    program.signal(Signal::TERM);
    assert_eq!(log(), "STOPPING=1\n");
}

#[test]
fn completions_and_manual_pages_name_the_subcommands() {
    let dir = temp_dir();
    let data = dir.path().join("data");
    let (code, script, _) = output(&mut command(&data, &["completions", "bash"]));
    assert_eq!(code, Some(0));
    assert!(script.contains("check-config"), "{script}");
    let pages = dir.path().join("man1");
    let (code, ..) = output(command(&data, &["man-pages"]).arg(&pages));
    assert_eq!(code, Some(0));
    assert!(pages.join("sluicemq.1").exists() && pages.join("sluicemq-check-data.1").exists());
    assert!(!data.exists());
}

#[test]
fn explain_takes_a_key_of_rabbitmq_conf() {
    let dir = temp_dir();
    let options = ["explain", "vm_memory_high_watermark.relative"];
    let (code, log, _) = output(&mut command(dir.path(), &options));
    assert_eq!(code, Some(0));
    assert!(log.contains("sets:\nmemory.high_watermark\n"), "{log}");
}

#[test]
fn a_comment_before_json_definitions_is_a_json_error() {
    let dir = temp_dir();
    let file = dir.path().join("commented.json");
    std::fs::write(&file, "// exported\n{\"queues\": []}").expect("written");
    let setting = format!("definitions.path={}", file.display());
    let options = ["check-config", "--set", setting.as_str()];
    let (code, _, log) = output(&mut command(dir.path(), &options));
    assert_eq!(code, Some(78));
    assert!(log.contains("; remove the comment"), "{log}");
}
