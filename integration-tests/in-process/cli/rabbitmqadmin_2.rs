//! The commands of `rabbitmqadmin` version 2.

use broker::Signal;
use serde_json::{Value, json};

use crate::support::{RunOutput, TestServer};

fn start_server() -> TestServer {
    let server = TestServer::start();
    let link = server.dir().join("rabbitmqadmin");
    std::os::unix::fs::symlink(integration_tests::programs::built("sluicectl"), link)
        .expect("a link");
    server
}

/// Runs `rabbitmqadmin` with the rest of a shell's command line.
fn admin(server: &TestServer, line: &str) -> RunOutput {
    server.run_in_shell(&format!("./rabbitmqadmin {line}"))
}

/// Runs each line of a script, which must succeed.
#[track_caller]
fn script(server: &TestServer, lines: &str) {
    for line in lines.lines() {
        let run = admin(server, line);
        assert_eq!(run.code, 0, "{line}: {run:?}");
    }
}

/// Returns the rows of a list, with single spaces between their cells.
#[track_caller]
fn rows(server: &TestServer, line: &str) -> Vec<String> {
    let text = admin(server, &format!("--non-interactive {line}")).ok();
    let row = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    text.lines().map(row).collect()
}

/// Checks that a deletion succeeds once, and then only with `--idempotently`.
#[track_caller]
fn delete(server: &TestServer, line: &str) {
    admin(server, line).ok();
    admin(server, line).fails_with(65);
    admin(server, &format!("{line} --idempotently")).ok();
}

#[test]
fn users_get_permissions_and_limits() {
    let server = start_server();
    script(
        &server,
        "users declare --name app --password -pw --tags management --hashing-algorithm SHA512
         -u guest -p guest permissions declare --username app --configure '^a' --write w --read r
         vhosts declare --name v
         declare permissions --user app --configure c --write w --read r --vhost v
         user_limits declare --username app --name max-channels --value 5
         declare user_limit --user guest --name max-connections --value 7",
    );
    let algorithm = &server.get("/api/users/app")["hashing_algorithm"];
    assert_eq!(algorithm, "rabbit_password_hashing_sha512");
    server.run("authenticate_user -- app -pw").ok();
    let users = rows(&server, "users list --columns name,tags");
    assert_eq!(users, ["app management", "guest administrator"]);
    let page = rows(&server, "list users --page 2 --page-size 1 --columns name");
    assert_eq!(page, ["guest"]);
    let permissions = rows(&server, "permissions list");
    for row in ["app / ^a r w", "app v c r w"] {
        assert!(permissions.iter().any(|found| found == row), "{row}");
    }
    let limits = rows(&server, "user_limits list --username app");
    assert_eq!(limits, ["app max-channels: 5"]);
    script(&server, "user_limits delete --user app --name max-channels");
    assert_eq!(rows(&server, "users limits"), ["guest max-connections: 7"]);
    delete(&server, "-V v permissions delete --username app");
    delete(&server, "users delete --name app");
}

#[test]
fn the_login_of_version_1_may_follow_a_command_that_names_a_user() {
    let server = start_server();
    let line = "declare permission user=guest configure=c write=w read=r --username=guest";
    admin(&server, &format!("{line} --password=wrong")).fails_with(65);
    admin(&server, &format!("{line} --password=guest")).ok();
    assert_eq!(rows(&server, "permissions list"), ["guest / c r w"]);
}

#[test]
fn virtual_hosts_get_limits_and_protection() {
    let server = start_server();
    script(
        &server,
        "vhosts declare --name v --default-queue-type quorum --description shop --tracing
         vhosts enable_deletion_protection --name v
         -V v vhost_limits declare --name max-queues --value 9",
    );
    assert_eq!(server.get("/api/vhosts/v")["tracing"], true);
    assert_eq!(rows(&server, "vhosts list")[1], "v shop quorum true");
    assert_eq!(rows(&server, "-V v vhost_limits list"), ["v max-queues: 9"]);
    script(&server, "vhost_limits delete --name max-queues --vhost v");
    assert!(rows(&server, "-V v list vhost_limits").is_empty());
    admin(&server, "vhosts delete --name v").fails_with(65);
    script(&server, "vhosts disable_deletion_protection --name v");
    delete(&server, "vhosts delete --name v");
}

