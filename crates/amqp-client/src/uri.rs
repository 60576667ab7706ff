//! Parses broker URIs: `amqp://user:password@host:port/vhost?key=value`, and `amqps:` for TLS.
//!
//! The crate `url` would change the meaning of stored URIs: it drops a vhost named `..` and an empty
//! password, and ends a password at `#`.

use std::fmt;
use std::str::FromStr;

use amqp::SHORT_STRING_BYTES_MAX;
use percent_encoding::percent_decode_str;

use crate::options::Password;

/// The decoded parts of a URI. `Display` and `Debug` omit the login and the query.
#[derive(Clone, PartialEq, Eq)]
pub struct Uri {
    /// Whether the scheme is `amqps`.
    pub tls: bool,
    /// A DNS name, or an IP address without brackets.
    pub host: Option<String>,
    /// The TCP port.
    pub port: Option<u16>,
    /// The user name.
    pub user: Option<String>,
    /// The password.
    pub password: Option<Password>,
    /// The virtual host; `None` if the path is missing or empty.
    pub vhost: Option<String>,
    /// The query parameters, in order.
    pub query: Vec<(String, String)>,
    /// The text as it was written, without the login and the query.
    redacted: String,
}

/// An invalid URI. The texts may be parts of a password, so do not log them.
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
    #[error("the vhost in the URI is longer than 255 bytes")]
    VhostTooLong,
    #[error("the password in the URI contains / or ?; encode them as %2F and %3F")]
    UnencodedPassword,
}

impl FromStr for Uri {
    type Err = UriError;

    fn from_str(text: &str) -> Result<Self, UriError> {
        let Some((scheme @ ("amqp" | "amqps"), rest)) = text.split_once("://") else {
            let scheme = text.split("//").next().unwrap_or_default();
            return Err(UriError::Scheme(scheme.to_owned()));
        };
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = location.split_at(location.find('/').unwrap_or(location.len()));
        let (login, address) = match authority.rsplit_once('@') {
            Some((login, address)) => (Some(login), address),
            // The start of the password would be taken for a port, and its end would be shown.
            None if authority.contains(':') && rest.contains('@') => {
                return Err(UriError::UnencodedPassword);
            }
            None => (None, authority),
        };
        let (user, password) = match login.and_then(|login| login.split_once(':')) {
            Some((user, password)) => (Some(user), Some(password)),
            None => (login, None),
        };
        let (host, port) = split_address(address)?;
        Ok(Self {
            tls: scheme == "amqps",
            host,
            port,
            user: user.map(percent_decoded).transpose()?,
            password: password.map(percent_decoded).transpose()?.map(Password),
            vhost: vhost_of(path.trim_prefix('/'))?,
            query: split_query(query)?,
            redacted: format!("{scheme}://{address}{path}"),
        })
    }
}

impl fmt::Display for Uri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.redacted)
    }
}

impl fmt::Debug for Uri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.redacted, f)
    }
}

fn split_address(address: &str) -> Result<(Option<String>, Option<u16>), UriError> {
    if address.is_empty() {
        return Ok((None, None));
    }
    let (host, port) = match address.strip_prefix('[') {
        Some(bracketed) => match bracketed.split_once(']').ok_or(UriError::NoHost)? {
            (host, "") => (host, None),
            (host, behind) => (host, Some(behind.trim_prefix(':'))),
        },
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
    Ok((Some(percent_decoded(host)?), port))
}

// A missing and an empty path both mean the default vhost. A trailing slash is far more common than
// a vhost with an empty name.
fn vhost_of(path: &str) -> Result<Option<String>, UriError> {
    if path.contains('/') {
        return Err(UriError::Path);
    }
    let vhost = percent_decoded(path)?;
    if vhost.len() > SHORT_STRING_BYTES_MAX {
        return Err(UriError::VhostTooLong);
    }
    Ok((!vhost.is_empty()).then_some(vhost))
}

fn split_query(query: &str) -> Result<Vec<(String, String)>, UriError> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((percent_decoded(key)?, percent_decoded(value)?))
        })
        .collect()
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

    #[test]
    fn host_and_path_are_optional() {
        let local: Uri = "amqp://".parse().unwrap();
        assert_eq!((local.host, local.vhost), (None, None));
        let local: Uri = "amqp:///a%2Fb?x=1&y".parse().unwrap();
        assert_eq!(local.vhost.as_deref(), Some("a/b"));
        assert_eq!(local.query.len(), 2);
        assert_eq!(local.to_string(), "amqp:///a%2Fb");
    }

    #[test]
    fn no_form_of_a_uri_shows_a_secret() {
        for text in [
            "amqps://u:secret@h:1/v?password=secret",
            "amqp://u:1/secret@h",
            "amqp://u:1?secret@h",
            "amqps://h?password=a@secret",
            "amqp:/u:secret@h",
            "u:secret://x@h",
        ] {
            let shown = text.parse::<Uri>().map(|uri| format!("{uri} {uri:?}"));
            assert!(!shown.unwrap_or_default().contains("secret"), "{text}");
        }
    }
}
