//! The jobs that are due: `max-wait` for their age, and their number for autoscalers.

use std::time::{Duration, UNIX_EPOCH};

use integration_tests::http::Http;
use integration_tests::{
    BrokerProcess, Channel, Properties, Publication, QueueSpec, expect_after, expect_soon,
};
use serde_json::{Value, json};

use crate::local_cluster::{TestCluster, others};

const MAX_WAIT_MS: i64 = 3_000;
/// The limit, and the interval at which ages are sampled.
const OVERDUE_AFTER: Duration = Duration::from_secs(8);
const HOUR_MS: i64 = 3_600_000;

fn limited(spec: QueueSpec) -> QueueSpec {
    spec.argument("x-max-wait", MAX_WAIT_MS)
}

fn publish(channel: &Channel, queue: &str, properties: Properties) {
    assert!(channel.publish_confirmed(&Publication::to_queue(queue, "job").with(properties)));
}

fn due_in(ms: i64) -> Properties {
    let now = UNIX_EPOCH.elapsed().expect("the clock is set");
    Properties::persistent().header("x-opt-delivery-time", now.as_millis() as i64 + ms)
}

#[track_caller]
fn expect_overdue(http: &Http, queues: &[&str]) {
    expect_after(OVERDUE_AFTER, "the overdue queues", &json!(queues), || {
        let problems = http.problems("max-wait-exceeded");
        let mut names = Vec::from_iter(problems.iter().map(|it| it["object"]["name"].clone()));
        names.sort_by_key(Value::to_string);
        Value::from(names)
    });
}

/// Returns the first age that is reported for a queue's oldest message.
fn age_ms(http: &Http, queue: &str) -> u64 {
    let path = format!("/api/queues/%2F/{queue}/why");
    let age = || http.get(&path)["figures"]["oldest_message_ms"].as_u64();
    expect_soon("an age", &true, || age().is_some());
    age().expect("the message stays")
}

#[test]
fn overdue_jobs_are_reported_across_a_restart_and_stay_in_their_queues() {
    let mut broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.confirm_select();
    channel.declare(&limited(QueueSpec::quorum("later")));
    publish(&channel, "later", due_in(HOUR_MS));
    channel.declare(&limited(QueueSpec::durable("classic")));
    publish(&channel, "classic", Properties::persistent());
    channel.declare(&QueueSpec::quorum("paused"));
    let http = broker.http();
    http.add_policy("paused", &json!({"max-wait": MAX_WAIT_MS}));
    http.put("/api/queues/%2F/paused/pause", &json!({}));
    publish(&channel, "paused", Properties::persistent());
    expect_overdue(&http, &["classic", "paused"]);
    let why = http.get("/api/queues/%2F/paused/why");
    assert!(why["text"].to_string().contains("max-wait is 3 s"), "{why}");

    let before = ["classic", "paused"].map(|queue| (queue, age_ms(&http, queue)));
    broker.terminate();
    broker.restart();
    let http = broker.http();
    for (queue, earlier_ms) in before {
        assert!(age_ms(&http, queue) >= earlier_ms, "{queue}");
    }
    assert_eq!(broker.channel().take_all("classic"), ["job"]);
    expect_overdue(&http, &["paused"]);
}

#[test]
fn the_age_of_a_scheduled_job_begins_when_it_is_due() {
    let broker = BrokerProcess::start();
    let (channel, http) = (broker.channel(), broker.http());
    channel.confirm_select();
    channel.declare(&limited(QueueSpec::quorum("jobs")));
    let published = std::time::Instant::now();
    publish(&channel, "jobs", due_in(6_000));
    channel.expect_ready("jobs", 1);
    let age = Duration::from_millis(age_ms(&http, "jobs"));
    // A second is left for the rounding and the difference of the clocks.
    assert!(
        age + Duration::from_secs(5) <= published.elapsed(),
        "{age:?}"
    );
    expect_overdue(&http, &["jobs"]);
}

#[test]
fn every_node_counts_due_jobs_once_and_their_age_outlasts_the_leader() {
    let mut cluster = TestCluster::start();
    let channel = cluster.channel(1);
    channel.confirm_select();
    channel.declare(&limited(QueueSpec::quorum("jobs")));
    cluster.expect_voters(std::iter::once("jobs".to_owned()));
    publish(&channel, "jobs", due_in(HOUR_MS));
    for _ in 0..3 {
        publish(&channel, "jobs", Properties::persistent());
    }
    let leader = cluster.leader("jobs", 1);
    let worker = cluster.channel(others(leader)[0]);
    worker.get_soon("jobs");
    for node in 1..=3 {
        let http = cluster.http(node);
        expect_soon("the outstanding jobs", &json!([3, 3]), || {
            let (one, all) = (http.get("/api/queues/%2F/jobs"), http.get("/api/queues"));
            json!([one["messages_outstanding"], all[0]["messages_outstanding"]])
        });
        expect_overdue(&http, &["jobs"]);
    }
    let metric = |node| {
        cluster
            .node(node)
            .metric("sluicemq_queue_messages_outstanding")
    };
    assert_eq!((1..=3).map(metric).sum::<u64>(), 3);

    for node in others(leader) {
        let http = cluster.http(node);
        expect_after(OVERDUE_AFTER, "the follower's age", &true, || {
            let age = http.get("/api/queues")[0]["oldest_message_age_ms"].as_i64();
            age > Some(MAX_WAIT_MS)
        });
    }
    cluster.kill(leader);
    let [survivor, _] = others(leader);
    cluster.channel(survivor).expect_ready("jobs", 2);
    assert!(age_ms(&cluster.http(survivor), "jobs") > MAX_WAIT_MS as u64);
    expect_overdue(&cluster.http(survivor), &["jobs"]);
}
