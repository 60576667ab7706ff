//! Responses are compressed for clients that ask for it.

use serde_json::json;

use crate::support::TestServer;

const GZIP: &str = "accept-encoding: br, gzip;q=0.8";

#[tokio::test]
async fn lists_metrics_and_pages_are_compressed_on_request() {
    let server = TestServer::start().await;
    for (http, path, expected) in [
        (server.admin(), "/api/nodes", "mem_used"),
        (server.scraper(), "/metrics", "rabbitmq_queues"),
        (server.nobody(), "/style.css", "color"),
    ] {
        let plain = http.get(path).await.expect_status(200);
        assert_eq!(plain.header("content-encoding"), None, "{path}");
        let packed = http.with_header(GZIP).get(path).await.expect_status(200);
        assert_eq!(packed.header("content-encoding"), Some("gzip"), "{path}");
        assert_eq!(packed.header("content-type"), plain.header("content-type"));
        let length = packed.header("content-length").expect("a length");
        assert!(length.parse::<usize>().expect("a number") < packed.text.len());
        for answer in [plain, packed] {
            let vary = answer.header("vary").expect("a vary header");
            assert!(vary.contains("accept-encoding"), "{path}: {vary}");
            assert!(answer.text.contains(expected), "{answer:?}");
        }
    }
}

#[tokio::test]
async fn small_responses_and_those_with_credentials_are_not_compressed() {
    let server = TestServer::start().await;
    let admin = server.admin().with_header(GZIP);
    let long = "a".repeat(2_000);
    let user = json!({"password": long, "tags": "management"});
    admin.create("/api/users/ann", user).await;
    admin
        .create("/api/global-parameters/p", json!({"value": long}))
        .await;
    let form = format!("username=ann&password={long}");
    for (method, path, body, is_large) in [
        ("GET", "/api/whoami", "", false),
        ("POST", "/api/login", form.as_str(), true),
        ("GET", "/api/definitions", "", true),
        ("GET", "/api/global-parameters", "", true),
    ] {
        let answer = admin.send(method, path, body).await.expect_status(200);
        assert_eq!(answer.text.len() > long.len(), is_large, "{path}");
        assert_eq!(answer.header("content-encoding"), None, "{path}");
    }
}
