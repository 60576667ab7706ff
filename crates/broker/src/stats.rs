//! The node's counters, incidents and events. The modules that serve clients and run queues record
//! them, and `admin` reads them.
//!
//! Counters feed listings and metrics. An *incident* is a problem with a queue or a client that is
//! logged, counted and kept for a while. An *event* is sent to the current subscribers and not
//! kept. The *audit trail* records who changed what.

pub(crate) mod audit;
pub(crate) mod audit_scope;
pub(crate) mod channel;
pub(crate) mod client_patterns;
pub(crate) mod connection_index;
pub(crate) mod counters;
pub(crate) mod deaths;
pub(crate) mod declarations;
pub(crate) mod events;
pub(crate) mod exchange;
pub(crate) mod flow;
pub(crate) mod history;
pub(crate) mod incidents;
pub(crate) mod removals;
pub(crate) mod sizes;
pub(crate) mod topology;
pub(crate) mod totals;
pub(crate) mod traffic;

use std::sync::atomic::AtomicU64;

use broker_core::audit::{Action, Actor};
use broker_core::wait_times::WaitTimes;
use parking_lot::Mutex;

use self::audit::AuditTrail;
use self::audit_scope::AuditScope;
use self::client_patterns::SharedPatterns;
use self::connection_index::ConnectionIndex;
use self::counters::MessageCounters;
use self::deaths::DeathLog;
use self::declarations::DifferingDeclarations;
use self::events::EventBus;
use self::history::Histories;
use self::incidents::{Incident, Incidents};
use self::removals::NodeRemovals;
use self::topology::TopologyFeed;
use self::totals::TotalsTable;
use self::traffic::NodeTraffic;

/// Everything that the node counts and reports.
#[derive(Default)]
pub(crate) struct Stats {
    pub(crate) counters: MessageCounters,
    pub(crate) removals: NodeRemovals,
    pub(crate) histories: Histories,
    pub(crate) totals: TotalsTable,
    pub(crate) traffic: NodeTraffic,
    pub(crate) connection_index: ConnectionIndex,
    pub(crate) events: EventBus,
    pub(crate) topology: TopologyFeed,
    pub(crate) audit: AuditTrail,
    pub(crate) incidents: Incidents,
    pub(crate) death_log: DeathLog,
    pub(crate) patterns: SharedPatterns,
    pub(crate) declarations: DifferingDeclarations,
    /// The milliseconds that deleted queues spent with every consumer at its prefetch.
    pub(crate) deleted_at_prefetch_ms: AtomicU64,
    /// The waits in deleted queues.
    pub(crate) deleted_waits: Mutex<WaitTimes>,
}

impl Stats {
    /// Sends an incident as an event, and logs, counts and keeps it.
    pub(crate) fn report(&self, incident: Incident) {
        self.events.incident(&incident);
        self.incidents.record(incident);
    }

    /// Records an action other than a metadata change in the audit trail, and sends it as an event.
    pub(crate) fn record_action(&self, actor: Actor, action: Action) {
        AuditScope::mark_current_recorded();
        self.events.action(&actor, &action);
        self.audit.record(actor, action);
    }
}
