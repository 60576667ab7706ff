//! The limits on persistent messages, on temporary files and on the disk space of a virtual host.

use integration_tests::http::Http;
use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, ExchangeSpec, Method, Properties, Publication, QueueSpec,
    SettingsFile, expect_soon,
};
use serde_json::{Value, json};

const BODY_BYTES: usize = 10_000;
const MAX_DISK: &str = "/api/vhost-limits/%2F/max-disk";

/// Returns the usage of the node at a path such as `/store`.
fn usage(http: &Http, path: &str) -> Value {
    let nodes = http.get("/api/nodes");
    nodes[0]["usage"].pointer(path).cloned().unwrap_or_default()
}

#[track_caller]
fn expect_usage(http: &Http, path: &str, wanted: Value) {
    expect_soon(path, &wanted, || usage(http, path));
}

#[track_caller]
fn expect_blocked(publisher: &Channel, limit: &str) {
    let (blocked, _) = publisher.connection().wait_for(0, &["connection.blocked"]);
    assert_eq!(blocked.text(0), format!("low on disk: {limit} is reached"));
}

#[track_caller]
fn expect_resumed(publisher: &Channel) {
    assert!(publisher.outcomes().iter().all(|(_, is_ack)| *is_ack));
    publisher
        .connection()
        .wait_for(0, &["connection.unblocked"]);
}

/// Declares the delayed exchange `later`, which routes to the queue `due`.
fn declare_delayed(channel: &Channel) {
    let spec = ExchangeSpec::durable("later", "x-delayed-message");
    channel.declare_exchange(&spec.argument("x-delayed-type", "fanout"));
    channel.declare(&QueueSpec::quorum("due"));
    channel.bind("due", "later", "");
}

fn delayed(delay_ms: i32) -> Publication {
    let properties = Properties::persistent().header("x-delay", delay_ms);
    Publication::new("later", "", vec![7; BODY_BYTES]).with(properties)
}

#[test]
fn the_store_limit_blocks_the_largest_queue_until_it_is_drained() {
    let settings = SettingsFile::new("storage: {store_limit: 100kB}");
    let broker = settings.start_broker(&[]);
    let (http, publisher, other) = (broker.http(), broker.channel(), broker.channel());
    other.declare(&QueueSpec::durable("small"));
    other.declare(&QueueSpec::quorum("big"));
    // Transient messages do not count.
    assert!(other.publish_confirmed(&Publication::to_queue("small", vec![7; 200_000])));
    expect_usage(&http, "/store/used_bytes", json!(0));

    publisher.confirm_select();
    for _ in 0..15 {
        publisher.put("big", &"x".repeat(BODY_BYTES));
    }
    expect_blocked(&publisher, "storage.store_limit");
    expect_usage(&http, "/store/reached", json!(true));
    other.expect_ready("big", 10);
    other.put_all("small", ["passes"]);
    let store = usage(&http, "/store");
    let percent = store["percent"].as_f64().unwrap_or_default();
    assert!((100.0..110.0).contains(&percent), "{store}");
    assert_eq!(store["limit_bytes"], 100_000);

    let health = http.send("GET", "/api/health/checks/alarms", None);
    assert_eq!(health.status, 503);
    assert_eq!(health.body["alarms"][0]["resource"], "store");
    let why = http.get("/api/queues/%2F/big/why");
    let text = why["text"].as_str().unwrap_or_default();
    assert!(text.starts_with("storage.store_limit is reached"), "{text}");
    let metrics = broker.scrape();
    for line in [
        r#"sluicemq_usage_limit_bytes{resource="store"} 100000"#,
        r#"sluicemq_usage_limit_reached{resource="store"} 1"#,
    ] {
        assert!(metrics.contains(line), "{line} is missing");
    }

    other.consume(&ConsumerSpec::of("big").no_ack());
    other.expect_deliveries(15);
    expect_resumed(&publisher);
    other.purge("small");
    settings.write("{}");
    let drained = json!({"used_bytes": 0, "limit_bytes": null, "percent": null, "reached": false});
    expect_usage(&http, "/store", drained);
}

#[test]
fn paging_stops_at_the_temporary_limit_and_publishers_are_blocked() {
    let broker = BrokerProcess::start_with(&["storage.temp_limit=100kB"]);
    let (http, publisher, consumer) = (broker.http(), broker.channel(), broker.channel());
    consumer.declare(&QueueSpec::durable("q").argument("x-memory-limit", 50_000));
    publisher.confirm_select();
    for _ in 0..20 {
        publisher.publish(&Publication::to_queue("q", vec![7; BODY_BYTES]));
    }
    expect_blocked(&publisher, "storage.temp_limit");
    let used = usage(&http, "/temp/used_bytes");
    let bytes = used.as_u64().unwrap_or_default();
    assert!((100_000..110_000).contains(&bytes), "{used}");
    assert_eq!(usage(&http, "/store/used_bytes"), 0);
    expect_soon("the most urgent problem", &json!("temp-limit"), || {
        http.get("/api/problems")["items"][0]["kind"].clone()
    });

    consumer.consume(&ConsumerSpec::of("q").no_ack());
    consumer.expect_deliveries(20);
    expect_resumed(&publisher);
    expect_usage(&http, "/temp/used_bytes", json!(0));
}

#[test]
fn delayed_messages_count_towards_max_disk_and_a_commit_at_that_limit_is_rolled_back() {
    let mut broker = BrokerProcess::start_with(&["flow.hold_timeout=300ms"]);
    let channel = broker.channel();
    declare_delayed(&channel);
    for _ in 0..6 {
        assert!(channel.publish_confirmed(&delayed(3_600_000)));
    }
    let http = broker.http();
    let refused = http.send("PUT", MAX_DISK, Some(&json!({"value": "much"})));
    assert_eq!(refused.status, 400);
    http.put(MAX_DISK, &json!({"value": 58_000}));
    broker.kill9();
    broker.restart();

    let (http, channel, observer) = (broker.http(), broker.channel(), broker.channel());
    // The limit is enforced before the first client connects.
    assert_eq!(usage(&http, "/vhosts/~1/disk/reached"), true);
    let disk = &http.get("/api/vhosts/%2F")["usage"]["disk"];
    assert!(disk["used_bytes"].as_u64() >= Some(60_000), "{disk}");
    channel.call(&Method::new("tx.select", vec![]));
    channel.put("due", "x");
    channel.publish(&delayed(1));
    let close = channel.refused(&Method::new("tx.commit", vec![]));
    let why = "queue 'later' in vhost '/', which is blocked by max-disk";
    assert!(close.code == 406 && close.text.contains(why), "{close:?}");
    assert_eq!(observer.ready("due"), 0);
    // The limit of one virtual host is no alarm of the node.
    http.get("/api/health/checks/alarms");
}

#[test]
fn a_delayed_message_that_was_blocked_is_released_when_the_limit_is_removed() {
    let broker = BrokerProcess::start_with(&["limits.vhost_defaults=[{max_disk: 1kB}]"]);
    let (http, publisher, observer) = (broker.http(), broker.channel(), broker.channel());
    declare_delayed(&publisher);
    assert!(publisher.publish_confirmed(&delayed(3_600_000)));
    expect_usage(&http, "/vhosts/~1/disk/reached", json!(true));
    publisher.publish(&delayed(1));
    expect_blocked(&publisher, "max-disk");
    http.put(MAX_DISK, &json!({"value": -1}));
    expect_resumed(&publisher);
    observer.expect_ready("due", 1);
}
