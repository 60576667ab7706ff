//! Tests of opening and closing channels, including closes from both sides at once.

use amqp::protocol::{AMQPClass, channel};

use super::client::{
    Closed, Received, capabilities, channel_close, channel_close_ok, channel_open, channel_open_ok,
    declare_passive,
};
use super::*;

/// Makes the server close channel 1.
async fn cause_channel_error(client: &mut Client) {
    client.send_method(1, declare_passive("nope")).await;
    assert_eq!(
        client.closed().await,
        Closed {
            channel: 1,
            code: 404,
            text: "NOT_FOUND - no queue 'nope' in vhost '/'".to_owned(),
            at: (50, 10),
        }
    );
}

#[tokio::test]
async fn closed_channel_ignores_frames_until_close_ok() {
    let fixture = TestBroker::new().await;
    let mut client = fixture.open_channel().await;
    client.declare(1, "q").await;
    // These frames are in flight when the channel is closed: a declaration, a complete publish and
    // half of another publish.
    let mut bytes = Vec::new();
    amqp::encode_method(&mut bytes, 1, &declare_passive("nope"));
    amqp::encode_method(&mut bytes, 1, &declare_passive("neither"));
    bytes.extend(client.publish_bytes(1, "q", false, b"lost"));
    bytes.extend(&client.publish_bytes(1, "q", false, b"lost")[..40]);
    let rest = client.publish_bytes(1, "q", false, b"lost").split_off(40);
    client.send(&bytes).await;
    assert_eq!(client.closed().await.code, 404);
    client.send(&rest).await;
    client.send_method(1, channel_close_ok()).await;
    client.open_channel(1).await;
    let reply = client.get(1, "q").await;
    assert!(
        matches!(reply, Received::Method(1, AMQPClass::Basic(_))),
        "nothing arrived: {reply:?}"
    );
}

#[tokio::test]
async fn other_channels_keep_working_when_one_is_closed() {
    let fixture = TestBroker::new().await;
    let mut client = fixture.open_channel().await;
    client.open_channel(2).await;
    cause_channel_error(&mut client).await;
    client.declare(2, "q").await;
}

#[tokio::test]
async fn a_channel_is_opened_again_right_after_its_close() {
    let fixture = TestBroker::new().await;
    let mut client = fixture.open_channel().await;
    let mut bytes = Vec::new();
    amqp::encode_method(&mut bytes, 1, &channel_close());
    amqp::encode_method(&mut bytes, 1, &channel_open());
    client.send(&bytes).await;
    assert_eq!(
        client.receive().await,
        Received::Method(1, channel_close_ok())
    );
    assert_eq!(
        client.receive().await,
        Received::Method(1, channel_open_ok())
    );
}

#[tokio::test]
async fn closes_that_cross_are_both_answered() {
    let fixture = TestBroker::new().await;
    let mut client = fixture.open_channel().await;
    let mut bytes = Vec::new();
    amqp::encode_method(&mut bytes, 1, &declare_passive("nope"));
    amqp::encode_method(&mut bytes, 1, &channel_close());
    client.send(&bytes).await;
    assert_eq!(client.closed().await.code, 404);
    assert_eq!(
        client.receive().await,
        Received::Method(1, channel_close_ok())
    );
    client.send_method(1, channel_close_ok()).await;
    client.open_channel(1).await;
}

#[tokio::test]
async fn after_crossed_closes_a_late_close_ok_does_no_harm() {
    let fixture = TestBroker::new().await;
    let mut client = fixture.open_channel().await;
    cause_channel_error(&mut client).await;
    client.send_method(1, channel_close()).await;
    assert_eq!(
        client.receive().await,
        Received::Method(1, channel_close_ok())
    );
    client.open_channel(1).await;
    client.send_method(1, channel_close_ok()).await;
    client.declare(1, "alive").await;
}

#[tokio::test]
async fn channel_max_counts_channels_and_not_numbers() {
    let fixture = TestBroker::new().await;
    let (mut client, _) = fixture.connect();
    client
        .log_in("PLAIN", b"\0guest\0guest", &capabilities())
        .await;
    client.tune_ok(2, 8192, 0).await;
    client.open_vhost("/").await;
    client.method(0).await;
    client.open_channel(65_535).await;
    client.open_channel(7).await;
    client.send_method(7, channel_close()).await;
    assert_eq!(
        client.receive().await,
        Received::Method(7, channel_close_ok())
    );
    client.open_channel(8).await;
    client.send_method(9, channel_open()).await;
    assert_eq!(
        client.closed().await,
        Closed {
            channel: 0,
            code: 530,
            text: "NOT_ALLOWED - number of channels opened (2) has reached the negotiated \
                   channel_max (2)"
                .to_owned(),
            at: (0, 0),
        }
    );
}

#[tokio::test]
async fn a_client_pauses_and_resumes_its_deliveries() {
    let fixture = TestBroker::new().await;
    let mut client = fixture.open_channel().await;
    client.open_channel(2).await;
    client.declare(1, "q").await;
    client.consume(1, "q", "tag").await;
    for active in [false, true] {
        let flow = channel::Flow { active };
        client
            .send_method(1, AMQPClass::Channel(channel::AMQPMethod::Flow(flow)))
            .await;
        let flow_ok = channel::FlowOk { active };
        let flow_ok = AMQPClass::Channel(channel::AMQPMethod::FlowOk(flow_ok));
        assert_eq!(client.receive().await, Received::Method(1, flow_ok));
        if !active {
            client.publish(2, "q", b"held").await;
            // The reply shows that the publish was handled, and no delivery precedes it.
            client.declare(2, "other").await;
        }
    }
    let received = client.receive().await;
    assert!(
        matches!(received, Received::Deliver { channel: 1, .. }),
        "{received:?}"
    );
}

#[tokio::test]
async fn a_client_flow_may_be_refused_as_rabbitmq_does() {
    let fixture = TestBroker::with(AmqpServerOptions {
        obeys_client_flow: false,
        ..test_options()
    })
    .await;
    let mut client = fixture.open_channel().await;
    let flow = |active| AMQPClass::Channel(channel::AMQPMethod::Flow(channel::Flow { active }));
    client.send_method(1, flow(true)).await;
    let flow_ok = channel::AMQPMethod::FlowOk(channel::FlowOk { active: true });
    assert_eq!(
        client.receive().await,
        Received::Method(1, AMQPClass::Channel(flow_ok))
    );
    client.send_method(1, flow(false)).await;
    assert_eq!(
        client.closed().await,
        Closed {
            channel: 0,
            code: 540,
            text: "NOT_IMPLEMENTED - active=false".to_owned(),
            at: (20, 20),
        }
    );
}
