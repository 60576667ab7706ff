//! basic.cancel, from either side.

use integration_tests::request::basic_cancel;
use integration_tests::{ConsumerSpec, conformance};

use super::{BOTH, filled};

// amqp 1.8.3.5
#[test]
fn a_cancelled_consumer_gets_nothing_more() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &[]);
            let tag = channel.consume(&ConsumerSpec::of(&queue));
            channel.cancel(&tag);
            channel.put_all(&queue, ["a"]);
            channel.expect_no_delivery();
            assert_eq!(channel.ready(&queue), 1, "{kind}");
        }
    });
}

// amqp 1.8.3.5: cancel-ok repeats the tag.
#[test]
fn cancel_ok_repeats_the_tag() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &[]);
        channel.consume(&ConsumerSpec::of(&queue).tag("mine"));
        assert_eq!(channel.call(&basic_cancel("mine")).text(0), "mine");
    });
}

#[test]
fn a_tag_may_contain_nul() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &[]);
        channel.consume(&ConsumerSpec::of(&queue).tag("a\0b"));
        assert_eq!(channel.call(&basic_cancel("a\0b")).text(0), "a\0b");
    });
}

// amqp 1.8.3.5: an unknown consumer tag
#[test]
fn cancelling_an_unknown_tag_succeeds() {
    conformance(|ctx| {
        assert_eq!(
            ctx.channel().call(&basic_cancel("nobody")).text(0),
            "nobody"
        );
    });
}

// rabbitmq: unacked messages stay with the channel.
#[test]
fn a_cancelled_consumers_messages_stay_unacked() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a", "b"]);
            let tag = channel.consume(&ConsumerSpec::of(&queue));
            let held = channel.expect_deliveries(2);
            channel.cancel(&tag);
            assert_eq!(channel.ready(&queue), 0, "{kind}");
            channel.ack(&held[0]);
            channel.requeue(&held[1]);
            channel.expect_ready(&queue, 1);
            assert_eq!(channel.take_all(&queue), ["b"], "{kind}");
        }
    });
}

// amqp 1.8.3.5: cancelling frees the tag.
#[test]
fn a_tag_may_be_used_again_after_cancel() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &[]);
            for _ in 0..3 {
                channel.consume(&ConsumerSpec::of(&queue).tag("mine"));
                channel.cancel("mine");
            }
        }
    });
}

// amqp 1.8.3.5: no-wait has no answer.
#[test]
fn a_no_wait_cancel_gets_no_reply() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &[]);
        channel.consume(&ConsumerSpec::of(&queue).tag("mine"));
        let cancel = vec!["mine".into(), true.into()];
        channel.send(&integration_tests::Method::new("basic.cancel", cancel));
        channel.connection().expect_quiet();
        channel.expect_consumers(&queue, 0);
    });
}

// rabbitmq: later messages go to the remaining consumers.
#[test]
fn other_consumers_keep_receiving_after_a_cancel() {
    conformance(|ctx| {
        let (first, queue) = filled(ctx, "classic", &[]);
        let tag = first.consume(&ConsumerSpec::of(&queue));
        let second = ctx.channel();
        second.consume(&ConsumerSpec::of(&queue));
        first.cancel(&tag);
        first.put_all(&queue, ["a", "b"]);
        assert_eq!(second.expect_texts(2), ["a", "b"]);
    });
}

// amqp 1.8.3.5: deliveries may arrive until cancel-ok, but not after it.
#[test]
fn no_delivery_comes_after_cancel_ok() {
    conformance(|ctx| {
        for kind in BOTH {
            let (publisher, queue) = filled(ctx, kind, &[]);
            publisher.confirm_select();
            let channel = ctx.channel();
            channel.consume(&ConsumerSpec::of(&queue).tag("mine").no_ack());
            (0..300).for_each(|n| publisher.put(&queue, &n.to_string()));
            channel.expect_delivery();
            channel.send(&basic_cancel("mine"));
            let mut texts = vec!["0".to_owned()];
            loop {
                let (method, content) = channel.wait_for(&["basic.deliver", "basic.cancel-ok"]);
                match content {
                    Some(content) => texts.push(String::from_utf8_lossy(&content.body).into()),
                    None => break assert_eq!(method.text(0), "mine"),
                }
            }
            channel.expect_no_delivery();
            publisher.outcomes();
            texts.extend(publisher.take_all(&queue));
            let wanted: Vec<String> = (0..300).map(|n| n.to_string()).collect();
            assert_eq!(
                texts, wanted,
                "{kind}: messages delivered before the cancel, then those left in the queue"
            );
        }
    });
}

// rabbitmq: from 4.3.7 on, cancel-ok from a client ends no running consumer; no answer.
#[test]
fn a_late_cancel_ok_leaves_the_consumer_that_has_its_tag_now() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &[]);
        channel.consume(&ConsumerSpec::of(&queue).tag("mine"));
        channel.send(&integration_tests::Method::new(
            "basic.cancel-ok",
            vec!["mine".into()],
        ));
        // The answer to this call follows the handling of the reply.
        assert_eq!(channel.ready(&queue), 0);
        channel.expect_consumers(&queue, 1);
    });
}
