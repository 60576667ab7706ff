//! Limits of users and virtual hosts hold for the cluster, not for each node.

use std::net::SocketAddr;
use std::time::Duration;

use integration_tests::{Connection, Login, expect_soon};
use serde_json::json;

use crate::local_cluster::TestCluster;

const TIMEOUT: Duration = Duration::from_secs(5);

fn tenant() -> Login {
    Login {
        user: "tenant".to_owned(),
        password: "secret".to_owned(),
        ..Login::default()
    }
}

fn open(address: SocketAddr) -> Option<Connection> {
    Connection::try_open_as(address, &tenant(), TIMEOUT)
}

#[test]
fn connections_to_all_nodes_count_towards_a_limit_of_their_user() {
    let mut cluster = TestCluster::start();
    let http = cluster.http(1);
    let user = json!({"password": "secret", "tags": ""});
    http.put("/api/users/tenant", &user);
    let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
    http.put("/api/permissions/%2F/tenant", &all);
    let two = json!({"value": 2});
    http.put("/api/user-limits/tenant/max-connections", &two);
    // Every node knows the user by then.
    for node in 1..=3 {
        let http = cluster.http(node);
        let knows =
            || http.send("GET", "/api/user-limits/tenant", None).body[0]["value"].is_object();
        expect_soon("the limit is known", &true, knows);
    }
    let first = open(cluster.node(1).address());
    let second = open(cluster.node(2).address());
    assert!(first.is_some() && second.is_some());
    let third = cluster.node(3).address();
    expect_soon("a third one is refused", &true, || open(third).is_none());
    // The connections of a dead node no longer count.
    cluster.kill(1);
    expect_soon("a slot is free", &true, || open(third).is_some());
    drop((first, second));
}
