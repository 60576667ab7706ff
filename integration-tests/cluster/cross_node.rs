//! Features that involve several clients also work when those are connected to different nodes.

use integration_tests::request::channel_flow;
use integration_tests::{
    Channel, ConsumerSpec, Properties, Publication, QueueSpec, Value, expect_soon,
};
use serde_json::json;

use crate::local_cluster::{NODES, TestCluster, name_of};

#[test]
fn a_direct_reply_finds_its_requester_on_any_node() {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("questions"));
    for (asking, answering) in [(1, 2), (2, 3), (3, 1), (2, 2)] {
        let (requester, responder) = (cluster.channel(asking), cluster.channel(answering));
        requester.consume(&ConsumerSpec::of("amq.rabbitmq.reply-to").no_ack());
        let properties = Properties {
            reply_to: Some("amq.rabbitmq.reply-to".to_owned()),
            ..Properties::default()
        };
        requester.publish(&Publication::to_queue("questions", "?").with(properties));
        let question = responder.get_soon("questions");
        responder.ack(&question);
        let reply_to = question.properties.reply_to.expect("It is filled in.");
        responder.publish(&Publication::to_queue(&reply_to, "!"));
        assert_eq!(requester.expect_delivery().text(), "!");
    }
}

#[test]
fn a_direct_reply_by_copy_or_dead_letter_finds_its_requester_on_another_node() {
    let cluster = TestCluster::start();
    let (requester, responder) = (cluster.channel(1), cluster.channel(2));
    responder.declare(&QueueSpec::quorum("questions"));
    requester.consume(&ConsumerSpec::of("amq.rabbitmq.reply-to").no_ack());
    let properties = Properties {
        reply_to: Some("amq.rabbitmq.reply-to".to_owned()),
        ..Properties::default()
    };
    requester.publish(&Publication::to_queue("questions", "?").with(properties));
    let question = responder.get_soon("questions");
    let address = question.properties.reply_to.expect("It is filled in.");
    let wait = QueueSpec::durable("wait")
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", &address);
    cluster.channel(3).declare(&wait);

    let blind_copy = Properties::default().header("BCC", vec![Value::from(&address)]);
    assert!(responder.publish_confirmed(&Publication::to_queue("wait", "!").with(blind_copy)));
    let copy = requester.expect_delivery();
    assert_eq!(
        (copy.routing_key.as_str(), copy.properties.get("BCC")),
        ("wait", None)
    );

    responder.discard(&responder.get_soon("wait"));
    let letter = requester.expect_delivery();
    assert_eq!(
        (letter.text().as_str(), &letter.routing_key),
        ("!", &address)
    );
}

#[test]
fn a_binary_routing_key_is_unchanged_through_every_node() {
    let cluster = TestCluster::start();
    let classic = QueueSpec::durable("classic").argument("x-queue-master-locator", "client-local");
    for spec in [classic, QueueSpec::quorum("quorum")] {
        let channel = cluster.channel(1);
        channel.bind(&channel.declare(&spec).name, "amq.fanout", "");
    }
    for node in 1..=NODES {
        let (publisher, reader) = (cluster.channel(node), cluster.channel(node % NODES + 1));
        for key in [&[0xFF; 255][..], "\u{F7E9}".as_bytes()] {
            publisher.publish_with_key(&Publication::new("amq.fanout", "", "m"), key);
            for queue in ["classic", "quorum"] {
                assert_eq!(reader.take_key(queue), key, "{queue} through node {node}");
            }
        }
    }
}

#[test]
fn the_single_active_consumer_stays_active_when_the_leader_changes() {
    let cluster = TestCluster::start();
    let publisher = cluster.channel(1);
    let spec = QueueSpec::quorum("sac").argument("x-single-active-consumer", true);

    publisher.declare(&spec);
    let consumers: Vec<_> = (1..=NODES).map(|node| cluster.channel(node)).collect();
    for consumer in &consumers {
        consumer.consume(&ConsumerSpec::of("sac"));
    }
    publisher.put("sac", "1");
    let first = consumers[0].expect_delivery();
    let next = cluster.leader("sac", 1) % NODES + 1;
    cluster.move_leader("sac", next, 1);
    publisher.put("sac", "2");
    let second = consumers[0].expect_delivery();
    assert_eq!(second.text(), "2");
    consumers[0].ack(&first);
    consumers[0].ack(&second);
    consumers[0].sync();
    // It also stays when it has no unacknowledged delivery, whichever node takes over.
    for turn in 0..NODES {
        let next = cluster.leader("sac", 1) % NODES + 1;
        cluster.move_leader("sac", next, 1);
        publisher.put("sac", &format!("idle {turn}"));
        let delivery = consumers[0].expect_delivery();
        assert_eq!(delivery.text(), format!("idle {turn}"));
        consumers[0].ack(&delivery);
        consumers[0].sync();
    }
}

#[test]
fn an_alarm_on_one_node_blocks_the_publishers_of_all_nodes() {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    let limits = format!("/api/nodes/{}/alarm-limits", name_of(1));
    let raise = |raised: bool| {
        let body = json!({"disk_alarm": raised});
        cluster.http(1).put(&limits, &body);
    };
    raise(true);
    let check = || {
        let http = cluster.http(3);
        http.status("/api/health/checks/alarms")
    };
    expect_soon("the check of another node", &503, check);
    let connection = cluster.node(3).connect();
    let publisher = connection.channel(1);
    publisher.confirm_select();
    publisher.publish(&Publication::to_queue("q", "waits"));
    assert_eq!(publisher.ready("q"), 0);
    raise(false);
    assert_eq!(publisher.outcomes(), [(1, true)]);
    expect_soon("the check of another node", &200, check);
}

/// Returns a cluster and a channel that consumes `q` on its node. Other nodes reach that node slowly.
fn queue_behind_a_slow_link() -> (TestCluster, Channel) {
    let (cluster, proxies) = TestCluster::behind_proxies();
    let local = cluster.channel(1);
    local.declare(&QueueSpec::durable("q"));
    local.consume(&ConsumerSpec::of("q"));
    proxies[0].set_delay_ms(50);
    (cluster, local)
}

#[test]
fn a_remote_consumer_has_its_priority_as_soon_as_it_gets_consume_ok() {
    let (cluster, local) = queue_behind_a_slow_link();
    let remote = cluster.channel(2);
    remote.consume(&ConsumerSpec::of("q").argument("x-priority", 5));
    local.put("q", "first");
    assert_eq!(remote.expect_texts(1), ["first"]);
}

#[test]
fn a_remote_consumer_is_paused_and_resumed_as_soon_as_it_gets_flow_ok() {
    let (cluster, local) = queue_behind_a_slow_link();
    let remote = cluster.channel(2);
    remote.consume(&ConsumerSpec::of("q").argument("x-priority", 5));
    remote.call(&channel_flow(false));
    local.put("q", "paused");
    assert_eq!(local.expect_texts(1), ["paused"]);
    remote.call(&channel_flow(true));
    local.put("q", "resumed");
    assert_eq!(remote.expect_texts(1), ["resumed"]);
}
