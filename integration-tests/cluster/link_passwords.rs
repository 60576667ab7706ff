//! A password that an edit has kept is hidden from the editor on every node.

use integration_tests::expect_soon;
use serde_json::json;

use crate::local_cluster::TestCluster;

const UPSTREAM: &str = "/api/parameters/federation-upstream/%2F/up";

#[test]
fn no_node_shows_a_kept_password_to_the_editor() {
    let cluster = TestCluster::start();
    let api = cluster.http(1);
    api.add_user("maker", "maker", ".*", ".*", ".*");
    let user = json!({"password": "maker", "tags": "policymaker"});
    api.put("/api/users/maker", &user);
    // No policy selects it, so it never connects.
    let stored = format!("amqp://mover:s3cret@{}", cluster.node(1).address());
    api.add_upstream("up", &json!({"uri": stored}));
    let as_maker = |node: u64, verb: &str| {
        let request = cluster.http(node).request(verb, UPSTREAM);
        request.as_user("maker", "maker")
    };
    let edited = json!({"value": {"uri": stored.replace("s3cret", "********"), "max-hops": 2}});
    // A new cluster enables its features once all nodes are linked.
    expect_soon("the edit", &204, || {
        as_maker(2, "PUT").json(&edited).send().status
    });
    for node in 1..=3 {
        expect_soon("the editor's view", &edited["value"], || {
            as_maker(node, "GET").send().json()["value"].clone()
        });
        assert_eq!(cluster.http(node).get(UPSTREAM)["value"]["uri"], stored);
    }
}
