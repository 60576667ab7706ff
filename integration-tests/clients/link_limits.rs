//! A remote source keeps its messages although it has a low delivery limit, or expires.

use integration_tests::{BrokerProcess, ConsumerSpec, QueueSpec, expect_soon, own_broker};
use serde_json::json;

use crate::link_waits::{
    counting_like_rabbitmq, declare_full_queue, define_shovel_with_timeout, expect_arrival,
    refused_publishes, restart_shovel, shovel_events, texts, uri,
};

const STOPPED: &str = "delivery limit of the source";

#[test]
fn a_stated_limit_outlasts_restarts_of_the_node_and_an_early_resume() {
    own_broker(|| {
        let (far, mut near) = (BrokerProcess::start(), BrokerProcess::start());
        let source = far.channel();
        source.declare(&QueueSpec::quorum("in").argument("x-delivery-limit", 2));
        source.put_all("in", texts(5, 0));
        declare_full_queue(&near);
        near.http()
            .add_shovel("s", &json!({"src-uri": uri(&far), "src-delivery-limit": 2}));
        near.http().expect_problem("refuses messages");
        for _ in 0..3 {
            near.kill9();
            near.restart();
            near.http().expect_problem(STOPPED);
        }
        source.expect_ready("in", 5);
        // A refused message is in its queue after all if the crash came before its removal was logged.
        near.channel().purge("out");

        // The first message has no return left, so the shovel must keep it.
        near.http()
            .ok("PUT", "/api/shovels/vhost/%2F/s/resume", None);
        expect_soon("the refusals of several seconds", &true, || {
            refused_publishes(&near) >= 7
        });
        expect_arrival(&near, &texts(5, 0));
    });
}

#[test]
fn resuming_a_shovel_too_early_costs_no_delivery() {
    own_broker(|| {
        let (far, near) = (BrokerProcess::start(), BrokerProcess::start());
        let source = far.channel();
        source.declare(&QueueSpec::quorum("in").argument("x-delivery-limit", 1));
        source.put_all("in", texts(5, 0));
        declare_full_queue(&near);
        let (api, events) = (near.http(), shovel_events(&near));
        api.add_shovel("s", &json!({"src-uri": uri(&far), "src-delivery-limit": 1}));
        api.expect_problem(STOPPED);
        api.ok("PUT", "/api/shovels/vhost/%2F/s/resume", None);
        for _ in 0..3 {
            api.expect_problem("refuses messages");
            source.expect_ready("in", 5);
            restart_shovel(&near, &events);
        }
        expect_arrival(&near, &texts(5, 0));
    });
}

#[test]
fn a_node_that_crashes_soon_after_each_start_does_not_use_up_the_limit() {
    own_broker(|| {
        let (far, mut near) = (BrokerProcess::start(), BrokerProcess::start());
        let source = far.channel();
        source.declare(&counting_like_rabbitmq("in").argument("x-delivery-limit", 4));
        source.put_all("in", texts(5, 0));
        declare_full_queue(&near);
        near.http()
            .add_shovel("s", &json!({"src-uri": uri(&far), "src-delivery-limit": 4}));
        let is_paused = |near: &BrokerProcess| near.http().shovel_status()["paused"] == true;
        for _ in 0..8 {
            expect_soon("a shovel that is held back", &true, || {
                near.http().shovel_status()["reason"].is_string() || is_paused(&near)
            });
            near.kill9();
            near.restart();
        }
        near.http().expect_problem(STOPPED);
        source.expect_ready("in", 5);
        let parameters = near.http().get("/api/global-parameters").to_string();
        assert!(!parameters.contains("shovel_stop"), "{parameters}");
    });
}

