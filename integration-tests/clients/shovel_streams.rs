//! A shovel from a stream continues at its position.

use integration_tests::stream::stream;
use integration_tests::{BrokerProcess, QueueSpec, expect_soon, own_broker};
use serde_json::json;

use crate::link_waits::define_shovel;

const PARAMETER: &str = "/api/parameters/shovel/%2F/s";

#[track_caller]
fn expect_status(broker: &BrokerProcess, field: &str, wanted: &serde_json::Value) {
    expect_soon(field, wanted, || {
        broker.http().shovel_status()[field].clone()
    });
}

#[test]
fn a_local_stream_has_a_named_offset_until_the_shovel_is_deleted() {
    own_broker(|| {
        let broker = BrokerProcess::start();
        let (api, channel) = (broker.http(), broker.channel());
        channel.declare(&stream("in"));
        define_shovel(&broker, "amqp://");
        expect_status(&broker, "state", &json!("running"));
        api.ok("PUT", "/api/shovels/vhost/%2F/s/pause", None);
        channel.expect_consumers("in", 0);
        channel.put_all("in", ["during the pause"]);
        api.ok("PUT", "/api/shovels/vhost/%2F/s/resume", None);
        assert_eq!(channel.get_soon("out").text(), "during the pause");

        api.delete(PARAMETER);
        expect_soon("the named offsets", &json!([]), || {
            api.get("/api/queues/%2F/in/offsets")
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
            let source = far.channel();
            source.declare(&stream("in"));
            near.channel().declare(&QueueSpec::durable("out"));
            define_shovel(&near, &far.uri());
            expect_status(&near, "state", &json!("running"));
            source.put_all("in", ["before"]);
            expect_status(&near, "forwarded", &json!(1));

            near.terminate();
            source.expect_consumers("in", 0);
            source.put_all("in", ["during the stop"]);
            near.restart();
            expect_status(&near, "forwarded", &json!(1));
            let arrived = near.channel().take_all("out");
            assert_eq!(arrived, ["before", "during the stop"], "{product}");

            near.http().delete(PARAMETER);
            expect_soon("a stored position", &false, || {
                let parameters = near.http().get("/api/global-parameters");
                parameters.to_string().contains("shovel_position")
            });
        }
    });
}
