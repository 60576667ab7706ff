//! A user of an external back end has the same permissions on a queue that another node leads, and
//! owns only its own connections on other nodes.

use integration_tests::auth_service::{AuthService, PASSWORD};
use integration_tests::dead_letter_access::{DEAD_LETTERS, RESTRICTED, SECRET, add_dead_letter};
use integration_tests::namesakes::expect_namesakes_separated;
use integration_tests::request::basic_get;
use integration_tests::{Connection, ConsumerSpec, Login, QueueSpec};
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

#[test]
fn the_service_must_allow_every_queue_before_a_user_gets_dead_letters() {
    let service = AuthService::start();
    let cluster = start_cluster(&service);
    add_dead_letter(cluster.node(1));
    let connect = |node: u64, user: &str| {
        Connection::open_as(cluster.node(node).address(), &Login::of(user, PASSWORD)).channel(1)
    };
    for node in 1..=NODES {
        let peek = |user: &str| {
            let path = format!("/api/queues/%2F/{DEAD_LETTERS}/peek");
            let request = cluster.http(node).request("GET", &path);
            request.as_user(user, PASSWORD).send().text
        };
        assert!(peek("clerk").contains(RESTRICTED));
        assert!(peek("tenant").contains(SECRET));
        let close = connect(node, "clerk").refused(&basic_get(DEAD_LETTERS, true));
        assert!(close.text.contains(RESTRICTED), "{close:?}");
    }
    let tenant = connect(2, "tenant");
    tenant.consume(&ConsumerSpec::of(DEAD_LETTERS));
    assert_eq!(tenant.expect_delivery().text(), SECRET);

    // What happens to a stored user of the same name does not concern it.
    cluster.http(1).add_user("tenant", "stored", "", "", "");
    cluster.http(1).remove_user("tenant");
    tenant.sync();
}
