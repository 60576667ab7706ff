//! The `RABBITMQ_` environment variables. They override `rabbitmq.conf`, but not `broker.yaml`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use super::listeners::{AMQP, address_text, has_port};
use super::protection::{Effective, IgnoredSetting, IsMet, LoginVariables, Protected};
use super::report::ConfReport;
use super::syntax::ConfEntry;
use super::{erlang_security, erlang_terms, last_value};
use crate::error::{ConfigOrigin, Diagnostic, Problem};
use crate::keys::Keys;
use crate::layer::{self, Layer, LayerSource};
use crate::load::read_text;
use crate::scalar::Listen;
use crate::service_links::is_service_link;

/// Variables that the program reads for its first user.
const FIRST_USER: [&str; 3] = [
    "RABBITMQ_DEFAULT_USER",
    "RABBITMQ_DEFAULT_PASS",
    "RABBITMQ_DEFAULT_VHOST",
];

const DEFAULT_USER: &str = "auth.default_user";
const DEFAULT_PASSWORD: &str = "auth.default_password";

/// The name that Bitnami's image gives to the first user if only a password is set.
const BITNAMI_USER: &str = "user";

/// The variables of Bitnami's image for the first login. Clients often use the same names.
const BITNAMI_LOGIN: [&str; 2] = ["RABBITMQ_USERNAME", "RABBITMQ_PASSWORD"];

/// Variables that only Bitnami's image reads, and that clients have no use for.
const BITNAMI_ONLY: [&str; 16] = [
    "RABBITMQ_CLUSTER_NODE_NAME",
    "RABBITMQ_CLUSTER_PARTITION_HANDLING",
    "RABBITMQ_DISK_FREE_ABSOLUTE_LIMIT",
    "RABBITMQ_DISK_FREE_RELATIVE_LIMIT",
    "RABBITMQ_ENABLE_LDAP",
    "RABBITMQ_ERL_COOKIE",
    "RABBITMQ_FORCE_BOOT",
    "RABBITMQ_LOAD_DEFINITIONS",
    "RABBITMQ_MANAGEMENT_ALLOW_WEB_ACCESS",
    "RABBITMQ_MANAGEMENT_BIND_IP",
    "RABBITMQ_MANAGEMENT_PORT_NUMBER",
    "RABBITMQ_NODE_NAME",
    "RABBITMQ_NODE_PORT_NUMBER",
    "RABBITMQ_NODE_TYPE",
    "RABBITMQ_PLUGINS",
    "RABBITMQ_SECURE_PASSWORD",
];

/// Returns whether a variable shows that the container was set up for Bitnami's image. The image's
/// start script sets `BITNAMI_APP_NAME` if it finds one of Bitnami's directories.
fn is_sign_of_bitnami(name: &str, value: &str) -> bool {
    let is_its_path = value.starts_with("/bitnami/") || value.starts_with("/opt/bitnami/");
    name.starts_with("BITNAMI_")
        || BITNAMI_ONLY.contains(&name.trim_suffix("_FILE"))
        || (name.starts_with("RABBITMQ_") && is_its_path)
}

/// Variables that hold Erlang's command line, where `-APPLICATION KEY VALUE` sets a key.
const ERLANG_ARGUMENTS: [&str; 2] = [
    "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
    "RABBITMQ_SERVER_START_ARGS",
];

/// The `RABBITMQ_` variables that have not been used yet.
pub(super) struct Environment<'a> {
    unused: BTreeMap<&'a str, &'a str>,
    has_sign_of_bitnami: bool,
}

impl<'a> Environment<'a> {
    /// Reports a variable of the first login that is no text, because `guest` would take its place.
    pub(super) fn new(variables: &'a [(OsString, OsString)], errors: &mut Vec<Diagnostic>) -> Self {
        let mut unused = BTreeMap::new();
        let mut has_sign_of_bitnami = false;
        for (name, value) in variables {
            let Some(name) = name.to_str() else { continue };
            let Some(value) = value.to_str() else {
                let plain = name.trim_suffix("_FILE");
                if FIRST_USER.contains(&plain) || BITNAMI_LOGIN.contains(&plain) {
                    let why = "the value is not valid UTF-8; set it to a text".to_owned();
                    errors.push(Diagnostic {
                        origin: ConfigOrigin::Variable(name.to_owned()),
                        key: None,
                        problem: Problem::Malformed { why },
                    });
                }
                continue;
            };
            if value.is_empty() || is_service_link(name, value) {
                continue;
            }
            has_sign_of_bitnami |= is_sign_of_bitnami(name, value);
            if name.starts_with("RABBITMQ_") {
                unused.insert(name, value);
            }
        }
        Self {
            unused,
            has_sign_of_bitnami,
        }
    }

