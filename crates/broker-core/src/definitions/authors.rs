//! Chooses the author of each imported link, which decides what the link may do.

use std::collections::BTreeSet;

use super::report::{ImportReport, ImportedObject};
use super::{Definitions, ParameterDefinition, migrate};
use crate::metadata::{Metadata, MetadataChange, ParameterAuthor};
use crate::names::{UserName, VhostName};

const GAINS_PERMISSIONS: &str = "it names no author, so it gets all permissions although a \
     policymaker may have defined it; check it, or name its author in sluicemq_author";

/// What an import knows about the possible authors of its links.
pub(super) struct LinkAuthors<'a> {
    metadata: &'a Metadata,
    /// The users that the import gives permissions in a vhost.
    granted: BTreeSet<(UserName, VhostName)>,
    /// Whether links of policymakers may be in the definitions without their authors.
    may_omit_authors: bool,
}

impl<'a> LinkAuthors<'a> {
    /// `earlier` are the changes that the import makes before it sets links.
    pub(super) fn new(
        metadata: &'a Metadata,
        definitions: &Definitions,
        earlier: &[MetadataChange],
    ) -> Self {
        let granted = earlier.iter().filter_map(|change| match change {
            MetadataChange::SetPermission { user, vhost, .. } => {
                Some((user.clone(), vhost.clone()))
            }
            _ => None,
        });
        Self {
            metadata,
            granted: granted.collect(),
            may_omit_authors: migrate::may_omit_authors(metadata, definitions),
        }
    }

    /// Returns the author that the definition names, or else that of an equal stored link, or else
    /// the operator. Warns about a link that gains permissions, or whose author has none.
    pub(super) fn choose(
        &self,
        vhost: &VhostName,
        link: &ParameterDefinition,
        report: &mut ImportReport,
    ) -> ParameterAuthor {
        // Only a node's configuration may define a link that reads secrets from files.
        let named = link.author.as_ref().filter(|author| !author.is_file());
        let stored = self.metadata.parameter(&link.component, vhost, &link.name);
        let stored = stored.filter(|stored| !stored.author.is_file());
        if let Some(stored) = stored
            && stored.value == link.value
            && named.is_none_or(|named| *named == stored.author)
        {
            return stored.author.clone();
        }
        let object = ImportedObject::parameter(vhost, &link.component, &link.name);
        let Some(named) = named else {
            let was_restricted = stored.map(|stored| self.is_restricted(&stored.author));
            if was_restricted.unwrap_or(self.may_omit_authors) {
                report.warn(object, GAINS_PERMISSIONS);
            }
            return ParameterAuthor::Operator;
        };
        if let ParameterAuthor::User(user) = named
            && self.metadata.permission(user, vhost).is_none()
            && !self.granted.contains(&(user.clone(), vhost.clone()))
        {
            let reason = format!(
                "its author \"{user}\" has no permissions in this virtual host, so it may not run; \
                 grant them, or set the parameter again"
            );
            report.warn(object, reason);
        }
        named.clone()
    }

    /// Returns whether the author could not have given itself all permissions.
    fn is_restricted(&self, author: &ParameterAuthor) -> bool {
        match author {
            ParameterAuthor::User(user) => {
                let record = self.metadata.user(user);
                !record
                    .is_some_and(|record| record.tags.iter().any(|tag| &**tag == "administrator"))
            }
            ParameterAuthor::External(_) | ParameterAuthor::Unknown => true,
            ParameterAuthor::Operator | ParameterAuthor::File(_) | ParameterAuthor::PolicyFiles => {
                false
            }
        }
    }
}
