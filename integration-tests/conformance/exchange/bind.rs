//! Bindings, of queues and between exchanges.

use integration_tests::request::{exchange_bind, exchange_unbind, queue_bind, queue_unbind};
use integration_tests::{Close, ExchangeSpec, QueueSpec, Table, conformance};

use super::{exchange, queue, send};

// amqp 1.7.2.3: a missing exchange
#[test]
fn binding_to_a_missing_exchange_closes_the_channel_with_404() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = queue(ctx, &channel, "lone");
        let missing = ctx.name("missing");
        let close = channel.refused(&queue_bind(&queue, &missing, "k", &Table::default()));
        let text = format!("NOT_FOUND - no exchange '{missing}' in vhost '/'");
        assert_eq!(close, Close::channel(404, text, "queue.bind"));
    });
}

// amqp 1.7.2.3: a missing queue
#[test]
fn binding_a_missing_queue_closes_the_channel_with_404() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let missing = ctx.name("missing");
        let close = channel.refused(&queue_bind(&missing, "amq.direct", "k", &Table::default()));
        let text = format!("NOT_FOUND - no queue '{missing}' in vhost '/'");
        assert_eq!(close, Close::channel(404, text, "queue.bind"));
    });
}

// rabbitmq: the default exchange has only its implicit binding to each queue.
#[test]
fn binding_to_the_default_exchange_is_refused() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = queue(ctx, &channel, "lone");
        let close = channel.refused(&queue_bind(&queue, "", "k", &Table::default()));
        let text = "ACCESS_REFUSED - operation not permitted on the default exchange";
        assert_eq!(close, Close::channel(403, text, "queue.bind"));
    });
}

// rabbitmq: the default exchange's bindings cannot be taken away.
#[test]
fn unbinding_from_the_default_exchange_is_refused() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = queue(ctx, &channel, "lone");
        let close = channel.refused(&queue_unbind(&queue, "", &queue, &Table::default()));
        let text = "ACCESS_REFUSED - operation not permitted on the default exchange";
        assert_eq!(close, Close::channel(403, text, "queue.unbind"));
    });
}

// amqp 1.7.2.3: binding is idempotent.
#[test]
fn a_repeated_binding_counts_once() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "direct");
        let queue = queue(ctx, &channel, "twice");
        channel.bind(&queue, &exchange, "k");
        channel.bind(&queue, &exchange, "k");
        send(&channel, &exchange, "k");
        assert_eq!(channel.take_all(&queue), ["k"]);
        channel.unbind(&queue, &exchange, "k");
        send(&channel, &exchange, "k");
        assert_eq!(channel.take_all(&queue), [""; 0]);
    });
}

// rabbitmq: a message comes once, however many bindings match.
#[test]
fn a_message_comes_once_however_many_bindings_match() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "topic");
        let queue = queue(ctx, &channel, "once");
        for binding_key in ["#", "a.*", "a.b", "*.b"] {
            channel.bind(&queue, &exchange, binding_key);
        }
        send(&channel, &exchange, "a.b");
        assert_eq!(channel.take_all(&queue), ["a.b"]);
    });
}

// rabbitmq: bindings that differ in their arguments are different bindings.
#[test]
fn bindings_that_differ_in_arguments_are_removed_one_by_one() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "direct");
        let queue = queue(ctx, &channel, "arguments");
        let (one, two) = (Table::default().with("n", 1), Table::default().with("n", 2));
        channel.bind_with(&queue, &exchange, "k", &one);
        channel.bind_with(&queue, &exchange, "k", &two);
        channel.call(&queue_unbind(&queue, &exchange, "k", &one));
        send(&channel, &exchange, "k");
        assert_eq!(channel.take_all(&queue), ["k"]);
        channel.call(&queue_unbind(&queue, &exchange, "k", &two));
        send(&channel, &exchange, "k");
        assert_eq!(channel.take_all(&queue), [""; 0]);
    });
}

// rabbitmq: unbinding what is not there succeeds.
#[test]
fn unbinding_what_is_missing_succeeds() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "direct");
        let queue = queue(ctx, &channel, "lone");
        let missing = ctx.name("missing");
        channel.unbind(&queue, &exchange, "never");
        channel.unbind(&queue, &missing, "k");
        channel.unbind(&missing, &exchange, "k");
        channel.call(&exchange_unbind(&missing, &exchange, "k"));
        channel.call(&exchange_unbind(&exchange, &missing, "k"));
    });
}

