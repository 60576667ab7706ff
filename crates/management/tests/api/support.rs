//! A broker with its HTTP side on free ports, and a client that knows just enough HTTP.

#[path = "../test_broker/server.rs"]
mod server;

use std::net::SocketAddr;
use std::time::Duration;

use broker::Session;
use management::ManagementOptions;
use serde_json::{Value, json};
use test_kit::http::{Answer, basic_credentials, encode_request, read_answer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) use self::server::{NODE, TestServer};

impl TestServer {
    /// A broker with vhost `/` and user guest, who may do everything.
    pub(crate) async fn start() -> Self {
        let mut options = ManagementOptions::new(NODE);
        options.cors.allow_origins = vec!["https://allowed.example".into()];
        Self::open(None, options).await
    }

    /// The administrator's client.
    pub(crate) fn admin(&self) -> Http {
        self.user("guest", "guest")
    }

    pub(crate) fn user(&self, name: &str, password: &str) -> Http {
        let credentials = basic_credentials(name, password);
        Http {
            address: self.api,
            headers: vec![format!("authorization: {credentials}")],
        }
    }

    /// A client without credentials.
    pub(crate) fn nobody(&self) -> Http {
        Http {
            address: self.api,
            headers: Vec::new(),
        }
    }

    /// The scraper's client.
    pub(crate) fn scraper(&self) -> Http {
        Http {
            address: self.metrics,
            headers: Vec::new(),
        }
    }

    /// Creates a user with a tag and full rights in `/`.
    pub(crate) async fn add_user(&self, name: &str, tag: &str) -> Http {
        let admin = self.admin();
        let body = json!({"password": "pw", "tags": tag});
        admin.create(&format!("/api/users/{name}"), body).await;
        let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
        admin
            .create(&format!("/api/permissions/%2F/{name}"), all)
            .await;
        self.user(name, "pw")
    }

    /// Opens the session of a client named `test-app`.
    pub(crate) fn connect(&self, peer_port: u16) -> Session {
        let name = ("connection_name", amqp::Value::from("test-app"));
        self.connect_with(peer_port, [name].into_iter().collect())
    }
}

/// A client of one listener.
pub(crate) struct Http {
    address: SocketAddr,
    headers: Vec<String>,
}

impl Http {
    /// The same client with one more header.
    pub(crate) fn with_header(mut self, header: &str) -> Self {
        self.headers.push(header.to_owned());
        self
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.send("GET", path, "").await
    }

    /// A list, as soon as there is anything in it.
    pub(crate) async fn list(&self, path: &str) -> Value {
        for _ in 0..1_000 {
            let listed = self.get_json(path).await;
            if listed.get(0).is_some() {
                return listed;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("nothing comes to be listed at {path}");
    }

    pub(crate) async fn put(&self, path: &str, body: Value) -> Answer {
        self.send("PUT", path, &body.to_string()).await
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Answer {
        self.send("POST", path, &body.to_string()).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Answer {
        self.send("DELETE", path, "").await
    }

    /// Sends a GET that must return 200, and returns the JSON body.
    pub(crate) async fn get_json(&self, path: &str) -> Value {
        self.expect(200, "GET", path, "").await.json()
    }

    /// Sends a POST that must return 200, and returns the JSON body.
    pub(crate) async fn post_json(&self, path: &str, body: Value) -> Value {
        self.expect_post(200, path, body).await.json()
    }

    /// Sends a PUT that must return 201.
    pub(crate) async fn create(&self, path: &str, body: Value) {
        self.expect_put(201, path, body).await;
    }

    /// Sends a PUT that must return 204.
    pub(crate) async fn update(&self, path: &str, body: Value) {
        self.expect_put(204, path, body).await;
    }

    /// Sends a DELETE that must return 204.
    pub(crate) async fn remove(&self, path: &str) {
        self.expect_delete(204, path).await;
    }

    /// Declares a new durable queue in `/` with arguments.
    pub(crate) async fn declare(&self, queue: &str, arguments: Value) {
        let body = json!({"durable": true, "arguments": arguments});
        self.create(&format!("/api/queues/%2F/{queue}"), body).await;
    }

    /// Declares a new durable queue in `/` without arguments.
    pub(crate) async fn declare_plain(&self, queue: &str) {
        let body = json!({"durable": true});
        self.create(&format!("/api/queues/%2F/{queue}"), body).await;
    }

    /// Publishes a message without properties to a queue in `/`.
    pub(crate) async fn publish(&self, queue: &str, payload: &str) {
        let message = json!({
            "properties": {}, "routing_key": queue, "payload": payload, "payload_encoding": "string",
        });
        let path = "/api/exchanges/%2F/amq.default/publish";
        self.expect_post(200, path, message).await;
    }

    pub(crate) async fn expect_get(&self, status: u16, path: &str) {
        self.expect(status, "GET", path, "").await;
    }

    pub(crate) async fn expect_put(&self, status: u16, path: &str, body: Value) {
        self.expect(status, "PUT", path, &body.to_string()).await;
    }

    pub(crate) async fn expect_post(&self, status: u16, path: &str, body: Value) -> Answer {
        self.expect(status, "POST", path, &body.to_string()).await
    }

    pub(crate) async fn expect_delete(&self, status: u16, path: &str) {
        self.expect(status, "DELETE", path, "").await;
    }

    /// The failure names the request, because an async function cannot report its caller's line.
    async fn expect(&self, status: u16, method: &str, path: &str, body: &str) -> Answer {
        let answer = self.send(method, path, body).await;
        assert_eq!(answer.status, status, "{method} {path} {body}: {answer:?}");
        answer
    }

    /// Sends raw text, and returns all that arrives until the connection ends.
    pub(crate) async fn send_raw(&self, request: &str) -> String {
        String::from_utf8(self.exchange(request.as_bytes()).await).expect("text")
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: &str) -> Answer {
        let headers = [&["host: test".to_owned()], &self.headers[..]].concat();
        let request = encode_request(method, path, &headers, body.as_bytes());
        read_answer(&self.exchange(&request).await).expect("an HTTP response")
    }

    async fn exchange(&self, request: &[u8]) -> Vec<u8> {
        let connected = TcpStream::connect(self.address).await;
        let mut stream = connected.expect("a connection");
        stream.write_all(request).await.expect("a sent request");
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.expect("an answer");
        bytes
    }
}
