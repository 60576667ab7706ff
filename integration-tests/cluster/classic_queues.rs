//! Classic queues as clients of other nodes see them: a queue is unavailable while its node is
//! down, and a durable one recovers when the node restarts.

use std::ops::Range;
use std::process::Command;
use std::thread;
use std::time::Duration;

use integration_tests::programs::built;
use integration_tests::{
    Channel, ConsumerSpec, Properties, Publication, QueueSpec, expect_after, expect_soon,
};
use serde_json::json;

use crate::local_cluster::{NODES, SHORT_NODE_TIMEOUT, TestCluster};

#[test]
fn what_is_confirmed_while_the_node_of_a_queue_starts_is_in_the_queue() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::durable("q"));
    let (publisher, mut confirmed) = (cluster.channel(2), 0);
    publisher.confirm_select();
    let message = Publication::to_queue("q", "m").with(Properties::persistent());
    for _ in 0..3 {
        cluster.kill(1);
        thread::scope(|scope| {
            let starting = scope.spawn(|| cluster.restart(&[1]));
            while !starting.is_finished() {
                confirmed += u64::from(publisher.publish_confirmed(&message));
            }
        });
        let ready = cluster.channel(1).ready("q");
        assert!(ready >= confirmed, "{ready} of {confirmed} are there");
    }
}

#[test]
fn a_consumer_on_another_node_gets_its_deliveries_once_the_node_of_its_queue_has_started() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::durable("q"));
    let message = Publication::to_queue("q", "m").with(Properties::persistent());
    assert!(cluster.channel(1).publish_confirmed(&message));
    let consumer = cluster.channel(2);
    consumer.prefetch(1);
    consumer.consume(&ConsumerSpec::of("q"));
    let first = consumer.expect_delivery();
    let message = Publication::to_queue("q", "next").with(Properties::persistent());
    assert!(cluster.channel(1).publish_confirmed(&message));
    cluster.kill(1);
    // The consumer has credit when it attaches again, and no client acts after that.
    consumer.ack(&first);
    cluster.restart(&[1]);
    let mut delivery = consumer.expect_delivery();
    if delivery.text() == "m" {
        consumer.ack(&delivery);
        delivery = consumer.expect_delivery();
    }
    assert_eq!(delivery.text(), "next");
}

#[test]
fn a_queue_on_another_node_accepts_its_capacity_plus_one_message() {
    let cluster = TestCluster::start();
    cluster
        .channel(1)
        .declare(&QueueSpec::durable("q").argument("x-capacity-messages", 10));
    let publisher = cluster.channel(2);
    (0..11).for_each(|_| publisher.put_all("q", ["m"]));
    assert_eq!(publisher.ready("q"), 11);
}

#[test]
fn a_publisher_resumes_when_its_full_queue_is_purged_after_a_restart() {
    let mut cluster = TestCluster::start();
    cluster
        .channel(1)
        .declare(&QueueSpec::durable("q").argument("x-capacity-messages", 1));
    let publisher = cluster.channel(2);
    publisher.put_all("q", ["a", "b"]);
    cluster.stop_and_start(1);
    cluster.channel(1).purge("q");
    expect_soon("a confirm", &true, || {
        publisher.publish_confirmed(&Publication::to_queue("q", "c"))
    });
}

#[test]
fn confirms_resume_after_the_node_of_a_bound_exclusive_queue_dies() {
    let mut cluster = TestCluster::start();
    let (subscriber, publisher) = (cluster.channel(1), cluster.channel(2));
    let own = subscriber.declare(&QueueSpec::durable("").exclusive()).name;
    subscriber.bind(&own, "amq.fanout", "");
    cluster.kill(1);
    expect_soon("a confirm", &true, || {
        publisher.publish_confirmed(&Publication::new("amq.fanout", "", "m"))
    });
}

#[test]
fn an_exclusive_queue_whose_connection_ends_without_a_majority_is_deleted_later() {
    let mut cluster = TestCluster::start();
    let owner = cluster.channel(1);
    owner.declare(&QueueSpec::durable("own").exclusive());
    cluster.kill(2);
    cluster.kill(3);
    let has_logged = |text| cluster.node(1).stderr_tail().contains(text);
    expect_soon("it is cut off", &true, || {
        has_logged("metadata lease expired")
    });
    drop(owner);
    let proposal_time = Duration::from_secs(20);
    expect_after(proposal_time, "the deletion fails", &true, || {
        has_logged("failed to delete the exclusive queues")
    });
    cluster.restart(&[2, 3]);
    expect_soon("its status", &404, || {
        cluster.http(2).status("/api/queues/%2F/own")
    });
}

