//! Decides whether an unread setting for logins, TLS, listeners or definitions stops the start.
//! That depends on the merged settings: an option of a listener that is off changes nothing.

use crate::error::ConfigOrigin;
use crate::key_path::KeyPath;
use crate::layer::{Layer, LayerSource, winning_source};
use crate::scalar::Listen;
use crate::sections::{ManagementTls, Settings};

/// The name and the password of the default first user.
const GUEST: &str = "guest";

/// What an unsupported security setting protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protected {
    /// The broker as a whole.
    Broker,
    /// The listeners that use the `tls` section.
    Tls,
    /// The HTTPS listener.
    Https,
    /// The metrics listener, unless the broker's own configuration chooses its address.
    Metrics,
    /// The choice of back ends, unless the broker's own configuration makes it.
    Backends,
    /// The logins through this back end.
    Backend(&'static str),
}

pub(super) const HTTP: Protected = Protected::Backend("http");
pub(super) const LDAP: Protected = Protected::Backend("ldap");
pub(super) const OAUTH2: Protected = Protected::Backend("oauth2");

/// Which parts of the first login the variables of RabbitMQ's image give.
#[derive(Clone, Copy)]
pub(super) struct LoginVariables {
    pub(super) has_user: bool,
    pub(super) has_password: bool,
}

/// The configuration that the broker would run with.
pub(super) struct Effective<'a> {
    pub(super) settings: &'a Settings,
    pub(super) layers: &'a [Layer],
    pub(super) login: LoginVariables,
}

impl Effective<'_> {
    /// Returns whether a source that overrides RabbitMQ's files sets the key.
    pub(super) fn overrides(&self, key: &str) -> bool {
        matches!(
            winning_source(self.layers, &KeyPath::dotted(key)),
            LayerSource::File { .. } | LayerSource::Variable(_) | LayerSource::Option(_)
        )
    }

    pub(super) fn has_own_user(&self) -> bool {
        self.login.has_user || self.settings.auth.default_user != GUEST
    }

    pub(super) fn has_own_password(&self) -> bool {
        self.login.has_password || self.settings.auth.default_password.reveal() != GUEST
    }

    /// Returns whether ignoring a setting that protects this makes a difference.
    pub(super) fn exposes(&self, protected: Protected) -> bool {
        let (settings, listeners) = (self.settings, &self.settings.listeners);
        let has_https = listeners.management_tls != Listen::Off;
        match protected {
            Protected::Broker => true,
            Protected::Tls => {
                listeners.amqps != Listen::Off
                    || !listeners.additional_amqps.is_empty()
                    || (has_https && settings.management_tls == ManagementTls::default())
            }
            Protected::Https => has_https,
            Protected::Metrics => {
                listeners.metrics != Listen::Off && !self.overrides("listeners.metrics")
            }
            Protected::Backends => !self.overrides("auth.backends"),
            Protected::Backend(name) => {
                let mut links = settings.auth.backends.iter();
                links.any(|link| link.contains(name))
            }
        }
    }
}

/// Returns whether a setting with this value asks for what the broker does anyway.
pub(super) type IsMet = fn(&str, &Effective<'_>) -> bool;

/// A security setting outside `rabbitmq.conf`, which the broker does not apply.
pub(super) struct IgnoredSetting {
    pub(super) origin: ConfigOrigin,
    /// Its name as it was written.
    pub(super) name: String,
    /// Its value, which may be a secret.
    pub(super) value: String,
    pub(super) is_met: IsMet,
    /// What to set in its place.
    pub(super) replacement: &'static str,
}

impl IgnoredSetting {
    /// Returns why the broker must not start, if that is so.
    pub(super) fn error(&self, effective: &Effective<'_>) -> Option<String> {
        if (self.is_met)(&self.value, effective) {
            return None;
        }
        let (origin, name, replacement) = (&self.origin, &self.name, self.replacement);
        Some(format!(
            "{origin}: {name} is not applied and cannot be ignored; remove it, and {replacement}"
        ))
    }
}
