//! A small HTTP client for the management API, with one connection per request.
//!
//! [`Http`] blocks. Tests that need another transport, such as TLS or an async socket, use
//! [`encode_request`] and [`read_answer`].

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use flate2::read::GzDecoder;
use serde_json::Value as Json;

use crate::wait::{TIMEOUT, poll_for};

/// The HTTP API at one address, as guest.
#[derive(Clone, Copy, Debug)]
pub struct Http {
    address: SocketAddr,
    timeout: Duration,
}

/// A request that is being built.
#[derive(Clone, Debug)]
pub struct Request {
    address: SocketAddr,
    timeout: Duration,
    verb: String,
    path: String,
    headers: Vec<(String, String)>,
    authorization: Option<String>,
    body: Vec<u8>,
}

/// An answer.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Status code.
    pub status: u16,
    /// Names in lower case, and values.
    pub headers: Vec<(String, String)>,
    /// The body; null when it is not JSON.
    pub body: Json,
    /// The body as text, decompressed if it was compressed.
    pub text: String,
}

impl Answer {
    /// The value of a header; `name` in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(header, _)| header == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Checks the status code.
    #[track_caller]
    pub fn expect_status(self, status: u16) -> Answer {
        assert_eq!(self.status, status, "{self:?}");
        self
    }

    /// Returns the body, which must be JSON.
    #[track_caller]
    pub fn json(&self) -> Json {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Checks the status and `error` of a refusal, which may have any reason.
    #[track_caller]
    pub fn expect_error(&self, status: u16, error: &str) {
        let (found_status, found_error, _) = self.refusal();
        assert_eq!((found_status, found_error), (status, error), "{self:?}");
    }

    /// Checks the status, `error` and `reason` of a refusal.
    #[track_caller]
    pub fn expect_refusal(&self, status: u16, error: &str, reason: &str) {
        assert_eq!(self.refusal(), (status, error, &reason.into()));
    }

    /// Status, `error` and `reason` of a refusal.
    #[track_caller]
    pub fn refusal(&self) -> (u16, &str, &Json) {
        match (self.body["error"].as_str(), self.body.get("reason")) {
            (Some(error), Some(reason)) => (self.status, error, reason),
            _ => panic!("expected an error and a reason; came: {self:?}"),
        }
    }
}

impl Request {
    /// As this user instead of guest.
    #[must_use]
    pub fn as_user(mut self, user: &str, password: &str) -> Request {
        self.authorization = Some(basic_credentials(user, password));
        self
    }

    /// Without credentials.
    #[must_use]
    pub fn as_nobody(mut self) -> Request {
        self.authorization = None;
        self
    }

    /// With a header more.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Request {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// With a JSON body.
    #[must_use]
    pub fn json(self, body: &Json) -> Request {
        self.octets(body.to_string())
    }

    /// With a body that may be anything.
    #[must_use]
    pub fn octets(mut self, body: impl Into<Vec<u8>>) -> Request {
        self.body = body.into();
        self
    }

    /// Sends it.
    ///
    /// # Panics
    /// When nothing that looks like HTTP comes back.
    #[track_caller]
    pub fn send(&self) -> Answer {
        let mut stream = TcpStream::connect(self.address).expect("HTTP must be served.");
        stream
            .set_read_timeout(Some(self.timeout))
            .expect("A positive time is a valid one.");
        let mut headers = vec![format!("Host: {}", self.address)];
        headers.extend(
            self.authorization
                .iter()
                .map(|value| format!("Authorization: {value}")),
        );
        headers.extend(
            self.headers
                .iter()
                .map(|(name, value)| format!("{name}: {value}")),
        );
        let mut names = self.headers.iter().map(|(name, _)| name);
        if !names.any(|name| name.eq_ignore_ascii_case("content-type")) {
            headers.push("Content-Type: application/json".to_owned());
        }
        let Self { verb, path, .. } = self;
        stream
            .write_all(&encode_request(verb, path, &headers, &self.body))
            .expect("The HTTP API must take a request.");
        let mut answer = Vec::new();
        stream
            .read_to_end(&mut answer)
            .expect("The HTTP API must answer.");
        read_answer(&answer)
            .unwrap_or_else(|| panic!("{verb} {path}: came {:?}", String::from_utf8_lossy(&answer)))
    }
}

impl Http {
    /// The HTTP API at `address`.
    pub fn new(address: SocketAddr) -> Http {
        Http {
            address,
            timeout: TIMEOUT,
        }
    }

