//! Runs an import on a copy of the metadata, and keeps the changes that have an effect.
//!
//! They are committed as one change, so that no queue ever has a mix of old and new policies. Only an
//! import that exceeds a log entry is split, and its policies and defaults then stay together.

use super::progress::default_queue_creation;
use super::{ImportError, ImportPlan, ImportProgress, ImportReport};
use crate::metadata::{Metadata, MetadataChange, MetadataEvent};
use crate::names::{UserName, VhostName};

/// Who imports, and under which circumstances.
#[derive(Clone, Copy, Debug)]
pub struct Importer<'a> {
    /// The user who has requested the import.
    pub author: Option<&'a UserName>,
    /// The only vhost that may have the event exchange.
    pub event_vhost: Option<&'a VhostName>,
    /// The wall-clock time, for policies and pauses that have an end.
    pub now_ms: u64,
}

/// What an import would do.
#[derive(Debug)]
pub struct Rehearsal {
    /// The changes that have an effect, in order.
    changes: Vec<MetadataChange>,
    /// Whether its policies or defaults change the settings of a queue that exists.
    reconfigures: bool,
    /// The report of the import.
    pub report: ImportReport,
}

impl Rehearsal {
    /// Applies a plan to `metadata`, which is a copy. That can be slow.
    ///
    /// # Errors
    /// The first change that is refused.
    pub fn new(
        plan: &ImportPlan,
        mut metadata: Metadata,
        importer: Importer<'_>,
    ) -> Result<Self, Box<ImportError>> {
        let mut progress = ImportProgress::new(plan.report.clone());
        let (mut changes, mut reconfigures) = (Vec::new(), false);
        for change in &plan.changes {
            // The binding that needs the exchange is then skipped.
            let is_misplaced = matches!(change, MetadataChange::CreateEventExchange { vhost }
                if importer.event_vhost != Some(vhost));
            if is_misplaced || progress.skip_if_ended(change, importer.now_ms) {
                continue;
            }
            let mut change = change.clone();
            set_declaring_user(&mut change, importer.author, &metadata);
            changes.extend(default_queue_creation(&change, &metadata));
            if let Some(events) = progress.simulate(&change, &mut metadata)? {
                let is_reconfiguration = |event: &MetadataEvent| {
                    matches!(event, MetadataEvent::QueueReconfigured { .. })
                };
                reconfigures |= is_setting(&change) && events.iter().any(is_reconfiguration);
                changes.push(change);
            }
        }
        Ok(Self {
            changes,
            reconfigures,
            report: progress.into_report(),
        })
    }

    /// Takes the changes, in as few batches of at most `bytes_max` as possible. There is none if the import
    /// changes nothing. Policies and defaults are all in one batch, even if that is larger.
    pub fn take_batches(
        &mut self,
        bytes_max: u64,
        bytes_of: impl Fn(&MetadataChange) -> u64,
    ) -> Vec<Vec<MetadataChange>> {
        let changes = std::mem::take(&mut self.changes);
        let bytes_of_all = |changes: &[MetadataChange]| changes.iter().map(&bytes_of).sum::<u64>();
        if changes.is_empty() {
            return Vec::new();
        }
        if bytes_of_all(&changes) <= bytes_max {
            return vec![changes];
        }
        let mut batches: Vec<Vec<MetadataChange>> = Vec::new();
        let mut used = 0_u64;
        for unit in indivisible_units(changes, self.reconfigures) {
            let bytes = bytes_of_all(&unit);
            if used + bytes <= bytes_max
                && let Some(batch) = batches.last_mut()
            {
                batch.extend(unit);
                used += bytes;
            } else {
                batches.push(unit);
                used = bytes;
            }
        }
        batches
    }
}

/// Returns the policies and defaults as one unit, and every other change as a unit of its own. They precede
/// the new queues, which are placed by them. If they affect existing queues, they follow the bindings
/// instead, because a lower limit must find its dead-letter queue.
fn indivisible_units(changes: Vec<MetadataChange>, reconfigures: bool) -> Vec<Vec<MetadataChange>> {
    let first_setting = changes.iter().position(is_setting);
    let (settings, others): (Vec<_>, Vec<_>) = changes.into_iter().partition(is_setting);
    let first_link = others.iter().position(is_link).unwrap_or(others.len());
    let mut units = Vec::from_iter(others.into_iter().map(|change| vec![change]));
    if let Some(planned) = first_setting {
        units.insert(if reconfigures { first_link } else { planned }, settings);
    }
    units
}

fn is_setting(change: &MetadataChange) -> bool {
    matches!(
        change,
        MetadataChange::SetPolicy { .. } | MetadataChange::SetVhostDefaults { .. }
    )
}

fn is_link(change: &MetadataChange) -> bool {
    matches!(
        change,
        MetadataChange::SetParameter { .. } | MetadataChange::SetParameterPaused { .. }
    )
}

/// Makes `author` the user of a queue declaration that names none, unless the author has a queue
/// limit. The queue would count against that limit, although the author has only restored it.
fn set_declaring_user(change: &mut MetadataChange, author: Option<&UserName>, metadata: &Metadata) {
    if let MetadataChange::DeclareQueue(declaration)
    | MetadataChange::ImportQueue { declaration, .. } = change
        && declaration.user.is_none()
    {
        declaration.user = author
            .filter(|user| !metadata.has_queue_limit(user))
            .cloned();
    }
}
