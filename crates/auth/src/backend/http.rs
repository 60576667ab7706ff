//! The HTTP back end: a web service answers `allow` or `deny` to every login and permission check.
//! The protocol is that of RabbitMQ's plugin `rabbitmq_auth_backend_http`.

use std::time::Duration;

use async_trait::async_trait;
use broker_core::grants::{AccessRequest, has_administrator_tag};
use settings::{AuthHttp, HttpMethod};

use super::{
    Authorizer, Backend, BackendError, HttpClient, HttpError, HttpResponse, HttpUrl, Identity,
    Login, RemoteUser, tls_options,
};

/// The size limit of an answer.
const ANSWER_BYTES_MAX: usize = 16 << 10;

/// The reason after `deny` is cut to this many characters.
const REASON_CHARS_MAX: usize = 200;

/// The statuses with which a working service rejects one request, such as a request that is too
/// large. They count as `deny`, so that a client cannot make the back end appear to be down.
const REJECTIONS: [u16; 6] = [400, 401, 403, 413, 414, 431];

/// Asks the web service of `auth_http`.
pub struct HttpBackend {
    user_url: HttpUrl,
    /// If unset, access to every vhost is refused.
    vhost_url: Option<HttpUrl>,
    /// If unset, access to every queue and exchange is refused.
    resource_url: Option<HttpUrl>,
    /// If unset, every routing key is allowed.
    topic_url: Option<HttpUrl>,
    method: HttpMethod,
    timeout: Duration,
    client: HttpClient,
}

#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// Has the tags, which only the answer to a login has.
    Allow(Vec<Box<str>>),
    /// Has what the service answered.
    Deny(String),
}

impl HttpBackend {
    /// The back end's name in `auth.backends`.
    pub const NAME: &'static str = "http";

    /// Creates the back end. It opens no connection yet.
    ///
    /// # Errors
    /// A URL, a certificate or a key file cannot be used.
    pub fn new(section: &AuthHttp) -> Result<Self, String> {
        let url = |key: &str, text: &Option<String>| {
            let parsed = text.as_deref().map(str::parse::<HttpUrl>).transpose();
            parsed.map_err(|error| format!("{key}: {error}"))
        };
        let user_url = url("user_url", &section.user_url)?.ok_or("user_url is not set")?;
        let vhost_url = url("vhost_url", &section.vhost_url)?;
        let resource_url = url("resource_url", &section.resource_url)?;
        let topic_url = url("topic_url", &section.topic_url)?;
        let others = [&vhost_url, &resource_url, &topic_url];
        let uses_tls = user_url.is_https() || others.into_iter().flatten().any(HttpUrl::is_https);
        let tls = tls_options(
            &section.authorities,
            &section.certificate,
            &section.private_key,
            &section.key_password,
        );
        let timeout = section.timeout.as_duration();
        let client = HttpClient::new(timeout, ANSWER_BYTES_MAX, uses_tls.then_some(tls));
        Ok(Self {
            user_url,
            vhost_url,
            resource_url,
            topic_url,
            method: section.method,
            timeout,
            client: client.map_err(|error| error.to_string())?,
        })
    }

    async fn ask(
        &self,
        url: &HttpUrl,
        parameters: &[(&str, &[u8])],
    ) -> Result<Answer, BackendError> {
        let response = match self.method {
            HttpMethod::Post => self.client.post_form(url, parameters).await,
            HttpMethod::Get => self.client.get(&url.with_parameters(parameters)).await,
        };
        let answer = match response {
            Ok(response) => parse_answer(&response),
            Err(error @ HttpError::UrlTooLong) => {
                return Err(BackendError::Inapplicable(error.to_string()));
            }
            Err(error) => Err(error.to_string()),
        };
        answer.map_err(|error| BackendError::Unavailable(format!("{url}: {error}")))
    }
}

#[async_trait]
impl Backend for HttpBackend {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn timeout(&self) -> Option<Duration> {
        Some(self.timeout)
    }

    fn is_cacheable(&self) -> bool {
        true
    }

    async fn login(&self, login: &Login) -> Result<Identity, BackendError> {
        login.check_not_empty()?;
        let mut parameters = vec![("username", login.user.as_bytes())];
        if let Some(password) = &login.secret {
            parameters.push(("password", password.as_slice()));
        }
        let url = &self.user_url;
        match self.ask(url, &parameters).await? {
            Answer::Allow(tags) => Ok(Identity {
                user: login.user.clone(),
                tags,
                expires_at_ms: None,
                authorizer: Authorizer::Remote,
                explanation: vec![format!("{url} answered allow")],
            }),
            Answer::Deny(answer) => Err(BackendError::Refused(format!("{url} answered {answer}"))),
        }
    }

