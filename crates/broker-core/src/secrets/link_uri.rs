//! Hides the passwords in the URI of a link, and decides when they may be put back.

use super::values::LINK_SECRET;
use super::{HIDDEN, REDACTED, SCHEME_END, contains_token, is_secret_key};
use crate::names::VhostName;

/// The query keys that have no effect on who receives a password.
const TUNING_KEYS: [&str; 5] = [
    "channel_max",
    "connection_timeout",
    "count_requeues",
    "frame_max",
    "heartbeat",
];
const VERIFY: &str = "verify";
/// A URI with more query keys is hidden whole, which bounds the cost of comparing two.
const OPTIONS_MAX: usize = 64;

/// A URI whose parts can be told apart. It is split as links split it, and is not decoded.
struct PlainUri<'a> {
    scheme: &'a str,
    user: Option<&'a str>,
    password: Option<&'a str>,
    /// The host and the port, as they were written.
    address: &'a str,
    host: &'a str,
    port: Option<u16>,
    path: &'a str,
    query: Option<&'a str>,
    /// The keys of the query, with their values.
    options: Vec<(&'a str, Option<&'a str>)>,
}

impl<'a> PlainUri<'a> {
    /// Returns `None` if a piece of a password could be taken for another part.
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.split_once(SCHEME_END)?;
        let (location, query) = split_optional(rest, '?');
        let (authority, path) = location.split_at(location.find('/').unwrap_or(location.len()));
        let (user, password, address) = match authority.rsplit_once('@') {
            Some((login, address)) => {
                let (user, password) = split_optional(login, ':');
                (Some(user), password, address)
            }
            None => (None, None, authority),
        };
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, Some(port.parse::<u16>().ok()?)),
            _ => (address, None),
        };
        let pairs = query.unwrap_or_default().split('&');
        let options: Vec<_> = pairs
            .filter(|pair| !pair.is_empty())
            .map(|pair| split_optional(pair, '='))
            .take(OPTIONS_MAX + 1)
            .collect();
        let has_secret_option = options.iter().any(|(key, _)| is_secret_key(key));
        let is_ambiguous = !scheme.bytes().all(|byte| byte.is_ascii_alphanumeric())
            || (rest[authority.len()..].contains('@') && rest.contains([':', '?']))
            || options.len() > OPTIONS_MAX
            || options.iter().any(|(key, _)| key.contains('%'))
            || (has_secret_option && options.iter().any(|(_, value)| value.is_none()));
        (!is_ambiguous).then_some(Self {
            scheme,
            user,
            password,
            address,
            host,
            port,
            path,
            query,
            options,
        })
    }

    /// Returns the last value of a query key, which is the one that applies.
    fn option(&self, key: &str) -> Option<&'a str> {
        let (_, value) = self.options.iter().rfind(|(name, _)| *name == key)?;
        Some(value.unwrap_or_default())
    }

    fn has_placeholder(&self) -> bool {
        self.user == Some(REDACTED)
            || self.password.is_some_and(is_placeholder)
            || self
                .options
                .iter()
                .any(|(key, value)| is_secret_key(key) && value.is_some_and(is_placeholder))
    }

    /// Writes the URI with other secrets. `replace` gets the query key of each, or `None` for the
    /// password of the login, and its value.
    fn with_secrets(
        &self,
        replace: impl Fn(Option<&str>, &'a str) -> Option<&'a str>,
    ) -> Option<String> {
        let login = match (self.user, self.password) {
            (Some(user), Some(password)) => format!("{user}:{}@", replace(None, password)?),
            (Some(user), None) => format!("{user}@"),
            (None, _) => String::new(),
        };
        let (scheme, address, path) = (self.scheme, self.address, self.path);
        let mut text = format!("{scheme}{SCHEME_END}{login}{address}{path}");
        let pairs = self.query.into_iter().flat_map(|query| query.split('&'));
        for (index, pair) in pairs.enumerate() {
            text.push(if index == 0 { '?' } else { '&' });
            match pair.split_once('=') {
                Some((key, value)) if is_secret_key(key) => {
                    text.extend([key, "=", replace(Some(key), value)?]);
                }
                _ => text.push_str(pair),
            }
        }
        Some(text)
    }

    fn is_encrypted(&self) -> bool {
        self.scheme == "amqps"
    }

    fn port_or_default(&self) -> u16 {
        self.port
            .unwrap_or(if self.is_encrypted() { 5671 } else { 5672 })
    }

    /// Returns whether the passwords of `stored` would serve the same login, and be as safe on their
    /// way. The vhost counts too, because the login may be valid in those of other tenants.
    fn may_keep_secrets_of(&self, stored: &Self) -> bool {
        let is_verified = self.option(VERIFY).is_none_or(|mode| mode == "verify_peer");
        let was_unverified = stored.option(VERIFY) == Some("verify_none");
        let is_free = |key: &str| {
            TUNING_KEYS.contains(&key)
                || is_secret_key(key)
                || (key == VERIFY && (is_verified || was_unverified))
        };
        let mut options = self.options.iter().chain(&stored.options);
        (self.scheme == stored.scheme || self.is_encrypted())
            && self.host.eq_ignore_ascii_case(stored.host)
            && self.port_or_default() == stored.port_or_default()
            && self.user == stored.user
            && self.path == stored.path
            && options.all(|(key, _)| is_free(key) || self.option(key) == stored.option(key))
    }
}

