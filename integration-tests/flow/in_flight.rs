//! Consumers that do not read, blocked shovels, federation policies and TLS files against the
//! in-flight budget, which has 32 MiB at a watermark of 128 MiB.

use std::net::SocketAddr;
use std::time::Duration;

use integration_tests::http::Http;
use integration_tests::ports::free_addresses;
use integration_tests::request::{queue_declare, queue_declare_nowait};
use integration_tests::stream::{offset_of, reader, start_reading, stream};
use integration_tests::{
    BrokerProcess, Channel, Connection, ConsumerSpec, Login, Publication, QueueSpec, expect_after,
    expect_soon, poll_for,
};
use serde_json::{Value, json};

use crate::hostile_memory::{MIB, TIMEOUT, WATERMARK, start};

/// How long a condition may last before the broker reports or ends it.
const REPORT_TIME: Duration = Duration::from_secs(10);
const LARGE: usize = 12_000_000;

fn open_in(address: SocketAddr, vhost: &str) -> Channel {
    Connection::open_as(address, &Login::in_vhost(vhost)).channel(1)
}

fn add_other_vhost(broker: &BrokerProcess) -> Channel {
    let everything = json!({"configure": ".*", "write": ".*", "read": ".*"});
    broker.http().put("/api/vhosts/other", &json!({}));
    broker
        .http()
        .put("/api/permissions/other/guest", &everything);
    open_in(broker.address(), "other")
}

fn publish(channel: &Channel, queue: &str, count: usize, bytes: usize) {
    let message = Publication::to_queue(queue, vec![7; bytes]);
    channel.confirm_select();
    for _ in 0..count {
        channel.publish(&message);
        let confirm = channel.connection().wait_within(1, &["basic.ack"], TIMEOUT);
        confirm.unwrap_or_else(|error| panic!("expected a confirm; got {error:?}"));
    }
}

fn fill(channel: &Channel, queue: &str, count: usize, bytes: usize) {
    channel.declare(&QueueSpec::quorum(queue));
    publish(channel, queue, count, bytes);
}

/// Starts consumers, each with its own connection, that read nothing after `consume-ok`.
fn not_reading(
    broker: &BrokerProcess,
    count: usize,
    prefetch: u16,
    consumer: &ConsumerSpec,
) -> Vec<Channel> {
    let one = |_| start_reading(broker.channel(), prefetch, consumer);
    (0..count).map(one).collect()
}

#[track_caller]
fn expect_message(channel: &Channel, bytes: usize) {
    let delivery = channel.delivery_within(TIMEOUT).expect("A delivery.");
    assert_eq!(delivery.body.len(), bytes);
    channel.ack(&delivery);
}

fn find(list: &Value, key: &str, value: &str) -> Value {
    let mut items = list.as_array().into_iter().flatten();
    let found = items.find(|item| item[key] == value);
    found.cloned().unwrap_or_default()
}

/// Returns the bytes of the memory tree's part at this path below `in-flight`.
fn held(http: &Http, path: &[&str]) -> usize {
    let node = http.get("/api/overview")["node"].clone();
    let node = node.as_str().expect("A name.");
    let tree = http.get(&format!("/api/nodes/{node}/memory/tree"));
    let mut part = find(&tree["tree"]["children"], "name", "in-flight");
    assert!(part.is_object(), "{tree}");
    for name in path {
        part = find(&part["children"], "name", name);
    }
    part["bytes"].as_u64().unwrap_or(0) as usize
}

#[track_caller]
fn expect_problem(http: &Http, words: &str) {
    expect_after(REPORT_TIME, words, &true, || {
        let problems = http.get("/api/problems?limit=500");
        let cause = find(&problems["items"], "kind", "in-flight-memory")["cause"].clone();
        cause.as_str().is_some_and(|cause| cause.contains(words))
    });
}

fn set_disk_alarm(http: &Http, is_raised: bool) {
    let node = http.get("/api/overview")["node"].clone();
    let path = format!(
        "/api/nodes/{}/alarm-limits",
        node.as_str().expect("A name.")
    );
    http.put(&path, &json!({"disk_alarm": is_raised}));
}

fn add_shovel(http: &Http, name: &str, source_uri: &str) {
    let keys = json!({"src-uri": source_uri, "src-queue": "source", "dest-queue": "full"});
    http.add_shovel(name, &keys);
}

fn add_blocked_shovels(broker: &BrokerProcess, count: usize) {
    broker
        .channel()
        .declare(&QueueSpec::quorum("full").argument("x-capacity-messages", 1));
    for number in 0..count {
        add_shovel(&broker.http(), &format!("blocked-{number}"), "amqp://");
    }
}

