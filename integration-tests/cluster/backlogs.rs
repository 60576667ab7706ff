//! Backlogs that exceed what a connection's outbox or a link between nodes may buffer.

use integration_tests::request::basic_consume;
use integration_tests::{ConsumerSpec, ExchangeSpec, Publication, QueueSpec};

use crate::local_cluster::TestCluster;

/// One message in each queue makes 200 MiB in total.
const QUEUES: usize = 100;
const BODY_BYTES: usize = 2 << 20;

#[test]
fn many_consumers_of_one_connection_take_turns_on_any_node() {
    let cluster = TestCluster::start();
    let home = cluster.channel(1);
    home.declare_exchange(&ExchangeSpec::durable("all", "fanout"));
    let queues: Vec<String> = (0..QUEUES).map(|number| format!("q{number}")).collect();
    for queue in &queues {
        home.declare(&QueueSpec::durable(queue));
        home.bind(queue, "all", "");
    }
    for node in [1, 2] {
        assert!(home.publish_confirmed(&Publication::new("all", "", vec![0; BODY_BYTES])));
        let channel = cluster.channel(node);
        channel.send_at_once(
            queues
                .iter()
                .map(|queue| basic_consume(&ConsumerSpec::of(queue).no_ack())),
        );
        // The client reads nothing until all consumers are registered.
        home.expect_consumers(&queues[QUEUES - 1], 1);
        for _ in &queues {
            assert_eq!(channel.expect_delivery().body.len(), BODY_BYTES);
        }
        channel.close();
    }
}

#[test]
fn a_deep_queue_is_purged_and_deleted_through_another_node() {
    const MESSAGES: u64 = 20_000;
    let cluster = TestCluster::start();
    let (home, other) = (cluster.channel(1), cluster.channel(2));
    home.declare(&QueueSpec::durable("deep"));
    let fill = || {
        home.publish_at_once(&vec![Publication::to_queue("deep", "!"); MESSAGES as usize]);
        home.expect_ready("deep", MESSAGES);
    };
    fill();
    assert_eq!(other.purge("deep"), MESSAGES);
    assert_eq!(home.ready("deep"), 0);
    fill();
    assert_eq!(other.delete("deep"), MESSAGES);
}
