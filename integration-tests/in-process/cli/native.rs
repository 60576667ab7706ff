//! The native commands of `sluicectl`.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::{RunOutput, TestServer};

#[test]
fn queues_are_declared_listed_and_deleted() {
    let server = TestServer::start();
    server.run("declare queue orders --type quorum").ok();
    server
        .run("declare queue --name audit -a x-max-length=5")
        .ok();
    insta::assert_snapshot!(server.run("list queues").ok(), @r"
    VHOST  NAME    TYPE     STATE    READY  UNACKED  CONSUMERS  POLICY  PROBLEMS
    /      audit   classic  running      0        0          0
    /      orders  quorum   running      0        0          0
    ");
    insta::assert_snapshot!(
        server.run("queues list --columns name,arguments.x-max-length -o csv").ok(),
        @r"
    name,arguments.x-max-length
    audit,5
    orders,
    "
    );
    assert_eq!(
        server.run("list queues --name ^or -o name").ok(),
        "orders\n"
    );
    server.run("delete queue orders").ok();
    assert_eq!(server.run("list queues -o name").ok(), "audit\n");
}

#[test]
fn scheduled_messages_are_listed() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    server
        .run("publish -k q later --header x-opt-delivery-time=9000000000000")
        .ok();
    insta::assert_snapshot!(server.run("list queues").ok(), @r"
    VHOST  NAME  TYPE     STATE    READY  UNACKED  DELAYED  CONSUMERS  POLICY  PROBLEMS
    /      q     classic  running      0        0        1          0
    ");
}

#[test]
fn a_published_message_is_shown_by_get_peek_and_consume() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    server
        .run("publish -k q hello --property message_id=m1 --header try=1")
        .ok();
    insta::assert_snapshot!(server.run("get q").ok(), @r"
    exchange ''  key 'q'  5 bytes
      delivery_mode: 2
      headers: try=1
      message_id: m1
    hello
    ");
    let peeked = server
        .run("peek q --columns state,message.payload -o csv")
        .ok();
    assert_eq!(peeked, "state,message.payload\nready,hello\n");
    assert_eq!(
        server
            .run("consume q --until-empty --columns payload -o csv")
            .ok(),
        "payload\nhello\n"
    );
    server.run("wait empty q").ok();
}

#[test]
fn a_queue_is_paused_and_resumed() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    let state = || server.run("list queues --columns state -o csv").ok();
    server.run("queue pause q").ok();
    assert_eq!(state(), "state\npaused\n");
    let why = server.run("queue why q").ok();
    assert!(why.starts_with("q: the queue is paused"), "{why}");
    let online = server.run("list_queues name state --online").ok();
    assert!(online.contains("paused"), "{online}");
    server.run("queue resume q").ok();
    assert_eq!(state(), "state\nrunning\n");
    server.run("queue pause none").fails_with(65);
}

#[test]
fn a_paused_queue_with_messages_is_not_reported_as_empty() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    server.run("queue pause q").ok();
    assert_eq!(server.run("get q").err, "the queue is empty\n");
    server.run("consume q --until-empty").ok();

    server.run("publish -k q hello").ok();
    let note = server.run("get q").err;
    assert!(note.starts_with("the queue is paused"), "{note}");
    let error = server.run("consume q --until-empty").fails_with(65);
    assert!(error.contains("is paused and still has"), "{error}");

    server.run("queue resume q").ok();
    assert_eq!(
        server.run("consume q --until-empty -o name").ok(),
        "hello\n"
    );
}

#[test]
fn limits_on_sizes_accept_units() {
    let server = TestServer::start();
    let limits = || server.run("list_vhost_limits").ok();
    server.run("declare vhost-limit max-disk 10GiB").ok();
    let before = limits();
    assert!(before.contains("10737418240"), "{before}");
    for limit in ["max-disk 10G", "max-disk 1.5", "max-queues 1kB"] {
        let error = server
            .run(&format!("declare vhost-limit {limit}"))
            .fails_with(64);
        assert!(error.contains("is not a valid value for limit"), "{error}");
    }
    assert_eq!(limits(), before);
    server.run("declare vhost-limit max-disk -1").ok();
    assert_ne!(limits(), before);
}

