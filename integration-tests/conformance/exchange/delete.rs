//! exchange.delete, and auto-delete exchanges.

use integration_tests::request::{exchange_declare, exchange_delete, exchange_delete_if_unused};
use integration_tests::{Channel, Close, ExchangeSpec, conformance};

use super::{exchange, queue};

/// Returns whether the exchange exists. Uses a separate channel, because a 404 closes it.
fn exists(channel: &Channel, exchange: &str) -> bool {
    let probe = channel.connection().channel(999);
    probe.send(&exchange_declare(&ExchangeSpec::passive(
        exchange, "direct",
    )));
    let timeout = integration_tests::connection::TIMEOUT;
    let received = channel
        .connection()
        .wait_within(999, &["exchange.declare-ok"], timeout);
    if received.is_ok() {
        probe.close();
    }
    received.is_ok()
}

// amqp 1.6.2.3
#[test]
fn a_deleted_exchange_is_gone() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "direct");
        channel.call(&exchange_delete(&exchange));
        assert!(!exists(&channel, &exchange));
    });
}

// rabbitmq: deleting what is not there succeeds.
#[test]
fn deleting_a_missing_exchange_succeeds() {
    conformance(|ctx| {
        ctx.channel().call(&exchange_delete(&ctx.name("missing")));
    });
}

// amqp 1.6.2.3: if-unused
#[test]
fn if_unused_refuses_to_delete_a_bound_exchange() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "direct");
        let queue = queue(ctx, &channel, "user");
        channel.bind(&queue, &exchange, "k");
        let close = channel.refused(&exchange_delete_if_unused(&exchange));
        let text = format!("PRECONDITION_FAILED - exchange '{exchange}' in vhost '/' in use");
        assert_eq!(close, Close::channel(406, text, "exchange.delete"));
    });
}

// amqp 1.6.2.3: if-unused
#[test]
fn an_exchange_without_bindings_is_deleted_if_unused() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "direct");
        channel.call(&exchange_delete_if_unused(&exchange));
        assert!(!exists(&channel, &exchange));
    });
}

// rabbitmq: the predeclared exchanges cannot be deleted.
#[test]
fn the_brokers_own_exchanges_cannot_be_deleted() {
    conformance(|ctx| {
        let close = ctx.channel().refused(&exchange_delete("amq.direct"));
        let text = "ACCESS_REFUSED - deletion of system exchange 'amq.direct' in vhost '/' not \
                    allowed";
        assert_eq!(close, Close::channel(403, text, "exchange.delete"));
    });
}

// rabbitmq: the default exchange cannot be deleted.
#[test]
fn the_default_exchange_cannot_be_deleted() {
    conformance(|ctx| {
        let close = ctx.channel().refused(&exchange_delete(""));
        let text = "ACCESS_REFUSED - operation not permitted on the default exchange";
        assert_eq!(close, Close::channel(403, text, "exchange.delete"));
    });
}

// amqp 1.6.2.1: an auto-delete exchange is deleted with its last binding.
#[test]
fn an_auto_delete_exchange_is_deleted_with_its_last_binding() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let exchange = ctx.exchange("auto");
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "direct").auto_delete());
        let queue = queue(ctx, &channel, "user");
        channel.bind(&queue, &exchange, "one");
        channel.bind(&queue, &exchange, "two");
        channel.unbind(&queue, &exchange, "one");
        assert!(exists(&channel, &exchange), "one binding is left");
        channel.unbind(&queue, &exchange, "two");
        assert!(!exists(&channel, &exchange), "no binding is left");
    });
}

// rabbitmq: deleting the last bound queue counts as well.
#[test]
fn an_auto_delete_exchange_is_deleted_with_its_last_queue() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let exchange = ctx.exchange("auto");
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "direct").auto_delete());
        let queue = queue(ctx, &channel, "user");
        channel.bind(&queue, &exchange, "k");
        channel.delete(&queue);
        assert!(!exists(&channel, &exchange));
    });
}

// amqp 1.6.2.1: an exchange that was never bound was never used.
#[test]
fn an_auto_delete_exchange_that_was_never_bound_stays() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let exchange = ctx.exchange("auto");
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "direct").auto_delete());
        assert!(exists(&channel, &exchange));
    });
}

// rabbitmq: deleting an exchange deletes its bindings.
#[test]
fn deleting_an_exchange_deletes_its_bindings() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "fanout");
        let queue = queue(ctx, &channel, "user");
        channel.bind(&queue, &exchange, "k");
        channel.call(&exchange_delete(&exchange));
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "fanout"));
        super::send(&channel, &exchange, "k");
        assert_eq!(channel.take_all(&queue), [""; 0]);
    });
}
