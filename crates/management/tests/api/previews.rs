//! Previews of imports and policies, and hints for their settings.

use serde_json::{Value, json};

use crate::support::TestServer;

fn policy(pattern: &str, priority: i64, max_length: i64) -> Value {
    json!({"pattern": pattern, "apply-to": "queues", "priority": priority,
           "definition": {"max-length": max_length}})
}

#[tokio::test]
async fn an_import_plan_changes_nothing_and_predicts_the_report() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare_plain("old").await;
    admin
        .create("/api/policies/%2F/p", policy("^q", 0, 5))
        .await;
    let mut definitions = json!({
        "vhosts": [{"name": "new"}],
        "policies": [{"vhost": "/", "name": "p", "pattern": "^q", "apply-to": "queues",
                      "priority": 3, "definition": {"max-length": 5}}],
        "queues": [
            {"vhost": "new", "name": "q", "durable": true},
            {"vhost": "new", "name": "amq.log", "durable": true},
        ],
    });
    let before = admin.get("/api/definitions").await.json();
    let plan = admin.post("/api/import-plan", definitions.clone()).await;
    let plan = plan.expect_status(200).json();
    assert_eq!(admin.get("/api/definitions").await.json(), before);
    assert_eq!(plan["errors"], json!([]));
    assert_eq!(plan["skipped"][0]["name"], "amq.log");
    let changed = json!([{"list": "policies", "item": "/ p",
                          "fields": [{"field": "priority", "from": 0, "to": 3}]}]);
    assert_eq!(plan["differences"], changed);
    let report = admin.post("/api/definitions?report=true", definitions.clone());
    let report = report.await.expect_status(200).json();
    for field in ["created", "changed", "unchanged", "skipped", "warnings"] {
        assert_eq!(plan[field], report[field], "{field}");
    }

    definitions["queues"] = json!([
        {"vhost": "/", "name": "a", "durable": true, "arguments": {"x-max-length": -1}},
        {"vhost": "/", "name": "b", "durable": true, "arguments": {"x-expires": 0}},
    ]);
    for path in ["/api/import-plan", "/api/import-plan/%2F"] {
        let plan = admin.post(path, definitions.clone()).await.json();
        let errors = &plan["errors"];
        assert_eq!(
            json!([errors[0]["name"], errors[1]["name"]]),
            json!(["a", "b"])
        );
        let reason = errors[0]["reason"].as_str().expect("a reason");
        assert!(reason.contains("x-max-length"), "{reason}");
    }
    let broken = admin.send("POST", "/api/import-plan", "{").await;
    broken.expect_status(400);
    let policymaker = server.add_user("maker", "policymaker").await;
    policymaker
        .expect_post(401, "/api/import-plan", definitions)
        .await;
}

#[tokio::test]
async fn a_policy_plan_names_the_queues_that_change_and_those_that_keep_another_policy() {
    let server = TestServer::start().await;
    let admin = server.admin();
    for queue in ["orders.b", "orders.a", "orders.vip", "audit"] {
        admin.declare_plain(queue).await;
    }
    admin
        .create("/api/policies/%2F/vip", policy("vip", 9, 1))
        .await;
    let maker = server.add_user("maker", "policymaker").await;
    let path = "/api/policies/%2F/orders/plan?limit=1";
    let plan = maker.post(path, policy("^orders", 0, 7)).await;
    let expected = json!({
        "queue_count": 2,
        "queues": [{
            "name": "orders.a",
            "policy": {"from": null, "to": "orders"},
            "operator_policy": {"from": null, "to": null},
            "values": [{"field": "max-length", "from": null, "to": 7}],
        }],
        "exchange_count": 0,
        "exchanges": [],
        "consequence_count": 0,
        "consequences": [],
        "overridden_count": 1,
        "overridden": [{"kind": "queue", "name": "orders.vip", "policy": "vip"}],
    });
    assert_eq!(plan.expect_status(200).json(), expected);
    let stored = admin.get("/api/policies/%2F/orders").await;
    stored.expect_status(404);

    let path = "/api/policies/%2F/vip/plan?delete=true";
    let plan = maker.send("POST", path, "").await.json();
    let lifted = json!([{"field": "max-length", "from": 1, "to": null}]);
    assert_eq!(plan["queues"][0]["values"], lifted);
    let watcher = server.add_user("watcher", "monitoring").await;
    let refusals = [
        (&maker, "policies/%2F/p/plan", policy("(", 0, 1), 400),
        (&maker, "policies/%2F/p/plan", policy("q", 0, -1), 400),
        (&maker, "policies/%2F/p/plan?delete=true", json!({}), 404),
        (
            &maker,
            "operator-policies/%2F/p/plan",
            policy("q", 0, 1),
            401,
        ),
        (&watcher, "policies/%2F/p/plan", policy("q", 0, 1), 401),
    ];
    for (client, path, body, status) in refusals {
        let answer = client.post(&format!("/api/{path}"), body).await;
        answer.expect_status(status);
    }
}

#[tokio::test]
async fn hints_describe_values_that_the_broker_accepts() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let hints = admin.get("/api/setting-hints").await.json();
    let hint = |list: &str, name: &str| {
        let mut hints = hints[list].as_array().expect("a list").iter();
        hints.find(|hint| hint["name"] == name).expect(name).clone()
    };
    let strategy = hint("policy_keys", "dead-letter-strategy");
    assert_eq!(
        strategy["choices"],
        json!(["at-most-once", "at-least-once"])
    );
    assert_eq!(strategy["applies_to"], json!(["quorum"]));
    assert_eq!(strategy["operator_policy"], false);
    assert_eq!(hint("queue_arguments", "x-capacity")["unit"], "bytes");
    assert_eq!(hint("queue_arguments", "x-max-consumers")["minimum"], 1);
    assert_eq!(hint("policy_keys", "queue-mode")["has_effect"], false);
    for hint in hints["policy_keys"].as_array().expect("a list") {
        let values = [&hint["minimum"], &hint["maximum"], &hint["choices"][0]];
        for value in values.into_iter().filter(|value| !value.is_null()) {
            let name = hint["name"].as_str().expect("a name");
            let mut definition = match name {
                // These refine a key, and are refused without it.
                "group-max-unacked" | "group-max-length" => json!({"group-header": "account"}),
                "delivery-rate-period" | "delivery-burst" => json!({"delivery-rate": 1}),
                _ if name.starts_with("deduplication-") => json!({"message-deduplication": true}),
                _ => json!({}),
            };
            definition[name] = value.clone();
            let body = json!({"pattern": "", "definition": definition});
            admin
                .expect_post(200, "/api/policies/%2F/p/plan", body)
                .await;
        }
    }
}