#[test]
fn an_unroutable_publish_fails_with_the_next_step() {
    let server = TestServer::start();
    insta::assert_snapshot!(server.run("publish -k nowhere x").fails_with(65), @r"
    error: the message was not routed to any queue
      why:  exchange '' has no route for key 'nowhere'
      next: sluicectl route --exchange '' --key 'nowhere'
    ");
}

#[test]
fn bindings_are_identified_by_source_destination_and_key() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    server.run("declare exchange x --type topic").ok();
    server.run("bind x q --key a.#").ok();
    let listed = || {
        server
            .run("list bindings --columns source,destination,routing_key -o csv")
            .ok()
    };
    assert_eq!(listed(), "source,destination,routing_key\n,q,q\nx,q,a.#\n");
    server.run("unbind x q --key a.#").ok();
    assert_eq!(listed(), "source,destination,routing_key\n,q,q\n");
    server.run("unbind x q --key a.#").fails_with(65);
}

#[test]
fn a_missing_queue_is_reported_with_the_next_step() {
    let server = TestServer::start();
    insta::assert_snapshot!(server.run("purge none").fails_with(65), @r"
    error: failed to purge queue 'none' in vhost '/'
      why:  object not found
    ");
}

#[test]
fn an_unreachable_broker_is_distinguished_from_a_wrong_password() {
    let server = TestServer::start();
    let refused = server
        .run("status --user guest --password wrong")
        .fails_with(65);
    assert!(refused.contains("wrong user name or password"), "{refused}");
    // Port 9 of the loopback: nobody listens there.
    let absent = server.run("status --url http://127.0.0.1:9").fails_with(69);
    assert!(
        absent.starts_with("error: cannot connect to the broker at http://127.0.0.1:9"),
        "{absent}"
    );
}

#[test]
fn definitions_are_exported_compared_and_imported() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    server.run("definitions export all.yaml").ok();
    server.run("definitions diff all.yaml").ok();
    server.run("delete queue q").ok();
    server.run("declare queue other").ok();
    let differs = server.run("definitions diff all.yaml");
    assert_eq!(differs.code, 65);
    insta::assert_snapshot!(differs.out, @r"
    + queues / q
    - queues / other
    ");
    let planned = server.run("definitions import all.yaml --dry-run");
    assert_eq!(planned.ok(), "+ queues / q\n");
    server.run("definitions import all.yaml").ok();
    assert_eq!(server.run("list queues -o name").ok(), "other\nq\n");
}

#[test]
fn arguments_at_the_nesting_limit_round_trip_through_json_and_yaml() {
    let server = TestServer::start();
    let lists = |levels: usize| format!("{}1{}", "[".repeat(levels), "]".repeat(levels));
    server
        .run(&format!("declare queue q -a deep={}", lists(99)))
        .ok();
    for file in ["all.json", "all.yaml"] {
        server.run(&format!("definitions export {file}")).ok();
        server.run("delete queue q").ok();
        server.run(&format!("definitions import {file}")).ok();
        server.run(&format!("definitions diff {file}")).ok();
        let listed = server.run("list queues -o json").ok();
        let dense: String = listed.split_whitespace().collect();
        assert!(dense.contains(&lists(99)), "{file}: {dense}");
    }
    let too_deep = format!(r#"{{"queues": {}}}"#, lists(200));
    std::fs::write(server.dir().join("deep.json"), too_deep).expect("written");
    let error = server.run("definitions import deep.json").fails_with(65);
    assert!(error.contains("the limit of 100 levels"), "{error}");
}

#[test]
fn wait_exits_with_75_on_timeout() {
    let server = TestServer::start();
    server.run("wait ready").ok();
    server.run("wait queue none --timeout 0.3").fails_with(75);
}

#[test]
fn policies_users_and_limits_are_set_and_cleared() {
    let server = TestServer::start();
    server
        .run("declare policy p --pattern ^a --key max-length=5 --priority 2")
        .ok();
    server
        .run("users add bob --secret pw --tags monitoring")
        .ok();
    server.run("permissions set bob --write ^a").ok();
    server.run("declare vhost-limit max-queues 9").ok();
    insta::assert_snapshot!(server.run("list policies").ok(), @r"
    VHOST  NAME  PATTERN  APPLY TO  PRIORITY  DEFINITION
    /      p     ^a       queues           2  max-length=5
    ");
    insta::assert_snapshot!(server.run("list permissions --columns user,write -o csv").ok(), @r"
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
        server.run(line).ok();
    }
    assert_eq!(server.run("list users -o name").ok(), "guest\n");
}

#[test]
fn completions_are_written_for_four_shells() {
    let server = TestServer::start();
    for shell in ["bash", "zsh", "fish", "powershell"] {
        let script = RunOutput::of(
            server
                .command()
                .args(["completions", shell])
                .output()
                .expect("a run"),
        );
        assert!(script.ok().contains("redrive"), "{shell}");
    }
}

#[test]
fn a_wrong_argument_is_a_usage_error() {
    let server = TestServer::start();
    let printed = server.run("lsit queues").fails_with(64);
    assert!(printed.contains("list"), "{printed}");
}

#[test]
fn manual_pages_are_written_for_every_subcommand() {
    let server = TestServer::start();
    server.run("man-pages man1").ok();
    for name in ["sluicectl.1", "sluicectl-policy-check.1"] {
        let page = std::fs::read_to_string(server.dir().join("man1").join(name));
        assert!(page.expect(name).contains(".SH SYNOPSIS"), "{name}");
    }
}

#[test]
fn numbers_that_cannot_be_used_are_usage_errors() {
    let server = TestServer::start();
    let error = server.run("status --watch nan").fails_with(64);
    assert!(error.contains("a number of seconds"), "{error}");
    let error = server.run("dev cluster 3 --amqp-port 65534").fails_with(64);
    assert!(error.contains("exceed port 65535"), "{error}");
}

#[test]
fn a_client_that_leaks_channels_is_listed_as_an_incident_with_the_next_step() {
    let server = TestServer::start();
    let session = server.connect(40_001);
    let open = |number| session.open_channel(number).expect("a channel");
    let _leaked = Vec::from_iter((1..=1_100).map(open));
    assert_eq!(server.run("list incidents -o name").ok(), "channel-leak\n");
    let listed = server.run("list incidents").ok();
    for part in ["127.0.0.1:40001", "has 1000 channels", "close each channel"] {
        assert!(listed.contains(part), "{listed}");
    }
    let of_cluster = server.run("list incidents --all-nodes").ok();
    assert!(of_cluster.contains("NODE") && !listed.contains("NODE"));
}

#[test]
fn status_and_doctor_show_the_current_problems_and_succeed() {
    let server = TestServer::start();
    assert!(server.run("status").ok().ends_with("\nno problems\n"));
    server.set_disk_alarm(true);
    let deadline = Instant::now() + Duration::from_secs(30);
    let alarm = "\n1 problem\ncritical  node rabbit@test is blocking all publishers";
    while !server.run("status").ok().contains(alarm) {
        assert!(Instant::now() < deadline, "the alarm is not shown");
        std::thread::sleep(Duration::from_millis(100));
    }
    let json = |line: &str| serde_json::from_str::<Value>(&server.run(line).ok()).expect("JSON");
    assert_eq!(json("status -o json")["problems"]["total"], 1);
    let risks = json("doctor -o json");
    assert_eq!(risks[0]["grade"], "NOW");
    assert_eq!(risks[0]["problem"]["kind"], "disk-alarm");
    assert_ne!(risks[1]["grade"], "NOW", "{risks}");
}
