//! A small blocking client of the HTTP API, for programs that make occasional requests.
//!
//! [`Client`] handles TLS, authentication and error responses. The caller supplies the paths and
//! interprets the bodies.

mod error;
mod proxy;
mod tls_config;
mod tls_connector;

use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::http::{HeaderValue, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, Body, http};

use crate::operator_key::{
    KEY_FILE_ROUTE, KeyFileLocation, OPERATOR_KEY_HEADER, read_operator_key,
};
use crate::{REASON_HEADER, WARNING_HEADER};
use error::error_from_response;
use tls_config::{client_certificate, ureq_tls_config, verifying_tls};
use tls_connector::TlsConnector;

pub use error::ClientError;

/// The maximum size of a response body. It must fit a large broker's queue list or definitions.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// The address of the API, and how to connect and log in to it.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// `http://host:port`, without `/api`.
    pub url: String,
    /// User name and password. Without them, only routes that need no login can be used.
    pub credentials: Option<(String, String)>,
    /// The timeout for a whole request; `None` for no timeout.
    pub timeout: Option<Duration>,
    /// CA certificates, or the server's own certificate, in PEM; needed for `https`.
    pub certificates: Vec<u8>,
    /// Whether to skip verification of the server's certificate.
    pub insecure: bool,
}

/// A successful response.
#[derive(Clone, Debug, PartialEq)]
pub struct Answered {
    /// HTTP status.
    pub status: u16,
    /// The body; `null` when there is none.
    pub json: Value,
}

/// A client of one broker.
#[derive(Clone, Debug)]
pub struct Client {
    agent: Agent,
    url: String,
    authorization: Option<String>,
    /// The port of a node on this machine whose operator key is to be sent.
    operator_port: Option<u16>,
    /// The path of that node's key file, once the node has named it.
    key_file: OnceLock<Option<PathBuf>>,
    /// The reason given to clients whose connections a request closes.
    reason: Option<HeaderValue>,
    /// Receives the warning of a successful response.
    on_warning: fn(&str),
}

fn basic_authorization(user: &str, password: &str) -> String {
    let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
    format!("Basic {encoded}")
}

impl Client {
    /// Creates a client. It does not connect until the first request.
    ///
    /// # Errors
    /// The URL or the certificates are invalid.
    pub fn new(options: ClientOptions) -> Result<Self, ClientError> {
        Self::build(options, None)
    }

    /// Like [`Client::new`], and presents a certificate to the server. Both arguments are PEM.
    ///
    /// # Errors
    /// As for [`Client::new`], or the certificate or key is invalid, or they do not match.
    pub fn with_certificate(
        options: ClientOptions,
        chain: &[u8],
        key: &[u8],
    ) -> Result<Self, ClientError> {
        Self::build(options, Some((chain, key)))
    }

    fn build(
        options: ClientOptions,
        identity: Option<(&[u8], &[u8])>,
    ) -> Result<Self, ClientError> {
        let certificate = identity.map(|(chain, key)| client_certificate(chain, key));
        let certificate = certificate.transpose()?;
        let url = options.url.trim_end_matches('/').to_owned();
        if !(url.starts_with("http://") || url.starts_with("https://")) {
            return Err(ClientError::Options(format!(
                "invalid URL '{url}': it must begin with http:// or https://"
            )));
        }
        let proxy = match url.parse() {
            Ok(url) => proxy::choose(&url, |name| std::env::var(name).ok())?,
            Err(_) => None,
        };
        let config = Agent::config_builder()
            .proxy(proxy)
            .timeout_global(options.timeout)
            .http_status_as_error(false)
            .tls_config(ureq_tls_config(&options, certificate)?)
            .user_agent(concat!("sluicemq-client/", env!("CARGO_PKG_VERSION")))
            .build();
        let agent = if url.starts_with("https://") && !options.insecure {
            let tls = verifying_tls(&options.certificates, identity)
                .map_err(|error| ClientError::Options(format!("invalid certificates: {error}")))?;
            let connector =
                ().chain(ConnectProxyConnector::default())
                    .chain(TcpConnector::default())
                    .chain(TlsConnector(tls));
            Agent::with_parts(config, connector, DefaultResolver::default())
        } else {
            config.new_agent()
        };
        let credentials = options.credentials;
        let authorization =
            credentials.map(|(user, password)| basic_authorization(&user, &password));
        Ok(Self {
            agent,
            url,
            authorization,
            operator_port: None,
            key_file: OnceLock::new(),
            reason: None,
            on_warning: |_| {},
        })
    }

