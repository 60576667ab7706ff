//! Class exchange: declaring, deleting, binding, and where each type sends a message.

mod alternate;
mod bind;
mod carbon_copy;
mod declare;
mod delete;
mod firehose;
mod headers;
mod plugin_types;
mod route;
mod topic;

use integration_tests::{Channel, ExchangeSpec, Publication, QueueSpec, TestContext};

/// Declares a new exchange of type `kind`. Returns a channel and the name.
fn exchange(ctx: &TestContext, kind: &str) -> (Channel, String) {
    let channel = ctx.channel();
    let exchange = ctx.exchange(kind);
    channel.declare_exchange(&ExchangeSpec::durable(&exchange, kind));
    (channel, exchange)
}

/// A fresh queue.
fn queue(ctx: &TestContext, channel: &Channel, stem: &str) -> String {
    let queue = ctx.queue(stem);
    channel.declare(&QueueSpec::durable(&queue));
    queue
}

/// Publishes a message whose body is its routing key, and waits for the confirm.
fn send(channel: &Channel, exchange: &str, routing_key: &str) {
    let publication = Publication::new(exchange, routing_key, routing_key);
    assert!(
        channel.publish_confirmed(&publication),
        "expected {routing_key:?} to be confirmed"
    );
}
