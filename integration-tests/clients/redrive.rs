//! A redrive gives no second copy to a queue that has had the message.

use integration_tests::{BrokerProcess, ExchangeSpec, Publication, QueueSpec, own_broker};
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
