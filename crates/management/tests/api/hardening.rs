//! Requests that try to take more than their share, or that another site has forged.

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::TestServer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_a_browser_marks_as_cross_site_is_refused() {
    let server = TestServer::start().await;
    for (header, status) in [
        ("sec-fetch-site: cross-site", 403),
        ("sec-fetch-site: same-site", 403),
        ("origin: https://other.example", 403),
        ("origin: null", 403),
        ("origin: http://test", 201),
        ("sec-fetch-site: same-origin", 204),
        ("origin: https://allowed.example", 204),
    ] {
        let http = server.admin().with_header(header);
        http.put("/api/vhosts/v", json!({}))
            .await
            .expect_status(status);
        http.expect_get(200, "/api/whoami").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_configured_origin_gets_cors_headers() {
    let server = TestServer::start().await;
    for (origin, is_allowed) in [
        ("https://allowed.example", true),
        ("https://other.example", false),
    ] {
        let http = server.nobody().with_header(&format!("origin: {origin}"));
        let answer = http.send("OPTIONS", "/api/vhosts/v", "").await;
        assert_eq!(
            answer.header("access-control-allow-origin"),
            is_allowed.then_some(origin)
        );
        assert_eq!(
            answer.header("access-control-allow-methods").is_some(),
            is_allowed
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_route_names_its_body_limit() {
    let server = TestServer::start().await;
    for (method, path, limit) in [
        ("POST", "/api/login", 8 << 10),
        ("PUT", "/api/vhosts/v", 1 << 20),
    ] {
        let reason =
            format!("Exceeded HTTP request body size limit ({limit} bytes for this route)");
        let answer = server
            .admin()
            .send(method, path, &" ".repeat(limit + 1))
            .await;
        answer.expect_refusal(400, "bad_request", &reason);
    }
}

/// Closing a socket with unread bytes resets the connection, which would cut the response short.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chunked_body_that_the_route_ignores_is_read_before_the_response() {
    let server = TestServer::start().await;
    let mut socket = TcpStream::connect(server.api).await.unwrap();
    let head = "POST /api/backup HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\
                transfer-encoding: chunked\r\nexpect: 100-continue\r\n\r\n";
    socket.write_all(head.as_bytes()).await.unwrap();
    let mut first = [0; 12];
    socket.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 100");
    socket.write_all(b"0\r\n\r\n").await.unwrap();
    let mut rest = String::new();
    socket.read_to_string(&mut rest).await.unwrap();
    assert!(rest.contains("HTTP/1.1 401"), "{rest}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_parameters_and_bulk_deletions_may_exceed_the_usual_limit() {
    let server = TestServer::start().await;
    let policy = json!({"pattern": "^q", "definition": {"max-length": 1}});
    for (method, path, body, status) in [
        ("PUT", "/api/policies/%2F/p", policy.clone(), 201),
        ("PUT", "/api/operator-policies/%2F/p", policy, 201),
        ("PUT", "/api/global-parameters/p", json!({"value": 1}), 201),
        (
            "POST",
            "/api/users/bulk-delete",
            json!({"users": ["a"]}),
            204,
        ),
    ] {
        let padded = format!("{body}{}", " ".repeat(1 << 20));
        let answer = server.admin().send(method, path, &padded).await;
        answer.expect_status(status);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_may_arrive_in_chunks() {
    let server = TestServer::start().await;
    for (name, bytes) in [("small", 10), ("large", 100_000)] {
        let value = "v".repeat(bytes);
        let body = json!({"value": value}).to_string();
        let path = format!("/api/global-parameters/{name}");
        let request = format!(
            "PUT {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\
             authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\ntransfer-encoding: chunked\r\n\r\n\
             {:x}\r\n{body}\r\n0\r\n\r\n",
            body.len()
        );
        let answer = server.nobody().send_raw(&request).await;
        assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
        assert_eq!(server.admin().get(&path).await.json()["value"], value);
    }
}
