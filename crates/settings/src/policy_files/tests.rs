//! Tests of reading policy files, and of their error messages.

use std::fs;

use tempfile::TempDir;

use super::*;

struct PolicyDir(TempDir);

impl PolicyDir {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent directory")).expect("a directory");
        fs::write(&path, text).expect("written");
        path
    }

    /// Returns the error messages for a single file, with the directory removed from its path.
    fn errors(&self, text: &str) -> Vec<String> {
        let path = self.write("policies.yaml", text);
        let error = load_policies(&path).expect_err("errors");
        let dir = format!("{}/", self.0.path().display());
        let errors = error.errors.iter();
        errors
            .map(|error| error.to_string().replace(&dir, ""))
            .collect()
    }
}

const ORDERS: &str = "\
vhosts:
  /:
    policies:
      - name: orders
        pattern: '^orders\\.'
        apply_to: quorum_queues
        priority: 10
        definition:
          delivery-limit: 5
          dead-letter-exchange: orders.dlx
          consumer-timeout: 1h
          capacity: 10MiB
          flow-resume-capacity: 8MiB
    operator_policies: []
";

#[test]
fn policy_values_are_read_with_their_units() {
    let dir = PolicyDir::new();
    let read = load_policies(&dir.write("policies.yaml", ORDERS)).expect("no errors");
    let [policy] = read.policies.as_slice() else {
        panic!("{read:?}")
    };
    assert_eq!(
        (policy.vhost.as_str(), policy.scope),
        ("/", PolicyScope::User)
    );
    let form = &policy.policy;
    assert_eq!(form.pattern, Some(PolicyValue::text("^orders\\.")));
    assert_eq!(form.priority, Some(PolicyValue::Integer(10)));
    let value = |key: &str| {
        form.definition
            .as_ref()
            .and_then(|term| term.get(key))
            .cloned()
    };
    assert_eq!(
        value("consumer-timeout"),
        Some(PolicyValue::Integer(3_600_000))
    );
    assert_eq!(value("capacity"), Some(PolicyValue::Integer(10 << 20)));
    assert_eq!(value("delivery-limit"), Some(PolicyValue::Integer(5)));
}

#[test]
fn a_directory_is_read_in_name_order_without_hidden_entries() {
    let dir = PolicyDir::new();
    dir.write("d/b.yml", &ORDERS.replace("orders", "b"));
    dir.write("d/a.yaml", &ORDERS.replace("orders", "a"));
    dir.write("d/.hidden.yaml", "not: [valid");
    dir.write("d/notes.txt", "not: [valid");
    let read = load_policies(&dir.0.path().join("d")).expect("no errors");
    let names: Vec<_> = read
        .policies
        .iter()
        .map(|policy| &*policy.policy.name)
        .collect();
    assert_eq!(names, ["a", "b"]);
}

#[test]
fn the_directory_beside_a_policy_file_is_read_with_it() {
    let dir = PolicyDir::new();
    let file = dir.write("policies.yaml", ORDERS);
    dir.write("policies.d/more.yaml", &ORDERS.replace("orders", "more"));
    assert_eq!(load_policies(&file).expect("no errors").policies.len(), 2);
}

#[test]
fn an_empty_file_and_empty_sections_hold_nothing() {
    let dir = PolicyDir::new();
    for text in [
        "",
        "vhosts:",
        "vhosts:\n  /:\n    policies:\n",
        "# nothing\n",
    ] {
        let read = load_policies(&dir.write("policies.yaml", text)).expect("no errors");
        assert_eq!(read.policies, [], "{text:?}");
    }
}

#[test]
fn vhost_defaults_are_a_definition_without_a_pattern() {
    let dir = PolicyDir::new();
    let text = "vhosts:\n  /:\n    defaults:\n      message-ttl: 1m\n";
    let read = load_policies(&dir.write("policies.yaml", text)).expect("no errors");
    let definition = PolicyValue::Map(vec![("message-ttl".into(), PolicyValue::Integer(60_000))]);
    assert_eq!(
        read.defaults,
        [FileDefaults {
            vhost: VhostName::new("/"),
            definition
        }]
    );
}

#[test]
fn every_policy_error_has_line_column_path_and_hint() {
    let errors = PolicyDir::new().errors(
        "\
vhosts:
  /:
    policys: []
    policies:
      - name: a
        pattern: '('
        definition: {max-length: 1}
      - name: b
        pattern: x
        definition: {max-lenght: 1}
      - name: c
        pattern: x
        definition: {max-length: many}
      - name: d
        pattern: x
        apply_to: queue
        definition: {max-length: 1}
      - name: e
        pattern: x
      - name: 7
        pattern: x
        definition: {max-length: 1}
      - name: f
        pattern: x
        definition: {max-length-bytes: 10M}
    operator_policies:
      - name: g
        pattern: x
        definition: {dead-letter-exchange: dlx}
",
    );
    let expected = [
        "policies.yaml:3:5: unknown key `vhosts./.policys`; did you mean `policies`?",
        "policies.yaml:6:18: `vhosts./.policies[0].pattern`: invalid regular expression",
        "policies.yaml:10:22: unknown key `vhosts./.policies[1].definition.max-lenght`; did you mean `max-length`?",
        "policies.yaml:13:34: `vhosts./.policies[2].definition.max-length`: found \"many\", expected a valid maximum length",
        "policies.yaml:16:19: `vhosts./.policies[3].apply_to`: found \"queue\", expected one of all,",
        "policies.yaml:18:9: `vhosts./.policies[4]`: a policy needs `definition`; add it",
        "policies.yaml:20:15: `vhosts./.policies[5].name`: found 7, expected a string; put it in \
         quotes",
        "policies.yaml:25:40: `vhosts./.policies[6].definition.max-length-bytes`: found \"10M\", expected a size",
        "policies.yaml:29:22: `vhosts./.operator_policies[0].definition.dead-letter-exchange`: this key is not allowed in operator policies",
    ];
    assert_eq!(errors.len(), expected.len(), "{errors:#?}");
    for (error, expected) in errors.iter().zip(expected) {
        assert!(error.starts_with(expected), "{error}\n{expected}");
    }
}

