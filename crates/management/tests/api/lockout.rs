//! The last administrator cannot lock everybody out.

use serde_json::json;

use crate::support::TestServer;

const GUEST: &str = "/api/users/guest";

#[tokio::test]
async fn the_last_administrator_keeps_its_tag_its_password_and_itself() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let without_password = json!({"tags": "administrator"});
    admin
        .create("/api/users/cert", without_password.clone())
        .await;
    let without_tag = json!({"password": "guest", "tags": "monitoring"});
    for body in [without_tag.clone(), without_password] {
        let refused = admin.put(GUEST, body).await.expect_status(400);
        assert!(refused.text.contains("no administrator could log in"));
    }
    admin.expect_delete(400, GUEST).await;

    let other = server.add_user("other", "administrator").await;
    let both = json!({"users": ["guest", "other"]});
    admin.expect_post(400, "/api/users/bulk-delete", both).await;
    admin.update(GUEST, without_tag).await;
    assert_eq!(other.get_json(GUEST).await["tags"], json!(["monitoring"]));
}
