//! Selects the queues that a periodic pass has to visit, so that idle queues cost almost nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use broker_core::metadata::QueueId;
use rustc_hash::FxHashMap;

use super::queue::StatsSource;
use crate::broker::Broker;
use crate::queue::changes::Generation;
use crate::queue::{Queue, QueueDriver};

/// With fewer queues, visiting all takes about a millisecond.
const QUEUES_MIN: usize = 2_000;
/// How often all queues are visited anyway, for the values that change without an operation.
const FULL_PASS_INTERVAL: Duration = Duration::from_secs(60);

/// What a periodic task remembers between its passes over the queues.
#[derive(Debug, Default)]
pub struct QueueCursor {
    since: Generation,
    full_pass_at: Option<Instant>,
    revisited: Vec<QueueId>,
    /// For each driver, one of its queues and where their statistics came from.
    sources: FxHashMap<QueueDriver, (QueueId, StatsSource)>,
}

impl QueueCursor {
    /// Selects this queue for the next pass, even if it does not change.
    pub fn revisit(&mut self, queue: QueueId) {
        self.revisited.push(queue);
    }
}

/// The queues that one pass visits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum QueueSelection {
    /// All of them.
    #[default]
    All,
    /// These, in ascending order. No queue has been deleted since the previous pass.
    Changed(Vec<QueueId>),
}

impl Broker {
    /// Returns the queues whose counts, traffic or leader may have changed since the last call with
    /// this cursor.
    pub fn select_queues(&self, cursor: &mut QueueCursor) -> QueueSelection {
        let context = self.node().context();
        let changed = context.changes.take_since(&mut cursor.since);
        let revisited = std::mem::take(&mut cursor.revisited);
        let interval = FULL_PASS_INTERVAL * context.queues.pass_interval_factor();
        let is_recent = |at: Instant| at.elapsed() < interval;
        let has_many = context.queues.len() >= QUEUES_MIN;
        let may_skip = has_many && cursor.full_pass_at.is_some_and(is_recent);
        let Some(mut ids) = changed.filter(|_| may_skip && self.has_same_sources(cursor)) else {
            cursor.full_pass_at = has_many.then(Instant::now);
            cursor.sources.clear();
            if has_many {
                self.add_sources(cursor, context.queues.one_of_each_driver());
            }
            return QueueSelection::All;
        };
        self.add_sources(cursor, ids.iter().filter_map(|id| context.queue(*id)));
        ids.extend(revisited);
        // Neither a parked message nor the activity of a stream counts as a change.
        ids.extend(context.flow.watched_queues());
        let streams = self.node().engine.all_streams();
        ids.extend(streams.iter().map(|(queue, _)| queue.id));
        ids.sort_unstable();
        ids.dedup();
        QueueSelection::Changed(ids)
    }

    fn has_same_sources(&self, cursor: &QueueCursor) -> bool {
        cursor.sources.values().all(|(id, before)| {
            let queue = self.node().context().queue(*id);
            queue.is_some_and(|queue| self.stats_source(&queue) == *before)
        })
    }

    fn add_sources(&self, cursor: &mut QueueCursor, queues: impl IntoIterator<Item = Arc<Queue>>) {
        for queue in queues {
            let source = cursor.sources.entry(queue.driver);
            source.or_insert_with(|| (queue.id, self.stats_source(&queue)));
        }
    }

    /// Calls `visit` with each selected queue, except for the stores of delayed exchanges and the copies of
    /// conversions.
    pub(super) fn visit_queues(&self, selection: &QueueSelection, visit: impl FnMut(Arc<Queue>)) {
        let context = self.node().context();
        let is_listed = |queue: &Arc<Queue>| !queue.is_delay_store() && !queue.is_copy();
        match selection {
            QueueSelection::All => context.queues.iter().filter(is_listed).for_each(visit),
            QueueSelection::Changed(ids) => {
                let queues = ids.iter().filter_map(|id| context.queue(*id));
                queues.filter(is_listed).for_each(visit);
            }
        }
    }
}
