//! The settings in Erlang's syntax that protect a broker, and when ignoring each is harmless.

use super::listeners::{AMQP, HTTP, METRICS};
use super::protection::{Effective, IgnoredSetting, IsMet, Protected};
use crate::error::ConfigOrigin;
use crate::scalar::Listen;

/// Returns the setting if it protects the broker. `value` is its term without spaces.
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
    ("rabbit", "default_user", |value, own| value == GUEST || own.has_own_user(),
        "set default_user in rabbitmq.conf, or RABBITMQ_DEFAULT_USER"),
    ("rabbit", "default_pass", |value, own| value == GUEST || own.has_own_password(),
        "set default_pass in rabbitmq.conf, or RABBITMQ_DEFAULT_PASS"),
    ("rabbit", "default_permissions", |value, _| value == ALL_PERMISSIONS,
        "set default_permissions.* in rabbitmq.conf"),
    ("rabbit", "default_user_tags",
        |value, own| value.contains("administrator") || own.overrides("auth.default_user_tags"),
        "set default_user_tags.* in rabbitmq.conf"),
    ("rabbit", "loopback_users", are_local, "set loopback_users.NAME = true in rabbitmq.conf"),
    ("rabbit", "load_definitions", has_definitions, DEFINITIONS),
    ("rabbit", "definitions", has_definitions, DEFINITIONS),
    ("rabbit", "auth_backends", admits_stored_users, "set auth_backends.* in rabbitmq.conf"),
    ("rabbit", "auth_mechanisms",
        |value, own| value.contains("PLAIN") || own.overrides("auth.mechanisms"),
        "set auth_mechanisms.* in rabbitmq.conf"),
    ("rabbit", "credential_validator", |value, _| value.contains("accept_everything"), ACCEPT),
    ("rabbit", "ssl_options", |value, own| value == "[]" || !own.exposes(Protected::Tls),
        "set ssl_options.* in rabbitmq.conf"),
    ("rabbit", "ssl_cert_login_from",
        |value, own| value == "distinguished_name" || !own.exposes(Protected::Tls)
            || own.overrides("tls.login_from"),
        "set ssl_cert_login_from in rabbitmq.conf"),
    ("rabbit", "tcp_listeners", serves_amqp, "set listeners.tcp.* in rabbitmq.conf"),
    ("rabbitmq_management", "load_definitions", has_definitions, DEFINITIONS),
    ("rabbitmq_management", "listener", serves_http,
        "set management.tcp.* or management.ssl.* in rabbitmq.conf"),
    ("rabbitmq_management", "tcp_config", serves_http, "set management.tcp.* in rabbitmq.conf"),
    ("rabbitmq_management", "ssl_config",
        |value, own| value == "[]" || (is_http_settled(own) && !own.exposes(Protected::Https)),
        "set management.ssl.* in rabbitmq.conf"),
    ("rabbitmq_management", "disable_basic_auth",
        |value, own| value == "false" || own.settings.management_oauth2.disable_basic_auth,
        "set management.disable_basic_auth in rabbitmq.conf"),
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
];

const GUEST: &str = r#"<<"guest">>"#;
const ALL_PERMISSIONS: &str = r#"[<<".*">>,<<".*">>,<<".*">>]"#;

fn are_local(value: &str, own: &Effective<'_>) -> bool {
    let local = own.settings.auth.local_users();
    let mut names = value.split('"').skip(1).step_by(2);
    own.overrides("auth.loopback_users") || names.all(|name| local.iter().any(|user| user == name))
}

fn has_definitions(value: &str, own: &Effective<'_>) -> bool {
    matches!(value, "none" | "[]") || own.settings.definitions.path.is_some()
}

/// The default chain has only the internal back end, so it admits less than any that contains it.
fn admits_stored_users(value: &str, own: &Effective<'_>) -> bool {
    // A tuple combines two back ends, each of which must accept the user.
    let mut outside_tuples = value.split(['{', '}']).step_by(2);
    outside_tuples.any(|names| names.contains("internal")) || !own.exposes(Protected::Backends)
}

fn serves_amqp(value: &str, own: &Effective<'_>) -> bool {
    let without_tuples: String = value.split(['{', '}']).step_by(2).collect();
    let mut ports = without_tuples.split(['[', ',', ']']);
    ports.any(|port| port == "5672")
        || value.contains(r#"{"0.0.0.0",5672}"#)
        || value.contains(r#"{"::",5672}"#)
        || own.overrides(AMQP)
        || own.settings.listeners.amqp == Listen::Off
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
