//! Validation of queue arguments, with RabbitMQ's reply texts.

use integration_tests::request::queue_declare;
use integration_tests::{Close, QueueSpec, TestContext, Value, conformance};

/// Declares a queue of type `kind` with one argument, which must be refused with `why`.
#[track_caller]
fn expect_refused(
    ctx: &TestContext,
    kind: &str,
    argument: &str,
    value: impl Into<Value>,
    why: &str,
) {
    let name = ctx.queue("odd");
    let spec = QueueSpec::durable(&name)
        .argument("x-queue-type", kind)
        .argument(argument, value);
    let close = ctx.channel().refused(&queue_declare(&spec));
    let text = format!(
        "PRECONDITION_FAILED - invalid arg '{argument}' for queue '{name}' in vhost '/'{why}"
    );
    assert_eq!(close, Close::channel(406, text, "queue.declare"));
}

/// Declares a queue of type `kind` with one argument, which must be accepted.
#[track_caller]
fn expect_accepted(ctx: &TestContext, kind: &str, argument: &str, value: impl Into<Value>) {
    let name = ctx.queue("fine");
    let spec = QueueSpec::durable(&name)
        .argument("x-queue-type", kind)
        .argument(argument, value);
    ctx.channel().declare(&spec);
}

// rabbitmq: numeric arguments must be non-negative integers.
#[test]
fn numbers_must_be_integers_that_are_not_negative() {
    conformance(|ctx| {
        for argument in [
            "x-message-ttl",
            "x-expires",
            "x-max-length",
            "x-max-length-bytes",
            "x-max-priority",
        ] {
            expect_refused(ctx, "classic", argument, -1, ": {value_negative,-1}");
            let why = ": \"expected integer, got longstr\"";
            expect_refused(ctx, "classic", argument, "5", why);
            let why = ": \"expected integer, got bool\"";
            expect_refused(ctx, "classic", argument, true, why);
        }
    });
}

// rabbitmq: durations are limited to ten years.
#[test]
fn durations_are_at_most_ten_years() {
    conformance(|ctx| {
        for argument in ["x-message-ttl", "x-expires"] {
            let why = ": {value_too_large,315360000001}";
            expect_refused(ctx, "classic", argument, 315_360_000_001i64, why);
            expect_accepted(ctx, "classic", argument, 315_360_000_000i64);
        }
    });
}

// rabbitmq: an x-expires of zero would delete the queue immediately.
#[test]
fn an_expiry_of_zero_is_refused() {
    conformance(|ctx| expect_refused(ctx, "classic", "x-expires", 0, ": {value_zero,0}"));
}

// rabbitmq: a message TTL of zero is valid.
#[test]
fn a_time_to_live_of_zero_is_accepted() {
    conformance(|ctx| expect_accepted(ctx, "classic", "x-message-ttl", 0));
}

// rabbitmq: levels go up to 255.
#[test]
fn priorities_go_up_to_255() {
    conformance(|ctx| {
        expect_refused(
            ctx,
            "classic",
            "x-max-priority",
            256,
            ": {max_value_exceeded,256}",
        );
        expect_accepted(ctx, "classic", "x-max-priority", 255);
    });
}

// rabbitmq: x-overflow has three values.
#[test]
fn an_unknown_overflow_is_refused() {
    conformance(|ctx| expect_refused(ctx, "classic", "x-overflow", "odd", ": invalid_overflow"));
}

// rabbitmq: queue types
#[test]
fn an_unknown_queue_type_is_refused() {
    conformance(|ctx| {
        let name = ctx.queue("odd");
        let spec = QueueSpec::durable(&name).argument("x-queue-type", "bogus");
        let close = ctx.channel().refused(&queue_declare(&spec));
        let text = format!(
            "PRECONDITION_FAILED - invalid arg 'x-queue-type' for queue '{name}' in vhost '/': \
             \"unsupported queue type 'bogus'\""
        );
        assert_eq!(close, Close::channel(406, text, "queue.declare"));
    });
}

// rabbitmq: a dead-letter key needs an exchange.
#[test]
fn a_dead_letter_key_without_an_exchange_is_refused() {
    conformance(|ctx| {
        let why = ": routing_key_but_no_dlx_defined";
        expect_refused(ctx, "classic", "x-dead-letter-routing-key", "k", why);
    });
}

// rabbitmq: reply text
#[test]
fn a_dead_letter_exchange_that_is_not_a_string_is_refused() {
    conformance(|ctx| {
        let name = ctx.queue("odd");
        let spec = QueueSpec::durable(&name).argument("x-dead-letter-exchange", 5);
        let close = ctx.channel().refused(&queue_declare(&spec));
        let text = format!(
            "PRECONDITION_FAILED - invalid type 'signedint' for arg 'x-dead-letter-exchange' in \
             queue '{name}' in vhost '/'"
        );
        assert_eq!(close, Close::channel(406, text, "queue.declare"));
    });
}

