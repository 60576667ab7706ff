//! Tests of broker signals, of clients that do not read, and of publish rate limits.

use amqp::protocol::{AMQPClass, channel, connection};
use amqp::{FrameDecoder, Method, Table, Value};
use broker::{SessionOptions, Signal};
use broker_core::Refusal;
use bytes::Buf;

use super::client::{Received, capabilities, frame};
use super::*;
use crate::client_capabilities::ClientCapabilities;
use crate::close_reason::CloseReason;
use crate::frame_handler::FrameHandler;
use crate::handshake::TuneParameters;
use crate::outbox::FrameOutbox;
use crate::write_buffer::WriteBuffer;

/// A connection without a socket, with channel 1 open.
struct HandlerFixture {
    handler: FrameHandler,
    outbox: Arc<FrameOutbox>,
}

impl HandlerFixture {
    async fn new(fixture: &TestBroker, properties: &Table) -> Self {
        let tuned = TuneParameters {
            channel_max: 10,
            frame_max: 8192,
            heartbeat_s: 0,
        };
        let outbox = Arc::new(FrameOutbox::new(tuned.frame_max));
        let address = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5672);
        let session = fixture
            .context
            .broker
            .open_session(SessionOptions {
                user: UserName::new("guest"),
                vhost: VhostName::new("/"),
                peer: address,
                local: address,
                client_properties: properties.clone(),
                outbox: outbox.clone(),
                channel_max: tuned.channel_max,
                frame_max: tuned.frame_max,
                heartbeat_s: tuned.heartbeat_s,
                mechanism: "PLAIN".to_owned(),
                tls: None,
            })
            .expect("a session");
        let traits = ClientCapabilities::of(properties);
        let options = &fixture.context.options;
        let serving = FrameHandler::new(Arc::new(session), outbox.clone(), tuned, traits, options);
        let mut bare = Self {
            handler: serving,
            outbox,
        };
        bare.handle_input(&frame(1, 1, &[0, 20, 0, 10, 0]))
            .await
            .expect("channel.open");
        bare.sent_methods();
        bare
    }

    async fn handle_input(&mut self, bytes: &[u8]) -> Result<(), CloseReason> {
        let (used, outcome) = self.handler.handle_frames(bytes).await;
        assert_eq!(used, bytes.len());
        outcome
    }

    /// Returns the methods that the server has sent since the last call.
    fn sent_methods(&self) -> Vec<AMQPClass> {
        let mut turn = WriteBuffer::default();
        self.outbox.swap(&mut turn);
        let bytes = turn.copy_to_bytes(turn.remaining());
        let decoder = FrameDecoder::new(0);
        let mut received = Vec::new();
        let mut at = 0;
        while let Some((frame, used)) = decoder.next(&bytes[at..]).expect("good frames") {
            at += used;
            match Method::decode(frame.payload).expect("a good method") {
                Method::Other(other) => received.push(other.call),
                other => panic!("nothing of the kind is said here: {other:?}"),
            }
        }
        received
    }
}

#[tokio::test]
async fn blocked_and_unblocked_are_sent_once_each_to_clients_with_the_capability() {
    let fixture = TestBroker::new().await;
    let mut bare = HandlerFixture::new(&fixture, &capabilities()).await;
    for reason in ["low on memory", "low on disk & memory"] {
        bare.handler
            .handle_signal(Signal::Blocked(reason.to_owned()))
            .await
            .expect("goes on");
    }
    assert!(bare.handler.is_blocked());
    let blocked = connection::Blocked {
        reason: "low on memory".into(),
    };
    let blocked = AMQPClass::Connection(connection::AMQPMethod::Blocked(blocked));
    assert_eq!(bare.sent_methods(), [blocked]);
    for _ in 0..2 {
        bare.handler
            .handle_signal(Signal::Unblocked)
            .await
            .expect("goes on");
    }
    let unblocked = connection::AMQPMethod::Unblocked(connection::Unblocked {});
    assert_eq!(bare.sent_methods(), [AMQPClass::Connection(unblocked)]);
    assert!(!bare.handler.is_blocked());
}

#[tokio::test]
async fn clients_without_the_capability_get_no_connection_blocked() {
    let fixture = TestBroker::new().await;
    let mut bare = HandlerFixture::new(&fixture, &Table::new()).await;
    bare.handler
        .handle_signal(Signal::Blocked("low on disk".to_owned()))
        .await
        .expect("goes on");
    assert!(
        bare.handler.is_blocked(),
        "its heartbeats are not judged all the same"
    );
    bare.handler
        .handle_signal(Signal::Unblocked)
        .await
        .expect("goes on");
    assert_eq!(bare.sent_methods(), []);
}

#[tokio::test]
async fn one_flow_ok_is_accepted_for_each_channel_flow_of_the_server() {
    let fixture = TestBroker::new().await;
    let mut bare = HandlerFixture::new(&fixture, &Table::new()).await;
    bare.handler
        .handle_signal(Signal::Flow {
            channel: 1,
            active: false,
        })
        .await
        .expect("goes on");
    let flow = channel::AMQPMethod::Flow(channel::Flow { active: false });
    assert_eq!(bare.sent_methods(), [AMQPClass::Channel(flow)]);
    // Some clients reply with the opposite flag.
    let flow_ok = frame(1, 1, &[0, 20, 0, 21, 1]);
    bare.handle_input(&flow_ok).await.expect("the answer");
    let end = bare
        .handle_input(&flow_ok)
        .await
        .expect_err("an answer to nothing");
    assert!(end.to_string().starts_with("503 "), "{end}");
}

