//! Parses broker URIs: `amqp://user:password@host:port/vhost`, and `amqps:` for TLS.
//!
//! The `Display` form never includes the password.

use std::fmt;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

const PORT: u16 = 5672;
const PORT_TLS: u16 = 5671;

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
    pub password: String,
    /// The virtual host.
    pub vhost: String,
}

/// An invalid URI.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the message of each variant describes it")]
pub enum UriError {
    #[error("the URI must start with amqp:// or amqps://, not {0:?}")]
    Scheme(String),
    #[error("the URI has no host")]
    NoHost,
    #[error("invalid port {0:?}")]
    Port(String),
    #[error("invalid percent-encoding %{0}, or the decoded text is not UTF-8")]
    Percent(String),
    #[error("unknown URI query parameter {0:?}")]
    Query(String),
    #[error("the vhost in the URI contains a slash; encode it as %2F")]
    Path,
}

impl FromStr for Endpoint {
    type Err = UriError;

    fn from_str(text: &str) -> Result<Self, UriError> {
        let (tls, rest) = if let Some(rest) = text.strip_prefix("amqp://") {
            (false, rest)
        } else if let Some(rest) = text.strip_prefix("amqps://") {
            (true, rest)
        } else {
            let scheme = text.split("//").next().unwrap_or_default();
            return Err(UriError::Scheme(scheme.to_owned()));
        };
        if let Some((_, query)) = rest.split_once('?') {
            return Err(UriError::Query(query.to_owned()));
        }
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, address) = match authority.rsplit_once('@') {
            Some((login, address)) => (Some(login), address),
            None => (None, authority),
        };
        let (user, password) = match login {
            Some(login) => split_login(login)?,
            None => ("guest".to_owned(), "guest".to_owned()),
        };
        let (host, port) = split_address(address)?;
        Ok(Self {
            tls,
            host,
            port: port.unwrap_or(if tls { PORT_TLS } else { PORT }),
            user,
            password,
            vhost: vhost_of(path)?,
        })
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

fn split_login(login: &str) -> Result<(String, String), UriError> {
    let (user, password) = login.split_once(':').unwrap_or((login, "guest"));
    Ok((percent_decoded(user)?, percent_decoded(password)?))
}

fn split_address(address: &str) -> Result<(String, Option<u16>), UriError> {
    let (host, port) = match address.strip_prefix('[') {
        Some(bracketed) => {
            let (host, behind) = bracketed.split_once(']').ok_or(UriError::NoHost)?;
            (host, behind.strip_prefix(':'))
        }
        None => match address.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (address, None),
        },
    };
    if host.is_empty() {
        return Err(UriError::NoHost);
    }
    let port = port
        .map(|port| port.parse().map_err(|_| UriError::Port(port.to_owned())))
        .transpose()?;
    Ok((percent_decoded(host)?, port))
}

// A missing and an empty path both mean the default vhost. A trailing slash is far more common than
// a vhost with an empty name.
fn vhost_of(path: &str) -> Result<String, UriError> {
    if path.is_empty() {
        return Ok("/".to_owned());
    }
    if path.contains('/') {
        return Err(UriError::Path);
    }
    percent_decoded(path)
}

fn percent_decoded(text: &str) -> Result<String, UriError> {
    // The decoder would keep a malformed escape as it is.
    for (at, _) in text.match_indices('%') {
        let rest = &text[at + 1..];
        let code = rest.get(..2).unwrap_or(rest);
        if code.len() != 2 || !code.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(UriError::Percent(code.to_owned()));
        }
    }
    let decoded = percent_decode_str(text).decode_utf8();
    decoded
        .map(String::from)
        .map_err(|_| UriError::Percent(text.to_owned()))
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
            password: "guest".to_owned(),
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
        assert_eq!(endpoint.password, "p:q");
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
            Err(UriError::Query("heartbeat=1".to_owned()))
        );
        assert_eq!(parse("amqp://h/a/b"), Err(UriError::Path));
    }
}
