//! Class confirm: which confirms a publisher receives, and when.

use integration_tests::connection::TIMEOUT;
use integration_tests::request::{channel_close, confirm_select, queue_delete};
use integration_tests::socket::Incoming;
use integration_tests::{
    Close, Connection, ConsumerSpec, ExchangeSpec, Method, Properties, Publication, QueueSpec,
    conformance,
};

/// The queue types that these tests cover.
const KINDS: [&str; 2] = ["classic", "quorum"];

// rabbitmq: confirm.select
#[test]
fn select_may_be_repeated() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.call(&confirm_select());
        channel.call(&confirm_select());
    });
}

// rabbitmq: no-wait
#[test]
fn a_no_wait_select_enables_confirms_without_a_reply() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.send(&Method::new("confirm.select", vec![true.into()]));
        channel.publish(&Publication::new("", &ctx.name("nowhere"), "body"));
        let (ack, _) = channel.wait_for(&["basic.ack"]);
        assert_eq!(ack.number(0), 1);
    });
}

// rabbitmq: every publish is confirmed once.
#[test]
fn every_publish_is_confirmed_once() {
    conformance(|ctx| {
        for kind in KINDS {
            let channel = ctx.channel();
            let queue = ctx.queue(kind);
            channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
            channel.confirm_select();
            (0..1000).for_each(|n| channel.put(&queue, &n.to_string()));
            let wanted: Vec<_> = (1..=1000).map(|n| (n, true)).collect();
            assert_eq!(channel.outcomes(), wanted, "{kind}");
            channel.connection().expect_quiet();
            channel.expect_ready(&queue, 1000);
        }
    });
}

// rabbitmq: a transient message is confirmed as well.
#[test]
fn transient_messages_and_queues_are_confirmed() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = channel.declare(&QueueSpec::transient("").exclusive()).name;
        assert!(channel.publish_confirmed(&Publication::to_queue(&queue, "a")));
        let persistent = Publication::to_queue(&queue, "b").with(Properties::persistent());
        assert!(channel.publish_confirmed(&persistent));
    });
}

// rabbitmq: a message without a route is confirmed.
#[test]
fn a_message_without_a_route_is_confirmed() {
    conformance(|ctx| {
        let channel = ctx.channel();
        assert!(channel.publish_confirmed(&Publication::new("", &ctx.name("nowhere"), "a")));
    });
}

// rabbitmq: the return comes before the confirm.
#[test]
fn a_return_comes_before_its_confirm() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.confirm_select();
        channel.publish(&Publication::new("", &ctx.name("nowhere"), "a").mandatory());
        let received = channel.wait_for(&["basic.return", "basic.ack"]).0;
        assert_eq!(received.name, "basic.return");
        assert_eq!(channel.outcomes(), [(1, true)]);
    });
}

// rabbitmq: an unroutable message is confirmed at once. Clients assume that the ack after a return
// belongs to the returned message.
#[test]
fn each_return_is_followed_by_the_ack_of_its_message() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.confirm_select();
        let lost = Publication::new("", &ctx.name("nowhere"), "a").mandatory();
        (1..=20).for_each(|_| channel.publish(&lost));
        for number in 1..=20 {
            let next = || channel.wait_for(&["basic.return", "basic.ack"]).0;
            assert_eq!(next().name, "basic.return", "{number}");
            let ack = next();
            assert_eq!((ack.name, ack.number(0)), ("basic.ack", number));
        }
    });
}

/// Reads until this method comes; what came before it is dropped.
fn skip_to(connection: &Connection, name: &str) {
    loop {
        match connection.receive(TIMEOUT) {
            Some(Incoming::Method { method, .. }) if method.name == name => return,
            Some(Incoming::Method { .. } | Incoming::Heartbeat) => {}
            other => panic!("expected {name}; got: {other:?}"),
        }
    }
}