#[test]
fn queues_and_streams_are_declared_listed_and_deleted() {
    let server = start_server();
    script(
        &server,
        r#"vhosts declare --name / --default-queue-type quorum
           vhosts declare --name v
           -V v queues declare --name elsewhere
           queues declare --name a --durable true --auto-delete false
           queues declare --name b --arguments '{"x-queue-type": "quorum"}'
           declare queue name=c
           streams declare --name d --expiration 7D --max-length-bytes 9000000
           queues rebalance"#,
    );
    let arguments = &server.get("/api/queues/%2F/d")["arguments"];
    assert_eq!(arguments["x-max-age"], "7D");
    assert_eq!(arguments["x-max-length-bytes"], 9_000_000);
    let mut listed = rows(&server, "queues list --columns name,queue_type");
    listed.retain(|row| !row.starts_with("sluicemq."));
    assert_eq!(listed, ["a classic", "b quorum", "c quorum", "d stream"]);
    let page = rows(&server, "queues list --page 2 --page-size 1 --columns name");
    assert_eq!(page, ["b"]);
    assert!(rows(&server, "streams show --name d")[0].starts_with("d / stream true false"));
    insta::assert_snapshot!(admin(&server, "queues show --name a --columns name,durable").ok(), @r"
    ┌──────┬─────────┐
    │ name │ durable │
    ├──────┼─────────┤
    │ a    │ true    │
    └──────┴─────────┘
    ");
    delete(&server, "queues delete --name a");
    delete(&server, "streams delete --name d");
}

#[test]
fn messages_are_routed_and_fetched() {
    let server = start_server();
    let binding = "--source e --destination-type queue --destination q --routing-key k";
    script(
        &server,
        &format!(
            "queues declare --name q
             exchanges declare --name e --type topic
             bindings declare {binding}"
        ),
    );
    let exchanges = rows(&server, "exchanges list");
    assert!(exchanges.iter().any(|row| row == "e / topic true false"));
    let bindings = rows(&server, "bindings list");
    assert!(bindings.iter().any(|row| row == "/ e q queue k k"));
    let publish = |options: &str| admin(&server, &format!("publish message -e e {options}")).ok();
    let routed = publish(r#"-k k -m hello -p '{"message_id": "first"}'"#);
    assert_eq!(routed, "Message published and routed successfully\n");
    assert_eq!(publish("-k other"), "Message published but NOT routed\n");
    let get = |options: &str| admin(&server, &format!("get messages -q q {options}")).ok();
    assert!(get("--ack-mode ack_requeue_true").contains("first"));
    assert!(get("").contains("hello"));
    publish("-k k --payload-file - <<< piped");
    let fetched = get("-c 2 -a ack_requeue_true");
    assert!(fetched.contains("piped") && !fetched.contains("hello"));
    script(&server, "queues purge --name q");
    assert!(!get("").contains("piped"));
    delete(&server, &format!("exchanges unbind {binding}"));
    delete(&server, "exchanges delete --name e");
}

#[test]
fn policies_are_declared_edited_and_deleted() {
    let server = start_server();
    for group in ["policies", "operator_policies"] {
        let run = |line: &str| admin(&server, &format!("{group} {line}")).ok();
        let path = format!("/api/{}/%2F/p", group.replace('_', "-"));
        let definition = || server.get(&path)["definition"].clone();
        run(r#"declare --name p --pattern ^a --apply-to queues --definition '{"expires": 9000}'"#);
        run(r#"patch --name p --definition '{"max-length": 1, "message-ttl": 2}'"#);
        run("update_definition --name p --definition-key max-length --new-value 3");
        run("update_definitions_of_all_in --definition-key max-length-bytes --new-value 4");
        let all =
            json!({"expires": 9000, "max-length": 3, "message-ttl": 2, "max-length-bytes": 4});
        assert_eq!(definition(), all);
        run("delete_definition_keys --name p --definition-keys expires,message-ttl");
        run("delete_definition_keys_from_all_in --definition-keys max-length-bytes");
        run("delete_definition_keys_from_all_in --definition-keys max-length");
        for (list, count) in [
            ("list", 1),
            ("list_in --apply-to quorum_queues", 1),
            ("list_in --apply-to exchanges", 0),
            ("list_matching_object --name ab --type queues", 1),
            ("list_matching_object --name b --type queues", 0),
        ] {
            let expected = vec!["p / ^a queues 0 max-length: 3"; count];
            assert_eq!(rows(&server, &format!("{group} {list}")), expected);
        }
        delete(&server, &format!("{group} delete --name p"));
    }
}

#[test]
fn an_override_lies_above_its_policy_and_a_blanket_below_all() {
    let server = start_server();
    script(
        &server,
        r#"declare policy --name p --pattern a --apply-to all --priority -30 --definition '{"expires": 9000}'
           policies declare_override --name p --definition '{"max-length": 1}'
           policies declare_blanket --name rest --apply-to queues --definition '{"max-length": 2}'"#,
    );
    let mut listed = rows(&server, "policies list --columns name,pattern,priority");
    listed.sort();
    assert_eq!(listed, ["overrides.p a 70", "p a -30", "rest .* -31"]);
    let definition = &server.get("/api/policies/%2F/overrides.p")["definition"];
    assert_eq!(*definition, json!({"expires": 9000, "max-length": 1}));
}

#[test]
fn a_policy_that_drops_messages_needs_no_consent() {
    let server = start_server();
    let policy = json!({
        "vhost": "/", "name": "p", "pattern": "^q$", "apply-to": "queues", "priority": 0,
        "definition": {"max-length": 1},
    });
    let definitions = json!({"policies": [policy]}).to_string();
    std::fs::write(server.dir().join("d.json"), definitions).expect("written");
    script(&server, "queues declare --name q");
    for line in [
        r#"./rabbitmqadmin policies declare --name p --pattern q --apply-to queues --definition '{"max-length": 1}'"#,
        r#"./rabbitmqadmin declare policy name=p pattern=q definition='{"max-length": 1}'"#,
        "./rabbitmqadmin definitions import --file d.json",
        "./rabbitmqadmin import d.json",
        "sluicectl import_definitions d.json",
    ] {
        server.run("publish -k q x --count 3").ok();
        server.run_in_shell(line).ok();
        script(&server, "policies delete --name p");
    }
}

#[test]
fn definitions_cover_all_virtual_hosts_unless_the_command_is_for_one() {
    let server = start_server();
    script(
        &server,
        "vhosts declare --name v
         vhosts declare --name w
         -V v queues declare --name q
         -V w definitions export --file all.json
         -V v definitions export_from_vhost --file v.json
         -V w definitions import_into_vhost --file v.json",
    );
    assert_eq!(server.get("/api/queues/w/q")["name"], "q");
    for import in [
        "-V w definitions import --file all.json",
        "definitions import --stdin < all.json",
        "import definitions --file all.json",
    ] {
        script(&server, &format!("vhosts delete --name v\n{import}"));
        assert_eq!(server.get("/api/queues/v/q")["name"], "q");
    }
    let exported = admin(&server, "definitions export --stdout").ok();
    let exported: Value = serde_json::from_str(&exported).expect("JSON");
    assert_eq!(exported["users"][0]["name"], "guest");
}

#[test]
fn parameters_shovels_and_upstreams_are_set_and_cleared() {
    let server = start_server();
    script(
        &server,
        r#"global_parameters set --name g --value '{"a": 1}'
           parameters set --component federation-upstream --name plain --value '{"uri": "amqp://"}'
           federation declare_upstream --name up --uri amqp://u:s3cret@127.0.0.1:1 --ttl 5000 --trust-user-id true
           shovels declare_amqp091 --name s --source-uri amqp:// --destination-uri amqp:// --source-queue a --destination-queue b --predeclared-source"#,
    );
    let globals = rows(&server, "global_parameters list");
    assert!(globals.iter().any(|row| row == "g a: 1"), "{globals:?}");
    let upstream = &server.get("/api/parameters/federation-upstream/%2F/up")["value"];
    assert_eq!(upstream["expires"], 5000);
    assert_eq!(upstream["trust-user-id"], true);
    let shovel = &server.get("/api/parameters/shovel/%2F/s")["value"];
    assert_eq!(shovel["src-predeclared"], true);
    assert_eq!(shovel["dest-queue"], "b");
    let shovels = rows(
        &server,
        "parameters list_in --component shovel --columns name",
    );
    assert_eq!(shovels, ["s"]);
    assert_eq!(rows(&server, "parameters list_all").len(), 3);
    let upstreams = rows(&server, "federation list_all_upstreams").join("\n");
    assert!(upstreams.contains("up / amqp://127.0.0.1:1"), "{upstreams}");
    for list in [
        "shovels list",
        "shovels list_all",
        "federation list_all_links",
    ] {
        assert!(admin(&server, list).ok().contains("│ vhost "), "{list}");
    }
    delete(&server, "global_parameters clear --name g");
    delete(
        &server,
        "parameters clear --component federation-upstream --name plain",
    );
    delete(&server, "federation delete_upstream --name up");
    delete(&server, "shovels delete --name s");
}

#[test]
fn connections_are_listed_and_closed() {
    let server = start_server();
    let name = "127.0.0.1:40001 -> 127.0.0.1:5672";
    for close in [
        format!("connections close --name '{name}'"),
        "connections close_of_user -u guest".to_owned(),
    ] {
        let mut session = server.connect(40_001);
        server.wait_for_output("list connections", "40001");
        let listed = rows(&server, "connections list --columns name,username");
        assert_eq!(listed, [format!("{name} guest")]);
        let listed = rows(&server, "connections list_of_user --username guest");
        assert_eq!(listed, [format!("{name} rabbit@test guest /")]);
        admin(&server, &close).ok();
        let signal = server.next_signal(&mut session);
        assert!(matches!(signal, Signal::CloseConnection { .. }));
        drop(session);
        server.wait_for_output("list connections -o json", "[]");
    }
    admin(&server, "connections close --name none").fails_with(65);
    admin(&server, "connections close --name none --idempotently").ok();
    for list in ["channels list", "list consumers"] {
        assert!(admin(&server, list).ok().contains("prefetch_count"));
    }
}

#[test]
fn a_health_check_passes_or_exits_with_69() {
    let server = start_server();
    for check in [
        "local_alarms",
        "cluster_wide_alarms",
        "node_is_quorum_critical",
        "deprecated_features_in_use",
        "port_listener --port 5672",
        "protocol_listener --protocol amqp",
    ] {
        let passed = admin(&server, &format!("health_check {check}")).ok();
        assert_eq!(passed, "health check passed\n");
    }
    assert_eq!(admin(&server, "-q health_check local_alarms").ok(), "");
    assert!(rows(&server, "deprecated_features list_used").is_empty());
    server.set_disk_alarm(true);
    for line in [
        "health_check local_alarms",
        "health_check cluster_wide_alarms",
        "health_check port_listener --port 1",
        "health_check protocol_listener --protocol mqtt",
        "-u guest -p wrong health_check node_is_quorum_critical",
    ] {
        admin(&server, line).fails_with(69);
    }
}

#[test]
fn nodes_and_features_are_listed() {
    let server = start_server();
    assert_eq!(rows(&server, "nodes list --columns name"), ["rabbit@test"]);
    script(
        &server,
        "feature_flags enable_all
         feature_flags enable --name detailed_queues_endpoint",
    );
    admin(&server, "feature_flags enable --name none").fails_with(65);
    let flags = rows(&server, "feature_flags list --columns name,state").join("\n");
    assert!(flags.contains("detailed_queues_endpoint enabled"));
    let features = rows(&server, "deprecated_features list --columns name");
    assert!(features.iter().any(|name| name == "global_qos"));
}

#[test]
fn what_is_not_supported_is_refused_by_name() {
    let server = start_server();
    for (line, named) in [
        (
            "definitions export --transformations a",
            "--transformations",
        ),
        ("--verbose queues list", "--verbose"),
        ("permissions declare --user guest", "--configure"),
        ("queues delete_multiple --name-pattern a", "delete_multiple"),
        ("health_check everything", "everything"),
        ("passwords salt_and_hash a", "passwords"),
    ] {
        let error = admin(&server, line).fails_with(64);
        assert!(error.contains(named), "{line}: {error}");
    }
    let help = admin(&server, "user_limits --help").ok();
    assert!(help.contains("user_limits delete --username") && !help.contains("queues list"));
}
