//! exchange.declare

use integration_tests::request::exchange_declare;
use integration_tests::{Close, ExchangeSpec, TestContext, conformance};

/// Sends a declare that must fail, and returns the close.
fn refused(ctx: &TestContext, spec: &ExchangeSpec) -> Close {
    ctx.channel().refused(&exchange_declare(spec))
}

/// The close of a channel because of exchange.declare.
fn close(code: u16, text: impl Into<String>) -> Close {
    Close::channel(code, text, "exchange.declare")
}

/// The close expected when property `what` differs from that of the existing exchange.
fn inequivalent(exchange: &str, what: &str, received: &str, current: &str) -> Close {
    let text = format!(
        "PRECONDITION_FAILED - inequivalent arg '{what}' for exchange '{exchange}' in vhost '/': \
         received '{received}' but current is '{current}'"
    );
    close(406, text)
}

// amqp 1.6.2.1
#[test]
fn declaring_again_with_the_same_properties_succeeds() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let exchange = ctx.exchange("same");
        for _ in 0..2 {
            channel.declare_exchange(&ExchangeSpec::durable(&exchange, "topic"));
        }
    });
}

// amqp 1.6.2.1, rabbitmq: reply text
#[test]
fn another_type_closes_the_channel_with_406() {
    conformance(|ctx| {
        let exchange = ctx.exchange("type");
        ctx.channel()
            .declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
        let close = refused(ctx, &ExchangeSpec::durable(&exchange, "fanout"));
        assert_eq!(close, inequivalent(&exchange, "type", "fanout", "direct"));
    });
}

// amqp 1.6.2.1, rabbitmq: reply text
#[test]
fn another_durability_closes_the_channel_with_406() {
    conformance(|ctx| {
        let exchange = ctx.exchange("durable");
        ctx.channel()
            .declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
        let close = refused(ctx, &ExchangeSpec::transient(&exchange, "direct"));
        assert_eq!(close, inequivalent(&exchange, "durable", "false", "true"));
    });
}

// amqp 1.6.2.1, rabbitmq: reply text
#[test]
fn another_auto_delete_closes_the_channel_with_406() {
    conformance(|ctx| {
        let exchange = ctx.exchange("auto");
        ctx.channel()
            .declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
        let close = refused(
            ctx,
            &ExchangeSpec::durable(&exchange, "direct").auto_delete(),
        );
        assert_eq!(
            close,
            inequivalent(&exchange, "auto_delete", "true", "false")
        );
    });
}

// amqp 1.6.2.1, rabbitmq: reply text
#[test]
fn another_internal_flag_closes_the_channel_with_406() {
    conformance(|ctx| {
        let exchange = ctx.exchange("internal");
        ctx.channel()
            .declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
        let close = refused(ctx, &ExchangeSpec::durable(&exchange, "direct").internal());
        assert_eq!(close, inequivalent(&exchange, "internal", "true", "false"));
    });
}

// rabbitmq: unknown arguments are not compared.
#[test]
fn unknown_arguments_are_not_compared() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let exchange = ctx.exchange("argument");
        let spec = ExchangeSpec::durable(&exchange, "direct");
        channel.declare_exchange(&spec.clone().argument("x-mine", 1));
        channel.declare_exchange(&spec.argument("x-mine", 2));
    });
}

// amqp 1.6.2.1, rabbitmq: 406 instead of the specification's 503
#[test]
fn an_unknown_type_closes_the_channel_with_406() {
    conformance(|ctx| {
        let close = refused(ctx, &ExchangeSpec::durable(&ctx.name("odd"), "bogus"));
        let text = "PRECONDITION_FAILED - unknown exchange type 'bogus'";
        assert_eq!(close, self::close(406, text));
    });
}