// A late ack would confirm a publish on the new channel with the same number.
#[test]
fn a_reopened_channel_gets_no_confirms_of_the_previous_one() {
    conformance(|ctx| {
        let connection = ctx.connect();
        for (kind, is_refused) in KINDS
            .into_iter()
            .flat_map(|kind| [(kind, false), (kind, true)])
        {
            let queue = ctx.queue(kind);
            let spec = QueueSpec::durable(&queue).argument("x-queue-type", kind);
            connection.channel(1).declare(&spec);
            connection.channel(2).confirm_select();
            let message = Publication::to_queue(&queue, "a").with(Properties::persistent());
            (0..50).for_each(|_| connection.publish(2, &message));
            if is_refused {
                let lost = Publication::new(&ctx.name("missing"), "", "a");
                connection.publish(2, &lost);
                skip_to(&connection, "channel.close");
                connection.send(2, &Method::new("channel.close-ok", vec![]));
            } else {
                connection.send(2, &channel_close());
                skip_to(&connection, "channel.close-ok");
            }
            connection.channel(2);
            connection.expect_quiet();
            for number in [1, 2] {
                connection.unopened_channel(number).close();
            }
        }
    });
}

// rabbitmq: several queues confirm a message together.
#[test]
fn a_message_for_several_queues_is_confirmed_once() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let exchange = ctx.exchange("fanout");
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "fanout"));
        let queues = ["classic", "quorum"].map(|kind| {
            let queue = ctx.queue(kind);
            channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
            queue
        });
        let transient = ctx.queue("transient");
        channel.declare(&QueueSpec::transient(&transient));
        for queue in queues.iter().chain([&transient]) {
            channel.bind(queue, &exchange, "");
        }
        let publication = Publication::new(&exchange, "", "a").with(Properties::persistent());
        assert!(channel.publish_confirmed(&publication));
        channel.connection().expect_quiet();
        for queue in queues.iter().chain([&transient]) {
            assert_eq!(channel.take_all(queue), ["a"], "{queue}");
        }
    });
}

// rabbitmq: sequence numbers start at confirm.select.
#[test]
fn sequence_numbers_start_at_the_select() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.publish(&Publication::new("", &ctx.name("nowhere"), "before"));
        channel.confirm_select();
        channel.publish(&Publication::new("", &ctx.name("nowhere"), "after"));
        assert_eq!(channel.outcomes(), [(1, true)]);
    });
}

// rabbitmq: sequence numbers are per channel.
#[test]
fn sequence_numbers_are_per_channel() {
    conformance(|ctx| {
        let connection = ctx.connect();
        for channel in [connection.channel(1), connection.channel(2)] {
            channel.confirm_select();
            channel.publish(&Publication::new("", &ctx.name("nowhere"), "a"));
            assert_eq!(channel.outcomes(), [(1, true)]);
        }
    });
}

// rabbitmq: a confirm does not wait for a consumer's ack.
#[test]
fn a_publish_is_confirmed_while_its_message_is_unacked() {
    conformance(|ctx| {
        for kind in KINDS {
            let channel = ctx.channel();
            let queue = ctx.queue(kind);
            channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
            let consumer = ctx.channel();
            consumer.consume(&ConsumerSpec::of(&queue));
            channel.put_all(&queue, ["a"]);
            consumer.expect_delivery();
        }
    });
}

// rabbitmq: every publish to a queue that is being deleted is acked or nacked.
#[test]
fn publishes_are_settled_when_their_queue_is_deleted() {
    conformance(|ctx| {
        for kind in KINDS {
            let channel = ctx.channel();
            let queue = ctx.queue(kind);
            channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
            channel.confirm_select();
            let other = ctx.channel();
            (0..200).for_each(|n| channel.put(&queue, &n.to_string()));
            other.call(&queue_delete(&queue));
            (0..200).for_each(|n| channel.put(&queue, &n.to_string()));
            assert_eq!(channel.outcomes().len(), 400, "{kind}");
        }
    });
}

// rabbitmq: transactions and confirms exclude each other.
#[test]
fn confirms_on_a_transactional_channel_close_it_with_406() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.call(&Method::new("tx.select", vec![]));
        let close = channel.refused(&confirm_select());
        let text = "PRECONDITION_FAILED - cannot switch from tx to confirm mode";
        assert_eq!(close, Close::channel(406, text, "confirm.select"));
    });
}

// rabbitmq: a publish that closes the channel is not confirmed.
#[test]
fn a_publish_to_a_missing_exchange_is_not_confirmed() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.confirm_select();
        channel.publish(&Publication::new(&ctx.name("missing"), "k", "a"));
        assert_eq!(channel.expect_close().code, 404);
        channel.connection().expect_quiet();
    });
}
