//! The settings in Erlang's syntax for logins, TLS, listeners and definitions, and when the broker
//! does what each asks for without reading it.

use super::listeners::{AMQP, AMQPS, HTTP, METRICS, has_port};
use super::protection::{Effective, IgnoredSetting, IsMet, Protected};
use crate::error::ConfigOrigin;
use crate::scalar::Listen;

/// Returns the setting if it is for one of these subjects. `value` is its term without spaces.
pub(super) fn protective(
    origin: &ConfigOrigin,
    application: &str,
    key: &str,
    value: &str,
) -> Option<IgnoredSetting> {
    let &(_, _, is_met, replacement) = PROTECTIVE
        .iter()
        .find(|(known, name, ..)| *known == application && (*name == key || *name == "*"))?;
    Some(IgnoredSetting {
        origin: origin.clone(),
        name: format!("{key} of {application}"),
        value: value.to_owned(),
        is_met,
        replacement,
    })
}

const DEFINITIONS: &str = "set load_definitions in rabbitmq.conf";
const ACCEPT: &str = "accept that the broker has no such restriction";

/// The application, the key or `*` for all, the harmless cases, and what to do otherwise.
#[rustfmt::skip]
const PROTECTIVE: &[(&str, &str, IsMet, &str)] = &[
    ("rabbit", "default_user", |_, own| own.has_own_user(),
        "set default_user in rabbitmq.conf, or RABBITMQ_DEFAULT_USER"),
    ("rabbit", "default_pass", |_, own| own.has_own_password(),
        "set default_pass in rabbitmq.conf, or RABBITMQ_DEFAULT_PASS"),
    ("rabbit", "default_permissions", |value, _| value == ALL_PERMISSIONS,
        "set default_permissions.* in rabbitmq.conf"),
    ("rabbit", "default_user_tags",
        |value, own| value.contains("administrator") || own.overrides("auth.default_user_tags"),
        "set default_user_tags.* in rabbitmq.conf"),
    ("rabbit", "loopback_users", are_local, "set loopback_users.NAME = true in rabbitmq.conf"),
    ("rabbit", "load_definitions", has_definitions, DEFINITIONS),
    ("rabbit", "definitions", has_definitions, DEFINITIONS),
    ("rabbit", "auth_backends", has_only_stored_users, "set auth_backends.* in rabbitmq.conf"),
    ("rabbit", "auth_mechanisms", are_offered, "set auth_mechanisms.* in rabbitmq.conf"),
    ("rabbit", "credential_validator", |value, _| value.contains("accept_everything"), ACCEPT),
    ("rabbit", "ssl_options", |value, own| value == "[]" || !own.exposes(Protected::Tls),
        "set ssl_options.* in rabbitmq.conf"),
    ("rabbit", "ssl_listeners", serves_amqps, "set listeners.ssl.* in rabbitmq.conf"),
    ("rabbit", "tcp_listeners", serves_amqp, "set listeners.tcp.* in rabbitmq.conf"),
    ("rabbitmq_management", "load_definitions", has_definitions, DEFINITIONS),
    ("rabbitmq_management", "listener", serves_http,
        "set management.tcp.* or management.ssl.* in rabbitmq.conf"),
    ("rabbitmq_management", "tcp_config", serves_http, "set management.tcp.* in rabbitmq.conf"),
    ("rabbitmq_management", "ssl_config",
        |value, own| value == "[]" || (is_http_settled(own) && !own.exposes(Protected::Https)),
        "set management.ssl.* in rabbitmq.conf"),
    ("rabbitmq_management", "restrictions", |value, _| !value.contains("true"), ACCEPT),
    ("rabbitmq_prometheus", "tcp_config",
        |value, own| is_plain_listener(value, 15692) || own.overrides(METRICS)
            || own.settings.listeners.metrics == Listen::Off,
        "set prometheus.tcp.* in rabbitmq.conf"),
    ("rabbitmq_prometheus", "ssl_config",
        |value, own| value == "[]" || !own.exposes(Protected::Metrics),
        "choose an address without TLS by prometheus.tcp.* in rabbitmq.conf"),
    ("rabbitmq_prometheus", "authentication",
        |value, own| !value.contains("true") || own.settings.management.metrics_need_login,
        "set prometheus.authentication.enabled in rabbitmq.conf"),
    ("rabbitmq_trust_store", "*", |_, own| !own.exposes(Protected::Tls),
        "name the authorities of client certificates by ssl_options.cacertfile in rabbitmq.conf"),
    ("rabbitmq_auth_backend_ldap", "*", |_, effective| !effective.exposes(Protected::Backend("ldap")),
        "set auth_ldap.* in rabbitmq.conf, or the section auth_ldap of broker.yaml"),
    ("rabbitmq_auth_backend_http", "*", |_, effective| !effective.exposes(Protected::Backend("http")),
        "set auth_http.* in rabbitmq.conf"),
    ("rabbitmq_auth_backend_oauth2", "*",
        |_, effective| !effective.exposes(Protected::Backend("oauth2")),
        "set auth_oauth2.* in rabbitmq.conf"),
];