fn split_optional(text: &str, separator: char) -> (&str, Option<&str>) {
    match text.split_once(separator) {
        Some((before, after)) => (before, Some(after)),
        None => (text, None),
    }
}

/// Some libraries encode the placeholder when they write a URI.
fn with_decoded_stars(text: &str) -> String {
    text.replace("%2A", "*").replace("%2a", "*")
}

fn is_placeholder(text: &str) -> bool {
    [LINK_SECRET, HIDDEN, REDACTED].contains(&with_decoded_stars(text).as_str())
}

/// Returns the URI with a placeholder for each password, or for all of it if it is ambiguous.
pub(super) fn hidden(text: &str) -> String {
    PlainUri::parse(text)
        .and_then(|uri| uri.with_secrets(|_, _| Some(LINK_SECRET)))
        .filter(|shown| !contains_token(shown))
        .unwrap_or_else(|| LINK_SECRET.to_owned())
}

pub(super) fn has_placeholder(text: &str) -> bool {
    match PlainUri::parse(text) {
        Some(uri) => uri.has_placeholder(),
        None => with_decoded_stars(text).contains(LINK_SECRET),
    }
}

/// Returns whether both URIs name the same user in the same vhost of the same broker.
pub(super) fn is_same_login(edited: &str, stored: &str) -> bool {
    let both = PlainUri::parse(edited).zip(PlainUri::parse(stored));
    edited == stored || both.is_some_and(|(edited, stored)| edited.may_keep_secrets_of(&stored))
}

/// Returns whether the URI has placeholders, or else only passwords that are stored for its login.
pub(super) fn has_known_passwords(edited: &str, stored: &[&str]) -> bool {
    let shown = hidden(edited);
    let is_source = |own: &&str| restored(&shown, &[*own]).as_deref() == Some(edited);
    has_placeholder(edited) || stored.iter().any(is_source)
}

/// Returns whether the URI has no host, and plainly means the vhost of its link.
pub(super) fn is_local(text: &str, vhost: &VhostName) -> bool {
    PlainUri::parse(text).is_some_and(|uri| {
        let named = uri.path.strip_prefix('/').unwrap_or_default();
        let named = named.replace("%2F", "/").replace("%2f", "/");
        let is_own = named.is_empty() || (named == vhost.as_str() && !named.contains('%'));
        uri.address.is_empty() && is_own
    })
}

