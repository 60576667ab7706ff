//! Publishes the changes of a link's state to the event exchange.

use broker::Broker;
use broker_core::audit::{Action, Actor};

use crate::status::{LinkKind, LinkState, LinkStatus, StatusCell};

/// The details of a federation link that its events carry.
const FEDERATION_DETAILS: [&str; 8] = [
    "id",
    "type",
    "upstream",
    "uri",
    "exchange",
    "upstream_exchange",
    "queue",
    "upstream_queue",
];

/// Publishes the link's current state, as the HTTP API names it.
pub(crate) fn publish_status(broker: &Broker, cell: &StatusCell) {
    broker.publish_event(|| {
        let status = cell.status.lock();
        let (name, down, reason) = match status.id.kind {
            LinkKind::Shovel => ("shovel.worker.status", "terminated", "reason"),
            LinkKind::Federation => ("federation.link.status", "error", "error"),
        };
        let (state, error) = match status.state {
            LinkState::Starting => ("starting", None),
            LinkState::Running => ("running", None),
            LinkState::Down | LinkState::Paused => (down, status.error.as_deref()),
        };
        let mut action = action(name, &status).text("status", state);
        if let Some(error) = error {
            action = action.text(reason, error);
        }
        (Actor::BROKER, action)
    });
}

/// Publishes that the link is no longer defined.
pub(crate) fn publish_removed(broker: &Broker, cell: &StatusCell) {
    broker.publish_event(|| {
        let status = cell.status.lock();
        let name = match status.id.kind {
            LinkKind::Shovel => "shovel.worker.removed",
            LinkKind::Federation => "federation.link.removed",
        };
        (Actor::BROKER, action(name, &status))
    });
}

fn action(name: &'static str, status: &LinkStatus) -> Action {
    let id = &status.id;
    if id.kind == LinkKind::Shovel {
        return Action::named(name, Some(&id.vhost), &id.name);
    }
    let mut action = Action::new(name, Some(&id.vhost), &status.title);
    for key in FEDERATION_DETAILS {
        if let Some(value) = status.details.get(key) {
            action = action.text(key, value);
        }
    }
    action
}
