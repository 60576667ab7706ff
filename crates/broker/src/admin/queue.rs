//! The state and statistics of queues, for listings and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::metadata::{ExchangeRecord, QueueId, QueueRecord};
use broker_core::policy::SettingSource;
use broker_core::policy_value::PolicyValue;
use broker_core::queue::{
    ConsumerState, EntryId, FailureReport, MessageBalance, OldestDue, QueueCounts, RemovalCounts,
    RemovalReason, WorkCounts,
};
use broker_core::settings::QueueKind;
use broker_core::time::Stopwatch;
use broker_core::wait_times::WaitTimes;
use broker_core::{ConsumerTag, Millis, Timestamp};

use super::QueueSelection;
use crate::base::clock;
use crate::broker::Broker;
use crate::queue::resident::ResidentCounts;
use crate::queue::{Queue, QueueDriver, QueueRole, QueueState};
use crate::replication::rpc::Leader;
use crate::stats::deaths::QueueDeaths;
use crate::stats::declarations::DifferingDeclaration;
use crate::stats::incidents::DeadLetterFailure;
use crate::stats::removals::DroppedMessages;
use crate::stats::totals::QueueTotals;
use crate::stats::traffic::QueueTraffic;
use crate::stream::Stream;

/// A snapshot of a queue's state.
#[derive(Clone, Debug)]
pub struct QueueView {
    /// The queue's metadata record.
    pub record: Arc<QueueRecord>,
    /// The queue's message and consumer counts.
    pub counts: QueueCounts,
    /// The messages that are in memory on the queue's leader.
    pub resident: ResidentCounts,
    /// The memory that the queue uses, without message bodies.
    pub memory_bytes: usize,
    /// The number of ready messages for each priority that has any, highest first. Empty for a
    /// classic queue.
    pub ready_by_priority: Vec<(u8, u64)>,
    /// The single active consumer.
    pub active_consumer: Option<ConsumerTag>,
    /// The exclusive consumer.
    pub exclusive_consumer: Option<ConsumerTag>,
    /// The message counts since the queue was created or the node started.
    pub traffic: QueueTraffic,
    /// The messages dead-lettered or dropped since the queue was created or the node started.
    pub deaths: QueueDeaths,
    /// What became of the queue's messages since its leader began to lead it. For a stream, since it
    /// was created. The report of another node can be a second old.
    pub balance: MessageBalance,
    /// The time until the first delivery, for this node's deliveries since it started.
    pub waits: WaitTimes,
    /// See [`QueueView::totals`]. `None` unless the queue is replicated and has been used.
    of_all_leaders: Option<Box<QueueTotals>>,
    /// When [`QueueView::totals`] and [`QueueView::total_balance`] begin, if this node knows that. The
    /// queue may be younger.
    pub counted_since: Option<Timestamp>,
    /// Why the queue cannot deliver its dead letters, and since when (milliseconds since the
    /// epoch).
    pub dead_letters_held: Option<(DeadLetterFailure, u64)>,
    /// When the first and the last of the delayed messages become ready (milliseconds since the
    /// epoch).
    pub delayed_until_ms: Option<(u64, u64)>,
    /// The time with messages ready and every consumer at its prefetch, since the queue was created
    /// or its leader's node started.
    pub at_prefetch: Stopwatch,
    /// The counters of scheduled messages, deduplication, groups and limits on deliveries.
    pub work: WorkCounts,
    /// When the oldest unacknowledged delivery to any consumer began. Only the leader knows it.
    pub oldest_unacked: Option<Timestamp>,
    /// The highest ack latency among the consumers. Only the leader knows it.
    pub highest_ack_latency: Option<Millis>,
}

/// Returns the number and bytes of the messages that survive a restart: all in a quorum queue, the
/// persistent ones in a durable classic queue, and none in a transient queue.
pub fn persistent(record: &QueueRecord, counts: &QueueCounts) -> (u64, u64) {
    match record.kind {
        QueueKind::Quorum | QueueKind::Stream => (counts.messages(), counts.bytes()),
        QueueKind::Classic if record.durable => (counts.persistent, counts.persistent_bytes),
        QueueKind::Classic => (0, 0),
    }
}

