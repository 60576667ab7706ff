//! On SIGTERM the broker closes connections with 320, keeps confirmed messages and exits with 0.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;

use integration_tests::broker_process::is_clean_exit;
use integration_tests::connection::{Incoming, TIMEOUT};
use integration_tests::{
    BrokerProcess, Close, Connection, ConsumerSpec, Properties, Publication, QueueSpec,
};

/// Publishes sent before TERM.
const PUBLISHES: u64 = 20_000;
/// The number of confirms after which SIGTERM is sent.
const CONFIRMED_BEFORE_TERM: usize = 500;

/// The close of a broker that shuts down.
fn shutdown() -> Close {
    let text = "CONNECTION_FORCED - broker forced connection closure with reason 'shutdown'";
    Close::connection(320, text, "")
}

// rabbitmq: 320 on shutdown
#[test]
fn idle_connections_are_closed_with_320_and_the_broker_exits_with_0() {
    let mut broker = BrokerProcess::start();
    let connections = [0, 1, 2].map(|_| broker.connect());
    let channel = connections[1].channel(1);
    let queue = channel.declare(&QueueSpec::transient("").exclusive()).name;
    channel.consume(&ConsumerSpec::of(&queue));
    broker.send_term();
    for connection in &connections {
        assert_eq!(connection.expect_close(0), shutdown());
    }
    let status = broker.wait_for_exit();
    assert!(is_clean_exit(status), "expected exit code 0; got {status}");
}

#[test]
fn unfinished_http_requests_do_not_hold_up_a_stop() {
    let mut broker = BrokerProcess::start();
    let listeners = [broker.metrics(), broker.management(), broker.management()];
    let [mut metrics, mut half_head, mut half_body] =
        listeners.map(|address| TcpStream::connect(address.unwrap()).unwrap());
    for stream in [&mut metrics, &mut half_head] {
        stream.write_all(b"GET / HTTP/1.1\r\nHo").unwrap();
    }
    let head = "PUT /api/vhosts/v HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\
                    Expect: 100-continue\r\n\r\n";
    half_body.write_all(head.as_bytes()).unwrap();
    // The broker is now waiting for the body.
    let mut answer = [0; 12];
    half_body.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"HTTP/1.1 100");
    // A stop that waits for them runs into `shutdown.drain_timeout` and exits with 75.
    let status = broker.terminate();
    assert!(is_clean_exit(status), "expected exit code 0; got {status}");
}

// rabbitmq: confirmed messages survive a shutdown.
#[test]
fn a_publisher_in_flight_keeps_what_was_confirmed() {
    for kind in ["classic", "quorum"] {
        let mut broker = BrokerProcess::start();
        let connection = broker.connect();
        let channel = connection.channel(1);
        let spec = QueueSpec::durable("flight").argument("x-queue-type", kind);
        channel.declare(&spec);
        channel.confirm_select();
        let mut confirmed = BTreeSet::new();
        let mut term_sent = false;
        let mut sent = 0;
        let close = loop {
            // A stopping broker may no longer read, so failed writes are ignored.
            if sent < PUBLISHES {
                let publication = Publication::to_queue("flight", sent.to_string());
                let publication = publication.with(Properties::persistent());
                let bytes = integration_tests::connection::encode_publish(
                    1,
                    &publication,
                    connection.frame_max(),
                );
                sent += u64::from(connection.try_send_bytes(&bytes).is_ok());
            }
            let limit = if sent < PUBLISHES {
                std::time::Duration::ZERO
            } else {
                TIMEOUT
            };
            match connection.receive(limit) {
                None if limit.is_zero() => {}
                Some(Incoming::Method { method, .. }) if method.name == "basic.ack" => {
                    let (tag, multiple) = (method.number(0), method.bit(1));
                    confirmed.extend(if multiple { 1..=tag } else { tag..=tag });
                }
                Some(Incoming::Method { method, .. }) if method.name == "connection.close" => {
                    break method;
                }
                received => panic!("{kind}: expected confirms and a close; got {received:?}"),
            }
            if !term_sent && confirmed.len() >= CONFIRMED_BEFORE_TERM {
                broker.send_term();
                term_sent = true;
            }
        };
        assert_eq!(
            (close.number(0), close.text(1)),
            (320, shutdown().text),
            "{kind}"
        );
        connection.try_send(
            0,
            &integration_tests::Method::new("connection.close-ok", vec![]),
        );
        let status = broker.wait_for_exit();
        assert!(
            is_clean_exit(status),
            "{kind}: expected exit code 0; got {status}"
        );
        broker.restart();
        let channel = broker.channel();
        let kept: Vec<u64> = channel
            .take_all("flight")
            .iter()
            .map(|text| text.parse().expect("A number was published."))
            .collect();
        let wanted: Vec<u64> = (0..kept.len() as u64).collect();
        assert_eq!(
            kept, wanted,
            "{kind}: the messages kept are the first ones, in order"
        );
        let last = confirmed.last().copied().unwrap_or_default();
        assert!(
            last <= kept.len() as u64,
            "{kind}: {last} confirmed, {} there",
            kept.len()
        );
    }
}

// rabbitmq: a shutdown requeues unacked messages.
#[test]
fn a_consumer_in_flight_loses_nothing() {
    for kind in ["classic", "quorum"] {
        let mut broker = BrokerProcess::start();
        let connection = broker.connect();
        let channel = connection.channel(1);
        channel.declare(&QueueSpec::durable("held").argument("x-queue-type", kind));
        let texts: Vec<String> = (0..100).map(|n| n.to_string()).collect();
        channel.put_all("held", &texts);
        channel.prefetch(50);
        channel.consume(&ConsumerSpec::of("held"));
        channel.expect_deliveries(50);
        let status = broker.terminate();
        assert!(
            is_clean_exit(status),
            "{kind}: expected exit code 0; got {status}"
        );
        broker.restart();
        let channel = broker.channel();
        let mut kept = channel.take_all("held");
        kept.sort_by_key(|text| text.parse::<u32>().ok());
        assert_eq!(kept, texts, "{kind}");
    }
}

// The listener is closed after a shutdown.
#[test]
fn a_stopped_broker_refuses_connections() {
    let mut broker = BrokerProcess::start();
    let address = broker.address();
    broker.terminate();
    assert!(
        Connection::try_dial(address).is_err(),
        "expected nobody to listen"
    );
}
