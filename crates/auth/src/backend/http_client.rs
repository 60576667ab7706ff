//! The HTTP/1.1 client of the back ends, with limits on time, response size and connections.
//!
//! It follows no redirects and uses no proxy, so credentials go only to the configured server.
//! The pool is that of `hyper-util`. `reqwest` and `ureq` cannot check a connection without a request.

use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker_core::secrets::without_secrets;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::{Method, Request, Uri, header};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use percent_encoding::percent_decode_str;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};
use tls::{OutgoingTls, OutgoingTlsOptions, TlsError};
use tokio::sync::Semaphore;
use tower::ServiceExt;
use url::{Position, Url};

/// The most concurrent requests of one client. Further ones wait, within their timeout.
const REQUESTS_MAX: usize = 64;

/// The most connections to one server that are kept for later requests.
const IDLE_CONNECTIONS_MAX: usize = 16;

/// An idle connection is not reused after this time, because a firewall may have dropped it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// An absolute `http` or `https` URL. Its user name and password are sent as Basic authentication.
/// It is displayed without them and without its query.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct HttpUrl {
    url: Url,
    /// The value of the header `Authorization`.
    authorization: Option<String>,
}

impl HttpUrl {
    /// Returns whether the scheme is `https`.
    pub(super) fn is_https(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// Returns the URL with these parameters encoded and added to its query.
    pub(super) fn with_parameters(&self, parameters: &[(&str, &[u8])]) -> Self {
        let added = form_encoded(parameters);
        let query = format!("{}&{added}", self.url.query().unwrap_or_default());
        let query = Some(query.trim_matches('&')).filter(|query| !query.is_empty());
        let mut extended = self.clone();
        extended.url.set_query(query);
        extended
    }

    /// Returns whether the URL has a user name or a password.
    pub(super) fn has_login(&self) -> bool {
        self.authorization.is_some()
    }

    /// Returns the URL with this user name and password.
    // rfc 7617
    pub(super) fn with_login(mut self, user: &[u8], password: &[u8]) -> Self {
        let login = [user, password].join(&b':');
        self.authorization = Some(format!("Basic {}", BASE64_STANDARD.encode(login)));
        self
    }

    /// Returns the URL without its login, up to the end of a part.
    fn up_to(&self, end: Position) -> String {
        let rest = &self.url[Position::BeforeHost..end];
        format!("{}://{rest}", self.url.scheme())
    }
}

impl FromStr for HttpUrl {
    type Err = HttpError;

    fn from_str(text: &str) -> Result<Self, HttpError> {
        // `Url` alone would repair a text such as `http:host`, as browsers do.
        let uri: Uri = text.parse().map_err(|_| HttpError::InvalidUrl)?;
        let url = Url::parse(text).map_err(|_| HttpError::InvalidUrl)?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(HttpError::InvalidUrl);
        }
        let [user, password] = [url.username(), url.password().unwrap_or_default()]
            .map(|part| percent_decode_str(part).collect::<Vec<u8>>());
        let parsed = Self {
            url,
            authorization: None,
        };
        if user.is_empty() && password.is_empty() {
            return Ok(parsed);
        }
        Ok(parsed.with_login(&user, &password))
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A password with an unescaped slash can be parsed as a port and a path.
        f.write_str(&without_secrets(&self.up_to(Position::AfterPath)))
    }
}

