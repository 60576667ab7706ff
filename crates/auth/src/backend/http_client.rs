//! The HTTP/1.1 client of the back ends, with limits on time, response size and connections.
//!
//! It follows no redirects and uses no proxy, so credentials go only to the configured server.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::str::FromStr;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker_core::secrets::without_secrets;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, Request, Response, Uri, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use tls::{OutgoingTls, OutgoingTlsOptions, TlsError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// The most concurrent requests of one client. Further ones wait, within their timeout.
const REQUESTS_MAX: usize = 64;

/// The most connections that are kept for later requests.
const IDLE_CONNECTIONS_MAX: usize = 16;

/// An idle connection is not reused after this time, because a firewall may have dropped it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// An absolute `http` or `https` URL. Its user name and password are sent as Basic authentication.
/// It is displayed without them and without its query.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct HttpUrl {
    server: Server,
    /// The host and port as they were written.
    authority: String,
    path: String,
    query: String,
    /// The value of the header `Authorization`.
    authorization: Option<String>,
}

#[derive(Clone, PartialEq, Eq)]
struct Server {
    is_https: bool,
    /// A DNS name, or an IP address without brackets.
    host: String,
    port: u16,
}

impl HttpUrl {
    /// Returns whether the scheme is `https`.
    pub(super) fn is_https(&self) -> bool {
        self.server.is_https
    }

    /// Returns the URL with these parameters encoded and added to its query.
    pub(super) fn with_parameters(&self, parameters: &[(&str, &[u8])]) -> Self {
        let mut url = self.clone();
        if !url.query.is_empty() && !parameters.is_empty() {
            url.query.push('&');
        }
        url.query.push_str(&form_encoded(parameters));
        url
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

    fn target(&self) -> String {
        if self.query.is_empty() {
            self.path.clone()
        } else {
            format!("{}?{}", self.path, self.query)
        }
    }
}

impl FromStr for HttpUrl {
    type Err = HttpError;

    fn from_str(text: &str) -> Result<Self, HttpError> {
        let uri: Uri = text.parse().map_err(|_| HttpError::InvalidUrl)?;
        let (is_https, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(HttpError::InvalidUrl),
        };
        let authority = uri.authority().ok_or(HttpError::InvalidUrl)?;
        let host = authority.host();
        let (login, address) = match authority.as_str().rsplit_once('@') {
            Some((login, address)) => (Some(login), address),
            None => (None, authority.as_str()),
        };
        // This refuses a port that is out of range.
        let port = match address.strip_prefix(host) {
            Some("") => Some(default_port),
            Some(rest) => rest.strip_prefix(':').and_then(|port| port.parse().ok()),
            None => None,
        };
        let port = port.filter(|_| !host.is_empty());
        let url = Self {
            server: Server {
                is_https,
                host: host.trim_matches(['[', ']']).to_owned(),
                port: port.ok_or(HttpError::InvalidUrl)?,
            },
            authority: address.to_owned(),
            path: uri.path().to_owned(),
            query: uri.query().unwrap_or_default().to_owned(),
            authorization: None,
        };
        let Some(login) = login else {
            return Ok(url);
        };
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let decoded = |part: &str| percent_decode_str(part).collect::<Vec<u8>>();
        Ok(url.with_login(&decoded(user), &decoded(password)))
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https() { "https" } else { "http" };
        // A password with an unescaped slash can be parsed as a port and a path.
        let text = format!("{scheme}://{}{}", self.authority, self.path);
        f.write_str(&without_secrets(&text))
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

struct IdleConnection {
    server: Server,
    sender: SendRequest<String>,
    since: Instant,
}

/// Sends requests, and keeps connections open between them.
pub(super) struct HttpClient {
    timeout: Duration,
    body_bytes_max: usize,
    tls: Option<OutgoingTls>,
    permits: Semaphore,
    idle: Mutex<Vec<IdleConnection>>,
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
        Ok(Self {
            timeout,
            body_bytes_max,
            tls: tls.as_ref().map(OutgoingTls::load).transpose()?,
            permits: Semaphore::new(REQUESTS_MAX),
            idle: Mutex::default(),
        })
    }

    /// Sends a `GET` request.
    ///
    /// # Errors
    /// There is no complete response within the limits.
    pub(super) async fn get(&self, url: &HttpUrl) -> Result<HttpResponse, HttpError> {
        self.within_timeout(self.send(url, None)).await
    }

    /// Sends a `POST` request with a URL-encoded form. It is sent again if a reused connection
    /// turns out to be closed.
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
        let connected = self.within_timeout(self.connect(&url.server)).await;
        connected.map(drop)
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
        // The server may have closed an idle connection, so a failure on one is not final.
        if let Some(mut sender) = self.take_idle(&url.server)
            && let Ok(response) = exchange(&mut sender, request(url, form)?).await
        {
            return self.finish(url, sender, response).await;
        }
        let request = request(url, form)?;
        let mut sender = self.connect(&url.server).await?;
        let response = exchange(&mut sender, request).await.map_err(failed)?;
        self.finish(url, sender, response).await
    }

