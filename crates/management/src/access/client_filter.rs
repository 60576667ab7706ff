//! Selects connections by their user or their name, on this node and in queries to other nodes.

use broker::Broker;
use broker::admin::ConnectionView;
use serde::{Deserialize, Serialize};

/// The default selects all connections. Field names are part of the format between nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClientFilter {
    /// Selects this name in every back end.
    pub(crate) user: Option<String>,
    /// Selects one back end and name, whatever `user` says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<(String, String)>,
    /// Selects only the connections with this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    connection: Option<String>,
}

impl ClientFilter {
    /// Selects the users with this name in all back ends.
    pub(crate) fn named(user: &str) -> Self {
        Self {
            user: Some(user.to_owned()),
            ..Self::default()
        }
    }

    /// Selects one user.
    pub(super) fn of_user(backend: &str, user: &str) -> Self {
        Self {
            owner: Some((backend.to_owned(), user.to_owned())),
            ..Self::default()
        }
    }

    /// Selects one connection.
    pub(crate) fn of_connection(name: &str) -> Self {
        Self {
            connection: Some(name.to_owned()),
            ..Self::default()
        }
    }

    /// Returns this node's selected connections.
    pub(crate) fn select(&self, broker: &Broker) -> Vec<ConnectionView> {
        let mut views = match &self.connection {
            Some(name) => broker.connections_named(name),
            None => broker.connections(),
        };
        views.retain(|view| self.matches(view));
        views
    }

    pub(crate) fn matches(&self, connection: &ConnectionView) -> bool {
        self.matches_user(connection.user_backend(), connection.user().as_str())
            && self
                .connection
                .as_ref()
                .is_none_or(|name| *name == connection.name())
    }

    /// Returns the numbers of this node's selected connections and of their channels.
    pub(crate) fn count(&self, broker: &Broker) -> (usize, usize) {
        if self.connection.is_some() {
            let views = self.select(broker);
            let channels = views.iter().map(ConnectionView::channel_count).sum();
            return (views.len(), channels);
        }
        if self.user.is_none() && self.owner.is_none() {
            return broker.client_counts();
        }
        broker.count_clients(|backend, user| self.matches_user(backend, user))
    }

    fn matches_user(&self, backend: &str, user: &str) -> bool {
        match &self.owner {
            Some((own_backend, own_name)) => own_backend == backend && own_name == user,
            None => self.user.as_deref().is_none_or(|name| name == user),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(filter: &ClientFilter) -> [bool; 3] {
        let users = [("internal", "ann"), ("http", "ann"), ("http", "bob")];
        users.map(|(backend, user)| filter.matches_user(backend, user))
    }

    #[test]
    fn a_user_is_told_from_a_namesake_in_another_back_end() {
        let one = ClientFilter::of_user("http", "ann");
        assert_eq!(selected(&one), [false, true, false]);
        assert_eq!(selected(&ClientFilter::named("ann")), [true, true, false]);
        assert_eq!(selected(&ClientFilter::default()), [true; 3]);
    }
}