// amqp 1.6.2.1: names that begin with amq. are reserved.
#[test]
fn a_reserved_name_closes_the_channel_with_403() {
    conformance(|ctx| {
        let close = refused(ctx, &ExchangeSpec::durable("amq.mine", "direct"));
        let text = "ACCESS_REFUSED - exchange name 'amq.mine' contains reserved prefix 'amq.*'";
        assert_eq!(close, self::close(403, text));
    });
}

// amqp 1.6.2.1: the predeclared exchanges may be redeclared with the same properties.
#[test]
fn the_predeclared_exchanges_exist() {
    conformance(|ctx| {
        let channel = ctx.channel();
        for (name, kind) in [
            ("amq.direct", "direct"),
            ("amq.fanout", "fanout"),
            ("amq.topic", "topic"),
            ("amq.headers", "headers"),
            ("amq.match", "headers"),
        ] {
            channel.declare_exchange(&ExchangeSpec::durable(name, kind));
        }
    });
}

// rabbitmq: clients cannot declare the default exchange.
#[test]
fn the_default_exchange_cannot_be_declared() {
    conformance(|ctx| {
        let close = refused(ctx, &ExchangeSpec::durable("", "direct"));
        let text = "ACCESS_REFUSED - operation not permitted on the default exchange";
        assert_eq!(close, self::close(403, text));
    });
}

// amqp 1.6.2.1: a passive declare creates nothing.
#[test]
fn a_passive_declare_of_a_missing_exchange_closes_the_channel_with_404() {
    conformance(|ctx| {
        let exchange = ctx.name("missing");
        let close = refused(ctx, &ExchangeSpec::passive(&exchange, "direct"));
        let text = format!("NOT_FOUND - no exchange '{exchange}' in vhost '/'");
        assert_eq!(close, self::close(404, text));
    });
}

// rabbitmq: passive compares nothing.
#[test]
fn a_passive_declare_does_not_compare() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let exchange = ctx.exchange("asked");
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "topic"));
        channel.declare_exchange(&ExchangeSpec::passive(&exchange, "fanout"));
    });
}

// rabbitmq: CR and LF are stripped from names.
#[test]
fn newlines_are_stripped_from_names() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let exchange = ctx.exchange("line");
        let broken = format!("\r\n{exchange}\n");
        channel.declare_exchange(&ExchangeSpec::durable(&broken, "direct"));
        channel.declare_exchange(&ExchangeSpec::passive(&exchange, "direct"));
    });
}

// rabbitmq: alternate-exchange is compared and must be text.
#[test]
fn an_alternate_exchange_that_is_not_a_string_closes_the_channel_with_406() {
    conformance(|ctx| {
        let exchange = ctx.exchange("alternate");
        let spec = ExchangeSpec::durable(&exchange, "direct").argument("alternate-exchange", 5);
        let text = format!(
            "PRECONDITION_FAILED - invalid type 'signedint' for arg 'alternate-exchange' in \
             exchange '{exchange}' in vhost '/'"
        );
        assert_eq!(refused(ctx, &spec), close(406, text));
    });
}

// amqp 1.6.2.1: a name has at most 255 bytes.
#[test]
fn a_name_of_255_bytes_is_accepted() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let stem = "n".repeat(255 - ctx.name("").len());
        let exchange = ctx.exchange(&stem);
        assert_eq!(exchange.len(), 255);
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
    });
}

// rabbitmq: the reply text puts a second pair of quotes around a type that contains a dash.
#[test]
fn a_type_mismatch_quotes_a_plugin_type_twice() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let name = ctx.exchange("hash");
        channel.declare_exchange(&ExchangeSpec::durable(&name, "x-modulus-hash"));
        let close = channel.refused(&exchange_declare(&ExchangeSpec::durable(&name, "topic")));
        let text = format!(
            "PRECONDITION_FAILED - inequivalent arg 'type' for exchange '{name}' in vhost '/': \
             received 'topic' but current is ''x-modulus-hash''"
        );
        assert_eq!(close, Close::channel(406, text, "exchange.declare"));
    });
}
