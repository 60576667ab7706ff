//! Records what the queues of the plan do with each message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker::{QueueEvent, QueueObserver};
use broker_core::Millis;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, RemovalReason};

use crate::clients::message_of;
use crate::environment::shared::Shared;
use crate::history::{self, CopyStep, Event, Incarnation, MessageId, QueueStep};
use crate::pipeline::REMOTE_NODE;
use crate::places;
use crate::plan::Plan;
use crate::queues::{Queue, Site, VHOST};

/// What has been recorded. Each member reports the same events, and again after a restart.
struct Recorded {
    /// By id, and by whether they are on the other broker.
    queues: BTreeMap<(QueueId, bool), Incarnation>,
    /// With the node.
    deleted: BTreeSet<(Incarnation, u64)>,
    /// By queue and entry id.
    messages: BTreeMap<(Incarnation, u64), MessageId>,
    /// The copies of conversions that have replaced their sources.
    switched: BTreeSet<QueueId>,
    /// The messages that each copy has got from its source, by entry.
    copied: BTreeMap<(QueueId, u64), MessageId>,
    /// For each of those entries that has had a step, the entry of the source that it continues.
    continued: BTreeMap<(QueueId, u64), u64>,
    /// The entries that have been removed from [`Queue::Converted`].
    removed: BTreeSet<u64>,
}

static RECORDED: Shared<Recorded> = Shared::new(Recorded {
    queues: BTreeMap::new(),
    deleted: BTreeSet::new(),
    messages: BTreeMap::new(),
    switched: BTreeSet::new(),
    copied: BTreeMap::new(),
    continued: BTreeMap::new(),
    removed: BTreeSet::new(),
});

/// Marks the entries of a converted queue that its source never had, whose ids may equal the source's.
const AFTER_SWITCH: u64 = 1 << 62;

impl Recorded {
    /// Translates an event of a conversion's copy to one of its source. The checks then see one queue and one
    /// entry for each message, and so notice if the conversion loses, repeats or reorders it.
    fn of_source<'a>(
        &mut self,
        (copy, source): (QueueId, Incarnation),
        event: QueueEvent<'a>,
    ) -> Option<QueueEvent<'a>> {
        let is_switched = self.switched.contains(&copy);
        let mut of = |entry| self.continued_by((copy, source), entry);
        Some(match event {
            QueueEvent::Arrived(entry, body) => {
                let (key, message) = ((copy, entry.0), message_of(body));
                if !is_switched && self.entries_of(source, message).next().is_some() {
                    self.copied.insert(key, message);
                }
                if self.copied.contains_key(&key) {
                    return None;
                }
                QueueEvent::Arrived(EntryId(entry.0 | AFTER_SWITCH), body)
            }
            QueueEvent::GivenUp(..) => event,
            // Until the switch, a copy only repeats what has happened in its source.
            _ if !is_switched => return None,
            QueueEvent::Dispatched(entry, late) => QueueEvent::Dispatched(of(entry), late),
            QueueEvent::Overflowed(entry) => QueueEvent::Overflowed(of(entry)),
            QueueEvent::Died(entry, why) => QueueEvent::Died(of(entry), why),
            QueueEvent::Removed(entry, why) => QueueEvent::Removed(of(entry), why),
            other => other,
        })
    }

    /// Returns the entries that a message has had in a source. One without a confirm can have several.
    fn entries_of(&self, source: Incarnation, message: MessageId) -> impl Iterator<Item = u64> {
        let entries = self.messages.range((source, 0)..(source, AFTER_SWITCH));
        entries.filter_map(move |((_, entry), known)| (*known == message).then_some(*entry))
    }

    /// Returns the id under which an entry of a converted queue is recorded. Of several entries of its message
    /// in the source, it continues one that was still there at the switch.
    fn continued_by(&mut self, (copy, source): (QueueId, Incarnation), entry: EntryId) -> EntryId {
        let key = (copy, entry.0);
        let continued = self.continued.get(&key).copied().or_else(|| {
            let entries = self.entries_of(source, *self.copied.get(&key)?);
            entries.min_by_key(|first| {
                let is_taken = self.continued.values().any(|taken| taken == first);
                (is_taken, self.removed.contains(first))
            })
        });
        self.continued.extend(continued.map(|first| (key, first)));
        EntryId(continued.unwrap_or(entry.0 | AFTER_SWITCH))
    }
}

/// The observer of one node.
#[derive(Debug)]
pub(crate) struct Observer {
    pub(crate) node: u64,
    pub(crate) plan: Arc<Plan>,
}

