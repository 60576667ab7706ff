//! What an operator sees of a queue whose deliveries fail, on one node and through a follower.

use std::time::Duration;

use integration_tests::http::Http;
use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, Properties, Publication, QueueSpec, expect_after,
    expect_soon,
};
use serde_json::{Value, json};

use crate::classic_queues::sluicectl;
use crate::local_cluster::{TestCluster, others};

const WHY: &str = "/api/queues/%2F/jobs/why";
const JOBS: usize = 30;
const REASON: &str = "smtp 421";
/// Failures become a problem after this time.
const PROBLEM_AFTER: Duration = Duration::from_secs(60);
/// How long a worker waits for a further delivery.
const DELIVERY_WAIT: Duration = Duration::from_millis(20);

fn start_worker(channel: Channel) -> Channel {
    channel.put_all("jobs", (0..JOBS).map(|number| number.to_string()));
    channel.consume(&ConsumerSpec::of("jobs"));
    channel
}

/// Nacks the deliveries that have arrived, each with a reason.
fn fail_deliveries(worker: &Channel) {
    for _ in 0..JOBS {
        let Some(delivery) = worker.delivery_within(DELIVERY_WAIT) else {
            return;
        };
        let tag = Properties::default().header("delivery-tag", delivery.tag as i64);
        worker.publish(&Publication::new("sluicemq.reason", "", REASON).with(tag));
        worker.requeue(&delivery);
    }
}

fn why_as_user(http: &Http, name: &str, read: &str) -> Value {
    let user = json!({"password": "secret", "tags": "management"});
    http.put(&format!("/api/users/{name}"), &user);
    let rights = json!({"configure": "^$", "write": "^$", "read": read});
    http.put(&format!("/api/permissions/%2F/{name}"), &rights);
    let request = http.request("GET", WHY).as_user(name, "secret");
    request.send().expect_status(200).json()
}

/// Fails every delivery until `why` says so, and checks who sees the reason.
fn expect_outage(worker: &Channel, http: &Http) {
    expect_soon("the outage", &json!(["failing", JOBS, REASON]), || {
        fail_deliveries(worker);
        let why = http.get(WHY);
        let failing = &why["figures"]["failing_messages"];
        json!([why["verdict"], failing, why["failure_reason"]])
    });
    let text = why_as_user(http, "reader", "^jobs$")["text"].to_string();
    assert!(text.contains("by nack") && text.contains(REASON), "{text}");
    let hidden = why_as_user(http, "outsider", "^$").to_string();
    assert!(hidden.contains("by nack"), "{hidden}");
    assert!(!hidden.contains(REASON), "{hidden}");
    let queue = http.get("/api/queues/%2F/jobs");
    assert_eq!(queue["messages_outstanding"], JOBS);
}

#[test]
fn an_outage_is_explained_on_one_node() {
    let broker = BrokerProcess::start();
    broker.channel().declare(&QueueSpec::quorum("jobs"));
    expect_outage(&start_worker(broker.channel()), &broker.http());
}

#[test]
fn an_ordered_queue_shows_its_outage_and_the_next_attempt_of_its_job() {
    let cluster = TestCluster::start();
    let worker = cluster.channel(1);
    worker.declare(&QueueSpec::quorum("jobs").argument("x-single-active-consumer", true));
    worker.prefetch(1);
    let (worker, http) = (start_worker(worker), cluster.http(2));
    expect_soon("a job that waits", &json!(["nack", REASON, true]), || {
        fail_deliveries(&worker);
        let first = &http.get("/api/queues/%2F/jobs/peek?count=1")[0];
        let waits = first["next_attempt"].is_u64() && first["acquired_count"].as_u64() > Some(106);
        json!([first["last_requeue"], first["failure_reason"], waits])
    });
    let why = http.get(WHY);
    assert_eq!(why["verdict"], "failing", "{why}");
    assert!(!why.to_string().contains("delivery-limit"), "{why}");
    assert!(http.problems("poison-loop").is_empty());
    let (_, peeked) = sluicectl(&cluster, "peek jobs");
    assert!(
        peeked.contains("REQUEUES") && peeked.contains(REASON),
        "{peeked}"
    );
}

#[test]
fn a_follower_explains_an_outage_and_lists_it_from_a_minute_until_its_end() {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("jobs"));
    cluster.expect_voters(std::iter::once("jobs".to_owned()));
    let [first, second] = others(cluster.leader("jobs", 1));
    let (worker, http) = (start_worker(cluster.channel(first)), cluster.http(second));
    expect_outage(&worker, &http);
    assert!(http.problems("deliveries-failing").is_empty());
    // A new cluster balances its leaders, and the next leader counts the minute again.
    expect_after(2 * PROBLEM_AFTER, "the problem", &json!("critical"), || {
        fail_deliveries(&worker);
        Value::from(http.problems("deliveries-failing"))[0]["severity"].clone()
    });
    let risks = http.get("/api/diagnosis").to_string();
    assert!(risks.contains("keep failing"), "{risks}");
    assert!(!risks.contains(REASON), "{risks}");
    let nodes = [1, 2, 3].map(|node| cluster.node(node));
    let series = r#"sluicemq_problems{kind="deliveries-failing",severity="critical"}"#;
    expect_soon("the metric", &1, || {
        nodes.iter().map(|node| node.metric(series)).sum::<u64>()
    });
    assert!(nodes.iter().all(|node| !node.scrape().contains(REASON)));
    for _ in 0..JOBS {
        worker.ack(&worker.expect_delivery());
    }
    expect_soon("the recovery", &json!(["idle", []]), || {
        let problems = http.problems("deliveries-failing");
        json!([http.get(WHY)["verdict"], problems])
    });
}

#[test]
fn a_queue_whose_jobs_all_wait_for_delayed_retries_is_not_idle() {
    let broker = BrokerProcess::start();
    let http = broker.http();
    broker.channel().declare(&QueueSpec::quorum("jobs"));
    let retry = json!({"delayed-retry-type": "all", "delayed-retry-min": 3_600_000});
    http.add_policy("jobs", &retry);
    let worker = start_worker(broker.channel());
    expect_soon("the retries", &json!(JOBS), || {
        fail_deliveries(&worker);
        http.get("/api/queues/%2F/jobs")["messages_delayed"].clone()
    });
    let why = http.get(WHY);
    assert_eq!(why["verdict"], "failing", "{why}");
    assert_eq!(why["figures"]["waiting_for_retry"], JOBS);
    assert!(why["figures"]["next_attempt_in_ms"].is_u64(), "{why}");
    assert_eq!(http.get("/api/queues")[0]["messages_outstanding"], 0);
}
