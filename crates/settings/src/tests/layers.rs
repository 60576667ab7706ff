//! Tests of the precedence of layers, and of how relative paths are resolved.

use super::*;

#[test]
fn defaults_apply_without_any_source() {
    let loaded = load(&Sources::default()).expect("no errors");
    assert_eq!(loaded.settings, Settings::default());
    assert_eq!(loaded.files, Vec::<PathBuf>::new());
}

#[test]
fn an_empty_file_and_empty_sections_leave_the_defaults() {
    assert_eq!(load_text("").expect("no errors"), Settings::default());
    assert_eq!(
        load_text("listeners:\nlog:\n  # level: debug\n").unwrap(),
        Settings::default()
    );
}

#[test]
fn each_layer_overrides_the_previous_one() {
    let dir = ConfigDir::new()
        .with("broker.yaml", "listeners: {amqp: 1}\nlog: {level: debug}")
        .with("conf.d/20.yaml", "listeners: {amqp: 3}")
        .with("conf.d/10.yaml", "listeners: {amqp: 2}")
        .with("conf.d/30.yaml.off", "listeners: {amqp: 9}");
    let mut sources = dir.sources();
    let port = |sources: &Sources| load(sources).expect("no errors").settings.listeners.amqp;
    assert_eq!(port(&sources), Listen::AllInterfaces(3));

    sources
        .variables
        .push(variable("SLUICEMQ__LISTENERS__AMQP", "4"));
    assert_eq!(port(&sources), Listen::AllInterfaces(4));

    sources.assignments.push(set("listeners.amqp=5"));
    assert_eq!(port(&sources), Listen::AllInterfaces(5));

    sources.assignments.push(set("listeners.amqp=6"));
    let loaded = load(&sources).expect("no errors");
    assert_eq!(loaded.settings.listeners.amqp, Listen::AllInterfaces(6));
    assert_eq!(loaded.settings.log.level, "debug");
    let files = ["broker.yaml", "conf.d/10.yaml", "conf.d/20.yaml"];
    assert_eq!(loaded.files, files.map(|name| dir.path(name)));
}

#[test]
fn a_list_is_replaced_and_not_joined() {
    let dir = ConfigDir::new()
        .with("broker.yaml", "auth: {loopback_users: [a, b]}")
        .with("conf.d/1.yaml", "auth: {loopback_users: [c]}");
    let mut sources = dir.sources();
    assert_eq!(load(&sources).unwrap().settings.auth.local_users(), ["c"]);

    sources.assignments.push(set("auth.loopback_users=[]"));
    assert_eq!(
        load(&sources).unwrap().settings.auth.local_users(),
        Vec::<String>::new()
    );

    sources.assignments.push(set("auth.loopback_users=x, y"));
    assert_eq!(
        load(&sources).unwrap().settings.auth.local_users(),
        ["x", "y"]
    );

    sources.assignments.push(set("auth.loopback_users="));
    assert_eq!(
        load(&sources).unwrap().settings.auth.local_users(),
        Vec::<String>::new()
    );
}

#[test]
fn options_take_texts_as_they_are_written() {
    let sources = Sources {
        assignments: [
            "node.product=true",
            "auth.default_password=012=x",
            "node.name=7",
        ]
        .map(set)
        .to_vec(),
        ..Sources::default()
    };
    let settings = load(&sources).expect("no errors").settings;
    assert_eq!(settings.node.product, "true");
    assert_eq!(settings.auth.default_password.reveal(), "012=x");
    assert_eq!(settings.node.name.as_deref(), Some("7"));
}

#[test]
fn variables_without_the_prefix_are_ignored() {
    let variables = vec![
        variable("SLUICEMQ_TEST_AMQP", "x"),
        variable("PATH", "/bin"),
    ];
    assert!(
        load(&Sources {
            variables,
            ..Sources::default()
        })
        .is_ok()
    );
}

