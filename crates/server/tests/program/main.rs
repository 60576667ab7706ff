//! The program from outside: options, ready line, start-up errors, signals, exit codes.

mod build_script;
mod compatibility;
mod migration;
mod nesting;
mod reload;
mod stored_data;
mod subcommands;
mod support;
mod tls;
mod version;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use support::{BrokerProcess, TIMEOUT, command, refused, temp_dir};

#[test]
fn the_broker_starts_with_nothing_but_a_directory_and_stops_with_zero_on_term() {
    let dir = temp_dir();
    let mut program = BrokerProcess::spawn(command(&dir.path().join("new/data"), &[]));
    let address = program.ready();
    TcpStream::connect(address).expect("it listens");
    program.signal(Signal::TERM);
    let (status, log) = program.end();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(
        TcpStream::connect(address).is_err(),
        "the listener is still there"
    );
}

#[test]
fn a_connection_is_logged_only_if_it_sends_data() {
    let dir = temp_dir();
    let mut program = BrokerProcess::spawn(command(dir.path(), &[]));
    let address = program.ready();
    for sent in ["", "AM"] {
        let mut stream = TcpStream::connect(address).expect("it listens");
        stream.write_all(sent.as_bytes()).expect("it reads");
        stream.shutdown(Shutdown::Write).expect("it is connected");
        stream.read_to_end(&mut Vec::new()).expect("it closes");
    }
    program.signal(Signal::TERM);
    let (_, log) = program.end();
    for line in ["connection accepted", "connection handshake failed"] {
        assert_eq!(log.matches(line).count(), 1, "{log}");
    }
}

#[test]
fn the_first_start_creates_a_user_and_the_second_does_not() {
    let dir = temp_dir();
    let mut named = command(dir.path(), &[]);
    named
        .env("RABBITMQ_DEFAULT_USER", "admin")
        .env("RABBITMQ_DEFAULT_PASS", "x");
    let mut first = BrokerProcess::spawn(named);
    let line = first.line_with("created the first user and vhost");
    assert!(line.contains("user=\"admin\" vhost=\"/\""), "{line}");
    first.ready();
    first.signal(Signal::TERM);
    assert_eq!(first.end().0.code(), Some(0));

    let mut second = BrokerProcess::spawn(command(dir.path(), &[]));
    second.ready();
    let created = second
        .earlier_lines()
        .iter()
        .any(|line| line.contains("created the first user"));
    assert!(!created, "{}", second.earlier_lines().join("\n"));
}

#[test]
fn a_first_user_from_a_missing_file_ends_the_start() {
    let dir = temp_dir();
    let mut command = command(&dir.path().join("data"), &[]);
    command.env("RABBITMQ_DEFAULT_PASS_FILE", "/nowhere/password");
    let (code, log) = refused(command);
    assert_eq!(code, Some(78), "{log}");
    assert_eq!(
        log,
        "sluicemq: environment variable RABBITMQ_DEFAULT_PASS_FILE: /nowhere/password cannot be \
         read: No such file or directory (os error 2); check the path and its permissions"
    );
}

#[test]
fn int_stops_like_term_and_the_directory_can_be_used_again() {
    let dir = temp_dir();
    for _ in 0..2 {
        let mut program = BrokerProcess::spawn(command(dir.path(), &[]));
        program.ready();
        program.signal(Signal::INT);
        let (status, log) = program.end();
        assert_eq!(status.code(), Some(0), "{log}");
    }
}

#[test]
fn the_ready_line_says_off_for_listeners_that_are_off() {
    let dir = temp_dir();
    let mut program = BrokerProcess::spawn(command(dir.path(), &["--set", "listeners.amqp=off"]));
    assert_eq!(
        program.line_with("ready"),
        "ready amqp=off management=off metrics=off"
    );
}

#[test]
fn rabbitmqs_startup_line_is_the_only_one_on_standard_output() {
    for (setting, lines) in [
        ("log.format=text", 1),
        ("log.format=json", 1),
        ("log.level=warn", 0),
    ] {
        let dir = temp_dir();
        let mut program = BrokerProcess::spawn(command(dir.path(), &["--set", setting]));
        program.ready();
        assert!(
            !program
                .earlier_lines()
                .join("\n")
                .contains("startup complete")
        );
        let output = program.standard_output();
        assert_eq!(output.lines().count(), lines, "{output}");
        let found = output.matches("Server startup complete; 3 plugins started.");
        assert_eq!(found.count(), lines, "{output}");
        assert_eq!(output.starts_with('{'), setting.ends_with("json"));
    }
}

#[test]
fn a_taken_port_ends_the_start_and_leaves_the_directory_usable() {
    let dir = temp_dir();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("bound");
    let set = format!("listeners.amqp={address}");
    let (code, log) = refused(command(dir.path(), &["--set", &set]));
    assert_eq!(code, Some(69), "{log}");
    let words = format!(
        "sluicemq: `listeners.amqp`: cannot listen on {address}: the port is already in use; stop \
         the program that uses it, or choose another port with --set listeners.amqp=PORT (0 picks \
         a free port)"
    );
    assert_eq!(log.lines().last(), Some(words.as_str()), "{log}");
    BrokerProcess::spawn(command(dir.path(), &[])).ready();
}

