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