impl fmt::Debug for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn form_encoded(parameters: &[(&str, &[u8])]) -> String {
    let encode = |bytes: &[u8]| form_urlencoded::byte_serialize(bytes).collect::<String>();
    let pairs = parameters
        .iter()
        .map(|(name, value)| format!("{}={}", encode(name.as_bytes()), encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// A complete response, with any status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpResponse {
    /// The status code.
    pub(super) status: u16,
    /// The body.
    pub(super) body: Vec<u8>,
}

/// Why there is no response. The text does not name the URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HttpError {
    /// The text is not a usable URL.
    #[error("expected an http:// or https:// URL, with any user name and password percent-encoded")]
    InvalidUrl,
    /// The URL with its parameters is too long to be sent.
    #[error("the request's URL is too long")]
    UrlTooLong,
    /// The connection or the TLS handshake failed.
    #[error("cannot connect: {0}")]
    Connect(String),
    /// The connection broke, or the response is not HTTP.
    #[error("the request failed: {0}")]
    Request(String),
    /// The timeout expired.
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    /// The body exceeds the limit.
    #[error("the response is larger than the limit of {0} bytes")]
    TooLarge(usize),
}

type Connector = HttpsConnector<HttpConnector>;

/// Sends requests, and keeps connections open between them.
pub(super) struct HttpClient {
    timeout: Duration,
    body_bytes_max: usize,
    has_tls: bool,
    permits: Semaphore,
    connector: Connector,
    pooled: Client<Connector, String>,
    /// Opens a connection for each request.
    unpooled: Client<Connector, String>,
}

impl HttpClient {
    /// Creates a client. It needs no runtime and opens no connection yet.
    ///
    /// `timeout` is the time for a whole request, from connecting to the end of the response.
    /// Without `tls`, only `http` URLs can be used.
    ///
    /// # Errors
    /// A certificate or key file cannot be used.
    pub(super) fn new(
        timeout: Duration,
        body_bytes_max: usize,
        tls: Option<OutgoingTlsOptions>,
    ) -> Result<Self, TlsError> {
        let config = match &tls {
            Some(options) => OutgoingTls::load(options)?.config(),
            None => ClientConfig::builder_with_provider(default_provider().into())
                .with_safe_default_protocol_versions()
                .expect("the default provider supports the default versions")
                .with_root_certificates(RootCertStore::empty())
                .with_no_client_auth()
                .into(),
        };
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let connector = Connector::from((tcp, config));
        let keeping = |connections: usize| -> Client<Connector, String> {
            Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_TIME_MAX)
                .pool_max_idle_per_host(connections)
                .build(connector.clone())
        };
        Ok(Self {
            timeout,
            body_bytes_max,
            has_tls: tls.is_some(),
            permits: Semaphore::new(REQUESTS_MAX),
            pooled: keeping(IDLE_CONNECTIONS_MAX),
            unpooled: keeping(0),
            connector,
        })
    }

    /// Sends a `GET` request.
    ///
    /// # Errors
    /// There is no complete response within the limits.
    pub(super) async fn get(&self, url: &HttpUrl) -> Result<HttpResponse, HttpError> {
        self.within_timeout(self.send(url, None)).await
    }

    /// Sends a `POST` request with a URL-encoded form. It is sent once more if the connection
    /// breaks before the response begins.
    ///
    /// # Errors
    /// There is no complete response within the limits.
    pub(super) async fn post_form(
        &self,
        url: &HttpUrl,
        form: &[(&str, &[u8])],
    ) -> Result<HttpResponse, HttpError> {
        let form = form_encoded(form);
        self.within_timeout(self.send(url, Some(&form))).await
    }

    /// Checks that the URL's server accepts a connection, without sending a request.
    ///
    /// # Errors
    /// The connection or the TLS handshake fails.
    pub(super) async fn check_connection(&self, url: &HttpUrl) -> Result<(), HttpError> {
        let connecting = self.connector.clone().oneshot(self.uri(url)?);
        self.within_timeout(async move {
            let connected = connecting.await.map(drop);
            connected.map_err(|error| HttpError::Connect(cause(&*error)))
        })
        .await
    }

