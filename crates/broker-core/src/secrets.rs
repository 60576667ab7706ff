//! Decides what is a secret, and removes it from whatever is shown, logged or recorded.
//!
//! Secrets are JSON Web Tokens, the logins and queries of URIs, and the values of certain keys. This
//! file handles texts, `values` handles keys and nested values, `links` decides who reads the
//! passwords of a link, and `link_edit` which edits keep them. No other module has such rules.

mod link_edit;
mod link_uri;
mod links;
mod values;

use std::borrow::Cow;
use std::ops::Range;

pub use self::links::{LinkEditor, check_no_placeholder};
pub(crate) use self::links::{keeps_author, with_stored_passwords};
pub(crate) use self::values::{is_secret_key, is_uri_key};
pub use self::values::{is_secret_link_entry, is_secret_setting, link_entry, link_value, masked};

/// Replaces a secret within a text, and in audit records.
pub(crate) const REDACTED: &str = "[redacted]";

/// Replaces the whole value of a secret key.
pub const HIDDEN: &str = "(hidden)";

const SCHEME_END: &str = "://";

/// The parts of a URI that are safe to show.
///
/// The URI is not parsed, because a password with unescaped delimiters must be removed too.
struct SafeParts<'a> {
    /// Includes `://`. It is empty if there is no scheme.
    scheme: &'a str,
    has_login: bool,
    /// The host and the path. `None` if either a password contains `?` or the query contains `@`.
    address: Option<&'a str>,
    has_query: bool,
}

impl<'a> SafeParts<'a> {
    /// Splits a text that is meant as a URI. What precedes `://` is kept only if it can be a scheme.
    fn of_uri(text: &'a str) -> Self {
        let is_scheme = |at: &usize| text[..*at].bytes().all(|byte| byte.is_ascii_alphanumeric());
        let scheme_end = text.find(SCHEME_END).filter(is_scheme);
        Self::split(text, scheme_end.map_or(0, |at| at + SCHEME_END.len()))
    }

    fn split(text: &'a str, scheme_bytes: usize) -> Self {
        let (scheme, rest) = text.split_at(scheme_bytes);
        let (login_end, query_start) = (rest.rfind('@'), rest.find('?'));
        let start = login_end.map_or(0, |at| at + 1);
        Self {
            scheme,
            has_login: login_end.is_some(),
            address: rest.get(start..query_start.unwrap_or(rest.len())),
            has_query: query_start.is_some(),
        }
    }

    /// Returns the URI with a marker in place of each removed part.
    fn with_markers(&self) -> String {
        let scheme = self.scheme;
        let Some(address) = self.address else {
            return format!("{scheme}{REDACTED}");
        };
        match (self.has_login, self.has_query) {
            (false, false) => format!("{scheme}{address}"),
            (false, true) => format!("{scheme}{address}?{REDACTED}"),
            (true, false) => format!("{scheme}{REDACTED}@{address}"),
            (true, true) => format!("{scheme}{REDACTED}@{address}?{REDACTED}"),
        }
    }

    /// Returns the URI without the removed parts.
    fn without_markers(&self) -> String {
        let address = self.address.unwrap_or("...");
        without_tokens(&format!("{}{address}", self.scheme))
    }
}

/// The part of a URI that must not be written to a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UriSecret {
    /// It has no secret. A user's name is none, and neither is an option such as `heartbeat`.
    None,
    /// The colon and the password of its login are at this position.
    Password(Range<usize>),
    /// It has another secret, or its parts cannot be told apart.
    Whole,
}

/// Finds the secret of a text that is meant as a URI.
pub fn uri_secret(text: &str) -> UriSecret {
    let parts = SafeParts::of_uri(text);
    let start = parts.scheme.len();
    let login = text[start..]
        .rfind('@')
        .map_or("", |end| &text[start..start + end]);
    let password = login.find(':').map(|at| start + at..start + login.len());
    let rest = password.as_ref().map_or(0..0, Clone::clone);
    let query = text[start..].split_once('?').map_or("", |(_, query)| query);
    let mut keys = query.split('&').filter_map(|pair| pair.split('=').next());
    if parts.address.is_none()
        || login.contains('/')
        || parts.has_login && parts.scheme.is_empty()
        || [&text[..rest.start], &text[rest.end..]]
            .into_iter()
            .any(contains_token)
        || keys.any(|key| is_secret_key(key) || key.contains('%'))
    {
        return UriSecret::Whole;
    }
    password.map_or(UriSecret::None, UriSecret::Password)
}

/// Returns any text without a JSON Web Token, and with markers for the login and the query of a URI.
pub fn without_secrets(text: &str) -> Cow<'_, str> {
    if contains_token(text) {
        return Cow::Borrowed(REDACTED);
    }
    match text.find(SCHEME_END) {
        Some(at) => Cow::Owned(SafeParts::split(text, at + SCHEME_END.len()).with_markers()),
        None => Cow::Borrowed(text),
    }
}

