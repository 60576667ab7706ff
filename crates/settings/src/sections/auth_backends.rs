//! The settings of the authentication back ends: `auth_cache`, `auth_http` and `auth_ldap`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Auth, Settings};
use crate::scalar::{HttpMethod, Secret, TimeSpan, Timeout};

impl Auth {
    /// Returns for each entry of `backends` the back end that authenticates, and the one that
    /// authorizes if the entry names a second one.
    pub fn chain(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.backends
            .iter()
            .map(|entry| match entry.split_once('+') {
                Some((first, second)) => (first.trim(), Some(second.trim())),
                None => (entry.trim(), None),
            })
    }

    /// Returns whether `backends` names this back end in either role.
    pub fn uses(&self, backend: &str) -> bool {
        self.chain()
            .any(|(first, second)| first == backend || second == Some(backend))
    }

    /// Returns whether this back end decides the permissions of any user.
    pub(crate) fn authorizes_with(&self, backend: &str) -> bool {
        self.chain()
            .any(|(first, second)| second.unwrap_or(first) == backend)
    }
}

/// `auth_cache`: how long the answers of the HTTP and LDAP back ends are reused.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthCache {
    /// How long an answer is used.
    pub ttl: Timeout,
    /// Whether refusals are cached too.
    pub refusals: bool,
    /// Most logins, and most permission checks, that are kept per back end.
    pub max_entries: u32,
}

/// `auth_http`: the web service of the back end `http`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthHttp {
    /// The URL for logins.
    pub user_url: Option<String>,
    /// The URL for access to a virtual host.
    pub vhost_url: Option<String>,
    /// The URL for permissions on queues and exchanges.
    pub resource_url: Option<String>,
    /// The URL for the routing keys of topic exchanges.
    pub topic_url: Option<String>,
    /// How the parameters are sent.
    pub method: HttpMethod,
    /// The time for one request.
    pub timeout: TimeSpan,
    /// PEM file of the CA certificates that verify the service.
    pub authorities: Option<PathBuf>,
    /// PEM file of a client certificate.
    pub certificate: Option<PathBuf>,
    /// PEM file of the client certificate's private key.
    pub private_key: Option<PathBuf>,
    /// Password of an encrypted private key.
    pub key_password: Option<Secret>,
}

/// `auth_ldap`: the directory of the back end `ldap`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthLdap {
    /// The servers, as `ldaps://HOST[:PORT]` or `ldap://HOST[:PORT]`.
    pub servers: Vec<String>,
    /// Whether connections to `ldap://` servers are upgraded to TLS.
    pub starttls: bool,
    /// The time for one login.
    pub timeout: TimeSpan,
    /// The name to bind with, or to look up.
    pub user_dn_pattern: String,
    /// The attribute by which a user's entry is found.
    pub lookup_attribute: Option<String>,
    /// The DN below which users are looked up.
    pub lookup_base: Option<String>,
    /// The DN of the account that searches.
    pub bind_dn: Option<String>,
    /// The password of that account.
    pub bind_password: Option<Secret>,
    /// The filter that a group's entry matches if the user is a member.
    pub member_filter: String,
    /// What the members of each group may do.
    pub groups: Vec<AuthLdapGroup>,
    /// PEM file of the CA certificates that verify the servers.
    pub authorities: Option<PathBuf>,
    /// PEM file of a client certificate.
    pub certificate: Option<PathBuf>,
    /// PEM file of the client certificate's private key.
    pub private_key: Option<PathBuf>,
    /// Password of an encrypted private key.
    pub key_password: Option<Secret>,
}

/// An entry of `auth_ldap.groups`. An empty pattern permits nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthLdapGroup {
    /// The DN of the group's entry.
    pub dn: String,
    /// The tags of its members.
    pub tags: Vec<String>,
    /// The virtual hosts that its members may use; `*` for all.
    pub vhosts: Vec<String>,
    /// Regular expression for the names that they may declare and delete there.
    pub configure: String,
    /// Regular expression for the names that they may write to.
    pub write: String,
    /// Regular expression for the names that they may read from.
    pub read: String,
}

impl Settings {
    /// Returns a warning for each section that is set although `auth.backends` lacks its back end.
    pub fn unused_section_warnings(&self) -> Vec<String> {
        let unset = Self::default();
        let sections = [
            ("auth_http", "http", self.auth_http != unset.auth_http),
            ("auth_ldap", "ldap", self.auth_ldap != unset.auth_ldap),
            (
                "auth_oauth2",
                "oauth2",
                self.auth_oauth2 != unset.auth_oauth2,
            ),
            (
                "management_oauth2",
                "oauth2",
                self.management_oauth2 != unset.management_oauth2,
            ),
        ];
        let mut warnings = Vec::new();
        for (section, backend, is_set) in sections {
            if is_set && !self.auth.uses(backend) {
                warnings.push(format!(
                    "the settings of {section} have no effect, because auth.backends does not \
                     name {backend}; add it there, or remove them"
                ));
            }
        }
        warnings
    }

    /// Returns the file paths of `auth_http` and `auth_ldap`.
    pub(crate) fn auth_backend_paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let (http, ldap) = (&mut self.auth_http, &mut self.auth_ldap);
        let paths = [
            &mut http.authorities,
            &mut http.certificate,
            &mut http.private_key,
            &mut ldap.authorities,
            &mut ldap.certificate,
            &mut ldap.private_key,
        ];
        paths.into_iter().flatten()
    }
}

impl Default for AuthCache {
    fn default() -> Self {
        Self {
            ttl: Timeout::After(TimeSpan::seconds(15)),
            refusals: false,
            max_entries: 10_000,
        }
    }
}

impl Default for AuthHttp {
    fn default() -> Self {
        Self {
            user_url: None,
            vhost_url: None,
            resource_url: None,
            topic_url: None,
            method: HttpMethod::Post,
            timeout: TimeSpan::seconds(5),
            authorities: None,
            certificate: None,
            private_key: None,
            key_password: None,
        }
    }
}

impl Default for AuthLdap {
    fn default() -> Self {
        Self {
            servers: Vec::new(),
            starttls: true,
            timeout: TimeSpan::seconds(5),
            user_dn_pattern: "${username}".to_owned(),
            lookup_attribute: None,
            lookup_base: None,
            bind_dn: None,
            bind_password: None,
            member_filter: "(|(member=${user_dn})(uniqueMember=${user_dn})(memberUid=${username}))"
                .to_owned(),
            groups: Vec::new(),
            authorities: None,
            certificate: None,
            private_key: None,
            key_password: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_without_its_back_end_gets_a_warning() {
        assert!(Settings::default().unused_section_warnings().is_empty());
        let sections = "auth_http: {timeout: 1s}\nauth_ldap: {timeout: 1s}\n\
                        auth_oauth2: {resource_server_id: mq}\nmanagement_oauth2: {client_id: ui}";
        let cases: [(&str, &[&str]); 3] = [
            (
                "internal",
                &["auth_http", "auth_ldap", "auth_oauth2", "management_oauth2"],
            ),
            ("oauth2, internal+http", &["auth_ldap"]),
            ("oauth2, ldap+http", &[]),
        ];
        for (backends, unused) in cases {
            let yaml = format!("auth: {{backends: [{backends}]}}\n{sections}");
            let settings: Settings = serde_yaml::from_str(&yaml).expect("valid types");
            let warnings = settings.unused_section_warnings();
            assert_eq!(warnings.len(), unused.len(), "{warnings:?}");
            for (warning, section) in warnings.iter().zip(unused) {
                assert!(warning.contains(section), "{warning}");
            }
        }
    }
}