// rabbitmq: exchange to exchange, and on to the queue.
#[test]
fn a_message_passes_from_exchange_to_exchange() {
    conformance(|ctx| {
        let (channel, source) = exchange(ctx, "direct");
        let destination = ctx.exchange("fanout");
        channel.declare_exchange(&ExchangeSpec::durable(&destination, "fanout"));
        let queue = queue(ctx, &channel, "far");
        channel.call(&exchange_bind(&destination, &source, "k"));
        channel.bind(&queue, &destination, "");
        send(&channel, &source, "k");
        send(&channel, &source, "other");
        let delivery = channel.get_soon(&queue);
        assert_eq!(
            (delivery.exchange, delivery.routing_key),
            (source, "k".to_owned())
        );
        assert_eq!(channel.get(&queue), None);
    });
}

// rabbitmq: exchange.unbind removes the binding; unbind-ok has an irregular method id.
#[test]
fn unbinding_exchanges_stops_routing() {
    conformance(|ctx| {
        let (channel, source) = exchange(ctx, "direct");
        let destination = ctx.exchange("fanout");
        channel.declare_exchange(&ExchangeSpec::durable(&destination, "fanout"));
        let queue = queue(ctx, &channel, "far");
        channel.call(&exchange_bind(&destination, &source, "k"));
        channel.bind(&queue, &destination, "");
        channel.call(&exchange_unbind(&destination, &source, "k"));
        send(&channel, &source, "k");
        assert_eq!(channel.take_all(&queue), [""; 0]);
    });
}

// rabbitmq: cycles of exchange bindings are allowed.
#[test]
fn a_cycle_of_exchanges_delivers_once() {
    conformance(|ctx| {
        let (channel, first) = exchange(ctx, "fanout");
        let second = ctx.exchange("second");
        channel.declare_exchange(&ExchangeSpec::durable(&second, "fanout"));
        channel.call(&exchange_bind(&second, &first, ""));
        channel.call(&exchange_bind(&first, &second, ""));
        let queue = queue(ctx, &channel, "ring");
        channel.bind(&queue, &first, "");
        channel.bind(&queue, &second, "");
        send(&channel, &first, "k");
        assert_eq!(channel.take_all(&queue), ["k"]);
    });
}

// rabbitmq: both exchanges must exist; the source is checked first.
#[test]
fn binding_missing_exchanges_names_the_source_first() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let (destination, source) = (ctx.name("destination"), ctx.name("source"));
        let close = channel.refused(&exchange_bind(&destination, &source, "k"));
        let text = format!("NOT_FOUND - no exchange '{source}' in vhost '/'");
        assert_eq!(close, Close::channel(404, text, "exchange.bind"));
    });
}

// amqp 1.7.2.3: an empty queue name and key mean the last declared queue and its name.
#[test]
fn an_empty_queue_and_key_bind_the_last_queue_under_its_name() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "direct");
        let queue = queue(ctx, &channel, "last");
        channel.bind("", &exchange, "");
        send(&channel, &exchange, &queue);
        assert_eq!(channel.take_all(&queue), [queue.as_str()]);
    });
}

// amqp 1.7.2.3: an empty queue name means the last queue declared on the channel.
#[test]
fn an_empty_queue_name_without_a_last_queue_closes_the_channel_with_404() {
    conformance(|ctx| {
        let bind = queue_bind("", "amq.direct", "k", &Table::default());
        let close = ctx.channel().refused(&bind);
        let text = "NOT_FOUND - no previously declared queue";
        assert_eq!(close, Close::channel(404, text, "queue.bind"));
    });
}

// rabbitmq: exclusive ownership is checked only if the binding exists.
#[test]
fn removing_a_missing_binding_of_a_locked_queue_succeeds() {
    conformance(|ctx| {
        let owner = ctx.channel();
        let queue = ctx.queue("locked");
        owner.declare(&QueueSpec::transient(&queue).exclusive());
        owner.bind(&queue, "amq.direct", "bound");
        let other = ctx.channel();
        other.unbind(&queue, "amq.direct", "never bound");
        let close = other.refused(&queue_unbind(
            &queue,
            "amq.direct",
            "bound",
            &Table::default(),
        ));
        assert_eq!(close.code, 405);
    });
}
