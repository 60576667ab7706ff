//! The result of a successful login.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use broker_core::grants::{AccessRequest, Grants, has_administrator_tag};

use super::supervisor::Supervisor;
use crate::backend::{Authorizer, Identity, InternalBackend, RemoteUser};

/// Asks a back end whether one user may do something. If the back end fails, the answer is no.
pub type RemoteCheck =
    Arc<dyn Fn(AccessRequest<'static>) -> Pin<Box<dyn Future<Output = bool> + Send>> + Send + Sync>;

/// Where the permissions of a logged-in user come from.
#[derive(Clone)]
pub enum Permissions {
    /// The broker stores them under the user's name.
    Internal,
    /// They came with the login.
    Grants(Arc<dyn Grants>),
    /// A back end is asked for each of them.
    Remote(RemoteCheck),
}

/// A user that has logged in.
#[derive(Clone)]
pub struct AuthenticatedUser {
    /// The user name.
    pub name: String,
    /// The back end that the name belongs to. Users of two back ends are unrelated.
    pub backend: &'static str,
    /// The user's tags, which control access to the HTTP API.
    pub tags: Vec<Box<str>>,
    /// When the credentials expire, in milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
    /// Where the user's permissions come from.
    pub permissions: Permissions,
    origin: Option<Box<Origin>>,
}

/// The answers of the link that accepted a user, which a new secret replaces one by one.
#[derive(Clone)]
pub(super) struct Origin {
    /// The link's position in the chain.
    pub(super) link: usize,
    pub(super) address: IpAddr,
    pub(super) authenticated: Identity,
    pub(super) authorized: Option<Identity>,
}

impl AuthenticatedUser {
    pub(crate) fn internal(name: String, tags: Vec<Box<str>>) -> Self {
        Self {
            name,
            backend: InternalBackend::NAME,
            tags,
            expires_at_ms: None,
            permissions: Permissions::Internal,
            origin: None,
        }
    }

    pub(super) fn external(
        origin: Origin,
        backend: &'static str,
        authorizer: &Arc<Supervisor>,
    ) -> Self {
        let first = &origin.authenticated;
        let second = origin.authorized.as_ref().unwrap_or(first);
        let mut tags: Vec<Box<str>> = Vec::new();
        for tag in first.tags.iter().chain(&second.tags) {
            if !tags.contains(tag) {
                tags.push(tag.clone());
            }
        }
        let permissions = match &second.authorizer {
            Authorizer::Internal => Permissions::Internal,
            Authorizer::Grants(grants) if has_administrator_tag(&tags) => {
                Permissions::Grants(Arc::new(AdministratorGrants(grants.clone())))
            }
            Authorizer::Grants(grants) => Permissions::Grants(grants.clone()),
            Authorizer::Remote => {
                let user = RemoteUser {
                    name: first.user.clone(),
                    tags: tags.clone(),
                    address: origin.address,
                };
                Permissions::Remote(remote_check(authorizer.clone(), Arc::new(user)))
            }
        };
        let expiries = [first.expires_at_ms, second.expires_at_ms];
        let name = first.user.clone();
        Self {
            name,
            backend,
            tags,
            expires_at_ms: expiries.into_iter().flatten().min(),
            permissions,
            origin: Some(Box::new(origin)),
        }
    }

    /// Returns whether the internal back end alone has accepted the user.
    pub fn is_internal(&self) -> bool {
        self.origin.is_none()
    }

    pub(super) fn origin(&self) -> Option<&Origin> {
        self.origin.as_deref()
    }
}

/// The permissions of an administrator, whose tag may come from another back end than they do.
#[derive(Debug)]
struct AdministratorGrants(Arc<dyn Grants>);

impl Grants for AdministratorGrants {
    fn allows(&self, request: &AccessRequest<'_>) -> bool {
        matches!(request, AccessRequest::EveryQueue { .. }) || self.0.allows(request)
    }

    fn describe(&self) -> Vec<String> {
        self.0.describe()
    }
}

fn remote_check(backend: Arc<Supervisor>, user: Arc<RemoteUser>) -> RemoteCheck {
    Arc::new(move |request| Box::pin(backend.clone().allows(user.clone(), request)))
}
