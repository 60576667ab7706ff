//! No-wait: methods that take effect without a reply. Errors are still reported.

use integration_tests::request::{
    basic_cancel, basic_consume, exchange_bind, exchange_declare, exchange_delete, exchange_unbind,
    queue_bind, queue_declare, queue_delete, queue_purge,
};
use integration_tests::wire::Argument;
use integration_tests::{
    Channel, ConsumerSpec, ExchangeSpec, Method, Publication, QueueSpec, Table, conformance,
};

/// Sets the method's no-wait flag, which is its last bit argument.
fn with_no_wait(mut method: Method) -> Method {
    let is_bit = |argument: &&mut Argument| matches!(argument, Argument::Bit(_));
    let flag = method.arguments.iter_mut().rev().find(is_bit);
    *flag.expect("The method has a no-wait flag.") = Argument::Bit(true);
    method
}

fn send_no_wait(channel: &Channel, method: Method) {
    channel.send(&with_no_wait(method));
}

// amqp: no-wait of every method that has it
#[test]
fn no_wait_methods_take_effect_without_a_reply() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let (queue, exchange) = (ctx.queue("silent"), ctx.exchange("silent"));
        let source = ctx.exchange("source");
        send_no_wait(&channel, queue_declare(&QueueSpec::durable(&queue)));
        for name in [&exchange, &source] {
            let spec = ExchangeSpec::durable(name, "fanout");
            send_no_wait(&channel, exchange_declare(&spec));
        }
        send_no_wait(&channel, exchange_bind(&exchange, &source, ""));
        send_no_wait(
            &channel,
            queue_bind(&queue, &exchange, "", &Table::default()),
        );
        channel.publish(&Publication::new(&source, "", "purged"));
        send_no_wait(&channel, queue_purge(&queue));
        send_no_wait(
            &channel,
            basic_consume(&ConsumerSpec::of(&queue).tag("t").no_ack()),
        );
        channel.publish(&Publication::new(&source, "", "delivered"));
        // Had anything been answered, it would have come before the delivery.
        assert_eq!(channel.expect_delivery().text(), "delivered");
        send_no_wait(&channel, exchange_unbind(&exchange, &source, ""));
        channel.publish(&Publication::new(&source, "", "lost"));
        send_no_wait(&channel, basic_cancel("t"));
        channel.expect_consumers(&queue, 0);
        channel.publish(&Publication::new(&exchange, "", "kept"));
        channel.expect_ready(&queue, 1);
        send_no_wait(&channel, queue_delete(&queue));
        send_no_wait(&channel, exchange_delete(&exchange));
        channel.connection().expect_quiet();
        let queue = channel.refused(&queue_declare(&QueueSpec::passive(&queue)));
        assert_eq!(queue.code, 404);
        let other = ctx.channel();
        let exchange = ExchangeSpec::passive(&exchange, "fanout");
        assert_eq!(other.refused(&exchange_declare(&exchange)).code, 404);
    });
}

// amqp: errors are reported despite no-wait.
#[test]
fn errors_are_reported_despite_no_wait() {
    conformance(|ctx| {
        let missing = ctx.name("missing");
        let bogus = ExchangeSpec::durable(&missing, "bogus");
        let cases = [
            (
                queue_bind(&missing, "amq.direct", "k", &Table::default()),
                404,
            ),
            (queue_purge(&missing), 404),
            (basic_consume(&ConsumerSpec::of(&missing)), 404),
            (exchange_declare(&bogus), 406),
            (exchange_bind(&missing, "amq.direct", "k"), 404),
            (exchange_delete("amq.direct"), 403),
        ];
        for (method, code) in cases {
            let channel = ctx.channel();
            let name = method.name;
            send_no_wait(&channel, method);
            assert_eq!(channel.expect_close().code, code, "{name}");
        }
    });
}
