//! Where a headers exchange sends a message.

use integration_tests::request::queue_bind;
use integration_tests::{Close, Properties, Publication, Table, TestContext, Value, conformance};

use super::{exchange, queue};

/// A table of headers.
fn headers<const N: usize>(fields: [(&str, Value); N]) -> Table {
    fields
        .into_iter()
        .fold(Table::default(), |table, (key, value)| {
            table.with(key, value)
        })
}

/// Asserts whether a message with `message` headers reaches a queue bound with `binding`.
#[track_caller]
fn check(ctx: &TestContext, binding: &Table, message: Option<Table>, wanted: bool) {
    let (channel, exchange) = exchange(ctx, "headers");
    let queue = queue(ctx, &channel, "headers");
    channel.bind_with(&queue, &exchange, "", binding);
    let properties = Properties {
        headers: message.clone(),
        ..Properties::default()
    };
    let publication = Publication::new(&exchange, "any", "body").with(properties);
    assert!(channel.publish_confirmed(&publication));
    let is_routed = channel.take(&queue).is_some();
    assert_eq!(
        is_routed, wanted,
        "binding {binding:?}, message {message:?}"
    );
}

// amqp 3.1.3.4: x-match defaults to all.
#[test]
fn without_x_match_all_headers_must_match() {
    conformance(|ctx| {
        let binding = headers([("a", 1.into()), ("b", "two".into())]);
        check(ctx, &binding, Some(headers([("a", 1.into())])), false);
    });
}

// amqp 3.1.3.4: all
#[test]
fn all_matches_when_every_header_does() {
    conformance(|ctx| {
        let binding = headers([
            ("x-match", "all".into()),
            ("a", 1.into()),
            ("b", "two".into()),
        ]);
        let message = headers([("b", "two".into()), ("a", 1.into()), ("c", true.into())]);
        check(ctx, &binding, Some(message), true);
    });
}

// amqp 3.1.3.4: any
#[test]
fn any_matches_when_one_header_does() {
    conformance(|ctx| {
        let binding = headers([
            ("x-match", "any".into()),
            ("a", 1.into()),
            ("b", "two".into()),
        ]);
        check(
            ctx,
            &binding,
            Some(headers([("a", 2.into()), ("b", "two".into())])),
            true,
        );
    });
}

// amqp 3.1.3.4: any
#[test]
fn any_does_not_match_when_no_header_does() {
    conformance(|ctx| {
        let binding = headers([
            ("x-match", "any".into()),
            ("a", 1.into()),
            ("b", "two".into()),
        ]);
        check(
            ctx,
            &binding,
            Some(headers([("a", 2.into()), ("b", "three".into())])),
            false,
        );
    });
}

// rabbitmq: without arguments, `all` matches everything.
#[test]
fn an_empty_binding_matches_every_message() {
    conformance(|ctx| {
        check(ctx, &Table::default(), None, true);
    });
}

// rabbitmq: without arguments, `any` matches nothing.
#[test]
fn an_empty_any_binding_matches_nothing() {
    conformance(|ctx| {
        check(
            ctx,
            &headers([("x-match", "any".into())]),
            Some(headers([("a", 1.into())])),
            false,
        );
    });
}

// amqp 3.1.3.4: a void value asks for the header's presence.
#[test]
fn a_void_value_matches_any_value() {
    conformance(|ctx| {
        let binding = headers([("x-match", "all".into()), ("a", Value::Void)]);
        check(
            ctx,
            &binding,
            Some(headers([("a", "whatever".into())])),
            true,
        );
    });
}

// amqp 3.1.3.4: a void value asks for the header's presence.
#[test]
fn a_void_value_does_not_match_a_missing_header() {
    conformance(|ctx| {
        let binding = headers([("x-match", "all".into()), ("a", Value::Void)]);
        check(
            ctx,
            &binding,
            Some(headers([("b", "whatever".into())])),
            false,
        );
    });
}

// rabbitmq: integers are compared by value, whatever their width.
#[test]
fn integers_of_different_widths_are_equal() {
    conformance(|ctx| {
        let binding = headers([("a", Value::I8(1))]);
        check(ctx, &binding, Some(headers([("a", Value::I64(1))])), true);
    });
}

// rabbitmq: a number is not a text.
#[test]
fn a_number_does_not_equal_its_text() {
    conformance(|ctx| {
        check(
            ctx,
            &headers([("a", 1.into())]),
            Some(headers([("a", "1".into())])),
            false,
        );
    });
}

// rabbitmq: an integer is not a floating point number.
#[test]
fn an_integer_does_not_equal_a_float() {
    conformance(|ctx| {
        check(
            ctx,
            &headers([("a", 1.into())]),
            Some(headers([("a", 1.0.into())])),
            false,
        );
    });
}

// rabbitmq: headers that begin with x- are ignored.
#[test]
fn x_headers_are_ignored() {
    conformance(|ctx| {
        let binding = headers([
            ("x-match", "all".into()),
            ("x-a", 1.into()),
            ("b", 2.into()),
        ]);
        check(ctx, &binding, Some(headers([("b", 2.into())])), true);
    });
}

// rabbitmq: all-with-x also compares headers that begin with x-.
#[test]
fn all_with_x_compares_x_headers() {
    conformance(|ctx| {
        let binding = headers([
            ("x-match", "all-with-x".into()),
            ("x-a", 1.into()),
            ("b", 2.into()),
        ]);
        check(ctx, &binding, Some(headers([("b", 2.into())])), false);
    });
}

// rabbitmq: any-with-x also compares headers that begin with x-.
#[test]
fn any_with_x_compares_x_headers() {
    conformance(|ctx| {
        let binding = headers([
            ("x-match", "any-with-x".into()),
            ("x-a", 1.into()),
            ("b", 2.into()),
        ]);
        check(ctx, &binding, Some(headers([("x-a", 1.into())])), true);
    });
}

// rabbitmq: a timestamp equals the same timestamp.
#[test]
fn a_timestamp_equals_the_same_timestamp() {
    conformance(|ctx| {
        let at = Value::Timestamp(1_700_000_000);
        check(
            ctx,
            &headers([("at", at.clone())]),
            Some(headers([("at", at)])),
            true,
        );
    });
}

// rabbitmq: reply text for an invalid x-match
#[test]
fn an_unknown_x_match_closes_the_channel_with_406() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "headers");
        let queue = queue(ctx, &channel, "headers");
        let arguments = headers([("x-match", "bogus".into())]);
        let text = "PRECONDITION_FAILED - Invalid x-match field value <<\"bogus\">>; expected \
                    all, any, all-with-x, or any-with-x";
        let close = channel.refused(&queue_bind(&queue, &exchange, "", &arguments));
        assert_eq!(close, Close::channel(406, text, "queue.bind"));
    });
}

// rabbitmq: reply text for an invalid x-match
#[test]
fn an_x_match_that_is_not_a_string_closes_the_channel_with_406() {
    conformance(|ctx| {
        let (channel, exchange) = exchange(ctx, "headers");
        let queue = queue(ctx, &channel, "headers");
        let arguments = headers([("x-match", 1.into())]);
        let text = "PRECONDITION_FAILED - Invalid x-match field type signedint (value 1); \
                    expected longstr";
        let close = channel.refused(&queue_bind(&queue, &exchange, "", &arguments));
        assert_eq!(close, Close::channel(406, text, "queue.bind"));
    });
}