#[test]
fn null_unsets_an_optional_value() {
    let dir = ConfigDir::new()
        .with("broker.yaml", "auth: {anonymous_user: somebody}")
        .with("conf.d/1.yaml", "auth: {anonymous_user: null}");
    assert_eq!(
        load(&dir.sources()).unwrap().settings.auth.anonymous_user,
        None
    );
}

#[test]
fn the_policies_path_is_relative_to_the_configuration_file() {
    let dir = ConfigDir::new().with("broker.yaml", "policies: {path: policies.d}");
    let path = load(&dir.sources()).unwrap().settings.policies.path;
    assert_eq!(path, Some(dir.path("policies.d")));
}

#[test]
fn a_policies_file_beside_the_configuration_file_is_the_default() {
    let dir = ConfigDir::new().with("broker.yaml", "");
    assert_eq!(load(&dir.sources()).unwrap().settings.policies.path, None);
    let dir = dir.with("policies.yaml", "vhosts: {}");
    let path = load(&dir.sources()).unwrap().settings.policies.path;
    assert_eq!(path, Some(dir.path("policies.yaml")));
}

#[test]
fn changed_keys_are_reported_with_their_origin() {
    let dir = ConfigDir::new().with("broker.yaml", "log:\n  level: debug\n  format: auto\n");
    let mut sources = dir.sources();
    sources
        .variables
        .push(variable("SLUICEMQ__AUTH__DEFAULT_PASSWORD", "hunter2"));
    sources.assignments.push(Assignment::Named {
        option: "--data-dir",
        key: "node.data_dir",
        value: "elsewhere".to_owned(),
    });
    let changed = load(&sources).expect("no errors").changed;
    let reported: Vec<String> = changed
        .iter()
        .map(|ChangedKey { key, value, origin }| format!("{key} = {value} ({origin})"))
        .collect();
    assert_eq!(
        reported,
        [
            "node.data_dir = elsewhere (option --data-dir)".to_owned(),
            "auth.default_password = (hidden) \
             (environment variable SLUICEMQ__AUTH__DEFAULT_PASSWORD)"
                .to_owned(),
            format!(
                "log.level = debug ({}:2:10)",
                dir.path("broker.yaml").display()
            ),
        ]
    );
}

#[test]
fn the_cluster_secret_is_hidden_in_changed_keys() {
    let sources = Sources {
        variables: vec![variable("SLUICEMQ__CLUSTER__SECRET", "hunter2")],
        ..Sources::default()
    };
    let changed = load(&sources).expect("no errors").changed;
    let reported = changed.iter().find(|one| one.key == "cluster.secret");
    assert_eq!(reported.expect("it differs").value, "(hidden)");
}

#[test]
fn a_secret_does_not_print_in_a_dump_of_the_settings() {
    let sources = Sources {
        assignments: vec![set("auth.default_password=hunter2")],
        ..Sources::default()
    };
    let settings = load(&sources).expect("no errors").settings;
    assert!(!format!("{settings:?}").contains("hunter2"));
}

#[test]
fn a_factor_is_a_number_in_files_and_a_text_in_options() {
    let dir = ConfigDir::new().with("broker.yaml", "quorum: {delayed_retry_multiplier: 2}");
    let mut sources = dir.sources();
    let factor = |sources: &Sources| {
        let loaded = load(sources)?;
        Ok::<_, SettingsError>(loaded.settings.quorum.delayed_retry_multiplier)
    };
    assert_eq!(factor(&sources).expect("no errors"), Some(2.0));
    sources
        .assignments
        .push(set("quorum.delayed_retry_multiplier=1.5"));
    assert_eq!(factor(&sources).expect("no errors"), Some(1.5));
    sources
        .assignments
        .push(set("quorum.delayed_retry_multiplier=null"));
    assert_eq!(factor(&sources).expect("no errors"), None);
    sources
        .assignments
        .push(set("quorum.delayed_retry_multiplier=twice"));
    let error = factor(&sources).expect_err("an error").to_string();
    assert!(error.contains("expected a number or null"), "{error}");
}

