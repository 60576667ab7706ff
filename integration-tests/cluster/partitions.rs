//! The guarantees for clients during and after a network partition or a pause.

use std::thread::sleep;

use integration_tests::{Publication, QueueSpec, expect_soon};

use crate::host::Machines;
use crate::local_cluster::{TestCluster, others};
use crate::scenario::FAULT;

#[test]
fn two_partitioned_nodes_serve_each_others_clients_through_the_third() {
    let Some(cluster) = TestCluster::in_own_network(Machines::default()) else {
        return;
    };
    let (here, there) = (cluster.channel(1), cluster.channel(2));
    here.declare(&QueueSpec::durable("here"));
    there.declare(&QueueSpec::durable("there"));
    here.confirm_select();
    there.confirm_select();
    cluster.net().partition(1, 2);
    // A message waits until the two have noticed, and then goes through the third node.
    for (channel, queue) in [(&here, "there"), (&there, "here")] {
        let message = Publication::to_queue(queue, "!");
        assert!(channel.publish_confirmed(&message), "{queue}");
        assert_eq!(channel.get_soon(queue).text(), "!");
    }
    let partitions = || {
        let http = cluster.http(1);
        let own = http.get("/api/overview")["node"].take();
        let path = format!("/api/nodes/{}", own.as_str().expect("A node has a name."));
        let listed = http.get(&path)["partitions"].take();
        listed.as_array().map(Vec::len)
    };
    expect_soon("the broken link is reported", &Some(1), partitions);
    cluster.net().heal();
    sleep(FAULT);
    for (channel, queue) in [(&here, "there"), (&there, "here")] {
        let message = Publication::to_queue(queue, "?");
        assert!(channel.publish_confirmed(&message), "{queue}");
    }
}

/// A node that is not a member of the group also forgets who leads it while it is cut off.
#[test]
fn an_ack_that_was_lost_with_its_link_is_sent_again_by_a_node_outside_the_group() {
    let settings = ["cluster.group_size=1"];
    let Some(cluster) = TestCluster::in_own_network_with(Machines::default(), &settings) else {
        return;
    };
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    cluster.channel(1).put_all("q", ["m"]);
    let leader = cluster.leader("q", 1);
    let [outside, third] = others(leader);
    let consumer = cluster.channel(outside);
    let held = consumer.get_soon("q");
    cluster.net().partition(outside, leader);
    cluster.net().partition(outside, third);
    consumer.ack(&held);
    cluster.expect_missed(outside);
    cluster.expect_missed(leader);
    cluster.expect_messages("q", 1, leader);
    cluster.net().heal();
    cluster.expect_messages("q", 0, leader);
}

#[test]
fn a_resumed_node_drops_no_message_for_a_queue_declared_during_its_pause() {
    let cluster = TestCluster::start();
    let (declaring, publishing) = (cluster.channel(1), cluster.channel(3));
    publishing.confirm_select();
    for turn in 0..4 {
        let queue = format!("new-{turn}");
        cluster.node(3).pause();
        declaring.declare(&QueueSpec::quorum(&queue));
        publishing.publish(&Publication::to_queue(&queue, "early"));
        cluster.node(3).resume();
        let confirmed = publishing.outcomes().iter().all(|(_, is_ack)| *is_ack);
        // The message is nacked or stored, but never confirmed and dropped.
        let stored = u64::from(confirmed);
        expect_soon("messages", &stored, || declaring.ready(&queue));
        let publish = || publishing.publish_confirmed(&Publication::to_queue(&queue, "late"));
        expect_soon("a confirm", &true, publish);
    }
}
