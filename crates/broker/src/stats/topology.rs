//! Tells subscribers which part of the topology has changed, so that they need not scan all of it.

use broker_core::metadata::{ConversionEvent, MetadataEvent};
use broker_core::{ExchangeName, QueueName, VhostName};
use tokio::sync::broadcast;

/// The maximum number of changes buffered for the slowest subscriber. One that falls further behind
/// must assume that everything has changed.
const CHANGES_BUFFERED_MAX: usize = 4_096;

/// The part of the topology that has changed. The metadata has its new state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopologyChange {
    /// A queue was declared, converted or deleted.
    Queue(VhostName, QueueName),
    /// An exchange was declared or deleted.
    Exchange(VhostName, ExchangeName),
    /// A binding with this exchange as its source was added or removed.
    Bindings(VhostName, ExchangeName),
    /// A vhost was deleted, or its policies, defaults or parameters have changed.
    Vhost(VhostName),
    /// Permissions have changed, or anything may have.
    All,
}

impl TopologyChange {
    fn of(event: &MetadataEvent) -> Option<Self> {
        use MetadataEvent as E;
        Some(match event {
            E::QueueDeclared {
                record,
                created: true,
            }
            | E::ConversionChanged {
                record,
                change: ConversionEvent::Switched { .. },
            }
            | E::QueueDeleted { record, .. } => {
                Self::Queue(record.vhost.clone(), record.name.clone())
            }
            E::ExchangeDeclared {
                record,
                created: true,
            }
            | E::ExchangeDeleted { record, .. } => {
                Self::Exchange(record.vhost.clone(), record.name.clone())
            }
            E::Bound {
                vhost,
                binding,
                created: true,
            }
            | E::Unbound { vhost, binding } => {
                Self::Bindings(vhost.clone(), binding.source.clone())
            }
            E::VhostPut { vhost, .. }
            | E::VhostDeleted { vhost }
            | E::PolicySet { vhost, .. }
            | E::PolicyDeleted { vhost, .. }
            | E::ParameterSet { vhost, .. }
            | E::ParameterCleared { vhost, .. } => Self::Vhost(vhost.clone()),
            // A link can read from another vhost than its own.
            E::PermissionSet { .. } | E::PermissionCleared { .. } => Self::All,
            _ => return None,
        })
    }
}

/// The sending side of the broadcast of [`TopologyChange`]s.
pub(crate) struct TopologyFeed {
    subscribers: broadcast::Sender<TopologyChange>,
}

impl Default for TopologyFeed {
    fn default() -> Self {
        let (subscribers, _) = broadcast::channel(CHANGES_BUFFERED_MAX);
        Self { subscribers }
    }
}

impl TopologyFeed {
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<TopologyChange> {
        self.subscribers.subscribe()
    }

    pub(crate) fn on_events(&self, events: &[MetadataEvent]) {
        // A deleted exchange has an event for each binding, and they all name the same part.
        let mut changes = events.iter().filter_map(TopologyChange::of).peekable();
        while let Some(change) = changes.next() {
            if changes.peek() != Some(&change) {
                self.send(change);
            }
        }
    }

    pub(crate) fn send(&self, change: TopologyChange) {
        // Sending fails if there is no subscriber.
        let _ = self.subscribers.send(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_events_about_one_part_is_sent_once() {
        let deleted = |name: &str| MetadataEvent::VhostDeleted { vhost: name.into() };
        let mut events = Vec::from_iter((0..2 * CHANGES_BUFFERED_MAX).map(|_| deleted("a")));
        events.push(deleted("b"));
        let feed = TopologyFeed::default();
        let mut subscriber = feed.subscribe();
        feed.on_events(&events);
        for name in ["a", "b"] {
            assert_eq!(
                subscriber.try_recv(),
                Ok(TopologyChange::Vhost(name.into()))
            );
        }
        assert!(subscriber.is_empty());
    }
}
