//! Imports definitions into metadata in memory, to find what a real import would refuse.

use broker_core::definitions::{Definitions, ImportPlan, ImportProgress};
use broker_core::metadata::VhostRecord;
use broker_core::{Metadata, MetadataChange, Refusal};

use crate::config_warnings;

const MUST_EXIST: &str = "the start fails unless the data directory has it";

/// A simulated import, which does not touch the broker's data.
pub(crate) struct DryRun {
    metadata: Metadata,
    /// Whether the broker has stored objects that `metadata` lacks.
    has_unknown_objects: bool,
    /// What a real import would skip or warn about, or accept only if an object is already stored.
    pub(crate) warnings: Vec<String>,
}

impl DryRun {
    pub(crate) fn new(metadata: Metadata, has_unknown_objects: bool) -> Self {
        Self {
            metadata,
            has_unknown_objects,
            warnings: Vec::new(),
        }
    }

    /// Applies the definitions in memory. The error names the refused object.
    pub(crate) fn import(&mut self, definitions: &Definitions) -> Result<(), String> {
        let plan = self.plan(definitions)?;
        let mut progress = ImportProgress::new(plan.report);
        for change in &plan.changes {
            self.warn_if_invalid_link(change);
            self.warnings.extend(config_warnings::of_change(change));
            let Err(error) = progress.simulate(change, &mut self.metadata) else {
                continue;
            };
            if !(self.has_unknown_objects && is_missing_object(&error.refusal)) {
                return Err(error.to_string());
            }
            self.warnings.push(format!("{error}; {MUST_EXIST}"));
        }
        let report = progress.into_report();
        let skipped = report.skipped.iter().map(|note| format!("skipped {note}"));
        self.warnings.extend(skipped);
        self.warnings
            .extend(report.warnings.iter().map(ToString::to_string));
        Ok(())
    }

    /// A start stores an invalid link and lists it as failed, so that a file which release 0.1.0
    /// accepted does not keep the node down.
    fn warn_if_invalid_link(&mut self, change: &MetadataChange) {
        if let MetadataChange::SetParameter {
            component,
            vhost,
            name,
            ..
        } = change
            && let Err(invalid) = bridge::check_parameter(&self.metadata, change)
        {
            self.warnings.push(format!(
                "{component} '{name}' in vhost '{vhost}' will not run: invalid definition: {}",
                invalid.summary()
            ));
        }
    }

    /// Returns the plan, after creating the virtual hosts that the broker may have stored.
    fn plan(&mut self, definitions: &Definitions) -> Result<ImportPlan, String> {
        loop {
            match definitions.plan_import(&self.metadata) {
                Err(Refusal::DefinitionsVhostMissing { vhost })
                    if self.has_unknown_objects && !vhost.as_str().is_empty() =>
                {
                    let warning = format!("vhost \"{vhost}\" is not defined; {MUST_EXIST}");
                    self.warnings.push(warning);
                    let record = VhostRecord::default();
                    self.metadata
                        .apply(&MetadataChange::PutVhost { vhost, record })
                        .map_err(|refusal| refusal.to_string())?;
                }
                result => return result.map_err(|refusal| refusal.to_string()),
            }
        }
    }
}

fn is_missing_object(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::VhostOrUserNotFound { .. }
            | Refusal::UserNotFound { .. }
            | Refusal::ExchangeNotFound { .. }
            | Refusal::QueueNotFound { .. }
    )
}
