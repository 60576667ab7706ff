//! The tags and permissions that LDAP groups give to their members.

use broker_core::grants::{AccessRequest, Grants};
use broker_core::pattern::Pattern;
use broker_core::refusal::Permission;
use settings::AuthLdapGroup;

/// The entry of `vhosts` that stands for every vhost.
const EVERY_VHOST: &str = "*";

/// An entry of `auth_ldap.groups` with its patterns compiled.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) entry: AuthLdapGroup,
    configure: Pattern,
    write: Pattern,
    read: Pattern,
}

impl Group {
    pub(super) fn new(entry: &AuthLdapGroup) -> Result<Self, String> {
        let compile = |pattern: &str| {
            Pattern::compile_permission(pattern).map_err(|error| format!("{}: {error}", entry.dn))
        };
        Ok(Self {
            entry: entry.clone(),
            configure: compile(&entry.configure)?,
            write: compile(&entry.write)?,
            read: compile(&entry.read)?,
        })
    }

    fn allows(&self, request: &AccessRequest<'_>) -> bool {
        let covers = |vhost: &String| vhost == EVERY_VHOST || vhost == request.vhost();
        self.entry.vhosts.iter().any(covers)
            && match request {
                AccessRequest::Vhost { .. } | AccessRequest::Topic { .. } => true,
                AccessRequest::EveryQueue { .. } => self.read.matches_every_name(),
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
pub(super) struct GroupGrants(pub(super) Vec<Group>);

impl GroupGrants {
    pub(super) fn tags(&self) -> Vec<Box<str>> {
        let tags = self.0.iter().flat_map(|group| &group.entry.tags);
        tags.map(|tag| tag.as_str().into()).collect()
    }
}

impl Grants for GroupGrants {
    fn allows(&self, request: &AccessRequest<'_>) -> bool {
        self.0.iter().any(|group| group.allows(request))
    }

    fn describe(&self) -> Vec<String> {
        let groups = self.0.iter().filter(|group| !group.entry.vhosts.is_empty());
        groups
            .map(|group| {
                format!(
                    "vhosts {:?}: configure {:?}, write {:?}, read {:?}, from {}",
                    group.entry.vhosts, group.configure, group.write, group.read, group.entry.dn
                )
            })
            .collect()
    }
}
