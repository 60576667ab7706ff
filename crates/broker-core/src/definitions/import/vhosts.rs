//! Plans the changes to vhosts themselves: their records, limits and defaults.

use super::{ImportPlanner, Source, parse_default_queue_type, parse_tags};
use crate::definitions::{Definitions, ImportedObject, VhostDefinition};
use crate::metadata::{MetadataChange, Vhost, VhostRecord};
use crate::names::VhostName;
use crate::policy::{PolicyOrigin, parse_vhost_defaults};
use crate::policy_value::PolicyValue;
use crate::refusal::Result;

impl ImportPlanner<'_> {
    pub(super) fn vhosts(&mut self, vhosts: &[VhostDefinition]) -> Result<()> {
        for definition in vhosts {
            let vhost = VhostName::new(&definition.name);
            let record = self.vhost_record(&vhost, definition)?;
            self.changes.push(MetadataChange::PutVhost {
                vhost: vhost.clone(),
                record,
            });
            if let Some(limits) = &definition.limits {
                let (vhost, limits) = (vhost.clone(), limits.clone());
                self.changes
                    .push(MetadataChange::SetVhostLimits { vhost, limits });
            }
            self.defined_vhosts.insert(vhost);
        }
        Ok(())
    }

    /// Gives the vhost of a single-vhost import the properties of the exported one. Its limits are among
    /// the parameters.
    // rabbitmq: ignores the `metadata` of its own single-vhost exports
    pub(super) fn target_vhost_record(
        &mut self,
        vhost: &VhostName,
        definitions: &Definitions,
    ) -> Result<()> {
        let stored = self.metadata.vhost(vhost)?.record();
        let mut record = match &definitions.metadata {
            Some(metadata) if self.source == Source::Export => {
                let definition = VhostDefinition {
                    metadata: metadata.clone(),
                    ..VhostDefinition::default()
                };
                self.vhost_record(vhost, &definition)?
            }
            _ => stored.clone(),
        };
        record.tracing = definitions.tracing.unwrap_or(stored.tracing);
        if record != *stored {
            let vhost = vhost.clone();
            self.changes
                .push(MetadataChange::PutVhost { vhost, record });
        }
        Ok(())
    }

    fn vhost_record(&self, vhost: &VhostName, definition: &VhostDefinition) -> Result<VhostRecord> {
        let stored = self.existing_vhost(vhost).map(Vhost::record);
        let stays_protected = self.source == Source::Other
            && stored.is_some_and(|stored| stored.protected_from_deletion);
        let tracing = definition.tracing.filter(|_| self.is_of_administrator());
        let fields = &definition.metadata;
        let description = fields.description.as_ref();
        let description = description.or(definition.description.as_ref());
        let tags = fields.tags.as_ref().or(definition.tags.as_ref());
        Ok(VhostRecord {
            description: description.cloned().unwrap_or_default(),
            tags: tags.map(parse_tags).unwrap_or_default(),
            default_queue_type: parse_default_queue_type(definition.queue_type())?,
            protected_from_deletion: fields.protected_from_deletion.unwrap_or(stays_protected),
            tracing: tracing.unwrap_or(stored.is_some_and(|stored| stored.tracing)),
        })
    }

    /// Sets the defaults of vhosts. Policy files have theirs elsewhere.
    pub(super) fn vhost_defaults(&mut self, definitions: &Definitions) {
        if !self.is_of_administrator() {
            return;
        }
        if let Some(vhost) = self.target_vhost.clone() {
            self.set_defaults(vhost, definitions.defaults.as_ref());
            return;
        }
        for definition in definitions.vhosts.iter().flatten() {
            let vhost = VhostName::new(&definition.name);
            self.set_defaults(vhost, definition.defaults.as_ref());
        }
    }

    fn set_defaults(&mut self, vhost: VhostName, definition: Option<&PolicyValue>) {
        let Some(definition) = definition.cloned() else {
            return;
        };
        let stored = self.existing_vhost(&vhost);
        let of_file = stored.filter(|stored| stored.defaults_origin() == PolicyOrigin::File);
        let Some(stored) = of_file else {
            self.changes
                .push(MetadataChange::SetVhostDefaults { vhost, definition });
            return;
        };
        let wanted = parse_vhost_defaults(&definition, &vhost);
        if wanted.is_ok_and(|wanted| wanted == *stored.defaults()) {
            self.report.unchanged += 1;
        } else {
            let object = ImportedObject::new("vhost_defaults", None, vhost);
            let reason = "a policy file defines them differently; change them in that file";
            self.report.skip_unsupported(object, reason);
        }
    }
}
