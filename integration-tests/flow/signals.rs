//! Which flow-control signals each client receives, and what the broker logs.

use std::time::Duration;

use integration_tests::connection::TIMEOUT;
use integration_tests::{
    BrokerProcess, Connection, ConsumerSpec, Login, Method, Properties, Publication, QueueSpec,
    SettingsFile, expect_soon,
};

use crate::declare;

fn expect_logged(broker: &BrokerProcess, words: &str) {
    expect_soon(words, &true, || broker.stderr_tail().contains(words));
}

#[test]
fn the_log_uses_qpids_messages() {
    let broker = BrokerProcess::start_with(&["log.level=info"]);
    let channel = broker.channel();
    let spec = QueueSpec::durable("MyQueue")
        .argument("x-qpid-capacity", 1_000)
        .argument("x-qpid-flow-resume-capacity", 800);
    channel.declare(&spec);
    for _ in 0..4 {
        channel.put("MyQueue", &"x".repeat(400));
    }
    expect_logged(
        &broker,
        "[vh(/)/qu(MyQueue)] QUE-1003 : Overfull : Size : 1,200 bytes, Capacity : 1,000",
    );
    expect_logged(
        &broker,
        "/)/ch:1] CHN-1005 : Flow Control Enforced (Queue MyQueue)",
    );
    channel.purge("MyQueue");
    expect_logged(
        &broker,
        "[vh(/)/qu(MyQueue)] QUE-1004 : Underfull : Size : 0 bytes, Resume Capacity : 800",
    );
    expect_logged(&broker, "/)/ch:1] CHN-1006 : Flow Control Removed");
}

fn aware(awareness: bool) -> Login {
    let login = Login::default();
    let capabilities = login.capabilities.with("channel_flow_aware", awareness);
    Login {
        capabilities,
        ..Login::default()
    }
}

#[test]
fn channel_flow_goes_to_clients_that_say_they_obey_it_and_to_no_other() {
    let broker = BrokerProcess::start();
    let control = broker.channel();
    declare(&control, "q", 1, 0);
    let obedient = Connection::open_as(broker.address(), &aware(true)).channel(1);
    let other = broker.channel();
    // Make the queue overfull, so that each publisher is blocked at its first message.
    control.put("q", "x");
    control.put("q", "x");
    control.sync();
    obedient.put("q", "x");
    other.put("q", "x");
    let (flow, _) = obedient.wait_for(&["channel.flow"]);
    assert!(!flow.bit(0));
    obedient.send(&Method::new("channel.flow-ok", vec![false.into()]));
    other.connection().expect_quiet();
    // The parked messages are enqueued once the first ones have been consumed.
    let mut got = 0;
    while got < 4 {
        got += usize::from(control.take("q").is_some());
    }
    let (flow, _) = obedient.wait_for(&["channel.flow"]);
    assert!(flow.bit(0));
    obedient.send(&Method::new("channel.flow-ok", vec![true.into()]));
    obedient.sync();
    other.sync();
}

#[test]
fn no_answer_to_channel_flow_and_a_wrong_one_change_nothing() {
    let broker = BrokerProcess::start();
    let control = broker.channel();
    declare(&control, "q", 1, 0);
    control.put("q", "x");
    control.put("q", "x");
    control.sync();
    let silent = Connection::open_as(broker.address(), &aware(true)).channel(1);
    let wrong = Connection::open_as(broker.address(), &aware(true)).channel(1);
    for channel in [&silent, &wrong] {
        channel.put("q", "x");
        channel.wait_for(&["channel.flow"]);
    }
    wrong.send(&Method::new("channel.flow-ok", vec![true.into()]));
    // Both remain blocked, and their other methods still get replies.
    for channel in [&silent, &wrong] {
        channel.put("q", "x");
        channel.sync();
    }
    assert_eq!(control.ready("q"), 2);
    let mut got = 0;
    while got < 6 {
        got += usize::from(control.take("q").is_some());
    }
    for channel in [&silent, &wrong] {
        let (flow, _) = channel.wait_for(&["channel.flow"]);
        assert!(flow.bit(0));
        channel.sync();
    }
}

#[test]
fn connection_blocked_needs_the_clients_capability() {
    let broker = BrokerProcess::start_with(&["memory.high_watermark=0"]);
    let login = Login::without_capabilities();
    let incapable = Connection::open_as(broker.address(), &login).channel(1);
    let other = broker.channel();
    incapable.declare(&QueueSpec::durable("q"));
    for channel in [&incapable, &other] {
        channel.put("q", "x");
    }
    other.connection().wait_for(0, &["connection.blocked"]);
    incapable.sync();
    incapable.connection().expect_quiet();
}

#[test]
fn an_alarm_is_reported_once_and_stops_those_who_only_publish() {
    let broker = BrokerProcess::start_with(&["memory.high_watermark=0"]);
    let publisher = broker.channel();
    let both = broker.channel();
    // A connection gets `connection.blocked` only after it publishes.
    publisher.declare(&QueueSpec::durable("q"));
    both.declare(&QueueSpec::durable("mine"));
    both.consume(&ConsumerSpec::of("mine"));
    for channel in [&publisher, &both] {
        channel.put("q", "x");
        channel.put("q", "x");
        let (blocked, _) = channel.connection().wait_for(0, &["connection.blocked"]);
        assert_eq!(blocked.text(0), "low on memory");
    }
    // The broker keeps reading from a connection that has a consumer.
    both.sync();
    assert_eq!(both.ready("q"), 0, "nothing comes in");
    // A publish-only connection is read briefly once a second, so a call still gets its reply.
    publisher.sync();
}

