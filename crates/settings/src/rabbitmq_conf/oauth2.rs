//! Combines the keys of `auth_oauth2` and `management.oauth_*` into lists, maps and entries.

use std::collections::BTreeSet;

use serde_yaml::{Mapping, Value};

use super::protection::Protected;
use super::report::ConfOutcome;
use super::syntax::key_matches;
use super::translation::Translation;
use super::values;

/// How the value of a key is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Text,
    Flag,
    Path,
    /// `KEY = a b`
    Words,
    /// `KEY.N = item`
    List,
    /// `KEY.NAME = text`
    Map,
    /// `KEY.NAME = path`
    Paths,
    /// `KEY.NAME = scopes`, or `KEY.N.alias = name` with `KEY.N.scope = scopes`
    Aliases,
}

/// RabbitMQ's name of a key, the key that it sets, and its form. In an entry, only the part after
/// the section's name applies.
type Field = (&'static str, &'static str, Form);

const SERVER_FIELDS: &[Field] = &[
    ("oauth_provider_id", "auth_oauth2.provider", Form::Text),
    ("verify_aud", "auth_oauth2.verify_aud", Form::Flag),
    ("require_exp", "auth_oauth2.require_exp", Form::Flag),
    ("scope_prefix", "auth_oauth2.scope_prefix", Form::Text),
    (
        "additional_scopes_key",
        "auth_oauth2.additional_scopes_keys",
        Form::Words,
    ),
    ("scope_aliases", "auth_oauth2.scope_aliases", Form::Aliases),
    (
        "preferred_username_claims",
        "auth_oauth2.preferred_username_claims",
        Form::List,
    ),
];

const PROVIDER_FIELDS: &[Field] = &[
    ("issuer", "auth_oauth2.issuer", Form::Text),
    (
        "discovery_endpoint_path",
        "auth_oauth2.discovery_endpoint_path",
        Form::Text,
    ),
    (
        "discovery_endpoint_params",
        "auth_oauth2.discovery_endpoint_params",
        Form::Map,
    ),
    ("jwks_uri", "auth_oauth2.jwks_uri", Form::Text),
    (
        "authorization_endpoint",
        "auth_oauth2.authorization_endpoint",
        Form::Text,
    ),
    ("token_endpoint", "auth_oauth2.token_endpoint", Form::Text),
    (
        "end_session_endpoint",
        "auth_oauth2.end_session_endpoint",
        Form::Text,
    ),
    ("https.cacertfile", "auth_oauth2.authorities", Form::Path),
    ("signing_keys", "auth_oauth2.signing_keys", Form::Paths),
    ("default_key", "auth_oauth2.default_key", Form::Text),
    ("algorithms", "auth_oauth2.algorithms", Form::List),
];

const CLIENT_FIELDS: &[Field] = &[
    ("disabled", "management_oauth2.disabled", Form::Flag),
    ("label", "management_oauth2.label", Form::Text),
    ("oauth_client_id", "management_oauth2.client_id", Form::Text),
    ("oauth_scopes", "management_oauth2.scopes", Form::Text),
    (
        "oauth_provider_url",
        "management_oauth2.provider_url",
        Form::Text,
    ),
    (
        "oauth_metadata_url",
        "management_oauth2.metadata_url",
        Form::Text,
    ),
    (
        "oauth_authorization_endpoint_params",
        "management_oauth2.authorization_endpoint_params",
        Form::Map,
    ),
    (
        "oauth_token_endpoint_params",
        "management_oauth2.token_endpoint_params",
        Form::Map,
    ),
];

const CLIENTS: [&str; 2] = ["management", "oauth_resource_servers"];

pub(super) fn translate(conf: &mut Translation<'_>) {
    section(conf, "auth_oauth2", SERVER_FIELDS);
    section(conf, "auth_oauth2", PROVIDER_FIELDS);
    section(conf, "management", CLIENT_FIELDS);
    let servers = ["auth_oauth2", "resource_servers"];
    entries(conf, servers, "auth_oauth2.resource_servers", SERVER_FIELDS);
    let providers = ["auth_oauth2", "oauth_providers"];
    entries(conf, providers, "auth_oauth2.providers", PROVIDER_FIELDS);
    entries(
        conf,
        CLIENTS,
        "management_oauth2.resource_servers",
        CLIENT_FIELDS,
    );
    client_secrets(conf);
}

