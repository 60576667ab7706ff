//! Every node's HTTP API reports on the whole cluster: nodes, connections, consumers and counts.

use std::time::Duration;

use integration_tests::http::Http;
use integration_tests::{
    Connection, ConsumerSpec, ExchangeSpec, Method, Properties, Publication, QueueSpec,
    expect_after, expect_soon,
};
use serde_json::{Value, json};

use crate::local_cluster::{NODES, TestCluster, name_of};

fn list(http: &Http, path: &str) -> Vec<Value> {
    let listed = http.get(path);
    listed.as_array().cloned().unwrap_or_default()
}

/// Returns the `node` field of each row of a list, sorted.
fn nodes_in(http: &Http, path: &str) -> Vec<String> {
    let rows = list(http, path);
    let nodes = rows.iter().filter_map(|row| row["node"].as_str());
    let mut nodes: Vec<String> = nodes.map(str::to_owned).collect();
    nodes.sort();
    nodes
}

#[test]
fn every_node_lists_the_connections_of_all_and_closes_them() {
    let cluster = TestCluster::start();
    let connections: Vec<Connection> = (1..=NODES)
        .map(|node| {
            let connection = cluster.node(node).connect();
            drop(connection.channel(1));
            connection
        })
        .collect();
    let names: Vec<String> = (1..=NODES)
        .map(|node| format!("rabbit-{node}@127.0.0.1"))
        .collect();
    for node in 1..=NODES {
        let http = cluster.http(node);
        for path in ["/api/connections", "/api/vhosts/%2F/connections"] {
            expect_soon(path, &names, || nodes_in(&http, path));
        }
        let totals = http.get("/api/overview")["object_totals"].clone();
        assert_eq!(totals["connections"], NODES, "as seen from node {node}");
        let page = http.get("/api/connections?page=1&page_size=2&sort=node");
        assert_eq!(
            (&page["total_count"], &page["page_count"]),
            (&3.into(), &2.into())
        );
    }
    let http = cluster.http(1);
    let rows = list(&http, "/api/connections");
    let last = rows.iter().find(|row| row["node"] == names[2].as_str());
    let name = last.and_then(|row| row["name"].as_str());
    let name = name.expect("Its node was in the list.").replace(' ', "%20");
    let path = format!("/api/connections/{}", name.replace('>', "%3E"));
    assert_eq!(http.get(&path)["node"], names[2].as_str());
    assert_eq!(http.send("DELETE", &path, None).status, 204);
    let close = connections[2].expect_close(0);
    assert_eq!(close.code, 320, "{close:?}");
    expect_soon("the others stay", &names[..2].to_vec(), || {
        nodes_in(&http, "/api/connections")
    });
}

#[test]
fn every_node_reports_the_resources_of_all_nodes() {
    let mut cluster = TestCluster::start();
    let memory = |node: u64| -> Vec<bool> {
        let nodes = list(&cluster.http(node), "/api/nodes");
        let known = nodes.iter().map(|node| node["mem_used"].as_u64());
        known
            .map(|bytes| bytes.is_some_and(|bytes| bytes > 0))
            .collect()
    };
    for node in 1..=NODES {
        assert_eq!(memory(node), [true; 3], "as seen from node {node}");
    }
    let one = cluster.http(1).get("/api/nodes/rabbit-3@127.0.0.1");
    assert!(one["disk_free"].is_u64(), "{one}");
    let http = cluster.http(1);
    let overview = http.get("/api/overview");
    let mut listeners = overview["listeners"].as_array().into_iter().flatten();
    let for_nodes = listeners.find(|listener| listener["protocol"] == "clustering");
    let port = for_nodes.and_then(|listener| listener["port"].as_u64());
    assert_eq!(
        port,
        Some(u64::from(cluster.address(1).port())),
        "{overview}"
    );
    cluster.kill(3);
    let running = || {
        let nodes = list(&http, "/api/nodes");
        let running = nodes.iter().map(|node| node["running"].as_bool());
        running.collect::<Vec<_>>()
    };
    let wanted = vec![Some(true), Some(true), Some(false)];
    expect_soon("one is gone", &wanted, running);
    let partitions = || http.get("/api/nodes/rabbit-1@127.0.0.1")["partitions"].clone();
    expect_soon("a stopped node is no partition", &json!([]), partitions);
}