#[test]
fn a_blocked_client_is_not_closed_for_missed_heartbeats() {
    let broker = BrokerProcess::start_with(&["flow.park_memory=1KiB"]);
    let control = broker.channel();
    declare(&control, "q", 1, 0);
    let login = Login {
        heartbeat_s: 1,
        ..Login::default()
    };
    let held = Connection::open_as(broker.address(), &login).channel(1);
    for _ in 0..20 {
        held.put("q", &"x".repeat(200));
    }
    held.connection().wait_for(0, &["connection.blocked"]);
    // Without flow control, missed heartbeats would close this connection after three seconds.
    std::thread::sleep(Duration::from_secs(4));
    let mut got = 0;
    while got < 20 {
        got += usize::from(control.take("q").is_some());
    }
    held.connection().wait_for(0, &["connection.unblocked"]);
    held.sync();
}

#[test]
fn the_hold_timeout_nacks_or_closes_only_the_channel() {
    let broker = BrokerProcess::start_with(&["flow.hold_timeout=300ms"]);
    let connection = broker.connect();
    let (plain, confirming, consumer) = (
        connection.channel(1),
        connection.channel(2),
        connection.channel(3),
    );
    declare(&consumer, "q", 1, 0);
    consumer.declare(&QueueSpec::durable("mine"));
    consumer.consume(&ConsumerSpec::of("mine"));
    confirming.confirm_select();
    for _ in 0..4 {
        confirming.put("q", "x");
    }
    let outcomes = confirming.outcomes();
    assert_eq!(outcomes, [(1, true), (2, true), (3, false), (4, false)]);
    plain.put("q", "x");
    let close = plain.expect_close();
    assert_eq!(close.code, 406);
    assert!(
        close
            .text
            .ends_with("flow control of queue 'q' in vhost '/' ignored or timed out"),
        "{}",
        close.text
    );
    // The consumer on the same connection still works.
    confirming.put("mine", "still there");
    assert_eq!(consumer.expect_texts(1), ["still there"]);
    let full = Publication::to_queue("q", "x").mandatory();
    confirming.publish(&full);
    let returned = confirming.expect_return();
    assert_eq!(
        (returned.code, returned.text.as_str()),
        (311, "queue 'q' full")
    );
}

#[test]
fn a_commit_is_answered_when_the_queue_has_capacity() {
    let broker = BrokerProcess::start();
    let connection = broker.connect();
    let (channel, other) = (connection.channel(1), connection.channel(2));
    declare(&channel, "q", 1, 0);
    channel.call(&Method::new("tx.select", Vec::new()));
    for _ in 0..4 {
        channel.put("q", "x");
    }
    channel.send(&Method::new("tx.commit", Vec::new()));
    // A consumer on the same connection frees the capacity.
    other.consume(&ConsumerSpec::of("q").no_ack());
    assert_eq!(other.expect_texts(4).len(), 4);
    channel
        .connection()
        .wait_within(1, &["tx.commit-ok"], TIMEOUT)
        .expect("The commit must be answered.");
}

#[test]
fn a_direct_reply_of_a_held_channel_is_not_held() {
    let broker = BrokerProcess::start_with(&["log.level=info"]);
    let requester = broker.channel();
    declare(&requester, "full", 1, 0);
    requester.declare(&QueueSpec::durable("requests"));
    requester.consume(&ConsumerSpec::of("amq.rabbitmq.reply-to").no_ack());
    let wants_reply = Properties {
        reply_to: Some("amq.rabbitmq.reply-to".to_owned()),
        ..Properties::default()
    };
    let request = Publication::to_queue("requests", "question").with(wants_reply);
    requester.publish(&request);
    let responder = broker.channel();
    let reply_to = responder.get_soon("requests").properties.reply_to;
    let reply_to = reply_to.expect("The request names its reply address.");
    for _ in 0..3 {
        responder.put("full", "x");
    }
    expect_logged(&broker, "Flow Control Enforced (Queue full)");
    responder.put(&reply_to, "answer");
    assert_eq!(requester.expect_delivery().text(), "answer");
}

#[test]
fn limits_of_memory_and_disk_change_while_the_broker_runs() {
    let settings = SettingsFile::new("");
    let broker = settings.start_broker(&["log.level=info"]);
    let publisher = broker.channel();
    publisher.declare(&QueueSpec::durable("q"));
    for (text, reason) in [
        ("memory: {high_watermark: 0}", "low on memory"),
        ("disk: {free_limit: 1000TiB}", "low on disk"),
    ] {
        settings.write(text);
        expect_logged(
            &broker,
            &format!("{} alarm set: publishers are blocked", &reason[7..]),
        );
        publisher.put("q", "x");
        let (blocked, _) = publisher.connection().wait_for(0, &["connection.blocked"]);
        assert_eq!(blocked.text(0), reason);
        settings.write("{}");
        publisher
            .connection()
            .wait_for(0, &["connection.unblocked"]);
        publisher.sync();
    }
    publisher.expect_ready("q", 2);
}
