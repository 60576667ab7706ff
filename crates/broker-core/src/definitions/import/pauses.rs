//! Plans the pauses of links and queues.
//!
//! A definition that says nothing of a pause leaves it as it is. An export says nothing of what runs, so
//! an old one never resumes what an operator has stopped since.

use super::ImportPlanner;
use crate::definitions::{Definitions, ParameterDefinition};
use crate::metadata::MetadataChange;
use crate::names::VhostName;
use crate::refusal::Result;

/// What an import does to the pause of a link. A link that is to be paused runs at no step.
#[derive(Default)]
pub(super) struct LinkPause {
    /// Pauses an existing link before it gets its new value.
    pub(super) before: Option<MetadataChange>,
    /// Whether the change that sets the link pauses it too.
    pub(super) is_set_paused: bool,
    /// Records the cause for a new link, or resumes a link once it has its new value.
    pub(super) after: Option<MetadataChange>,
}

impl ImportPlanner<'_> {
    pub(super) fn link_pause(&self, vhost: &VhostName, link: &ParameterDefinition) -> LinkPause {
        let paused = link.paused.or(link.pause_cause.map(|_| true));
        let Some(paused) = paused.filter(|_| self.is_of_administrator()) else {
            return LinkPause::default();
        };
        let cause = link.pause_cause.filter(|_| paused);
        let stored = self.metadata.parameter(&link.component, vhost, &link.name);
        let current = stored.map(|stored| (stored.paused, stored.pause_cause));
        let differs = current.unwrap_or_default() != (paused, cause);
        let change = differs.then(|| MetadataChange::SetParameterPaused {
            component: link.component.clone(),
            vhost: vhost.clone(),
            name: link.name.clone(),
            paused,
            cause,
        });
        let (before, after) = if paused && stored.is_some() {
            (change, None)
        } else {
            (None, change)
        };
        LinkPause {
            before,
            is_set_paused: paused,
            after,
        }
    }

    /// Pauses and resumes queues, also those that exist. Call it before their bindings and links are set.
    pub(super) fn queue_pauses(&mut self, definitions: &Definitions) -> Result<()> {
        for queue in definitions.queues.iter().flatten() {
            let paused = queue.paused.or(queue.paused_until_ms.map(|_| true));
            let Some(paused) = paused.filter(|_| self.is_of_administrator()) else {
                continue;
            };
            let vhost = self.resolve_vhost(queue.vhost.as_ref())?;
            let until_ms = queue.paused_until_ms.filter(|_| paused);
            let found = self.existing_vhost(&vhost);
            let stored = found.and_then(|found| found.queue(queue.name.as_str()));
            let before = stored.map(|stored| (stored.paused, stored.paused_until_ms));
            if before.unwrap_or_default() == (paused, until_ms) {
                continue;
            }
            self.changes.push(MetadataChange::SetNamedQueuePaused {
                vhost,
                queue: queue.name.clone(),
                paused,
                until_ms,
            });
        }
        Ok(())
    }
}
