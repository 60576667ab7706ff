//! Tests of consumer arguments and of how values appear in error texts.

use amqp::{Table, Value};

use super::*;

fn consumer(
    kind: QueueKind,
    key: &str,
    value: impl Into<Value>,
) -> Result<(i64, Option<u64>), String> {
    let arguments: Table = [(key, value.into())].into_iter().collect();
    ConsumerArguments::parse(&arguments, kind, &"q".into(), &"/".into())
        .map(|parsed| (parsed.priority, parsed.timeout_ms))
        .map_err(|refusal| refusal.to_string())
}

#[test]
fn consumers_have_a_priority_and_on_quorum_queues_a_timeout() {
    let (classic, quorum) = (QueueKind::Classic, QueueKind::Quorum);
    assert_eq!(consumer(classic, "x-priority", 5), Ok((5, None)));
    assert_eq!(consumer(quorum, "x-priority", -5i64), Ok((-5, None)));
    assert_eq!(
        consumer(classic, "x-priority", "5"),
        Err(
            "invalid arg 'x-priority' for queue 'q' in vhost '/': \"expected integer, got \
             longstr\""
                .into()
        )
    );
    assert_eq!(
        consumer(quorum, "x-consumer-timeout", 60_000),
        Ok((0, Some(60_000)))
    );
    assert_eq!(
        consumer(quorum, "x-consumer-timeout", -1),
        Err(
            "invalid arg 'x-consumer-timeout' for queue 'q' in vhost '/': {value_negative,-1}"
                .into()
        )
    );
    assert_eq!(
        consumer(classic, "x-consumer-timeout", 60_000),
        Err(
            "invalid arg 'x-consumer-timeout' for queue 'q' in vhost '/' of queue type \
             rabbit_classic_queue"
                .into()
        )
    );
    let key = "x-quorum-consumer-timeout";
    assert_eq!(consumer(quorum, key, 60_000), Ok((0, Some(60_000))));
    assert_eq!(consumer(classic, key, 60_000), Ok((0, None)));
    assert_eq!(consumer(quorum, key, "soon"), Ok((0, None)));
    assert_eq!(
        consumer(classic, "x-cancel-on-ha-failover", true),
        Ok((0, None))
    );
}

#[test]
fn arrays_and_tables_are_shown_with_their_types() {
    let mut table = Table::new();
    table.push("a", 1i32);
    table.push("b", vec![Value::from("x"), Value::Bool(true)]);
    let cases = [
        (Value::Array(vec![Value::I32(1)]), "[{signedint,1}]"),
        (
            Value::Table(table),
            "[{<<\"a\">>,signedint,1},{<<\"b\">>,array,[{longstr,<<\"x\">>},{bool,true}]}]",
        ),
    ];
    for (value, wanted) in cases {
        assert_eq!(render_value(&value), wanted);
    }
}