impl QueueView {
    /// Returns the number and bytes of the messages that survive a restart.
    pub fn persistent(&self) -> (u64, u64) {
        persistent(&self.record, &self.counts)
    }

    /// Returns the queue's counts, with those of its earlier leaders.
    pub fn totals(&self) -> QueueTotals {
        match &self.of_all_leaders {
            Some(totals) => (**totals).clone(),
            None => QueueTotals {
                traffic: self.traffic,
                deaths: self.deaths,
                waits: self.waits,
                ..QueueTotals::default()
            },
        }
    }

    /// Returns `balance`, with the messages that earlier leaders have removed.
    pub fn total_balance(&self) -> MessageBalance {
        let mut balance = self.balance;
        if let Some(totals) = &self.of_all_leaders {
            for (reason, total) in RemovalReason::ALL.into_iter().zip(totals.removed) {
                let earlier = total.saturating_sub(balance.removed.get(reason));
                balance.entered = balance.entered.saturating_add(earlier);
                balance.removed.add(reason, earlier);
            }
        }
        balance
    }

    pub(super) fn of(queue: &Queue, record: Arc<QueueRecord>) -> Self {
        match &queue.role {
            QueueRole::Stream(stream) => Self::of_stream(stream, record),
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                Self::of_state(&state.lock(), record)
            }
        }
    }

    fn of_stream(stream: &Stream, record: Arc<QueueRecord>) -> Self {
        let (counts, traffic) = stream.local_stats();
        Self {
            record,
            counts,
            traffic,
            resident: ResidentCounts::default(),
            memory_bytes: size_of::<Stream>(),
            ready_by_priority: Vec::new(),
            active_consumer: None,
            exclusive_consumer: None,
            deaths: QueueDeaths::default(),
            balance: MessageBalance::default(),
            waits: WaitTimes::default(),
            of_all_leaders: None,
            counted_since: None,
            dead_letters_held: None,
            delayed_until_ms: None,
            at_prefetch: Stopwatch::default(),
            work: WorkCounts::default(),
            oldest_unacked: None,
            highest_ack_latency: None,
        }
    }

    fn of_state(state: &QueueState, record: Arc<QueueRecord>) -> Self {
        let machine = &state.machine;
        let tag_where = |wanted: fn(&broker_core::queue::ConsumerView<'_>) -> bool| {
            let found = machine.consumers().find(wanted);
            found.map(|view| view.consumer.tag.clone())
        };
        Self {
            counts: machine.counts(),
            resident: ResidentCounts::of(state),
            memory_bytes: machine.memory_bytes(),
            ready_by_priority: match record.kind {
                QueueKind::Quorum => machine.ready_by_priority().collect(),
                QueueKind::Classic | QueueKind::Stream => Vec::new(),
            },
            active_consumer: tag_where(|view| view.state == ConsumerState::SingleActive),
            exclusive_consumer: tag_where(|view| view.consumer.exclusive),
            traffic: state.clients.traffic,
            deaths: state
                .removals
                .as_ref()
                .map(|traffic| traffic.deaths)
                .unwrap_or_default(),
            balance: state.balance(),
            waits: state.waits(),
            of_all_leaders: None,
            counted_since: None,
            dead_letters_held: state.dead_letters.as_ref().and_then(|letters| letters.held),
            delayed_until_ms: machine
                .delayed_until()
                .map(|(first, last)| (first.0, last.0)),
            at_prefetch: state.clients.at_prefetch,
            work: machine.work_counts(),
            oldest_unacked: machine
                .consumers()
                .filter_map(|view| view.oldest_unacked)
                .min(),
            highest_ack_latency: machine
                .consumers()
                .filter_map(|view| view.ack_latency)
                .max(),
            record,
        }
    }
}

/// The entry ids of a queue's oldest and newest message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueIdRange {
    /// The oldest messages that are still in the queue and due.
    pub oldest: OldestDue,
    /// The id of the newest message ever enqueued, which may have left the queue.
    pub newest: u64,
    /// A time at which `oldest.first_unscheduled` was already in the queue, if the queue has noted one.
    pub arrived_by: Option<Timestamp>,
}