/// Replaces the placeholders with the passwords of the first stored URI that may give them.
pub(super) fn restored(edited: &str, stored: &[&str]) -> Option<String> {
    if let Some(same) = stored.iter().find(|own| hidden(own) == edited) {
        return Some((*same).to_owned());
    }
    let edited = PlainUri::parse(edited)?;
    let candidates = stored.iter().copied().filter_map(PlainUri::parse);
    candidates
        .filter(|stored| edited.may_keep_secrets_of(stored))
        .find_map(|stored| {
            edited.with_secrets(|key, value| match key {
                _ if !is_placeholder(value) => Some(value),
                Some(key) => stored.option(key),
                None => stored.password,
            })
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_password_is_hidden_and_comes_back_unchanged() {
        for (stored, shown) in [
            ("amqp://u:pw@h/v", "amqp://u:********@h/v"),
            ("amqp://u:p@w:x@[::1]", "amqp://u:********@[::1]"),
            (
                "amqps://u:pw@h:1?password=pw&heartbeat=5",
                "amqps://u:********@h:1?password=********&heartbeat=5",
            ),
            ("amqps://h?pass%77ord=pw", LINK_SECRET),
            ("amqps://h?password=p&w", LINK_SECRET),
            ("amqps://h?password=p@w", LINK_SECRET),
            ("amqp://u:1/pw@h", LINK_SECRET),
            ("amqp://u:1?pw@h", LINK_SECRET),
            ("amqp://u:pw", LINK_SECRET),
            ("u:pw@h", LINK_SECRET),
            ("u:pw://x@h", LINK_SECRET),
            ("amqp://eyJ0.e30.c2ln@h", LINK_SECRET),
        ] {
            assert_eq!(hidden(stored), shown);
            assert!(has_placeholder(shown) && !has_placeholder(stored));
            assert_eq!(restored(shown, &[stored]).as_deref(), Some(stored));
        }
        for plain in ["amqp://", "amqp:///a@b", "amqp://u@h:1/v?heartbeat=5&x"] {
            assert_eq!(hidden(plain), plain);
        }
    }

    #[test]
    fn a_password_is_kept_only_for_the_same_login_and_protection() {
        let stored = ["amqp://x:other@g", "amqps://u:pw@h/v?cacertfile=ca"];
        for (edited, is_kept) in [
            ("amqps://u:********@H:5671/v?cacertfile=ca", true),
            ("amqps://u:********@h/v?heartbeat=1&cacertfile=ca", true),
            (
                "amqps://u:********@h/v?cacertfile=ca&verify=verify_peer",
                true,
            ),
            ("amqps://u:********@g/v?cacertfile=ca", false),
            ("amqps://u:********@h:1/v?cacertfile=ca", false),
            ("amqps://x:********@h/v?cacertfile=ca", false),
            ("amqps://u:********@h/w?cacertfile=ca", false),
            ("amqp://u:********@h:5671/v?cacertfile=ca", false),
            ("amqps://u:********@h/v", false),
            ("amqps://u:********@h/v?cacertfile=ca&cacertfile=own", false),
            (
                "amqps://u:********@h/v?cacertfile=ca&verify=verify_none",
                false,
            ),
            (
                "amqps://u:********@h/v?cacertfile=ca&verify=verify%5Fnone",
                false,
            ),
            (
                "amqps://u:********@h/v?cacertfile=ca&v%65rify=verify_none",
                false,
            ),
            (
                "amqps://u:********@h/v?cacertfile=ca&server_name_indication=g",
                false,
            ),
            (
                "amqps://u:********@h/v?cacertfile=ca&password=********",
                false,
            ),
            ("amqps://u:********@h/v@g?cacertfile=ca", false),
            ("amqps://[redacted]@h/v?cacertfile=ca", false),
            (LINK_SECRET, false),
        ] {
            assert!(has_placeholder(edited), "{edited}");
            let expected = is_kept.then(|| edited.replace(LINK_SECRET, "pw"));
            assert_eq!(restored(edited, &stored), expected, "{edited}");
        }
    }

    #[test]
    fn an_encoded_placeholder_is_one_and_a_typed_password_stays() {
        let edited = format!("amqps://u:{}@h?password=new", "%2A".repeat(8));
        assert_eq!(
            restored(&edited, &["amqps://u:pw@h?password=old"]).as_deref(),
            Some("amqps://u:pw@h?password=new")
        );
    }
}
