//! A broker with its HTTP side on free ports, and a client that knows just enough HTTP.

use std::io::Read;
use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker::{Broker, Session, SessionOptions};
use flate2::read::GzDecoder;
use management::ManagementOptions;
use serde_json::Value;
use tempfile::TempDir;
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
        let credentials = BASE64_STANDARD.encode(format!("{name}:{password}"));
        Http {
            address: self.api,
            headers: vec![format!("authorization: Basic {credentials}")],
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

/// What came back.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    /// The body, decompressed if it was compressed.
    pub(crate) text: String,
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

    /// Sends this to the letter; answers all that comes until the connection ends.
    pub(crate) async fn say(&self, words: &str) -> String {
        String::from_utf8(self.exchange(words).await).expect("text")
    }

    async fn exchange(&self, words: &str) -> Vec<u8> {
        let connected = TcpStream::connect(self.address).await;
        let mut stream = connected.expect("a connection");
        let sent = stream.write_all(words.as_bytes()).await;
        sent.expect("a sent request");
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.expect("an answer");
        bytes
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: &str) -> Answer {
        let mut request = format!(
            "{method} {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\ncontent-length: {}\r\n",
            body.len()
        );
        for header in &self.headers {
            request.push_str(header);
            request.push_str("\r\n");
        }
        request.push_str("\r\n");
        request.push_str(body);
        let answer = self.exchange(&request).await;
        let head_end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        let head_end = head_end.expect("a head");
        let head = std::str::from_utf8(&answer[..head_end]).expect("text");
        let mut content = &answer[head_end + 4..];
        let mut text = String::new();
        let read = match head.contains("content-encoding: gzip") {
            true => GzDecoder::new(content).read_to_string(&mut text),
            false => Read::read_to_string(&mut content, &mut text),
        };
        read.expect("text");
        let status = head
            .split(' ')
            .nth(1)
            .expect("a status")
            .parse()
            .expect("a number");
        Answer {
            status,
            head: head.to_lowercase(),
            text,
        }
    }
}

impl Answer {
    #[track_caller]
    pub(crate) fn expect_status(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{self:?}");
        self
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines();
        lines
            .filter_map(|line| line.split_once(": "))
            .find(|(key, _)| *key == name)
            .map(|(_, v)| v)
    }

    /// Status and the two fields of a refusal.
    #[track_caller]
    pub(crate) fn expect_refusal(self, status: u16, error: &str, reason: &str) {
        let answer = self.expect_status(status);
        let json = answer.json();
        assert_eq!(
            (&json["error"], &json["reason"]),
            (&error.into(), &reason.into())
        );
    }
}