/// Returns only the scheme, the host and the path of a text that is meant as a URI, even if it is
/// invalid.
pub fn uri_address(text: &str) -> String {
    SafeParts::of_uri(text).without_markers()
}

/// Reduces each URI in a sentence to its scheme, host and path, and keeps the other words.
pub fn with_uri_addresses(text: &str) -> String {
    let words = text.split(' ').map(|word| match word.find(SCHEME_END) {
        Some(at) => SafeParts::split(word, at + SCHEME_END.len()).without_markers(),
        None => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Like [`without_secrets`], for a text that is meant as a URI even if it has no valid scheme.
pub(crate) fn uri_without_secrets(text: &str) -> String {
    if contains_token(text) {
        REDACTED.to_owned()
    } else {
        SafeParts::of_uri(text).with_markers()
    }
}

/// Replaces each JSON Web Token in the text, and keeps the rest. This is for log lines that quote
/// the user name of a login, where a misconfigured client sends its token.
pub fn without_tokens(text: &str) -> String {
    let mut shown = String::new();
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        shown.push_str(if is_token(word) { REDACTED } else { word });
        shown.push_str(&piece[word.len()..]);
    }
    shown
}

fn contains_token(text: &str) -> bool {
    text.split(is_separator).any(is_token)
}

/// A JSON Web Token begins with `{"` in Base64, and has at least three parts.
fn is_token(word: &str) -> bool {
    word.starts_with("eyJ") && word.matches('.').count() >= 2
}

/// Returns whether the character cannot be part of a JSON Web Token.
fn is_separator(c: char) -> bool {
    !c.is_ascii_alphanumeric() && !matches!(c, '.' | '-' | '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_and_tokens_are_removed_from_texts() {
        for (text, shown) in [
            ("moneyJobs.eu.#", "moneyJobs.eu.#"),
            ("amqp://host/%2F", "amqp://host/%2F"),
            ("amqp://ann:pw@host/v", "amqp://[redacted]@host/v"),
            ("amqp://ann:p@w/x@host", "amqp://[redacted]@host"),
            ("amqp://ann:p?w@host", "amqp://[redacted]"),
            ("amqps://host?password=pw", "amqps://host?[redacted]"),
            ("amqps://host?password=p@w", "amqps://[redacted]"),
            ("amqp://a:pw@one amqp://b:pw@two", "amqp://[redacted]@two"),
            ("Bearer eyJhbGciOiJub25lIn0.e30.c2ln", "[redacted]"),
        ] {
            assert_eq!(without_secrets(text), shown);
        }
    }

    #[test]
    fn only_a_plain_password_can_be_taken_out_of_a_uri() {
        assert_eq!(uri_secret("amqp://ann@mq/v?heartbeat=5"), UriSecret::None);
        assert_eq!(
            uri_secret("amqp://ann:p@w@mq/v"),
            UriSecret::Password(10..14)
        );
        for uri in [
            "amqps://ann:pw@mq?password=key",
            "amqps://mq?keyfile=k&pass%77ord=key",
            "amqp://ann:p/w@mq",
            "amqp://ann:p?w@mq",
            "ann:pw@mq",
            "amqp://eyJ0.e30.c2ln@mq",
        ] {
            assert_eq!(uri_secret(uri), UriSecret::Whole, "{uri}");
        }
    }

    #[test]
    fn a_refusal_keeps_everything_but_its_tokens() {
        let refusal = |name: &str| format!("user {name:?}: ldap://host has no uid={name}");
        assert_eq!(
            without_tokens(&refusal("eyJhbGciOiJub25lIn0.e30.c2ln")),
            refusal("[redacted]")
        );
        for name in ["", "zoë@mail.example.com", "eyJ.x"] {
            assert_eq!(without_tokens(&refusal(name)), refusal(name));
        }
    }

    #[test]
    fn a_sentence_keeps_the_words_around_its_uris() {
        assert_eq!(
            with_uri_addresses("bad <<amqp://u:a@/b@mq/v?password=c URI of ann@mq"),
            "bad <<amqp://mq/v URI of ann@mq"
        );
    }

    #[test]
    fn the_address_of_a_uri_has_no_secret() {
        for (text, address) in [
            ("amqp://u:secret@h/a/b?x=1", "amqp://h/a/b"),
            ("amqps://u:secret@h:1/v?password=secret", "amqps://h:1/v"),
            ("amqp://u:1/secret@h", "amqp://h"),
            ("amqp://u:1?secret@h", "amqp://..."),
            ("amqps://h?password=a@secret", "amqps://..."),
            ("amqp:/u:secret@h", "h"),
            ("u:secret://x@h", "h"),
            ("amqp://h/eyJ0.secret.c2ln", "amqp://h/[redacted]"),
        ] {
            assert_eq!(uri_address(text), address);
            assert!(!uri_without_secrets(text).contains("secret"), "{text}");
        }
    }
}
