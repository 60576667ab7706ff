//! Compatibility with RabbitMQ's command-line tools: messages, columns and exit codes.

use broker::Signal;
use broker_core::Refusal;

use crate::support::{RunOutput, TestServer};

#[test]
fn list_queues_has_the_output_of_rabbitmqctl() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    server.run("publish -k q x").ok();
    insta::assert_snapshot!(server.run("list_queues name messages").ok(), @r"
    Timeout: 60.0 seconds ...
    Listing queues for vhost / ...
    name	messages
    q	1
    ");
    assert_eq!(server.run("list-queues -q name").ok(), "name\nq\n");
    assert_eq!(server.run("list_queues -s messages name").ok(), "1\tq\n");
    assert_eq!(
        server.run("list_queues --formatter json").ok(),
        "[\n{\"messages\":1,\"name\":\"q\"}\n]\n"
    );
    assert_eq!(server.run("list_queues -q -p unknown").ok(), "");
    server.run("list_queues bogus").fails_with(64);
}

#[test]
fn a_compatible_command_is_one_step_from_the_main_help_and_has_its_own() {
    let server = TestServer::start();
    assert!(
        server
            .run("--help")
            .ok()
            .contains("sluicectl help rabbitmqctl")
    );
    for line in ["help rabbitmqctl", "help all"] {
        assert!(server.run(line).ok().contains("quorum_status"));
    }
    for line in ["help add_user", "add_user --help", "add-user -h"] {
        let help = server.run(line).ok();
        assert!(help.contains("add_user USER [PASSWORD]"), "{help}");
        assert!(!help.contains("list_queues"), "{help}");
    }
}

#[test]
fn user_commands_have_the_output_and_exit_codes_of_rabbitmqctl() {
    let server = TestServer::start();
    server.run("add_user bob pw").ok();
    server.run("add_user bob pw").fails_with(70);
    server.run("set_user_tags bob monitoring").ok();
    server
        .run_words(&["set_permissions", "-p", "/", "bob", ".*", ".*", ".*"])
        .ok();
    assert_eq!(
        server.run("list_users -s").ok(),
        "bob\t[monitoring]\nguest\t[administrator]\n"
    );
    assert_eq!(server.run("authenticate_user -q bob pw").ok(), "Success\n");
    server.run("authenticate_user bob wrong").fails_with(65);
    server.run("add_user without-a-password").fails_with(65);
    server.run("change_password bob new").ok();
    assert_eq!(server.run("authenticate_user -q bob new").ok(), "Success\n");
    server.run("change_password nobody x").fails_with(67);
    server.run("set_user_limits bob {\"max-channels\":5}").ok();
    assert_eq!(
        server.run("list_user_limits -q --user bob").ok(),
        "{\"max-channels\":5}\n"
    );
    server.run("delete_user bob").ok();
    server.run("delete_user bob").ok();
}

#[test]
fn the_operator_can_change_and_delete_a_protected_user() {
    let server = TestServer::start();
    server.run("add_user bob pw").ok();
    server.run("set_user_tags bob protected").ok();
    server.run("change_password bob new").ok();
    assert_eq!(server.run("authenticate_user -q bob new").ok(), "Success\n");
    server.run("set_user_tags bob monitoring protected").ok();
    server.run("delete_user bob").ok();
    assert_eq!(server.run("list_users -s").ok(), "guest\t[administrator]\n");
}

#[test]
fn nodes_are_printed_as_json() {
    let server = TestServer::start();
    let printed = |line: &str| -> serde_json::Value {
        serde_json::from_str(&server.run(line).ok()).expect("JSON")
    };
    let cluster = printed("cluster_status --formatter json");
    assert_eq!(cluster["running_nodes"], serde_json::json!(["rabbit@test"]));
    let version = &cluster["versions"]["rabbit@test"]["rabbitmq_version"];
    assert_eq!(version, "4.4.0");
}

