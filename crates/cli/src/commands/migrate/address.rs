//! The addresses of the source: its HTTP API, and the AMQP listener that the links connect to.

use std::fmt;
use std::net::IpAddr;

use management_api::encoded;
use percent_encoding::percent_decode_str;
use settings::secrets::uri_address;
use url::{Position, Url};

use crate::failure::{Failure, Result};

/// A URL, split into the parts that a migration needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) scheme: String,
    /// A name or an IP address; an IPv6 address has its brackets.
    pub(super) host: String,
    pub(super) port: Option<u16>,
    /// Empty, or with its leading slash.
    pub(super) path: String,
    /// Empty, or with its leading question mark.
    pub(super) query: String,
}

/// The user name and the password in a URL.
#[derive(Default, PartialEq, Eq)]
pub(super) struct UserInfo {
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
}

impl Address {
    /// Parses a URL that has a host and one of these schemes.
    pub(super) fn parse(url: &str, schemes: [&str; 2]) -> Result<(Self, UserInfo)> {
        Self::split(url)
            .filter(|(address, _)| schemes.contains(&address.scheme.as_str()))
            .ok_or_else(|| {
                let [plain, secure] = schemes;
                Failure::usage(format!("invalid address '{}'", uri_address(url))).why(format!(
                    "expected {plain}://HOST:PORT or {secure}://HOST:PORT, with any special \
                     characters percent-encoded"
                ))
            })
    }

    fn split(text: &str) -> Option<(Self, UserInfo)> {
        let url = Url::parse(text).ok()?;
        // This would be the end of a password that contains a delimiter.
        if url[Position::BeforePath..].contains(['@', '#']) {
            return None;
        }
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let user = (!url.username().is_empty()).then(|| decoded(url.username()));
        let password = url.password().map(decoded);
        let address = Self {
            scheme: url.scheme().to_owned(),
            host: url.host_str()?.to_owned(),
            port: url.port(),
            path: url.path().trim_end_matches('/').to_owned(),
            query: url[Position::AfterPath..].to_owned(),
        };
        Some((address, UserInfo { user, password }))
    }

    /// Returns the host without the brackets of an IPv6 address.
    pub(super) fn bare_host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    pub(super) fn is_loopback(&self) -> bool {
        let host = self.bare_host();
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Returns the port of an AMQP address.
    pub(super) fn amqp_port(&self) -> u16 {
        let default = if self.scheme == "amqps" { 5671 } else { 5672 };
        self.port.unwrap_or(default)
    }

    /// Returns the URI with which a link logs in to a virtual host.
    pub(super) fn amqp_uri(&self, user: &str, password: &str, vhost: &str) -> String {
        let [user, password, vhost] = [user, password, vhost].map(encoded);
        let (scheme, host, port, query) = (&self.scheme, &self.host, self.amqp_port(), &self.query);
        format!("{scheme}://{user}:{password}@{host}:{port}/{vhost}{query}")
    }
}

/// Shows the scheme, the host and the port. The query can hold a key's password.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.host)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_and_its_login_decoded() {
        let (address, login) =
            Address::parse("https://a%40b:p%2Fq@[::1]:15671/mq/", ["http", "https"]).unwrap();
        assert_eq!(address.to_string(), "https://[::1]:15671");
        assert_eq!(address.path, "/mq");
        assert!(address.is_loopback());
        assert_eq!(login.user.as_deref(), Some("a@b"));
        assert_eq!(login.password.as_deref(), Some("p/q"));
    }

    #[test]
    fn a_link_gets_the_login_the_vhost_and_the_tls_options() {
        let (address, _) = Address::parse("amqps://[::1]?depth=2", ["amqp", "amqps"]).unwrap();
        assert_eq!(
            address.amqp_uri("a", "p@q", "/"),
            "amqps://a:p%40q@[::1]:5671/%2F?depth=2"
        );
    }

    #[test]
    fn an_invalid_url_is_refused_without_showing_its_password() {
        for url in [
            "amqp://u:secret@mq",
            "u:secret@mq",
            "http://u:12/secret@mq",
            "http://u:12#secret@mq",
            "http://u:secret@",
            "http://u:secret@mq:x",
        ] {
            let failure = Address::parse(url, ["http", "https"]).err().expect(url);
            assert!(!failure.to_string().contains("secret"), "{failure}");
        }
    }
}
