//! The tags and permissions that LDAP groups give to their members.

use broker_core::grants::{AccessRequest, Grants};
use broker_core::pattern::Pattern;
use broker_core::refusal::Permission;

/// The entry of `vhosts` that stands for every vhost.
const EVERY_VHOST: &str = "*";

/// An entry of `auth_ldap.groups`.
#[derive(Clone, Debug)]
pub struct LdapGroup {
    /// The DN of the group's entry.
    pub dn: String,
    /// The tags of its members.
    pub tags: Vec<String>,
    /// The vhosts that its members may use, and that the patterns apply to.
    pub vhosts: Vec<String>,
    /// The names that they may declare and delete.
    pub configure: Pattern,
    /// The names that they may write to.
    pub write: Pattern,
    /// The names that they may read from.
    pub read: Pattern,
}

impl LdapGroup {
    fn allows(&self, request: &AccessRequest<'_>) -> bool {
        let covers = |vhost: &String| vhost == EVERY_VHOST || vhost == request.vhost();
        self.vhosts.iter().any(covers)
            && match request {
                AccessRequest::Vhost { .. } | AccessRequest::Topic { .. } => true,
                AccessRequest::Resource {
                    name, permission, ..
                } => match permission {
                    Permission::Configure => self.configure.matches(name),
                    Permission::Write => self.write.matches(name),
                    Permission::Read => self.read.matches(name),
                },
            }
    }
}

/// The groups of one user, who may do what any of them allows.
#[derive(Debug)]
pub(super) struct GroupGrants(pub(super) Vec<LdapGroup>);

impl GroupGrants {
    pub(super) fn tags(&self) -> Vec<Box<str>> {
        let tags = self.0.iter().flat_map(|group| &group.tags);
        tags.map(|tag| tag.as_str().into()).collect()
    }
}

impl Grants for GroupGrants {
    fn allows(&self, request: &AccessRequest<'_>) -> bool {
        self.0.iter().any(|group| group.allows(request))
    }

    fn describe(&self) -> Vec<String> {
        let groups = self.0.iter().filter(|group| !group.vhosts.is_empty());
        groups
            .map(|group| {
                format!(
                    "vhosts {:?}: configure {:?}, write {:?}, read {:?}, from {}",
                    group.vhosts, group.configure, group.write, group.read, group.dn
                )
            })
            .collect()
    }
}
