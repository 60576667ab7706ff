//! Merge keys, and the limits on aliases and nesting.

use super::*;

fn refusal(text: &str) -> String {
    parse_yaml::<Value>(text).expect_err("the text is refused")
}

const MERGED: &str = "\
a: &a {x: 1, y: 1}
b: &b
  <<: *a
  y: 2
c:
  z: 3
  <<: [*b, {x: 4, z: 4, w: 4}]
";

#[test]
fn own_keys_override_merge_keys_and_earlier_merges_override_later_ones() {
    let tree = read(MERGED).expect("valid");
    assert_eq!(tree["c"], read("{x: 1, y: 2, z: 3, w: 4}").expect("valid"));
}

#[test]
fn a_merged_key_is_located_where_it_is_written() {
    for (path, line) in [("c.x", 1), ("c.y", 4), ("c.z", 6), ("c.w", 7)] {
        let position = locate(MERGED, &KeyPath::dotted(path), LocateTarget::Key);
        assert_eq!(position.map(|position| position.line), Some(line), "{path}");
    }
    assert_eq!(
        locate(MERGED, &KeyPath::dotted("c.v"), LocateTarget::Key),
        None
    );
}

#[test]
fn every_kind_of_value_is_located_and_nothing_inside_a_scalar() {
    let column = |text: &str, path: &str| {
        locate(text, &KeyPath::dotted(path), LocateTarget::Value).map(|position| position.column)
    };
    for value in ["true", "-1", "1", "0.5", "text", "~", "[1]", "{x: 1}"] {
        let text = format!("a: 1\nb: {value}\n");
        assert_eq!(column(&text, "b"), Some(4), "{value}");
        assert_eq!(column(&text, "b.c"), None, "{value}");
    }
    assert_eq!(locate("", &KeyPath::default(), LocateTarget::Value), None);
}

#[test]
fn a_merge_key_needs_mappings_and_does_not_exist_in_json() {
    let why = refusal("a:\n  <<: 1\n");
    assert!(
        why.starts_with("input:2:3: `a.<<`: a merge key takes"),
        "{why}"
    );
    let json = read(r#"{"<<": {"a": 1}}"#).expect("valid");
    assert!(json.get("<<").is_some());
}

#[test]
fn aliases_are_limited_by_values_and_by_bytes() {
    let aliased = |anchor: &str, count| format!("a: &a {anchor}\nb: [{}]", "*a,".repeat(count));
    let list = format!("[{}]", "1,".repeat(3_000));
    for anchor in [list, "x".repeat(100_000)] {
        assert!(read(&aliased(&anchor, 10)).is_ok());
        let why = refusal(&aliased(&anchor, 3_000));
        assert!(why.contains("aliases expand the file beyond"), "{why}");
    }
}

#[test]
fn deep_nesting_is_refused_from_a_short_prefix() {
    let starts = [
        "",
        "--- ",
        "a: it's\nb: ",
        "a: |\n  \"\nb: ",
        "- a: x\n    'y\n  b: &b !t ",
        "# '\n",
    ];
    for start in starts {
        for level in ["[", "{a: ", "[\"]\\\"\", ", "[ # ]\n  ", "[a'b, "] {
            let text = format!("{start}{}", level.repeat(2_000));
            let prefix = nesting::too_deep_prefix(&text).expect("too deep");
            assert!(prefix.len() < text.len() / 4, "{start}{level}");
            let why = refusal(&text);
            assert!(why.contains("nested deeper"), "{start}{level}: {why}");
        }
    }
}

#[test]
fn brackets_in_scalars_and_comments_are_not_nesting() {
    for form in [
        "a: '@'",
        "a: \"@\"",
        "a: x@",
        "a: x\n  @",
        "a: |\n  @",
        "a: 1 # @",
    ] {
        let text = form.replace('@', &"[".repeat(1_000));
        assert_eq!(nesting::too_deep_prefix(&text), None, "{form}");
        assert!(read(&text).is_ok(), "{form}");
    }
}
