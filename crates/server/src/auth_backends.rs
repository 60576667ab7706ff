//! Builds the chain of authentication back ends from the settings.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use auth::backend::oauth2::OAuth2Backend;
use auth::backend::{
    Backend, HttpBackend, HttpBackendOptions, HttpUrl, InternalBackend, LdapBackend,
    LdapBackendOptions, LdapGroup,
};
use auth::{Authenticator, CacheOptions, ChainLink, UserDirectory, UserRecord};
use broker_core::pattern::Pattern;
use settings::{AuthHttp, AuthLdap, AuthLdapGroup, HttpMethod, Secret, Settings};
use tls::OutgoingTlsOptions;

use crate::failure::Failure;
use crate::{oauth2, wiring};

/// Creates the authenticator with the configured chain.
pub(crate) fn authenticator(
    settings: &Settings,
    directory: Arc<dyn UserDirectory>,
) -> Result<Authenticator, Failure> {
    let links = chain(settings, &directory)?;
    let authenticator = Authenticator::new(wiring::auth_policy(settings), directory);
    Ok(authenticator.with_backends(links, cache_options(settings)))
}

/// Checks that the back ends can be created, without connecting to their servers.
pub(crate) fn check(settings: &Settings) -> Result<(), Failure> {
    struct NoUsers;

    impl UserDirectory for NoUsers {
        fn user(&self, _name: &str) -> Option<UserRecord> {
            None
        }
    }

    authenticator(settings, Arc::new(NoUsers))?;
    oauth2::single_sign_on(settings).map(drop)
}

fn chain(
    settings: &Settings,
    directory: &Arc<dyn UserDirectory>,
) -> Result<Vec<ChainLink>, Failure> {
    let mut created: HashMap<String, Arc<dyn Backend>> = HashMap::new();
    let mut named = |name: &str| -> Result<Arc<dyn Backend>, Failure> {
        if let Some(known) = created.get(name) {
            return Ok(known.clone());
        }
        let new = backend(name, settings, directory).map_err(|why| Failure::AuthBackend {
            backend: name.to_owned(),
            why,
        })?;
        created.insert(name.to_owned(), new.clone());
        Ok(new)
    };
    let mut links = Vec::new();
    for (first, second) in settings.auth.chain() {
        let second = second.filter(|second| *second != first);
        links.push(ChainLink {
            authentication: named(first)?,
            authorization: second.map(&mut named).transpose()?,
        });
    }
    Ok(links)
}

/// Creates the back end that `auth.backends` calls `name`. This reads its files, but needs no
/// runtime and opens no connection. The error says what is wrong in the back end's section.
fn backend(
    name: &str,
    settings: &Settings,
    directory: &Arc<dyn UserDirectory>,
) -> Result<Arc<dyn Backend>, String> {
    Ok(match name {
        HttpBackend::NAME => Arc::new(http(&settings.auth_http)?),
        LdapBackend::NAME => Arc::new(ldap(&settings.auth_ldap)?),
        OAuth2Backend::NAME => Arc::new(oauth2::backend(&settings.auth_oauth2)?),
        InternalBackend::NAME => Arc::new(InternalBackend::new(directory.clone())),
        _ => return Err("there is no such back end".to_owned()),
    })
}

fn cache_options(settings: &Settings) -> Option<CacheOptions> {
    let section = &settings.auth_cache;
    Some(CacheOptions {
        ttl: Duration::from_millis(section.ttl.as_ms()?),
        entries_max: section.max_entries as usize,
        keeps_refusals: section.refusals,
    })
}

fn http(section: &AuthHttp) -> Result<HttpBackend, String> {
    HttpBackend::new(http_options(section)?).map_err(|error| error.to_string())
}

fn http_options(section: &AuthHttp) -> Result<HttpBackendOptions, String> {
    let url = |key: &str, text: &Option<String>| {
        let parsed = text.as_deref().map(str::parse::<HttpUrl>).transpose();
        parsed.map_err(|error| format!("{key}: {error}"))
    };
    Ok(HttpBackendOptions {
        user_url: url("user_url", &section.user_url)?.ok_or("user_url is not set")?,
        vhost_url: url("vhost_url", &section.vhost_url)?,
        resource_url: url("resource_url", &section.resource_url)?,
        topic_url: url("topic_url", &section.topic_url)?,
        uses_post: section.method == HttpMethod::Post,
        timeout: section.timeout.as_duration(),
        tls: tls_options(
            section.authorities.clone(),
            section.certificate.clone().zip(section.private_key.clone()),
            section.key_password.as_ref(),
        ),
    })
}

