//! Message TTL and queue expiry.
//! Tests wait for the expiry. Whatever must not expire gets a TTL far longer than the test.

use integration_tests::request::queue_declare;
use integration_tests::{
    Close, ConsumerSpec, Properties, Publication, QueueSpec, conformance, expect_soon,
};

use super::{BOTH, queue_of};

/// A time to live that passes while a test waits, milliseconds.
const SHORT_MS: &str = "100";
/// A time to live that no test waits for, milliseconds.
const LONG_MS: &str = "3600000";

/// Returns a persistent message with this expiration.
fn expiring(queue: &str, text: &str, after_ms: &str) -> Publication {
    Publication::to_queue(queue, text).with(Properties::persistent().expires(after_ms))
}

// rabbitmq: per-message TTL
#[test]
fn a_message_is_gone_after_its_expiration() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            assert!(channel.publish_confirmed(&expiring(&queue, "brief", SHORT_MS)));
            channel.expect_ready(&queue, 0);
            assert_eq!(channel.get(&queue), None, "{kind}");
        }
    });
}

// rabbitmq: per-queue TTL
#[test]
fn a_message_is_gone_after_the_queues_time_to_live() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec.argument("x-message-ttl", 100));
            channel.put_all(&queue, ["one", "two"]);
            channel.expect_ready(&queue, 0);
        }
    });
}

// rabbitmq: the smaller of the message's and the queue's TTL applies.
#[test]
fn the_smaller_ttl_wins() {
    conformance(|ctx| {
        for kind in BOTH {
            let of = |ttl_ms| move |spec: QueueSpec| spec.argument("x-message-ttl", ttl_ms);
            let (channel, brief) = queue_of(ctx, kind, of(100));
            assert!(channel.publish_confirmed(&expiring(&brief, "a", LONG_MS)));
            channel.expect_ready(&brief, 0);
            let (channel, long) = queue_of(ctx, kind, of(3_600_000));
            assert!(channel.publish_confirmed(&expiring(&long, "b", SHORT_MS)));
            channel.expect_ready(&long, 0);
        }
    });
}

// rabbitmq: zero expires at once unless a consumer waits.
#[test]
fn an_expiration_of_zero_reaches_a_waiting_consumer() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| spec);
        channel.consume(&ConsumerSpec::of(&queue).no_ack());
        channel.publish(&expiring(&queue, "now", "0"));
        assert_eq!(channel.expect_delivery().text(), "now");
    });
}

// rabbitmq: zero expires at once unless a consumer waits.
#[test]
fn an_expiration_of_zero_expires_without_a_consumer() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            assert!(channel.publish_confirmed(&expiring(&queue, "never", "0")));
            channel.expect_ready(&queue, 0);
        }
    });
}

// rabbitmq: an expired message is not delivered, even if it expired behind the head of the queue.
#[test]
fn an_expired_message_behind_another_is_never_delivered() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            assert!(channel.publish_confirmed(&expiring(&queue, "stays", LONG_MS)));
            assert!(channel.publish_confirmed(&expiring(&queue, "brief", SHORT_MS)));
            assert!(channel.publish_confirmed(&expiring(&queue, "stays too", LONG_MS)));
            // Once a probe that was published later has expired, so has "brief".
            let probe = ctx.queue("probe");
            channel.declare(&QueueSpec::durable(&probe));
            assert!(channel.publish_confirmed(&expiring(&probe, "probe", "200")));
            channel.expect_ready(&probe, 0);
            let texts = [
                channel.get_soon(&queue).text(),
                channel.get_soon(&queue).text(),
            ];
            assert_eq!(texts, ["stays", "stays too"], "{kind}");
            assert_eq!(channel.get(&queue), None, "{kind}");
        }
    });
}

// rabbitmq: a message does not expire while it is unacked, but does when it is requeued.
#[test]
fn an_unacked_message_expires_when_it_is_requeued() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            // Long enough for the get to succeed while other tests keep the disk busy.
            channel.publish(&expiring(&queue, "held", "1500"));
            let held = channel.get_soon(&queue);
            let probe = ctx.queue("probe");
            channel.declare(&QueueSpec::durable(&probe));
            assert!(channel.publish_confirmed(&expiring(&probe, "probe", "1700")));
            channel.expect_ready(&probe, 0);
            channel.requeue(&held);
            channel.expect_ready(&queue, 0);
            assert_eq!(channel.get(&queue), None, "{kind}");
        }
    });
}

// rabbitmq: expiration is a decimal number of milliseconds as text.
#[test]
fn an_expiration_that_is_not_a_number_closes_the_channel_with_406() {
    conformance(|ctx| {
        let queue = ctx.queue("syntax");
        ctx.channel().declare(&QueueSpec::durable(&queue));
        for (expiration, why) in [
            ("abc", "no_integer"),
            ("", "no_integer"),
            ("-1", "{value_negative,-1}"),
            ("315360000001", "{value_too_large,315360000001}"),
            ("10 ", "{leftover_string,\" \"}"),
            ("1.5", "{leftover_string,\".5\"}"),
        ] {
            let channel = ctx.channel();
            channel.publish(&expiring(&queue, "odd", expiration));
            let text = format!("PRECONDITION_FAILED - invalid expiration '{expiration}': {why}");
            assert_eq!(
                channel.expect_close(),
                Close::channel(406, text, "basic.publish")
            );
        }
    });
}