    /// Waits this long for each answer instead of [`TIMEOUT`].
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Http {
        Http { timeout, ..self }
    }

    /// A request as guest; `path` starts with `/api`.
    pub fn request(&self, verb: &str, path: &str) -> Request {
        let request = Request {
            address: self.address,
            timeout: self.timeout,
            verb: verb.to_owned(),
            path: path.to_owned(),
            headers: Vec::new(),
            authorization: None,
            body: Vec::new(),
        };
        request.as_user("guest", "guest")
    }

    /// Sends a request; `path` starts with `/api`.
    ///
    /// # Panics
    /// When nothing that looks like HTTP comes back.
    #[track_caller]
    pub fn send(&self, verb: &str, path: &str, body: Option<&Json>) -> Answer {
        let request = self.request(verb, path);
        body.map_or(request.clone(), |body| request.json(body))
            .send()
    }

    /// Sends a request that must succeed.
    #[track_caller]
    pub fn ok(&self, verb: &str, path: &str, body: Option<&Json>) -> Json {
        let answer = self.send(verb, path, body);
        let status = answer.status;
        assert!(
            (200..300).contains(&status),
            "{verb} {path}: expected 2xx; came: {answer:?}"
        );
        answer.body
    }

    /// Sends a GET that must succeed, and returns the body.
    #[track_caller]
    pub fn get(&self, path: &str) -> Json {
        self.ok("GET", path, None)
    }

    /// Sends a PUT that must succeed.
    #[track_caller]
    pub fn put(&self, path: &str, body: &Json) -> Json {
        self.ok("PUT", path, Some(body))
    }

    /// Sends a POST that must succeed.
    #[track_caller]
    pub fn post(&self, path: &str, body: &Json) -> Json {
        self.ok("POST", path, Some(body))
    }

    /// Sends a DELETE that must succeed.
    #[track_caller]
    pub fn delete(&self, path: &str) -> Json {
        self.ok("DELETE", path, None)
    }

    /// Returns the status code of a GET.
    #[track_caller]
    pub fn status(&self, path: &str) -> u16 {
        self.send("GET", path, None).status
    }

    /// Returns the current problems of one kind.
    #[track_caller]
    pub fn problems(&self, kind: &str) -> Vec<Json> {
        let list = self.get("/api/problems");
        let items = list["items"].as_array().into_iter().flatten();
        items.filter(|item| item["kind"] == kind).cloned().collect()
    }

    /// Waits until the list of problems contains this text.
    #[track_caller]
    pub fn expect_problem(&self, text: &str) {
        let list = || self.get("/api/problems").to_string();
        poll_for(TIMEOUT, text, list, |list| list.contains(text));
    }

    /// Makes a user with these permissions in `/`.
    #[track_caller]
    pub fn add_user(&self, name: &str, password: &str, configure: &str, write: &str, read: &str) {
        let user = serde_json::json!({"password": password, "tags": ""});
        self.put(&format!("/api/users/{name}"), &user);
        let rights = serde_json::json!({"configure": configure, "write": write, "read": read});
        self.put(&format!("/api/permissions/%2F/{name}"), &rights);
    }

    /// Takes a user away.
    #[track_caller]
    pub fn remove_user(&self, name: &str) {
        self.delete(&format!("/api/users/{name}"));
    }

    /// Makes a policy in `/` for queues of this very name.
    #[track_caller]
    pub fn add_policy(&self, queue: &str, definition: &Json) {
        let pattern = format!("^{}$", queue.replace('.', "\\."));
        let policy = serde_json::json!({
            "pattern": pattern, "definition": definition, "priority": 0, "apply-to": "queues",
        });
        self.put(&format!("/api/policies/%2F/{queue}"), &policy);
    }

