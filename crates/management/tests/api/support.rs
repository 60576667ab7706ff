//! A broker with its HTTP side on free ports, and a client that knows just enough HTTP.

use std::net::SocketAddr;
use std::time::Duration;

use broker::{Broker, Session, SessionOptions};
use management::ManagementOptions;
use serde_json::Value;
use tempfile::TempDir;
use test_kit::http::{Answer, basic_credentials, encode_request, read_answer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::test_broker;

pub(crate) const NODE: &str = "rabbit@test";

/// A broker with its HTTP listeners. Dropping it stops them and removes the data.
pub(crate) struct TestServer {
    pub(crate) broker: Broker,
    pub(crate) api: SocketAddr,
    pub(crate) metrics: SocketAddr,
    _shutdown: DropGuard,
    _dir: TempDir,
}

impl TestServer {
    /// A broker with vhost `/` and user guest, who may do everything.
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let broker = test_broker::open(dir.path()).await;
        let mut options = ManagementOptions::new(NODE);
        options.data_dir = dir.path().to_owned();
        options.cors.allow_origins = vec!["https://allowed.example".into()];
        let management = test_broker::management(&broker, options);
        let shutdown = CancellationToken::new();
        let (api, metrics) = test_broker::serve(&management, &shutdown);
        Self {
            broker,
            api,
            metrics,
            _shutdown: shutdown.drop_guard(),
            _dir: dir,
        }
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
        let body = serde_json::json!({"password": "pw", "tags": tag});
        admin
            .put(&format!("/api/users/{name}"), body)
            .await
            .expect_status(201);
        let all = serde_json::json!({"configure": ".*", "write": ".*", "read": ".*"});
        admin
            .put(&format!("/api/permissions/%2F/{name}"), all)
            .await
            .expect_status(201);
        self.user(name, "pw")
    }

    /// Opens a session as a client on the network would.
    pub(crate) fn connect(&self, peer_port: u16) -> Session {
        let session = self.broker.open_session(SessionOptions {
            client_properties: [("connection_name", amqp::Value::from("test-app"))]
                .into_iter()
                .collect(),
            ..test_broker::session_options(peer_port)
        });
        session.expect("a session")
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

    /// A list, as soon as there is anything in it: clients show up a moment after they came.
    pub(crate) async fn list(&self, path: &str) -> Value {
        for _ in 0..1_000 {
            let listed = self.get(path).await.expect_status(200).json();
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