// rabbitmq: x-single-active-consumer is a boolean.
#[test]
fn a_single_active_consumer_that_is_not_a_bool_is_refused() {
    conformance(|ctx| {
        let why = ": {unacceptable_type,longstr}";
        expect_refused(ctx, "classic", "x-single-active-consumer", "yes", why);
    });
}

// rabbitmq: arguments of another type of queue
#[test]
fn classic_queues_refuse_arguments_of_quorum_queues() {
    conformance(|ctx| {
        for argument in [
            "x-delivery-limit",
            "x-quorum-initial-group-size",
            "x-consumer-timeout",
        ] {
            let why = " of queue type rabbit_classic_queue";
            expect_refused(ctx, "classic", argument, 3, why);
        }
    });
}

// rabbitmq: arguments of another type of queue
#[test]
fn quorum_queues_refuse_arguments_of_classic_queues() {
    conformance(|ctx| {
        let why = " of queue type rabbit_quorum_queue";
        expect_refused(ctx, "quorum", "x-max-priority", 5, why);
        expect_refused(ctx, "quorum", "x-queue-mode", "lazy", why);
    });
}

// rabbitmq: x-queue-mode is obsolete and ignored.
#[test]
fn a_classic_queue_takes_any_queue_mode() {
    conformance(|ctx| {
        expect_accepted(ctx, "classic", "x-queue-mode", "lazy");
        expect_accepted(ctx, "classic", "x-queue-mode", "odd");
    });
}

// rabbitmq: the minimum group size is one.
#[test]
fn a_quorum_group_size_of_zero_is_refused() {
    conformance(|ctx| {
        expect_refused(
            ctx,
            "quorum",
            "x-quorum-initial-group-size",
            0,
            ": {value_zero,0}",
        );
        expect_accepted(ctx, "quorum", "x-quorum-initial-group-size", 1);
    });
}

// rabbitmq: dead-letter strategies
#[test]
fn an_unknown_dead_letter_strategy_is_refused() {
    conformance(|ctx| {
        let why = ": invalid_dlx_strategy";
        expect_refused(ctx, "quorum", "x-dead-letter-strategy", "odd", why);
        expect_accepted(ctx, "quorum", "x-dead-letter-strategy", "at-least-once");
    });
}

// rabbitmq: an unknown argument is stored and ignored.
#[test]
fn unknown_arguments_are_accepted() {
    conformance(|ctx| {
        for kind in super::BOTH {
            expect_accepted(ctx, kind, "x-mine", "whatever");
        }
    });
}

// rabbitmq: limits of a quorum queue
#[test]
fn a_quorum_queue_accepts_its_arguments() {
    conformance(|ctx| {
        for (argument, value) in [
            ("x-delivery-limit", Value::I32(5)),
            ("x-delivery-limit", Value::I32(-1)),
            ("x-max-length", Value::I64(10)),
            ("x-message-ttl", Value::U32(60_000)),
            ("x-expires", Value::I32(60_000)),
            ("x-overflow", Value::from("reject-publish")),
            ("x-single-active-consumer", Value::Bool(true)),
            ("x-consumer-timeout", Value::I32(60_000)),
        ] {
            expect_accepted(ctx, "quorum", argument, value);
        }
    });
}

// rabbitmq: the dead-letter exchange is checked before all other arguments.
#[test]
fn a_dead_letter_exchange_that_is_not_a_string_is_reported_first() {
    conformance(|ctx| {
        let name = ctx.queue("odd");
        let spec = QueueSpec::durable(&name)
            .argument("x-queue-type", "bogus")
            .argument("x-expires", 0)
            .argument("x-dead-letter-exchange", 5);
        let close = ctx.channel().refused(&queue_declare(&spec));
        let start =
            "PRECONDITION_FAILED - invalid type 'signedint' for arg 'x-dead-letter-exchange'";
        assert!(close.text.starts_with(start), "{close:?}");
    });
}

// Spring AMQP declares its anonymous queues with this argument.
#[test]
fn the_master_locator_is_the_older_name_of_the_leader_locator() {
    conformance(|ctx| {
        let (channel, name) = (ctx.channel(), ctx.queue("anonymous"));
        let with = |argument, locator| {
            QueueSpec::transient(&name)
                .exclusive()
                .auto_delete()
                .argument(argument, locator)
        };
        channel.declare(&with("x-queue-master-locator", "client-local"));
        channel.put_all(&name, ["a"]);
        for argument in ["x-queue-master-locator", "x-queue-leader-locator"] {
            assert_eq!(channel.declare(&with(argument, "client-local")).ready, 1);
        }
        let close = channel.refused(&queue_declare(&with("x-queue-master-locator", "random")));
        assert!(
            close
                .text
                .contains("inequivalent arg 'x-queue-master-locator'"),
            "{close:?}"
        );
    });
}
