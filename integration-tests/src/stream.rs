//! Declaring and reading streams.

use crate::channel::{Channel, Delivery};
use crate::request::{ConsumerSpec, QueueSpec};
use crate::wire::Value;

/// Returns the declaration of a stream.
pub fn stream(name: &str) -> QueueSpec {
    QueueSpec::durable(name).argument("x-queue-type", "stream")
}

/// Returns a consumer of a stream with this `x-stream-offset`.
pub fn reader(stream: &str, start: impl Into<Value>) -> ConsumerSpec {
    ConsumerSpec::of(stream).argument("x-stream-offset", start)
}

/// Starts a consumer with a prefetch on the channel, and returns the channel.
#[track_caller]
pub fn start_reading(channel: Channel, prefetch: u16, consumer: &ConsumerSpec) -> Channel {
    channel.prefetch(prefetch);
    channel.consume(consumer);
    channel
}

/// Returns the offset of a delivery from a stream.
#[track_caller]
pub fn offset_of(delivery: &Delivery) -> i64 {
    match delivery.properties.get("x-stream-offset") {
        Some(Value::I64(offset)) => *offset,
        other => panic!("expected an offset of type long; got {other:?}"),
    }
}

/// Waits for deliveries, and checks that they have these texts and consecutive offsets from
/// `first` on. Returns them unacknowledged.
#[track_caller]
pub fn expect_from(channel: &Channel, first: i64, texts: &[&str]) -> Vec<Delivery> {
    let deliveries = channel.expect_deliveries(texts.len());
    let got = deliveries.iter().map(|one| (offset_of(one), one.text()));
    let wanted = (first..).zip(texts.iter().map(|text| (*text).to_owned()));
    assert_eq!(got.collect::<Vec<_>>(), wanted.collect::<Vec<_>>());
    deliveries
}
