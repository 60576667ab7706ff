//! Limits of users and virtual hosts hold for the cluster, not for each node.

use std::net::SocketAddr;
use std::time::Duration;

use integration_tests::{Connection, Login, expect_soon};
use serde_json::json;

use crate::local_cluster::Trio;

const PATIENCE: Duration = Duration::from_secs(5);

fn tenant() -> Login {
    Login {
        user: "tenant".to_owned(),
        password: "secret".to_owned(),
        ..Login::default()
    }
}

fn open(address: SocketAddr) -> Option<Connection> {
    Connection::try_open_as(address, &tenant(), PATIENCE)
}

#[test]
fn connections_to_all_nodes_count_towards_a_limit_of_their_user() {
    let mut trio = Trio::start();
    let http = trio.http(1);
    let user = json!({"password": "secret", "tags": ""});
    http.ok("PUT", "/api/users/tenant", Some(&user));
    let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
    http.ok("PUT", "/api/permissions/%2F/tenant", Some(&all));
    let two = json!({"value": 2});
    http.ok("PUT", "/api/user-limits/tenant/max-connections", Some(&two));
    // Every node knows the user by then.
    for node in 1..=3 {
        let http = trio.http(node);
        let knows =
            || http.send("GET", "/api/user-limits/tenant", None).body[0]["value"].is_object();
        expect_soon("the limit is known", &true, knows);
    }
    let first = open(trio.node(1).address());
    let second = open(trio.node(2).address());
    assert!(first.is_some() && second.is_some());
    let third = trio.node(3).address();
    expect_soon("a third one is refused", &true, || open(third).is_none());
    // What a dead node had is free again.
    trio.kill(1);
    expect_soon("there is room", &true, || open(third).is_some());
    drop((first, second));
}