impl QueueObserver for Observer {
    fn observe(&self, id: QueueId, event: QueueEvent<'_>) {
        // The broker's clock has whole milliseconds.
        if let QueueEvent::Dispatched(_, Millis(late_ms @ 2..)) = event {
            history::record(Event::DispatchedLate(Duration::from_millis(late_ms - 1)));
        }
        if let Some(event) = RECORDED.with(|recorded| self.translate(recorded, id, event)) {
            history::record(event);
        }
    }
}

impl Observer {
    /// Returns `None` for a repeated event, and for a queue that is not in the plan.
    fn translate(
        &self,
        recorded: &mut Recorded,
        id: QueueId,
        event: QueueEvent<'_>,
    ) -> Option<Event> {
        let (node, key) = (self.node, (id, self.node == REMOTE_NODE));
        let queue = match event {
            // The queue may be one that the majority has never had.
            QueueEvent::RolledBack(body) => {
                return Some(Event::RolledBack(node, message_of(body)));
            }
            QueueEvent::Created { vhost, name } => {
                let (queue, mut known) = (self.queue_named(vhost, name)?, recorded.queues.values());
                let source = known.find(|known| queue == Queue::Converted && known.queue == queue);
                source.copied().unwrap_or(Incarnation { queue, id: id.0 })
            }
            _ => *recorded.queues.get(&key)?,
        };
        let event = match event {
            // This is a source or a copy that is no longer needed, unless `Event::Forgotten` says otherwise.
            QueueEvent::Deleted if queue.queue == Queue::Converted => return None,
            QueueEvent::Created { .. } | QueueEvent::Replaced(_) => event,
            _ if queue.id != id.0 => recorded.of_source((id, queue), event)?,
            _ => event,
        };
        let of_queue = |step, is_new: bool| is_new.then_some(Event::Queue { node, queue, step });
        let (entry, step) = match event {
            QueueEvent::Created { .. } => {
                return of_queue(
                    QueueStep::Created,
                    recorded.queues.insert(key, queue).is_none(),
                );
            }
            QueueEvent::Deleted => {
                return of_queue(QueueStep::Deleted, recorded.deleted.insert((queue, node)));
            }
            QueueEvent::Replaced(_) => {
                return of_queue(QueueStep::Converted, recorded.switched.insert(id));
            }
            QueueEvent::RolledBack(_) => return None,
            QueueEvent::Purging => return of_queue(QueueStep::Purging, true),
            QueueEvent::Arrived(entry, body) => {
                // A node that has lost files gives the ids of its classic queues out again.
                let message = message_of(body);
                let known = recorded.messages.get(&(queue, entry.0));
                if known.is_some_and(|known| *known == message || !queue.queue.is_classic()) {
                    return None;
                }
                recorded.messages.insert((queue, entry.0), message);
                (entry.0, CopyStep::Arrived)
            }
            // It gets no entry id, so this makes up one that no queue uses.
            QueueEvent::ArrivedLate(body) => {
                let entry = EntryId(!(recorded.messages.len() as u64));
                return self.translate(recorded, id, QueueEvent::Arrived(entry, body));
            }
            QueueEvent::GivenUp(body, reason, outcome) => {
                return Some(Event::GivenUp {
                    node,
                    queue,
                    message: message_of(body),
                    reason,
                    outcome,
                });
            }
            QueueEvent::Dispatched(entry, _) => (entry.0, CopyStep::Dispatched),
            QueueEvent::Overflowed(entry) => (entry.0, CopyStep::Overflowed),
            QueueEvent::Died(entry, why) => (entry.0, CopyStep::Died(RemovalReason::of_death(why))),
            QueueEvent::Removed(entry, reason) => {
                let is_converted = queue.queue == Queue::Converted;
                recorded.removed.extend(is_converted.then_some(entry.0));
                (entry.0, CopyStep::Removed(reason))
            }
        };
        let message = *recorded.messages.get(&(queue, entry))?;
        Some(Event::Copy {
            node,
            queue,
            entry,
            message,
            step,
        })
    }

    fn queue_named(&self, vhost: &str, name: &str) -> Option<Queue> {
        let pipeline = self.plan.pipeline.as_ref();
        places::all_queues(&self.plan).find(|queue| {
            let site = pipeline.and_then(|pipeline| pipeline.site_of(*queue));
            let has_name = match (*queue, pipeline) {
                (Queue::DelayStore(at), Some(pipeline)) => {
                    pipeline.stages[usize::from(at)].route(Queue::Stage(at)).0 == name
                }
                _ => queue.name() == name,
            };
            has_name && site.map_or(VHOST, Site::vhost) == vhost
        })
    }
}