#[test]
fn another_sluicemq_counts_no_requeue_of_a_link() {
    own_broker(|| {
        let (far, mut near) = (BrokerProcess::start(), BrokerProcess::start());
        let source = far.channel();
        source.declare(&QueueSpec::quorum("in").argument("x-delivery-limit", 1));
        source.put_all("in", texts(5, 0));
        declare_full_queue(&near);
        let uri = format!("amqp://guest:guest@{}", far.address());
        near.http().add_shovel("s", &json!({"src-uri": uri}));
        for _ in 0..4 {
            near.http().expect_problem("refuses messages");
            near.kill9();
            source.expect_ready("in", 5);
            near.restart();
        }
        // A refused message is in its queue after all if the crash came before its removal was logged.
        near.channel().purge("out");
        expect_arrival(&near, &texts(5, 0));
    });
}

#[test]
fn the_consumer_timeout_of_a_remote_quorum_queue_does_not_apply_to_a_shovel() {
    own_broker(|| {
        let (far, near) = (BrokerProcess::start(), BrokerProcess::start());
        let queue = QueueSpec::quorum("in")
            .argument("x-delivery-limit", 2)
            .argument("x-consumer-timeout", 200)
            .argument("x-consumer-timeout-action", "return");
        let source = far.channel();
        source.declare(&queue);
        source.put_all("in", texts(5, 0));
        declare_full_queue(&near);
        near.http().add_shovel("s", &json!({"src-uri": uri(&far)}));
        expect_soon("the refusals of several seconds", &true, || {
            refused_publishes(&near) >= 12
        });
        let queue = far.http().ok("GET", "/api/queues/%2F/in", None);
        assert_eq!(queue["messages_unacknowledged"], 5);
        expect_arrival(&near, &texts(5, 0));
    });
}

#[test]
fn a_federated_queue_stays_stopped_until_its_link_is_restarted() {
    own_broker(|| {
        let (far, mut near) = (BrokerProcess::start(), BrokerProcess::start());
        let source = far.channel();
        source.declare(&QueueSpec::quorum("out").argument("x-delivery-limit", 1));
        source.put_all("out", texts(3, 0));
        let keys = json!({"uri": uri(&far), "delivery-limit": {"out": 1}});
        near.http().add_upstream("up", &keys);
        near.channel().declare(&QueueSpec::durable("out"));
        let full = json!({"federation-upstream": "up", "max-length": 0,
            "overflow": "reject-publish"});
        near.http().add_policy("out", &full);
        let consumer = near.channel();
        consumer.consume(&ConsumerSpec::of("out").no_ack());
        near.http().expect_problem(STOPPED);

        near.kill9();
        near.restart();
        near.http().expect_problem(STOPPED);
        source.expect_ready("out", 3);
        near.channel().purge("out");

        let api = near.http();
        api.add_policy("out", &json!({"federation-upstream": "up"}));
        let links = api.get("/api/federation-links");
        let id = links[0]["id"].as_str().expect("A text.");
        let restart = format!("/api/federation-links/vhost/%2F/{id}/any/restart");
        api.delete(&restart);
        let consumer = near.channel();
        consumer.consume(&ConsumerSpec::of("out").no_ack());
        assert_eq!(consumer.expect_texts(3), texts(3, 0));
        let parameters = api.get("/api/global-parameters").to_string();
        assert!(!parameters.contains("federation_stop"), "{parameters}");
    });
}

#[test]
fn a_source_does_not_expire_while_its_shovel_takes_nothing() {
    own_broker(|| {
        let (far, near) = (BrokerProcess::start(), BrokerProcess::start());
        let source = far.channel();
        declare_full_queue(&near);
        source.declare(&QueueSpec::quorum("in").argument("x-expires", 4_000));
        source.put_all("in", texts(5, 0));
        define_shovel_with_timeout(&near, &uri(&far));
        expect_soon("a shovel that takes nothing", &true, || {
            let status = near.http().shovel_status();
            status["state"] == "starting" && status["reason"].to_string().contains("refuses")
        });
        source.declare(&QueueSpec::durable("later").argument("x-expires", 5_000));
        expect_soon("a queue that expires later", &404, || {
            far.http().status("/api/queues/%2F/later")
        });
        expect_arrival(&near, &texts(5, 0));
    });
}
