//! Logins, tags and the errors of the road itself.

use serde_json::json;

use crate::support::TestServer;

#[tokio::test]
async fn without_credentials_a_login_is_asked_for() {
    let server = TestServer::start().await;
    let answer = server
        .nobody()
        .get("/api/overview")
        .await
        .expect_status(401);
    assert_eq!(
        answer
            .header("www-authenticate")
            .map(str::to_lowercase)
            .as_deref(),
        Some("basic realm=\"rabbitmq management\"")
    );
    assert_eq!(answer.text, "");
}

#[tokio::test]
async fn wrong_credentials_are_refused_and_counted() {
    let server = TestServer::start().await;
    let wrong = server.user("guest", "wrong").get("/api/whoami").await;
    wrong.expect_refusal(401, "not_authorized", "Not_Authorized");
    let attempts = server
        .admin()
        .get("/api/auth/attempts/rabbit@test")
        .await
        .expect_status(200);
    assert_eq!(attempts.json()[0]["auth_attempts_failed"], 1);
}

#[tokio::test]
async fn a_refused_request_with_a_body_does_not_end_its_connection() {
    let server = TestServer::start().await;
    let body = "x".repeat(60_000);
    let refused = format!(
        "PUT /api/queues/%2F/q HTTP/1.1\r\nhost: test\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let next = "GET /api/overview HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n";
    let answers = server.nobody().send_raw(&(refused + next)).await;
    assert_eq!(answers.matches("HTTP/1.1 401").count(), 2, "{answers}");
}

#[tokio::test]
async fn a_user_without_a_tag_may_not_use_the_api() {
    let server = TestServer::start().await;
    let client = server.add_user("plain", "").await;
    let refused = client.get("/api/overview").await;
    refused.expect_refusal(401, "not_authorised", "Not management user");
}

#[tokio::test]
async fn each_user_tag_grants_its_routes() {
    let server = TestServer::start().await;
    let management = server.add_user("m", "management").await;
    let monitoring = server.add_user("o", "monitoring").await;
    let policymaker = server.add_user("p", "policymaker").await;
    management.expect_get(200, "/api/queues/%2F").await;
    let nodes = management.get("/api/nodes").await;
    nodes.expect_refusal(401, "not_authorised", "Not monitor user");
    monitoring.expect_get(200, "/api/nodes").await;
    let users = monitoring.get("/api/users").await;
    users.expect_refusal(401, "not_authorised", "Not administrator user");
    let policy = json!({"pattern": "x", "definition": {"max-length": 1}});
    let refused = management.put("/api/policies/%2F/p", policy.clone()).await;
    refused.expect_refusal(
        401,
        "not_authorised",
        "User not authorised to access object",
    );
    policymaker.create("/api/policies/%2F/p", policy).await;
}

#[tokio::test]
async fn a_vhost_that_is_not_the_users_is_hidden_and_writing_needs_permissions() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.create("/api/vhosts/secret", json!({})).await;
    let client = server.add_user("m", "management").await;
    let hidden = client.get("/api/queues/secret").await;
    hidden.expect_refusal(404, "not_found", "Not Found");
    let listed = client.get_json("/api/vhosts").await;
    assert_eq!(listed.as_array().map(Vec::len), Some(1));
    admin.remove("/api/permissions/secret/guest").await;
    admin.expect_get(200, "/api/queues/secret").await;
    let refused = admin
        .put("/api/queues/secret/q", json!({"durable": true}))
        .await;
    refused.expect_refusal(401, "not_authorised", "Access refused.");
}

#[tokio::test]
async fn unknown_paths_wrong_methods_and_options_are_answered_before_the_login() {
    let server = TestServer::start().await;
    let nobody = server.nobody();
    let nothing = nobody.get("/api/nothing-here").await;
    nothing.expect_refusal(404, "Object Not Found", "Not Found");
    let wrong = nobody
        .post("/api/queues/%2F/q", json!({}))
        .await
        .expect_status(405);
    assert_eq!(
        wrong.header("allow").map(str::to_lowercase).as_deref(),
        Some("head, get, put, delete, options")
    );
    assert_eq!(wrong.text, "");
    nobody
        .send("OPTIONS", "/api/overview", "")
        .await
        .expect_status(200);
    let head = server
        .admin()
        .send("HEAD", "/api/whoami", "")
        .await
        .expect_status(200);
    assert_eq!(head.text, "");
}

#[tokio::test]
async fn broken_bodies_are_refused_and_change_nothing() {
    let server = TestServer::start().await;
    let admin = server.admin();
    for body in ["{\"durable\": tru", "[]", "5"] {
        let refused = admin.send("PUT", "/api/queues/%2F/q", body).await;
        refused.expect_refusal(400, "bad_request", "not_json");
    }
    let refused = admin
        .put("/api/queues/%2F/q", json!({"durable": "yes"}))
        .await;
    assert_eq!(
        refused.expect_status(400).json()["reason"],
        json!(["not_boolean", "yes"])
    );
    for arguments in [json!("x"), json!(3), json!(["x"])] {
        let body = json!({"durable": true, "arguments": arguments});
        let refused = admin.put("/api/queues/%2F/q", body).await;
        assert_eq!(
            refused.expect_status(400).json()["reason"],
            json!(["not_object", arguments])
        );
    }
    let huge = "a".repeat((24 << 20) + 1);
    let refused = admin.send("PUT", "/api/queues/%2F/q", &huge).await;
    refused.expect_refusal(400, "bad_request", "Exceeded HTTP request body size limit");
    admin.expect_get(404, "/api/queues/%2F/q").await;
    admin.expect_get(404, "/api/queues/%FF/q").await;
}

#[tokio::test]
async fn a_form_is_answered_with_the_token_of_later_requests() {
    let server = TestServer::start().await;
    let nobody = server.nobody();
    let answer = nobody
        .send("POST", "/api/login", "username=guest&password=guest")
        .await;
    let answer = answer.expect_status(200).json();
    // guest:guest
    assert_eq!(answer["token"]["value"], "Z3Vlc3Q6Z3Vlc3Q=");
    assert_eq!(answer["user"]["name"], "guest");
    let wrong = nobody
        .send("POST", "/api/login", "username=guest&password=no")
        .await;
    wrong.expect_refusal(401, "not_authorized", "Not_Authorized");
    nobody
        .send("POST", "/api/login", "{}")
        .await
        .expect_status(400);
}