    /// Returns a variable's value, and marks the variable as used.
    pub(super) fn take(&mut self, name: &str) -> Option<&'a str> {
        self.unused.remove(name)
    }

    /// Returns whether a variable or its `_FILE` form is set.
    fn has(&self, name: &str) -> bool {
        self.unused.contains_key(name) || self.unused.contains_key(format!("{name}_FILE").as_str())
    }

    pub(super) fn login_variables(&self) -> LoginVariables {
        LoginVariables {
            has_user: self.has("RABBITMQ_DEFAULT_USER"),
            has_password: self.has("RABBITMQ_DEFAULT_PASS"),
        }
    }

    /// Returns whether Bitnami's variables override the first login. RabbitMQ's image ignores them, so
    /// they need another sign of Bitnami, and yield to the password variable of that image.
    fn has_bitnami_login(&self) -> bool {
        self.has_sign_of_bitnami
            && BITNAMI_LOGIN.iter().any(|name| self.has(name))
            && !self.has("RABBITMQ_DEFAULT_PASS")
    }

    /// Returns whether `RABBITMQ_USERNAME` and `RABBITMQ_PASSWORD` take the place of `guest`, because
    /// both are set, and neither another variable nor one of `layers` describes the first user.
    pub(super) fn has_fallback_login(&self, layers: [&[Layer]; 2]) -> bool {
        let is_set = |key: &&str| layers.iter().any(|own| last_value(own, key).is_some());
        let others = self.login_variables();
        BITNAMI_LOGIN.iter().all(|name| self.has(name))
            && !(self.has_bitnami_login() || others.has_user || others.has_password)
            && ![DEFAULT_USER, DEFAULT_PASSWORD].iter().any(is_set)
    }

    /// Returns the settings on Erlang's command line, under their names in `rabbitmq.conf`.
    pub(super) fn erlang_arguments(&mut self, report: &mut ConfReport) -> Vec<ConfEntry> {
        let mut entries = Vec::new();
        for variable in ERLANG_ARGUMENTS {
            let Some(text) = self.unused.get(variable).copied() else {
                continue;
            };
            let origin = ConfigOrigin::Variable(variable.to_owned());
            let words: Vec<&str> = text.split_whitespace().collect();
            let mut application = "";
            let mut rest = words.as_slice();
            while let [word, after @ ..] = rest {
                rest = after;
                if word.starts_with(['-', '+']) {
                    application = word.strip_prefix('-').unwrap_or_default();
                    continue;
                }
                if !application.starts_with("rabbit") {
                    continue;
                }
                let (term, after) = first_term(rest);
                rest = after;
                self.unused.remove(variable);
                let unquoted = term.trim_matches(['\'', '"', '\\', '<', '>']);
                match erlang_terms::conf_setting(application, word, unquoted) {
                    Some((name, value)) => {
                        entries.push(ConfEntry::new(name, value, origin.clone()))
                    }
                    None => {
                        let what = format!("-{application} {word}");
                        erlang_terms::report_unread(&origin, &what, report);
                        let value = term.replace([' ', '\'', '\\'], "");
                        let protective =
                            erlang_security::protective(&origin, application, word, &value);
                        report.ignored.extend(protective);
                    }
                }
            }
        }
        entries
    }

    /// Adds a layer for each variable that stands for a key, and returns the unsupported ones.
    /// With the suffix `_FILE`, a variable names a file that holds the value.
    pub(super) fn finish(
        self,
        keys: &Keys,
        has_fallback_login: bool,
        layers: &mut Vec<Layer>,
        report: &mut ConfReport,
        errors: &mut Vec<Diagnostic>,
    ) -> Vec<String> {
        let mut unknown = Vec::new();
        let is_bitnami = has_fallback_login || self.has_bitnami_login();
        for (name, value) in self.unused {
            let plain = name.trim_suffix("_FILE");
            let key = match plain {
                "RABBITMQ_NODENAME" => "node.name",
                "RABBITMQ_NODE_IP_ADDRESS" | "RABBITMQ_NODE_PORT" => AMQP,
                "RABBITMQ_ERLANG_COOKIE" => "cluster.secret",
                "RABBITMQ_USERNAME" if is_bitnami => DEFAULT_USER,
                "RABBITMQ_PASSWORD" if is_bitnami => DEFAULT_PASSWORD,
                "RABBITMQ_VHOST" if is_bitnami => "auth.default_vhost",
                _ if FIRST_USER.contains(&plain) => continue,
                _ => {
                    report.ignored.extend(protective_variable(name, value));
                    unknown.push(name.to_owned());
                    continue;
                }
            };
            let value = if name == plain {
                Some(value.to_owned())
            } else {
                read_text(Path::new(value), errors)
                    .map(|text| text.trim_end_matches(['\r', '\n']).to_owned())
            };
            let Some(mut value) = value else { continue };
            if value.is_empty() && key.starts_with("auth.") {
                let why = "the file is empty; write the value into it".to_owned();
                errors.push(Diagnostic {
                    origin: ConfigOrigin::Variable(name.to_owned()),
                    key: Some(key.to_owned()),
                    problem: Problem::Refused { why },
                });
                continue;
            }
            if key == AMQP {
                value = amqp_listener(layers, plain, value);
            }
            // `RABBITMQ_USERNAME` comes later in name order, and overrides this.
            if key == DEFAULT_PASSWORD && last_value(layers, DEFAULT_USER).is_none() {
                let source = LayerSource::Variable(name.to_owned());
                let user = layer::from_text(keys, source, DEFAULT_USER, BITNAMI_USER, errors);
                layers.push(user);
            }
            let source = LayerSource::Variable(name.to_owned());
            layers.push(layer::from_text(keys, source, key, &value, errors));
        }
        unknown
    }
}

