//! Builds the chain of authentication back ends from the settings.

use std::collections::HashMap;
use std::sync::Arc;

use auth::backend::oauth2::OAuth2Backend;
use auth::backend::{Backend, HttpBackend, InternalBackend, LdapBackend};
use auth::{Authenticator, ChainLink, UserDirectory, UserRecord};
use settings::Settings;

use crate::failure::Failure;
use crate::{oauth2, wiring};

/// Creates the authenticator with the configured chain.
pub(crate) fn authenticator(
    settings: &Settings,
    directory: Arc<dyn UserDirectory>,
) -> Result<Authenticator, Failure> {
    let links = chain(settings, &directory)?;
    let authenticator = Authenticator::new(wiring::auth_policy(settings), directory);
    Ok(authenticator.with_backends(links, &settings.auth_cache))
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
        HttpBackend::NAME => Arc::new(HttpBackend::new(&settings.auth_http)?),
        LdapBackend::NAME => Arc::new(LdapBackend::new(&settings.auth_ldap)?),
        OAuth2Backend::NAME => Arc::new(OAuth2Backend::new(&settings.auth_oauth2)?),
        InternalBackend::NAME => Arc::new(InternalBackend::new(directory.clone())),
        _ => return Err("there is no such back end".to_owned()),
    })
}