/// Federates each of so many new queues with 100 upstreams at which nobody listens.
fn federate(broker: &BrokerProcess, queues: usize) {
    let (http, channel) = (broker.http(), broker.channel());
    let declare = |number| queue_declare_nowait(&QueueSpec::durable(&format!("fed-{number}")));
    channel.send_at_once((1..queues).map(declare));
    let last = QueueSpec::durable("fed-0");
    channel.send(&queue_declare(&last));
    let declared = channel
        .connection()
        .wait_within(1, &["queue.declare-ok"], TIMEOUT);
    assert!(declared.is_ok());
    let uri = format!("amqp://{}", free_addresses(1)[0]);
    let upstream = json!({"value": {"uri": uri, "reconnect-delay": 600}});
    for number in 0..100 {
        let path = format!("/api/parameters/federation-upstream/%2F/up-{number}");
        http.put(&path, &upstream);
    }
    let policy = json!({"pattern": "^fed-", "definition": {"federation-upstream-set": "all"}});
    http.put("/api/policies/%2F/federate", &policy);
}

/// Adds shovels whose `cacertfile` has this size.
fn add_tls_shovels(broker: &BrokerProcess, count: usize, bytes: u64) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("A file.");
    file.as_file().set_len(bytes).expect("It can grow.");
    let (address, path) = (broker.address(), file.path().display());
    let uri = format!("amqps://{address}?cacertfile={path}");
    for number in 0..count {
        add_shovel(&broker.http(), &format!("tls-{bytes}-{number}"), &uri);
    }
    file
}

#[test]
fn without_disk_space_large_deliveries_wait_for_clients_that_do_not_read() {
    let broker = start();
    let (http, channel, other) = (broker.http(), broker.channel(), add_other_vhost(&broker));
    fill(&channel, "large", 2, LARGE);
    fill(&channel, "small", 1, 1_000);
    fill(&other, "large", 1, LARGE);
    set_disk_alarm(&http, true);
    let holder = not_reading(&broker, 1, 1, &ConsumerSpec::of("large"));
    let first_deliveries = || held(&http, &["first-deliveries", "/"]) / LARGE;
    expect_soon("messages in the outbox", &1, first_deliveries);

    let waiting = start_reading(broker.channel(), 1, &ConsumerSpec::of("large"));
    assert_eq!(channel.ready("large"), 1, "it is not loaded");
    let small = start_reading(broker.channel(), 1, &ConsumerSpec::of("small"));
    expect_message(&small, 1_000);
    expect_message(&start_reading(other, 1, &ConsumerSpec::of("large")), LARGE);
    expect_problem(&http, "large deliveries wait in vhost '/'");

    let why = http.get("/api/queues/%2F/large/why").to_string();
    assert!(why.contains("in-flight budget"), "{why}");

    set_disk_alarm(&http, false);
    expect_message(&waiting, LARGE);
    expect_message(&holder[0], LARGE);
    expect_soon("bytes in flight", &0, || held(&http, &[]));
}

#[test]
fn busy_workers_without_acks_stay_connected_and_get_every_byte() {
    let broker = start();
    let channel = broker.channel();
    let body = |seed: usize| Vec::from_iter((seed..seed + 8_000_000).map(|at| (at % 251) as u8));
    let workers = Vec::from_iter((0..8).map(|nth| {
        let queue = format!("jobs-{nth}");
        channel.declare(&QueueSpec::quorum(&queue));
        let worker = start_reading(broker.channel(), 0, &ConsumerSpec::of(&queue).no_ack());
        for seed in [nth, nth + 100] {
            channel.publish(&Publication::to_queue(&queue, body(seed)));
        }
        expect_soon("the second message waits", &1, || channel.ready(&queue));
        worker
    }));
    assert!(held(&broker.http(), &[]) <= WATERMARK / 4);
    for (nth, worker) in workers.iter().enumerate() {
        for seed in [nth, nth + 100] {
            assert!(worker.delivery_within(TIMEOUT).expect("A delivery.").body == body(seed));
        }
    }
}

#[test]
fn unread_returns_raise_no_alarm_and_all_arrive() {
    let broker = start();
    let message = Publication::to_queue("missing", vec![7; 100_000]).mandatory();
    let publishers = Vec::from_iter((0..4).map(|_| broker.channel()));
    for publisher in &publishers {
        (0..400).for_each(|_| publisher.publish(&message));
    }
    for publisher in &publishers {
        for _ in 0..400 {
            assert!(
                publisher
                    .connection()
                    .wait_within(1, &["basic.return"], TIMEOUT)
                    .is_ok()
            );
        }
    }
    let peak = broker.peak_bytes().unwrap_or(0);
    assert!(peak < WATERMARK, "{} MiB", peak / MIB);
}