#[test]
fn a_duplicate_policy_name_is_an_error_even_across_files() {
    let dir = PolicyDir::new();
    dir.write("d/a.yaml", ORDERS);
    dir.write("d/b.yaml", ORDERS);
    let error = load_policies(&dir.0.path().join("d")).expect_err("an error");
    let message = error.to_string();
    assert!(
        message.contains("b.yaml:4:15") && message.contains("defined twice, first in"),
        "{message}"
    );
}

#[test]
fn a_duplicate_key_and_a_tab_are_syntax_errors() {
    let dir = PolicyDir::new();
    let twice = dir.errors("vhosts:\n  /: {}\n  /: {}\n");
    assert!(twice[0].contains("appears twice"), "{twice:?}");
    let tab = dir.errors("vhosts:\n\t/: {}\n");
    assert!(tab[0].contains("tab"), "{tab:?}");
}

#[test]
fn a_missing_policy_file_is_reported() {
    let dir = PolicyDir::new();
    let error = load_policies(&dir.0.path().join("none.yaml")).expect_err("an error");
    assert!(error.to_string().contains("cannot be read"), "{error}");
}

#[test]
fn the_example_file_holds_every_key_and_is_valid_with_and_without_its_comments() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config/policies.yaml");
    let read = load_policies(&path).expect("the example is valid");
    assert_eq!(read.policies, [], "nothing is set by an example");

    let text = fs::read_to_string(&path).expect("the example is in the repository");
    let uncommented: String = text
        .lines()
        .skip_while(|line| *line != "# vhosts:")
        .filter_map(|line| line.strip_prefix("# "))
        .fold(String::new(), |text, line| text + line + "\n");
    let dir = PolicyDir::new();
    let read = load_policies(&dir.write("p.yaml", &uncommented)).expect("no errors");
    let definition = read.policies[0].policy.definition.as_ref();
    for key in policy_key_names(PolicyScope::User) {
        let value = definition.and_then(|definition| definition.get(key));
        // Of the keys that exclude each other, all but one are comments.
        let is_alternative = uncommented.contains(&format!("# {key}:"));
        assert!(
            value.is_some() || is_alternative,
            "{key} is not in policies.yaml"
        );
    }
}

#[test]
fn federation_keys_that_the_first_release_accepted_still_load() {
    for keys in [
        "federation-upstream: a, federation-upstream-set: all",
        "federation-upstream-pattern: '('",
    ] {
        let policy = format!("policies: [{{name: p, pattern: '', definition: {{{keys}}}}}]");
        for section in [policy, format!("defaults: {{{keys}}}")] {
            let dir = PolicyDir::new();
            let path = dir.write("p.yaml", &format!("vhosts:\n  /:\n    {section}\n"));
            let read = load_policies(&path).expect("no errors");
            assert_eq!(read.policies.len() + read.defaults.len(), 1);
        }
    }
}

#[test]
fn a_definition_that_is_nested_too_deep_names_the_limit() {
    // Within the YAML parser's own limit, and beyond it.
    for levels in [100, 200] {
        let value = format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        let text = ORDERS.replace("limit: 5", &format!("limit: {value}"));
        let errors = PolicyDir::new().errors(&text);
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].contains("the limit of 100 levels"), "{errors:?}");
    }
}

#[test]
fn policies_and_definitions_can_be_merged() {
    let text = "\
vhosts:
  /:
    policies:
      - &first
        name: a
        pattern: ^a
        definition: &limits {max-length: 1, message-ttl: 1s}
      - <<: *first
        name: b
        definition: {<<: *limits, max-length: 2}
";
    let dir = PolicyDir::new();
    let read = load_policies(&dir.write("policies.yaml", text)).expect("no errors");
    let second = &read.policies[1].policy;
    assert_eq!(
        (&*second.name, &second.pattern),
        ("b", &Some(PolicyValue::text("^a")))
    );
    let definition = second.definition.as_ref().expect("a definition");
    assert_eq!(definition.get("max-length"), Some(&PolicyValue::Integer(2)));
    assert_eq!(
        definition.get("message-ttl"),
        Some(&PolicyValue::Integer(1000))
    );
}

#[test]
fn only_the_first_errors_of_a_file_are_reported() {
    let policy = "      - {name: p, patern: x, definition: {max-length: 1}}\n";
    let text = format!("vhosts:\n  /:\n    policies:\n{}", policy.repeat(100));
    let errors = PolicyDir::new().errors(&text);
    assert_eq!(errors.len(), 21, "{errors:?}");
    assert!(errors[19].starts_with("policies.yaml:23:"), "{errors:?}");
    assert!(
        errors[20].contains("only the first 20 errors"),
        "{errors:?}"
    );
}

#[test]
fn a_quoted_number_gets_a_hint() {
    let policy = "{name: p, pattern: q, definition: {delivery-limit: '5'}}";
    let errors = PolicyDir::new().errors(&format!("vhosts:\n  /:\n    policies: [{policy}]\n"));
    assert!(errors[0].ends_with("; remove the quotes"), "{errors:?}");
}
