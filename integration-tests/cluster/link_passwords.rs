//! On every node, a password that an edit has kept is hidden from the editor, and is not lent to it.

use integration_tests::http::shovel_parameter;
use integration_tests::{BrokerProcess, expect_soon};
use serde_json::{Value, json};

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

#[test]
fn no_node_lends_a_hidden_password_for_other_names() {
    let cluster = TestCluster::start();
    let api = cluster.http(1);
    api.add_user("maker", "maker", "^own", "^own", "^own");
    let user = json!({"password": "maker", "tags": "policymaker"});
    api.put("/api/users/maker", &user);
    let source = BrokerProcess::start();
    source.http().add_user("mover", "s3cret", ".*", ".*", ".*");
    let uri = format!("amqp://mover:s3cret@{}", source.address());
    let hidden = uri.replace("s3cret", "********");
    api.add_upstream("up", &json!({"uri": uri, "queue": "exports"}));
    api.add_shovel("s", &json!({"src-uri": uri}));
    let put = |node: u64, path: &str, body: Value| {
        let request = cluster.http(node).request("PUT", path).json(&body);
        request.as_user("maker", "maker").send()
    };
    let shovel = "/api/parameters/shovel/%2F/s";
    for node in 1..=3 {
        let tuned = json!({"src-uri": hidden, "reconnect-delay": node});
        expect_soon("the edit", &204, || {
            put(node, shovel, shovel_parameter(&tuned)).status
        });
        let other = json!({"src-uri": hidden, "src-queue": "salaries"});
        put(node, shovel, shovel_parameter(&other)).expect_status(400);
        let other = json!({"value": {"uri": hidden, "queue": "salaries"}});
        put(node, UPSTREAM, other).expect_status(400);
    }
    let exported = api.get("/api/definitions");
    for link in exported["parameters"].as_array().expect("A list.") {
        assert_eq!(link["sluicemq_author"]["user"], "guest", "{link}");
    }

    let members = json!({"value": [{"upstream": "up", "queue": "salaries"}]});
    put(
        2,
        "/api/parameters/federation-upstream-set/%2F/set",
        members,
    )
    .expect_status(201);
    put(2, "/api/queues/%2F/own", json!({"durable": true})).expect_status(201);
    let policy = json!({"pattern": "^own$", "definition": {"federation-upstream-set": "set"}});
    put(2, "/api/policies/%2F/own", policy).expect_status(201);
    for node in 1..=3 {
        expect_soon("the refusal of the set", &true, || {
            let links = cluster.http(node).get("/api/federation-links");
            links.to_string().contains("may override its queue")
        });
    }
}