#[test]
fn named_entries_are_merged_key_by_key() {
    let dir = ConfigDir::new()
        .with(
            "broker.yaml",
            "flow:\n  users:\n    A.b: {channel_flow: never, blocked_notice: never}\n    '7': {}\n",
        )
        .with(
            "conf.d/1.yaml",
            "flow: {users: {A.b: {channel_flow: always}, 'c[0]': {channel_flow: auto}}}",
        );
    let mut sources = dir.sources();
    sources.variables.push(variable(
        "SLUICEMQ__FLOW__USERS__BATCH__BLOCKED_NOTICE",
        "always",
    ));
    sources
        .assignments
        .push(set("flow.users={last: {blocked_notice: never}}"));
    let users = load(&sources).expect("no errors").settings.flow.users;
    let entry = |channel_flow, blocked_notice| FlowUser {
        channel_flow,
        blocked_notice,
    };
    let expected = [
        ("7", entry(None, None)),
        (
            "A.b",
            entry(Some(FlowSignalMode::Always), Some(FlowSignalMode::Never)),
        ),
        ("batch", entry(None, Some(FlowSignalMode::Always))),
        ("c[0]", entry(Some(FlowSignalMode::Auto), None)),
        ("last", entry(None, Some(FlowSignalMode::Never))),
    ];
    let expected = expected.map(|(name, entry)| (name.to_owned(), entry));
    assert_eq!(users, expected.into_iter().collect());
}

#[test]
fn changed_entries_are_reported_with_their_values() {
    let clients = "flow.clients=[{product: x, obeys_flow: true}]";
    let sources = Sources {
        assignments: vec![
            set(clients),
            set("flow.vhosts={/: {channel_flow: never}, b: {}}"),
        ],
        ..Sources::default()
    };
    let changed = load(&sources).expect("no errors").changed;
    let values: Vec<&str> = changed.iter().map(|one| one.value.as_str()).collect();
    assert_eq!(
        values,
        [
            "[{product: \"x\", platform: \"\", obeys_flow: true}]",
            "{/: {channel_flow: \"never\"}, b: {}}"
        ]
    );
}

#[test]
fn cluster_nodes_are_listed_singly_or_as_a_range() {
    let members = |nodes: &[&str]| {
        let mut settings = Settings::default();
        settings.cluster.nodes = nodes.iter().map(|node| (*node).to_owned()).collect();
        settings.cluster.members()
    };
    let at = |number, address: &str| (number, address.to_owned());
    let separate = vec![at(1, "a:1"), at(2, "b:2")];
    assert_eq!(members(&["1@a:1", "2@b:2"]), Some(separate));
    let together = vec![at(2, "mq:1"), at(3, "mq:1"), at(4, "mq:1")];
    assert_eq!(members(&["2-4@mq:1"]), Some(together));
    for wrong in [
        "a:1",
        "0@a:1",
        "3-2@a:1",
        "1-99999@a:1",
        "1-@a:1",
        "1@a",
        "1@:1",
    ] {
        assert_eq!(members(&[wrong]), None, "{wrong}");
    }
}

#[test]
fn the_cluster_secret_is_read_from_a_file_that_must_be_its_only_source() {
    let text =
        "listeners: {cluster: 25672}\ncluster: {node: 1, nodes: ['1@a:25672'], secret_file: key}\n";
    let error = |sources: &Sources| load(sources).expect_err("refused").to_string();
    let dir = ConfigDir::new().with("broker.yaml", text);
    assert!(error(&dir.sources()).contains("key is not a file"));
    let dir = dir.with("key", "\n");
    assert!(error(&dir.sources()).contains("key is empty"));
    let dir = dir.with("key", "hunter2\r\n");
    let mut sources = dir.sources();
    let loaded = load(&sources).expect("no errors");
    assert_eq!(loaded.settings.cluster.secret.reveal(), "hunter2");
    assert!(!format!("{loaded:?}").contains("hunter2"));
    sources.assignments.push(set("cluster.secret=other"));
    assert!(error(&sources).contains("cluster.secret is set too"));
}