// rabbitmq: the expiration property is delivered as it was published.
#[test]
fn the_expiration_property_is_delivered() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| spec);
        assert!(channel.publish_confirmed(&expiring(&queue, "a", LONG_MS)));
        let delivery = channel.get_soon(&queue);
        assert_eq!(delivery.properties.expiration.as_deref(), Some(LONG_MS));
    });
}

/// Returns whether `queue` exists. Uses a separate connection, so that a 404 closes nothing else.
fn exists(ctx: &integration_tests::TestContext, queue: &str) -> bool {
    let connection = ctx.connect();
    connection
        .channel(1)
        .send(&queue_declare(&QueueSpec::passive(queue)));
    let timeout = integration_tests::connection::TIMEOUT;
    connection
        .wait_within(1, &["queue.declare-ok"], timeout)
        .is_ok()
}

// rabbitmq: x-expires
#[test]
fn an_unused_queue_is_deleted_after_x_expires() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| spec.argument("x-expires", 1000));
        channel.put_all(&queue, ["goes too"]);
        // A passive declare resets the expiry timer, so the test cannot poll.
        std::thread::sleep(std::time::Duration::from_millis(1500));
        expect_soon("existence", &false, || exists(ctx, &queue));
    });
}

// rabbitmq: a queue with consumers is in use.
#[test]
fn a_queue_with_a_consumer_does_not_expire() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| spec.argument("x-expires", 300));
        channel.consume(&ConsumerSpec::of(&queue));
        std::thread::sleep(std::time::Duration::from_millis(1000));
        assert!(exists(ctx, &queue));
    });
}

// rabbitmq: declaring and getting count as use.
#[test]
fn using_a_queue_resets_its_expiry() {
    conformance(|ctx| {
        let spec = |spec: QueueSpec| spec.argument("x-expires", 1500);
        let (channel, queue) = queue_of(ctx, "classic", spec);
        for _ in 0..12 {
            std::thread::sleep(std::time::Duration::from_millis(200));
            assert_eq!(channel.get(&queue), None);
        }
        assert!(exists(ctx, &queue));
    });
}

// rabbitmq docs: Queue TTL: a redeclare counts as use. Otherwise publishers that rely on this would
// lose their messages.
#[test]
fn redeclaring_a_quorum_queue_resets_its_expiry() {
    conformance(|ctx| {
        let spec = |spec: QueueSpec| spec.argument("x-expires", 1500);
        let (channel, queue) = queue_of(ctx, "quorum", spec);
        channel.put_all(&queue, ["kept"]);
        for _ in 0..12 {
            std::thread::sleep(std::time::Duration::from_millis(200));
            channel.declare(&spec(QueueSpec::quorum(&queue)));
        }
        channel.expect_ready(&queue, 1);
    });
}

// rabbitmq: x-expires counts from the declaration, also when nothing else ever happens.
#[test]
fn a_queue_that_is_never_used_expires() {
    conformance(|ctx| {
        let Some(http) = ctx.http("a_queue_that_is_never_used_expires") else {
            return;
        };
        let channel = ctx.channel();
        for describe in [QueueSpec::durable, QueueSpec::transient, QueueSpec::quorum] {
            let queue = ctx.queue("unused");
            channel.declare(&describe(&queue).argument("x-expires", 100));
            // A declare would count as use, so poll the HTTP API instead.
            let path = format!("/api/queues/%2F/{queue}");
            expect_soon("status", &404, || http.status(&path));
        }
    });
}

// rabbitmq: a message with a TTL of 0 reaches a waiting consumer, but expires on requeue.
#[test]
fn a_requeued_message_with_ttl_0_expires() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec.argument("x-message-ttl", 0));
            channel.consume(&ConsumerSpec::of(&queue));
            channel.put(&queue, "once");
            let delivery = channel.expect_delivery();
            channel.requeue(&delivery);
            channel.expect_no_delivery();
        }
    });
}

// rabbitmq: a message with a TTL of 0 reaches only a consumer that is already waiting.
#[test]
fn a_message_with_ttl_0_is_never_counted_purged_or_kept_for_a_later_consumer() {
    conformance(|ctx| {
        let spec = |spec: QueueSpec| spec.argument("x-message-ttl", 0);
        let (channel, queue) = super::queue_of(ctx, "classic", spec);
        for _ in 0..10 {
            channel.put(&queue, "x");
            assert_eq!(channel.ready(&queue), 0);
            channel.put(&queue, "x");
            assert_eq!(channel.purge(&queue), 0);
        }
        channel.put(&queue, "x");
        channel.consume(&ConsumerSpec::of(&queue).no_ack());
        channel.expect_no_delivery();
        channel.put(&queue, "taken at once");
        assert_eq!(channel.expect_texts(1), ["taken at once"]);
    });
}
