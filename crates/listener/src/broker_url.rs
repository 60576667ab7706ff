//! The address of a broker together with a login.

use std::fmt;

use amq_protocol::uri::{AMQPScheme, AMQPUri};
use serde::Deserialize;

/// A URL of the form `amqp://USER:PASSWORD@HOST:PORT/VHOST`. Its `Debug` form has no password.
///
/// The user and password default to `guest`, and the virtual host to `/`. The query may set
/// `heartbeat` (seconds), `frame_max`, `channel_max` and `auth_mechanism`.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct BrokerUrl(String);

const QUERY_KEYS: [&str; 4] = ["heartbeat", "frame_max", "channel_max", "auth_mechanism"];

impl BrokerUrl {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Parses the URL. The error never contains the password.
    pub(crate) fn parse(&self) -> Result<AMQPUri, String> {
        let Some(("amqp" | "amqps", rest)) = self.0.split_once("://") else {
            return Err("expected amqp://USER:PASSWORD@HOST:PORT/VHOST".into());
        };
        let mut uri: AMQPUri = self.0.parse()?;
        // Built without TLS, lapin would send the password in plain text.
        if uri.scheme == AMQPScheme::AMQPS && !cfg!(feature = "tls") {
            return Err("amqps needs the feature `tls` of sluicemq-listener".into());
        }
        // lapin ignores unknown parameters.
        let query = rest.split_once('?').map_or("", |(_, query)| query);
        let mut keys = query
            .split_terminator('&')
            .flat_map(|pair| pair.split('=').next());
        if keys.any(|key| !QUERY_KEYS.contains(&key)) {
            return Err(format!("the query may only set {}", QUERY_KEYS.join(", ")));
        }
        if uri.vhost.is_empty() {
            uri.vhost = "/".into();
        }
        Ok(uri)
    }
}

/// Returns `user@host:port/vhost`, for messages.
pub(crate) fn describe(uri: &AMQPUri) -> String {
    let authority = &uri.authority;
    let vhost = uri.vhost.trim_start_matches('/');
    let user = &authority.userinfo.username;
    format!("{user}@{}:{}/{vhost}", authority.host, authority.port)
}

impl<T: Into<String>> From<T> for BrokerUrl {
    fn from(url: T) -> Self {
        Self(url.into())
    }
}

impl fmt::Debug for BrokerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.parse().map_or("invalid".into(), |uri| describe(&uri));
        write!(f, "BrokerUrl({shown})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<String, String> {
        BrokerUrl::from(url).parse().map(|uri| describe(&uri))
    }

    #[test]
    fn addresses_and_virtual_hosts_are_kept() {
        assert_eq!(parse("amqp://mq/").unwrap(), "guest@mq:5672/");
        assert_eq!(
            parse("amqp://a:b@127.0.0.2:1/v").unwrap(),
            "a@127.0.0.2:1/v"
        );
        assert_eq!(parse("amqp://a:b@[::1]:1?heartbeat=5").unwrap(), "a@::1:1/");
    }

    #[test]
    fn the_password_is_never_shown() {
        for url in [
            "amqp:a:secret@mq",
            "http://a:secret@mq",
            "amqp://a:secret@mq:x",
            "amqp://a:secret@mq?hartbeat=1",
        ] {
            assert!(!parse(url).unwrap_err().contains("secret"), "{url}");
        }
        let url = BrokerUrl::from("amqp://a:secret@mq");
        assert_eq!(format!("{url:?}"), "BrokerUrl(a@mq:5672/)");
    }

    #[test]
    fn a_virtual_host_has_at_most_255_bytes() {
        let with_vhost = |bytes: usize| parse(&format!("amqp://mq/{}", "v".repeat(bytes)));
        assert!(with_vhost(255).is_ok());
        assert!(with_vhost(256).unwrap_err().contains("255 bytes"));
    }

    #[test]
    fn amqps_is_refused_without_tls() {
        assert_eq!(parse("amqps://mq").is_ok(), cfg!(feature = "tls"));
    }
}
