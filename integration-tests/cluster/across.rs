//! What clients of one node are promised holds where the other end is a client of another.

use integration_tests::{
    Connection, ConsumerSpec, Properties, Publication, QueueSpec, expect_soon,
};
use serde_json::json;

use crate::trio::{NODES, Trio, name_of};

#[test]
fn a_direct_reply_finds_its_requester_on_any_node() {
    let trio = Trio::start();
    trio.channel(1).declare(&QueueSpec::quorum("questions"));
    for (asking, answering) in [(1, 2), (2, 3), (3, 1), (2, 2)] {
        let (requester, responder) = (trio.channel(asking), trio.channel(answering));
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
fn the_single_active_consumer_stays_the_one_when_the_leader_changes() {
    let trio = Trio::start();
    let publisher = trio.channel(1);
    let spec = QueueSpec::quorum("sac").argument("x-single-active-consumer", true);

    publisher.declare(&spec);
    let consumers: Vec<_> = (1..=NODES).map(|node| trio.channel(node)).collect();
    for consumer in &consumers {
        consumer.consume(&ConsumerSpec::of("sac"));
    }
    publisher.put("sac", "1");
    let first = consumers[0].expect_delivery();
    let next = trio.leader("sac", 1) % NODES + 1;
    trio.move_leader("sac", next, 1);
    publisher.put("sac", "2");
    assert_eq!(consumers[0].expect_delivery().text(), "2");
    consumers[0].ack(&first);
}

#[test]
fn an_alarm_of_one_node_holds_the_publishers_of_all() {
    let trio = Trio::start();
    trio.channel(1).declare(&QueueSpec::quorum("q"));
    let limits = format!("/api/nodes/{}/alarm-limits", name_of(1));
    let raise = |raised: bool| {
        let body = json!({"disk_alarm": raised});
        trio.http(1).ok("PUT", &limits, Some(&body));
    };
    raise(true);
    let check = || {
        let http = trio.http(3);
        http.send("GET", "/api/health/checks/alarms", None).status
    };
    expect_soon("the check of another node", &503, check);
    let connection = Connection::open(trio.node(3).address());
    let publisher = connection.channel(1);
    publisher.confirm_select();
    publisher.publish(&Publication::to_queue("q", "waits"));
    assert_eq!(publisher.ready("q"), 0);
    raise(false);
    assert_eq!(publisher.outcomes(), [(1, true)]);
    expect_soon("the check of another node", &200, check);
}
