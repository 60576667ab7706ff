//! Output for people has units and names, and no internal numbers.

use serde_json::Value;

use crate::support::TestServer;

/// Returns the words of the line that starts with `key`, joined by single spaces.
fn row(text: &str, key: &str) -> Option<String> {
    let mut lines = text.lines();
    let line = lines.find(|line| line.split_whitespace().next() == Some(key))?;
    Some(line.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[test]
fn policy_why_has_units_and_leaves_out_what_is_unset() {
    let server = TestServer::start();
    server.run("declare queue q --type quorum").ok();
    let keys = "--key capacity=104857600 --key queue-leader-locator=balanced";
    server.run(&format!("declare policy p {keys}")).ok();
    let why = server.run("policy why q").ok();
    for (key, rest) in [
        ("capacity", "104857600 (100.0 MiB) policy p"),
        ("hold-timeout", "120000 (2 min 0 s) default"),
        (
            "queue-leader-locator",
            "balanced policy p (only for new classic queues)",
        ),
    ] {
        assert_eq!(row(&why, key), Some(format!("{key} {rest}")), "{why}");
    }
    assert_eq!(row(&why, "max-length"), None, "{why}");
}

#[test]
fn a_second_name_prints_the_same_and_is_not_in_the_help() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    for (name, second) in [("policy why", "queue settings"), ("disk", "queue disk")] {
        let expected = server.run(&format!("{name} q")).ok();
        assert_eq!(server.run(&format!("{second} q")).ok(), expected);
        for command in [name, second] {
            let error = server.run(&format!("{command} typo")).fails_with(65);
            assert!(error.contains("queue 'typo'"), "{error}");
        }
    }
    let json = |line| -> Value { serde_json::from_str(&server.run(line).ok()).expect("JSON") };
    assert_eq!(
        json("queue settings q -o json"),
        json("policy why q -o json")["settings"]
    );
    assert_eq!(json("queue disk q -o json")["live_bytes"], 0);
    let help = server.run("queue --help").ok();
    assert!(row(&help, "why").is_some(), "{help}");
    assert_eq!((row(&help, "settings"), row(&help, "disk")), (None, None));
}

#[test]
fn a_missing_vhost_and_the_commands_for_why_are_named() {
    let server = TestServer::start();
    for command in ["list queues --vhost typo", "top --once --vhost typo"] {
        let error = server.run(command).fails_with(65);
        assert!(error.contains("vhost 'typo'"), "{error}");
    }
    let error = server.run("why q").fails_with(64);
    assert!(error.contains("`queue why`"), "{error}");
}