impl QueueIdRange {
    pub(super) fn of(queue: &Queue) -> Option<Self> {
        queue.with_state(|state| Self::of_state(state))?
    }

    pub(super) fn of_state(state: &QueueState) -> Option<Self> {
        state.machine.live_from(EntryId(0)).next()?;
        let newest = state.machine.last_id()?.0;
        let oldest = state.machine.oldest_due(clock::now());
        let arrived_by = oldest.first_unscheduled.and_then(|id| state.arrived_by(id));
        Some(Self {
            oldest,
            newest,
            arrived_by,
        })
    }
}

/// Where the statistics of a queue come from. It is the same for all queues with the same driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StatsSource {
    pub(super) leader: Leader,
    /// Whether the leader is known, can be reached, and has a majority.
    is_available: bool,
    /// Whether the leader's first report may still be to come.
    is_report_awaited: bool,
}

impl StatsSource {
    pub(super) fn is_led_here(self) -> bool {
        self.leader == Leader::Local && self.is_available
    }
}

/// The values of one queue on this node.
#[derive(Clone, Copy, Debug)]
pub struct LocalQueue {
    /// The queue.
    pub id: QueueId,
    /// Its type.
    pub kind: QueueKind,
    /// Whether this node leads it.
    pub is_led: bool,
    /// Its messages and consumers.
    pub counts: QueueCounts,
    /// What has passed through it.
    pub traffic: QueueTraffic,
}

impl Broker {
    /// Returns the ids of a queue's oldest and newest message, or `None` if the queue is empty or
    /// no longer exists.
    pub fn queue_id_range(&self, queue: QueueId) -> Option<QueueIdRange> {
        QueueIdRange::of(&*self.node().context().queue(queue)?)
    }

    /// Returns how many publishes a queue has rejected because it was full, and the time of the
    /// last one. Returns `None` if there were none or the queue no longer exists.
    pub fn refused_publishes(&self, queue: QueueId) -> Option<(u64, Timestamp)> {
        let queue = self.node().context().queue(queue)?;
        queue.with_state(|state| state.throttles.as_ref()?.refusals.total_and_last())?
    }

    /// Returns how often a queue failed to read a message from this node's disk when it was needed,
    /// and the time of the last failure. Returns `None` if there were none or the queue no longer
    /// exists.
    pub fn unreadable_messages(&self, queue: QueueId) -> Option<(u64, Timestamp)> {
        let queue = self.node().context().queue(queue)?;
        queue.with_state(|state| state.throttles.as_ref()?.unreadable.total_and_last())?
    }

    /// Returns the number of unreadable messages that are waiting for a retry. Messages delayed for
    /// another reason are not counted.
    pub fn messages_set_aside(&self, queue: QueueId) -> u64 {
        let Some(queue) = self.node().context().queue(queue) else {
            return 0;
        };
        let now = clock::now();
        queue
            .with_state(|state| {
                let throttles = state.throttles.as_ref();
                let waiting = throttles.map_or(0, |throttles| throttles.retries.waiting(now));
                waiting.min(state.machine.counts().delayed)
            })
            .unwrap_or(0)
    }

    /// Returns a queue's counts, or `None` if they are unknown or the queue no longer exists. They
    /// are unknown while the queue has no reachable leader or no majority, and until the report of
    /// a leader on another node arrives.
    pub fn known_queue_counts(&self, queue: QueueId) -> Option<QueueCounts> {
        let queue = self.node().context().queue(queue)?;
        let stats = self.known_stats(&queue, self.stats_source(&queue));
        stats.map(|(counts, _)| counts)
    }

    /// Returns the clients of this node whose declarations have differed from their queues' arguments.
    pub fn differing_declarations(&self) -> Vec<DifferingDeclaration> {
        self.node().context().stats.declarations.all()
    }

    /// Asks the leaders of these queues how many messages, bytes and consumers they have now. A queue
    /// whose leader does not answer is left out.
    pub async fn current_queue_counts(&self, queues: &[QueueId]) -> BTreeMap<QueueId, QueueCounts> {
        self.node().current_queue_counts(queues).await
    }