/// Sets the lists and maps of a section. Its single values have rules of their own.
fn section(conf: &mut Translation<'_>, prefix: &str, fields: &[Field]) {
    for &(name, key, form) in fields {
        if !matches!(form, Form::Text | Form::Flag | Form::Path)
            && let Some((index, value)) = read(conf, &[prefix], name, form)
        {
            conf.set(index, key, value);
        }
    }
}

/// Sets a key that holds entries, from the settings `PREFIX.NAME.FIELD`.
fn entries(conf: &mut Translation<'_>, prefix: [&str; 2], key: &'static str, fields: &[Field]) {
    let Some(first) = find_below(conf, &prefix, "*.**").first().copied() else {
        return;
    };
    let mut all = Mapping::new();
    for (name, id) in entry_names(conf, prefix) {
        let mut entry = Mapping::new();
        for &(field, key, form) in fields {
            if let Some((_, value)) = read(conf, &[prefix[0], prefix[1], name], field, form) {
                let (_, key) = key.split_once('.').unwrap_or_default();
                entry.insert(key.into(), value);
            }
        }
        all.insert(id.into(), Value::Mapping(entry));
    }
    conf.set(first, key, Value::Mapping(all));
}

/// Returns the name and the id of each entry. They differ if the entry has the field `id`.
fn entry_names<'a>(conf: &Translation<'a>, prefix: [&str; 2]) -> Vec<(&'a str, &'a str)> {
    let entries = conf.entries;
    let indexes = find_below(conf, &prefix, "*.**").into_iter();
    let names: BTreeSet<&'a str> = indexes
        .map(|index| entries[index].segments[2].as_str())
        .collect();
    let mut found = Vec::new();
    for name in names {
        let id = find_below(conf, &[prefix[0], prefix[1], name], "id").pop();
        found.push((name, id.map_or(name, |index| conf.value(index))));
    }
    found
}

fn client_secrets(conf: &mut Translation<'_>) {
    let (mut secrets, mut first) = (Mapping::new(), None);
    for (name, id) in entry_names(conf, CLIENTS) {
        let prefix = [CLIENTS[0], CLIENTS[1], name];
        if let Some(index) = find_below(conf, &prefix, "oauth_client_secret").pop()
            && let Some(secret) = conf.checked(index, values::secret(conf.value(index)))
        {
            first = first.or(Some(index));
            secrets.insert(id.into(), secret);
        }
    }
    if let Some(index) = first {
        conf.set(
            index,
            "management_oauth2.client_secrets",
            Value::Mapping(secrets),
        );
    }
}

/// Applies the switches that depend on the chain of back ends. One that cannot work is reported.
pub(super) fn translate_switches(conf: &mut Translation<'_>) {
    let chain = conf.effective("auth.backends").and_then(Value::as_sequence);
    let mut links = chain.into_iter().flatten().filter_map(Value::as_str);
    let has_backend = links.any(|link| link.contains("oauth2"));
    if let Some(index) = conf.find("management.oauth_enabled") {
        let is_enabled = conf.is_true(index);
        match web_ui_obstacle(conf, has_backend).filter(|_| is_enabled) {
            Some(why) => conf.outcomes[index] = ConfOutcome::Unsupported(why),
            None => conf.set(index, "management_oauth2.enabled", is_enabled.into()),
        }
    }
    if let Some(index) = conf.find("management.disable_basic_auth") {
        let is_disabled = conf.is_true(index);
        if is_disabled && !has_backend {
            let why = "the HTTP API accepts passwords, because there is no back end oauth2";
            conf.outcomes[index] = ConfOutcome::Unprotected {
                why,
                protects: Protected::Broker,
            };
        } else {
            conf.set(
                index,
                "management_oauth2.disable_basic_auth",
                is_disabled.into(),
            );
        }
    }
}