    /// Defines a shovel in `/`. See [`shovel_parameter`] for `changes`.
    #[track_caller]
    pub fn add_shovel(&self, name: &str, changes: &Json) {
        let path = format!("/api/parameters/shovel/%2F/{name}");
        self.put(&path, &shovel_parameter(changes));
    }

    /// Returns the status of the first shovel, or null.
    #[track_caller]
    pub fn shovel_status(&self) -> Json {
        self.get("/api/shovels")[0].clone()
    }

    /// Defines a federation upstream in `/`.
    #[track_caller]
    pub fn add_upstream(&self, name: &str, value: &Json) {
        let path = format!("/api/parameters/federation-upstream/%2F/{name}");
        self.put(&path, &serde_json::json!({"value": value}));
    }

    /// Takes a policy away.
    #[track_caller]
    pub fn remove_policy(&self, queue: &str) {
        self.delete(&format!("/api/policies/%2F/{queue}"));
    }
}

/// Returns the parameter of a local shovel from `in` to `out`, with changes. `null` removes a key.
pub fn shovel_parameter(changes: &Json) -> Json {
    let mut value = serde_json::json!({
        "src-uri": "amqp://", "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out",
    });
    let keys = value.as_object_mut().expect("An object.");
    keys.extend(changes.as_object().cloned().expect("An object."));
    keys.retain(|_, value| !value.is_null());
    serde_json::json!({"value": value})
}

/// Returns the value of an `Authorization` header.
pub fn basic_credentials(user: &str, password: &str) -> String {
    let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
    format!("Basic {encoded}")
}

/// Encodes a request that closes its connection. `headers` are whole lines, such as `Host: test`.
pub fn encode_request(verb: &str, path: &str, headers: &[String], body: &[u8]) -> Vec<u8> {
    let (headers, length) = (headers.join("\r\n"), body.len());
    let head = format!(
        "{verb} {path} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\n\
         Connection: close\r\n\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// Parses a whole response. Returns `None` if it is not HTTP.
pub fn read_answer(octets: &[u8]) -> Option<Answer> {
    const END: &[u8] = b"\r\n\r\n";
    let head_bytes = octets.windows(END.len()).position(|window| window == END)?;
    let head = std::str::from_utf8(&octets[..head_bytes]).ok()?;
    let body = &octets[head_bytes + END.len()..];
    let mut lines = head.lines();
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let has = |name: &str, value: &str| headers.contains(&(name.to_owned(), value.to_owned()));
    let body = if has("transfer-encoding", "chunked") {
        unchunked(body)
    } else {
        body.to_vec()
    };
    let text = if has("content-encoding", "gzip") {
        std::io::read_to_string(GzDecoder::new(&body[..])).ok()?
    } else {
        String::from_utf8_lossy(&body).into_owned()
    };
    Some(Answer {
        status,
        headers,
        body: serde_json::from_str(&text).unwrap_or(Json::Null),
        text,
    })
}

/// Joins the chunks of a chunked body.
fn unchunked(body: &[u8]) -> Vec<u8> {
    let mut joined = Vec::new();
    let mut rest = body;
    while let Some(line_bytes) = rest.windows(2).position(|window| window == b"\r\n") {
        let size = std::str::from_utf8(&rest[..line_bytes]).unwrap_or_default();
        let size = usize::from_str_radix(size.trim(), 16).unwrap_or(0);
        let start = line_bytes + 2;
        let Some(chunk) = rest.get(start..start + size).filter(|_| size > 0) else {
            break;
        };
        joined.extend_from_slice(chunk);
        rest = rest.get(start + size + 2..).unwrap_or_default();
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_may_end_inside_a_character() {
        let answer = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\
            2\r\n\"\xc5\r\n2\r\n\xbe\"\r\n0\r\n\r\n";
        let answer = read_answer(answer).expect("An answer.");
        assert_eq!((answer.status, answer.body), (200, Json::from("ž")));
    }

    #[test]
    fn what_is_not_http_is_no_answer() {
        assert!(read_answer(b"AMQP\x00\x00\x09\x01").is_none());
    }
}
