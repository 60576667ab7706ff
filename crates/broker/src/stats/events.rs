//! Broadcasts the node's events to the current subscribers.
//!
//! Events are not stored. A subscriber that is too slow loses the oldest events and is told how
//! many. Without subscribers, emitting an event costs one read of a counter.

use std::net::SocketAddr;

use broker_core::audit::{Action, Actor};
use broker_core::metadata::MetadataEvent;
use broker_core::{UserName, VhostName};
use tokio::sync::broadcast;

use super::audit_scope::AuditScope;
use super::incidents::{Incident, IncidentKind};
use crate::base::clock;

/// The maximum number of events buffered for the slowest subscriber.
const EVENTS_BUFFERED_MAX: usize = 4_096;

/// An event on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The event's name, such as `queue.created`, `connection.closed` or `policy.set`.
    pub name: &'static str,
    /// When the event occurred, in milliseconds since the epoch.
    pub at_ms: u64,
    /// The vhost, or `None` if the event does not belong to one.
    pub vhost: Option<VhostName>,
    /// A description of the affected object.
    pub about: String,
    /// Who caused the event, if this node knows.
    pub actor: Option<Actor>,
    /// The back end and the name of the user whose connection was opened or closed.
    pub owner: Option<(&'static str, UserName)>,
}

/// The result of reloading the configuration, policy or certificate files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReloadEvent {
    /// The configuration was applied.
    ConfigurationReloaded,
    /// The configuration has errors, and none of it was applied.
    ConfigurationRefused,
    /// The policy files were applied.
    PoliciesReloaded,
    /// The policy files have errors, and none of them was applied.
    PoliciesRefused,
    /// The certificates were replaced.
    CertificatesReloaded,
    /// The new certificates cannot be used, so the old ones stay in use.
    CertificatesRefused,
}

impl ReloadEvent {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ConfigurationReloaded => "configuration.reloaded",
            Self::ConfigurationRefused => "configuration.refused",
            Self::PoliciesReloaded => "policies.reloaded",
            Self::PoliciesRefused => "policies.refused",
            Self::CertificatesReloaded => "certificates.reloaded",
            Self::CertificatesRefused => "certificates.refused",
        }
    }
}

/// The sending side of the event broadcast.
pub(crate) struct EventBus {
    listeners: broadcast::Sender<Event>,
}

impl Default for EventBus {
    fn default() -> Self {
        let (listeners, _) = broadcast::channel(EVENTS_BUFFERED_MAX);
        Self { listeners }
    }
}

impl EventBus {
    /// Sends an event with the actor of the current [`AuditScope`], if there is one.
    pub(crate) fn emit(
        &self,
        name: &'static str,
        vhost: Option<&VhostName>,
        about: impl FnOnce() -> String,
    ) {
        self.emit_by(name, vhost, about, || {
            AuditScope::current().map(|scope| scope.actor())
        });
    }

    fn emit_by(
        &self,
        name: &'static str,
        vhost: Option<&VhostName>,
        about: impl FnOnce() -> String,
        actor: impl FnOnce() -> Option<Actor>,
    ) {
        self.send(|| Event {
            name,
            at_ms: clock::now().0,
            vhost: vhost.cloned(),
            about: about(),
            actor: actor(),
            owner: None,
        });
    }

    fn send(&self, event: impl FnOnce() -> Event) {
        if self.listeners.receiver_count() > 0 {
            // Sending fails if the last subscriber has just left.
            let _ = self.listeners.send(event());
        }
    }

    pub(super) fn action(&self, actor: &Actor, action: &Action) {
        let (about, actor) = (|| action.object.clone(), || Some(actor.clone()));
        self.emit_by(action.name, action.vhost.as_ref(), about, actor);
    }

    pub(crate) fn incident(&self, incident: &Incident) {
        self.emit_by(
            incident.kind.name(),
            Some(&incident.vhost),
            || match &incident.kind {
                IncidentKind::Client { client, .. } if incident.queue.as_str().is_empty() => {
                    client.clone()
                }
                _ => incident.queue.to_string(),
            },
            || None,
        );
    }

