//! What client and broker agree on before the connection opens.

use integration_tests::connection::Tune;
use integration_tests::request::channel_open;
use integration_tests::{
    Close, Connection, Login, Publication, QueueSpec, TestContext, conformance,
};

/// Sends a tune-ok modified by `change`, and asserts that the broker refuses it with `why`.
#[track_caller]
fn expect_refused(ctx: &TestContext, change: impl Fn(Tune) -> Tune, why: &str) {
    let connection = Connection::dial(ctx.address());
    let tune = connection.log_in(&Login::default());
    connection.send(0, &change(tune).accept());
    let text = format!("NOT_ALLOWED - negotiated {why}");
    let close = connection.expect_close(0);
    assert_eq!(close, Close::connection(530, text, "connection.tune-ok"));
}

// rabbitmq: the defaults offered
#[test]
fn tune_offers_rabbitmqs_defaults() {
    conformance(|ctx| {
        let connection = Connection::dial(ctx.address());
        let tune = connection.log_in(&Login::default());
        let wanted = Tune {
            channel_max: 2047,
            frame_max: 131_072,
            heartbeat_s: 60,
        };
        assert_eq!(tune, wanted);
    });
}

// amqp 4.2.3: the minimum frame_max is 4096.
#[test]
fn a_frame_max_below_4096_closes_with_530() {
    conformance(|ctx| {
        let why = "frame_max = 4095 is lower than the minimum allowed value (4096)";
        expect_refused(
            ctx,
            |tune| Tune {
                frame_max: 4095,
                ..tune
            },
            why,
        );
    });
}

// amqp 1.4.2.6
#[test]
fn a_frame_max_above_the_offer_closes_with_530() {
    conformance(|ctx| {
        let why = "frame_max = 131073 is higher than the maximum allowed value (131072)";
        expect_refused(
            ctx,
            |tune| Tune {
                frame_max: 131_073,
                ..tune
            },
            why,
        );
    });
}

// rabbitmq: 0 means unlimited, which exceeds the offer.
#[test]
fn a_frame_max_without_limit_closes_with_530() {
    conformance(|ctx| {
        let why = "frame_max = 0 (no limit) is higher than the maximum allowed value (131072)";
        expect_refused(
            ctx,
            |tune| Tune {
                frame_max: 0,
                ..tune
            },
            why,
        );
    });
}

// rabbitmq: 0 means unlimited, which exceeds the offer.
#[test]
fn a_channel_max_without_limit_closes_with_530() {
    conformance(|ctx| {
        let why = "channel_max = 0 (no limit) is higher than the maximum allowed value (2047)";
        expect_refused(
            ctx,
            |tune| Tune {
                channel_max: 0,
                ..tune
            },
            why,
        );
    });
}

// amqp 1.4.2.6
#[test]
fn a_channel_max_above_the_offer_closes_with_530() {
    conformance(|ctx| {
        let why = "channel_max = 2048 is higher than the maximum allowed value (2047)";
        expect_refused(
            ctx,
            |tune| Tune {
                channel_max: 2048,
                ..tune
            },
            why,
        );
    });
}

// amqp 4.2.3: a frame_max of 4096 bytes must work.
#[test]
fn a_connection_with_the_minimum_frame_size_works() {
    conformance(|ctx| expect_round_trip(ctx, 4096));
}

// rabbitmq: a frame_max of 8192 bytes must work.
#[test]
fn a_connection_of_a_small_frame_size_works() {
    conformance(|ctx| expect_round_trip(ctx, 8192));
}

/// Publishes and gets a body that is larger than one frame.
#[track_caller]
fn expect_round_trip(ctx: &TestContext, frame_max: u32) {
    let login = Login {
        frame_max: Some(frame_max),
        ..Login::default()
    };
    let channel = ctx.connect_as(&login).channel(1);
    let queue = ctx.queue("small");
    channel.declare(&QueueSpec::durable(&queue));
    let body = vec![9u8; 10_000];
    assert!(channel.publish_confirmed(&Publication::to_queue(&queue, &body)));
    let delivery = channel.get_soon(&queue);
    assert!(delivery.body == body, "expected the body as published");
    assert_eq!(
        delivery.frame_bytes.iter().max(),
        Some(&(frame_max as usize))
    );
}

// rabbitmq: the limit is on channels open at once, not on their numbers.
#[test]
fn channel_max_limits_how_many_channels_are_open_at_once() {
    conformance(|ctx| {
        let login = Login {
            channel_max: Some(2),
            ..Login::default()
        };
        let connection = ctx.connect_as(&login);
        connection.channel(1).close();
        connection.channel(65_535);
        connection.channel(40_000);
        connection.send(3, &channel_open());
        let text = "NOT_ALLOWED - number of channels opened (2) has reached the negotiated \
                    channel_max (2)";
        assert_eq!(connection.expect_close(0), Close::connection(530, text, ""));
    });
}

// amqp 4.2.3: a body is split at the negotiated frame size, which includes the frame overhead.
#[test]
fn deliveries_are_split_at_the_negotiated_frame_size() {
    conformance(|ctx| {
        let login = Login {
            frame_max: Some(8192),
            ..Login::default()
        };
        let channel = ctx.connect_as(&login).channel(1);
        let queue = ctx.queue("cut");
        channel.declare(&QueueSpec::durable(&queue));
        let body: Vec<u8> = (0..20_000u32).map(|n| n.to_be_bytes()[3]).collect();
        assert!(channel.publish_confirmed(&Publication::to_queue(&queue, &body)));
        let delivery = channel.get_soon(&queue);
        assert!(delivery.body == body, "expected the body as published");
        assert_eq!(
            delivery.frame_bytes,
            [8192, 8192, 20_000 - 2 * (8192 - 8) + 8]
        );
    });
}

// amqp 4.2.3: each connection uses its own negotiated frame size.
#[test]
fn a_message_passes_between_connections_of_different_frame_sizes() {
    conformance(|ctx| {
        let queue = ctx.queue("sizes");
        let wide = ctx.channel();
        wide.declare(&QueueSpec::durable(&queue));
        let body = vec![7u8; 100_000];
        assert!(wide.publish_confirmed(&Publication::to_queue(&queue, &body)));
        let login = Login {
            frame_max: Some(10_000),
            ..Login::default()
        };
        let narrow = ctx.connect_as(&login).channel(1);
        let delivery = narrow.get_soon(&queue);
        assert!(delivery.body == body, "expected the body as published");
        let longest = delivery.frame_bytes.iter().max();
        assert_eq!(longest, Some(&10_000));
    });
}

// rabbitmq: a publisher may split its body anywhere.
#[test]
fn a_body_may_come_in_frames_of_one_byte() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("crumbs");
        channel.declare(&QueueSpec::durable(&queue));
        let publication = Publication::to_queue(&queue, "crumbs");
        let bytes = integration_tests::connection::encode_publish(1, &publication, 9);
        channel.connection().send_bytes(&bytes);
        assert_eq!(channel.get_soon(&queue).text(), "crumbs");
    });
}
