//! Clients on other nodes notice the loss of a node only as a delay.

use std::ops::Range;

use integration_tests::{ConsumerSpec, ExchangeSpec, Publication, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::TestCluster;

const MESSAGES: usize = 600;
const LEADER: u64 = 3;

fn texts(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

fn rejecting(name: &str, limit: i64) -> QueueSpec {
    QueueSpec::quorum(name)
        .argument("x-overflow", "reject-publish")
        .argument("x-max-length", limit)
}

/// Pauses the leader with publishes in flight, and then lets `end` kill or resume it.
fn publish_during_failover(end: fn(&mut TestCluster)) {
    let mut cluster = TestCluster::of_nodes(3, &["quorum.groups=1"]);
    let queues = [("plain", 1), ("confirmed", 2), ("roomy", 1), ("full", 2)];
    let channels = queues.map(|(_, node)| cluster.channel(node));
    let [plain, confirmed, roomy, full] = &channels;
    plain.declare(&QueueSpec::quorum("plain"));
    confirmed.declare(&QueueSpec::quorum("confirmed"));
    roomy.declare(&rejecting("roomy", 10_000));
    full.declare(&rejecting("full", 100));
    channels[1..]
        .iter()
        .for_each(|channel| channel.confirm_select());
    cluster.expect_voters(["plain".to_owned()].into_iter());
    cluster.move_leader("plain", LEADER, LEADER);
    expect_soon("the leader", &LEADER, || cluster.leader("plain", 1));
    let publish = |numbers| {
        for text in texts(numbers) {
            for (channel, (queue, _)) in channels.iter().zip(queues) {
                channel.publish(&Publication::to_queue(queue, &text));
            }
        }
    };
    publish(0..MESSAGES / 3);
    cluster.node(LEADER).pause();
    publish(MESSAGES / 3..MESSAGES / 2);
    end(&mut cluster);
    publish(MESSAGES / 2..MESSAGES);

    plain.close();
    for channel in [confirmed, roomy] {
        assert!(channel.outcomes().iter().all(|(_, is_ack)| *is_ack));
    }
    for queue in ["plain", "confirmed", "roomy"] {
        assert_eq!(confirmed.take_all(queue), texts(0..MESSAGES), "{queue}");
    }
    let (outcomes, stored) = (full.outcomes(), full.take_all("full"));
    assert!(outcomes.iter().any(|(_, is_ack)| !is_ack));
    for (tag, is_ack) in outcomes {
        assert!(
            !is_ack || stored.contains(&(tag - 1).to_string()),
            "{tag} is lost"
        );
    }
}

#[test]
fn a_dead_leader_causes_no_nack_loss_duplicate_or_reordering() {
    publish_during_failover(|cluster| cluster.kill(LEADER));
}

#[test]
fn a_paused_leader_causes_no_nack_loss_duplicate_or_reordering() {
    publish_during_failover(|cluster| {
        expect_soon("another leader", &true, || {
            cluster.leader("plain", 1) != LEADER
        });
        cluster.node(LEADER).resume();
    });
}

#[test]
fn a_confirm_that_is_lost_with_its_leader_does_not_depend_on_the_limit_of_another_queue() {
    let (mut cluster, proxies) = TestCluster::behind_proxies_with(&["quorum.groups=1"]);
    let (publisher, observer) = (cluster.channel(1), cluster.channel(2));
    publisher.declare(&QueueSpec::quorum("jobs"));
    publisher.declare(&QueueSpec::quorum("other"));
    let limit = json!({"max-length": 10, "overflow": "reject-publish"});
    cluster.http(1).add_policy("other", &limit);
    cluster.expect_voters(["jobs".to_owned()].into_iter());
    cluster.move_leader("jobs", LEADER, LEADER);
    expect_soon("the leader", &LEADER, || cluster.leader("jobs", 1));
    publisher.confirm_select();

    proxies[0].set_delay_ms(60_000);
    publisher.publish(&Publication::to_queue("jobs", "first"));
    observer.expect_ready("jobs", 1);
    // Node 2 learns from these that the first message is committed.
    for text in ["second", "third"] {
        assert!(observer.publish_confirmed(&Publication::to_queue("jobs", text)));
    }
    cluster.kill(LEADER);
    proxies[0].set_delay_ms(0);
    proxies[0].reset();
    assert_eq!(publisher.outcomes(), [(1, true)]);
    assert_eq!(observer.take_all("jobs"), ["first", "second", "third"]);
}

#[test]
fn a_client_that_recovers_its_exclusive_queue_keeps_its_auto_delete_exchange() {
    let mut cluster = TestCluster::start();
    let exchange = ExchangeSpec::transient("events", "fanout").auto_delete();
    let subscribe = |channel: &integration_tests::Channel| {
        channel.declare(&QueueSpec::transient("mine").exclusive());
        channel.bind("mine", "events", "");
    };
    let (first, second) = (cluster.channel(3), cluster.channel(1));
    first.declare_exchange(&exchange);
    subscribe(&first);
    cluster.kill(3);
    cluster.expect_missed(1);
    second.declare_exchange(&exchange);
    // The name of the queue is locked until the epoch of its node ends.
    cluster.expect_deleted("mine", 1);
    subscribe(&second);
    assert!(second.publish_confirmed(&Publication::new("events", "", "event")));
    assert_eq!(second.take_all("mine"), ["event"]);
}

#[test]
fn a_purge_during_a_change_of_leader_spares_unacknowledged_messages() {
    let (cluster, proxies) = TestCluster::behind_proxies();
    let (consumer, purger) = (cluster.channel(1), cluster.channel(2));
    consumer.declare(&QueueSpec::quorum("q"));
    consumer.put_all("q", texts(0..40));
    consumer.consume(&ConsumerSpec::of("q"));
    consumer.expect_deliveries(40);
    cluster.expect_voters(["q".to_owned()].into_iter());
    proxies.iter().for_each(|proxy| proxy.set_delay_ms(20));
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| [2, 3, 2].map(|node| cluster.move_leader("q", node, node)));
        while !moving.is_finished() {
            assert_eq!(purger.purge("q"), 0);
        }
    });
    consumer.close();
    purger.expect_ready("q", 40);
}