/// Returns why the web UI cannot log in at a provider, if it cannot.
fn web_ui_obstacle(conf: &Translation<'_>, has_backend: bool) -> Option<&'static str> {
    let start = conf.find("management.oauth_initiated_logon_type");
    let client_keys = [
        "management_oauth2.client_id",
        "management_oauth2.resource_servers",
    ];
    if !has_backend {
        Some("there is no back end oauth2")
    } else if start.is_some_and(|index| conf.value(index) == "idp_initiated") {
        Some("a login cannot start at the provider")
    } else if client_keys.iter().all(|key| conf.effective(key).is_none()) {
        Some("the login needs management.oauth_client_id")
    } else if !has_login_endpoints(conf) {
        Some("the login needs auth_oauth2.issuer or management.oauth_provider_url")
    } else {
        None
    }
}

/// Returns whether any provider's login page and token endpoint are set or can be discovered.
fn has_login_endpoints(conf: &Translation<'_>) -> bool {
    // A field is set in a section itself, or in one of its entries.
    let is_set = |section: &str, entries: &str, field: &str| {
        let own = conf.effective(&format!("{section}.{field}"));
        let maps = conf.in_all_sources(&format!("{section}.{entries}"));
        let entries = maps.into_iter().filter_map(Value::as_mapping).flatten();
        let of_entries = entries.filter_map(|(_, entry)| entry.get(field));
        of_entries.chain(own).any(|value| !value.is_null())
    };
    let of_provider = |field: &str| is_set("auth_oauth2", "providers", field);
    let of_client = |field: &str| is_set("management_oauth2", "resource_servers", field);
    of_provider("issuer")
        || (of_provider("authorization_endpoint") && of_provider("token_endpoint"))
        || of_client("provider_url")
        || of_client("metadata_url")
}

/// Returns the settings whose key is `prefix` followed by a match of `pattern`. The prefix is not a
/// pattern, because names may contain dots and asterisks.
fn find_below(conf: &Translation<'_>, prefix: &[&str], pattern: &str) -> Vec<usize> {
    let mut found = conf.find_all(&format!("{}.**", prefix[0]));
    found.retain(|index| {
        let split = conf.entries[*index].segments.split_at_checked(prefix.len());
        split.is_some_and(|(head, rest)| head == prefix && key_matches(pattern, rest))
    });
    found
}

/// Returns the value of a field, with the first setting that contributes to it.
fn read(
    conf: &mut Translation<'_>,
    prefix: &[&str],
    name: &str,
    form: Form,
) -> Option<(usize, Value)> {
    let pattern = match form {
        Form::Text | Form::Flag | Form::Path | Form::Words => name.to_owned(),
        Form::List | Form::Map | Form::Paths | Form::Aliases => format!("{name}.*"),
    };
    let found = find_below(conf, prefix, &pattern);
    let numbered = match form {
        Form::Aliases => find_below(conf, prefix, &format!("{name}.*.alias")),
        _ => Vec::new(),
    };
    let first = *found.first().or(numbered.first())?;
    let value: Value = match form {
        Form::Text => conf.value(first).into(),
        Form::Flag => conf.is_true(first).into(),
        Form::Path => conf.path(first),
        Form::Words => conf.value(first).split_whitespace().collect(),
        Form::List => found.iter().map(|index| conf.value(*index)).collect(),
        Form::Map | Form::Paths | Form::Aliases => {
            let mut map = Mapping::new();
            for index in found {
                let value = match form {
                    Form::Paths => conf.path(index),
                    _ => conf.value(index).into(),
                };
                map.insert(conf.last_segment(index).into(), value);
            }
            for index in numbered {
                if let Some(scopes) = scopes_of_alias(conf, index) {
                    map.insert(conf.value(index).into(), scopes.into());
                }
            }
            Value::Mapping(map)
        }
    };
    Some((first, value))
}

/// Returns the `scope` that belongs to an `alias`. An alias without one is reported.
fn scopes_of_alias<'a>(conf: &mut Translation<'a>, alias: usize) -> Option<&'a str> {
    let entries = conf.entries;
    let (_, prefix) = entries[alias].segments.split_last()?;
    let prefix: Vec<&str> = prefix.iter().map(String::as_str).collect();
    let scope = find_below(conf, &prefix, "scope").pop();
    let scope = conf.checked(alias, scope.ok_or("a key that ends in .scope beside it"))?;
    Some(conf.value(scope))
}
