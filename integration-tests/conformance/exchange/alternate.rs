//! Alternate exchanges, which receive the messages that an exchange cannot route.

use integration_tests::{Channel, ExchangeSpec, Publication, TestContext, conformance};

use super::{queue, send};

/// A direct exchange with a fanout exchange as its alternate, and a queue bound to the latter.
fn with_alternate(ctx: &TestContext) -> (Channel, String, String, String) {
    let channel = ctx.channel();
    let (main, alternate) = (ctx.exchange("main"), ctx.exchange("alternate"));
    let spec = ExchangeSpec::durable(&main, "direct").argument("alternate-exchange", &alternate);
    channel.declare_exchange(&spec);
    channel.declare_exchange(&ExchangeSpec::durable(&alternate, "fanout"));
    let caught = queue(ctx, &channel, "caught");
    channel.bind(&caught, &alternate, "");
    (channel, main, alternate, caught)
}

// rabbitmq: alternate-exchange
#[test]
fn a_message_without_a_route_goes_to_the_alternate_exchange() {
    conformance(|ctx| {
        let (channel, main, _, caught) = with_alternate(ctx);
        send(&channel, &main, "nowhere");
        let delivery = channel.get_soon(&caught);
        assert_eq!(
            (delivery.exchange, delivery.routing_key),
            (main, "nowhere".to_owned())
        );
    });
}

// rabbitmq: alternate-exchange
#[test]
fn a_message_with_a_route_does_not_go_to_the_alternate_exchange() {
    conformance(|ctx| {
        let (channel, main, _, caught) = with_alternate(ctx);
        let wanted = queue(ctx, &channel, "wanted");
        channel.bind(&wanted, &main, "k");
        send(&channel, &main, "k");
        assert_eq!(channel.take_all(&wanted), ["k"]);
        assert_eq!(channel.take_all(&caught), [""; 0]);
    });
}

// rabbitmq: a message that the alternate exchange routes counts as routed.
#[test]
fn a_mandatory_message_routed_by_the_alternate_exchange_is_not_returned() {
    conformance(|ctx| {
        let (channel, main, _, caught) = with_alternate(ctx);
        let publication = Publication::new(&main, "nowhere", "body").mandatory();
        assert!(channel.publish_confirmed(&publication));
        channel.connection().expect_quiet();
        assert_eq!(channel.take_all(&caught), ["body"]);
    });
}

// rabbitmq: if the alternate exchange finds nothing either, the message is unroutable.
#[test]
fn a_mandatory_message_that_neither_exchange_routes_is_returned() {
    conformance(|ctx| {
        let (channel, main, alternate, caught) = with_alternate(ctx);
        channel.unbind(&caught, &alternate, "");
        channel.publish(&Publication::new(&main, "nowhere", "body").mandatory());
        assert_eq!(channel.expect_return().exchange, main);
    });
}

// rabbitmq: the alternate exchange need not exist.
#[test]
fn a_missing_alternate_exchange_is_ignored() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let main = ctx.exchange("main");
        let missing = ctx.name("missing");
        let spec = ExchangeSpec::durable(&main, "direct").argument("alternate-exchange", &missing);
        channel.declare_exchange(&spec);
        channel.publish(&Publication::new(&main, "nowhere", "body").mandatory());
        assert_eq!(channel.expect_return().text, "NO_ROUTE");
    });
}

// rabbitmq: routing follows a chain of alternate exchanges and visits each once.
#[test]
fn a_cycle_of_alternate_exchanges_terminates() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let (one, two) = (ctx.exchange("one"), ctx.exchange("two"));
        for (name, alternate) in [(&one, &two), (&two, &one)] {
            let spec =
                ExchangeSpec::durable(name, "direct").argument("alternate-exchange", alternate);
            channel.declare_exchange(&spec);
        }
        channel.publish(&Publication::new(&one, "nowhere", "body").mandatory());
        assert_eq!(channel.expect_return().exchange, one);
    });
}

// rabbitmq: an empty alternate-exchange does not mean the default exchange.
#[test]
fn the_default_exchange_cannot_be_an_alternate() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let main = ctx.exchange("main");
        let spec = ExchangeSpec::durable(&main, "direct").argument("alternate-exchange", "");
        channel.declare_exchange(&spec);
        let queue = queue(ctx, &channel, "named");
        channel.publish(&Publication::new(&main, &queue, "body").mandatory());
        assert_eq!(channel.expect_return().text, "NO_ROUTE");
    });
}
