//! The global settings of `rabbitmqadmin`, with their names as flags, variables and keys.

use std::collections::BTreeMap;

use crate::failure::{Failure, Result};

/// One global setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    ConfigFile,
    Section,
    BaseUri,
    Scheme,
    Host,
    Port,
    PathPrefix,
    User,
    Password,
    Vhost,
    Tls,
    Insecure,
    CaFile,
    CertificateFile,
    KeyFile,
    Timeout,
    Quiet,
    NonInteractive,
    TableStyle,
}

/// A setting, its flags, its variable after `RABBITMQADMIN_`, and its keys in the file. Several
/// names are separated by spaces. The keys `vhost` and `ssl*` are those of version 1.
#[rustfmt::skip]
const NAMES: [(Setting, &str, &str, &str); 19] = [
    (Setting::ConfigFile, "-c --config", "CONFIG_FILE_PATH", ""),
    (Setting::Section, "-N --node", "NODE_ALIAS", ""),
    (Setting::BaseUri, "-U --base-uri", "BASE_URI", "base_uri"),
    (Setting::Scheme, "", "", "scheme"),
    (Setting::Host, "-H --host --hostname", "TARGET_HOST", "hostname"),
    (Setting::Port, "-P --port", "TARGET_PORT", "port"),
    (Setting::PathPrefix, "--path-prefix", "API_PATH_PREFIX", "path_prefix"),
    (Setting::User, "-u --username --user", "USERNAME", "username"),
    (Setting::Password, "-p --password", "PASSWORD", "password"),
    (Setting::Vhost, "-V --vhost", "TARGET_VHOST", "virtual_host vhost"),
    (Setting::Tls, "--use-tls", "USE_TLS", "tls ssl"),
    (Setting::Insecure, "-k --insecure", "", "ssl_insecure"),
    (Setting::CaFile, "--tls-ca-cert-file --ca", "", "ca_certificate_bundle_path ssl_ca_cert_file"),
    (Setting::CertificateFile, "--tls-cert-file", "", "client_certificate_file_path ssl_cert_file"),
    (Setting::KeyFile, "--tls-key-file", "", "client_private_key_file_path ssl_key_file"),
    (Setting::Timeout, "--timeout", "TIMEOUT", ""),
    (Setting::Quiet, "-q --quiet", "QUIET_MODE", "quiet"),
    (Setting::NonInteractive, "--non-interactive", "NON_INTERACTIVE_MODE", "non_interactive"),
    (Setting::TableStyle, "--table-style", "TABLE_STYLE", "table_style"),
];

fn is_among(name: &str, names: &str) -> bool {
    names.split_whitespace().any(|known| known == name)
}

impl Setting {
    pub(super) fn of_flag(flag: &str) -> Option<Self> {
        let found = NAMES.iter().find(|names| is_among(flag, names.1));
        found.map(|names| names.0)
    }

    pub(super) fn of_key(key: &str) -> Option<Self> {
        let found = NAMES.iter().find(|names| is_among(key, names.3));
        found.map(|names| names.0)
    }

    /// Returns true if the setting is on or off, so that its flag takes no value.
    pub(super) fn is_switch(self) -> bool {
        matches!(
            self,
            Self::Tls | Self::Insecure | Self::Quiet | Self::NonInteractive
        )
    }
}

/// The settings that were given. A switch is present only if it is on, so any source can turn it
/// on and none can turn it off, as in `rabbitmqadmin`.
#[derive(Default)]
pub(super) struct Settings(BTreeMap<Setting, String>);

impl Settings {
    pub(super) fn from_environment() -> Result<Self> {
        let mut settings = Self::default();
        for &(setting, _, suffix, _) in NAMES.iter().filter(|names| !names.2.is_empty()) {
            let variable = format!("RABBITMQADMIN_{suffix}");
            if let Some(value) = crate::input::environment(&variable) {
                settings.set(setting, value, &variable)?;
            }
        }
        Ok(settings)
    }

    /// Stores a value. Errors call the setting `name`, as the user wrote it.
    pub(super) fn set(&mut self, setting: Setting, value: String, name: &str) -> Result<()> {
        if setting.is_switch() {
            match value.to_ascii_lowercase().as_str() {
                "true" | "yes" | "on" | "1" => {}
                "false" | "no" | "off" | "0" => return Ok(()),
                _ => return Err(Failure::usage(format!("{name} must be true or false"))),
            }
        }
        self.0.insert(setting, value);
        Ok(())
    }

    /// Stores a value unless the setting has one.
    pub(super) fn set_default(&mut self, setting: Setting, value: &str) {
        self.0.entry(setting).or_insert_with(|| value.to_owned());
    }

    /// Adds the settings of a source with lower precedence.
    pub(super) fn fall_back_to(&mut self, other: Self) {
        for (setting, value) in other.0 {
            self.0.entry(setting).or_insert(value);
        }
    }

    pub(super) fn take(&mut self, setting: Setting) -> Option<String> {
        self.0.remove(&setting)
    }

    pub(super) fn get(&self, setting: Setting) -> Option<&str> {
        self.0.get(&setting).map(String::as_str)
    }

    pub(super) fn has(&self, setting: Setting) -> bool {
        self.0.contains_key(&setting)
    }
}
