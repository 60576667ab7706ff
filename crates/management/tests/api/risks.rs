//! The diagnosis of the whole broker: what it finds, and what it says that it could not check.

use serde_json::json;

use crate::support::TestServer;

#[tokio::test]
async fn checks_that_need_another_user_tag_are_named() {
    let server = TestServer::start().await;
    let admin = server.admin();
    admin.declare("q", json!({"x-message-ttl": 1_000})).await;
    let all = admin.get("/api/diagnosis").await.expect_status(200).text;
    assert!(all.contains("only one node"), "{all}");
    assert!(all.contains("the length of queue 'q'"), "{all}");
    assert!(!all.contains("SKIP"), "{all}");

    let user = server.add_user("ann", "management").await;
    let own = user.get("/api/diagnosis").await.expect_status(200).text;
    assert!(own.contains("could not check the nodes"), "{own}");
    assert!(own.contains("the user is not an administrator"), "{own}");
    assert!(!own.contains("only one node"), "{own}");
}

#[tokio::test]
async fn an_administrator_is_told_of_users_whose_hash_cannot_be_checked() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let users = json!({"users": [
        {"name": "plugin", "password_hash": "AAAA", "hashing_algorithm": "bcrypt", "tags": ""},
        {"name": "certificate", "password_hash": "", "tags": ""},
    ]});
    admin.post_json("/api/definitions", users).await;
    let found = admin.get("/api/diagnosis").await.expect_status(200).text;
    assert!(found.contains("user 'plugin' cannot log in"), "{found}");
    assert_eq!(found.matches("change_password").count(), 1, "{found}");

    let monitor = server.add_user("ann", "monitoring").await;
    let shown = monitor.get("/api/diagnosis").await.expect_status(200).text;
    assert!(!shown.contains("user 'plugin'"), "{shown}");

    let repaired = json!({"password": "pw", "tags": ""});
    admin.update("/api/users/plugin", repaired).await;
    let after = admin.get("/api/diagnosis").await.expect_status(200).text;
    assert!(!after.contains("change_password"), "{after}");
}

#[tokio::test]
async fn every_user_is_told_of_every_account_with_the_password_guest() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let users = json!({"users": [
        {"name": "deploy", "password": "guest", "tags": ""},
        {"name": "careful", "password": "guest2", "tags": ""},
        {"name": "certificate", "password_hash": "", "tags": ""},
    ]});
    let imported = admin
        .send("POST", "/api/definitions", &users.to_string())
        .await;
    imported.expect_status(204);
    let user = server.add_user("ann", "management").await;
    for asking in [&admin, &user] {
        let found = asking.get("/api/diagnosis").await.expect_status(200).text;
        assert!(found.contains("user guest exists"), "{found}");
        assert!(found.contains("user deploy exists"), "{found}");
        assert_eq!(
            found.matches("has the password guest").count(),
            2,
            "{found}"
        );
    }
    let changed = json!({"password": "other", "tags": "administrator"});
    admin.update("/api/users/guest", changed).await;
    let found = user.get("/api/diagnosis").await.expect_status(200).text;
    assert!(!found.contains("user guest exists"), "{found}");
}
