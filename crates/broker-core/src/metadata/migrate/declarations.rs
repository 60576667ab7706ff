//! How the work queue arguments of a declaration were checked before release 0.4.0.

use amqp::{Table, Value};

use crate::arguments::{invalid_argument, unsupported_argument};
use crate::metadata::queue_checks::asks_for_classic_of_quorum;
use crate::metadata::{Feature, Metadata, QueueDeclaration, QueueRecord};
use crate::policy::{first_work_argument, ineffective_work_arguments, work_argument_names};
use crate::refusal::{ArgumentError, Result};
use crate::settings::QueueKind;

/// The work queue argument that release 0.3.0 does not know.
const GROUP_MAX_LENGTH: &str = "x-group-max-length";

impl Metadata {
    /// Judges the work queue arguments of a new queue, unless the current rules do that.
    pub(in crate::metadata) fn earlier_work_verdict(
        &self,
        kind: QueueKind,
        wanted: &QueueDeclaration,
    ) -> Option<Result<()>> {
        if !self.has_feature(Feature::MessageAccounting) {
            return Some(Ok(()));
        }
        (!self.has_feature(Feature::CompatibleDeclarations))
            .then(|| check_as_release_0_3_0(kind, wanted))
    }

    /// Compares the work queue arguments of an otherwise equivalent redeclaration, which the current
    /// rules do not.
    pub(in crate::metadata) fn compare_earlier_work_arguments(
        &self,
        current: &QueueRecord,
        wanted: &QueueDeclaration,
        default: QueueKind,
    ) -> Result<()> {
        if self.has_feature(Feature::CompatibleDeclarations)
            || self.defaults.relaxed_redeclaration
                && asks_for_classic_of_quorum(current, wanted, default)
        {
            return Ok(());
        }
        let mut names = work_argument_names().filter(|name| *name != GROUP_MAX_LENGTH);
        names.try_for_each(|key| current.compare_work_argument(key, &wanted.arguments))
    }
}

/// Refuses every work queue argument that has no effect.
fn check_as_release_0_3_0(kind: QueueKind, wanted: &QueueDeclaration) -> Result<()> {
    let (queue, vhost) = (&wanted.queue, &wanted.vhost);
    let arguments = as_release_0_3_0_reads(&wanted.arguments);
    let Some(first) = first_work_argument(&arguments) else {
        return Ok(());
    };
    if kind == QueueKind::Stream {
        return Err(unsupported_argument(&first, kind, queue, vhost));
    }
    let mut ineffective = ineffective_work_arguments(&arguments, None).into_iter();
    ineffective.next().map_or(Ok(()), |(name, why)| {
        let why = ArgumentError::Explained(why.into());
        Err(invalid_argument(&name, why, queue, vhost))
    })
}

/// Removes the argument that release 0.3.0 does not know, and invalidates the value that it refuses.
fn as_release_0_3_0_reads(arguments: &Table) -> Table {
    const KEEP: &str = "x-deduplication-keep";
    let mut known = arguments.clone();
    known.remove(GROUP_MAX_LENGTH);
    if known.get(KEEP).and_then(Value::as_str) == Some("update") {
        known.insert(KEEP, Value::Void);
    }
    known
}
