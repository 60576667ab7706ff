//! Combines the keys that describe listeners.

use std::net::SocketAddr;

use serde_yaml::Value;

use super::protection::Protected;
use super::report::ConfOutcome;
use super::translation::Translation;
use crate::scalar::Listen;

pub(super) const AMQP: &str = "listeners.amqp";
pub(super) const AMQPS: &str = "listeners.amqps";
pub(super) const HTTP: &str = "listeners.management";
const HTTPS: &str = "listeners.management_tls";
pub(super) const METRICS: &str = "listeners.metrics";

pub(super) fn translate(conf: &mut Translation<'_>) {
    amqp(conf, "listeners.tcp", AMQP, "listeners.additional_amqp");
    amqp(conf, "listeners.ssl", AMQPS, "listeners.additional_amqps");
    if let Some(index) = conf.setter(AMQPS) {
        conf.require(index, "tls.certificate", "ssl_options.certfile");
        conf.require(index, "tls.private_key", "ssl_options.keyfile");
    }
    management(conf);
    metrics(conf);
    proxy_protocol(conf);
}

/// RabbitMQ believes a PROXY header from every sender, so any client that reaches a listener can
/// claim a loopback address. Here the setting applies only once the proxies are named.
fn proxy_protocol(conf: &mut Translation<'_>) {
    let Some(index) = conf.find("proxy_protocol") else {
        return;
    };
    if !conf.is_true(index) {
        return;
    }
    if !conf.is_set_later("proxy_protocol.trusted_sources") {
        conf.outcomes[index] = ConfOutcome::Unprotected {
            why: "connections that begin with a PROXY header are refused until \
                  proxy_protocol.trusted_sources lists the proxies; set it in broker.yaml or as \
                  SLUICEMQ__PROXY_PROTOCOL__TRUSTED_SOURCES",
            protects: Protected::Broker,
        };
        return;
    }
    let listeners = ["amqp", "amqps", "additional_amqp", "additional_amqps"];
    let listeners = listeners.into_iter().collect::<Value>();
    conf.set(index, "proxy_protocol.listeners", listeners);
}

/// Joins an IP address, with or without brackets, and a port.
pub(super) fn address_text(ip: &str, port: &str) -> String {
    let ip = ip.trim_matches(['[', ']']);
    if ip.contains(':') {
        format!("[{ip}]:{port}")
    } else {
        format!("{ip}:{port}")
    }
}

/// RabbitMQ writes IPv6 addresses without brackets: `::1:5672`.
fn parse(value: &str) -> Result<Listen, &'static str> {
    // rabbitmq: 4.4
    if value.starts_with("unix:") || value.starts_with("local:") {
        return Err("a TCP address such as 127.0.0.1:5672; Unix sockets are not supported");
    }
    let text = match value.rsplit_once(':') {
        Some((ip, port)) => address_text(ip, port),
        None => value.to_owned(),
    };
    text.parse()
        .map_err(|_| "a port, or an IP address and a port, as in 127.0.0.1:5672 or ::1:5672")
}

fn port(listen: Listen) -> u16 {
    match listen {
        Listen::Off => 0,
        Listen::AllInterfaces(port) => port,
        Listen::Address(address) => address.port(),
    }
}

/// Returns whether a listener has the port that is written here.
pub(super) fn has_port(listen: Listen, written: &str) -> bool {
    written.parse::<u16>() == Ok(port(listen))
}

/// Returns whether binding `wide` already serves `narrow`, so that binding both would fail.
fn covers(wide: Listen, narrow: Listen) -> bool {
    let is_wider = match (wide, narrow) {
        (Listen::AllInterfaces(_), _) => true,
        (Listen::Address(wide @ SocketAddr::V6(_)), _) => wide.ip().is_unspecified(),
        (Listen::Address(wide), Listen::Address(SocketAddr::V4(_))) => wide.ip().is_unspecified(),
        _ => false,
    };
    port(wide) != 0 && port(wide) == port(narrow) && (is_wider || wide == narrow)
}

