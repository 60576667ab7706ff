//! Connection limits and queue capacities hold for clients that use several nodes at once.

use std::net::SocketAddr;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use integration_tests::{Connection, ConsumerSpec, Login, Publication, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::{NODES, TestCluster, name_of};

const TIMEOUT: Duration = Duration::from_secs(10);
const USER_LIMIT: &str = "/api/user-limits/tenant/max-connections";
const VHOST_LIMIT: &str = "/api/vhost-limits/%2F/max-connections";

/// Starts a cluster with the user `tenant` and one limit. All nodes have applied a change when its
/// request returns.
fn cluster_with_limit(path: &str, limit: u64) -> TestCluster {
    let cluster = TestCluster::start();
    let http = cluster.http(1);
    let user = json!({"password": "secret", "tags": ""});
    http.put("/api/users/tenant", &user);
    let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
    http.put("/api/permissions/%2F/tenant", &all);
    http.put(path, &json!({"value": limit}));
    cluster
}

fn open(address: SocketAddr) -> Option<Connection> {
    let login = Login {
        user: "tenant".to_owned(),
        password: "secret".to_owned(),
        ..Login::default()
    };
    Connection::try_open_as(address, &login, TIMEOUT)
}

/// Returns the address of each node in turn.
fn addresses(cluster: &TestCluster, count: u64) -> Vec<SocketAddr> {
    Vec::from_iter((0..count).map(|turn| cluster.node(turn % NODES + 1).address()))
}

#[test]
fn the_slot_of_a_closed_connection_is_free_on_another_node_at_once() {
    for path in [USER_LIMIT, VHOST_LIMIT] {
        let cluster = cluster_with_limit(path, 1);
        for (turn, pair) in addresses(&cluster, 31).windows(2).enumerate() {
            let only = open(pair[0]).unwrap_or_else(|| panic!("{path} refuses in turn {turn}"));
            assert!(open(pair[1]).is_none(), "{path} is exceeded in turn {turn}");
            only.close();
        }
    }
}

#[test]
fn concurrent_connections_to_all_nodes_get_exactly_the_slots_of_a_limit() {
    let cluster = cluster_with_limit(VHOST_LIMIT, 3);
    let addresses = addresses(&cluster, 9);
    let barrier = Barrier::new(addresses.len());
    let is_admitted = |address: SocketAddr| {
        barrier.wait();
        let connection = open(address);
        // No slot is freed before every client has its answer.
        barrier.wait();
        connection.inspect(Connection::close).is_some()
    };
    for round in 0..10 {
        let admitted = thread::scope(|scope| {
            let start = |&address: &SocketAddr| scope.spawn(move || is_admitted(address));
            let clients = Vec::from_iter(addresses.iter().map(start));
            let results = clients.into_iter().map(|client| client.join().unwrap());
            results.filter(|is_open| *is_open).count()
        });
        assert_eq!(admitted, 3, "round {round}");
    }
}

#[test]
fn a_silent_node_delays_a_connection_only_briefly() {
    let cluster = cluster_with_limit(USER_LIMIT, 1);
    // Otherwise it might lead the metadata, and the others would first wait for an election.
    let actions = format!("/api/nodes/{}/actions", name_of(3));
    cluster.http(3).post(&actions, &json!({"action": "drain"}));
    cluster.node(3).pause();
    let began = Instant::now();
    let only = open(cluster.node(1).address());
    assert!(only.is_some());
    assert!(began.elapsed() < Duration::from_secs(3));
    assert!(open(cluster.node(2).address()).is_none());
    cluster.node(3).resume();
}

#[test]
fn each_node_adds_at_most_the_capacity_and_one_message_to_a_queue() {
    const CAPACITY: u64 = 100;
    const PER_NODE: u64 = 250;
    let cluster = TestCluster::start();
    let home = cluster.channel(1);
    for (queue, spec) in [
        ("classic", QueueSpec::durable("classic")),
        ("quorum", QueueSpec::quorum("quorum")),
    ] {
        home.declare(&spec.argument("x-capacity-messages", CAPACITY as i32));
        let publishers = Vec::from_iter((1..=NODES).map(|node| cluster.channel(node)));
        let publication = |number: u64| Publication::to_queue(queue, format!("{number}"));
        let burst = Vec::from_iter((0..PER_NODE).map(publication));
        for publisher in &publishers {
            publisher.publish_at_once(&burst);
        }
        for publisher in &publishers {
            publisher.sync();
        }
        expect_soon(&format!("{queue} is full"), &true, || {
            home.ready(queue) >= CAPACITY
        });
        // The messages that were admitted last may still be on their way.
        home.expect_no_delivery();
        let accepted = home.ready(queue);
        assert!(accepted <= NODES * (CAPACITY + 1), "{queue} has {accepted}");
        let consumer = home.consume(&ConsumerSpec::of(queue).no_ack());
        home.expect_deliveries((NODES * PER_NODE) as usize);
        home.cancel(&consumer);
    }
}