    async fn allows(
        &self,
        user: &RemoteUser,
        request: &AccessRequest<'_>,
    ) -> Result<bool, BackendError> {
        let url = match request {
            AccessRequest::Vhost { .. } => &self.vhost_url,
            AccessRequest::Resource { .. } => &self.resource_url,
            AccessRequest::Topic { .. } => &self.topic_url,
            // The protocol has no such question.
            AccessRequest::EveryQueue { .. } => return Ok(has_administrator_tag(&user.tags)),
        };
        let Some(url) = url else {
            return Ok(matches!(request, AccessRequest::Topic { .. }));
        };
        let texts = request_parameters(user, request);
        let mut parameters = Vec::new();
        for (name, value) in &texts {
            parameters.push((*name, value.as_bytes()));
        }
        let answer = self.ask(url, &parameters).await?;
        Ok(matches!(answer, Answer::Allow(_)))
    }

    async fn check_health(&self) -> Result<(), String> {
        let url = &self.user_url;
        let connected = self.client.check_connection(url).await;
        connected.map_err(|error| format!("{url}: {error}"))
    }
}

fn request_parameters(
    user: &RemoteUser,
    request: &AccessRequest<'_>,
) -> Vec<(&'static str, String)> {
    let mut parameters = vec![
        ("username", user.name.clone()),
        ("vhost", request.vhost().to_owned()),
        ("tags", user.tags.join(" ")),
    ];
    match request {
        AccessRequest::Vhost { .. } => {
            parameters.push(("ip", user.address.to_canonical().to_string()));
        }
        AccessRequest::Resource {
            kind,
            name,
            permission,
            ..
        } => parameters.extend([
            ("resource", kind.to_string()),
            ("name", name.to_string()),
            ("permission", permission.to_string()),
        ]),
        AccessRequest::Topic {
            vhost,
            exchange,
            routing_key,
            permission,
        } => parameters.extend([
            ("resource", "topic".to_owned()),
            ("name", exchange.to_string()),
            ("permission", permission.to_string()),
            ("routing_key", routing_key.to_string()),
            ("variable_map.username", user.name.clone()),
            ("variable_map.vhost", vhost.to_string()),
        ]),
        AccessRequest::EveryQueue { .. } => {}
    }
    parameters
}

/// An error never quotes the body, because an error page may repeat the request's password.
fn parse_answer(response: &HttpResponse) -> Result<Answer, String> {
    match response.status {
        200 | 201 => {}
        status if REJECTIONS.contains(&status) => {
            return Ok(Answer::Deny(format!("status {status}")));
        }
        status => return Err(format!("expected status 200, but got {status}")),
    }
    let body = String::from_utf8_lossy(&response.body);
    let body = body.trim();
    let (word, rest) = body.split_once(char::is_whitespace).unwrap_or((body, ""));
    if word.eq_ignore_ascii_case("allow") {
        let tags = rest.split_whitespace();
        let tags = tags.map(|tag| tag.to_lowercase().into_boxed_str());
        Ok(Answer::Allow(tags.collect()))
    } else if word.eq_ignore_ascii_case("deny") {
        let answer: String = body.chars().take(REASON_CHARS_MAX).collect();
        Ok(Answer::Deny(format!("{answer:?}")))
    } else {
        Err("expected the answer allow or deny".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(status: u16, body: &str) -> Result<Answer, String> {
        let body = body.as_bytes().to_vec();
        parse_answer(&HttpResponse { status, body })
    }

    #[test]
    fn only_the_word_allow_with_a_status_of_success_allows() {
        let tags = vec!["monitoring".into(), "management".into()];
        assert_eq!(
            parse(200, "ALLOW Monitoring  management\n"),
            Ok(Answer::Allow(tags))
        );
        assert_eq!(parse(201, " allow"), Ok(Answer::Allow(Vec::new())));
        assert_eq!(
            parse(200, "deny locked\nout"),
            Ok(Answer::Deny(r#""deny locked\nout""#.to_owned()))
        );
        assert_eq!(
            parse(403, "allow"),
            Ok(Answer::Deny("status 403".to_owned()))
        );
        for (status, body) in [(200, "allowed"), (200, ""), (302, "allow"), (500, "allow")] {
            assert!(parse(status, body).is_err(), "{status} {body}");
        }
    }
}
