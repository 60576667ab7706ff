//! Tests of successful and failing handshakes.

use std::assert_matches;

use amqp::protocol::{AMQPClass, connection};
use amqp::{PROTOCOL_HEADER, Table, Value};

use super::client::{Closed, Received, capabilities, channel_open, connection_close, frame};
use super::*;

/// Asserts that the stream ends without another frame.
async fn ends_silently(client: &mut Client) {
    assert_eq!(client.receive().await, Received::End);
}

#[tokio::test]
async fn a_good_handshake_opens_and_closes() {
    let fixture = TestBroker::new().await;
    let (mut client, served) = fixture.connect();
    client.handshake().await;
    client.close().await;
    served.await.expect("the task ends by itself");
}

#[tokio::test]
async fn unsupported_protocol_header_is_answered_with_the_supported_one() {
    let fixture = TestBroker::new().await;
    for header in [
        b"GET / HT",
        b"AMQP\x00\x01\x00\x00",
        b"AMQP\x03\x01\x00\x00",
        b"AMQP\x00\x00\x0a\x00",
    ] {
        let (mut client, served) = fixture.connect();
        client.send(header).await;
        assert_eq!(client.bytes(9).await, PROTOCOL_HEADER, "{header:?}");
        drop(client);
        served.await.expect("the task ends by itself");
    }
}

#[tokio::test]
async fn the_0_9_header_is_served() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = fixture.connect();
    client.send(b"AMQP\x01\x01\x00\x09").await;
    let start = client.method(0).await;
    assert_matches!(
        start,
        AMQPClass::Connection(connection::AMQPMethod::Start(_))
    );
}

#[tokio::test]
async fn peer_that_disconnects_within_the_protocol_header_is_dropped() {
    let fixture = TestBroker::new().await;
    let (mut client, served) = fixture.connect();
    client.send(b"AMQ").await;
    client.end().await;
    ends_silently(&mut client).await;
    served.await.expect("the task ends by itself");
}

#[tokio::test]
async fn amqplain_logs_in() {
    let fixture = TestBroker::new().await;
    let mut login = Table::new();
    login.push("LOGIN", Value::from("guest"));
    login.push("PASSWORD", Value::from("guest"));
    let mut response = Vec::new();
    login.encode(&mut response);
    let (mut client, _) = fixture.connect();
    let tune = client.log_in("AMQPLAIN", &response, &Table::new()).await;
    assert_eq!((tune.channel_max, tune.frame_max), (2047, 131_072));
}

#[tokio::test]
async fn wrong_password_is_reported_to_clients_with_authentication_failure_close() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = fixture.connect();
    client
        .start_ok("PLAIN", b"\0guest\0wrong", &capabilities())
        .await;
    assert_eq!(
        client.closed().await,
        Closed {
            channel: 0,
            code: 403,
            text: "ACCESS_REFUSED - Login was refused using authentication mechanism PLAIN. \
                   For details see the broker logfile."
                .to_owned(),
            at: (0, 0),
        }
    );
    ends_silently(&mut client).await;
}

#[tokio::test]
async fn other_login_failures_end_silently() {
    let fixture = TestBroker::new().await;
    for (mechanism, response, properties) in [
        ("PLAIN", &b"\0guest\0wrong"[..], Table::new()),
        ("PLAIN", b"guest", capabilities()),
        ("NONSENSE", b"\0guest\0guest", capabilities()),
    ] {
        let (mut client, _) = fixture.connect();
        client.start_ok(mechanism, response, &properties).await;
        ends_silently(&mut client).await;
    }
}

#[tokio::test]
async fn tune_ok_values_outside_the_offer_are_named_in_the_close() {
    let fixture = TestBroker::new().await;
    for (channel_max, frame_max, text) in [
        (
            0,
            8192,
            "channel_max = 0 (no limit) is higher than the maximum allowed value (2047)",
        ),
        (
            2048,
            8192,
            "channel_max = 2048 is higher than the maximum allowed value (2047)",
        ),
        (
            1,
            4095,
            "frame_max = 4095 is lower than the minimum allowed value (4096)",
        ),
        (
            1,
            131_073,
            "frame_max = 131073 is higher than the maximum allowed value (131072)",
        ),
        (
            1,
            0,
            "frame_max = 0 (no limit) is higher than the maximum allowed value (131072)",
        ),
    ] {
        let (mut client, _) = fixture.connect();
        client
            .log_in("PLAIN", b"\0guest\0guest", &capabilities())
            .await;
        client.tune_ok(channel_max, frame_max, 0).await;
        // Most clients send this without waiting.
        client.open_vhost("/").await;
        let text = format!("NOT_ALLOWED - negotiated {text}");
        assert_eq!(
            client.closed().await,
            Closed {
                channel: 0,
                code: 530,
                text,
                at: (10, 31)
            }
        );
        ends_silently(&mut client).await;
    }
}