fn amqp(conf: &mut Translation<'_>, prefix: &str, key: &'static str, more: &'static str) {
    let named = conf.find_all(&format!("{prefix}.*"));
    if is_disabled(conf, prefix, key) {
        return conf.supersede(named);
    }
    let mut listeners: Vec<(usize, Listen)> = Vec::new();
    for index in named {
        let parsed = parse(conf.value(index));
        if let Some(listen) = conf.checked(index, parsed)
            && listen != Listen::Off
            && !listeners.iter().any(|(_, other)| covers(*other, listen))
        {
            listeners.retain(|(_, other)| !covers(listen, *other));
            listeners.push((index, listen));
        }
    }
    let Some(((index, first), others)) = listeners.split_first() else {
        if let Some(index) = conf.find(&format!("{prefix}.*")) {
            conf.set(index, key, "off".into());
        }
        return;
    };
    conf.set(*index, key, first.to_string().into());
    if let Some((index, _)) = others.first() {
        let texts = others.iter().map(|(_, listen)| listen.to_string());
        conf.set(*index, more, texts.collect::<Value>());
    }
    for (index, _) in others {
        conf.outcomes[*index] = ConfOutcome::Applied(more);
    }
}

/// Turns a listener off if `name = none` is set.
fn is_disabled(conf: &mut Translation<'_>, name: &str, key: &'static str) -> bool {
    let Some(index) = conf.find_none(name) else {
        return false;
    };
    conf.set(index, key, "off".into());
    true
}

/// Sets a listener from the `ip` and `port` below the first of `prefixes` that has each.
fn set_address(
    conf: &mut Translation<'_>,
    key: &'static str,
    prefixes: &[&str],
    default_port: &str,
    cause: usize,
) {
    let [ip, port] = ["ip", "port"].map(|part| {
        let found: Vec<usize> = prefixes
            .iter()
            .filter_map(|prefix| conf.find(&format!("{prefix}.{part}")))
            .collect();
        let first = found.first().copied()?;
        conf.outcomes[first] = ConfOutcome::Applied(key);
        conf.supersede(found.into_iter().skip(1));
        Some(first)
    });
    let port_text = port.map_or(default_port, |index| conf.value(index));
    let (index, text) = match ip {
        Some(index) if port_text.parse::<u16>().is_ok() => {
            (index, address_text(conf.value(index), port_text))
        }
        _ => (port.unwrap_or(cause), port_text.to_owned()),
    };
    conf.set(index, key, text.into());
}

/// `management.listener.*` is the older form. It describes one listener, with or without TLS.
fn management(conf: &mut Translation<'_>) {
    let old_tls = conf.find("management.listener.ssl");
    let old_tls = old_tls.filter(|index| conf.is_true(*index));
    let old_address = ["management.listener.port", "management.listener.ip"];
    let old_plain = old_address.iter().find_map(|name| conf.find(name));
    let plain = conf.find("management.tcp.**");
    let plain = plain.or(old_plain.filter(|_| old_tls.is_none()));
    let tls = conf.find("management.ssl.port").or(old_tls);
    let tls = tls.or_else(|| conf.find("management.ssl.**"));
    let (plain_prefixes, tls_prefixes): (&[&str], &[&str]) = match old_tls {
        Some(_) => (
            &["management.tcp"],
            &["management.ssl", "management.listener"],
        ),
        None => (
            &["management.tcp", "management.listener"],
            &["management.ssl"],
        ),
    };
    if let Some(index) = tls {
        set_address(conf, HTTPS, tls_prefixes, "15671", index);
        let prefix = match old_tls {
            Some(_) => "management.listener.ssl_opts",
            None => "management.ssl",
        };
        for (key, option) in [
            ("tls.certificate", "certfile"),
            ("tls.private_key", "keyfile"),
            ("management_tls.certificate", "certfile"),
            ("management_tls.private_key", "keyfile"),
        ] {
            conf.require(index, key, &format!("{prefix}.{option}"));
        }
    }
    if is_disabled(conf, "management.tcp.listener", HTTP) {
        return;
    }
    match (plain, tls) {
        (Some(index), _) => set_address(conf, HTTP, plain_prefixes, "15672", index),
        // RabbitMQ opens no plain listener when only a TLS listener is configured.
        (None, Some(index)) => conf.set(index, HTTP, "off".into()),
        (None, None) => {}
    }
}

fn metrics(conf: &mut Translation<'_>) {
    if is_disabled(conf, "prometheus.tcp.listener", METRICS) {
        return;
    }
    let Some(index) = conf.find("prometheus.tcp.**") else {
        return;
    };
    set_address(conf, METRICS, &["prometheus.tcp"], "15692", index);
    // The file itself asks for the plain listener, so opening it exposes nothing more.
    for index in conf.find_all("prometheus.ssl.**") {
        conf.outcomes[index] = ConfOutcome::Unsupported("metrics are served only without TLS");
    }
}
