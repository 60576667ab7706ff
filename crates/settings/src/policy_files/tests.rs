//! Tests of reading policy files, and of their error messages.

use broker_core::metadata::FileDefaults;
use std::fs;

use broker_core::VhostName;
use broker_core::policy::PolicyScope;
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
    let [policy] = read.state.policies.as_slice() else {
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
        .state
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
    assert_eq!(
        load_policies(&file)
            .expect("no errors")
            .state
            .policies
            .len(),
        2
    );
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
        assert_eq!(read.state.policies, [], "{text:?}");
    }
}

#[test]
fn vhost_defaults_are_a_definition_without_a_pattern() {
    let dir = PolicyDir::new();
    let text = "vhosts:\n  /:\n    defaults:\n      message-ttl: 1m\n";
    let read = load_policies(&dir.write("policies.yaml", text)).expect("no errors");
    let definition = PolicyValue::Map(vec![("message-ttl".into(), PolicyValue::Integer(60_000))]);
    assert_eq!(
        read.state.defaults,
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
    assert_eq!(read.state.policies, [], "nothing is set by an example");

    let text = fs::read_to_string(&path).expect("the example is in the repository");
    let uncommented: String = text
        .lines()
        .skip_while(|line| *line != "# vhosts:")
        .filter_map(|line| line.strip_prefix("# "))
        .fold(String::new(), |text, line| text + line + "\n");
    let dir = PolicyDir::new();
    let read = load_policies(&dir.write("p.yaml", &uncommented)).expect("no errors");
    let definition = read.state.policies[0].policy.definition.as_ref();
    for key in broker_core::setting_table::policy_keys(PolicyScope::User).map(|own| own.key) {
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
            assert_eq!(read.state.policies.len() + read.state.defaults.len(), 1);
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
    let second = &read.state.policies[1].policy;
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

const EVERYTHING: &str = r#"
version: 2
prune: true
users:
  - {name: app, password_file: app.secret, tags: [management], limits: {max-message-size: 1MiB}}
  - {name: old, password_hash: AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=, hashing_algorithm: rabbit_password_hashing_sha512}
vhosts:
  shop:
    description: The shop
    default_queue_type: quorum
    limits: {max-queues: 9, max-disk: 1GiB}
    permissions: [{user: app, write: '.*', read: '^orders'}]
    topic_permissions: [{user: app, exchange: events, write: '^a', read: ''}]
    exchanges: [{name: events, type: topic, arguments: {alternate-exchange: amq.fanout}}]
    queues:
      - {name: orders, arguments: {x-message-ttl: 1h, x-dead-letter-exchange: events}}
      - {name: log, type: stream, arguments: {x-max-age: 7D, x-max-length-bytes: 1GB}}
    bindings: [{source: events, queue: orders, routing_key: 'order.#'}]
    policies: [{name: p, pattern: '^o', priority: 2, definition: {expires: 7d, capacity: 1234}}]
    operator_policies: [{name: o, pattern: '', apply_to: queues, definition: {max-length: 5}}]
    shovels:
      - {name: s, src-uri: 'amqp://', src-queue: log, dest-uri: 'amqp://u:p@h/v', reconnect-delay: 500ms}
    upstreams: [{name: u, uri: 'amqp://u@h', password-file: app.secret, expires: 1h}]
accept_loss:
  - {vhost: shop, queue: orders, expires: 7d}
  - {queue: gone, delete: true}
"#;

#[test]
fn version_2_takes_units_and_reads_secrets_only_on_request() {
    let dir = PolicyDir::new();
    let mut read = load_policies(&dir.write("policies.yaml", EVERYTHING)).expect("no errors");
    let error = read
        .read_passwords()
        .expect_err("the secret is missing")
        .to_string();
    assert!(
        error.contains("`users[0].password_file`") && error.contains("app.secret is not a file"),
        "{error}"
    );
    dir.write("app.secret", "p@ss\r\n");
    read.read_passwords().expect("no errors");
    read.insert_link_secrets().expect("no errors");
    let objects = serde_json::to_value(read.state.objects).expect("JSON");
    for (pointer, value) in [
        ("/passwords/app", serde_json::json!("p@ss")),
        (
            "/definitions/users/0/limits/max-message-size",
            (1 << 20).into(),
        ),
        ("/definitions/users/1/tags", serde_json::json!([])),
        (
            "/definitions/queues/0/arguments/x-message-ttl",
            3_600_000.into(),
        ),
        (
            "/definitions/queues/1/arguments/x-queue-type",
            "stream".into(),
        ),
        ("/definitions/permissions/0/configure", "".into()),
        (
            "/definitions/parameters/0/value/reconnect-delay",
            0.5.into(),
        ),
        (
            "/definitions/parameters/1/value/uri",
            "amqp://u:%70%40%73%73@h".into(),
        ),
        ("/accepted_losses/0/cause/value", 604_800_000.into()),
        ("/accepted_losses/1/vhost", "/".into()),
    ] {
        assert_eq!(objects.pointer(pointer), Some(&value), "{pointer}");
    }
}

#[test]
fn a_mistake_in_version_2_is_named_with_its_line_and_the_next_step() {
    let dir = PolicyDir::new();
    for (right, wrong, line, expected) in [
        ("version: 2", "version: 3", 2, "expected 1 or 2"),
        (
            "    bindings:",
            "    bindigs:",
            18,
            "did you mean `bindings`?",
        ),
        (
            "routing_key:",
            "routing-key:",
            18,
            "did you mean `routing_key`?",
        ),
        (
            "queue: orders, routing",
            "queue: ordres, routing",
            18,
            r#"did you mean "orders"?"#,
        ),
        (
            "source: events",
            "source: nothing",
            18,
            "add it to `exchanges`",
        ),
        (
            "password_file: app.secret, tags",
            "password: hunter2, tags",
            5,
            "use `password_file` or",
        ),
        (
            "[management]",
            "[adminstrator]",
            5,
            "did you mean `administrator`?",
        ),
        (
            "[{user: app, write",
            "[{user: ap, write",
            12,
            r#"did you mean "app"?"#,
        ),
        (
            "x-message-ttl: 1h",
            "x-message-ttl: 60",
            16,
            "a duration with a unit",
        ),
        (
            "x-message-ttl: 1h",
            "x-mesage-ttl: 1h",
            16,
            "did you mean `x-message-ttl`?",
        ),
        (
            "x-message-ttl: 1h",
            "x-delivery-limit: '3'",
            16,
            "remove the quotes",
        ),
        (
            "x-message-ttl: 1h",
            "x-max-priority: 3",
            16,
            "x-max-priority",
        ),
        (
            "exchange: events}}",
            "exchange: event}}",
            16,
            r#"did you mean "events"?"#,
        ),
        (
            "{expires: 7d, cap",
            "{expires: 7, cap",
            19,
            "write 7ms, 7s, 7m, 7h or 7d",
        ),
        (
            "{expires: 7d, cap",
            "{dead-letter-exchange: dlx, cap",
            19,
            r#"the exchange "dlx""#,
        ),
        (
            "name: log, type",
            "name: orders, type",
            17,
            "is defined twice",
        ),
        (
            "name: log, type",
            "name: amq.log, type",
            17,
            "reserved prefix",
        ),
        ("type: topic", "type: topics", 14, "did you mean `topic`?"),
        ("max-queues: 9", "max-queues: 1", 17, "limit"),
        ("src-queue:", "src-queu:", 22, "did you mean `src-queue`?"),
        ("gone, delete: true", "gone", 26, "needs one cause"),
    ] {
        assert_eq!(EVERYTHING.matches(right).count(), 1, "{right}");
        let error = &dir.errors(&EVERYTHING.replace(right, wrong))[0];
        assert!(
            error.starts_with(&format!("policies.yaml:{line}:")) && error.contains(expected),
            "{error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn references_are_checked_across_files_of_version_2() {
    let dir = PolicyDir::new();
    let policy =
        "vhosts: {/: {policies: [{name: p, pattern: '', definition: {dead-letter-exchange: x}}]}}";
    dir.write("d/a.yaml", &format!("version: 2\n{policy}"));
    dir.write(
        "d/old.yaml",
        &policy.replace("name: p", "name: old").replace(": x", ": y"),
    );
    let errors = load_policies(&dir.0.path().join("d"))
        .expect_err("errors")
        .errors;
    assert_eq!(errors.len(), 1, "{errors:?}");
    dir.write(
        "d/b.yaml",
        "version: 2\nvhosts: {/: {exchanges: [{name: x, type: fanout}]}}",
    );
    load_policies(&dir.0.path().join("d")).expect("no errors");
}

#[test]
fn a_short_duration_without_a_unit_is_a_warning_in_version_1() {
    let dir = PolicyDir::new();
    for (value, warnings) in [("7", 1), ("7ms", 0), ("60000", 0)] {
        let text = ORDERS.replace("delivery-limit: 5", &format!("expires: {value}"));
        let read = load_policies(&dir.write("policies.yaml", &text)).expect("no errors");
        let found = read.warnings.iter().map(ToString::to_string);
        let found = found.filter(|text| text.contains("milliseconds"));
        assert_eq!(found.count(), warnings, "{value}");
    }
}

#[test]
fn a_valid_file_asks_for_the_same_with_and_without_its_version() {
    let dir = PolicyDir::new();
    let [with, without] = [EVERYTHING, &EVERYTHING.replace("version: 2", "")]
        .map(|text| load_policies(&dir.write("policies.yaml", text)).expect("no errors"));
    assert_eq!(with.state, without.state);
    assert_eq!(without.warnings, []);
}

#[test]
fn without_a_version_a_duration_may_lack_its_unit_and_an_undefined_reference_is_a_warning() {
    let dir = PolicyDir::new();
    for (right, wrong, warnings) in [
        ("x-message-ttl: 1h", "x-message-ttl: 60000", 0),
        ("exchange: events}}", "exchange: event}}", 1),
        ("source: events", "source: nothing", 1),
        ("[{user: app, write", "[{user: ap, write", 1),
    ] {
        let text = EVERYTHING.replace(right, wrong);
        assert_eq!(dir.errors(&text).len(), 1, "{wrong}");
        let path = dir.write("policies.yaml", &text.replace("version: 2", ""));
        let read = load_policies(&path).expect("no errors");
        assert_eq!(read.warnings.len(), warnings, "{wrong}");
        check_policies(&path, &|_, _| Vec::new(), QueueKind::Classic).expect("no errors");
    }
}

#[test]
fn an_export_is_a_valid_file_with_the_same_objects_and_no_plain_password() {
    let dir = PolicyDir::new();
    let state = load_policies(&dir.write("policies.yaml", EVERYTHING))
        .expect("no errors")
        .state;
    let mut empty = broker_core::Metadata::default();
    for change in empty.due_upgrades() {
        empty.apply(&change).expect("an upgrade");
    }
    let owner = broker_core::metadata::FileOwner::Client;
    let plan = |state: &DesiredState, metadata| {
        state
            .plan(metadata, owner, |_, _| unreachable!())
            .expect("a plan")
    };
    let applied = plan(&state, &empty).after;
    let definitions =
        broker_core::definitions::Definitions::of_cluster(&applied, &Default::default());
    let export = export_policy_file(
        definitions,
        state.defaults.clone(),
        &VhostName::new("/"),
        false,
    )
    .expect("an export");
    assert_eq!(export.warnings.len(), 1, "{:?}", export.warnings);
    assert!(
        export.text.contains("expires: 7d") && !export.text.contains("u:p@"),
        "{}",
        export.text
    );

    let again = load_policies(&dir.write("export.yaml", &export.text))
        .expect("no errors")
        .state;
    let changed = plan(&again, &applied);
    assert!(changed.policies.is_empty() && changed.kept.is_empty());
    assert_eq!(
        Vec::from_iter(changed.objects.iter().map(|own| &own.object.name)),
        ["shovel/s"]
    );
    assert_eq!(
        plan(&again, &empty).objects.len(),
        plan(&state, &empty).objects.len()
    );
}

#[test]
fn version_2_refuses_an_upstream_that_no_file_declares() {
    let text = "
version: 2
vhosts:
  /:
    upstreams: [{name: europe, uri: 'amqp://'}]
    policies: [{name: p, pattern: x, definition: {federation-upstream: europa}}]
";
    let dir = PolicyDir::new();
    let errors = dir.errors(text);
    assert!(
        errors[0].contains("no file declares the upstream"),
        "{errors:?}"
    );
    load_policies(&dir.write("p.yaml", &text.replace("europa", "europe"))).expect("no errors");
}

#[test]
fn a_check_warns_at_the_entry_that_has_to_change() {
    let text = "
version: 2
vhosts:
  /:
    exchanges: [{name: theirs, external: true}]
    queues: [{name: jobs}, {name: mail, arguments: {x-dead-letter-exchange: theirs}}]
    policies:
      - {name: p, pattern: jobs, definition: {delivery-limit: 3}}
";
    let dir = PolicyDir::new();
    let path = dir.write("p.yaml", text);
    let warnings = |kind| {
        let files = check_policies(&path, &|_, _| Vec::new(), kind).expect("no errors");
        Vec::from_iter(files.warnings.iter().map(ToString::to_string))
    };
    let found = warnings(QueueKind::Classic);
    assert!(
        found.len() == 1 && found[0].contains("p.yaml:8:") && found[0].contains("is skipped"),
        "{found:?}"
    );
    assert_eq!(warnings(QueueKind::Quorum), [""; 0]);
}

#[test]
fn an_invalid_hash_and_an_external_entry_with_a_type_are_errors() {
    let dir = PolicyDir::new();
    for (text, error) in [
        ("users: [{name: u, password_hash: secret}]", "no hash"),
        (
            "vhosts: {/: {exchanges: [{name: x, type: topic, external: true}]}}",
            "only `name`",
        ),
        (
            "accept_loss: [{queue: q, delete: true, drop_waiting: true}]",
            "one cause",
        ),
    ] {
        let errors = dir.errors(&format!("version: 2\n{text}"));
        assert!(
            errors[0].contains(error) && !errors[0].contains("secret"),
            "{errors:?}"
        );
    }
}

/// Returns the name of each set in the directory `d`, and whether it is valid.
fn sets_in(dir: &PolicyDir, known: &SetFiles) -> Vec<(String, bool)> {
    let sets = load_policy_sets(&dir.0.path().join("d"), &|_, _| Vec::new(), known);
    Vec::from_iter(sets.expect("a directory").iter().map(|set| {
        let name = set.name().as_ref().map(ToString::to_string);
        (name.unwrap_or_default(), set.errors.is_empty())
    }))
}

#[test]
fn an_error_belongs_to_the_set_of_its_file_even_if_the_name_cannot_be_read() {
    let dir = PolicyDir::new();
    dir.write("d/a.yaml", "name: a\nvhosts: {a: {}}");
    let name = "b".to_owned().try_into().expect("a valid name");
    let known = SetFiles::from([(Some(name), ["b.yaml".into()].into())]);
    let expected = [("a".to_owned(), true), ("b".to_owned(), false)];
    for text in ["name: b\nvhots: {}", "name: b\nvhosts: {"] {
        dir.write("d/b.yaml", text);
        assert_eq!(sets_in(&dir, &SetFiles::new()), expected, "{text}");
    }
    for text in ["nmae: b", "name: b c", "name: [b", "{\"name\": \"b\""] {
        dir.write("d/b.yaml", text);
        assert_eq!(sets_in(&dir, &known), expected, "{text}");
    }
}

#[test]
fn a_check_refuses_an_object_that_two_sets_define_but_not_a_vhost_that_both_name() {
    let dir = PolicyDir::new();
    let check = |queue: &str| {
        dir.write("d/a.yaml", "name: a\nvhosts: {v: {queues: [{name: q}]}}");
        dir.write(
            "d/b.yaml",
            &format!("name: b\nvhosts:\n  v:\n    queues:\n      - name: {queue}"),
        );
        check_policies(
            &dir.0.path().join("d"),
            &|_, _| Vec::new(),
            QueueKind::Classic,
        )
    };
    assert_eq!(check("r").expect("no errors").files.len(), 2);
    let error = check("q").expect_err("an error").to_string();
    assert!(
        error.contains("b.yaml:5:") && error.contains("a.yaml; remove it"),
        "{error}"
    );
}
