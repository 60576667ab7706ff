//! Every command that `doctor` can suggest keeps all messages, policies and effective settings.

use std::fs;
use std::path::Path;

use management_api::api_path;
use serde_json::{Value, json};

use crate::support::TestServer;

/// Queues with messages, and policies that a careless limit would overwrite or displace.
const SETUP: &str = r#"set -e
sluicectl declare policy orders --pattern ^orders -k dead-letter-exchange=amq.fanout -k delivery-limit=5
sluicectl declare policy bound --pattern ^low --priority -9 -k message-ttl=86400000
sluicectl declare policy retention --pattern ^archive --apply-to streams -k max-age=1Y
sluicectl declare operator-policy ceiling --pattern ^capped -k max-length=3
fill() { sluicectl declare queue "$@"; sluicectl publish -k "$1" body --count 3; }
fill orders --type quorum
fill low
fill capped
fill archive --type stream
fill log --type stream
fill transient --durable false
fill plain -a x-overflow=drop-head
sluicectl publish -k plain longest

# A redrive would drop the head of this queue.
fill full --type quorum -a x-max-length=3 -a x-dead-letter-exchange=nowhere
sluicectl get full --ack discard
sluicectl wait messages sluicemq.dead-letters
sluicectl publish -k full body
fill dropping --auto-delete true -a x-dead-letter-exchange=nowhere
sluicectl get dropping --ack discard

sluicectl declare vhost -- "-it's"
sluicectl declare permissions guest --vhost="-it's"
for name in --help "a'; exit 9; \$HOME *" $'tab\t\342\200\256'; do
    sluicectl declare queue --vhost="-it's" -- "$name"
    sluicectl publish --vhost="-it's" --key="$name" body
    sluicectl queue pause --vhost="-it's" -- "$name"
done
chmod 0755 .
"#;

const DOCTOR: &str = "doctor --user guest --password guest";

/// The findings whose command only shows more.
const LASTING: [&str; 8] = [
    "disk alarm",
    "1 dead letter waiting",
    "has dropped 1 message",
    "limits the length of queue 'plain'",
    "'log' in vhost '/' has no max-age",
    "and no consumers",
    "is not durable",
    "user guest exists",
];
/// The findings that their command ends.
const ENDED: [&str; 2] = ["is paused", "has mode 0755"];

/// Where the advice is written, relative to `crates`.
const SOURCES: [&str; 5] = [
    "management-api/src/risk_checks.rs",
    "management-api/src/risk_checks",
    "management/src/diagnosis/risks.rs",
    "management/src/diagnosis/problems.rs",
    "management/src/diagnosis/problems",
];

/// The commands of the findings that [`SETUP`] does not cause, with arguments and the exit code.
const OTHERS: [(&str, &str, i32); 28] = [
    ("sluicectl cluster nodes", "", 0),
    ("sluicectl federation status", "--vhost /", 0),
    ("sluicectl list queues", "", 0),
    ("sluicectl peek", "orders", 0),
    ("sluicectl peek --unacked", "orders", 0),
    ("sluicectl policy why", "orders", 0),
    ("sluicectl queue convert --dry-run", "low", 0),
    (
        "sluicectl queue set-arguments --dry-run",
        "--arg x-max-length=1 orders",
        0,
    ),
    ("sluicectl disk", "orders", 0),
    ("sluicectl revive", "", 0),
    ("sluicectl scrub status", "", 0),
    ("sluicectl shovel status", "--vhost /", 0),
    ("sluicectl top --once --by bytes", "", 0),
    ("sluicemq check-config", "", 0),
    ("chmod +t", ".", 0),
    // The advice only names these. Without an argument they do nothing.
    ("sluicectl add_member", "", 64),
    ("sluicectl auth test", "", 64),
    ("sluicectl change_password", "", 64),
    ("sluicectl federation restart", "", 64),
    ("sluicectl move", "", 64),
    ("sluicectl policy accept", "", 64),
    ("sluicectl queue convert", "", 64),
    ("sluicectl queue end-override", "", 64),
    ("sluicectl shovel resume", "", 64),
    ("sluicectl transfer_leadership", "", 64),
    ("sluicemq accept-loss", "", 64),
    ("sluicemq check-data", "", 64),
    // No file has this name.
    ("sluicectl policy drift FILE", "", 65),
];

