//! A shovel from a stream continues at its position.

use integration_tests::http::Http;
use integration_tests::stream::stream;
use integration_tests::{BrokerProcess, Channel, Connection, QueueSpec, expect_soon, own_broker};
use serde_json::json;

const PARAMETER: &str = "/api/parameters/shovel/%2F/s";

fn http(broker: &BrokerProcess) -> Http {
    Http::new(broker.management().expect("The broker serves HTTP."))
}

fn channel(broker: &BrokerProcess) -> Channel {
    Connection::open(broker.address()).channel(1)
}

fn define(broker: &BrokerProcess, source_uri: &str) {
    let shovel = json!({"value": {
        "src-uri": source_uri, "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out",
        "reconnect-delay": 0.1,
    }});
    http(broker).ok("PUT", PARAMETER, Some(&shovel));
}

#[track_caller]
fn expect_status(broker: &BrokerProcess, field: &str, wanted: &serde_json::Value) {
    expect_soon(field, wanted, || {
        http(broker).ok("GET", "/api/shovels", None)[0][field].clone()
    });
}

#[test]
fn a_local_stream_has_a_named_offset_until_the_shovel_is_deleted() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let (api, channel) = (http(&broker), channel(&broker));
        channel.declare(&stream("in"));
        define(&broker, "amqp://");
        expect_status(&broker, "state", &json!("running"));
        api.ok("PUT", "/api/shovels/vhost/%2F/s/pause", None);
        channel.expect_consumers("in", 0);
        channel.put_all("in", ["during the pause"]);
        api.ok("PUT", "/api/shovels/vhost/%2F/s/resume", None);
        assert_eq!(channel.get_soon("out").text(), "during the pause");

        api.ok("DELETE", PARAMETER, None);
        expect_soon("the named offsets", &json!([]), || {
            api.ok("GET", "/api/queues/%2F/in/offsets", None)
        });
    });
}

#[test]
fn a_remote_stream_is_continued_after_a_restart_with_and_without_named_offsets() {
    own_broker(|| {
        for product in ["node.product=SluiceMQ", "node.product=RabbitMQ"] {
            let (mut near, far) = (
                BrokerProcess::start(),
                BrokerProcess::start_with(&[product]),
            );
            let source = channel(&far);
            source.declare(&stream("in"));
            channel(&near).declare(&QueueSpec::durable("out"));
            define(&near, &format!("amqp://{}", far.address()));
            expect_status(&near, "state", &json!("running"));
            source.put_all("in", ["before"]);
            expect_status(&near, "forwarded", &json!(1));

            near.terminate();
            source.expect_consumers("in", 0);
            source.put_all("in", ["during the stop"]);
            near.restart();
            expect_status(&near, "forwarded", &json!(1));
            let arrived = channel(&near).take_all("out");
            assert_eq!(arrived, ["before", "during the stop"], "{product}");

            http(&near).ok("DELETE", PARAMETER, None);
            expect_soon("a stored position", &false, || {
                let parameters = http(&near).ok("GET", "/api/global-parameters", None);
                parameters.to_string().contains("shovel_position")
            });
        }
    });
}
