//! Reads the claims of a verified token: its lifetime, its user and the names of its scopes.

use serde_json::{Map, Value};
use settings::OAuth2ResourceServer;

use crate::backend::BackendError;

/// How far the provider's clock may be ahead. Providers set `nbf` to the moment of issue, so any
/// difference would otherwise refuse fresh tokens.
const NOT_BEFORE_LEEWAY_MS: u64 = 10_000;

const USER_NAME_BYTES_MAX: usize = 255;
const DEFAULT_NAME_CLAIMS: [&str; 2] = ["sub", "client_id"];
// rabbitmq: the name of a user whose token has none
const UNKNOWN_USER: &str = "unknown";

/// The claims that always hold scopes. The second is that of Keycloak's authorization services.
const SCOPE_CLAIMS: [&str; 2] = ["scope", "authorization.permissions.scopes"];

/// An audience, and how the claims of its tokens are read.
pub(super) struct ResourceServer {
    pub(super) id: String,
    /// The prefix of the scopes that concern the broker.
    pub(super) scope_prefix: String,
    pub(super) entry: OAuth2ResourceServer,
}

impl ResourceServer {
    pub(super) fn new(id: String, entry: OAuth2ResourceServer) -> Self {
        let prefix = entry.scope_prefix.clone();
        Self {
            scope_prefix: prefix.unwrap_or_else(|| format!("{id}.")),
            id,
            entry,
        }
    }
}

/// The claims of a token whose signature has been verified.
pub(super) struct Claims(Map<String, Value>);

impl From<Map<String, Value>> for Claims {
    fn from(claims: Map<String, Value>) -> Self {
        Self(claims)
    }
}

impl Claims {
    /// Returns a top-level claim, if it is a string.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    /// Checks `nbf` and `exp`, and returns when the token expires.
    pub(super) fn check_lifetime(
        &self,
        now_ms: u64,
        must_expire: bool,
    ) -> Result<Option<u64>, BackendError> {
        if let Some(start_ms) = self.time_ms("nbf")?
            && start_ms > now_ms.saturating_add(NOT_BEFORE_LEEWAY_MS)
        {
            return Err(BackendError::Refused(format!(
                "the token is not valid for another {} s; check the clocks",
                (start_ms - now_ms) / 1000
            )));
        }
        match self.time_ms("exp")? {
            Some(end_ms) if end_ms <= now_ms => Err(BackendError::Expired(format!(
                "the token expired {} s ago",
                (now_ms - end_ms) / 1000
            ))),
            None if must_expire => Err(BackendError::Refused(
                "the token has no `exp` claim, which `auth_oauth2.require_exp` requires".to_owned(),
            )),
            end_ms => Ok(end_ms),
        }
    }

    fn time_ms(&self, name: &str) -> Result<Option<u64>, BackendError> {
        let Some(value) = self.0.get(name) else {
            return Ok(None);
        };
        let seconds = value.as_f64().ok_or_else(|| {
            BackendError::Refused(format!("the token's `{name}` claim is not a number"))
        })?;
        // The conversion saturates, so a negative time is long past.
        Ok(Some((seconds * 1000.0) as u64))
    }

    /// Returns the user name, and a sentence that says where it came from.
    pub(super) fn user_name(&self, preferred: &[String]) -> Result<(String, String), String> {
        let preferred = preferred.iter().map(String::as_str);
        let found = preferred.chain(DEFAULT_NAME_CLAIMS).find_map(|claim| {
            let name = self.text(claim).filter(|name| !name.is_empty())?;
            Some((claim, name))
        });
        let Some((claim, name)) = found else {
            let note = "no claim holds a user name".to_owned();
            return Ok((UNKNOWN_USER.to_owned(), note));
        };
        if name.len() > USER_NAME_BYTES_MAX {
            return Err(format!(
                "the user name in the claim {claim:?} is longer than {USER_NAME_BYTES_MAX} bytes"
            ));
        }
        let note = format!("the user name is from the claim {claim:?}");
        Ok((name.to_owned(), note))
    }

    /// Returns the scopes and roles in the token, before aliases and the prefix are applied.
    pub(super) fn scope_names(&self, server: &ResourceServer) -> Vec<String> {
        let additional = server
            .entry
            .additional_scopes_keys
            .iter()
            .map(String::as_str);
        let mut names = Vec::new();
        for path in additional.chain(SCOPE_CLAIMS) {
            collect_below(&self.0, path, server, &mut names);
        }
        names
    }
}

/// Follows a dotted path. The name of a claim may itself contain dots, as a URL does.
fn collect_below(
    claims: &Map<String, Value>,
    path: &str,
    server: &ResourceServer,
    names: &mut Vec<String>,
) {
    for (name, value) in claims {
        match path.strip_prefix(name.as_str()) {
            Some("") => collect_names(value, server, names),
            Some(rest) => {
                let Some(rest) = rest.strip_prefix('.') else {
                    continue;
                };
                for inner in items(value).iter().filter_map(Value::as_object) {
                    collect_below(inner, rest, server, names);
                }
            }
            None => {}
        }
    }
}

fn collect_names(value: &Value, server: &ResourceServer, names: &mut Vec<String>) {
    match value.as_object() {
        // rabbitmq: an object holds scopes without their prefix, by resource server
        Some(by_server) => {
            let own = by_server.get(&server.id).map(words).unwrap_or_default();
            let prefix = &server.scope_prefix;
            names.extend(own.into_iter().map(|name| format!("{prefix}{name}")));
        }
        None => names.extend(words(value).into_iter().map(str::to_owned)),
    }
}

/// Splits a string at its spaces. The strings of a list stay whole, so that a role whose name has
/// a space cannot add another scope.
fn words(value: &Value) -> Vec<&str> {
    match value.as_str() {
        Some(text) => text.split(' ').filter(|word| !word.is_empty()).collect(),
        None => items(value).iter().filter_map(Value::as_str).collect(),
    }
}

/// Returns the items of a list, or any other value as the only item.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        other => std::slice::from_ref(other),
    }
}