/// A probe that found nobody would have the node ended before the others are there.
#[test]
fn a_node_that_waits_for_its_cluster_is_live_but_not_ready() {
    let dir = temp_dir();
    let free = || {
        let found = TcpListener::bind("127.0.0.1:0").and_then(|taken| taken.local_addr());
        found.expect("a free port")
    };
    let (metrics, api, here, other) = (free(), free(), free(), free());
    let settings = [
        format!("cluster.nodes=1@{here},2@{other}"),
        format!("listeners.cluster={here}"),
        format!("listeners.metrics={metrics}"),
        format!("listeners.management={api}"),
        "cluster.node=1".to_owned(),
        "cluster.secret=known to both of them".to_owned(),
    ];
    let options: Vec<&str> = settings
        .iter()
        .flat_map(|setting| ["--set", setting])
        .collect();
    let _program = BrokerProcess::spawn(command(dir.path(), &options));
    let end = Instant::now() + TIMEOUT;
    while TcpStream::connect(metrics).is_err() || TcpStream::connect(api).is_err() {
        assert!(Instant::now() < end, "nobody answers probes");
        std::thread::sleep(Duration::from_millis(20));
    }
    let status = |path| support::http(metrics, "GET", path, "").0;
    assert_eq!(
        (status("/healthz/live"), status("/healthz/ready")),
        (200, 503)
    );
    for (listener, path) in [(metrics, "/healthz/ready"), (api, "/api/overview")] {
        support::until(
            || support::http(listener, "GET", path, ""),
            |(status, body)| *status == 503 && body.contains("is not connected to node 2"),
        );
    }
}

#[test]
fn a_directory_in_use_is_reported_with_what_to_do() {
    let dir = temp_dir();
    let mut first = BrokerProcess::spawn(command(dir.path(), &[]));
    first.ready();
    let (code, log) = refused(command(dir.path(), &[]));
    assert_eq!(code, Some(69), "{log}");
    let last = log.lines().last().unwrap_or_default();
    assert!(last.starts_with("sluicemq: `node.data_dir`: "), "{log}");
    assert!(last.contains("in use"), "{log}");
    assert!(
        last.contains("stop the other broker, or give this one its own directory"),
        "{log}"
    );
}

#[test]
fn a_directory_that_cannot_be_made_is_reported_with_what_to_do() {
    let dir = temp_dir();
    let file = dir.path().join("file");
    std::fs::write(&file, "").expect("written");
    let (code, log) = refused(command(&file.join("data"), &[]));
    assert_eq!(code, Some(69), "{log}");
    let last = log.lines().last().unwrap_or_default();
    assert!(last.starts_with("sluicemq: `node.data_dir`: "), "{log}");
    assert!(last.contains("one of its parents is a file"), "{log}");
}

#[test]
fn invalid_settings_fail_the_start_with_every_error() {
    let dir = temp_dir();
    let config = dir.path().join("broker.yaml");
    std::fs::write(&config, "limits:\n  hartbeat: 3s\n").expect("written");
    let config = config.to_str().expect("a text");
    let options = ["--config", config, "--set", "log.level=loud"];
    let (code, log) = refused(command(&dir.path().join("data"), &options));
    assert_eq!(code, Some(78), "{log}");
    assert_eq!(
        log,
        format!(
            "sluicemq: invalid configuration\n\
             {config}:2:3: unknown key `limits.hartbeat`; did you mean `limits.heartbeat`?"
        )
    );
    assert!(
        !dir.path().join("data").exists(),
        "nothing is made before the settings are read"
    );
}

#[test]
fn a_wrong_command_line_is_reported_with_its_own_exit_code() {
    let dir = temp_dir();
    let (code, log) = refused(command(dir.path(), &["--bogus"]));
    assert_eq!(code, Some(64), "{log}");
    assert!(log.contains("unexpected argument '--bogus'"), "{log}");
}

#[test]
fn hup_reloads_the_log_level_and_survives_an_invalid_file() {
    let dir = temp_dir();
    let config = dir.path().join("broker.yaml");
    std::fs::write(&config, "log: {level: info}").expect("written");
    let options = ["--config", config.to_str().expect("a text")];
    let mut program = BrokerProcess::spawn(command(&dir.path().join("data"), &options));
    program.ready();

    std::fs::write(&config, "log: {levle: info}").expect("written");
    program.signal(Signal::HUP);
    let line = program.line_with("failed to reload the configuration; keeping the previous one");
    assert!(line.contains("did you mean `log.level`?"), "{line}");

    std::fs::write(&config, "log: {level: debug}\nquorum: {groups: 9}").expect("written");
    program.signal(Signal::HUP);
    program.line_with("configuration reloaded");
    program.line_with("take effect only after a restart");

    program.signal(Signal::TERM);
    assert_eq!(program.end().0.code(), Some(0));
}

#[test]
fn every_log_line_is_an_object_when_json_is_asked_for() {
    let dir = temp_dir();
    let mut program = BrokerProcess::spawn(command(dir.path(), &["--set", "log.format=json"]));
    program.ready();
    assert!(
        !program.earlier_lines().is_empty(),
        "something is logged before the broker is ready"
    );
    for line in program.earlier_lines() {
        assert!(line.starts_with('{') && line.ends_with('}'), "{line}");
        assert!(line.contains("\"level\":\""), "{line}");
    }
}

#[test]
fn secrets_do_not_reach_the_log() {
    let dir = temp_dir();
    let options = [
        "--set",
        "auth.default_password=hunter2",
        "--set",
        "log.level=trace",
    ];
    let mut program = BrokerProcess::spawn(command(dir.path(), &options));
    program.ready();
    program.signal(Signal::TERM);
    let log = program.earlier_lines().join("\n");
    assert!(log.contains("auth.default_password"), "{log}");
    let (_, rest) = program.end();
    assert!(
        !log.contains("hunter2") && !rest.contains("hunter2"),
        "{log}\n{rest}"
    );
}