#[test]
fn dead_letters_are_sent_as_soon_as_the_node_of_their_target_is_back() {
    let cluster = TestCluster::of_nodes(NODES, &[SHORT_NODE_TIMEOUT]);
    let source = QueueSpec::quorum("source")
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "target")
        .argument("x-dead-letter-strategy", "at-least-once");
    cluster.channel(1).declare(&source);
    let leader = cluster.leader("source", 1);
    let (channel, [home, _]) = (
        cluster.channel(leader),
        crate::local_cluster::others(leader),
    );
    cluster.channel(home).declare(&QueueSpec::durable("target"));
    cluster
        .channel(home)
        .declare(&QueueSpec::transient("transient"));
    cluster.node(home).pause();
    // Until the epoch has ended, the dead letter would wait for the node and need no retry.
    cluster.expect_deleted("transient", leader);
    channel.put("source", "m");
    channel.discard(&channel.get_soon("source"));
    channel.sync();
    cluster.node(home).resume();
    let consumer = cluster.channel(home);
    consumer.consume(&ConsumerSpec::of("target"));
    assert_eq!(consumer.expect_texts(1), ["m"]);
}

#[test]
fn a_dead_letter_whose_target_is_unreachable_does_not_give_way() {
    let mut cluster = TestCluster::of_nodes(NODES, &[SHORT_NODE_TIMEOUT]);
    cluster.channel(1).declare(&QueueSpec::durable("target"));
    cluster
        .channel(1)
        .declare(&QueueSpec::transient("transient"));
    let channel = cluster.channel(2);
    let source = QueueSpec::durable("source")
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "target");
    channel.declare(&source);
    channel.put_all("source", ["m"]);
    cluster.kill(1);
    cluster.expect_deleted("transient", 2);
    channel.discard(&channel.get_soon("source"));
    let path = "/api/queues/%2F/sluicemq.dead-letters";
    expect_soon("its status", &200, || cluster.http(2).status(path));
    channel.expect_ready("sluicemq.dead-letters", 1);
    let kept = cluster.http(2).get(&format!("{path}/peek")).to_string();
    assert!(kept.contains("x-last-death-queue"), "{kept}");
    assert!(!kept.contains("x-death-gives-way"), "{kept}");
}

/// Runs `sluicectl` against node 1. Returns its exit code and all that it has printed.
pub(crate) fn sluicectl(cluster: &TestCluster, arguments: &str) -> (Option<i32>, String) {
    let address = cluster.node(1).management().expect("It is served.");
    let mut command = Command::new(built("sluicectl"));
    command.args(["--host", "127.0.0.1", "--port", &address.port().to_string()]);
    command.args(arguments.split(' '));
    let output = command.output().expect("sluicectl can be run.");
    let printed = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&printed).into_owned();
    (output.status.code(), text)
}

#[test]
fn a_queue_that_cannot_be_reached_has_no_counts_and_is_not_empty() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::durable("empty"));
    cluster.channel(1).declare(&QueueSpec::quorum("replicated"));
    cluster.channel(3).declare(&QueueSpec::durable("q"));
    cluster.channel(3).put_all("q", ["m"]);
    let http = cluster.http(1);
    let get = |rest: &str| http.get(&format!("/api/queues/%2F{rest}"));
    let counts = |queue: &str| get(&format!("/{queue}?columns=state,messages,consumers"));
    let running = json!({"state": "running", "messages": 1, "consumers": 0});
    assert_eq!(counts("q"), running, "without waiting for a report");

    cluster.kill(3);
    expect_soon("no counts", &json!({"state": "down"}), || counts("q"));
    let sorted = json!([
        {"name": "q"},
        {"name": "empty", "messages": 0},
        {"name": "replicated", "messages": 0},
    ]);
    for form in ["", "&disable_stats=true&enable_queue_totals=true"] {
        let list = format!("?sort=messages&columns=name,messages{form}");
        expect_soon("the list", &sorted, || get(&list));
    }
    assert!(get("/q/why")["figures"].get("ready").is_none());
    for (arguments, code, words) in [
        ("wait empty q --timeout 3", 75, "counts are unknown"),
        ("delete queue q --if-empty --if-there", 69, "is down"),
        ("status", 0, "the counts of 1 queue are unknown"),
    ] {
        let (exit, text) = sluicectl(&cluster, arguments);
        assert_eq!(exit, Some(code), "{arguments}: {text}");
        assert!(text.contains(words), "{arguments}: {text}");
    }

    cluster.restart(&[3]);
    expect_soon("the counts", &running, || counts("q"));
    cluster.kill(2);
    cluster.kill(3);
    let minority = json!({"state": "minority"});
    expect_soon("no counts", &minority, || counts("replicated"));
}

