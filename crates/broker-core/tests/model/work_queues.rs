//! The work queue features against a plain list, mixed with requeues, limits, TTLs and priorities.
//!
//! Each effect is judged by the list. A follower replays what a durable driver would log, and may take
//! over at any point, or first be restarted from its saved records.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::queue::{
    ChannelId, Consumer, ConsumerId, Delivery, DiscardCause, DispatchBudget, Effect, EnqueueRun,
    Entry, EntryId, EntryState, Pause, QueueMachine, RemovalReason, ReturnCause, Settlement,
    WorkRecord,
};
use broker_core::settings::{DelayedRetry, DelayedRetryKind, Overflow, QueueKind, QueueSettings};
use broker_core::work_queue::{
    DeduplicationKeep, DeduplicationSettings, DeliveryRate, GroupSettings, KeyHash, KeySource,
    WorkAttributes, WorkSettings,
};
use proptest::option::weighted;
use proptest::prelude::*;

const CHANNEL: ChannelId = ChannelId(1);

#[derive(Clone, Debug)]
enum Op {
    Publish {
        delay: Option<u64>,
        group: Option<u64>,
        key: Option<u64>,
        priority: u8,
        is_moved: bool,
    },
    Settle {
        nth: usize,
        how: Settlement,
    },
    Get {
        no_ack: bool,
    },
    Consume,
    Cancel,
    Discard(usize),
    Purge,
    Wait(u64),
    Save,
    Failover {
        restarts: bool,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let publish = (
        weighted(0.3, 0u64..40),
        weighted(0.8, 0u64..4),
        weighted(0.7, 0u64..5),
        0u8..2,
        prop::bool::weighted(0.1),
    );
    let how = prop_oneof![
        6 => Just(Settlement::Ack),
        3 => Just(Settlement::requeue(ReturnCause::Reject)),
        1 => Just(Settlement::Discard(DiscardCause::Reject)),
    ];
    prop_oneof![
        12 => publish.prop_map(|(delay, group, key, priority, is_moved)| Op::Publish { delay, group, key, priority, is_moved }),
        8 => (0usize..4, how).prop_map(|(nth, how)| Op::Settle { nth, how }),
        3 => any::<bool>().prop_map(|no_ack| Op::Get { no_ack }),
        2 => Just(Op::Consume),
        1 => Just(Op::Cancel),
        1 => (0usize..8).prop_map(Op::Discard),
        1 => prop::bool::weighted(0.2).prop_map(|purges| if purges { Op::Purge } else { Op::Save }),
        6 => (1u64..25).prop_map(Op::Wait),
        1 => any::<bool>().prop_map(|restarts| Op::Failover { restarts }),
    ]
}

fn settings() -> impl Strategy<Value = QueueSettings> {
    use DeduplicationKeep::{First, Last, Update};
    let keep = prop::sample::select(vec![First, First, Last, Update]);
    let keys = (keep, prop::sample::select(vec![0, 30, 1_000])).prop_map(|(keep, window_ms)| {
        DeduplicationSettings {
            source: KeySource::MessageId,
            window_ms: if keep == First { window_ms } else { 0 },
            max_keys: 100,
            keep,
        }
    });
    let limits = (weighted(0.7, 1u32..3), weighted(0.3, 1u32..4));
    let groups = limits.prop_map(|(max_unacked, max_length)| GroupSettings {
        source: KeySource::AppId,
        max_unacked,
        max_length,
    });
    let rate = (1u64..4, 1u64..4).prop_map(|(deliveries, burst)| DeliveryRate {
        deliveries,
        period_ms: 20,
        burst,
    });
    let work = (
        weighted(0.6, keys),
        weighted(0.6, groups),
        weighted(0.3, rate),
        weighted(0.3, 1u64..4),
    );
    let others = (
        weighted(0.3, 1u64..8),
        any::<bool>(),
        weighted(0.2, 5u64..60),
        prop::bool::weighted(0.3),
    );
    (work, others).prop_map(
        |(
            (deduplication, groups, rate, max_unacked),
            (max_length, rejects, message_ttl_ms, retries),
        )| {
            let work = WorkSettings {
                deduplication,
                groups,
                rate,
                max_unacked,
            };
            QueueSettings {
                work: (work != WorkSettings::default()).then(|| Arc::new(work)),
                max_length,
                overflow: if rejects {
                    Overflow::RejectPublish
                } else {
                    Overflow::DropHead
                },
                message_ttl_ms,
                max_priority: Some(1),
                delayed_retry: retries.then_some(DelayedRetry {
                    kind: DelayedRetryKind::All,
                    min_ms: 10,
                    max_ms: 10,
                    multiplier_permille: None,
                    jitter_percent: 0,
                }),
                ..QueueSettings::default()
            }
        },
    )
}

#[derive(Clone, Debug)]
struct Listed {
    /// Its own id, or that of the message whose place it has.
    place: u64,
    was_scheduled: bool,
    /// Whether it was replaced while it was unacked.
    is_outdated: bool,
    due: u64,
    group: Option<u64>,
    key: Option<u64>,
    /// The end of the window that it has opened.
    until: u64,
    priority: u8,
    is_unacked: bool,
    retry_at: u64,
}

struct World {
    kind: QueueKind,
    settings: QueueSettings,
    work: WorkSettings,
    now: u64,
    leader: QueueMachine<u64>,
    follower: QueueMachine<u64>,
    saved: (Option<u64>, Vec<WorkRecord>),
    list: BTreeMap<u64, Listed>,
    remembered: BTreeMap<u64, u64>,
    last_id: u64,
    has_consumer: bool,
    delivered_at: Vec<u64>,
    /// For each group that offers a message, its priority and the groups served since.
    passed_by: BTreeMap<Option<u64>, (u8, Vec<Option<u64>>)>,
}

impl World {
    fn new(kind: QueueKind, settings: QueueSettings) -> Self {
        let machine = || QueueMachine::new(kind, &settings, Timestamp(100));
        Self {
            kind,
            now: 100,
            leader: machine(),
            follower: machine(),
            saved: (None, Vec::new()),
            work: settings.work.as_deref().cloned().unwrap_or_default(),
            settings,
            list: BTreeMap::new(),
            remembered: BTreeMap::new(),
            last_id: 0,
            has_consumer: false,
            delivered_at: Vec::new(),
            passed_by: BTreeMap::new(),
        }
    }

