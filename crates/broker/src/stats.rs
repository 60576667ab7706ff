//! The node's counters, incidents and events. The modules that serve clients and run queues record
//! them, and `admin` reads them.
//!
//! Counters feed listings and metrics. An *incident* is a problem in a queue that is logged,
//! counted and kept for a while. An *event* is sent to the current subscribers and not kept.

pub(crate) mod channel;
pub(crate) mod counters;
pub(crate) mod deaths;
pub(crate) mod events;
pub(crate) mod exchange;
pub(crate) mod flow;
pub(crate) mod incidents;
pub(crate) mod sizes;
pub(crate) mod traffic;

use self::counters::MessageCounters;
use self::deaths::DeathLog;
use self::events::EventBus;
use self::incidents::Incidents;
use self::traffic::NodeTraffic;

/// Everything that the node counts and reports.
#[derive(Default)]
pub(crate) struct Stats {
    pub(crate) counters: MessageCounters,
    pub(crate) traffic: NodeTraffic,
    pub(crate) events: EventBus,
    pub(crate) incidents: Incidents,
    pub(crate) death_log: DeathLog,
}
