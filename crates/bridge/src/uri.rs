//! The URIs of links, with the query parameters that RabbitMQ defines for them.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use amqp_client::{ClientOptions, Endpoint, Mechanism, Password, Uri, UriError};
use broker_core::VhostName;

/// The client property `product` of links.
pub(crate) const PRODUCT: &str = "SluiceMQ";

const URI_BYTES_MAX: usize = 16_384;

const AMBIGUOUS_PASSWORD: &str = "it has an @ after a / or ?; encode @, / and ? in the password, \
                                  the vhost and the query as %40, %2F and %3F";

/// The address of one end of a link. Without a host it means this broker. `Display` and `Debug` omit
/// the login and the query.
#[derive(Clone, PartialEq, Eq)]
pub struct LinkUri {
    uri: Uri,
    options: ClientOptions,
}

impl LinkUri {
    /// Returns whether it means this broker.
    pub fn is_local(&self) -> bool {
        self.uri.host.is_none()
    }

    /// Returns the vhost, or `default` if the URI has no path.
    pub fn vhost(&self, default: &str) -> VhostName {
        VhostName::new(self.uri.vhost.as_deref().unwrap_or(default))
    }

    /// Makes it mean this broker, whatever its host is.
    pub fn make_local(&mut self) {
        self.uri.host = None;
    }

    /// Replaces the password.
    pub fn set_password(&mut self, password: String) {
        self.uri.password = Some(Password(password));
    }

    /// Returns how to connect, or `None` if it means this broker.
    pub(crate) fn remote(&self, default_vhost: &str) -> Option<(Endpoint, ClientOptions)> {
        Some((
            Endpoint::of(&self.uri, default_vhost)?,
            self.options.clone(),
        ))
    }
}

/// The error says what is wrong without quoting the URI.
impl FromStr for LinkUri {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > URI_BYTES_MAX {
            return Err(format!("it is longer than {URI_BYTES_MAX} bytes"));
        }
        let uri: Uri = text.parse().map_err(|error| match error {
            UriError::Scheme(_) => "it must start with amqp:// or amqps://".to_owned(),
            UriError::Port(_) => "the port is not a number up to 65535".to_owned(),
            UriError::Percent(_) => "a % is not part of an encoded character".to_owned(),
            other => other.to_string(),
        })?;
        // The end of a password such as `a@b/c` would be shown as the host and the vhost.
        let behind_host = text
            .splitn(3, '/')
            .last()
            .and_then(|rest| rest.split_once(['/', '?']));
        if uri.password.is_some() && behind_host.is_some_and(|(_, rest)| rest.contains('@')) {
            return Err(AMBIGUOUS_PASSWORD.to_owned());
        }
        let options = options_of(&uri.query)?;
        Ok(Self { uri, options })
    }
}

impl fmt::Display for LinkUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.uri, f)
    }
}

impl fmt::Debug for LinkUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.uri, f)
    }
}

/// Returns whether an end with these URIs may be another broker. It has none if its URI is a secret.
pub(crate) fn may_be_remote(uris: &[LinkUri]) -> bool {
    uris.is_empty() || !uris.iter().all(LinkUri::is_local)
}

// rabbitmq: unknown keys are ignored, and files are not read until the link connects
fn options_of(query: &[(String, String)]) -> Result<ClientOptions, String> {
    let mut options = ClientOptions::new(PRODUCT);
    options.has_uncounted_requeues = true;
    let (mut certificate, mut private_key) = (None, None);
    let mut mechanisms = Vec::new();
    for (key, value) in query {
        let invalid = |expected: &str| format!("the query parameter {key} must be {expected}");
        match (key.as_str(), value.as_str()) {
            ("heartbeat", _) => options.heartbeat_seconds = number(key, value)?,
            ("connection_timeout", _) => {
                let ms: u32 = number(key, value)?;
                options.connect_timeout = Duration::from_millis(ms.into());
            }
            ("channel_max", _) => options.channel_max = number(key, value)?,
            ("frame_max", _) => options.frame_bytes_max = number(key, value)?,
            ("auth_mechanism", name) => {
                let mechanism = Mechanism::from_name(name);
                mechanisms.push(mechanism.ok_or_else(|| invalid("plain, amqplain or external"))?);
            }
            ("cacertfile", path) => options.tls.authorities = Some(path.into()),
            ("certfile", path) => certificate = Some(PathBuf::from(path)),
            ("keyfile", path) => private_key = Some(PathBuf::from(path)),
            ("password", _) => options.tls.key_password = Some(Password(value.clone())),
            ("verify", "verify_peer") => options.tls.insecure = false,
            ("verify", "verify_none") => options.tls.insecure = true,
            ("verify", _) => return Err(invalid("verify_peer or verify_none")),
            ("server_name_indication", "disable") => options.tls.without_server_name = true,
            ("server_name_indication", _) => options.tls.server_name = Some(value.clone()),
            ("depth", _) => options.tls.intermediates_max = Some(number(key, value)?),
            ("count_requeues", "true") => options.has_uncounted_requeues = false,
            ("count_requeues", "false") => options.has_uncounted_requeues = true,
            ("count_requeues", _) => return Err(invalid("true or false")),
            _ => {}
        }
    }
    if !mechanisms.is_empty() {
        options.mechanisms = mechanisms;
    }
    // One file may hold both the certificate and its key.
    let private_key = private_key.or_else(|| certificate.clone());
    options.tls.identity = certificate.zip(private_key);
    Ok(options)
}

fn number<N: FromStr>(key: &str, value: &str) -> Result<N, String> {
    let invalid = |_| format!("the query parameter {key} is not a number in its range");
    value.parse().map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_sets_the_options_and_unknown_keys_are_ignored() {
        let text = "amqps://u:p@h/v?heartbeat=5&x=1&auth_mechanism=external&certfile=/c\
                    &verify=verify_none&server_name_indication=n";
        let uri: LinkUri = text.parse().unwrap();
        assert_eq!(uri.to_string(), "amqps://h/v");
        let (endpoint, options) = uri.remote("/").unwrap();
        assert_eq!((endpoint.port, endpoint.vhost.as_str()), (5671, "v"));
        assert_eq!(options.heartbeat_seconds, 5);
        assert_eq!(options.mechanisms, [Mechanism::External]);
        assert_eq!(options.tls.identity, Some(("/c".into(), "/c".into())));
        assert!(options.tls.insecure);
        assert_eq!(options.tls.server_name.as_deref(), Some("n"));
    }

    #[test]
    fn errors_do_not_quote_the_uri() {
        for text in [
            "secret",
            "amqp://u:secret",
            "amqp://u:%secret@h",
            "amqp://u:a@b/secret@h",
            "amqp://u:a@secret?b@h",
            "amqp://h/a/secret",
            "amqp://h?heartbeat=secret",
            "amqp://h?verify=secret",
            "amqp://h?count_requeues=secret",
        ] {
            let error = text.parse::<LinkUri>().unwrap_err();
            assert!(
                !error.contains("secret") && !error.contains("%se"),
                "{error}"
            );
        }
    }
}