#[test]
fn every_node_lists_the_consumers_of_a_queue_and_which_of_them_is_stuck() {
    let cluster = TestCluster::start();
    let channels: Vec<_> = (1..=NODES).map(|node| cluster.channel(node)).collect();
    let queue = QueueSpec::quorum("jobs").argument("x-single-active-consumer", true);
    channels[0].declare(&queue);
    let stuck = |node: u64| format!("worker-{node}");
    for (channel, node) in channels.iter().zip(1..) {
        let spec = ConsumerSpec::of("jobs").tag(&stuck(node));
        channel.consume(&spec.argument("x-priority", -(node as i32)));
    }
    channels[0].publish(&Publication::to_queue("jobs", "!"));
    assert_eq!(channels[0].expect_delivery().text(), "!");
    let known = |consumer: &Value| {
        let own = &consumer["channel_details"];
        let is_named = own["peer_host"] == "127.0.0.1" && own["user"] == "guest";
        let priority = consumer["arguments"]["x-priority"].as_i64();
        let tag = consumer["consumer_tag"].as_str().map(str::to_owned);
        let status = consumer["activity_status"].as_str().map(str::to_owned);
        (tag, status, priority, own["node"].clone(), is_named)
    };
    let wanted: Vec<_> = (1..=NODES)
        .map(|node| {
            let status = if node == 1 {
                "single_active"
            } else {
                "waiting"
            };
            let at = Value::from(format!("rabbit-{node}@127.0.0.1"));
            let priority = Some(-(node as i64));
            (
                Some(stuck(node)),
                Some(status.to_owned()),
                priority,
                at,
                true,
            )
        })
        .collect();
    for node in 1..=NODES {
        let http = cluster.http(node);
        let seen = |rows: &Value| {
            let rows = rows.as_array().cloned().unwrap_or_default();
            let mut seen: Vec<_> = rows.iter().map(known).collect();
            seen.sort_by(|one, other| one.0.cmp(&other.0));
            seen
        };
        assert_eq!(seen(&http.get("/api/consumers")), wanted);
        assert_eq!(seen(&http.get("/api/consumers/%2F")), wanted);
        let page = http.get("/api/queues/%2F/jobs");
        assert_eq!(seen(&page["consumer_details"]), wanted, "from node {node}");
        let why = http.get("/api/queues/%2F/jobs/why");
        let holds = why["consumers"].as_array().into_iter().flatten();
        let mut holds = holds.filter(|consumer| consumer["unacked"] == 1);
        let holder = holds.next().map(|consumer| &consumer["consumer_tag"]);
        assert_eq!(holder, Some(&Value::from(stuck(1))), "{why}");
    }
    let http = cluster.http(3);
    let channels = list(&http, "/api/channels");
    let one = channels
        .iter()
        .find(|channel| channel["node"] == wanted[0].3);
    let one = one.expect("A channel of the first node is listed.");
    assert_eq!(one["consumer_count"], 1, "{one}");
    let name = one["name"].as_str().unwrap_or_default();
    let name = name.replace(' ', "%20").replace('>', "%3E");
    let page = http.get(&format!("/api/channels/{name}"));
    assert_eq!(known(&page["consumer_details"][0]), wanted[0]);
}

/// Waits until every node reports these values for these fields of an object.
fn expect_on_every_node(cluster: &TestCluster, path: &str, wanted: &Value) {
    let fields = wanted
        .as_object()
        .expect("The fields are given as an object.");
    for node in 1..=NODES {
        expect_soon(&format!("{path} on node {node}"), wanted, || {
            let shown = cluster.http(node).get(path);
            let picked = fields.keys().map(|key| (key.clone(), shown[key].clone()));
            Value::Object(picked.collect())
        });
    }
}

