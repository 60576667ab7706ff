//! Names that contain control characters or formulas stay text in every output format.

use serde_json::Value;

use crate::support::Stage;

const NAME: &str = "a\tb\x1b[2J\x7f\u{9b}\u{202e}";
const ESCAPED: &str = "a\\tb\\u001b[2J\\u007f\\u009b\\u202e";

#[test]
fn output_for_people_escapes_names() {
    let stage = Stage::set();
    let declared = stage.run_words(&["declare", "queue", NAME]);
    assert_eq!(declared.err, format!("queue '{ESCAPED}': created\n"));
    stage.run_words(&["publish", "-k", NAME, "x"]).ok();
    for line in [
        "list queues",
        "list queues -o name",
        "list_queues",
        "doctor",
    ] {
        let shown = stage.run(line).ok();
        assert!(shown.contains(ESCAPED), "{line}: {shown}");
        assert!(!shown.contains(['\x1b', '\x7f', '\u{9b}', '\u{202e}']));
    }
    let error = stage.run_words(&["show", "vhost", NAME]).fails_with(65);
    assert!(error.contains(ESCAPED), "{error}");
}

#[test]
fn a_line_break_in_a_name_adds_no_row() {
    let stage = Stage::set();
    stage.run_words(&["declare", "vhost", "x\nFORGED"]).ok();
    for line in ["list vhosts", "list vhosts -o name", "list_vhosts"] {
        let shown = stage.run(line).ok();
        assert!(shown.contains("x\\nFORGED"), "{line}: {shown}");
    }
}

#[test]
fn output_for_programs_has_the_true_values() {
    let stage = Stage::set();
    stage.run_words(&["declare", "vhost", "\u{202e}v"]).ok();
    let yaml = stage.run("list vhosts -o yaml").ok();
    let vhosts: Vec<Value> = serde_yaml::from_str(&yaml).expect("valid YAML");
    assert!(vhosts.iter().any(|vhost| vhost["name"] == "\u{202e}v"));
    stage.run_words(&["declare", "queue", NAME]).ok();
    for line in ["list queues -o json", "list_queues --formatter json"] {
        let queues: Value = serde_json::from_str(&stage.run(line).ok()).expect("valid JSON");
        assert_eq!(queues[0]["name"], NAME);
    }
    let body = "one\r\n\x1b[1mtwo";
    stage.run_words(&["publish", "-k", NAME, body]).ok();
    assert!(stage.run_words(&["get", NAME]).ok().contains(body));
    let alone = stage.run_words(&["get", NAME, "-o", "name"]).ok();
    assert_eq!(alone, format!("{body}\n"));
}

#[test]
fn csv_contains_no_formula() {
    let stage = Stage::set();
    stage.run("declare queue =1+1").ok();
    assert_eq!(
        stage.run("list queues -o csv --columns name,messages").ok(),
        "name,messages\n'=1+1,0\n"
    );
    assert_eq!(
        stage.run("list_queues --formatter csv name").ok(),
        "\"name\"\n\"'=1+1\"\n"
    );
}
