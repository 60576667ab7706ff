//! Vhosts, users, limits, parameters.

use serde_json::json;

use crate::support::TestServer;

#[tokio::test]
async fn a_vhost_lives_from_put_to_delete() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let body = json!({"description": "d", "tags": "a,b", "default_queue_type": "quorum"});
    admin.create("/api/vhosts/a%2Fb", body).await;
    let vhost = admin.get_json("/api/vhosts/a%2Fb").await;
    assert_eq!(
        (&vhost["name"], &vhost["tags"]),
        (&json!("a/b"), &json!(["a", "b"]))
    );
    assert_eq!(vhost["default_queue_type"], "quorum");
    assert_eq!(vhost["cluster_state"]["rabbit@test"], "running");
    let permissions = admin.get("/api/vhosts/a%2Fb/permissions").await.json();
    assert_eq!(permissions[0]["user"], "guest");
    admin
        .send("PUT", "/api/vhosts/a%2Fb", "")
        .await
        .expect_status(204);
    admin.remove("/api/vhosts/a%2Fb").await;
    let missing = admin.delete("/api/vhosts/a%2Fb").await;
    missing.expect_refusal(404, "Object Not Found", "Not Found");
}

#[tokio::test]
async fn a_protected_vhost_is_not_deleted() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.create("/api/vhosts/v", json!({})).await;
    admin
        .send("POST", "/api/vhosts/v/deletion/protection", "")
        .await
        .expect_status(204);
    let refused = admin.delete("/api/vhosts/v").await;
    let reason = "Refusing to delete virtual host 'v' because it is protected from deletion";
    refused.expect_refusal(412, "precondition_failed", reason);
    admin.update("/api/vhosts/v", json!({})).await;
    admin.expect_delete(412, "/api/vhosts/v").await;
    admin.remove("/api/vhosts/v/deletion/protection").await;
    admin.remove("/api/vhosts/v").await;
}

#[tokio::test]
async fn users_are_made_with_a_password_or_its_hash() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let body = json!({"password": "one", "tags": "management,policymaker"});
    admin.create("/api/users/u", body).await;
    let user = admin.get_json("/api/users/u").await;
    assert_eq!(user["tags"], json!(["management", "policymaker"]));
    let body = json!({"password_hash": user["password_hash"], "tags": ["monitoring"]});
    admin.update("/api/users/u", body).await;
    server.user("u", "one").expect_get(200, "/api/whoami").await;
    let no_tags = admin.put("/api/users/u", json!({"password": "two"})).await;
    no_tags.expect_refusal(400, "bad_request", "tags_not_present");
    admin
        .expect_post(
            204,
            "/api/users/bulk-delete",
            json!({"users": ["u", "none"]}),
        )
        .await;
    admin.expect_get(404, "/api/users/u").await;
}

#[tokio::test]
async fn permissions_want_three_patterns_and_two_ends() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
    let refused = admin.put("/api/permissions/nope/guest", all.clone()).await;
    refused.expect_refusal(400, "bad_request", "vhost_or_user_not_found");
    let refused = admin
        .put("/api/permissions/%2F/guest", json!({"configure": "x"}))
        .await;
    refused.expect_refusal(
        400,
        "bad_request",
        "[{key_missing,write},{key_missing,read}]",
    );
    let broken = json!({"configure": "(", "write": "", "read": ""});
    admin
        .expect_put(400, "/api/permissions/%2F/guest", broken)
        .await;
    let kept = admin.get_json("/api/permissions/%2F/guest").await;
    assert_eq!(kept["configure"], ".*");
}

#[tokio::test]
async fn topic_permissions_are_set_per_exchange_and_cleared_together() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let body = json!({"exchange": "amq.topic", "write": "a", "read": "b"});
    admin
        .create("/api/topic-permissions/%2F/guest", body.clone())
        .await;
    admin.update("/api/topic-permissions/%2F/guest", body).await;
    let listed = admin.get_json("/api/topic-permissions/%2F/guest").await;
    assert_eq!(listed[0]["exchange"], "amq.topic");
    let unknown = json!({"exchange": "none", "write": "a", "read": "b"});
    let refused = admin.put("/api/topic-permissions/%2F/guest", unknown).await;
    assert_eq!(
        refused.expect_status(400).json()["reason"],
        json!(["no_such_exchange", "none"])
    );
    admin.remove("/api/topic-permissions/%2F/guest").await;
    admin
        .expect_delete(404, "/api/topic-permissions/%2F/guest")
        .await;
}