#[test]
fn every_node_counts_delayed_messages_and_names_the_author_of_their_exchange() {
    let mut cluster = TestCluster::start();
    let wanted = json!({"messages_delayed": NODES, "user_who_performed_action": "guest"});
    let exchanges = [
        (
            "durable",
            ExchangeSpec::durable("durable", "x-delayed-message"),
        ),
        (
            "transient",
            ExchangeSpec::transient("transient", "x-delayed-message"),
        ),
    ];
    for (name, spec) in exchanges {
        let spec = spec.argument("x-delayed-type", "direct");
        for node in 1..=NODES {
            let channel = cluster.channel(node);
            channel.declare_exchange(&spec);
            let delayed = Properties::persistent().header("x-delay", 600_000);
            assert!(channel.publish_confirmed(&Publication::new(name, "k", "!").with(delayed)));
        }
        expect_on_every_node(&cluster, &format!("/api/exchanges/%2F/{name}"), &wanted);
        for node in 1..=NODES {
            let path = format!("/api/exchanges/%2F/{name}/delayed");
            expect_soon(&path, &NODES, || {
                list(&cluster.http(node), &path).len() as u64
            });
        }
    }
    cluster.stop_and_start(2);
    expect_on_every_node(&cluster, "/api/exchanges/%2F/durable", &wanted);
}

#[test]
fn every_node_counts_messages_in_memory_and_what_a_transaction_holds() {
    let cluster = TestCluster::start();
    let channel = cluster.channel(1);
    channel.declare(&QueueSpec::durable("q"));
    // A channel in confirm mode cannot become transactional.
    cluster.channel(1).put_all("q", ["one", "two", "six"]);
    let delivery = channel.get_soon("q");
    let in_memory = json!({
        "messages_ram": 3, "messages_ready_ram": 2,
        "messages_unacknowledged_ram": 1, "message_bytes_ram": 9,
    });
    expect_on_every_node(&cluster, "/api/queues/%2F/q", &in_memory);
    channel.call(&Method::new("tx.select", vec![]));
    channel.ack(&delivery);
    for text in ["a", "b"] {
        channel.publish(&Publication::to_queue("q", text));
    }
    for node in 1..=NODES {
        expect_soon("uncommitted publishes and acks", &json!([[2, 1]]), || {
            let rows = list(&cluster.http(node), "/api/channels");
            let open = rows.iter().filter(|row| row["transactional"] == true);
            open.map(|row| json!([row["messages_uncommitted"], row["acks_uncommitted"]]))
                .collect::<Value>()
        });
    }
}

#[test]
fn every_node_has_the_history_of_the_cluster_and_the_reports_of_the_others() {
    const MINUTE: &str = "lengths_age=60&lengths_incr=5&msg_rates_age=60&msg_rates_incr=5";
    // Samples are 5 s apart, and the first may come too early to show that the queue blocks.
    const SAMPLED_AFTER: Duration = Duration::from_secs(10);
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    for node in 1..=NODES {
        cluster.channel(node).put_all("q", ["!"]);
    }
    cluster
        .http(1)
        .add_policy("q", &json!({"capacity-messages": 2}));
    for node in 1..=NODES {
        let http = cluster.http(node);
        let get = |path: &str| http.get(&format!("/api/{path}?{MINUTE}"));
        let newest = |details: &Value| details["samples"][0]["sample"].clone();
        let wanted = json!([3, 2, true, 3, 3, 3]);
        expect_after(SAMPLED_AFTER, "the newest samples", &wanted, || {
            let (queue, overview) = (get("queues/%2F/q"), get("overview"));
            let exchange = get("exchanges/%2F/amq.default");
            json!([
                newest(&queue["messages_details"]),
                queue["flow"]["capacity_messages"],
                newest(&queue["blocked_ms_details"]).as_u64() > Some(0),
                newest(&exchange["message_stats"]["publish_in_details"]),
                newest(&overview["message_stats"]["publish_details"]),
                newest(&overview["queue_totals"]["messages_details"]),
            ])
        });
    }
    let http = cluster.http(1);
    for report in ["memory/tree", "disk"] {
        let shown = http.get(&format!("/api/nodes/{}/{report}", name_of(2)));
        assert_eq!(shown["node"], name_of(2), "{report}");
    }
    expect_soon("the lag in the queue's group", &json!([[0, 0, 0]]), || {
        let groups = list(&http, "/api/cluster/groups");
        let lags = |group: &Value| {
            let members = group["members"].as_array().into_iter().flatten();
            members.map(|it| it["lag"].clone()).collect::<Value>()
        };
        let with_queue = groups.iter().filter(|group| group["queues"] == 1);
        with_queue.map(lags).collect::<Value>()
    });
}
