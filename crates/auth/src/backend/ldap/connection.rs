//! Connections to the LDAP servers, and the few operations that a login needs.

use std::net::{Ipv6Addr, SocketAddr};

use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, SearchResult, StdStream,
};
use settings::AuthLdap;
use tls::{OutgoingTls, ServerChecks, TlsError};
use tokio::net::TcpStream;

use crate::backend::{BackendError, tls_options};

// Result codes.
// rfc 4511, appendix A
const SUCCESS: u32 = 0;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_DN_SYNTAX: u32 = 34;
const BUSY: u32 = 51;
const UNAVAILABLE: u32 = 52;
/// The codes of a bind that blame the server or the connection and not the credentials:
/// `operationsError`, `protocolError`, `authMethodNotSupported`, `strongerAuthRequired`,
/// `confidentialityRequired`, `busy`, `unavailable` and `other`.
const SERVER_FAILURES: [u32; 8] = [1, 2, 7, 8, 13, BUSY, UNAVAILABLE, 80];

/// The attribute list that requests no attributes.
const NO_ATTRIBUTES: [&str; 1] = ["1.1"];

/// `ldap3` takes the brackets of an IPv6 address for part of the certificate's name. So it gets a
/// connected socket and this host, which is neither resolved nor verified.
const IPV6_PLACEHOLDER: &str = "ipv6.invalid";

/// One entry of `auth_ldap.servers`.
pub(super) struct Server {
    url: String,
    is_ldaps: bool,
    starttls: bool,
    tls: Option<OutgoingTls>,
    /// The address, if the URL's host is an IPv6 address.
    ipv6: Option<SocketAddr>,
}

impl Server {
    pub(super) fn new(url: &str, section: &AuthLdap) -> Result<Self, TlsError> {
        let is_ldaps = url.starts_with("ldaps:");
        let ipv6 = ipv6_address(url, if is_ldaps { 636 } else { 389 });
        let checks = ServerChecks {
            address: ipv6.map(|address| address.ip()),
            ..ServerChecks::default()
        };
        let files = tls_options(
            &section.authorities,
            &section.certificate,
            &section.private_key,
            &section.key_password,
        );
        let uses_tls = is_ldaps || section.starttls;
        let tls = uses_tls.then(|| OutgoingTls::load_with(&files, checks));
        Ok(Self {
            url: url.to_owned(),
            is_ldaps,
            starttls: section.starttls,
            tls: tls.transpose()?,
            ipv6,
        })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    pub(super) async fn connect(&self) -> Result<Connection, BackendError> {
        let url = self.url.clone();
        match self.open().await {
            Ok((driver, ldap)) => {
                // The task ends when `ldap` is dropped. Operations report its errors.
                tokio::spawn(driver.drive());
                Ok(Connection { url, ldap })
            }
            Err(error) => Err(BackendError::Unavailable(format!(
                "{url}: cannot connect: {error}"
            ))),
        }
    }

    async fn open(&self) -> Result<(LdapConnAsync, Ldap), LdapError> {
        let mut settings = LdapConnSettings::new().set_starttls(self.starttls);
        if let Some(tls) = &self.tls {
            settings = settings.set_config(tls.config());
        }
        let mut url = self.url.clone();
        if let Some(address) = self.ipv6 {
            let stream = TcpStream::connect(address).await?.into_std()?;
            settings = settings.set_std_stream(StdStream::Tcp(stream));
            let scheme = if self.is_ldaps { "ldaps" } else { "ldap" };
            url = format!("{scheme}://{IPV6_PLACEHOLDER}");
        }
        LdapConnAsync::with_settings(settings, &url).await
    }
}

fn ipv6_address(url: &str, default_port: u16) -> Option<SocketAddr> {
    let (_, rest) = url.trim_end_matches('/').split_once("://[")?;
    let (host, rest) = rest.split_once(']')?;
    let port: u16 = match rest {
        "" => default_port,
        _ => rest.strip_prefix(':')?.parse().ok()?,
    };
    Some(SocketAddr::from((host.parse::<Ipv6Addr>().ok()?, port)))
}

/// What a group's entry says about a user.
pub(super) enum Membership {
    Member,
    NotMember,
    /// Has the server's answer, such as a referral to another domain.
    Unreadable(String),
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

    /// Returns whether a group's entry matches the filter for a member.
    pub(super) async fn membership(
        &mut self,
        group: &str,
        filter: &str,
    ) -> Result<Membership, BackendError> {
        let SearchResult(entries, result) = self.search(group, Scope::Base, filter).await?;
        match result.rc {
            SUCCESS if entries.is_empty() => Ok(Membership::NotMember),
            SUCCESS => Ok(Membership::Member),
            // Another server may know the answer.
            BUSY | UNAVAILABLE => Err(self.failure(&format!("read group {group}"), &result)),
            _ => Ok(Membership::Unreadable(result.to_string())),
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