/// Binds a quorum queue and a classic queue of node 1 to a fanout exchange.
fn with_two_subscribers(settings: &[&str]) -> TestCluster {
    let cluster = TestCluster::of_nodes(NODES, settings);
    let channel = cluster.channel(1);
    channel.declare(&QueueSpec::durable("classic"));
    channel.declare(&QueueSpec::quorum("quorum"));
    for queue in ["classic", "quorum"] {
        channel.bind(queue, "amq.fanout", "");
    }
    cluster
}

/// Publishes numbered events of 2 kB without confirms.
fn publish_events(publisher: &Channel, numbers: Range<usize>) {
    for number in numbers {
        let event = Publication::new("amq.fanout", "", format!("{number:<2000}"));
        publisher.publish(&event.with(Properties::persistent()));
    }
}

#[test]
fn messages_without_confirms_wait_for_a_restarting_node_and_its_other_queues_do_not() {
    let mut cluster = with_two_subscribers(&[]);
    let (publisher, confirming) = (cluster.channel(2), cluster.channel(2));
    cluster.terminate_nodes(&[1]);
    // More than a blocked channel may park in memory.
    publish_events(&publisher, 0..3_000);
    confirming.expect_ready("quorum", 3_000);
    assert!(!confirming.publish_confirmed(&Publication::to_queue("classic", "nacked")));
    cluster.restart(&[1]);
    publish_events(&publisher, 3_000..3_100);
    publisher.close();
    confirming.consume(&ConsumerSpec::of("classic").no_ack());
    let texts = confirming.expect_texts(3_100);
    let numbers = Vec::from_iter(
        texts
            .iter()
            .map(|text| text.trim().parse::<usize>().unwrap()),
    );
    let gaps = Vec::from_iter(numbers.windows(2).filter(|pair| pair[0] + 1 != pair[1]));
    assert!(gaps.is_empty(), "{gaps:?}");
}

#[test]
fn messages_for_a_node_that_stays_away_become_dead_letters_that_can_be_redriven() {
    let mut cluster = with_two_subscribers(&[SHORT_NODE_TIMEOUT]);
    let publisher = cluster.channel(2);
    cluster.kill(1);
    publish_events(&publisher, 0..10);
    let path = "/api/queues/%2F/sluicemq.dead-letters";
    expect_soon("its status", &200, || cluster.http(2).status(path));
    publish_events(&publisher, 10..20);
    publisher.close();
    let control = cluster.channel(2);
    control.expect_ready("sluicemq.dead-letters", 20);
    cluster.restart(&[1]);
    control.expect_ready("classic", 0);
    cluster.http(2).post(&format!("{path}/redrive"), &json!({}));
    control.expect_ready("classic", 20);
    control.expect_ready("quorum", 20);
}

#[test]
fn a_message_that_can_be_kept_nowhere_closes_its_connection_unless_as_on_rabbitmq() {
    for is_compatible in [false, true] {
        let compatibility = format!("compatibility.rabbitmq={is_compatible}");
        let off = "quorum.default_dead_letter_queue=false";
        let mut cluster = with_two_subscribers(&[SHORT_NODE_TIMEOUT, off, &compatibility]);
        let publisher = cluster.channel(2);
        cluster.kill(1);
        publish_events(&publisher, 0..1);
        let dropped = r#"sluicemq_messages_removed_total{reason="queue_unreachable"}"#;
        expect_soon("the drops", &1, || cluster.node(2).metric(dropped));
        if is_compatible {
            publisher.close();
        } else {
            let close = publisher.expect_close();
            assert!(
                close.code == 541 && close.text.contains("queue 'classic'"),
                "{close:?}"
            );
        }
    }
}
