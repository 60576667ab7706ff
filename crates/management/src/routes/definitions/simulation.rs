//! Applies an import over HTTP to a copy of the metadata, to find what the broker would refuse.

use broker_core::definitions::{
    ImportError, ImportPlan, ImportProgress, ImportReport, ImportedObject,
};
use broker_core::metadata::{Metadata, MetadataChange, ParameterAuthor};
use broker_core::value_checks;

use super::import_error;
use crate::base::time::wall_ms;
use crate::cluster::links;
use crate::error::{ApiError, Result};

/// Why a change of an import would be refused.
pub(super) enum ChangeError {
    /// A shovel or an upstream is invalid, or is defined in the configuration.
    Link(String),
    /// The broker's rules refuse it.
    Refused(Box<ImportError>),
}

/// Applies one change to the copy, with the checks that only a request has to pass.
pub(super) fn apply_change(
    progress: &mut ImportProgress,
    change: &MetadataChange,
    metadata: &mut Metadata,
) -> std::result::Result<(), ChangeError> {
    if progress.skip_if_ended(change, wall_ms()) {
        return Ok(());
    }
    if let Some(reason) = link_error(metadata, change) {
        return Err(ChangeError::Link(reason));
    }
    if let Err(refusal) = value_checks::check_request(metadata, change) {
        let object = ImportedObject::of(change);
        let error = ImportError { object, refusal };
        return Err(ChangeError::Refused(Box::new(error)));
    }
    progress
        .simulate(change, metadata)
        .map(drop)
        .map_err(ChangeError::Refused)
}

/// Validates a link as one of the operator. An export may hold a link whose author has lost
/// permissions since. That must not fail the import, and the link checks them when it connects.
fn link_error(metadata: &Metadata, change: &MetadataChange) -> Option<String> {
    let mut change = change.clone();
    if let MetadataChange::SetParameter { author, .. } = &mut change {
        *author = ParameterAuthor::Operator;
    }
    links::validation_error(metadata, &change)
}

/// Returns the metadata after the import, or its first error. Call this on the blocking pool.
pub(super) fn check(plan: &ImportPlan, mut metadata: Metadata) -> Result<Metadata> {
    let mut progress = ImportProgress::new(ImportReport::default());
    for change in &plan.changes {
        apply_change(&mut progress, change, &mut metadata).map_err(|error| match error {
            ChangeError::Link(reason) => ApiError::bad_request(match ImportedObject::of(change) {
                Some(object) => format!("{object}: {reason}"),
                None => reason,
            }),
            ChangeError::Refused(error) => import_error(&error),
        })?;
    }
    Ok(metadata)
}