    async fn within_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, HttpError>>,
    ) -> Result<T, HttpError> {
        let finished = tokio::time::timeout(self.timeout, work).await;
        finished.unwrap_or(Err(HttpError::TimedOut(self.timeout)))
    }

    async fn send(&self, url: &HttpUrl, form: Option<&str>) -> Result<HttpResponse, HttpError> {
        // The semaphore is never closed, so this always holds a permit.
        let _permit = self.permits.acquire().await;
        let first = self.pooled.request(self.request(url, form)?);
        let response = match first.await {
            // The server may have closed an idle connection, so that failure is not final.
            Err(error) if !error.is_connect() => {
                let second = self.unpooled.request(self.request(url, form)?);
                second.await
            }
            response => response,
        };
        let response = response.map_err(|error| {
            if error.is_connect() {
                HttpError::Connect(cause(&error))
            } else {
                HttpError::Request(cause(&error))
            }
        })?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), self.body_bytes_max);
        match body.collect().await {
            Ok(body) => Ok(HttpResponse {
                status,
                body: body.to_bytes().to_vec(),
            }),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(HttpError::TooLarge(self.body_bytes_max))
            }
            Err(error) => Err(HttpError::Request(cause(&*error))),
        }
    }

    fn uri(&self, url: &HttpUrl) -> Result<Uri, HttpError> {
        if url.is_https() && !self.has_tls {
            return Err(HttpError::Connect("TLS is not configured".to_owned()));
        }
        // Every part was parsed or encoded here, so only the length can be invalid.
        let text = url.up_to(Position::AfterQuery);
        text.parse().map_err(|_| HttpError::UrlTooLong)
    }

    fn request(&self, url: &HttpUrl, form: Option<&str>) -> Result<Request<String>, HttpError> {
        let mut request = Request::builder()
            .uri(self.uri(url)?)
            .header(header::ACCEPT, "*/*")
            .header(header::USER_AGENT, "SluiceMQ");
        if let Some(authorization) = &url.authorization {
            request = request.header(header::AUTHORIZATION, authorization.as_str());
        }
        if form.is_some() {
            request = request
                .method(Method::POST)
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        let request = request.body(form.unwrap_or_default().to_owned());
        request.map_err(|error| HttpError::Request(error.to_string()))
    }
}

/// Returns the text of the innermost error. The outer ones name only the step that failed.
fn cause(error: &dyn Error) -> String {
    match error.source() {
        Some(source) => cause(source),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::mock_http;

    #[test]
    fn parameters_cannot_add_other_parameters_and_are_not_displayed() {
        let url: HttpUrl = "https://[::1]:8443/auth?realm=a".parse().expect("a URL");
        let url = url.with_parameters(&[("username", b"a&tags=admin #\xff")]);
        assert_eq!(
            url.up_to(Position::AfterQuery),
            "https://[::1]:8443/auth?realm=a&username=a%26tags%3Dadmin+%23%FF"
        );
        assert_eq!(url.to_string(), "https://[::1]:8443/auth");
    }

    #[tokio::test]
    async fn a_login_is_sent_as_basic_authentication_and_is_not_displayed() {
        let address = mock_http::serve(|request| (200, request.to_owned())).await;
        let client = HttpClient::new(Duration::from_secs(60), 4096, None).expect("a client");
        let text = format!("http://svc:k%40y:1@{address}/user");
        let url: HttpUrl = text.parse().expect("a URL");
        let expected = format!(
            "authorization: Basic {}\r\n",
            BASE64_STANDARD.encode("svc:k@y:1")
        );
        let got = client.get(&url.with_parameters(&[])).await;
        let posted = client.post_form(&url, &[]).await;
        for response in [got, posted] {
            let request = String::from_utf8(response.expect("a response").body).expect("text");
            assert!(request.contains(&expected), "{request}");
            assert!(
                request.contains(&format!("host: {address}\r\n")),
                "{request}"
            );
        }
        assert_eq!(format!("{url:?}"), format!("http://{address}/user"));
        let unescaped: HttpUrl = "http://svc:1/key@localhost/".parse().expect("a URL");
        assert!(!unescaped.to_string().contains("key"));
    }

    #[tokio::test]
    async fn each_limit_has_its_error() {
        let address = mock_http::serve(|_| (200, "x".repeat(11))).await;
        let client = HttpClient::new(Duration::from_secs(60), 10, None).expect("a client");
        let url: HttpUrl = format!("http://{address}/").parse().expect("a URL");
        assert_eq!(client.get(&url).await, Err(HttpError::TooLarge(10)));
        let name = vec![b'a'; 70_000];
        let long = url.with_parameters(&[("username", name.as_slice())]);
        assert_eq!(client.get(&long).await, Err(HttpError::UrlTooLong));
        let secure: HttpUrl = format!("https://{address}/").parse().expect("a URL");
        let refusal = HttpError::Connect("TLS is not configured".to_owned());
        assert_eq!(client.check_connection(&secure).await, Err(refusal));
    }

    #[test]
    fn only_absolute_urls_are_accepted() {
        for text in [
            "",
            "/auth",
            "http:localhost",
            "ftp://localhost/",
            "http://user:sec/ret@localhost/",
            "http://user:secret@/",
            "http://localhost:99999/",
        ] {
            assert_eq!(text.parse::<HttpUrl>(), Err(HttpError::InvalidUrl));
        }
    }
}