const ALL_PERMISSIONS: &str = r#"[<<".*">>,<<".*">>,<<".*">>]"#;

fn are_local(value: &str, own: &Effective<'_>) -> bool {
    let local = own.settings.auth.local_users();
    let mut names = value.split('"').skip(1).step_by(2);
    own.overrides("auth.loopback_users") || names.all(|name| local.iter().any(|user| user == name))
}

fn has_definitions(value: &str, own: &Effective<'_>) -> bool {
    matches!(value, "none" | "[]") || own.settings.definitions.path.is_some()
}

/// Returns the elements of a list whose elements are no lists or tuples.
fn elements(list: &str) -> impl Iterator<Item = &str> {
    list.split(['[', ',', ']'])
        .filter(|element| !element.is_empty())
}

/// The default chain has only the internal back end.
fn has_only_stored_users(value: &str, effective: &Effective<'_>) -> bool {
    elements(value).all(|name| name.ends_with("internal"))
        || !effective.exposes(Protected::Backends)
}

/// Further mechanisms beside PLAIN admit nobody else, because they take the same passwords.
fn are_offered(value: &str, effective: &Effective<'_>) -> bool {
    let offered = &effective.settings.auth.mechanisms;
    let is_offered = |name: &str| offered.iter().any(|mechanism| mechanism == name);
    (value.contains("PLAIN") && elements(value).all(is_offered))
        || effective.overrides("auth.mechanisms")
}

/// Returns whether a list of listeners asks only for the port of `listen`, on all interfaces.
fn is_only_port_of(value: &str, listen: Listen) -> bool {
    let ports = value
        .replace(r#"{"0.0.0.0","#, "")
        .replace(r#"{"::","#, "")
        .replace('}', "");
    match listen {
        Listen::Off => value == "[]",
        _ => value != "[]" && elements(&ports).all(|port| has_port(listen, port)),
    }
}

fn serves_amqp(value: &str, effective: &Effective<'_>) -> bool {
    is_only_port_of(value, effective.settings.listeners.amqp) || effective.overrides(AMQP)
}

fn serves_amqps(value: &str, effective: &Effective<'_>) -> bool {
    is_only_port_of(value, effective.settings.listeners.amqps) || effective.overrides(AMQPS)
}

fn serves_http(value: &str, own: &Effective<'_>) -> bool {
    is_plain_listener(value, 15672) || is_http_settled(own)
}

fn is_http_settled(own: &Effective<'_>) -> bool {
    own.overrides(HTTP) || own.settings.listeners.management == Listen::Off
}

/// Returns whether a listener's options ask for this port on all interfaces, without TLS.
fn is_plain_listener(options: &str, port: u16) -> bool {
    let is_default = |option: &str, defaults: &[&str]| {
        let start = format!("{{{option},");
        let given = options.split_once(start.as_str());
        given.is_none_or(|(_, rest)| defaults.iter().any(|value| rest.starts_with(*value)))
    };
    let port = format!("{port}}}");
    is_default("port", &[port.as_str()])
        && is_default("ip", &[r#""0.0.0.0""#, r#""::""#])
        && is_default("ssl", &["false"])
}
