//! A user of an external back end has the same permissions on a queue that another node leads, and
//! owns only its own connections on other nodes.

use integration_tests::QueueSpec;
use integration_tests::auth_service::{AuthService, PASSWORD};
use integration_tests::namesakes::expect_namesakes_separated;
use serde_json::{Value, json};

use crate::local_cluster::{NODES, TestCluster};

fn start_cluster(service: &AuthService) -> TestCluster {
    let urls = service.settings();
    let mut settings = vec!["auth.backends=internal,http", "auth_http.timeout=1m"];
    settings.extend(urls.iter().map(String::as_str));
    TestCluster::of_nodes(NODES, &settings)
}

#[test]
fn users_with_the_same_name_are_strangers_through_another_node() {
    let service = AuthService::start();
    let cluster = start_cluster(&service);
    expect_namesakes_separated(&cluster.http(2), cluster.node(1).address());
}

#[test]
fn the_leader_of_a_queue_applies_the_permissions_of_a_forwarded_request() {
    let service = AuthService::start();
    let cluster = start_cluster(&service);
    // A stored user of the same name must not lend its permissions.
    cluster.http(1).add_user("ann", "stored", ".*", ".*", ".*");
    let home = cluster.channel(1);
    for queue in ["ann.from", "ann.to", "bob.jobs"] {
        home.declare(&QueueSpec::durable(queue));
    }
    home.bind("bob.jobs", "amq.fanout", "");
    home.put("ann.from", "1");
    home.expect_ready("ann.from", 1);

    let as_ann = |verb: &str, path: &str| {
        let request = cluster.http(2).request(verb, path);
        request.as_user("ann", PASSWORD)
    };
    let peek = |queue: &str| as_ann("GET", &format!("/api/queues/%2F/{queue}/peek")).send();
    assert_eq!(peek("ann.from").body.as_array().map(Vec::len), Some(1));
    assert!(peek("bob.jobs").status >= 400);
    let move_to = |target: Value| {
        let request = as_ann("POST", "/api/queues/%2F/ann.from/move");
        request.json(&json!({"to": target})).send()
    };
    let refused = move_to(json!({"exchange": "amq.fanout"}));
    assert_eq!(refused.status, 401, "{}", refused.text);
    let moved = move_to(json!({"queue": "ann.to"}));
    assert_eq!(moved.body["moved"], 1, "{}", moved.text);
    home.expect_ready("ann.to", 1);
}
