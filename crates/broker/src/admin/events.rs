//! Subscriptions to the events of the node, and its recent incidents.

use crate::broker::Broker;
use crate::stats::events::{EventListener, FilesEvent};
use crate::stats::incidents::Incident;

impl Broker {
    /// Tells listeners what became of the operator's files.
    pub fn tell_files(&self, what: FilesEvent, about: &str) {
        let events = &self.node().stats.events;
        events.tell(what.name(), None, || about.to_owned());
    }

    /// Listens to what happens from here on.
    pub fn listen(&self) -> EventListener {
        self.node().stats.events.listen()
    }

    /// The last incidents in all queues, oldest first; at most
    /// [`INCIDENTS_KEPT_MAX`](super::INCIDENTS_KEPT_MAX).
    pub fn recent_incidents(&self) -> Vec<Incident> {
        self.node().stats.incidents.recent()
    }

    /// How often each kind of incident happened since the node started, by
    /// [`IncidentKind::name`](super::IncidentKind::name).
    pub fn incident_counts(&self) -> Vec<(&'static str, u64)> {
        self.node().stats.incidents.counts()
    }
}
