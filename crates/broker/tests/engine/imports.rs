//! An import is one change, so no queue has a mix of its old and its new policies.

use broker::Broker;
use broker_core::definitions::Definitions;
use serde_json::{Value, json};

use crate::client::{Client, logged_changes, start_with_client, stop};

async fn import(broker: &Broker, definitions: Value) {
    let definitions: Definitions = serde_json::from_value(definitions).unwrap();
    let plan = definitions
        .plan_in(&broker.metadata(), &"/".into())
        .unwrap();
    broker.import_plan(plan, None).await.unwrap();
}

fn limit(name: &str, pattern: &str, priority: u32, length: u32) -> Value {
    json!({"name": name, "pattern": pattern, "priority": priority, "definition": {"max-length": length}})
}

/// Declares the queue `q` with ten messages.
async fn fill(client: &mut Client) {
    client.declare("q", true, &[]).await;
    client.channel.confirm_select().unwrap();
    for number in 0..10 {
        client.publish("", "q", &number.to_string());
    }
    client.channel.end_turn();
    client.confirmed(10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_one_logged_change_and_its_repetition_none() {
    let (_dir, broker, mut client) = start_with_client().await;
    let names = Vec::from_iter((0..500).map(|number| format!("q{number}")));
    let queue = |name: &String| json!({"name": name, "durable": true});
    let binding = |name: &String| json!({"source": "x", "destination": name, "destination_type": "queue", "routing_key": name});
    let definitions = json!({
        "policies": [limit("all", "", 0, 5)],
        "exchanges": [{"name": "x", "type": "direct", "durable": true}],
        "queues": Vec::from_iter(names.iter().map(queue)),
        "bindings": Vec::from_iter(names.iter().map(binding)),
    });
    let before = logged_changes(&broker);
    for _ in 0..2 {
        import(&broker, definitions.clone()).await;
        assert_eq!(logged_changes(&broker) - before, 1);
    }
    client.channel.confirm_select().unwrap();
    client.publish("x", "q499", "routed");
    client.channel.end_turn();
    client.confirmed(1).await;
    assert_eq!(client.drain("q499").await, ["routed"]);
    stop(broker, client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_finds_the_dead_letter_exchange_of_another_policy() {
    let (_dir, broker, mut client) = start_with_client().await;
    fill(&mut client).await;
    let dead_letters = json!({"name": "dead-letters", "pattern": "^q$", "additive": true,
        "definition": {"dead-letter-exchange": "x", "max-length-bytes": 1_000_000}});
    let definitions = json!({
        "policies": [limit("limit", "^q$", 9, 2), dead_letters],
        "exchanges": [{"name": "x", "type": "fanout", "durable": true}],
        "queues": [{"name": "dead", "durable": true}],
        "bindings": [{"source": "x", "destination": "dead", "destination_type": "queue"}],
    });
    import(&broker, definitions).await;
    client.consume("dead", "tag", true).await;
    assert_eq!(client.take_sent(8).await.len(), 8);
    assert_eq!(client.drain("q").await, ["8", "9"]);
    stop(broker, client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_loses_its_exception_gets_the_raised_limit() {
    let (_dir, broker, mut client) = start_with_client().await;
    let policies = |exception: &str, general: u32| json!({"policies": [limit("exception", exception, 9, 100), limit("general", "", 0, general)]});
    import(&broker, policies("^q", 2)).await;
    fill(&mut client).await;
    import(&broker, policies("^q-vip$", 50)).await;
    assert_eq!(client.drain("q").await.len(), 10);
    stop(broker, client).await;
}
