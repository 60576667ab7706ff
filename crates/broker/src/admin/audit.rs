//! Connects the audit trail to its outputs, adds the records of the edges, and reads it.

use std::sync::Arc;

use broker_core::VhostName;
use broker_core::audit::{Action, Actor, AuditRecord};

use crate::broker::Broker;
use crate::stats::audit::{AuditDrops, AuditSink};
use crate::stats::audit_scope::AuditScope;

impl Broker {
    /// Lets this vhost have the event exchange, and publishes the node's events to it. Only the
    /// first call has an effect.
    pub fn enable_event_exchange(&self, vhost: VhostName) {
        let node = self.node();
        node.context()
            .stats
            .audit
            .enable_exchange(vhost, &node.engine.metadata.read());
    }

    /// Lets users without the tag `monitoring` or `administrator` use the event exchange.
    pub fn open_event_exchange_to_all_users(&self) {
        self.node().context().stats.audit.allow_all_users();
    }

    /// Returns whether the event exchange needs one of those tags in this vhost.
    pub fn is_event_exchange_restricted(&self, vhost: &VhostName) -> bool {
        let node = self.node();
        node.context()
            .stats
            .audit
            .is_restricted(vhost, &node.engine.metadata.read())
    }

    /// Sends all audit records to `sink`, beginning with those that the node has kept so far.
    pub fn set_audit_sink(&self, sink: Arc<dyn AuditSink>) {
        self.node().context().stats.audit.set_sink(sink);
    }

    /// Records an action of the caller's [`AuditScope`]. Metadata changes, purges and forced closes
    /// are recorded without this.
    pub fn audit(&self, action: Action) {
        self.audit_as(AuditScope::current_actor(), action);
    }

    /// Like [`Broker::audit`], for a caller that does not run in the actor's scope.
    pub fn audit_as(&self, actor: Actor, action: Action) {
        self.node().context().stats.record_action(actor, action);
    }

    /// Sends an event to the event exchange, without keeping a record of it. `describe` is called
    /// only if something is bound to the exchange.
    pub fn publish_event(&self, describe: impl FnOnce() -> (Actor, Action)) {
        self.node().context().stats.audit.publish(describe);
    }

    /// Returns the recent audit records of this node, oldest first.
    pub fn recent_audit_records(&self) -> Vec<Arc<AuditRecord>> {
        self.node().context().stats.audit.recent()
    }

    /// Returns how many records did not reach the audit file or the event exchange.
    pub fn audit_drops(&self) -> AuditDrops {
        self.node().context().stats.audit.drops()
    }
}
