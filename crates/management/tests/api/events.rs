//! The stream of events.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::support::TestServer;

/// Reads events until so many have come.
async fn follow(
    server: &TestServer,
    query: &str,
    count: usize,
    cause: impl AsyncFnOnce(),
) -> Vec<Value> {
    let mut stream = TcpStream::connect(server.api).await.expect("a connection");
    // guest:guest
    let request = format!(
        "GET /api/events{query} HTTP/1.1\r\nhost: test\r\nauthorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n\r\n"
    );
    stream
        .write_all(request.as_bytes())
        .await
        .expect("a sent request");
    let mut lines = BufReader::new(stream).lines();
    // Once the head has come, nothing that happens is missed.
    while let Some(line) = lines.next_line().await.expect("a line") {
        if line.is_empty() {
            break;
        }
    }
    cause().await;
    let mut events = Vec::new();
    while events.len() < count {
        let line = lines.next_line().await.expect("a line").expect("no end");
        if let Some(data) = line.strip_prefix("data: ") {
            events.push(serde_json::from_str(data).expect("JSON"));
        }
    }
    events
}

#[tokio::test]
async fn events_are_streamed_as_they_happen() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let events = follow(&server, "", 2, async || {
        let body = json!({"durable": true});
        admin.create("/api/queues/%2F/q", body).await;
        admin.remove("/api/queues/%2F/q").await;
    })
    .await;
    assert_eq!(
        (&events[0]["event"], &events[0]["about"]),
        (&json!("queue.created"), &json!("q"))
    );
    assert_eq!(
        (&events[1]["event"], &events[1]["vhost"]),
        (&json!("queue.deleted"), &json!("/"))
    );
}

#[tokio::test]
async fn a_prefix_chooses_events() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let events = follow(&server, "?type=user", 1, async || {
        admin.declare_plain("q").await;
        let body = json!({"password": "pw", "tags": ""});
        admin.create("/api/users/bob", body).await;
    })
    .await;
    assert_eq!(events[0]["event"], "user.created");
}

#[tokio::test]
async fn events_need_a_login() {
    let server = TestServer::start().await;
    server.nobody().expect_get(401, "/api/events").await;
}

#[tokio::test]
async fn a_stream_ends_when_its_user_is_deleted() {
    let server = TestServer::start().await;
    let other = server.add_user("other", "administrator").await;
    expect_end(&server, async || {
        other.remove("/api/users/guest").await;
    })
    .await;
}

#[tokio::test]
async fn a_stream_ends_when_the_password_of_its_user_changes() {
    let server = TestServer::start().await;
    expect_end(&server, async || {
        let body = json!({"password": "another", "tags": "administrator"});
        let changed = server.admin().put("/api/users/guest", body).await;
        changed.expect_status(204);
    })
    .await;
}

/// Opens a stream as `guest`, and waits until `cause` has ended it.
async fn expect_end(server: &TestServer, cause: impl AsyncFnOnce()) {
    let mut stream = TcpStream::connect(server.api).await.expect("a connection");
    let request = "GET /api/events HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\
                   authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n\r\n";
    stream
        .write_all(request.as_bytes())
        .await
        .expect("a sent request");
    let mut lines = BufReader::new(stream).lines();
    let status = lines.next_line().await.expect("a line");
    assert_eq!(status.as_deref(), Some("HTTP/1.1 200 OK"));
    cause().await;
    let end = async { while lines.next_line().await.expect("a line").is_some() {} };
    let patience = std::time::Duration::from_secs(30);
    tokio::time::timeout(patience, end)
        .await
        .expect("the stream ends");
}