#[tokio::test]
async fn flows_that_follow_each_other_faster_than_their_answers_are_each_answered_once() {
    let fixture = TestBroker::new().await;
    let mut bare = HandlerFixture::new(&fixture, &Table::new()).await;
    let turns = [false, true, false];
    for active in turns {
        let flow = Signal::Flow { channel: 1, active };
        bare.handler.handle_signal(flow).await.expect("goes on");
    }
    for active in turns {
        let flow_ok = frame(1, 1, &[0, 20, 0, 21, u8::from(active)]);
        bare.handle_input(&flow_ok).await.expect("an answer");
    }
    let more = frame(1, 1, &[0, 20, 0, 21, 1]);
    let end = bare
        .handle_input(&more)
        .await
        .expect_err("an answer to nothing");
    assert!(end.to_string().starts_with("503 "), "{end}");
}

#[tokio::test]
async fn echoed_channel_flow_is_not_a_request_of_the_client() {
    let fixture = TestBroker::new().await;
    let mut php = Table::new();
    php.push("product", Value::from("AMQPLib"));
    php.push("platform", Value::from("PHP"));
    let mut bare = HandlerFixture::new(&fixture, &php).await;
    bare.handler
        .handle_signal(Signal::Flow {
            channel: 1,
            active: false,
        })
        .await
        .expect("goes on");
    bare.sent_methods();
    bare.handle_input(&frame(1, 1, &[0, 20, 0, 20, 0]))
        .await
        .expect("the echo");
    assert_eq!(bare.sent_methods(), [], "an echo is not answered");
}

#[tokio::test]
async fn late_close_of_a_channel_that_is_gone_is_ignored() {
    let fixture = TestBroker::new().await;
    let mut bare = HandlerFixture::new(&fixture, &Table::new()).await;
    let refusal = || Refusal::UnknownDeliveryTag { tag: 1 };
    bare.handler
        .handle_signal(Signal::CloseChannel {
            number: 7,
            refusal: refusal(),
        })
        .await
        .expect("goes on");
    assert_eq!(bare.sent_methods(), []);
    bare.handler
        .handle_signal(Signal::CloseChannel {
            number: 1,
            refusal: refusal(),
        })
        .await
        .expect("goes on");
    assert_eq!(bare.sent_methods().len(), 1, "channel.close");
}

/// Returns a mandatory publish to a queue that does not exist, which causes a `basic.return`.
fn unroutable(client: &Client) -> Vec<u8> {
    client.publish_bytes(1, "nowhere", true, &vec![5; 100_000])
}

#[tokio::test]
async fn a_client_that_reads_late_gets_everything() {
    let fixture = TestBroker::new().await;
    let mut client = fixture.open_channel().await;
    // Enough returns to fill the outbox, so that the server must stop reading.
    const COUNT: usize = 900;
    let publish = unroutable(&client);
    // The paused clock advances only when all tasks are idle: the pipe is full and nobody reads.
    tokio::time::pause();
    let mut sent = 0;
    while sent < COUNT {
        let send = client.send(&publish);
        match tokio::time::timeout(std::time::Duration::from_millis(500), send).await {
            Ok(()) => sent += 1,
            Err(_) => break,
        }
    }
    assert!(sent > 400 && sent < COUNT, "reading stops: {sent} sent");
    // The last publish is incomplete. All earlier ones are returned.
    for _ in 0..sent {
        let received = client.receive().await;
        assert!(matches!(received, Received::Return { .. }), "{received:?}");
    }
}

#[tokio::test]
async fn a_client_that_never_reads_is_dropped() {
    let fixture = TestBroker::new().await;
    let (mut client, served) = fixture.connect();
    client.handshake().await;
    client.open_channel(1).await;
    let publish = unroutable(&client);
    let publishing = tokio::spawn(async move {
        while !client.has_write_failed() {
            client.send(&publish).await;
        }
    });
    // The paused clock advances only when all tasks are idle: the pipe is full and nobody reads.
    tokio::time::pause();
    served.await.expect("the task ends by itself");
    publishing
        .await
        .expect("the client finds its socket closed");
}

#[tokio::test]
async fn rate_limited_publisher_waits_and_stays_connected() {
    let fixture = TestBroker::new().await;
    let broker = fixture.context.broker.clone();
    let change = broker_core::metadata::MetadataChange::SetUserLimit {
        user: UserName::new("guest"),
        name: "max-publish-rate".into(),
        value: broker_core::policy_value::PolicyValue::Integer(1),
    };
    broker.apply(&change).await.expect("a limit");
    let mut client = fixture.open_channel().await;
    let publish = client.publish_bytes(1, "nowhere", true, b"x");
    // The first publish is within the limit, and the second makes the third wait, although all
    // three arrive in one read.
    client.send(&publish.repeat(3)).await;
    for _ in 0..2 {
        let received = client.receive().await;
        assert!(matches!(received, Received::Return { .. }), "{received:?}");
    }
    let connections = broker.connections();
    let why = connections[0]
        .rate_limited_by()
        .expect("it waits for a second");
    assert_eq!(
        why.to_string(),
        "publish rate limit of user 'guest' (1) is reached"
    );
    let received = client.receive().await;
    assert!(matches!(received, Received::Return { .. }), "{received:?}");
}
