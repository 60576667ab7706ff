//! Where to connect and as whom. The `Display` form never includes the password.

use std::fmt;
use std::str::FromStr;

use crate::options::Password;
use crate::uri::{Uri, UriError};

const PORT: u16 = 5672;
const PORT_TLS: u16 = 5671;
const GUEST: &str = "guest";

/// A broker's address, with the credentials and the virtual host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// A DNS name, or an IP address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The user name.
    pub user: String,
    /// The password.
    pub password: Password,
    /// The virtual host.
    pub vhost: String,
}

impl Endpoint {
    /// Completes a URI with the usual port and login, and with `default_vhost` if it has no path.
    /// Returns `None` if it has no host.
    pub fn of(uri: &Uri, default_vhost: &str) -> Option<Self> {
        let guest = || Password(GUEST.to_owned());
        Some(Self {
            tls: uri.tls,
            host: uri.host.clone()?,
            port: uri.port.unwrap_or(if uri.tls { PORT_TLS } else { PORT }),
            user: uri.user.as_deref().unwrap_or(GUEST).to_owned(),
            password: uri.password.clone().unwrap_or_else(guest),
            vhost: uri.vhost.as_deref().unwrap_or(default_vhost).to_owned(),
        })
    }
}

/// Parses a URI that has a host and no query.
impl FromStr for Endpoint {
    type Err = UriError;

    fn from_str(text: &str) -> Result<Self, UriError> {
        let uri: Uri = text.parse()?;
        if let Some((key, _)) = uri.query.first() {
            return Err(UriError::Query(key.clone()));
        }
        Self::of(&uri, "/").ok_or(UriError::NoHost)
    }
}

/// Omits the credentials, which would otherwise end up in logs and reports.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "amqps" } else { "amqp" };
        let (open, close) = if self.host.contains(':') {
            ("[", "]")
        } else {
            ("", "")
        };
        let (host, port) = (&self.host, self.port);
        write!(f, "{scheme}://{open}{host}{close}:{port}")?;
        if self.vhost != "/" {
            write!(f, "/{}", self.vhost.replace('/', "%2F"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Endpoint, UriError> {
        text.parse()
    }

    #[test]
    fn what_is_left_out_gets_the_usual_defaults() {
        let endpoint = parse("amqp://broker").unwrap();
        let expected = Endpoint {
            tls: false,
            host: "broker".to_owned(),
            port: 5672,
            user: "guest".to_owned(),
            password: Password("guest".to_owned()),
            vhost: "/".to_owned(),
        };
        assert_eq!(endpoint, expected);
        assert_eq!(parse("amqp://broker/").unwrap(), expected);
        assert_eq!(parse("amqps://broker").unwrap().port, 5671);
    }

    #[test]
    fn every_part_can_be_given_and_percent_codes_are_undone() {
        let endpoint = parse("amqps://a%40b:p%3Aq@[::1]:7000/x%2Fy").unwrap();
        assert!(endpoint.tls);
        assert_eq!(endpoint.host, "::1");
        assert_eq!(endpoint.port, 7000);
        assert_eq!(endpoint.user, "a@b");
        assert_eq!(endpoint.password.0, "p:q");
        assert_eq!(endpoint.vhost, "x/y");
    }

    #[test]
    fn the_displayed_address_hides_the_password() {
        let text = parse("amqp://u:secret@[::1]:7000/x%2Fy")
            .unwrap()
            .to_string();
        assert_eq!(text, "amqp://[::1]:7000/x%2Fy");
        assert_eq!(parse("amqp://h").unwrap().to_string(), "amqp://h:5672");
    }

    #[test]
    fn each_bad_part_is_named() {
        assert_eq!(parse("http://h"), Err(UriError::Scheme("http:".to_owned())));
        assert_eq!(parse("amqp://:5672"), Err(UriError::NoHost));
        assert_eq!(parse("amqp://[::1"), Err(UriError::NoHost));
        assert_eq!(
            parse("amqp://h:99999"),
            Err(UriError::Port("99999".to_owned()))
        );
        assert_eq!(
            parse("amqp://a%4:b@h"),
            Err(UriError::Percent("4".to_owned()))
        );
        assert_eq!(
            parse("amqp://a%zz:b@h"),
            Err(UriError::Percent("zz".to_owned()))
        );
        assert_eq!(
            parse("amqp://h?heartbeat=1"),
            Err(UriError::Query("heartbeat".to_owned()))
        );
        assert_eq!(parse("amqp://h/a/b"), Err(UriError::Path));
    }
}