    /// Reads the body, and keeps the connection for the next request.
    async fn finish(
        &self,
        url: &HttpUrl,
        sender: SendRequest<String>,
        response: Response<Incoming>,
    ) -> Result<HttpResponse, HttpError> {
        let status = response.status().as_u16();
        let (mut incoming, mut body) = (response.into_body(), Vec::new());
        while let Some(frame) = poll_fn(|context| Pin::new(&mut incoming).poll_frame(context)).await
        {
            let data = frame.map_err(failed)?.into_data().unwrap_or_default();
            if body.len() + data.len() > self.body_bytes_max {
                return Err(HttpError::TooLarge(self.body_bytes_max));
            }
            body.extend_from_slice(&data);
        }
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push(IdleConnection {
                server: url.server.clone(),
                sender,
                since: Instant::now(),
            });
        }
        Ok(HttpResponse { status, body })
    }

    fn take_idle(&self, server: &Server) -> Option<SendRequest<String>> {
        let mut idle = self.idle.lock();
        idle.retain(|kept| !kept.sender.is_closed() && kept.since.elapsed() < IDLE_TIME_MAX);
        let newest = idle.iter().rposition(|kept| kept.server == *server)?;
        Some(idle.remove(newest).sender)
    }

    async fn connect(&self, server: &Server) -> Result<SendRequest<String>, HttpError> {
        let refused = |error: std::io::Error| HttpError::Connect(error.to_string());
        let address = (server.host.as_str(), server.port);
        let stream = TcpStream::connect(address).await.map_err(refused)?;
        stream.set_nodelay(true).map_err(refused)?;
        match (server.is_https, &self.tls) {
            (false, _) => start_http(stream).await,
            (true, Some(tls)) => {
                let stream = tls.connect(stream, &server.host).await.map_err(refused)?;
                start_http(stream).await
            }
            (true, None) => Err(HttpError::Connect("TLS is not configured".to_owned())),
        }
    }
}

/// Starts the task that drives a connection. It ends when the returned sender is dropped.
async fn start_http(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<String>, HttpError> {
    let (sender, connection) = http1::handshake::<_, String>(TokioIo::new(stream))
        .await
        .map_err(failed)?;
    tokio::spawn(connection);
    Ok(sender)
}

async fn exchange(
    sender: &mut SendRequest<String>,
    request: Request<String>,
) -> hyper::Result<Response<Incoming>> {
    sender.ready().await?;
    sender.send_request(request).await
}

fn request(url: &HttpUrl, form: Option<&str>) -> Result<Request<String>, HttpError> {
    let mut request = Request::builder()
        .uri(url.target())
        .header(header::HOST, url.authority.as_str())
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
    // Every part was parsed or encoded here, so only the length can be invalid.
    let body = form.unwrap_or_default().to_owned();
    request.body(body).map_err(|_| HttpError::UrlTooLong)
}

fn failed(error: hyper::Error) -> HttpError {
    match std::error::Error::source(&error) {
        Some(cause) => HttpError::Request(format!("{error}: {cause}")),
        None => HttpError::Request(error.to_string()),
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
            url.target(),
            "/auth?realm=a&username=a%26tags%3Dadmin+%23%FF"
        );
        assert_eq!(url.to_string(), "https://[::1]:8443/auth");
        assert_eq!((url.server.host.as_str(), url.server.port), ("::1", 8443));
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

    #[test]
    fn only_absolute_urls_are_accepted() {
        for text in [
            "",
            "/auth",
            "ftp://localhost/",
            "http://user:sec/ret@localhost/",
            "http://user:secret@/",
            "http://localhost:99999/",
        ] {
            assert_eq!(text.parse::<HttpUrl>(), Err(HttpError::InvalidUrl));
        }
    }
}