/// Returns the commands in a line, each up to one of `ends`.
fn commands_in(line: &str, ends: &[char]) -> Vec<String> {
    let programs = ["sluicectl ", "sluicemq ", "rabbitmqctl ", "chmod ", "curl "];
    let starts = programs
        .into_iter()
        .flat_map(|name| line.match_indices(name));
    let commands = starts.filter_map(|(at, _)| line[at..].split(ends).next());
    commands.map(|command| command.trim().to_owned()).collect()
}

/// Returns the commands in a source file or directory, each up to its first variable part.
fn commands_in_source(path: &Path) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        let paths = entries.map(|entry| entry.expect("an entry").path());
        return paths.flat_map(|path| commands_in_source(&path)).collect();
    }
    let source = fs::read_to_string(path).expect("a source file");
    let code = source.lines().filter(|line| !line.trim().starts_with("//"));
    code.flat_map(|line| commands_in(line, &['"', '`', '{']))
        .collect()
}

/// Returns what no advice may change.
fn state(server: &TestServer) -> Vec<Value> {
    let mut definitions = server.get("/api/definitions");
    // The advice for a paused queue is to resume it.
    for queue in definitions["queues"].as_array_mut().expect("a list") {
        let fields = queue.as_object_mut().expect("an object");
        fields.remove("sluicemq_paused");
    }
    let mut state = vec![definitions];
    for queue in server.get("/api/queues").as_array().expect("a list") {
        let text = |key: &str| queue[key].as_str().expect("a name");
        let path = api_path(["queues", text("vhost"), text("name")]);
        let balance = server.get(&path)["message_balance"].take();
        assert!(balance["present"].as_u64() > Some(0), "{path}: {balance}");
        state.push(json!([
            path,
            balance,
            server.get(&format!("{path}/settings"))
        ]));
    }
    state
}

#[test]
fn every_suggested_command_keeps_messages_policies_and_settings() {
    let server = TestServer::start();
    server.run_in_shell(SETUP).ok();
    server.wait_for_output("queue why full", "3 present, 1 removed");
    server.wait_for_output("queue why dropping", "2 present, 1 removed");
    server.set_disk_alarm(true);
    let mut shown = String::new();
    for finding in LASTING.into_iter().chain(ENDED) {
        shown = server.wait_for_output(DOCTOR, finding);
    }
    // The alarm would keep a command from publishing.
    server.set_disk_alarm(false);
    let printed: Vec<String> = shown
        .lines()
        .flat_map(|line| commands_in(line, &['`']))
        .collect();

    let before = state(&server);
    let check = |command: &str, code: i32| {
        let outcome = server.run_in_shell(command);
        assert_eq!(outcome.code, code, "{command}: {outcome:?}");
        assert_eq!(state(&server), before, "{command}");
    };
    for command in &printed {
        check(command, 0);
    }
    let after = server.run(DOCTOR).ok();
    for finding in ENDED {
        assert!(!after.contains(finding), "{after}");
    }
    // A second run may find nothing left to do, and fail.
    server.run_in_shell(&printed.join("\n"));
    assert_eq!(state(&server), before, "after a second run");
    for (command, arguments, code) in OTHERS {
        check(&format!("{command} {arguments}"), code);
    }

    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates");
    let written = SOURCES
        .map(|path| commands_in_source(&crates.join(path)))
        .concat();
    for (command, ..) in OTHERS {
        assert!(
            written.iter().any(|one| one == command),
            "no advice has `{command}`"
        );
    }
    for command in written {
        // Only values may follow. A further verb or option makes it another command.
        let mut rests = printed
            .iter()
            .filter_map(|line| line.strip_prefix(&command));
        let values = [" '", " 0750 "];
        let has_run =
            rests.any(|rest| rest.is_empty() || values.iter().any(|value| rest.starts_with(value)));
        assert!(
            has_run || OTHERS.iter().any(|(other, ..)| *other == command),
            "`{command}` was not run: cause its finding in SETUP, or add it to OTHERS"
        );
    }
}
