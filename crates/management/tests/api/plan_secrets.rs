//! The preview of an import shows no secret.

use serde_json::json;

use crate::support::TestServer;

#[tokio::test]
async fn an_import_plan_lists_a_changed_password_without_showing_it() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let definitions = |password: &str| {
        let uri = format!("amqp://link:{password}@upstream.invalid");
        json!({
            "parameters": [{"vhost": "/", "component": "federation-upstream", "name": "up",
                            "value": {"uri": uri}}],
            "global_parameters": [{"name": "g", "value": {"api_key": password}}],
        })
    };
    admin
        .expect_post(
            200,
            "/api/definitions?report=true",
            definitions("s3cret-old"),
        )
        .await;
    let plan = admin.post("/api/import-plan", definitions("s3cret-new"));
    let plan = plan.await.expect_status(200).json();
    assert!(!plan.to_string().contains("s3cret"), "{plan}");
    let changed = &plan["differences"];
    assert_eq!(
        changed[0]["fields"][0]["from"]["uri"],
        "amqp://[redacted]@upstream.invalid"
    );
    assert_eq!(changed[1]["fields"][0]["to"]["api_key"], "(hidden)");
}
