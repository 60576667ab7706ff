//! `close-ok` means that everything published without confirms is stored.

use integration_tests::connection::{Incoming, Scope, TIMEOUT};
use integration_tests::request::{channel_close, connection_close};
use integration_tests::{
    BrokerProcess, Channel, Close, Connection, ConsumerSpec, Login, QueueSpec, SettingsFile,
    expect_soon,
};

use crate::declare;

const TIMED_OUT: &str =
    "PRECONDITION_FAILED - flow control of queue 'q' in vhost '/' ignored or timed out";

/// Declares the queue `q` and makes it overfull with the messages `a` and `b`.
fn fill(broker: &BrokerProcess) -> Channel {
    let control = broker.channel();
    declare(&control, "q", 1, 0);
    control.put_all("q", ["a", "b"]);
    control
}

/// Returns the names of the methods that arrive until the socket ends.
fn methods_until_end(connection: &Connection) -> Vec<&'static str> {
    let mut names = Vec::new();
    loop {
        match connection.receive(TIMEOUT).expect("The socket must end.") {
            Incoming::Method { method, .. } => names.push(method.name),
            Incoming::Heartbeat => {}
            Incoming::Gone => return names,
        }
    }
}

#[test]
fn a_channel_close_waits_while_its_deliveries_are_requeued_and_other_channels_work() {
    let broker = BrokerProcess::start();
    let control = fill(&broker);
    control.declare(&QueueSpec::durable("jobs"));
    control.put_all("jobs", ["job"]);
    let publisher = broker.channel();
    let other = publisher.connection().channel(2);
    publisher.get_soon("jobs");
    publisher.put("q", "c");
    publisher.send(&channel_close());
    other.expect_ready("jobs", 1);
    publisher.connection().expect_quiet();

    other.consume(&ConsumerSpec::of("q").no_ack());
    publisher.wait_for(&["channel.close-ok"]);
    assert_eq!(other.expect_texts(3), ["a", "b", "c"]);
    publisher.connection().channel(1).sync();
    publisher.connection().close();
}

#[test]
fn a_connection_close_waits_for_spilled_messages_of_a_channel_that_closed_before() {
    let broker = BrokerProcess::start_with(&["flow.park_memory=1KiB"]);
    let control = fill(&broker);
    let login = Login::without_capabilities();
    let publisher = Connection::open_as(broker.address(), &login).channel(1);
    let connection = publisher.connection();
    // The socket of a client that has fetched a message is read while it is blocked.
    publisher.declare(&QueueSpec::durable("empty"));
    assert!(publisher.get("empty").is_none());
    for _ in 0..10 {
        publisher.put("q", &"x".repeat(500));
    }
    publisher.sync();
    publisher.send(&channel_close());
    connection.send(0, &connection_close());
    connection.expect_quiet();

    control.consume(&ConsumerSpec::of("q").no_ack());
    publisher.wait_for(&["channel.close-ok"]);
    connection.wait_for(0, &["connection.close-ok"]);
    assert_eq!(control.expect_texts(12).len(), 12);
}

#[test]
fn a_close_waits_for_the_end_of_an_alarm_and_heartbeats_continue() {
    let settings = SettingsFile::new("disk: {free_limit: 1000TiB}");
    let broker = settings.start_broker(&["flow.hold_timeout=100ms"]);
    let login = Login {
        heartbeat_s: 1,
        ..Login::default()
    };
    let publisher = Connection::open_as(broker.address(), &login).channel(1);
    let connection = publisher.connection();
    publisher.declare(&QueueSpec::durable("q"));
    publisher.put("q", "m");
    connection.wait_for(0, &["connection.blocked"]);
    connection.send(0, &connection_close());
    for _ in 0..4 {
        let received = connection.receive(TIMEOUT);
        assert!(
            matches!(received, Some(Incoming::Heartbeat)),
            "{received:?}"
        );
    }
    settings.write("{}");
    connection.wait_for(0, &["connection.close-ok"]);
    assert_eq!(broker.channel().ready("q"), 1);
}

#[test]
fn the_hold_timeout_closes_the_connection_without_close_ok() {
    let broker = BrokerProcess::start_with(&["flow.hold_timeout=1s"]);
    let _control = fill(&broker);
    let publishers = [(); 2].map(|()| broker.channel());
    for publisher in &publishers {
        publisher.put("q", "c");
    }
    publishers[0].send(&channel_close());
    publishers[1].connection().send(0, &connection_close());
    for publisher in &publishers {
        let connection = publisher.connection();
        let close = connection.expect_close(0);
        assert_eq!(close, Close::connection(406, TIMED_OUT, ""));
        let rest = methods_until_end(connection);
        assert!(
            !rest.iter().any(|name| name.ends_with("close-ok")),
            "{rest:?}"
        );
    }
}

#[test]
fn a_close_that_crosses_the_error_of_a_hold_timeout_fails() {
    let broker = BrokerProcess::start_with(&["flow.hold_timeout=100ms"]);
    let _control = fill(&broker);
    let publisher = broker.channel();
    publisher.put("q", "c");
    // The client does not answer this close, as if it had not read it yet.
    publisher.wait_for(&["channel.close"]);
    let close = publisher.refused(&channel_close());
    assert_eq!(close, Close::connection(406, TIMED_OUT, ""));

    // A client that has acknowledged the error closes as usual.
    let informed = broker.channel();
    informed.put("q", "c");
    assert_eq!(informed.expect_close().scope, Scope::Channel);
    informed.connection().close();
}

#[test]
fn a_channel_number_can_be_reopened_while_its_close_waits() {
    let broker = BrokerProcess::start();
    let control = fill(&broker);
    let publisher = broker.channel();
    let connection = publisher.connection();
    publisher.put("q", "c");
    publisher.send(&channel_close());
    connection.channel(1).sync();
    connection.send(0, &connection_close());
    connection.expect_quiet();
    control.consume(&ConsumerSpec::of("q").no_ack());
    connection.wait_for(0, &["connection.close-ok"]);
    connection.expect_quiet();
    assert_eq!(control.expect_texts(3), ["a", "b", "c"]);
}

#[test]
fn a_connection_close_does_not_wait_for_its_own_exclusive_queue() {
    let broker = BrokerProcess::start();
    let publisher = broker.channel();
    let spec = QueueSpec::transient("mine").exclusive();
    publisher.declare(&spec.argument("x-capacity-messages", 1));
    for _ in 0..4 {
        publisher.put("mine", "m");
    }
    assert_eq!(publisher.ready("mine"), 2);
    publisher.connection().close();
}

#[test]
fn a_stop_fails_a_waiting_close_and_logs_the_messages_that_it_gives_up() {
    let mut broker = BrokerProcess::start();
    fill(&broker).connection().close();
    let [waiting, gone] = [(); 2].map(|()| broker.channel());
    for publisher in [&waiting, &gone] {
        publisher.put("q", "c");
        publisher.sync();
        publisher.connection().send(0, &connection_close());
    }
    gone.connection().drop_socket();
    broker.send_term();
    let connection = waiting.connection();
    connection.wait_for(0, &["connection.close"]);
    // Not even a close that crosses the broker's gets a reply.
    connection.send(0, &connection_close());
    assert_eq!(methods_until_end(connection), [""; 0]);
    connection.drop_socket();
    assert!(broker.wait_for_exit().success());
    expect_soon("the messages are logged", &true, || {
        let log = broker.stderr_tail();
        let mut lines = log.lines();
        lines.any(|line| line.contains("node_stopped") && line.contains("messages=2"))
    });
}
