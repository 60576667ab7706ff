//! The `properties_key` of bindings with arguments.

use serde_json::json;

use crate::support::TestServer;

const BINDINGS: &str = "/api/bindings/%2F/e/amq.headers/q/q";
/// The key that RabbitMQ 4.3 lists for the binding of the test.
const RABBITMQ_KEY: &str = "~g-1wFg";

#[tokio::test]
async fn rabbitmqs_key_is_listed_and_names_the_binding_in_paths() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare_plain("q").await;
    let binding = json!({"arguments": {"x-match": "all", "k": "v"}});
    admin.expect_post(201, BINDINGS, binding).await;
    let listed = admin.get(BINDINGS).await.json();
    assert_eq!(listed[0]["properties_key"], RABBITMQ_KEY);
    let path = format!("{BINDINGS}/{RABBITMQ_KEY}");
    assert_eq!(admin.get_json(&path).await, listed[0]);
    admin.remove(&path).await;
    admin.expect_get(404, &path).await;
    let implicit = admin.get("/api/bindings/%2F/e/amq.default/q/q/q").await;
    assert_eq!(implicit.expect_status(200).json()["routing_key"], "q");
}

#[tokio::test]
async fn a_key_of_dots_can_be_named_with_a_tilde() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare_plain("q").await;
    for key in [".", ".."] {
        let binding = json!({"routing_key": key});
        admin.expect_post(201, BINDINGS, binding).await;
    }
    admin.remove(&format!("{BINDINGS}/.~")).await;
    assert_eq!(admin.get_json(BINDINGS).await[0]["routing_key"], "..");
    admin.remove(&format!("{BINDINGS}/..~")).await;
    assert_eq!(admin.get_json(BINDINGS).await, json!([]));
}
