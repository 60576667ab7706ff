//! A redrive follows priorities, and gives no second copy to a queue that has had the message.

use std::cmp::Reverse;

use integration_tests::http::Http;
use integration_tests::{
    BrokerProcess, ExchangeSpec, Properties, Publication, QueueSpec, own_broker,
};
use serde_json::json;

#[test]
fn dead_letters_of_a_deleted_subscriber_stay_until_it_is_declared_again() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let (api, channel) = (broker.http(), broker.channel());
        channel.declare_exchange(&ExchangeSpec::durable("events", "fanout"));
        channel.declare(&QueueSpec::durable("dead"));
        channel.declare(&QueueSpec::durable("billing"));
        let expiring = QueueSpec::durable("retired")
            .argument("x-message-ttl", 0)
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", "dead");
        channel.declare(&expiring);
        for queue in ["billing", "retired"] {
            channel.bind(queue, "events", "");
        }
        for body in ["a", "b", "c"] {
            assert!(channel.publish_confirmed(&Publication::new("events", "", body)));
        }
        channel.expect_ready("dead", 3);
        channel.delete("retired");

        let path = "/api/queues/%2F/dead/redrive";
        for is_dry_run in [true, false] {
            let report = api.post(path, &json!({"dry_run": is_dry_run}));
            let counts = json!([report["matched"], report["moved"], report["refused"]]);
            assert_eq!(counts, json!([3, 0, 3]), "{report}");
            let reason = report["reasons"][0].as_str().unwrap();
            assert!(
                reason.contains("'retired'") && reason.contains("use move"),
                "{reason}"
            );
        }

        channel.declare(&QueueSpec::durable("retired"));
        assert_eq!(api.post(path, &json!({}))["moved"], 3);
        for queue in ["billing", "retired"] {
            assert_eq!(channel.take_all(queue), ["a", "b", "c"], "{queue}");
        }
    });
}

/// Redrives `dead` with as many requests as that takes. Returns how many messages they have matched
/// and examined.
fn redrive_all(api: &Http, mut request: serde_json::Value) -> [u64; 2] {
    let mut counts = [0, 0];
    loop {
        let report = api.post("/api/queues/%2F/dead/redrive", &request);
        counts[0] += report["matched"].as_u64().expect("a count");
        counts[1] += report["examined"].as_u64().expect("a count");
        if report["more"] == false {
            return counts;
        }
        request["after"] = report["last_entry"].clone();
        request["cursor"] = report["cursor"].clone();
    }
}

#[test]
fn higher_priorities_are_redriven_first_from_every_type_of_queue() {
    // More than two requests can take. Priorities 40 and 200 are one level in each of the queues.
    const MESSAGES: usize = 2_100;
    const PRIORITIES: [Option<u8>; 5] = [Some(1), None, Some(40), Some(3), Some(200)];
    own_broker(|| {
        let broker = BrokerProcess::start();
        let (api, channel) = (broker.http(), broker.channel());
        let priority_of = |number: usize| PRIORITIES[number % PRIORITIES.len()];
        let mut numbers = Vec::from_iter(0..MESSAGES);
        let publications = Vec::from_iter(numbers.iter().map(|number| {
            Publication::to_queue("jobs", number.to_string()).with(Properties {
                priority: priority_of(*number),
                ..Properties::persistent()
            })
        }));
        numbers.sort_by_key(|number| Reverse(priority_of(*number)));
        let expected = Vec::from_iter(numbers.iter().map(usize::to_string));
        let total = MESSAGES as u64;

        for dead in [
            QueueSpec::durable("dead"),
            QueueSpec::durable("dead").argument("x-max-priority", 2),
            QueueSpec::quorum("dead"),
        ] {
            channel.declare(&dead);
            let expiring = QueueSpec::durable("jobs")
                .argument("x-message-ttl", 0)
                .argument("x-dead-letter-exchange", "")
                .argument("x-dead-letter-routing-key", "dead");
            channel.declare(&expiring);
            channel.publish_at_once(&publications);
            channel.expect_ready("dead", total);
            // Without priorities, the queue shows the order of arrival.
            channel.delete("jobs");
            channel.declare(&QueueSpec::durable("jobs"));

            let path = "/api/queues/%2F/dead/redrive";
            let preview = api.post(path, &json!({"dry_run": true, "limit": 1}));
            let urgent = api.get("/api/queues/%2F/dead/peek?priority=200&count=1");
            assert_eq!(preview["samples"][0]["entry"], urgent[0]["entry"]);
            assert_eq!(redrive_all(&api, json!({"dry_run": true})), [total, total]);

            let first = api.post(path, &json!({"limit": 100, "rate": 100_000}));
            assert_eq!(first["moved"], 100, "{first}");
            assert_eq!(channel.take_all("jobs"), expected[..100]);
            assert_eq!(redrive_all(&api, json!({})), [total - 100, total - 100]);
            assert_eq!(channel.take_all("jobs"), expected[100..]);
            channel.delete("jobs");
            channel.delete("dead");
        }
    });
}
