//! A message that one target refuses is retried for that target only, on whichever node the targets are.

use integration_tests::{ExchangeSpec, QueueSpec};

use crate::local_cluster::{NODES, TestCluster};

#[test]
fn a_dead_letter_is_retried_only_for_the_targets_that_refused_it_on_any_node() {
    let cluster = TestCluster::start();
    let channel = cluster.channel(1);
    channel.declare_exchange(&ExchangeSpec::durable("fan", "fanout"));
    let mut targets = Vec::new();
    for node in 1..=NODES {
        let home = cluster.channel(node);
        let (audit, full) = (format!("audit.{node}"), format!("full.{node}"));
        home.declare(&QueueSpec::durable(&audit));
        let limited = QueueSpec::durable(&full).argument("x-max-length", 1);
        home.declare(&limited.argument("x-overflow", "reject-publish"));
        targets.insert(0, full);
        targets.push(audit);
    }
    channel.declare(&QueueSpec::quorum("audit.quorum"));
    targets.push("audit.quorum".to_owned());
    for target in &targets {
        channel.bind(target, "fan", "");
    }
    let source = QueueSpec::quorum("source")
        .argument("x-overflow", "reject-publish")
        .argument("x-dead-letter-strategy", "at-least-once")
        .argument("x-dead-letter-exchange", "fan");
    channel.declare(&source);
    cluster.expect_led(["source", "audit.quorum"].into_iter().map(str::to_owned));
    let texts = ["a", "b", "c"];
    channel.put_all("source", texts);
    for _ in texts {
        channel.discard(&channel.get_soon("source"));
    }
    // The full ones come first: emptying them takes many retries.
    for target in &targets {
        assert_eq!(channel.take_soon(target, texts.len()), texts, "{target}");
    }
}
