//! Closes the connections that use a permission which their user no longer has.
//!
//! A connection keeps two things without asking again: its vhost, and the queues of its consumers.
//! Every other use is checked when it happens. Each node decides for its own connections, by the
//! metadata after a whole change, so the steps within one change do not matter. A new connection or
//! consumer is checked once more after it is registered, because it may have raced with a change.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use broker_core::metadata::MetadataEvent;
use broker_core::names::INTERNAL_BACKEND;
use broker_core::permission::Operation;
use broker_core::{Refusal, UserName};

use super::Engine;
use crate::client::connection_state::{ConnectionState, SessionOptions};
use crate::queue::Queue;

impl Engine {
    /// Checks the connections of the users whose permissions or tags these events have changed.
    pub(super) fn recheck_changed_users(&self, events: &[MetadataEvent]) {
        let changed = events.iter().filter_map(|event| match event {
            MetadataEvent::PermissionSet { user, .. }
            | MetadataEvent::PermissionCleared { user, .. }
            | MetadataEvent::UserPut { user, .. }
            | MetadataEvent::UserDeleted { user } => Some(user),
            _ => None,
        });
        let changed: HashSet<&UserName> = changed.collect();
        if !changed.is_empty() {
            self.recheck_users(|user| changed.contains(user));
        }
    }

    /// Checks the connections of the users that `which` selects.
    pub(crate) fn recheck_users(&self, which: impl Fn(&UserName) -> bool) {
        let connections = self.context.connections.iter();
        let selected = connections.filter(|own| which(&own.options.user));
        for connection in Vec::from_iter(selected.map(|own| Arc::clone(own.value()))) {
            self.recheck_access(&connection);
        }
    }

    /// Closes the connection if it has lost its access. Its deliveries stop at once, because its task may
    /// be waiting for something else.
    pub(crate) fn recheck_access(&self, connection: &ConnectionState) {
        let Some(refusal) = self.lost_access(connection) else {
            return;
        };
        self.stop_deliveries(connection);
        if let Some(cluster) = self.cluster() {
            cluster.pause_remote_consumers(connection.id);
        }
        if !connection.patterns.is_closed_by_broker() {
            connection.record_forced_close(&self.context.stats, &refusal);
            connection.request_close(refusal);
        }
    }

    fn lost_access(&self, connection: &ConnectionState) -> Option<Refusal> {
        let SessionOptions { user, vhost, .. } = &connection.options;
        if connection.options.is_operator() {
            return None;
        }
        if connection.user_backend == INTERNAL_BACKEND && self.metadata.read().user(user).is_none()
        {
            return Some(Refusal::UserDeleted { user: user.clone() });
        }
        if !connection.has_stored_permissions {
            return None;
        }
        let queues = self.consumed_queues(connection);
        let metadata = self.metadata.read();
        let may_read = |queue: &Arc<Queue>| {
            let queue = queue.name.as_str();
            metadata.check_access(user, vhost, &Operation::QueueRead { queue })
        };
        let checked = metadata
            .check_vhost_access(user, vhost)
            .and_then(|()| queues.iter().try_for_each(may_read));
        checked.err().map(|refusal| Refusal::PermissionWithdrawn {
            what: refusal.to_string().into(),
        })
    }

    /// Returns the queues and streams on which a connection has a consumer.
    fn consumed_queues(&self, connection: &ConnectionState) -> Vec<Arc<Queue>> {
        let channels = connection.consuming_channels().into_iter();
        let ids = channels.flat_map(|channel| self.channel_consumers(&channel).into_values());
        let ids = BTreeSet::from_iter(ids).into_iter();
        ids.filter_map(|id| self.context.queue(id)).collect()
    }
}
