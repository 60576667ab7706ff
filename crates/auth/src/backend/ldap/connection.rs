//! Connections to the LDAP servers, and the few operations that a login needs.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, Scope, SearchEntry, SearchResult};
use tls::{OutgoingTls, TlsError};

use super::LdapBackendOptions;
use crate::backend::BackendError;

// Result codes.
// rfc 4511, appendix A
const SUCCESS: u32 = 0;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
/// The codes of a bind that blame the server or the connection and not the credentials:
/// `operationsError`, `protocolError`, `authMethodNotSupported`, `strongerAuthRequired`,
/// `confidentialityRequired`, `busy`, `unavailable` and `other`.
const SERVER_FAILURES: [u32; 8] = [1, 2, 7, 8, 13, 51, 52, 80];

/// The attribute list that requests no attributes.
const NO_ATTRIBUTES: [&str; 1] = ["1.1"];

/// The configured servers. They are replicas, so any of them can answer.
pub(super) struct Servers {
    urls: Vec<String>,
    starttls: bool,
    tls: Option<OutgoingTls>,
    /// One server's share of the timeout, so that the others can still be tried.
    connect_timeout: Duration,
    /// The index of the server that was reached last. It is tried first.
    preferred: AtomicUsize,
}

impl Servers {
    pub(super) fn new(options: &LdapBackendOptions) -> Result<Self, TlsError> {
        let urls = options.servers.clone();
        let uses_tls = options.starttls || urls.iter().any(|url| url.starts_with("ldaps:"));
        let tls = uses_tls.then(|| OutgoingTls::load(&options.tls));
        let shares = u32::try_from(urls.len().max(1)).unwrap_or(u32::MAX);
        Ok(Self {
            urls,
            starttls: options.starttls,
            tls: tls.transpose()?,
            connect_timeout: options.timeout / shares,
            preferred: AtomicUsize::new(0),
        })
    }

    pub(super) async fn connect(&self) -> Result<Connection, BackendError> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for offset in 0..self.urls.len() {
            let index = (first + offset) % self.urls.len();
            let url = &self.urls[index];
            match LdapConnAsync::with_settings(self.settings(), url).await {
                Ok((driver, ldap)) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    // The task ends when `ldap` is dropped. Operations report its errors.
                    tokio::spawn(driver.drive());
                    let url = url.clone();
                    return Ok(Connection { url, ldap });
                }
                Err(error) => errors.push(format!("{url}: cannot connect: {error}")),
            }
        }
        Err(BackendError::Unavailable(errors.join("; ")))
    }

    fn settings(&self) -> LdapConnSettings {
        let settings = LdapConnSettings::new()
            .set_conn_timeout(self.connect_timeout)
            .set_starttls(self.starttls);
        match &self.tls {
            Some(tls) => settings.set_config(tls.config()),
            None => settings,
        }
    }
}

pub(super) struct Connection {
    url: String,
    ldap: Ldap,
}

impl Connection {
    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) async fn bind(&mut self, name: &str, password: &str) -> Result<(), BackendError> {
        let bound = self.ldap.simple_bind(name, password).await;
        let result = bound.map_err(|error| self.failure("bind", &error))?;
        match result.rc {
            SUCCESS => Ok(()),
            code if SERVER_FAILURES.contains(&code) => Err(self.failure("bind", &result)),
            _ => Err(BackendError::Refused(format!(
                "{} refused the bind as {name:?}: {result}",
                self.url
            ))),
        }
    }

    /// Returns whether an entry matches a filter, or `None` if the entry cannot be found.
    pub(super) async fn entry_matches(
        &mut self,
        dn: &str,
        filter: &str,
    ) -> Result<Option<bool>, BackendError> {
        let SearchResult(entries, result) = self.search(dn, Scope::Base, filter).await?;
        match result.rc {
            SUCCESS => Ok(Some(!entries.is_empty())),
            NO_SUCH_OBJECT | INVALID_DN_SYNTAX => Ok(None),
            _ => Err(self.failure("search", &result)),
        }
    }

    /// Returns the DNs of the entries below `base` that match a filter.
    pub(super) async fn search_below(
        &mut self,
        base: &str,
        filter: &str,
    ) -> Result<Vec<String>, BackendError> {
        let SearchResult(entries, result) = self.search(base, Scope::Subtree, filter).await?;
        if result.rc != SUCCESS {
            return Err(self.failure(&format!("search below {base}"), &result));
        }
        let entries = entries.into_iter().map(SearchEntry::construct);
        Ok(entries.map(|entry| entry.dn).collect())
    }

    async fn search(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &str,
    ) -> Result<SearchResult, BackendError> {
        let attributes = NO_ATTRIBUTES.map(String::from);
        let found = self.ldap.search(base, scope, filter, attributes).await;
        found.map_err(|error| self.failure("search", &error))
    }

    pub(super) async fn close(mut self) {
        // The answer is already known, so an error here changes nothing.
        let _ = self.ldap.unbind().await;
    }

    fn failure(&self, operation: &str, error: &impl std::fmt::Display) -> BackendError {
        BackendError::Unavailable(format!("{}: failed to {operation}: {error}", self.url))
    }
}