#[tokio::test]
async fn the_smallest_frame_size_of_the_protocol_is_accepted() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = fixture.connect();
    client
        .log_in("PLAIN", b"\0guest\0guest", &capabilities())
        .await;
    client.tune_ok(10, 4096, 0).await;
    client.open_vhost("/").await;
    client.method(0).await;
    client.open_channel(1).await;
    client.declare(1, "q").await;
    let body = vec![3; 50_000];
    client.publish(1, "q", &body).await;
    // `get` checks that no frame is larger than was negotiated.
    let Received::GetOk { body: got, .. } = client.get(1, "q").await else {
        panic!("a message")
    };
    assert_eq!(got, body);
}

#[tokio::test]
async fn an_unknown_vhost_is_named() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = fixture.connect();
    client
        .log_in("PLAIN", b"\0guest\0guest", &Table::new())
        .await;
    client.tune_ok(1, 8192, 0).await;
    client.open_vhost("nowhere").await;
    assert_eq!(
        client.closed().await,
        Closed {
            channel: 0,
            code: 530,
            text: "NOT_ALLOWED - vhost nowhere not found".to_owned(),
            at: (10, 40),
        }
    );
    client.send_method(0, client::connection_close_ok()).await;
    ends_silently(&mut client).await;
}

#[tokio::test]
async fn methods_out_of_order_end_silently() {
    let fixture = TestBroker::new().await;
    for bytes in [
        // channel.open, a heartbeat with payload, an oversized frame, an unknown class
        frame(1, 1, &[0, 20, 0, 10, 0]),
        frame(8, 0, b"x"),
        frame(1, 0, &[0; 8193]),
        frame(1, 0, &[1, 1, 0, 1]),
    ] {
        let (mut client, _) = fixture.connect();
        client.send(&PROTOCOL_HEADER).await;
        client.method(0).await;
        client.send(&bytes).await;
        ends_silently(&mut client).await;
    }
}

#[tokio::test]
async fn close_before_connection_open_gets_close_ok() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = fixture.connect();
    client
        .log_in("PLAIN", b"\0guest\0guest", &Table::new())
        .await;
    client.send_method(0, connection_close()).await;
    assert_eq!(
        client.receive().await,
        Received::Method(0, client::connection_close_ok())
    );
    client.end().await;
    ends_silently(&mut client).await;
}

#[tokio::test]
async fn methods_may_be_pipelined_after_connection_open() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = fixture.connect();
    client
        .log_in("PLAIN", b"\0guest\0guest", &Table::new())
        .await;
    let mut bytes = Vec::new();
    let tune_ok = connection::TuneOk {
        channel_max: 1,
        frame_max: 8192,
        heartbeat: 0,
    };
    let open = connection::Open {
        virtual_host: "/".into(),
    };
    for method in [
        AMQPClass::Connection(connection::AMQPMethod::TuneOk(tune_ok)),
        AMQPClass::Connection(connection::AMQPMethod::Open(open)),
    ] {
        amqp::encode_method(&mut bytes, 0, &method);
    }
    amqp::encode_method(&mut bytes, 1, &channel_open());
    client.send(&bytes).await;
    client.method(0).await;
    assert_eq!(
        client.receive().await,
        Received::Method(1, client::channel_open_ok())
    );
}

#[tokio::test]
async fn silent_peer_is_dropped_at_the_handshake_timeout() {
    let fixture = TestBroker::new().await;
    let (mut silent, _) = fixture.connect();
    let (mut half, _) = fixture.connect();
    half.send(&PROTOCOL_HEADER).await;
    half.method(0).await;
    // Pause the clock, so that it skips ahead to the timeout.
    tokio::time::pause();
    ends_silently(&mut silent).await;
    ends_silently(&mut half).await;
}
