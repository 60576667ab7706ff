//! Declarations of streams, and the policies that apply to them.

use amqp::{Table, Value};
use serde_json::json;

use super::additive_policies::{queue, with_queue};
use super::check;
use super::queue_arguments::declaration;
use crate::refusal::Refusal;
use crate::settings::INITIAL_OFFSET_MAX;
use crate::value_checks::check_change;

#[test]
fn a_stream_is_durable_and_takes_only_its_own_arguments() {
    check(
        "
        queue s transient x-queue-type=stream => 406 invalid property 'non-durable' for queue 's' in vhost '/'
        queue s auto-delete x-queue-type=stream => 406 invalid property 'auto-delete' for queue 's' in vhost '/'
        queue s x-queue-type=stream x-max-length=5 => 406 invalid arg 'x-max-length' for queue 's' in vhost '/' of queue type rabbit_stream_queue
        queue s x-queue-type=stream x-capacity=5 => 406 invalid arg 'x-capacity' for queue 's' in vhost '/' of queue type rabbit_stream_queue
        queue s x-queue-type=stream x-max-age=0s => 406 invalid arg 'x-max-age' for queue 's' in vhost '/': invalid_max_age
        queue s x-queue-type=stream x-max-age=7 => 406 invalid arg 'x-max-age' for queue 's' in vhost '/': {unacceptable_type,signedint}
        queue s x-queue-type=stream x-initial-cluster-size=0 => 406 invalid arg 'x-initial-cluster-size' for queue 's' in vhost '/': {value_zero,0}
        queue s x-queue-type=stream x-stream-max-segment-size-bytes=3000000001l => 406 Exceeded max value for x-stream-max-segment-size-bytes
        queue s x-queue-type=stream x-stream-filter-size-bytes=15 => 406 Invalid value for x-stream-filter-size-bytes
        queue s x-queue-type=stream x-max-length-bytes=9 x-stream-filter-size-bytes=16 => new queue s
        queues => s:stream
        ",
    );
}

#[test]
fn a_redeclaration_compares_ages_by_value() {
    check(
        "
        queue s x-queue-type=stream x-max-age=1h
        queue s x-queue-type=stream x-max-age=60m x-max-length=5 => same queue s
        queue s x-queue-type=stream x-max-age=2h => 406 inequivalent arg 'x-max-age' for queue 's' in vhost '/': received '7200000' but current is '3600000'
        queue s x-max-age=1h => 406 inequivalent arg 'x-queue-type' for queue 's' in vhost '/': received 'classic' but current is 'stream'
        ",
    );
}

#[test]
fn a_default_type_of_stream_applies_to_durable_queues() {
    check(
        "
        vhost v default stream
        queue a in v
        queue b in v transient
        queues => a:stream b:classic:transient
        ",
    );
}

#[test]
fn a_policy_overrides_the_argument_unless_it_has_a_key_that_streams_lack() {
    check(
        "
        queue s x-queue-type=stream x-max-length-bytes=10 x-max-age=1h
        settings s => max-age=1h(argument) max-length-bytes=10(argument)
        policy p .* streams 0 max-length-bytes=50 max-age=7D
        policy other .* all 9 max-length-bytes=1 message-ttl=5
        settings s => max-age=7D(policy:p) max-length-bytes=50(policy:p)
        operator-policy ops .* queues 0 max-length-bytes=20
        settings s => max-age=7D(policy:p) max-length-bytes=20(operator:ops)
        ",
    );
}

fn starting_at(offset: Value) -> Table {
    let mut arguments = Table::new();
    arguments.insert("x-stream-initial-offset", offset);
    arguments
}

#[test]
fn an_initial_offset_is_checked_and_fixed() {
    let stream_at = |offset: Value| declaration("stream", starting_at(offset));
    for invalid in [
        Value::I64(-1),
        Value::I64(INITIAL_OFFSET_MAX + 1),
        Value::from("5"),
    ] {
        assert!(check_change(&stream_at(invalid.clone())).is_err());
        let replayed = with_queue("stream", starting_at(invalid));
        assert_eq!(queue(&replayed).initial_offset, 0);
    }
    assert!(check_change(&stream_at(Value::I64(INITIAL_OFFSET_MAX))).is_ok());

    let mut metadata = with_queue("stream", starting_at(Value::I64(500)));
    assert_eq!(queue(&metadata).initial_offset, 500);
    assert!(metadata.apply(&stream_at(Value::I64(500))).is_ok());
    let refused = metadata.apply(&stream_at(Value::I64(501)));
    assert!(matches!(refused, Err(Refusal::InequivalentArgument { .. })));
}

#[test]
fn an_initial_offset_moves_no_stream_of_release_0_5_0() {
    let mut metadata = super::features::of_release_0_5_0();
    let vhost = serde_json::from_value(json!({"change": "put_vhost", "vhost": "/", "record": {}}));
    metadata.apply(&vhost.unwrap()).unwrap();
    let change = declaration("stream", starting_at(Value::I64(500)));
    metadata.apply(&change).unwrap();
    assert_eq!(queue(&metadata.upgraded()).initial_offset, 0);
}