#[tokio::test]
async fn limits_are_parameters_as_well() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin
        .update("/api/vhost-limits/%2F/max-queues", json!({"value": 5}))
        .await;
    let limits = admin.get("/api/vhost-limits/%2F").await.json();
    assert_eq!(limits, json!([{"vhost": "/", "value": {"max-queues": 5}}]));
    let parameter = admin
        .get("/api/parameters/vhost-limits/%2F/limits")
        .await
        .json();
    assert_eq!(parameter["value"], json!({"max-queues": 5}));
    let refused = admin
        .put("/api/vhost-limits/%2F/max-queues", json!({"value": "x"}))
        .await;
    let reason = "Validation failed\n\nmax-queues should be a number, actually was <<\"x\">>\n";
    refused.expect_refusal(400, "bad_request", reason);
    admin
        .remove("/api/parameters/vhost-limits/%2F/limits")
        .await;
    assert_eq!(admin.get("/api/vhost-limits/%2F").await.json(), json!([]));
    admin
        .update("/api/user-limits/guest/max-channels", json!({"value": 9}))
        .await;
    let limits = admin.get("/api/user-limits").await.json();
    assert_eq!(
        limits,
        json!([{"user": "guest", "value": {"max-channels": 9}}])
    );
}

#[tokio::test]
async fn the_cluster_is_named_by_a_global_parameter() {
    let server = TestServer::start().await;
    let admin = server.admin();
    assert_eq!(
        admin.get("/api/cluster-name").await.json(),
        json!({"name": "rabbit@test"})
    );
    admin
        .update("/api/cluster-name", json!({"name": "ours"}))
        .await;
    assert_eq!(
        admin.get("/api/overview").await.json()["cluster_name"],
        "ours"
    );
    admin
        .create("/api/global-parameters/g", json!({"value": [1]}))
        .await;
    let shown = admin.get("/api/global-parameters/g").await.json();
    assert_eq!(shown, json!({"name": "g", "value": [1]}));
    admin.remove("/api/global-parameters/g").await;
    admin.expect_delete(404, "/api/global-parameters/g").await;
}

#[tokio::test]
async fn a_policymaker_cannot_change_the_global_parameters_of_the_whole_cluster() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let user = server.add_user("pat", "policymaker").await;
    let body = json!({"value": {"a": "b"}});
    for (name, read_status) in [
        ("cluster_tags", 200),
        ("internal_cluster_id", 200),
        ("mqtt_default_vhosts", 401),
        ("mqtt_port_to_vhost_mapping", 401),
    ] {
        let path = format!("/api/global-parameters/{name}");
        admin.create(&path, body.clone()).await;
        user.expect_put(401, &path, body.clone()).await;
        user.expect_delete(401, &path).await;
        user.get(&path).await.expect_status(read_status);
    }
    let listed = user.get_json("/api/global-parameters").await.to_string();
    assert!(
        listed.contains("cluster_tags") && !listed.contains("mqtt"),
        "{listed}"
    );
    user.create("/api/global-parameters/other", body).await;
}

#[tokio::test]
async fn init_has_the_settings_and_what_the_user_may_see_of_vhosts_and_nodes() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.create("/api/vhosts/other", json!({})).await;
    let all = admin.get_json("/api/init").await;
    let overview = admin.get_json("/api/overview").await;
    let settings = &all["settings"];
    assert_eq!(settings["exchange_types"], overview["exchange_types"]);
    assert_eq!(settings["default_queue_type"], "classic");
    assert!(settings["cluster_name"].is_string(), "{settings}");
    assert_eq!(settings["cluster_name"], overview["cluster_name"]);
    assert_eq!(settings["product_info"]["rabbitmq_version"], "4.4.0");
    assert_eq!(all["vhosts"][1]["name"], "other");
    assert_eq!(all["nodes"][0]["name"], overview["node"]);

    let user = server.add_user("ann", "management").await;
    let seen = user.get_json("/api/init").await;
    assert_eq!(seen["vhosts"].as_array().map(Vec::len), Some(1), "{seen}");
    assert_eq!(seen["vhosts"][0]["name"], "/");
    assert!(seen["nodes"].is_null(), "{seen}");
}
