//! Class tx: publishes and acks that take effect together.

use integration_tests::request::{basic_ack, confirm_select, queue_declare, queue_delete};
use integration_tests::{
    Channel, Close, ConsumerSpec, Method, Properties, Publication, QueueSpec, TestContext,
    conformance,
};

fn select() -> Method {
    Method::new("tx.select", vec![])
}

fn commit() -> Method {
    Method::new("tx.commit", vec![])
}

fn rollback() -> Method {
    Method::new("tx.rollback", vec![])
}

/// Returns a transactional channel, a second channel to observe with, and a queue with `texts`.
fn fixture(ctx: &TestContext, texts: &[&str]) -> (Channel, Channel, String) {
    let (channel, watcher) = (ctx.channel(), ctx.channel());
    let queue = ctx.queue("tx");
    watcher.declare(&QueueSpec::durable(&queue));
    watcher.put_all(&queue, texts);
    channel.call(&select());
    (channel, watcher, queue)
}

// amqp 1.9.2.1
#[test]
fn select_may_be_repeated() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.call(&select());
        channel.call(&select());
    });
}

// amqp 1.9.2.3: publishes take effect on commit.
#[test]
fn publishes_are_seen_after_the_commit_only() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &[]);
        channel.put(&queue, "a");
        channel.put(&queue, "b");
        channel.sync();
        assert_eq!(watcher.ready(&queue), 0);
        channel.call(&commit());
        assert_eq!(watcher.ready(&queue), 2);
        assert_eq!(watcher.take_all(&queue), ["a", "b"]);
    });
}

// amqp 1.9.2.5: a rollback discards publishes.
#[test]
fn a_rollback_discards_publishes() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &[]);
        channel.put(&queue, "a");
        channel.call(&rollback());
        channel.call(&commit());
        assert_eq!(watcher.ready(&queue), 0);
    });
}

// amqp 1.9.2.3: acks take effect on commit.
#[test]
fn acks_take_effect_on_commit() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &["a", "b"]);
        let delivery = channel.get_soon(&queue);
        channel.ack(&delivery);
        channel.call(&commit());
        channel.connection().drop_socket();
        watcher.expect_ready(&queue, 1);
        assert_eq!(watcher.take_all(&queue), ["b"]);
    });
}

// amqp 1.9.2.3: uncommitted work is discarded.
#[test]
fn uncommitted_acks_have_no_effect() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &["a"]);
        let delivery = channel.get_soon(&queue);
        channel.ack(&delivery);
        channel.sync();
        channel.connection().drop_socket();
        watcher.expect_ready(&queue, 1);
    });
}

// rabbitmq: after a rollback messages are unacked as before.
#[test]
fn a_rollback_undoes_acks_and_requeues_nothing() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &["a"]);
        let delivery = channel.get_soon(&queue);
        channel.ack(&delivery);
        channel.call(&rollback());
        assert_eq!(watcher.ready(&queue), 0);
        channel.ack(&delivery);
        channel.call(&commit());
        channel.close();
        assert_eq!(watcher.get(&queue), None);
    });
}

// rabbitmq: a tag that was acked in the transaction cannot be acked again.
#[test]
fn acking_twice_in_a_transaction_closes_the_channel_with_406() {
    conformance(|ctx| {
        let (channel, _, queue) = fixture(ctx, &["a"]);
        let delivery = channel.get_soon(&queue);
        channel.ack(&delivery);
        let close = channel.refused(&basic_ack(delivery.tag, false));
        assert_eq!(close.text, "PRECONDITION_FAILED - unknown delivery tag 1");
    });
}

// amqp 1.9.2.3: commit without select
#[test]
fn commit_without_select_closes_the_channel_with_406() {
    conformance(|ctx| {
        for method in [commit(), rollback()] {
            let close = ctx.channel().refused(&method);
            let text = "PRECONDITION_FAILED - channel is not transactional";
            assert_eq!(close, Close::channel(406, text, method.name));
        }
    });
}

// rabbitmq: transactions and confirms exclude each other.
#[test]
fn a_transaction_on_a_confirming_channel_closes_it_with_406() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.call(&confirm_select());
        let close = channel.refused(&select());
        let text = "PRECONDITION_FAILED - cannot switch from confirm to tx mode";
        assert_eq!(close, Close::channel(406, text, "tx.select"));
    });
}

// rabbitmq: the exchange is checked when the publish arrives.
#[test]
fn a_missing_exchange_is_reported_before_the_commit() {
    conformance(|ctx| {
        let (channel, _, _) = fixture(ctx, &[]);
        channel.publish(&Publication::new(&ctx.name("missing"), "k", "a"));
        assert_eq!(channel.expect_close().code, 404);
    });
}

// amqp 1.9.2.3: several commits, one after another
#[test]
fn each_commit_begins_a_new_transaction() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &[]);
        for text in ["a", "b", "c"] {
            channel.put(&queue, text);
            channel.call(&commit());
        }
        assert_eq!(watcher.take_all(&queue), ["a", "b", "c"]);
    });
}

// amqp 1.9.2.3: only publishes and acks are transactional.
#[test]
fn declaring_is_not_transactional() {
    conformance(|ctx| {
        let (channel, watcher, _) = fixture(ctx, &[]);
        let queue = ctx.queue("at once");
        channel.call(&queue_declare(&QueueSpec::durable(&queue)));
        watcher.declare(&QueueSpec::passive(&queue));
    });
}

