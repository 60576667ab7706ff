//! The nesting limit over HTTP and in files, and data that was stored before there was one.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use crate::support::{BrokerProcess, command, http, temp_dir, until};

const LIMIT: usize = 100;
const NAMES_THE_LIMIT: &str = "nested deeper than the limit of 100 levels";
const OPTIONS: [&str; 6] = [
    "--set",
    "listeners.management=127.0.0.1:0",
    "--set",
    "storage.journal_file_size=1MiB",
    "--set",
    "storage.journal_cap=2MiB",
];

/// A JSON object with so many levels.
fn nested(levels: usize) -> String {
    format!("{}1{}", r#"{"a":"#.repeat(levels), "}".repeat(levels))
}

fn start(data: &Path) -> (BrokerProcess, SocketAddr) {
    let mut program = BrokerProcess::spawn(command(data, &OPTIONS));
    let api = program.listens("management");
    (program, api)
}

/// Writes more than the journal holds, which forces a checkpoint, and then stops the broker.
fn checkpoint_and_stop(program: BrokerProcess, api: SocketAddr) {
    let filler = json!({"value": "x".repeat(256 << 10)}).to_string();
    for _ in 0..16 {
        ok(api, "PUT", "/api/global-parameters/filler", &filler);
    }
    ok(api, "DELETE", "/api/global-parameters/filler", "");
    program.signal(Signal::TERM);
    let (status, log) = program.end();
    assert_eq!(status.code(), Some(0), "{log}");
}

#[track_caller]
fn ok(api: SocketAddr, method: &str, path: &str, body: &str) -> String {
    let (status, answer) = http(api, method, path, body);
    assert!((200..300).contains(&status), "{path}: {status} {answer}");
    answer
}

/// Asserts that the object at `path` holds a value of exactly so many levels.
#[track_caller]
fn assert_holds(api: SocketAddr, path: &str, levels: usize) {
    let answer = ok(api, "GET", path, "");
    // Queues show their type beside the other arguments, so the outermost level is left out.
    assert!(answer.contains(&nested(levels - 1)), "{path}: {answer}");
    assert_eq!(
        answer.matches(r#""a":"#).count(),
        levels,
        "{path}: {answer}"
    );
}

/// Takes the messages of a queue, as the text of the answer.
fn take(api: SocketAddr, queue: &str, ackmode: &str) -> String {
    let request = json!({"count": 10, "ackmode": ackmode, "encoding": "auto"});
    let path = format!("/api/queues/%2F/{queue}/get");
    ok(api, "POST", &path, &request.to_string())
}

const QUEUE: &str = "/api/queues/%2F/q";
const EXCHANGE: &str = "/api/exchanges/%2F/e";
const BINDING: &str = "/api/bindings/%2F/e/amq.direct/e/amq.fanout";
const PARAMETER: &str = "/api/parameters/shovel/%2F/p";
const GLOBAL_PARAMETER: &str = "/api/global-parameters/g";

/// Returns a valid shovel that does not run, with as many levels and keys `a` as `nested(levels)`.
fn shovel(levels: usize) -> String {
    let ends =
        r#""src-protocol":"amqp10","src-uri":"amqp://","src-address":"x","dest-uri":"amqp://""#;
    let deep = nested(levels - 1);
    format!(r#"{{"value":{{{ends},"dest-properties":{{"a":1}},"internal_owner":{deep}}}}}"#)
}

/// Method, path and body of a request for each kind of object that stores a nested value.
fn declarations(levels: usize) -> [(&'static str, &'static str, String); 5] {
    let value = nested(levels);
    [
        (
            "PUT",
            QUEUE,
            format!(r#"{{"durable":true,"arguments":{value}}}"#),
        ),
        (
            "PUT",
            EXCHANGE,
            format!(r#"{{"type":"direct","durable":true,"arguments":{value}}}"#),
        ),
        ("POST", BINDING, format!(r#"{{"arguments":{value}}}"#)),
        ("PUT", PARAMETER, shovel(levels)),
        ("PUT", GLOBAL_PARAMETER, format!(r#"{{"value":{value}}}"#)),
    ]
}

#[test]
fn values_at_the_limit_survive_a_restart_and_an_export() {
    let (first, second) = (temp_dir(), temp_dir());
    let (program, api) = start(first.path());
    let declarations = declarations(LIMIT);
    for (method, path, body) in &declarations {
        ok(api, method, path, body);
    }
    checkpoint_and_stop(program, api);

    let (_restarted, api) = start(first.path());
    let (_other, other_api) = start(second.path());
    let export = ok(api, "GET", "/api/definitions", "");
    ok(other_api, "POST", "/api/definitions", &export);
    for (_, path, _) in &declarations {
        assert_holds(api, path, LIMIT);
        assert_holds(other_api, path, LIMIT);
    }
}

#[test]
fn requests_beyond_the_limit_are_refused_with_a_message_that_names_it() {
    let data = temp_dir();
    let (_program, api) = start(data.path());
    let before = ok(api, "GET", "/api/definitions", "");
    for levels in [LIMIT + 1, 126, 10_000] {
        let value = nested(levels);
        let publish = format!(
            r#"{{"routing_key":"","payload":"","payload_encoding":"string","properties":{{"headers":{value}}}}}"#
        );
        let queues = format!(r#"{{"queues":[{{"name":"q","vhost":"/","arguments":{value}}}]}}"#);
        let parameters = format!(r#"{{"global_parameters":[{{"name":"g","value":{value}}}]}}"#);
        let policy = format!(r#"{{"pattern":"","definition":{value}}}"#);
        let others = [
            ("POST", "/api/exchanges/%2F/amq.direct/publish", publish),
            ("POST", "/api/definitions", queues),
            ("POST", "/api/definitions", parameters),
            ("PUT", "/api/policies/%2F/p", policy),
        ];
        for (method, path, body) in declarations(levels).into_iter().chain(others) {
            let (status, answer) = http(api, method, path, &body);
            assert_eq!(status, 400, "{path} with {levels} levels: {answer}");
            assert!(answer.contains(NAMES_THE_LIMIT), "{path}: {answer}");
        }
    }
    assert_eq!(ok(api, "GET", "/api/definitions", ""), before);
}

#[test]
fn field_names_that_would_not_read_back_are_refused() {
    let data = temp_dir();
    let (_program, api) = start(data.path());
    let long = "k".repeat(256);
    for (name, reason) in [
        (long.as_str(), "longer than 255 bytes"),
        ("$serde_json::private::RawValue", "is reserved"),
    ] {
        let body = format!(r#"{{"durable":true,"arguments":{{"a":{{"{name}":"1"}}}}}}"#);
        let (status, answer) = http(api, "PUT", QUEUE, &body);
        assert_eq!(status, 400, "{answer}");
        assert!(answer.contains(reason), "{answer}");
    }
}

#[test]
fn a_definitions_file_with_a_value_that_cannot_be_stored_stops_the_start() {
    for (value, reason) in [
        (nested(LIMIT + 1), NAMES_THE_LIMIT),
        (nested(200), NAMES_THE_LIMIT),
        (".inf".to_owned(), "NaN or an infinite number"),
    ] {
        let dir = temp_dir();
        let file = dir.path().join("definitions.yaml");
        let text = format!("global_parameters:\n  - name: g\n    value: {value}\n");
        fs::write(&file, text).expect("written");
        let set = format!("definitions.path={}", file.display());
        let mut program = BrokerProcess::spawn(command(&dir.path().join("data"), &["--set", &set]));
        program.line_with(reason);
        assert!(!program.end().0.success());
    }
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("the fixture") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("a copy");
        }
    }
}

/// Release 0.1.0 wrote the fixture and cannot open it.
///
/// Its checkpoint holds queue `q` (arguments of 41 levels, one message), exchange `e` (42 levels)
/// and global parameter `g` (126 levels). Its journal then declares queue `skipped` (50 levels),
/// which that release logged and did not apply, and queue `later`. `later` dead-letters to `q` and
/// holds one message with headers of 120 levels.
#[test]
fn a_directory_with_metadata_too_deep_for_the_release_that_wrote_it_opens_whole() {
    let data = temp_dir();
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/deep-metadata");
    copy_directory(&fixture, data.path());
    // The fixture leaves out the zeros at the end of its journal files.
    for entry in fs::read_dir(data.path().join("journal")).expect("a journal") {
        let path = entry.expect("an entry").path();
        let file = fs::File::options().write(true).open(path).expect("a file");
        file.set_len(1 << 20).expect("extended");
    }
    let assert_metadata = |api: SocketAddr| {
        assert_holds(api, QUEUE, 41);
        assert_holds(api, EXCHANGE, 42);
        assert_holds(api, GLOBAL_PARAMETER, 126);
        assert_eq!(http(api, "GET", "/api/queues/%2F/skipped", "").0, 404);
    };
    let (program, api) = start(data.path());
    assert_metadata(api);
    checkpoint_and_stop(program, api);

    let (_program, api) = start(data.path());
    assert_metadata(api);
    let first = take(api, "q", "ack_requeue_false");
    assert!(first.contains(r#""payload":"first""#), "{first}");
    let second = take(api, "later", "reject_requeue_false");
    assert!(second.contains(r#""payload":"second""#), "{second}");
    let letter = until(
        || take(api, "q", "ack_requeue_false"),
        |answer| answer.contains("second"),
    );
    assert!(letter.contains(&nested(119)), "{letter}");
}