#[test]
fn readers_of_large_stream_messages_all_get_their_turns() {
    let broker = start();
    let (address, channel) = (broker.address(), broker.channel());
    channel.declare(&stream("log"));
    publish(&channel, "log", 3, LARGE);
    let read_all = || {
        let channel = start_reading(open_in(address, "/"), 1, &reader("log", "first"));
        for offset in 0..3 {
            let delivery = channel.delivery_within(TIMEOUT).expect("A delivery.");
            assert_eq!((offset_of(&delivery), delivery.body.len()), (offset, LARGE));
            channel.ack(&delivery);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(read_all);
        }
    });
    let peak = broker.peak_bytes().unwrap_or(0);
    assert!(peak < WATERMARK * 3 / 2, "{} MiB", peak / MIB);
    expect_soon("bytes in flight", &0, || held(&broker.http(), &[]));
}

#[test]
fn blocked_shovels_leave_the_rest_in_their_source() {
    let broker = start();
    let (http, channel) = (broker.http(), broker.channel());
    fill(&channel, "source", 400, 100_000);
    add_blocked_shovels(&broker, 30);
    channel.expect_consumers("source", 30);
    expect_soon("links are named", &true, || {
        held(&http, &["links", "/"]) > 8 * MIB
    });
    assert!(channel.ready("source") > 100);
    for number in 0..30 {
        let path = format!("/api/parameters/shovel/%2F/blocked-{number}");
        http.delete(&path);
    }
    expect_after(REPORT_TIME, "bytes in flight", &0, || held(&http, &[]));
}

#[test]
fn a_policy_plans_only_the_links_that_fit() {
    let broker = start();
    let http = broker.http();
    federate(&broker, 30);
    expect_problem(&http, "some federation links are not started in vhost '/'");
    let planned = held(&http, &["planned-links", "/"]);
    assert!((15 * MIB..=17 * MIB).contains(&planned), "{planned}");
    http.delete("/api/policies/%2F/federate");
    expect_soon("bytes in flight", &0, || held(&http, &[]));
}

#[test]
fn a_link_refuses_a_large_tls_file() {
    let broker = start();
    let _file = add_tls_shovels(&broker, 1, 60 << 20);
    broker.http().expect_problem("limit of 2 MiB");
}

#[test]
#[ignore = "needs a release build"]
fn all_loads_at_once_stay_within_the_documented_peak() {
    let mut broker = start();
    let channel = broker.channel();
    channel.declare(&stream("large-log"));
    publish(&channel, "large-log", 4, 15_000_000);
    channel.declare(&stream("small-log"));
    publish(&channel, "small-log", 10_000, 1_000);
    fill(&channel, "large", 40, 8_000_000);
    fill(&channel, "source", 2_500, 100_000);
    fill(&channel, "small", 1, 1_000);
    federate(&broker, 2_000);
    add_other_vhost(&broker).declare(&QueueSpec::quorum("bystander"));
    // The messages are then on disk, and the stored policy applies during the start.
    broker.terminate();
    broker.restart();

    add_blocked_shovels(&broker, 100);
    let _files = [1 << 20, 60 << 20].map(|bytes| add_tls_shovels(&broker, 30, bytes));
    let _consumers = [
        not_reading(&broker, 60, 1, &reader("large-log", "first")),
        not_reading(&broker, 100, 1_000, &reader("small-log", "first")),
        not_reading(&broker, 40, 1, &ConsumerSpec::of("large")),
    ];
    let bystander = open_in(broker.address(), "other");
    let consumer = open_in(broker.address(), "other");
    let consumer = start_reading(consumer, 1, &ConsumerSpec::of("bystander"));
    let small = start_reading(broker.channel(), 1, &ConsumerSpec::of("small"));
    expect_message(&small, 1_000);
    let ready = || {
        publish(&bystander, "bystander", 1, MIB);
        expect_message(&consumer, MIB);
        small.ready("large")
    };
    poll_for(
        5 * REPORT_TIME,
        "each consumer has its message",
        ready,
        |count| *count == 0,
    );
    let peak = broker.peak_bytes().unwrap_or(0);
    println!("peak: {} MiB", peak / MIB);
    assert!(peak <= WATERMARK * 3 / 2, "{} MiB", peak / MIB);
}
