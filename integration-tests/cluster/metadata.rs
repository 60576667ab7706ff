//! A metadata change that one node has acknowledged applies on all, even on one that was paused or
//! cut off at the time.

use std::sync::Barrier;

use integration_tests::request::{channel_close, queue_declare};
use integration_tests::{Channel, ExchangeSpec, Publication, QueueSpec, expect_soon};

use crate::local_cluster::{NODES, TestCluster};

fn subscribe(channel: &Channel, queue: &str, exchange: &str) {
    channel.declare(&QueueSpec::durable(queue));
    channel.bind(queue, exchange, "");
}

/// Pauses each node in turn, so that the metadata leader is covered too.
#[test]
fn a_resumed_node_uses_the_metadata_that_changed_during_its_pause() {
    let cluster = TestCluster::start();
    for paused in 1..=NODES {
        let [old, new, first, second] =
            ["old", "new", "first", "second"].map(|name| format!("{name}-{paused}"));
        let declaring = cluster.channel(paused % NODES + 1);
        let [to_old, to_new, asking] = [(); 3].map(|()| cluster.channel(paused));
        to_old.declare_exchange(&ExchangeSpec::durable(&old, "fanout"));
        // Both queues are on the publisher's node, so that no message crosses a link.
        subscribe(&to_old, &first, &old);
        to_old.declare(&QueueSpec::durable(&second));
        to_old.confirm_select();
        to_new.confirm_select();

        cluster.node(paused).pause();
        declaring.bind(&second, &old, "");
        declaring.declare_exchange(&ExchangeSpec::durable(&new, "fanout"));
        declaring.bind(&second, &new, "");
        declaring.declare(&QueueSpec::quorum(&new));
        to_old.publish(&Publication::new(&old, "", "for both"));
        to_new.publish(&Publication::new(&new, "", "for the second"));
        asking.send(&queue_declare(&QueueSpec::passive(&new)));
        cluster.node(paused).resume();

        assert_eq!(to_old.outcomes(), [(1, true)], "{}", cluster.logs());
        assert_eq!(to_new.outcomes(), [(1, true)], "{}", cluster.logs());
        asking.wait_for(&["queue.declare-ok"]);
        assert_eq!((to_old.ready(&first), to_old.ready(&second)), (1, 2));
    }
}

#[test]
fn a_node_that_is_cut_off_confirms_nothing_that_bindings_route_and_reports_why() {
    let mut cluster = TestCluster::start();
    let channel = cluster.channel(2);
    subscribe(&channel, "own", "amq.fanout");
    channel.confirm_select();
    cluster.kill(1);
    cluster.kill(3);
    let publish = || channel.publish_confirmed(&Publication::new("amq.fanout", "", "!"));
    expect_soon("a confirm", &false, publish);
    let stored = channel.ready("own");
    assert!(!publish());
    assert!(!channel.publish_confirmed(&Publication::to_queue("unheard of", "!")));
    assert!(channel.publish_confirmed(&Publication::to_queue("own", "!")));
    assert_eq!(channel.ready("own"), stored + 1);
    let why = cluster.http(2).get("/api/publishers/127.0.0.1/why");
    assert!(why["reasons"].to_string().contains("cut off"), "{why}");
    let unconfirmed = cluster.channel(2);
    unconfirmed.publish(&Publication::new("amq.fanout", "", "!"));
    unconfirmed.send(&channel_close());
    let close = unconfirmed.expect_close();
    assert!(close.text.contains("may have missed a queue"), "{close:?}");
    cluster.restart(&[1]);
    expect_soon("a confirm", &true, publish);
}

#[test]
fn clients_that_declare_the_same_queues_on_all_nodes_at_once_get_one_of_each() {
    let cluster = TestCluster::start();
    let queues = [QueueSpec::quorum, QueueSpec::durable]
        .into_iter()
        .zip(["quorum", "classic"]);
    for (spec, queue) in queues {
        let together = &Barrier::new(NODES as usize);
        std::thread::scope(|scope| {
            for address in (1..=NODES).map(|node| cluster.node(node).address()) {
                scope.spawn(move || {
                    let channel = integration_tests::Connection::open(address).channel(1);
                    channel.confirm_select();
                    together.wait();
                    channel.declare(&spec(queue));
                    assert!(channel.publish_confirmed(&Publication::to_queue(queue, "!")));
                });
            }
        });
        (1..=NODES).for_each(|node| assert_eq!(cluster.channel(node).ready(queue), NODES));
    }
}