// amqp 1.9.2.3: returns come with the commit.
#[test]
fn mandatory_messages_are_returned_with_the_commit() {
    conformance(|ctx| {
        let (channel, _, _) = fixture(ctx, &[]);
        channel.publish(&Publication::new("", &ctx.name("nowhere"), "a").mandatory());
        channel.send(&commit());
        let received =
            [(), ()].map(|()| channel.wait_for(&["basic.return", "tx.commit-ok"]).0.name);
        assert_eq!(received, ["basic.return", "tx.commit-ok"]);
    });
}

// amqp 1.9.2.3: the message had a route when it was published, but has none at the commit.
#[test]
fn a_mandatory_message_whose_queue_is_gone_at_the_commit_is_returned() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &[]);
        channel.publish(&Publication::to_queue(&queue, "a").mandatory());
        channel.sync();
        watcher.call(&queue_delete(&queue));
        channel.send(&commit());
        let received =
            [(), ()].map(|()| channel.wait_for(&["basic.return", "tx.commit-ok"]).0.name);
        assert_eq!(received, ["basic.return", "tx.commit-ok"]);
    });
}

// rabbitmq: the TTL of a transactional publish starts at the commit.
#[test]
fn the_time_to_live_of_a_publish_begins_with_the_commit() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &[]);
        let brief = |queue: &str| {
            Publication::to_queue(queue, "a").with(Properties::default().expires("1000"))
        };
        channel.publish(&brief(&queue));
        channel.sync();
        // Once a message that was published later has expired, the TTL has elapsed.
        let clock = ctx.queue("clock");
        watcher.declare(&QueueSpec::durable(&clock));
        watcher.publish(&brief(&clock));
        watcher.expect_ready(&clock, 1);
        watcher.expect_ready(&clock, 0);
        channel.call(&commit());
        assert_eq!(watcher.take_all(&queue), ["a"]);
    });
}

// rabbitmq: direct replies are transactional too.
#[test]
fn a_direct_reply_is_sent_by_the_commit() {
    conformance(|ctx| {
        let (channel, watcher, queue) = fixture(ctx, &[]);
        watcher.consume(&ConsumerSpec::of("amq.rabbitmq.reply-to").no_ack());
        let wants_reply = Properties {
            reply_to: Some("amq.rabbitmq.reply-to".to_owned()),
            ..Properties::default()
        };
        watcher.publish(&Publication::to_queue(&queue, "question").with(wants_reply));
        let reply_to = channel.get_soon(&queue).properties.reply_to;
        let reply_to = reply_to.expect("The request names its reply address.");
        channel.put(&reply_to, "answer");
        channel.sync();
        watcher.expect_no_delivery();
        channel.call(&commit());
        assert_eq!(watcher.expect_delivery().text(), "answer");
    });
}

/// Commits publishes to a full queue. Asserts that the commit fails and the length is unchanged.
fn commit_to_a_full_queue(ctx: &TestContext, kind: &str) {
    let (channel, watcher) = (ctx.channel(), ctx.channel());
    let queue = ctx.queue(kind);
    let spec = QueueSpec::durable(&queue)
        .argument("x-queue-type", kind)
        .argument("x-max-length", 2)
        .argument("x-overflow", "reject-publish");
    watcher.declare(&spec);
    for _ in 0..6 {
        watcher.publish_confirmed(&Publication::to_queue(&queue, "filler"));
    }
    let full = watcher.ready(&queue);
    channel.call(&select());
    for _ in 0..3 {
        channel.put(&queue, "too many");
    }
    let text = "PRECONDITION_FAILED - partial tx completion";
    let wanted = Close::channel(406, text, "tx.commit");
    assert_eq!(channel.refused(&commit()), wanted);
    watcher.expect_ready(&queue, full);
}

// rabbitmq: reply text
#[test]
fn a_commit_that_a_full_queue_refuses_closes_the_channel_with_406() {
    conformance(|ctx| commit_to_a_full_queue(ctx, "classic"));
}

#[test]
fn a_commit_that_a_queue_refuses_requeues_what_it_acknowledged() {
    conformance(|ctx| {
        let (channel, watcher, source) = fixture(ctx, &["job"]);
        let target = ctx.queue("full");
        let spec = QueueSpec::durable(&target)
            .argument("x-max-length", 0)
            .argument("x-overflow", "reject-publish");
        watcher.declare(&spec);
        let job = channel.get_soon(&source);
        channel.put(&target, "result");
        channel.ack(&job);
        assert_eq!(channel.refused(&commit()).code, 406);
        assert_eq!(watcher.get_soon(&source).text(), "job");
    });
}

// amqp 1.9.2.3: a failed commit is reported for every queue type.
#[test]
fn a_commit_that_a_full_quorum_queue_refuses_closes_the_channel_with_406() {
    conformance(|ctx| commit_to_a_full_queue(ctx, "quorum"));
}

// rabbitmq: a commit publishes before it settles.
#[test]
fn a_commit_delivers_its_publishes_before_its_requeues() {
    conformance(|ctx| {
        let (channel, consumer, queue) = fixture(ctx, &["old"]);
        let old = channel.get_soon(&queue);
        consumer.consume(&ConsumerSpec::of(&queue).no_ack());
        channel.requeue(&old);
        channel.put(&queue, "new");
        channel.call(&commit());
        assert_eq!(consumer.expect_texts(2), ["new", "old"]);
    });
}