    /// Like [`Broker::known_queue_counts`], with the queue's traffic.
    pub(super) fn known_stats(
        &self,
        queue: &Queue,
        source: StatsSource,
    ) -> Option<(QueueCounts, QueueTraffic)> {
        let Some(replication) = &self.node().replication else {
            return Some(queue.local_stats());
        };
        if !source.is_available {
            return None;
        }
        if let Some((counts, traffic, _)) =
            replication.gossip.stats.reported_by(source.leader, queue)
        {
            return Some((counts, traffic));
        }
        if source.is_report_awaited {
            return None;
        }
        let (counts, traffic) = queue.local_stats();
        // A leader does not report an unused queue. If this node's replica has messages, a report
        // is still to come.
        let is_known = source.leader == Leader::Local || counts.messages() == 0;
        is_known.then_some((counts, traffic))
    }

    /// Returns the source of this queue's statistics, which a pass can reuse for other queues.
    pub(super) fn stats_source(&self, queue: &Queue) -> StatsSource {
        let replication = self.node().replication.as_ref();
        let leader = replication.map_or(Leader::Local, |replication| {
            replication.local.queue_leader(queue)
        });
        let group = self.group_of(queue.id);
        let (is_reachable, is_report_awaited) = match (leader, replication) {
            (Leader::Remote(node), Some(replication)) => {
                let is_reachable = !replication.local.is_unreachable(node);
                (
                    is_reachable,
                    is_reachable && replication.gossip.stats.awaits_stats_from(node),
                )
            }
            _ => (leader == Leader::Local, false),
        };
        StatsSource {
            leader,
            is_available: is_reachable
                && group.is_none_or(|group| group.leader.is_some() && group.has_majority()),
            is_report_awaited,
        }
    }

    /// Returns a queue's counts, or `None` if the queue no longer exists. Without a report from the
    /// leader they are those of this node, which may be zero; see [`Broker::known_queue_counts`].
    pub fn queue_counts(&self, queue: QueueId) -> Option<QueueCounts> {
        let queue = self.node().context().queue(queue)?;
        let elsewhere = self.remote_stats(&queue);
        Some(elsewhere.map_or_else(|| queue.counts(), |(counts, ..)| counts))
    }

    /// Returns how a queue's deliveries fail. Only its leader knows that, and only while a message
    /// that has failed is still in the queue.
    pub fn failure_report(&self, queue: QueueId) -> Option<FailureReport> {
        let queue = self.node().context().queue(queue)?;
        queue.with_state_unloaded(|state| state.machine.failure_report(clock::now()))?
    }

    /// Returns a snapshot of a queue, or `None` if the queue no longer exists.
    pub fn queue_view(&self, record: &Arc<QueueRecord>) -> Option<QueueView> {
        let queue = self.node().context().queue(record.id)?;
        // Read first, so that no message is both removed and present.
        let totals = self.totals_of_all_leaders(&queue);
        let mut view = QueueView::of(&queue, record.clone());
        if let Some((totals, since)) = totals {
            view.of_all_leaders = (totals != QueueTotals::default()).then(|| Box::new(totals));
            view.counted_since = Some(since);
        } else if matches!(
            queue.driver,
            QueueDriver::Transient | QueueDriver::Logged(_)
        ) && !queue.is_stream()
        {
            view.counted_since = Some(self.node().context().stats.histories.started_at);
        }
        if let Some(stats) = self.remote_stats(&queue) {
            (view.counts, view.traffic, view.resident) = stats;
        }
        if let Some(replication) = &self.node().replication
            && let Some(at_prefetch) = replication.time_at_prefetch_from_leader(&queue)
        {
            view.at_prefetch = at_prefetch;
        }
        if record.settings.work.is_some()
            && let Some(replication) = &self.node().replication
        {
            replication.use_work_counts_of_leader(&queue, &mut view.work);
        }
        view.balance = self.cluster_balance(&queue, &view);
        Some(view)
    }

