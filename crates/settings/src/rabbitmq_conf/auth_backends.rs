//! Combines `auth_backends.*` into the chain of back ends, and the keys of the LDAP servers into
//! URLs.
//!
//! An entry of the chain whose back end cannot work with the given settings stops the start,
//! unless the broker's own configuration chooses the back ends.

use std::collections::BTreeMap;

use serde_yaml::Value;

use super::protection::Protected;
use super::report::ConfOutcome;
use super::translation::Translation;

const INTERNAL: &str = "internal";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Authentication,
    Authorization,
}

impl Role {
    fn suffix(self) -> &'static str {
        match self {
            Self::Authentication => "authn",
            Self::Authorization => "authz",
        }
    }
}

/// The back end that has one role in an entry of the chain.
struct Choice {
    /// The line that names it.
    index: usize,
    is_cached: bool,
    /// Its name in `auth.backends`, or why it cannot be used.
    backend: Result<&'static str, &'static str>,
}

pub(super) fn translate(conf: &mut Translation<'_>) {
    ldap_servers(conf);
    // RabbitMQ's default method differs from this broker's.
    if let Some(index) = conf.setter("auth_http.user_url")
        && conf.setter("auth_http.method").is_none()
    {
        conf.set(index, "auth_http.method", "get".into());
    }
    chain(conf);
}

fn chain(conf: &mut Translation<'_>) {
    let entries = conf.entries;
    let lines = conf.find_all("auth_backends.**");
    let positions: BTreeMap<(Option<u64>, &str), usize> = lines
        .iter()
        .map(|index| {
            let position = entries[*index].segments[1].as_str();
            ((position.parse().ok(), position), *index)
        })
        .collect();
    let (mut chain, mut dropped) = (Vec::new(), Vec::new());
    let (mut first_line, mut is_cached) = (None, false);
    for ((_, position), line) in positions {
        let prefix = format!("auth_backends.{position}");
        let roles = [Role::Authentication, Role::Authorization];
        let [Some(first), Some(second)] = roles.map(|role| choose(conf, &prefix, role)) else {
            continue;
        };
        match (first.backend, second.backend) {
            (Ok(authentication), Ok(authorization)) => {
                chain.push(if authentication == authorization {
                    authentication.to_owned()
                } else {
                    format!("{authentication}+{authorization}")
                });
                first_line = first_line.or(Some(line));
                is_cached |= first.is_cached || second.is_cached;
            }
            (Err(why), _) => dropped.push((first.index, why)),
            (_, Err(why)) => dropped.push((second.index, why)),
        }
    }
    for (index, why) in dropped {
        conf.outcomes[index] = ConfOutcome::Unprotected {
            why,
            protects: Protected::Backends,
        };
    }
    let Some(index) = first_line else {
        return;
    };
    let asks_a_server = |entry: &String| entry.contains("ldap") || entry.contains("http");
    if !is_cached && chain.iter().any(asks_a_server) {
        conf.set(index, "auth_cache.ttl", "off".into());
    }
    conf.set(index, "auth.backends", chain.into());
}

/// Returns the line that names the back end of a role below `prefix`.
fn line_of(conf: &Translation<'_>, prefix: &str, role: Role) -> Option<usize> {
    let with_suffix = |role: Role| conf.find(&format!("{prefix}.{}", role.suffix()));
    with_suffix(role)
        .or_else(|| conf.find(prefix))
        .or_else(|| with_suffix(Role::Authentication))
        .or_else(|| with_suffix(Role::Authorization))
}

fn choose(conf: &Translation<'_>, prefix: &str, role: Role) -> Option<Choice> {
    let index = line_of(conf, prefix, role)?;
    let mut name = short_name(conf.value(index));
    let is_cached = name == "cache";
    if is_cached {
        let cached = line_of(conf, "auth_cache.cached_backend", role);
        name = cached.map_or(INTERNAL, |line| short_name(conf.value(line)));
    }
    Some(Choice {
        index,
        is_cached,
        backend: usable_backend(conf, name, role),
    })
}

fn short_name(name: &str) -> &str {
    name.trim_prefix("rabbit_auth_backend_")
}

fn usable_backend(
    conf: &Translation<'_>,
    name: &str,
    role: Role,
) -> Result<&'static str, &'static str> {
    let is_set = |key: &str| conf.setter(key).is_some() || conf.is_set_later(key);
    let authorizes = role == Role::Authorization;
    match name {
        INTERNAL => Ok(INTERNAL),
        "oauth2" | "oauth" => {
            let keys = [
                "auth_oauth2.resource_server_id",
                "auth_oauth2.resource_servers",
            ];
            let sources = [
                "auth_oauth2.issuer",
                "auth_oauth2.jwks_uri",
                "auth_oauth2.signing_keys",
                "auth_oauth2.providers",
            ];
            if keys.into_iter().any(is_set) && sources.into_iter().any(is_set) {
                Ok("oauth2")
            } else {
                Err(
                    "token logins need auth_oauth2.resource_server_id, and an issuer, a jwks_uri \
                 or signing_keys",
                )
            }
        }
        "ldap" if !is_set("auth_ldap.servers") => Err("LDAP logins need auth_ldap.servers"),
        "ldap" if authorizes && !is_set("auth_ldap.groups") => Err(
            "LDAP queries are not evaluated, so LDAP users cannot log in unless this entry's authz \
             is internal or broker.yaml has auth_ldap.groups",
        ),
        "ldap" => Ok("ldap"),
        "http" => {
            let has_checks = is_set("auth_http.vhost_url") && is_set("auth_http.resource_url");
            if is_set("auth_http.user_url") && (has_checks || !authorizes) {
                Ok("http")
            } else {
                Err(
                    "the HTTP back end needs auth_http.user_path, auth_http.vhost_path and \
                 auth_http.resource_path",
                )
            }
        }
        _ => Err("the users of this back end cannot log in"),
    }
}

fn ldap_servers(conf: &mut Translation<'_>) {
    let servers = conf.find_all("auth_ldap.servers.*");
    let Some(&first) = servers.first() else {
        return;
    };
    let mut flag = |name: &str| conf.find(name).is_some_and(|index| conf.is_true(index));
    let (uses_ssl, uses_starttls) = (flag("auth_ldap.use_ssl"), flag("auth_ldap.use_starttls"));
    let scheme = if uses_ssl { "ldaps" } else { "ldap" };
    // rabbitmq: the default port is 389 also with `use_ssl`
    let port = conf.find("auth_ldap.port");
    let port = port.map_or("389", |index| conf.value(index));
    let url = |index: &usize| match conf.value(*index) {
        host if host.contains(':') => format!("{scheme}://[{host}]:{port}"),
        host => format!("{scheme}://{host}:{port}"),
    };
    let urls: Value = servers.iter().map(url).collect();
    conf.set(first, "auth_ldap.servers", urls);
    conf.set(first, "auth_ldap.starttls", uses_starttls.into());
}
