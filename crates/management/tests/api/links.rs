//! What is refused when a link is set.

use serde_json::json;

use crate::support::TestServer;

#[tokio::test]
async fn a_shovel_that_would_feed_itself_is_refused() {
    let server = TestServer::start().await;
    let (admin, path) = (server.admin(), "/api/parameters/shovel/%2F/s");
    let mut shovel =
        json!({"value": {"src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp://"}});
    let refused = admin.put(path, shovel.clone()).await.expect_status(400);
    assert!(refused.text.contains("would feed itself"), "{refused:?}");
    admin.expect_get(404, path).await;
    shovel["value"]["dest-queue"] = json!("other");
    admin.create(path, shovel).await;
}
