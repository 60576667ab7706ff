//! The node's audit trail. It keeps the recent records, passes each record to the audit file, and
//! buffers the events for the event exchange.
//!
//! A record is made only by the node that performed the action, so a cluster has it once. Recording
//! takes short locks and never waits for I/O: an output that falls behind loses records and counts
//! them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use broker_core::VhostName;
use broker_core::audit::{Action, Actor, AuditRecord, Category};
use broker_core::metadata::{EVENT_EXCHANGE, Metadata};
use parking_lot::Mutex;

use crate::base::clock;

/// The number of recent records that are kept of each [`Category`].
const RECORDS_KEPT_MAX: usize = 1_000;
/// The number of events that may wait for the event exchange.
const EVENTS_PENDING_MAX: usize = 16_384;
/// The number of further ones that may wait if they are records with priority.
const EVENTS_RESERVED: usize = 4_096;

/// The values of the header `source` in events about alarms.
const ALARM_SOURCES: [&str; 2] = ["memory", "disk"];

/// A destination for audit records, such as a file.
pub trait AuditSink: Send + Sync {
    /// Takes the next record. Must not block.
    fn append(&self, record: &Arc<AuditRecord>);

    /// Returns the number of records that were lost.
    fn dropped(&self) -> u64;
}

/// The numbers of records that did not reach an output since the node started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditDrops {
    /// Records that are missing from the [`AuditSink`].
    pub sink: u64,
    /// Events that were not published to the event exchange.
    pub exchange: u64,
}

#[derive(Default)]
pub(crate) struct AuditTrail {
    kept: Mutex<KeptRecords>,
    /// The vhost of the event exchange. Not set while the exchange is turned off.
    event_vhost: OnceLock<VhostName>,
    /// Whether the event exchange needs no user tag.
    is_for_all_users: AtomicBool,
    is_exchange_bound: AtomicBool,
    pending_events: Mutex<VecDeque<Arc<AuditRecord>>>,
    dropped_events: AtomicU64,
    /// The alarms of [`ALARM_SOURCES`] that were last reported as set.
    reported_alarms: [AtomicBool; 2],
}

#[derive(Default)]
struct KeptRecords {
    /// Each record has its position among the records of all categories.
    by_category: BTreeMap<Category, VecDeque<(u64, Arc<AuditRecord>)>>,
    count: u64,
    sink: Option<Arc<dyn AuditSink>>,
}

impl KeptRecords {
    fn oldest_first(&self) -> Vec<Arc<AuditRecord>> {
        let mut all: Vec<_> = self.by_category.values().flatten().collect();
        all.sort_by_key(|(position, _)| *position);
        all.into_iter().map(|(_, record)| record.clone()).collect()
    }
}

fn stamped(actor: Actor, action: Action) -> Arc<AuditRecord> {
    Arc::new(AuditRecord {
        at_ms: clock::now().0,
        actor,
        action,
    })
}

impl AuditTrail {
    /// Keeps an action, and sends it to the sink and the event exchange.
    pub(crate) fn record(&self, actor: Actor, action: Action) {
        let record = stamped(actor, action);
        let mut kept = self.kept.lock();
        if let Some(sink) = &kept.sink {
            sink.append(&record);
        }
        kept.count += 1;
        let position = kept.count;
        let list = kept.by_category.entry(record.action.category).or_default();
        if list.len() == RECORDS_KEPT_MAX {
            list.pop_front();
        }
        list.push_back((position, record.clone()));
        drop(kept);
        if self.is_exchange_bound() {
            let reserved = if record.action.category.has_priority() {
                EVENTS_RESERVED
            } else {
                0
            };
            self.push_event(record, EVENTS_PENDING_MAX + reserved);
        }
    }

    /// Sends an event to the event exchange only. `describe` is called only if something is bound.
    pub(crate) fn publish(&self, describe: impl FnOnce() -> (Actor, Action)) {
        if self.is_exchange_bound() {
            let (actor, action) = describe();
            self.push_event(stamped(actor, action), EVENTS_PENDING_MAX);
        }
    }

    fn push_event(&self, record: Arc<AuditRecord>, pending_max: usize) {
        let mut pending = self.pending_events.lock();
        if pending.len() < pending_max {
            pending.push_back(record);
        } else {
            drop(pending);
            self.drop_events(1);
        }
    }

    /// Returns an event for each of the node's alarms that has changed since the last call.
    pub(crate) fn alarm_events(&self, (memory, disk): (bool, bool)) -> Vec<Arc<AuditRecord>> {
        let mut events = Vec::new();
        for (index, is_set) in [memory, disk].into_iter().enumerate() {
            let was_set = self.reported_alarms[index].swap(is_set, Ordering::Relaxed);
            if was_set != is_set && self.is_exchange_bound() {
                let name = if is_set { "alarm.set" } else { "alarm.cleared" };
                let source = ALARM_SOURCES[index];
                let action = Action::new(name, None, source).text("source", source);
                events.push(stamped(Actor::BROKER, action));
            }
        }
        events
    }