    /// Completes the balance that this node's copy of a queue has.
    fn cluster_balance(&self, queue: &Queue, view: &QueueView) -> MessageBalance {
        let (node, mut balance) = (self.node(), view.balance);
        if let Some(stream) = queue.as_stream() {
            let summary = stream.summary();
            let since_start = |offset: u64| offset.saturating_sub(stream.initial_offset);
            balance.entered = since_start(summary.next_offset);
            balance.present = summary.next_offset.saturating_sub(summary.first_offset);
            let removed = &mut balance.removed;
            removed.add(RemovalReason::Retention, since_start(summary.first_offset));
        } else if let Some(replication) = &node.replication
            && node.context().is_remote(queue)
        {
            let unreported = MessageBalance {
                entered: view.counts.messages(),
                present: view.counts.messages(),
                ..MessageBalance::default()
            };
            balance = replication.balance_from_leader(queue).unwrap_or(unreported);
        }
        let parked = node.context().stats.removals.parked_for(queue.id);
        for (reason, messages) in parked.unwrap_or_default().iter() {
            balance.add_never_enqueued(reason, messages);
        }
        if let Some(replication) = &node.replication {
            replication.add_parked_elsewhere(queue.id, &mut balance);
        }
        balance
    }

    /// Returns the messages that have left this node's queues and parking places since it started,
    /// also those of deleted queues. Acks, no-ack deliveries and retention are not included.
    pub fn removed_messages(&self) -> RemovalCounts {
        self.node().context().stats.removals.totals()
    }

    /// Returns the messages that this node has recently dropped although nobody asked for it.
    pub fn recent_drops(&self) -> Vec<DroppedMessages> {
        self.node()
            .context()
            .stats
            .removals
            .recent_drops(clock::now())
    }

    /// Calls `visit` with the counts of every queue, locking each queue briefly. The stores of
    /// delayed exchanges are skipped.
    pub fn for_each_queue(&self, visit: impl FnMut(&LocalQueue)) {
        self.for_each_queue_in(&QueueSelection::All, visit);
    }

    /// Like [`Broker::for_each_queue`], for the selected queues.
    pub fn for_each_queue_in(
        &self,
        selection: &QueueSelection,
        mut visit: impl FnMut(&LocalQueue),
    ) {
        let context = self.node().context();
        self.visit_queues(selection, |queue| {
            let (counts, traffic) = queue.local_stats();
            visit(&LocalQueue {
                id: queue.id,
                kind: queue.kind,
                is_led: !context.is_remote(&queue),
                counts,
                traffic,
            });
        });
    }

    /// Returns the number of messages waiting in a delayed exchange, or `None` for other exchanges.
    /// A transient exchange keeps messages on each node that they were published to, and only this
    /// node's are counted. Also returns `None` while the count is unknown.
    pub fn delayed_messages(&self, exchange: &ExchangeRecord) -> Option<u64> {
        Some(self.known_queue_counts(exchange.delay_store?)?.messages())
    }

    /// Returns every setting of a queue with its origin (argument, policy, operator policy, vhost
    /// default or built-in default), in a fixed order. Empty if the queue no longer exists.
    pub fn explain_queue(&self, record: &QueueRecord) -> Vec<SettingSource> {
        let explained = self.metadata().explain_settings(record);
        let mut settings = explained.map_or_else(Vec::new, |effective| effective.every_setting());
        // The default of this key belongs to the node's configuration, not to the metadata.
        let hold_timeout_ms = self.node().context().flow.options.hold_timeout_ms;
        for setting in &mut settings {
            if setting.key == "hold-timeout" && matches!(setting.value, PolicyValue::Null) {
                let ms = i64::try_from(hold_timeout_ms).unwrap_or(i64::MAX);
                setting.value = PolicyValue::Integer(ms);
            }
        }
        settings
    }

    /// Returns the statistics that the queue's leader sent, if the leader is another node.
    fn remote_stats(&self, queue: &Queue) -> Option<(QueueCounts, QueueTraffic, ResidentCounts)> {
        self.node().replication.as_ref()?.stats_from_leader(queue)
    }
}