fn ldap(section: &AuthLdap) -> Result<LdapBackend, String> {
    if !LdapBackend::is_valid_filter(&section.member_filter) {
        return Err("member_filter: expected an LDAP filter, such as (member=${user_dn})".into());
    }
    LdapBackend::new(ldap_options(section)?).map_err(|error| error.to_string())
}

fn ldap_options(section: &AuthLdap) -> Result<LdapBackendOptions, String> {
    let bind_password = section.bind_password.as_ref().map(revealed);
    let groups = section.groups.iter().map(ldap_group);
    Ok(LdapBackendOptions {
        servers: section.servers.clone(),
        starttls: section.starttls,
        tls: tls_options(
            section.authorities.clone(),
            section.certificate.clone().zip(section.private_key.clone()),
            section.key_password.as_ref(),
        ),
        timeout: section.timeout.as_duration(),
        user_dn_pattern: section.user_dn_pattern.clone(),
        lookup: section
            .lookup_attribute
            .clone()
            .zip(section.lookup_base.clone()),
        service_account: section.bind_dn.clone().zip(bind_password),
        member_filter: section.member_filter.clone(),
        groups: groups.collect::<Result<_, String>>()?,
    })
}

fn ldap_group(group: &AuthLdapGroup) -> Result<LdapGroup, String> {
    let compile = |pattern: &str| {
        Pattern::compile_permission(pattern).map_err(|error| format!("{}: {error}", group.dn))
    };
    Ok(LdapGroup {
        dn: group.dn.clone(),
        tags: group.tags.clone(),
        vhosts: group.vhosts.clone(),
        configure: compile(&group.configure)?,
        write: compile(&group.write)?,
        read: compile(&group.read)?,
    })
}

fn tls_options(
    authorities: Option<PathBuf>,
    client_certificate: Option<(PathBuf, PathBuf)>,
    key_password: Option<&Secret>,
) -> OutgoingTlsOptions {
    OutgoingTlsOptions {
        authorities,
        client_certificate,
        key_password: key_password.map(revealed),
    }
}

fn revealed(secret: &Secret) -> String {
    secret.reveal().to_owned()
}

#[cfg(test)]
pub(crate) mod tests {
    use settings::{Assignment, Sources};

    use super::*;

    /// Keys that others need in order to take effect.
    const WORKING: [&str; 9] = [
        "auth_http.user_url=http://localhost/user",
        "auth_http.certificate=file",
        "auth_http.private_key=file",
        "auth_ldap.certificate=file",
        "auth_ldap.private_key=file",
        "auth_ldap.lookup_attribute=uid",
        "auth_ldap.lookup_base=dc=example",
        "auth_ldap.bind_dn=cn=broker",
        "auth_ldap.bind_password=secret",
    ];

    /// Returns the options of the cache and of both back ends, with their secrets.
    fn wired_options(change: Option<&str>) -> String {
        let assignments = WORKING.into_iter().chain(change);
        let sources = Sources {
            assignments: Vec::from_iter(assignments.map(|text| Assignment::Set(text.to_owned()))),
            ..Sources::default()
        };
        let settings = settings::load(&sources).expect("valid settings").settings;
        let http = http_options(&settings.auth_http).expect("valid URLs");
        let ldap = ldap_options(&settings.auth_ldap).expect("valid groups");
        let tls =
            |tls: OutgoingTlsOptions| (tls.authorities, tls.client_certificate, tls.key_password);
        let options = (
            cache_options(&settings),
            (
                http.user_url,
                http.vhost_url,
                http.resource_url,
                http.topic_url,
            ),
            (http.uses_post, http.timeout, tls(http.tls)),
            (ldap.servers, ldap.starttls, ldap.timeout, tls(ldap.tls)),
            (ldap.user_dn_pattern, ldap.lookup, ldap.service_account),
            (ldap.member_filter, ldap.groups),
        );
        format!("{options:?}")
    }

    /// Returns whether a key changes the options of the cache, the HTTP or the LDAP back end.
    pub(crate) fn acts_on(key: &str) -> bool {
        let Some(("auth_cache" | "auth_http" | "auth_ldap", name)) = key.split_once('.') else {
            return false;
        };
        let value = match name {
            "ttl" | "timeout" => "7s",
            "refusals" => "true",
            "starttls" => "false",
            "max_entries" => "7",
            "method" => "get",
            "servers" => "['ldaps://other']",
            "user_dn_pattern" | "member_filter" => "(other=${username})",
            "groups" => "[{dn: other}]",
            _ if name.ends_with("_url") => "http://other/",
            _ => "other",
        };
        wired_options(None) != wired_options(Some(&format!("{key}={value}")))
    }
}
