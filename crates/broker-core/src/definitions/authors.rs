//! Chooses the author of each imported link, which decides what the link may do.

use std::collections::BTreeSet;

use super::report::{ImportReport, ImportedObject};
use super::{Definitions, ParameterDefinition, migrate};
use crate::grants::has_administrator_tag;
use crate::metadata::{Metadata, MetadataChange, ParameterAuthor};
use crate::names::{UserName, VhostName};
use crate::secrets::keeps_author;

const GAINS_PERMISSIONS: &str = "it names no author, so it gets all permissions although a \
     policymaker may have defined it; check it, or name its author in sluicemq_author";

const CHANGES_AUTHOR: &str = "it gets another author, and so that author's permissions";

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

    /// Returns the author that the definition names, or else that of a stored link which it only
    /// tunes, or else the operator. Warns about a link whose author changes or has no permissions.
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
            && keeps_author(self.metadata, stored, &link.value)
            && named.is_none_or(|named| *named == stored.author)
        {
            return stored.author.clone();
        }
        let object = ImportedObject::parameter(vhost, &link.component, &link.name);
        let author = named.unwrap_or(&ParameterAuthor::Operator);
        let was_restricted = stored.map(|stored| self.is_restricted(&stored.author));
        if named.is_none() && was_restricted.unwrap_or(self.may_omit_authors) {
            report.warn(object, GAINS_PERMISSIONS);
        } else if let ParameterAuthor::User(user) = author
            && self.metadata.permission(user, vhost).is_none()
            && !self.granted.contains(&(user.clone(), vhost.clone()))
        {
            let reason = format!(
                "its author \"{user}\" has no permissions in this virtual host, so it may not run; \
                 grant them, or set the parameter again"
            );
            report.warn(object, reason);
        } else if stored.is_some_and(|stored| stored.author != *author) {
            report.warn(object, CHANGES_AUTHOR);
        }
        author.clone()
    }

    /// Returns whether the author could not have given itself all permissions.
    fn is_restricted(&self, author: &ParameterAuthor) -> bool {
        match author {
            ParameterAuthor::User(user) => {
                let record = self.metadata.user(user);
                !record.is_some_and(|record| has_administrator_tag(&record.tags))
            }
            ParameterAuthor::External(_) | ParameterAuthor::Unknown => true,
            ParameterAuthor::Operator | ParameterAuthor::File(_) | ParameterAuthor::PolicyFiles => {
                false
            }
        }
    }
}