    /// Reports that a client's connection was opened or closed.
    pub(crate) fn connection(
        &self,
        (peer, local): (SocketAddr, SocketAddr),
        (backend, user): (&'static str, &UserName),
        vhost: &VhostName,
        opened: bool,
    ) {
        let name = if opened {
            "connection.created"
        } else {
            "connection.closed"
        };
        self.send(|| Event {
            name,
            at_ms: clock::now().0,
            vhost: Some(vhost.clone()),
            about: format!("{peer} -> {local} user={user}"),
            actor: AuditScope::current().map(|scope| scope.actor()),
            owner: Some((backend, user.clone())),
        });
    }

    // rabbitmq: the event names are those of the event exchange, where it has one
    pub(crate) fn metadata(&self, event: &MetadataEvent) {
        use MetadataEvent as E;
        let put =
            |created: bool, new: &'static str, old: &'static str| if created { new } else { old };
        match event {
            E::VhostPut { vhost, created } => self.emit(
                put(*created, "vhost.created", "vhost.updated"),
                Some(vhost),
                || vhost.to_string(),
            ),
            E::VhostDeleted { vhost } => {
                self.emit("vhost.deleted", Some(vhost), || vhost.to_string());
            }
            E::VhostTracing { vhost, tracing } => self.emit(
                put(*tracing, "vhost.tracing.started", "vhost.tracing.stopped"),
                Some(vhost),
                || vhost.to_string(),
            ),
            E::VhostLimitsChanged { vhost } => {
                self.emit("vhost.limits.set", Some(vhost), || vhost.to_string());
            }
            E::UserPut { user, created } => {
                self.emit(put(*created, "user.created", "user.updated"), None, || {
                    user.to_string()
                });
            }
            E::UserDeleted { user } => self.emit("user.deleted", None, || user.to_string()),
            E::UserLimitsChanged { user } => {
                self.emit("user.limits.set", None, || user.to_string());
            }
            E::PermissionSet { user, vhost, .. } => {
                self.emit("permission.created", Some(vhost), || user.to_string());
            }
            E::PermissionCleared { user, vhost } => {
                self.emit("permission.deleted", Some(vhost), || user.to_string());
            }
            E::TopicPermissionSet {
                user,
                vhost,
                exchange,
                ..
            } => {
                self.emit("topic.permission.created", Some(vhost), || {
                    format!("{user} {exchange}")
                });
            }
            E::TopicPermissionCleared {
                user,
                vhost,
                exchange,
            } => {
                self.emit("topic.permission.deleted", Some(vhost), || {
                    format!("{user} {exchange}")
                });
            }
            E::PolicySet { vhost, policy, .. } => {
                self.emit("policy.set", Some(vhost), || policy.to_string());
            }
            E::PolicyDeleted { vhost, policy, .. } => {
                self.emit("policy.cleared", Some(vhost), || policy.to_string());
            }
            E::ParameterSet {
                component,
                vhost,
                name,
                ..
            } => {
                self.emit("parameter.set", Some(vhost), || {
                    format!("{component} {name}")
                });
            }
            E::ParameterCleared {
                component,
                vhost,
                name,
            } => {
                self.emit("parameter.cleared", Some(vhost), || {
                    format!("{component} {name}")
                });
            }
            E::GlobalParameterSet { name, .. } => {
                self.emit("parameter.set", None, || name.to_string());
            }
            E::GlobalParameterCleared { name } => {
                self.emit("parameter.cleared", None, || name.to_string());
            }
            E::ExchangeDeclared {
                record,
                created: true,
            } => {
                self.emit("exchange.created", Some(&record.vhost), || {
                    record.name.to_string()
                });
            }
            E::ExchangeDeleted { record, .. } => {
                self.emit("exchange.deleted", Some(&record.vhost), || {
                    record.name.to_string()
                });
            }
            E::QueueDeclared {
                record,
                created: true,
            } => {
                self.emit("queue.created", Some(&record.vhost), || {
                    record.name.to_string()
                });
            }
            E::QueuePauseChanged { record } => self.emit(
                put(record.paused, "queue.paused", "queue.resumed"),
                Some(&record.vhost),
                || record.name.to_string(),
            ),
            E::QueueDeleted { record, why } => {
                self.emit("queue.deleted", Some(&record.vhost), || {
                    format!("{} ({why:?})", record.name)
                });
            }
            E::Bound {
                vhost,
                binding,
                created: true,
            } => {
                self.emit("binding.created", Some(vhost), || describe_binding(binding));
            }
            E::Unbound { vhost, binding } => {
                self.emit("binding.deleted", Some(vhost), || describe_binding(binding));
            }
            // Either nothing changed, or another event reports the change.
            _ => {}
        }
    }

    pub(crate) fn subscribe(&self) -> EventListener {
        EventListener(self.listeners.subscribe())
    }
}

fn describe_binding(binding: &broker_core::metadata::Binding) -> String {
    format!(
        "{} -> {} {}",
        binding.source,
        binding.destination.name(),
        binding.key
    )
}

/// A subscription to the node's events.
pub struct EventListener(broadcast::Receiver<Event>);

/// An item received by an [`EventListener`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReceivedEvent {
    /// An event.
    Event(Event),
    /// This many events were lost because the subscriber was too slow.
    Lost(u64),
}

impl EventListener {
    /// Waits for the next event or loss report. Returns `None` when the node has stopped.
    pub async fn next(&mut self) -> Option<ReceivedEvent> {
        match self.0.recv().await {
            Ok(event) => Some(ReceivedEvent::Event(event)),
            Err(broadcast::error::RecvError::Lagged(lost)) => Some(ReceivedEvent::Lost(lost)),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}
