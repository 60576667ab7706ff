//! Our own grammar.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::{Ran, Stage};

#[test]
fn queues_are_declared_listed_and_deleted() {
    let stage = Stage::set();
    stage.run("declare queue orders --type quorum").ok();
    stage
        .run("declare queue --name audit -a x-max-length=5")
        .ok();
    insta::assert_snapshot!(stage.run("list queues").ok(), @r"
    VHOST  NAME    TYPE     STATE    READY  UNACKED  CONSUMERS  POLICY  PROBLEMS
    /      audit   classic  running      0        0          0
    /      orders  quorum   running      0        0          0
    ");
    insta::assert_snapshot!(
        stage.run("queues list --columns name,arguments.x-max-length -o csv").ok(),
        @r"
    name,arguments.x-max-length
    audit,5
    orders,
    "
    );
    assert_eq!(stage.run("list queues --name ^or -o name").ok(), "orders\n");
    stage.run("delete queue orders").ok();
    assert_eq!(stage.run("list queues -o name").ok(), "audit\n");
}

#[test]
fn a_message_goes_in_and_comes_out() {
    let stage = Stage::set();
    stage.run("declare queue q").ok();
    stage
        .run("publish -k q hello --property message_id=m1 --header try=1")
        .ok();
    insta::assert_snapshot!(stage.run("get q").ok(), @r"
    exchange ''  key 'q'  5 bytes
      headers: try=1
      message_id: m1
    hello
    ");
    let peeked = stage
        .run("peek q --columns state,message.payload -o csv")
        .ok();
    assert_eq!(peeked, "state,message.payload\nready,hello\n");
    assert_eq!(
        stage
            .run("consume q --until-empty --columns payload -o csv")
            .ok(),
        "payload\nhello\n"
    );
    stage.run("wait empty q").ok();
}

#[test]
fn a_queue_is_paused_and_resumed() {
    let stage = Stage::set();
    stage.run("declare queue q").ok();
    let state = || stage.run("list queues --columns state -o csv").ok();
    stage.run("queue pause q").ok();
    assert_eq!(state(), "state\npaused\n");
    let why = stage.run("queue why q").ok();
    assert!(why.starts_with("q: the queue is paused"), "{why}");
    let online = stage.run("list_queues name state --online").ok();
    assert!(online.contains("paused"), "{online}");
    stage.run("queue resume q").ok();
    assert_eq!(state(), "state\nrunning\n");
    stage.run("queue pause none").fails_with(65);
}

#[test]
fn a_paused_queue_with_messages_is_not_reported_as_empty() {
    let stage = Stage::set();
    stage.run("declare queue q").ok();
    stage.run("queue pause q").ok();
    assert_eq!(stage.run("get q").err, "the queue is empty\n");
    stage.run("consume q --until-empty").ok();

    stage.run("publish -k q hello").ok();
    let note = stage.run("get q").err;
    assert!(note.starts_with("the queue is paused"), "{note}");
    let error = stage.run("consume q --until-empty").fails_with(65);
    assert!(error.contains("is paused and still has"), "{error}");

    stage.run("queue resume q").ok();
    assert_eq!(stage.run("consume q --until-empty -o name").ok(), "hello\n");
}

#[test]
fn limits_on_sizes_accept_units() {
    let stage = Stage::set();
    let limits = || stage.run("list_vhost_limits").ok();
    stage.run("declare vhost-limit max-disk 10GiB").ok();
    let before = limits();
    assert!(before.contains("10737418240"), "{before}");
    for limit in ["max-disk 10G", "max-disk 1.5", "max-queues 1kB"] {
        let error = stage
            .run(&format!("declare vhost-limit {limit}"))
            .fails_with(64);
        assert!(error.contains("is not a valid value for limit"), "{error}");
    }
    assert_eq!(limits(), before);
    stage.run("declare vhost-limit max-disk -1").ok();
    assert_ne!(limits(), before);
}

#[test]
fn what_no_queue_takes_is_a_failure_with_the_next_step() {
    let stage = Stage::set();
    insta::assert_snapshot!(stage.run("publish -k nowhere x").fails_with(65), @r"
    error: the message was not routed to any queue
      why:  exchange '' has no route for key 'nowhere'
      next: sluicectl route --exchange '' --key 'nowhere'
    ");
}

#[test]
fn bindings_are_made_and_removed_by_what_they_say() {
    let stage = Stage::set();
    stage.run("declare queue q").ok();
    stage.run("declare exchange x --type topic").ok();
    stage.run("bind x q --key a.#").ok();
    let listed = || {
        stage
            .run("list bindings --columns source,destination,routing_key -o csv")
            .ok()
    };
    assert_eq!(listed(), "source,destination,routing_key\n,q,q\nx,q,a.#\n");
    stage.run("unbind x q --key a.#").ok();
    assert_eq!(listed(), "source,destination,routing_key\n,q,q\n");
    stage.run("unbind x q --key a.#").fails_with(65);
}

#[test]
fn a_missing_queue_is_told_with_the_next_step() {
    let stage = Stage::set();
    insta::assert_snapshot!(stage.run("purge none").fails_with(65), @r"
    error: failed to purge queue 'none' in vhost '/'
      why:  object not found
    ");
}

#[test]
fn a_broker_that_is_not_there_is_told_apart_from_a_wrong_password() {
    let stage = Stage::set();
    let refused = stage
        .run("status --user guest --password wrong")
        .fails_with(65);
    assert!(refused.contains("wrong user name or password"), "{refused}");
    // Port 9 of the loopback: nobody listens there.
    let absent = stage.run("status --url http://127.0.0.1:9").fails_with(69);
    assert!(
        absent.starts_with("error: cannot connect to the broker at http://127.0.0.1:9"),
        "{absent}"
    );
}

#[test]
fn definitions_travel_through_a_file_and_differences_show() {
    let stage = Stage::set();
    stage.run("declare queue q").ok();
    stage.run("definitions export all.yaml").ok();
    stage.run("definitions diff all.yaml").ok();
    stage.run("delete queue q").ok();
    stage.run("declare queue other").ok();
    let differs = stage.run("definitions diff all.yaml");
    assert_eq!(differs.code, 65);
    insta::assert_snapshot!(differs.out, @r"
    + queues / q
    - queues / other
    ");
    stage.run("definitions import all.yaml").ok();
    assert_eq!(stage.run("list queues -o name").ok(), "other\nq\n");
}

#[test]
fn arguments_at_the_nesting_limit_travel_through_json_and_yaml_files() {
    let stage = Stage::set();
    let lists = |levels: usize| format!("{}1{}", "[".repeat(levels), "]".repeat(levels));
    stage
        .run(&format!("declare queue q -a deep={}", lists(99)))
        .ok();
    for file in ["all.json", "all.yaml"] {
        stage.run(&format!("definitions export {file}")).ok();
        stage.run("delete queue q").ok();
        stage.run(&format!("definitions import {file}")).ok();
        stage.run(&format!("definitions diff {file}")).ok();
        let listed = stage.run("list queues -o json").ok();
        let dense: String = listed.split_whitespace().collect();
        assert!(dense.contains(&lists(99)), "{file}: {dense}");
    }
    let too_deep = format!(r#"{{"queues": {}}}"#, lists(200));
    std::fs::write(stage.folder().join("deep.json"), too_deep).expect("written");
    let error = stage.run("definitions import deep.json").fails_with(65);
    assert!(error.contains("the limit of 100 levels"), "{error}");
}

#[test]
fn waiting_ends_with_an_own_code_when_the_time_is_over() {
    let stage = Stage::set();
    stage.run("wait ready").ok();
    stage.run("wait queue none --timeout 0.3").fails_with(75);
}

#[test]
fn policies_users_and_limits_are_set_and_cleared() {
    let stage = Stage::set();
    stage
        .run("declare policy p --pattern ^a --key max-length=5 --priority 2")
        .ok();
    stage
        .run("users add bob --secret pw --tags monitoring")
        .ok();
    stage.run("permissions set bob --write ^a").ok();
    stage.run("declare vhost-limit max-queues 9").ok();
    insta::assert_snapshot!(stage.run("list policies").ok(), @r"
    VHOST  NAME  PATTERN  APPLY TO  PRIORITY  DEFINITION
    /      p     ^a       queues           2  max-length=5
    ");
    insta::assert_snapshot!(stage.run("list permissions --columns user,write -o csv").ok(), @r"
    user,write
    bob,^a
    guest,.*
    ");
    for line in [
        "delete policy p",
        "permissions clear bob",
        "users rm bob",
        "delete vhost-limit max-queues",
    ] {
        stage.run(line).ok();
    }
    assert_eq!(stage.run("list users -o name").ok(), "guest\n");
}

#[test]
fn completions_are_written_for_four_shells() {
    let stage = Stage::set();
    for shell in ["bash", "zsh", "fish", "powershell"] {
        let script = Ran::of(
            stage
                .command()
                .args(["completions", shell])
                .output()
                .expect("a run"),
        );
        assert!(script.ok().contains("redrive"), "{shell}");
    }
}

#[test]
fn a_wrong_word_is_a_fault_of_usage() {
    let stage = Stage::set();
    let told = stage.run("lsit queues").fails_with(64);
    assert!(told.contains("list"), "{told}");
}

#[test]
fn manual_pages_are_written_for_every_subcommand() {
    let stage = Stage::set();
    stage.run("man-pages man1").ok();
    for name in ["sluicectl.1", "sluicectl-policy-check.1"] {
        let page = std::fs::read_to_string(stage.folder().join("man1").join(name));
        assert!(page.expect(name).contains(".SH SYNOPSIS"), "{name}");
    }
}

#[test]
fn numbers_that_cannot_be_used_are_usage_errors() {
    let stage = Stage::set();
    let error = stage.run("status --watch nan").fails_with(64);
    assert!(error.contains("a number of seconds"), "{error}");
    let error = stage.run("dev cluster 3 --amqp-port 65534").fails_with(64);
    assert!(error.contains("exceed port 65535"), "{error}");
}

#[test]
fn a_client_that_leaks_channels_is_listed_as_an_incident_with_the_next_step() {
    let stage = Stage::set();
    let session = stage.connect(40_001);
    let open = |number| session.open_channel(number).expect("a channel");
    let _leaked = Vec::from_iter((1..=1_100).map(open));
    assert_eq!(stage.run("list incidents -o name").ok(), "channel-leak\n");
    let listed = stage.run("list incidents").ok();
    for part in ["127.0.0.1:40001", "has 1000 channels", "close each channel"] {
        assert!(listed.contains(part), "{listed}");
    }
}

#[test]
fn status_and_doctor_show_the_current_problems_and_succeed() {
    let stage = Stage::set();
    assert!(stage.run("status").ok().ends_with("\nno problems\n"));
    stage.raise_disk_alarm();
    let deadline = Instant::now() + Duration::from_secs(30);
    let alarm = "\n1 problem\ncritical  node rabbit@test is blocking all publishers";
    while !stage.run("status").ok().contains(alarm) {
        assert!(Instant::now() < deadline, "the alarm is not shown");
        std::thread::sleep(Duration::from_millis(100));
    }
    let json = |line: &str| serde_json::from_str::<Value>(&stage.run(line).ok()).expect("JSON");
    assert_eq!(json("status -o json")["problems"]["total"], 1);
    let risks = json("doctor -o json");
    assert_eq!(risks[0]["grade"], "NOW");
    assert_eq!(risks[0]["problem"]["kind"], "disk-alarm");
    assert_ne!(risks[1]["grade"], "NOW", "{risks}");
}