    /// Removes and returns the oldest events that wait for the event exchange.
    pub(crate) fn take_events(&self, count_max: usize) -> Vec<Arc<AuditRecord>> {
        let mut pending = self.pending_events.lock();
        let count = pending.len().min(count_max);
        pending.drain(..count).collect()
    }

    /// Counts events that are not published. Logs each time that the total has doubled.
    pub(crate) fn drop_events(&self, count: u64) {
        let before = self.dropped_events.fetch_add(count, Ordering::Relaxed);
        let total = before + count;
        if before.checked_ilog2() != total.checked_ilog2() {
            tracing::warn!(
                total,
                "dropped events for {EVENT_EXCHANGE}: a memory or disk alarm is in effect, or \
                 they occur faster than they can be published"
            );
        }
    }

    /// Installs the sink, and gives it the records that were kept so far.
    pub(crate) fn set_sink(&self, sink: Arc<dyn AuditSink>) {
        let mut kept = self.kept.lock();
        for record in kept.oldest_first() {
            sink.append(&record);
        }
        kept.sink = Some(sink);
    }

    /// Returns the kept records, oldest first.
    pub(crate) fn recent(&self) -> Vec<Arc<AuditRecord>> {
        self.kept.lock().oldest_first()
    }

    pub(crate) fn drops(&self) -> AuditDrops {
        let kept = self.kept.lock();
        AuditDrops {
            sink: kept.sink.as_ref().map_or(0, |sink| sink.dropped()),
            exchange: self.dropped_events.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn event_vhost(&self) -> Option<&VhostName> {
        self.event_vhost.get()
    }

    /// Turns the event exchange on. Only the first call sets its vhost.
    pub(crate) fn enable_exchange(&self, vhost: VhostName, metadata: &Metadata) {
        self.event_vhost.get_or_init(|| vhost);
        self.update(metadata);
    }

    /// Lets users without a monitoring tag use the event exchange.
    pub(crate) fn allow_all_users(&self) {
        self.is_for_all_users.store(true, Ordering::Relaxed);
    }

    /// Returns whether only users with a monitoring tag may use the event exchange in this vhost.
    /// That includes one that an earlier configuration has left, because it may be turned on again.
    pub(crate) fn is_restricted(&self, vhost: &VhostName, metadata: &Metadata) -> bool {
        let found = metadata.vhost(vhost);
        let exists = found.is_ok_and(|found| found.exchange(EVENT_EXCHANGE).is_some());
        !self.is_for_all_users.load(Ordering::Relaxed)
            && (exists || self.event_vhost() == Some(vhost))
    }

    /// Returns whether the event exchange has a binding.
    pub(crate) fn is_exchange_bound(&self) -> bool {
        self.is_exchange_bound.load(Ordering::Relaxed)
    }

    /// Updates [`AuditTrail::is_exchange_bound`]. Call it whenever the metadata has changed.
    pub(crate) fn update(&self, metadata: &Metadata) {
        let vhost = self
            .event_vhost()
            .and_then(|name| metadata.vhost(name).ok());
        let exchange = vhost.and_then(|vhost| vhost.exchange(EVENT_EXCHANGE));
        let is_bound = exchange.is_some_and(|exchange| exchange.outgoing_count() > 0);
        self.is_exchange_bound.store(is_bound, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn action(name: &'static str, category: Category) -> Action {
        Action::new(name, None, "").category(category)
    }

    #[test]
    fn a_flood_of_failed_logins_displaces_no_change() {
        let trail = AuditTrail::default();
        trail.record(Actor::BROKER, action("queue.deleted", Category::Change));
        for _ in 0..2 * RECORDS_KEPT_MAX {
            trail.record(Actor::BROKER, action("login", Category::Login));
        }
        let recent = trail.recent();
        assert_eq!(recent.len(), 1 + RECORDS_KEPT_MAX);
        assert_eq!(recent[0].action.name, "queue.deleted");
    }

    #[test]
    fn each_change_of_an_alarm_is_one_event() {
        let trail = AuditTrail::default();
        trail.is_exchange_bound.store(true, Ordering::Relaxed);
        let describe =
            |event: Arc<AuditRecord>| format!("{} {}", event.action.name, event.action.object);
        let events = |alarms| Vec::from_iter(trail.alarm_events(alarms).into_iter().map(describe));
        assert_eq!(events((true, false)), ["alarm.set memory"]);
        assert!(events((true, false)).is_empty());
        assert_eq!(
            events((false, true)),
            ["alarm.cleared memory", "alarm.set disk"]
        );
    }

    #[test]
    fn events_are_built_only_for_a_binding_and_their_buffer_is_bounded() {
        let trail = AuditTrail::default();
        trail.publish(|| panic!("nothing is bound"));
        trail.is_exchange_bound.store(true, Ordering::Relaxed);
        for _ in 0..EVENTS_PENDING_MAX + 3 {
            trail.publish(|| (Actor::BROKER, action("channel.created", Category::Routine)));
        }
        trail.record(Actor::BROKER, action("user.deleted", Category::Change));
        assert_eq!(trail.drops().exchange, 3);
        assert_eq!(trail.take_events(usize::MAX).len(), EVENTS_PENDING_MAX + 1);
    }
}