/// Changes the address or the port of the AMQP listener, and keeps the other.
fn amqp_listener(layers: &[Layer], variable: &str, value: String) -> String {
    let current = last_value(layers, AMQP).and_then(|(value, _)| value.as_str()?.parse().ok());
    let (ip, port) = match current {
        Some(Listen::Address(address)) => (Some(address.ip().to_string()), address.port()),
        Some(Listen::AllInterfaces(port)) => (None, port),
        Some(Listen::Off) | None => (None, 5672),
    };
    match (variable, ip) {
        ("RABBITMQ_NODE_PORT", Some(ip)) if value.parse::<u16>().is_ok() => {
            address_text(&ip, &value)
        }
        ("RABBITMQ_NODE_PORT", _) => value,
        _ if value == "auto" => port.to_string(),
        _ => address_text(&value, &port.to_string()),
    }
}

/// Returns an unsupported variable if it cannot be ignored: one for TLS, which RabbitMQ's image read
/// until version 3.8, or one of Bitnami's for logins, listeners or definitions.
fn protective_variable(name: &str, value: &str) -> Option<IgnoredSetting> {
    let ignored = |is_met: IsMet, replacement: &'static str| IgnoredSetting {
        origin: ConfigOrigin::Variable(name.to_owned()),
        name: "the variable".to_owned(),
        value: value.to_owned(),
        is_met,
        replacement,
    };
    Some(match name {
        "RABBITMQ_SSL_CERTFILE" | "RABBITMQ_SSL_CERT_FILE" => ignored(
            has_amqps,
            "set listeners.ssl.* and ssl_options.* in rabbitmq.conf",
        ),
        "RABBITMQ_MANAGEMENT_SSL_CERTFILE" => {
            ignored(has_https, "set management.ssl.* in rabbitmq.conf")
        }
        "RABBITMQ_LOAD_DEFINITIONS" => {
            ignored(has_definitions, "set load_definitions in rabbitmq.conf")
        }
        "RABBITMQ_ENABLE_LDAP" => ignored(
            |value, effective| !is_on(value) || effective.exposes(Protected::Backend("ldap")),
            "set auth_backends.* and auth_ldap.* in rabbitmq.conf",
        ),
        "RABBITMQ_NODE_PORT_NUMBER" => ignored(
            |value, effective| has_port(effective.settings.listeners.amqp, value),
            "set RABBITMQ_NODE_PORT",
        ),
        "RABBITMQ_MANAGEMENT_PORT_NUMBER" => ignored(
            |value, effective| has_port(effective.settings.listeners.management, value),
            "set management.tcp.port in rabbitmq.conf",
        ),
        "RABBITMQ_MANAGEMENT_BIND_IP" => ignored(
            |value, effective| match effective.settings.listeners.management {
                Listen::Off => true,
                Listen::AllInterfaces(_) => matches!(value, "0.0.0.0" | "::"),
                Listen::Address(address) => address.ip().to_string() == value,
            },
            "set management.tcp.ip in rabbitmq.conf",
        ),
        _ => return None,
    })
}

fn is_on(value: &str) -> bool {
    matches!(value.to_ascii_lowercase().as_str(), "yes" | "true" | "1")
}

fn has_amqps(_: &str, own: &Effective<'_>) -> bool {
    own.settings.listeners.amqps != Listen::Off
}

fn has_https(_: &str, own: &Effective<'_>) -> bool {
    own.settings.listeners.management_tls != Listen::Off
}

fn has_definitions(value: &str, own: &Effective<'_>) -> bool {
    !is_on(value) || own.settings.definitions.path.is_some()
}

/// Joins words until their brackets are balanced. Returns the term and the remaining words.
fn first_term<'w>(words: &'w [&'w str]) -> (String, &'w [&'w str]) {
    let (mut opened, mut closed) = (0, 0);
    let last = words.iter().position(|word| {
        opened += word.matches(['[', '{']).count();
        closed += word.matches([']', '}']).count();
        opened <= closed
    });
    let (term, rest) = words.split_at(last.map_or(words.len(), |last| last + 1));
    (term.join(" "), rest)
}
