//! Names that contain control characters or formulas stay text in every output format.

use serde_json::Value;

use crate::support::TestServer;

const NAME: &str = "a\tb\x1b[2J\x7f\u{9b}\u{202e}";
const ESCAPED: &str = "a\\tb\\u001b[2J\\u007f\\u009b\\u202e";

#[test]
fn output_for_people_escapes_names() {
    let server = TestServer::start();
    let declared = server.run_words(&["declare", "queue", NAME]);
    assert_eq!(declared.err, format!("queue '{ESCAPED}': created\n"));
    server.run_words(&["publish", "-k", NAME, "x"]).ok();
    for line in [
        "list queues",
        "list queues -o name",
        "list_queues",
        "doctor",
    ] {
        let shown = server.run(line).ok();
        assert!(shown.contains(ESCAPED), "{line}: {shown}");
        assert!(!shown.contains(['\x1b', '\x7f', '\u{9b}', '\u{202e}']));
    }
    let error = server.run_words(&["show", "vhost", NAME]).fails_with(65);
    assert!(error.contains(ESCAPED), "{error}");
}

#[test]
fn a_line_break_in_a_name_adds_no_row() {
    let server = TestServer::start();
    server.run_words(&["declare", "vhost", "x\nFORGED"]).ok();
    for line in ["list vhosts", "list vhosts -o name", "list_vhosts"] {
        let shown = server.run(line).ok();
        assert!(shown.contains("x\\nFORGED"), "{line}: {shown}");
    }
}

#[test]
fn output_for_programs_has_the_true_values() {
    let server = TestServer::start();
    server.run_words(&["declare", "vhost", "\u{202e}v"]).ok();
    let yaml = server.run("list vhosts -o yaml").ok();
    let vhosts: Vec<Value> = serde_yaml::from_str(&yaml).expect("valid YAML");
    assert!(vhosts.iter().any(|vhost| vhost["name"] == "\u{202e}v"));
    server.run_words(&["declare", "queue", NAME]).ok();
    for line in ["list queues -o json", "list_queues --formatter json"] {
        let queues: Value = serde_json::from_str(&server.run(line).ok()).expect("valid JSON");
        assert_eq!(queues[0]["name"], NAME);
    }
    let body = "one\r\n\x1b[1mtwo";
    server.run_words(&["publish", "-k", NAME, body]).ok();
    assert!(server.run_words(&["get", NAME]).ok().contains(body));
    let alone = server.run_words(&["get", NAME, "-o", "name"]).ok();
    assert_eq!(alone, format!("{body}\n"));
}

#[test]
fn csv_contains_no_formula() {
    let server = TestServer::start();
    server.run("declare queue =1+1").ok();
    assert_eq!(
        server
            .run("list queues -o csv --columns name,messages")
            .ok(),
        "name,messages\n'=1+1,0\n"
    );
    assert_eq!(
        server.run("list_queues --formatter csv name").ok(),
        "\"name\"\n\"'=1+1\"\n"
    );
}
