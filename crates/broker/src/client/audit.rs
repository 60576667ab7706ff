//! Connections, channels and consumers in the audit trail and on the event exchange.
//!
//! Only a forced close is an audit record. The other events occur all day, so they go only to the
//! event exchange, and cost one relaxed load while nothing is bound to it.
// rabbitmq: routing keys and headers of the event exchange

use broker_core::audit::{Action, Actor, Category, Interface, LoginAttempt};
use broker_core::{QueueName, Refusal};

use super::channel_state::ChannelState;
use super::connection_state::ConnectionState;
use crate::stats::Stats;
use crate::stats::audit_scope::AuditScope;

impl ConnectionState {
    fn actor(&self) -> Actor {
        let user = Some(self.options.user.clone());
        if self.is_internal() {
            Actor {
                user,
                ..Actor::local(Interface::Broker)
            }
        } else {
            Actor::client(Interface::Amqp, user, self.options.peer)
        }
    }

    /// Returns the scope in which the requests of this connection run.
    pub(crate) fn audit_scope(&self) -> AuditScope {
        AuditScope::new(self.actor())
    }

    /// Records that the current actor closes the connection, unless it is internal.
    pub(crate) fn record_forced_close(&self, stats: &Stats, refusal: &Refusal) {
        if !self.is_internal() {
            let action = self
                .action("connection.force_closed")
                .category(Category::Close);
            let action = action.text("reason", refusal.to_string());
            stats.record_action(AuditScope::current_actor(), action);
        }
    }

    /// Records a refused `connection.update-secret` as a failed login.
    pub(crate) fn record_refused_secret(&self, stats: &Stats, reason: &str) {
        let options = &self.options;
        let attempt = LoginAttempt {
            interface: Interface::Amqp,
            user: options.user.as_str(),
            peer: options.peer,
        };
        let (actor, action) = attempt.failed(&format!("connection.update-secret: {reason}"));
        let action = action
            .text("connection_name", self.name())
            .text("auth_mechanism", &options.mechanism)
            .flag("ssl", options.tls.is_some());
        stats.record_action(actor, action);
    }

    fn publish(&self, stats: &Stats, describe: impl FnOnce() -> Action) {
        if stats.audit.is_exchange_bound() && !self.is_internal() && !self.is_remote() {
            stats.audit.publish(|| (self.actor(), describe()));
        }
    }

    fn action(&self, name: &'static str) -> Action {
        let action = Action::named(name, Some(&self.options.vhost), self.name())
            .text("pid", pid(self.id.0))
            .text("user", &self.options.user);
        match self.provided_name() {
            Some(provided) => action.text("user_provided_name", provided),
            None => action,
        }
    }

    pub(super) fn publish_opened_or_closed(&self, stats: &Stats, opened: bool) {
        let options = &self.options;
        let action = |name: &'static str| {
            self.action(name)
                .table("client_properties", &options.client_properties)
        };
        self.publish(stats, || {
            if opened {
                action("connection.created")
                    .text("peer_host", options.peer.ip().to_string())
                    .number("peer_port", options.peer.port())
                    .text("host", options.local.ip().to_string())
                    .number("port", options.local.port())
                    .flag("ssl", options.tls.is_some())
                    .text("auth_mechanism", &options.mechanism)
                    .text("protocol", "AMQP 0-9-1")
                    .number("timeout", options.heartbeat_s)
                    .number("frame_max", options.frame_max)
                    .number("channel_max", options.channel_max)
                    .number("connected_at", self.connected_at_ms)
            } else {
                action("connection.closed")
            }
        });
    }
}

impl ChannelState {
    fn channel_action(&self, name: &'static str) -> Action {
        let connection = &self.connection;
        let channel = format!("{} ({})", connection.name(), self.number);
        Action::named(name, Some(&connection.options.vhost), channel)
            .text("pid", pid(self.id.0))
            .number("number", self.number)
            .text("connection", pid(connection.id.0))
            .text("user", &connection.options.user)
    }

    pub(crate) fn publish_opened(&self, stats: &Stats) {
        self.connection
            .publish(stats, || self.channel_action("channel.created"));
    }

    pub(super) fn publish_closed(&self, stats: &Stats) {
        self.connection
            .publish(stats, || self.channel_action("channel.closed"));
    }

    /// Publishes an event about a consumer. `describe` adds the fields of that event.
    pub(crate) fn publish_consumer_event(
        &self,
        stats: &Stats,
        name: &'static str,
        (tag, queue): (&str, &QueueName),
        describe: impl FnOnce(Action) -> Action,
    ) {
        self.connection.publish(stats, || {
            let action = Action::new(name, Some(&self.connection.options.vhost), tag)
                .text("consumer_tag", tag)
                .text("queue", queue)
                .text("channel", pid(self.id.0));
            describe(action)
        });
    }
}

/// Formats an id as the opaque text by which events refer to a connection or a channel.
fn pid(id: u64) -> String {
    format!("<{id}>")
}