    /// Sends the node's operator key with every request, if the node runs on this machine and this
    /// process may read the key. The requests then succeed even if the credentials are wrong.
    #[must_use]
    pub fn as_local_operator(mut self) -> Self {
        let url = self.url.parse::<Uri>().ok();
        // Another program may listen on the node's port at any other loopback address.
        let url = url.filter(|url| matches!(url.host(), Some("127.0.0.1" | "localhost" | "[::1]")));
        self.operator_port = url.map(|url| {
            let is_https = url.scheme_str() == Some("https");
            url.port_u16().unwrap_or(if is_https { 443 } else { 80 })
        });
        self
    }

    /// Logs in with these credentials alone, without the operator key.
    #[must_use]
    pub fn with_credentials(mut self, user: &str, password: &str) -> Self {
        self.authorization = Some(basic_authorization(user, password));
        self.operator_port = None;
        self
    }

    /// Logs in with an OAuth 2 access token alone, without the operator key.
    ///
    /// # Errors
    /// The token is empty, or has characters that no token has.
    pub fn with_access_token(mut self, token: &str) -> Result<Self, ClientError> {
        let token = token.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ClientError::Options(
                "invalid access token: expected one word of ASCII characters".to_owned(),
            ));
        }
        self.authorization = Some(format!("Bearer {token}"));
        self.operator_port = None;
        Ok(self)
    }

    /// Sets the reason given to clients whose connections this client closes. Control characters
    /// are replaced by spaces, so the reason is one line.
    #[must_use]
    pub fn with_reason(mut self, reason: &str) -> Self {
        let line = reason.replace(|letter: char| letter.is_ascii_control(), " ");
        self.reason = HeaderValue::from_bytes(line.as_bytes()).ok();
        self
    }

    /// Passes the warnings of successful responses to `show`.
    #[must_use]
    pub fn with_warnings(mut self, show: fn(&str)) -> Self {
        self.on_warning = show;
        self
    }

    /// Returns the base URL of the broker.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Gets an object or a list. `path` begins with `/api`.
    ///
    /// # Errors
    /// The request fails, or the API returns an error.
    pub fn get(&self, path: &str) -> Result<Value, ClientError> {
        Ok(self.send("GET", path, None)?.json)
    }

    /// Gets a resource and deserializes it as `T`.
    ///
    /// # Errors
    /// The request fails, the API returns an error, or the body is not a `T`.
    pub fn get_as<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        serde_json::from_value(self.get(path)?).map_err(|error| ClientError::Unreadable {
            url: self.url_of(path),
            why: error.to_string(),
        })
    }

    /// Creates or updates an object. Returns whether it was created.
    ///
    /// # Errors
    /// The request fails, or the API returns an error.
    pub fn put(&self, path: &str, body: &Value) -> Result<bool, ClientError> {
        Ok(self.send("PUT", path, Some(body))?.status == 201)
    }

    /// Sends a `POST` request and returns the response body.
    ///
    /// # Errors
    /// The request fails, or the API returns an error.
    pub fn post(&self, path: &str, body: &Value) -> Result<Value, ClientError> {
        Ok(self.send("POST", path, Some(body))?.json)
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// The request fails, or the API returns an error, as it does for a missing object.
    pub fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.send("DELETE", path, None).map(|_| ())
    }

    /// Sends a `DELETE` request with a body that names what to delete.
    ///
    /// # Errors
    /// The request fails, or the API returns an error, as it does for a missing object.
    pub fn delete_with(&self, path: &str, body: &Value) -> Result<Value, ClientError> {
        Ok(self.send("DELETE", path, Some(body))?.json)
    }

    /// Sends a `GET` request and checks only the status, as for a health probe.
    ///
    /// # Errors
    /// The request fails, or the API returns an error.
    pub fn probe(&self, path: &str) -> Result<(), ClientError> {
        self.send_checked("GET", path, None).map(|_| ())
    }

    /// Returns the lines of a streamed response as they arrive, until the stream ends.
    ///
    /// # Errors
    /// The request fails, or the API returns an error.
    pub fn lines(
        &self,
        path: &str,
    ) -> Result<impl Iterator<Item = io::Result<String>>, ClientError> {
        let response = self.send_checked("GET", path, None)?;
        let reader = response.into_body().into_reader();
        Ok(BufReader::new(reader).lines())
    }

    /// Sends a `POST` request whose response is a file. Returns the file's length and a reader for
    /// it.
    ///
    /// # Errors
    /// The request fails, the API returns an error, or the response has no length.
    pub fn download(&self, path: &str) -> Result<(u64, impl Read + use<>), ClientError> {
        let body = self.send_checked("POST", path, None)?.into_body();
        let bytes = body
            .content_length()
            .ok_or_else(|| ClientError::Unreadable {
                url: self.url_of(path),
                why: "it has no Content-Length".to_owned(),
            })?;
        Ok((bytes, body.into_reader()))
    }

    /// Sends a request with any method.
    ///
    /// # Errors
    /// The request fails, or the API returns an error.
    pub fn send(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Answered, ClientError> {
        let response = self.send_checked(method, path, body)?;
        let status = response.status().as_u16();
        let bytes = self.read_body(path, response)?;
        if bytes.is_empty() {
            let json = Value::Null;
            return Ok(Answered { status, json });
        }
        let json = serde_json::from_slice(&bytes).map_err(|error| ClientError::Unreadable {
            url: self.url_of(path),
            why: error.to_string(),
        })?;
        Ok(Answered { status, json })
    }

    fn send_checked(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<http::Response<Body>, ClientError> {
        let operator_key = self.operator_key(path)?;
        let sent = self.send_request(method, path, body, operator_key)?;
        if sent.status().is_success() {
            if let Some(Ok(warning)) = sent.headers().get(WARNING_HEADER).map(HeaderValue::to_str) {
                (self.on_warning)(warning);
            }
            return Ok(sent);
        }
        let status = sent.status().as_u16();
        Err(error_from_response(status, &self.read_body(path, sent)?))
    }

    /// Returns the operator key, if there is one to send. The file is read for each request, since
    /// the key changes when the node restarts. Errors name `path`, the request that the key is for.
    fn operator_key(&self, path: &str) -> Result<Option<String>, ClientError> {
        let Some(port) = self.operator_port else {
            return Ok(None);
        };
        if self.key_file.get().is_none() {
            let request = http::Request::get(self.url_of(&format!("/api{KEY_FILE_ROUTE}")));
            let response = self.run(request.body(()), path)?;
            if response.status().is_server_error() {
                // The node is starting or stopping: ask again next time.
                return Ok(None);
            }
            // RabbitMQ answers 404.
            let location =
                serde_json::from_slice::<KeyFileLocation>(&self.read_body(path, response)?);
            self.key_file
                .get_or_init(|| location.ok().map(|location| location.path));
        }
        let key_file = self.key_file.get().and_then(Option::as_deref);
        Ok(key_file.and_then(|file| read_operator_key(file, port)))
    }

    fn send_request(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
        operator_key: Option<String>,
    ) -> Result<http::Response<Body>, ClientError> {
        let mut request = http::Request::builder()
            .method(method)
            .uri(self.url_of(path))
            .header("accept", "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        if let Some(key) = operator_key {
            request = request.header(OPERATOR_KEY_HEADER, key);
        }
        if let Some(reason) = &self.reason {
            request = request.header(REASON_HEADER, reason);
        }
        match body {
            // Without a length, the end of the empty body would be sent in a packet of its own.
            None if matches!(method, "POST" | "PUT") => self.run(request.body(""), path),
            None => self.run(request.body(()), path),
            Some(body) => {
                let request = request.header("content-type", "application/json");
                self.run(request.body(body.to_string()), path)
            }
        }
    }

    fn run<B: ureq::AsSendBody>(
        &self,
        request: http::Result<http::Request<B>>,
        path: &str,
    ) -> Result<http::Response<Body>, ClientError> {
        let request = request.map_err(|error| ClientError::Options(error.to_string()))?;
        let request = if request.headers().contains_key(OPERATOR_KEY_HEADER) {
            // A redirect would carry the key to another server.
            self.agent
                .configure_request(request)
                .max_redirects(0)
                .build()
        } else {
            request
        };
        self.agent.run(request).map_err(|error| match error {
            ureq::Error::Timeout(_) => ClientError::TimedOut {
                url: self.url_of(path),
            },
            ureq::Error::Io(error) => self.unreachable(error.to_string()),
            other => self.unreachable(other.to_string()),
        })
    }

    fn read_body(
        &self,
        path: &str,
        response: http::Response<Body>,
    ) -> Result<Vec<u8>, ClientError> {
        let mut bytes = Vec::new();
        let reader = response.into_body().into_reader();
        reader
            .take(RESPONSE_BYTES_MAX)
            .read_to_end(&mut bytes)
            .map_err(|error| ClientError::Unreadable {
                url: self.url_of(path),
                why: error.to_string(),
            })?;
        Ok(bytes)
    }

    fn url_of(&self, path: &str) -> String {
        format!("{}{path}", self.url)
    }

    fn unreachable(&self, why: String) -> ClientError {
        let url = self.url.clone();
        let why = match self.agent.config().proxy() {
            Some(proxy) => format!(
                "{why}, through the proxy {}:{}; to connect directly, add the host to no_proxy",
                proxy.host(),
                proxy.port()
            ),
            None => why,
        };
        ClientError::Unreachable { url, why }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn an_address_without_a_scheme_is_refused() {
        let refused = Client::new(ClientOptions {
            url: "localhost:15672".into(),
            credentials: None,
            timeout: None,
            certificates: Vec::new(),
            insecure: false,
        });
        assert_matches!(refused, Err(ClientError::Options(_)));
    }
}
