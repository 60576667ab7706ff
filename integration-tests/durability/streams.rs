//! A confirmed message of a stream keeps its offset through kills and clean stops.

use integration_tests::stream::{offset_of, reader, start_reading, stream};
use integration_tests::{BrokerProcess, Publication, expect_soon};
use serde_json::json;

/// How many messages of each round are confirmed, and how many more are on their way at its end.
const CONFIRMED: usize = 200;
const UNCONFIRMED: usize = 200;

/// Publishes a marker, and returns the texts of all messages up to it. Their offsets must be dense.
fn read_all(broker: &BrokerProcess, marker: &str) -> Vec<String> {
    let channel = broker.channel();
    channel.put_all("s", [marker]);
    let channel = start_reading(channel, u16::MAX, &reader("s", "first"));
    let mut texts: Vec<String> = Vec::new();
    while texts.last().is_none_or(|last| last != marker) {
        let delivery = channel.expect_delivery();
        assert_eq!(offset_of(&delivery), texts.len() as i64);
        texts.push(delivery.text());
    }
    texts
}

#[test]
fn confirmed_messages_and_named_offsets_survive_kills() {
    let mut broker = BrokerProcess::start();
    let small_segments = stream("s").argument("x-stream-max-segment-size-bytes", 20_000);
    let channel = broker.channel();
    channel.declare(&small_segments);
    let named = reader("s", "first").argument("x-stream-offset-name", "worker");
    let mut known: Vec<String> = Vec::new();
    for round in 0..3 {
        let text = |number: usize| format!("{round} {number:0200}");
        let publisher = broker.channel();
        publisher.put_all("s", (0..CONFIRMED).map(text));
        known.extend((0..CONFIRMED).map(text));

        // Each round continues where the previous one has acknowledged.
        let worker = start_reading(broker.channel(), 1, &named);
        let delivery = worker.expect_delivery();
        assert_eq!(offset_of(&delivery), round);
        worker.ack(&delivery);
        worker.close();
        let http = broker.http();
        expect_soon("the named offset", &json!(round + 1), || {
            http.get("/api/queues/%2F/s/offsets")[0]["next_offset"].clone()
        });
        // A confirm shows that everything before it in the log is on the disk.
        publisher.put_all("s", ["barrier"]);
        known.push("barrier".to_owned());

        let late: Vec<String> = (CONFIRMED..CONFIRMED + UNCONFIRMED).map(text).collect();
        for text in &late {
            publisher.publish(&Publication::to_queue("s", text));
        }
        // The clean stop writes a checkpoint, from which the last round starts.
        if round == 1 {
            broker.terminate();
        } else {
            broker.kill9();
        }
        broker.restart();

        let found = read_all(&broker, &format!("end {round}"));
        assert!(found.starts_with(&known), "round {round}");
        let survivors = &found[known.len()..found.len() - 1];
        assert!(late.starts_with(survivors), "round {round}");
        known = found;
    }
}