    fn is_ready(&self, message: &Listed) -> bool {
        !message.is_unacked && message.due.max(message.retry_at) <= self.now
    }

    fn unacked(&self) -> Vec<u64> {
        self.list
            .iter()
            .filter(|(_, own)| own.is_unacked)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns the next of the chosen messages that are ready.
    fn next_of(&self, is_chosen: impl Fn(&Listed) -> bool) -> Option<u64> {
        let (due, others): (Vec<_>, Vec<_>) = self
            .list
            .iter()
            .filter(|(_, own)| self.is_ready(own) && is_chosen(own))
            .partition(|(_, own)| own.was_scheduled);
        let first_due = due.into_iter().min_by_key(|(_, own)| own.due);
        let candidates = others.into_iter().chain(first_due);
        candidates
            .min_by_key(|(_, own)| own.place)
            .map(|(id, _)| *id)
    }

    /// Returns the message that each group offers.
    fn offers(&self) -> BTreeMap<Option<u64>, u64> {
        let limit = self
            .work
            .groups
            .as_ref()
            .and_then(|groups| groups.max_unacked);
        let mut offers = BTreeMap::new();
        for message in self.list.values().filter(|own| self.is_ready(own)) {
            let group = self.list.values().filter(|own| own.group == message.group);
            let in_progress = group
                .filter(|own| own.is_unacked || own.retry_at > self.now)
                .count();
            if message.group.is_none() || limit.is_none_or(|limit| in_progress < limit as usize) {
                offers.entry(message.group).or_insert_with(|| {
                    self.next_of(|own| own.group == message.group)
                        .expect("one is ready")
                });
            }
        }
        offers
    }

    fn is_remembered(&self, key: u64) -> bool {
        self.remembered
            .get(&key)
            .is_some_and(|until| *until > self.now)
    }

    fn is_known(&self, key: u64) -> bool {
        let ttl_ms = self.settings.message_ttl_ms;
        let is_deliverable = |own: &Listed| {
            own.is_unacked || ttl_ms.is_none_or(|ttl| own.due + ttl > self.now.max(own.retry_at))
        };
        self.is_remembered(key)
            || self
                .list
                .values()
                .any(|own| own.key == Some(key) && is_deliverable(own))
    }

    fn remove(&mut self, id: u64, forgets: bool) {
        let message = self
            .list
            .remove(&id)
            .expect("only a live message is removed");
        if let Some(key) = message.key.filter(|_| !forgets) {
            let until = self.remembered.entry(key).or_default();
            *until = message.until.max(*until);
        }
    }

    fn judge_delivery(&mut self, delivery: &Delivery<u64>) {
        let id = delivery.entry.0;
        let message = self.list[&id].clone();
        assert!(self.is_ready(&message), "{id} is delivered early or twice");
        assert!(!message.is_outdated, "{id} follows its replacement");
        if self.kind == QueueKind::Classic && self.work.groups.is_none() {
            assert_eq!(
                self.next_of(|own| own.priority == message.priority),
                Some(id)
            );
        }
        assert!(
            self.work
                .max_unacked
                .is_none_or(|limit| (self.unacked().len() as u64) < limit)
        );
        self.delivered_at.push(self.now);
        if let Some(DeliveryRate {
            deliveries,
            period_ms,
            burst,
        }) = self.work.rate
        {
            for (count, since) in (1..).zip(self.delivered_at.iter().rev()) {
                // The bucket allows 5 ms for a late timer.
                assert!(
                    count * period_ms <= burst * period_ms + deliveries * (self.now - since + 5)
                );
            }
        }
        if self.work.groups.is_some() {
            let offers = self.offers();
            assert_eq!(
                offers.get(&message.group),
                Some(&id),
                "it is not its group's offer"
            );
            for (group, offer) in offers {
                let priority = self.list[&offer].priority;
                assert!(
                    priority <= message.priority,
                    "{offer} has a higher priority than {id}"
                );
                let (_, passed) = self
                    .passed_by
                    .entry(group)
                    .or_insert((priority, Vec::new()));
                if priority == message.priority {
                    assert!(
                        group == message.group || !passed.contains(&message.group),
                        "{id} jumps the turn of {offer}"
                    );
                    passed.push(message.group);
                }
            }
            self.passed_by.remove(&message.group);
        }
        if delivery.no_ack {
            self.remove(id, false);
        } else {
            self.list.get_mut(&id).expect("it is valid here").is_unacked = true;
        }
    }

    /// Forgets the waits of the groups whose offers have ended or changed their priority.
    fn update_turns(&mut self) {
        let offers = self.offers();
        let priority = |group| offers.get(&group).map(|id| self.list[id].priority);
        self.passed_by
            .retain(|group, (before, _)| priority(*group) == Some(*before));
    }

    /// Judges the effects, and passes them to the follower.
    fn apply(&mut self, effects: Vec<Effect<u64>>) {
        if let Some(decisions) = self.leader.take_key_decisions() {
            self.follower.restore_key_decisions(&decisions);
        }
        self.leader.take_departed_records(drop);
        for effect in effects {
            self.update_turns();
            let gone = match effect {
                Effect::Deliver(delivery) => {
                    self.judge_delivery(&delivery);
                    delivery.no_ack.then_some(delivery.entry)
                }
                Effect::Refused { id, .. } => Some(id),
                Effect::Removed {
                    id,
                    why: RemovalReason::Duplicate,
                    ..
                } => Some(id),
                Effect::Removed { id, why, .. } => {
                    let message = &self.list[&id.0];
                    let is_settled = matches!(why, RemovalReason::Acked | RemovalReason::Discarded);
                    let is_outdated = why == RemovalReason::Replaced && message.is_outdated;
                    assert!(
                        message.is_unacked == is_settled || is_outdated,
                        "{id:?} left as {why:?}"
                    );
                    if why == RemovalReason::Replaced && !is_outdated {
                        assert!(id.0 < self.last_id && self.list[&self.last_id].key == message.key);
                    }
                    if why == RemovalReason::Expired {
                        assert!(
                            message.due + self.settings.message_ttl_ms.expect("it is valid here")
                                <= self.now + 1
                        );
                    }
                    if why == RemovalReason::MaxLength && message.due > self.now {
                        assert!(
                            !self
                                .list
                                .range(..self.last_id)
                                .any(|(_, own)| self.is_ready(own))
                        );
                    }
                    self.remove(id.0, why != RemovalReason::Acked);
                    Some(id)
                }
                Effect::Returned {
                    id,
                    delivery_count,
                    acquired_count,
                    until,
                } => {
                    let message = self.list.get_mut(&id.0).expect("it is valid here");
                    (message.is_unacked, message.retry_at) = (false, until.map_or(0, |at| at.0));
                    self.follower
                        .restore_returned(id, delivery_count, acquired_count, until);
                    // For a moment, a requeue lets its group offer a message of another priority.
                    self.passed_by.remove(&message.group);
                    None
                }
                _ => None,
            };
            self.follower
                .remove_entries(gone.as_slice(), &mut Vec::new());
        }
        self.update_turns();
    }

    fn publish(
        &mut self,
        attributes: (Option<u64>, Option<u64>, Option<u64>),
        priority: u8,
        is_moved: bool,
    ) {
        let (due, now) = (
            attributes.0.map(|delay| Timestamp(self.now + delay)),
            Timestamp(self.now),
        );
        let group = attributes.1.filter(|_| self.work.groups.is_some());
        let key = attributes.2.filter(|_| self.work.deduplication.is_some());
        let hash = |number: Option<u64>| number.map(|number| KeyHash([number % 2, number]));
        let attributes = WorkAttributes {
            due,
            group: hash(group),
            key: hash(key),
            is_moved,
        };
        self.last_id += 1;
        let (number, id) = (self.last_id, EntryId(self.last_id));
        let expires_at = self.follower.expiry(due.unwrap_or(now), None);
        self.follower.restore(Entry {
            priority: Some(priority),
            expires_at,
            ..Entry::new(id, number, 1)
        });
        self.follower.restore_attributes(id, &attributes, now);

        let row = EnqueueRun {
            first_id: id,
            priority: Some(priority),
            persistent: true,
            expires_at: None,
            delivery_count: 0,
            acquired_count: 0,
            sender: Default::default(),
        };
        let mut effects = Vec::new();
        // The consumer declines, so that all deliveries follow the arrival.
        self.leader.enqueue_with_attributes(
            now,
            (row, &attributes),
            (number, 1),
            &mut effects,
            &mut |_| Pause::MEMORY,
        );
        self.leader.resume(ConsumerId(1), Pause::MEMORY);

        let is_known = key.is_some_and(|key| self.is_known(key));
        let rules = self
            .work
            .deduplication
            .clone()
            .filter(|_| key.is_some() && !is_moved);
        let keep = rules.map(|rules| rules.keep);
        let left_as = |wanted| {
            Vec::from_iter(effects.iter().filter_map(|effect| match effect {
                Effect::Removed { id, why, .. } if *why == wanted => Some(id.0),
                _ => None,
            }))
        };
        let is_refused = effects
            .iter()
            .any(|effect| matches!(effect, Effect::Refused { .. }));
        let is_duplicate = is_known && keep == Some(DeduplicationKeep::First);
        assert_eq!(
            left_as(RemovalReason::Duplicate),
            Vec::from_iter(is_duplicate.then_some(number))
        );
        assert!(
            !is_duplicate || effects.len() == 1,
            "a duplicate drops nothing"
        );
        let replaces = keep.is_some_and(|keep| keep != DeduplicationKeep::First);
        let is_replaced = |own: &Listed| replaces && own.key == key && !own.is_unacked;
        let of_group = Vec::from_iter(
            self.list
                .values()
                .filter(|own| group.is_some() && own.group == group),
        );
        let is_full = self
            .work
            .group_max_length()
            .is_some_and(|limit| of_group.len() >= limit as usize);
        if is_full && !is_duplicate && !of_group.into_iter().any(is_replaced) {
            assert!(is_refused && self.follower.may_have_refused_newest());
        } else {
            assert!(!is_refused || self.settings.max_length.is_some());
        }
        let older = self
            .list
            .iter()
            .filter(|(_, own)| !is_refused && is_replaced(own));
        let older = Vec::from_iter(older.map(|(id, _)| *id));
        assert_eq!(left_as(RemovalReason::Replaced), older);
        if !is_duplicate && !is_refused {
            let window_ms = self
                .work
                .deduplication
                .as_ref()
                .map_or(0, |rules| rules.window_ms);
            let until = if key.is_some_and(|key| self.is_remembered(key)) {
                0
            } else {
                self.now + window_ms
            };
            let due = due.unwrap_or(now).0;
            let was_scheduled = due > self.now;
            let mut place = number;
            if keep == Some(DeduplicationKeep::Update)
                && !was_scheduled
                && let Some(first) = older.first()
            {
                place = self.list[first].place;
                // For a moment, its group may offer a message of another priority.
                self.passed_by.remove(&group);
            }
            for own in self.list.values_mut() {
                own.is_outdated |= replaces && own.key == key && own.is_unacked;
            }
            self.list.insert(
                number,
                Listed {
                    place,
                    was_scheduled,
                    is_outdated: false,
                    due,
                    group,
                    key,
                    until,
                    priority,
                    is_unacked: false,
                    retry_at: 0,
                },
            );
        }
        self.apply(effects);
    }

    fn save(&mut self) {
        let (version, mut records) = (self.saved.0.unwrap_or(0) + 1, Vec::new());
        let stored = self.saved.0.filter(|_| !self.saved.1.is_empty());
        if self
            .follower
            .save_records((stored, version), &[], |record| records.push(record))
        {
            self.saved.1.clear();
        }
        self.saved.0 = Some(version);
        self.saved.1.extend(records);
    }

    /// Returns a machine with the follower's messages and the saved records.
    fn restored(&self) -> QueueMachine<u64> {
        let mut machine = QueueMachine::new(self.kind, &self.settings, Timestamp(self.now));
        for entry in self.follower.live_from(EntryId(0)) {
            machine.restore(Entry {
                priority: Some(entry.priority),
                expires_at: entry.expires_at,
                ..Entry::new(entry.id, entry.id.0, 1)
            });
            if let EntryState::Delayed { until } = entry.state {
                machine.restore_returned(entry.id, 0, 1, Some(until));
            }
        }
        self.saved
            .1
            .iter()
            .for_each(|record| machine.restore_record(*record));
        machine
    }

    fn fail_over(&mut self, restarts: bool) {
        self.save();
        let (follower, restarted) = (self.restored(), self.restored());
        let successor = std::mem::replace(&mut self.follower, follower);
        self.leader = if restarts { restarted } else { successor };
        self.leader.empty_token_bucket();
        self.saved.0 = None;
        self.list
            .values_mut()
            .for_each(|message| message.is_unacked = false);
        self.has_consumer = false;
        self.passed_by.clear();
    }

    fn run(&mut self, op: Op) {
        let (now, mut effects) = (Timestamp(self.now), Vec::new());
        match op {
            Op::Publish {
                delay,
                group,
                key,
                priority,
                is_moved,
            } => self.publish((delay, group, key), priority, is_moved),
            Op::Settle { nth, how } => {
                let ids = Vec::from_iter(self.unacked().get(nth).copied().map(EntryId));
                self.leader.settle(now, CHANNEL, &ids, how, &mut effects);
            }
            Op::Get { no_ack } => {
                let got = self
                    .leader
                    .get(now, CHANNEL, no_ack, &mut effects)
                    .expect("it is valid here");
                effects.extend(got.map(|got| Effect::Deliver(got.delivery)));
            }
            Op::Consume if !self.has_consumer => {
                self.leader
                    .add_consumer(
                        now,
                        Consumer::new(ConsumerId(1), CHANNEL, "tag".into()),
                        &mut effects,
                    )
                    .expect("it is valid here");
                self.has_consumer = true;
            }
            Op::Consume => {}
            Op::Cancel => {
                self.has_consumer &= !self
                    .leader
                    .remove_consumer(now, ConsumerId(1), &mut effects)
            }
            Op::Discard(nth) => {
                if let Some((id, message)) = self.list.iter().nth(nth) {
                    assert_eq!(
                        self.leader.discard_waiting(&[EntryId(*id)], &mut effects),
                        u64::from(!message.is_unacked)
                    );
                }
            }
            Op::Purge => {
                self.leader.purge(u32::MAX, &mut effects);
                self.remembered.clear();
            }
            Op::Wait(ms) => self.now += ms,
            Op::Save => self.save(),
            Op::Failover { restarts } => self.fail_over(restarts),
        }
        self.apply(effects);
        self.settle_down();
    }

    /// Runs the deadlines and dispatches, as a driver does after each call.
    fn settle_down(&mut self) {
        let (now, mut effects) = (Timestamp(self.now), Vec::new());
        if self.leader.next_deadline().is_some_and(|at| at <= now) {
            self.leader.on_deadline(now, &mut effects);
        }
        let mut budget = DispatchBudget {
            messages: u32::MAX,
            bytes: u64::MAX,
        };
        self.leader.dispatch(now, &mut budget, &mut effects);
        self.apply(effects);

        assert!(
            self.list
                .values()
                .all(|own| own.is_unacked || !own.is_outdated)
        );
        let counts = self.leader.counts();
        let ready = self.list.values().filter(|own| self.is_ready(own)).count() as u64;
        assert_eq!(
            (counts.ready, counts.unacked, counts.messages()),
            (ready, self.unacked().len() as u64, self.list.len() as u64)
        );
        assert_eq!(self.follower.counts().messages(), counts.messages());
        let deadline = self.leader.next_deadline().map_or(u64::MAX, |at| at.0);
        assert!(
            self.list
                .values()
                .all(|own| own.due <= self.now || deadline <= own.due)
        );
        let is_at_limit = self
            .work
            .max_unacked
            .is_some_and(|limit| counts.unacked >= limit);
        if self.has_consumer && !is_at_limit && !self.offers().is_empty() {
            let rate = self
                .work
                .rate
                .expect("only a rate keeps an offer from a consumer");
            assert!(
                deadline <= self.now + rate.period_ms,
                "nothing wakes the queue for its next token"
            );
            assert!(self.leader.work_counts().throttled.is_running());
        }
        if self.work.groups.is_some() {
            let groups =
                std::collections::BTreeSet::from_iter(self.list.values().map(|own| own.group));
            assert_eq!(self.leader.work_counts().groups, groups.len() as u64);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_500, ..ProptestConfig::default() })]

    #[test]
    fn work_queues_obey_their_rules(is_quorum: bool, settings in settings(), ops in prop::collection::vec(op(), 0..150)) {
        let kind = if is_quorum { QueueKind::Quorum } else { QueueKind::Classic };
        let mut world = World::new(kind, settings);
        ops.into_iter().for_each(|op| world.run(op));
    }
}
