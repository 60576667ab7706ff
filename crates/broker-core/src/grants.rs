//! Permissions that are not stored in the metadata, such as the scopes of a token.
//!
//! Every permission check breaks down into [`AccessRequest`]s, and [`Grants`] answers them.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::refusal::{Permission, ResourceKind};

/// One question about what a user may do.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum AccessRequest<'a> {
    /// May the user connect to this vhost?
    Vhost { vhost: Cow<'a, str> },
    /// Has the user this permission on a queue or an exchange? The default exchange is called
    /// `amq.default`.
    Resource {
        vhost: Cow<'a, str>,
        kind: ResourceKind,
        name: Cow<'a, str>,
        permission: Permission,
    },
    /// May the user publish (`Write`) or bind (`Read`) with this key? It is asked for every topic
    /// exchange, after the permission on the exchange itself.
    Topic {
        vhost: Cow<'a, str>,
        exchange: Cow<'a, str>,
        routing_key: Cow<'a, str>,
        permission: Permission,
    },
    /// May the user read every queue of this vhost, whatever its name? The tag `administrator` also
    /// answers yes.
    EveryQueue { vhost: Cow<'a, str> },
}

impl AccessRequest<'_> {
    /// Returns the request for access to a vhost.
    pub fn for_vhost(vhost: &str) -> Self {
        Self::Vhost {
            vhost: vhost.to_owned().into(),
        }
    }

    /// Returns the vhost that the request is about.
    pub fn vhost(&self) -> &str {
        match self {
            Self::Vhost { vhost }
            | Self::EveryQueue { vhost }
            | Self::Resource { vhost, .. }
            | Self::Topic { vhost, .. } => vhost,
        }
    }

    /// Returns a copy that borrows nothing.
    pub fn to_static(&self) -> AccessRequest<'static> {
        let own = |text: &str| Cow::Owned(text.to_owned());
        match self {
            Self::Vhost { vhost } => AccessRequest::Vhost { vhost: own(vhost) },
            Self::EveryQueue { vhost } => AccessRequest::EveryQueue { vhost: own(vhost) },
            Self::Resource {
                vhost,
                kind,
                name,
                permission,
            } => AccessRequest::Resource {
                vhost: own(vhost),
                kind: *kind,
                name: own(name),
                permission: *permission,
            },
            Self::Topic {
                vhost,
                exchange,
                routing_key,
                permission,
            } => AccessRequest::Topic {
                vhost: own(vhost),
                exchange: own(exchange),
                routing_key: own(routing_key),
                permission: *permission,
            },
        }
    }
}

/// Returns whether a user with these tags is an administrator.
pub fn has_administrator_tag(tags: &[Box<str>]) -> bool {
    tags.iter().any(|tag| &**tag == "administrator")
}

/// The permissions of one logged-in user. They never change, so callers may cache the answers.
pub trait Grants: fmt::Debug + Send + Sync {
    /// Returns whether the request is permitted. This runs under the metadata's read lock, so it
    /// must be quick.
    fn allows(&self, request: &AccessRequest<'_>) -> bool;

    /// Returns one line for each grant, for operators.
    fn describe(&self) -> Vec<String>;
}