#[test]
fn policies_and_limits_are_set_listed_and_cleared() {
    let server = TestServer::start();
    server
        .run_words(&[
            "set_policy",
            "p",
            "^a",
            "{\"max-length\":5}",
            "--apply-to",
            "queues",
        ])
        .ok();
    insta::assert_snapshot!(server.run("list_policies").ok(), @r#"
    Listing policies for vhost "/" ...
    vhost	name	pattern	apply-to	definition	priority
    /	p	^a	queues	{"max-length":5}	0
    "#);
    let rows = server.run("list_policies --formatter json").ok();
    assert!(
        rows.contains(r#""definition":"{\"max-length\":5}""#),
        "{rows}"
    );
    server
        .run_words(&["set_policy", "odd", "^a", "{\"bogus\":5}"])
        .fails_with(69);
    server.run("clear_policy p").ok();
    let printed = server.run("clear_policy p").fails_with(69);
    assert!(printed.contains("Parameter does not exist"), "{printed}");
    server
        .run_words(&["set_vhost_limits", "{\"max-queues\":5}"])
        .ok();
    assert_eq!(
        server.run("list_vhost_limits -q").ok(),
        "{\"max-queues\":5}\n"
    );
    server.run("clear_vhost_limits").ok();
    assert_eq!(server.run("list_vhost_limits -q").ok(), "{}\n");
}

#[test]
fn checks_print_rabbitmqs_messages_and_fail_with_69() {
    let server = TestServer::start();
    let line = |line: &str| server.run(&format!("{line} -q")).ok();
    assert_eq!(line("ping"), "Ping succeeded\n");
    assert_eq!(
        line("check_running"),
        "RabbitMQ on node rabbit@test is fully booted and running\n"
    );
    assert_eq!(
        line("check_alarms"),
        "Node rabbit@test reported no alarms, local or clusterwide\n"
    );
    assert_eq!(
        line("check_virtual_hosts"),
        "Node rabbit@test reported all vhosts as running\n"
    );
    assert_eq!(
        line("check_port_listener 5672"),
        "A listener for port 5672 is running on node rabbit@test.\n"
    );
    server.run("check_port_listener 1").fails_with(69);
    assert_eq!(line("await_startup"), "");
    assert!(line("cluster_status").contains("Running Nodes\n\nrabbit@test\n"));
}

#[test]
fn health_needs_no_login() {
    let server = TestServer::start();
    let health = format!("http://{}", server.metrics);
    let run = |line: &str| {
        let mut command = server.command();
        command
            .env("SLUICECTL_URL", format!("http://{}", server.api))
            .env("SLUICECTL_HEALTH_URL", &health)
            .env("SLUICECTL_PASSWORD", "changed since");
        RunOutput::of(command.args(line.split(' ')).output().expect("the program"))
    };
    assert_eq!(run("health ready").ok(), "ready: ok\n");
    assert_eq!(run("health live").ok(), "live: ok\n");
    assert_eq!(run("ping -q").ok(), "Ping succeeded\n");
    assert!(run("check_running -q").ok().contains("fully booted"));
    assert_eq!(run("await_startup -q").ok(), "");
    assert!(run("list_queues -q").code != 0, "the login is refused");
}

#[test]
fn the_login_defaults_to_rabbitmq_default_user() {
    let server = TestServer::start();
    let secret = server.dir().join("secret");
    std::fs::write(&secret, "guest\n").expect("written");
    let run = |key: &str, value: &str| {
        let mut command = server.command();
        command
            .env("SLUICECTL_URL", format!("http://{}", server.api))
            .env("RABBITMQ_DEFAULT_USER", "guest")
            .env(key, value)
            .args(["whoami", "-o", "name"]);
        RunOutput::of(command.output().expect("the program"))
    };
    let printed = run("RABBITMQ_DEFAULT_PASS_FILE", &secret.to_string_lossy());
    assert_eq!(printed.ok(), "guest\n");
    // The local operator key still works if the password has changed or the user was deleted.
    assert_eq!(run("RABBITMQ_DEFAULT_PASS", "wrong").ok(), "operator\n");
}

#[test]
fn a_missing_queue_has_the_codes_that_scripts_test_for() {
    let server = TestServer::start();
    server.run("delete_queue none").fails_with(64);
    server.run("purge_queue none").fails_with(65);
    server.run("quorum_status none").fails_with(65);
    server.run("delete_vhost none").fails_with(65);
}

#[cfg(unix)]
#[test]
fn the_program_name_selects_the_emulated_tool() {
    let server = TestServer::start();
    let link = |name: &str| {
        let path = server.dir().join(name);
        std::os::unix::fs::symlink(integration_tests::programs::built("sluicectl"), &path)
            .expect("a link");
        path
    };
    let url = format!("http://{}", server.api);
    let run = |program: &std::path::Path, words: &[&str]| {
        let mut command = std::process::Command::new(program);
        command
            .env_clear()
            .env("SLUICECTL_URL", &url)
            .env("SLUICECTL_CONFIG", server.dir().join("c.yaml"));
        RunOutput::of(command.args(words).output().expect("the program"))
    };
    let ctl = link("rabbitmqctl");
    assert!(
        run(&ctl, &["status"])
            .ok()
            .starts_with("Status of node rabbit@test ...\nRuntime\n")
    );
    let admin = link("rabbitmqadmin");
    run(
        &admin,
        &["declare", "queue", "--name", "q", "--type", "quorum"],
    )
    .ok();
    run(&admin, &["purge", "queue", "--name", "q"]).ok();
    assert_eq!(
        run(&ctl, &["-s", "list_queues", "name", "type"]).ok(),
        "q\tquorum\n"
    );
}

#[test]
fn alarm_thresholds_can_be_changed_at_run_time() {
    let server = TestServer::start();
    insta::assert_snapshot!(server.run("set_vm_memory_high_watermark 0 -q").ok(), @"");
    let printed = server.run("check_alarms").fails_with(69);
    assert!(printed.contains("Memory alarm"), "{printed}");
    server
        .run("set_vm_memory_high_watermark absolute 900GiB -q")
        .ok();
    server.run("set_disk_free_limit mem_relative 0 -q").ok();
    server.run("check_alarms").ok();
    server.run("set_disk_free_limit 900TiB -q").ok();
    let printed = server.run("check_alarms").fails_with(69);
    assert!(printed.contains("disk space alarm"), "{printed}");
    server.run("set_disk_free_limit mem_relative 0 -q").ok();
    let alarm = "{resource_limit, memory, node()}";
    let raise = format!("eval rabbit_alarm:set_alarm({{{alarm}, []}}).");
    assert_eq!(server.run(&raise).ok(), "ok\n");
    let printed = server.run("check_alarms").fails_with(69);
    assert!(printed.contains("Memory alarm"), "{printed}");
    let end = format!("eval rabbit_alarm:clear_alarm({alarm}).");
    assert_eq!(server.run(&end).ok(), "ok\n");
    server.run("check_alarms").ok();
    for wrong in [
        "set_vm_memory_high_watermark much",
        "set_vm_memory_high_watermark",
        "set_disk_free_limit 5 apples",
        "set_disk_free_limit 5apples",
    ] {
        server.run(wrong).fails_with(64);
    }
}

#[test]
fn clients_get_the_reason_when_an_operator_closes_their_connection() {
    let server = TestServer::start();
    let printed = |closing: &[&str]| {
        let mut session = server.connect(40_001);
        // A new connection is not listed at once.
        while !server
            .run("list_connections -q name")
            .ok()
            .contains("40001")
        {}
        server.run_words(closing).ok();
        match server.next_signal(&mut session) {
            Signal::CloseConnection {
                refusal: Refusal::ClosedByOperator { reason },
            } => reason.to_string(),
            other => panic!("{other:?}"),
        }
    };
    let name = "127.0.0.1:40001 -> 127.0.0.1:5672";
    assert_eq!(printed(&["close_connection", name, "too old"]), "too old");
    assert_eq!(printed(&["close_all_connections", "moving"]), "moving");
    assert_eq!(
        printed(&["close_all_user_connections", "guest", "für heute"]),
        "für heute"
    );
    assert_eq!(
        printed(&["close", "connection", name, "--reason", "a\nb"]),
        "a b"
    );
    let without = printed(&["close_connection", name, ""]);
    assert_eq!(without, "Closed via management plugin");
}

#[test]
fn a_password_that_fits_into_no_path_is_hashed() {
    let server = TestServer::start();
    let hash = server.run_words(&["hash_password", "-q", ""]).ok();
    assert_eq!(hash.trim_end().len(), 48, "{hash}");
}

#[test]
fn a_pre_hashed_password_is_stored_as_the_hash() {
    let server = TestServer::start();
    let hash = server.run("hash_password -q pw").ok();
    let hash = hash.trim_end();
    server
        .run_words(&["add_user", "bob", hash, "--pre-hashed-password"])
        .ok();
    server.run("authenticate_user bob pw").ok();
    server
        .run_words(&["authenticate_user", "bob", hash])
        .fails_with(65);
    server
        .run("add_user eve !!! --pre-hashed-password")
        .fails_with(64);
}

#[test]
fn close_all_connections_stops_at_the_limit() {
    let server = TestServer::start();
    let _sessions = [40_001, 40_002, 40_003].map(|port| server.connect(port));
    while server.run("list_connections -s name").ok().lines().count() < 3 {}
    server
        .run("close_all_connections --limit many x")
        .fails_with(64);
    let closed = server
        .run("close_all_connections -q --global --limit 2 x")
        .ok();
    assert_eq!(closed, "Closed 2 connections\n");
}

#[test]
fn quorum_status_names_the_node() {
    let server = TestServer::start();
    server.run("declare queue q --type quorum").ok();
    let shown = server.run("quorum_status q").ok();
    assert!(shown.contains("q on node rabbit@test ..."), "{shown}");
}

#[test]
fn the_alarm_checks_fail_during_an_alarm() {
    let server = TestServer::start();
    let shown = server.run("check_local_alarms").ok();
    assert!(shown.contains("reported no local alarms"), "{shown}");
    server.run("set_vm_memory_high_watermark 0").ok();
    for check in ["check_local_alarms", "check_alarms"] {
        let shown = server.run(check).fails_with(69);
        assert!(
            shown.contains("Memory alarm on node rabbit@test"),
            "{shown}"
        );
    }
    server.run("health local-alarms").fails_with(69);
}

#[test]
fn wait_fails_if_the_process_ends_before_the_broker_is_ready() {
    let server = TestServer::start();
    let link = server.dir().join("rabbitmqctl");
    std::os::unix::fs::symlink(integration_tests::programs::built("sluicectl"), &link)
        .expect("a link");
    let wait = |pid: u32, timeout: &str| {
        let mut command = std::process::Command::new(&link);
        command
            .env_clear()
            .env("SLUICECTL_CONFIG", server.dir().join("contexts.yaml"))
            .env("SLUICECTL_URL", format!("http://{}", server.api))
            .args(["wait", "--pid", &pid.to_string(), "--timeout", timeout]);
        crate::support::RunOutput::of(command.output().expect("the program"))
    };
    wait(std::process::id(), "30").ok();
    wait(0, "30").fails_with(64);

    server.run("suspend_listeners").ok();
    let mut ended = server
        .command()
        .arg("--version")
        .spawn()
        .expect("a process");
    ended.wait().expect("its exit status");
    let error = wait(ended.id(), "30").fails_with(69);
    assert!(error.contains("is not running"), "{error}");
    wait(std::process::id(), "0.2").fails_with(75);
}

#[test]
fn an_option_is_applied_or_refused() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    for line in [
        "delete_queue q --dry-run",
        "delete_queue q --if-emtpy yes",
        "delete_queue q --timeout soon",
        "export_definitions --format erlang",
        "rebalance classic",
        "memory_breakdown --unit apples",
    ] {
        server.run(line).fails_with(64);
    }
    assert_eq!(
        server.run("list_queues -s --local -n rabbit name").ok(),
        "q\n"
    );
    assert!(
        server
            .run("memory_breakdown --unit MB")
            .ok()
            .contains(" mb ")
    );
}
