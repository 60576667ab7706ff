//! Runs the intents of a real `QueueState` against a model of the log, with a crash after every event of
//! random sequences.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use broker_core::flow::FlowPolicy;
use broker_core::metadata::{GroupId, NodeId, QueueId, QueueRecord};
use broker_core::queue::{
    ChannelId, Consumer, ConsumerId, DispatchBudget, Effect, Entry, EntryId, Pause, Settlement,
};
use broker_core::settings::{QueueKind, QueueSettings};
use broker_core::{Millis, QueueName, Timestamp, VhostName};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::Location;

use super::intents::Reach;
use crate::client::flow::{FlowControl, FlowOptions};
use crate::format::delivery_intent::DeliveryIntent;
use crate::format::ids::entry_id;
use crate::format::message_ref::MessageRef;
use crate::queue::{QueueDriver, QueueState, StateLock, empty_state};

pub(super) fn quorum_record(settings: QueueSettings) -> QueueRecord {
    QueueRecord {
        id: QueueId(7),
        vhost: VhostName::new("/"),
        name: QueueName::new("q"),
        kind: QueueKind::Quorum,
        durable: true,
        exclusive_owner: None,
        declared_by: None,
        paused_until_ms: None,
        initial_offset: 0,
        is_default_dead_letter_queue: false,
        auto_delete: false,
        arguments: Default::default(),
        group: 0,
        home: NodeId(0),
        policy: None,
        operator_policy: None,
        additive_policies: Box::default(),
        earlier_arguments: Box::default(),
        paused: settings.paused,
        settings: Arc::new(settings),
    }
}

pub(super) fn stored_entry(id: EntryId, offset: u32) -> Entry<MessageRef> {
    let location = Location {
        segment: 1,
        offset,
        len: 8,
    };
    Entry::new(id, MessageRef::Stored(location), 8)
}

const CHANNEL: ChannelId = ChannelId(1);

enum Command {
    Intent(u64, DeliveryIntent),
    Remove(EntryId),
}

/// The log, and what the consumer has seen.
#[derive(Default)]
struct Model {
    now: Timestamp,
    last_index: u64,
    sequence: u64,
    staged: VecDeque<Command>,
    committed: DeliveryIntent,
    /// The messages without a committed removal, with their priorities.
    live: BTreeMap<EntryId, u8>,
    unacked: VecDeque<EntryId>,
    delivered: BTreeSet<EntryId>,
    /// How many turns have ended with a consumer that waits for a commit.
    waits: u32,
}

fn entry(id: EntryId, priority: u8) -> Entry<MessageRef> {
    Entry {
        priority: Some(priority),
        ..stored_entry(id, 32)
    }
}

impl Model {
    /// Returns a leader that starts from what is committed.
    fn successor(&self, flow: &FlowControl) -> StateLock {
        let leader = empty_state(&quorum_record(QueueSettings::default()), &flow.memory);
        let mut state = leader.lock();
        for (id, priority) in &self.live {
            assert!(state.machine.restore(entry(*id, *priority)));
        }
        state.checkpoint.set_intent(self.committed.clone());
        state.take_over(QueueDriver::Replicated(GroupId(1)));
        drop(state);
        leader
    }

    /// Checks that a crash flags every delivered message. Returns the others that it flags.
    fn flagged_in_vain(&self, flow: &FlowControl) -> BTreeSet<EntryId> {
        let successor = self.successor(flow);
        let state = successor.lock();
        let flagged = state.machine.live_from(EntryId(0));
        let flagged = BTreeSet::from_iter(
            flagged
                .filter(|own| own.acquired_count > 0)
                .map(|own| own.id),
        );
        let mut delivered = self
            .delivered
            .iter()
            .filter(|id| self.live.contains_key(id));
        assert_eq!(delivered.find(|id| !flagged.contains(id)), None);
        &flagged - &self.delivered
    }

    fn consume(&mut self, state: &mut QueueState, prefetch: u16) {
        let mut consumer = Consumer::new(ConsumerId(1), CHANNEL, "tag".into());
        consumer.prefetch = prefetch;
        state
            .machine
            .add_consumer(self.now, consumer, &mut Vec::new())
            .unwrap();
        state.delivery_log.intents_or_default();
        self.run(state);
    }

    fn stage(&mut self, state: &mut QueueState, reach: Option<Reach>) {
        let Some(reach) = reach else { return };
        let intents = state.delivery_log.intents_or_default();
        intents.stage(self.now, &state.machine, reach, |intent| {
            self.sequence += 1;
            self.staged
                .push_back(Command::Intent(self.sequence, intent.clone()));
            self.sequence
        });
        state.hold_back_all();
    }

    /// One turn of the queue.
    fn run(&mut self, state: &mut QueueState) {
        let mut budget = DispatchBudget {
            messages: u32::MAX,
            bytes: u64::MAX,
        };
        let (mut effects, take) = (Vec::new(), &mut |_| Pause::NONE);
        while let Err(next) =
            state
                .machine
                .dispatch_deliverable(self.now, &mut budget, &mut effects, take)
        {
            if !state.release_or_await(next) {
                self.waits += 1;
                break;
            }
        }
        let intents = state.delivery_log.intents_or_default();
        for effect in effects {
            if let Effect::Deliver(delivery) = effect {
                intents.on_delivery(Some(delivery.entry), false);
                self.unacked.push_back(delivery.entry);
                self.delivered.insert(delivery.entry);
            }
        }
        let reach = intents.end_turn(self.now, &state.machine);
        intents.take_flush();
        self.stage(state, reach);
    }

    fn arrive(&mut self, state: &mut QueueState, count: usize, priority: u8) {
        self.last_index += 1;
        state.cover_arrivals(entry_id(self.last_index, 0), count as u32);
        for id in (0..count).map(|ordinal| entry_id(self.last_index, ordinal)) {
            assert!(state.machine.restore(entry(id, priority)));
            self.live.insert(id, priority);
        }
        self.run(state);
    }

    fn ack(&mut self, state: &mut QueueState, at: usize) {
        if let Some(id) = self.unacked.remove(at) {
            let settled =
                state
                    .machine
                    .settle(self.now, CHANNEL, &[id], Settlement::Ack, &mut Vec::new());
            assert_eq!(settled, 1);
            self.staged.push_back(Command::Remove(id));
            self.run(state);
        }
    }

    fn commit_one(&mut self, state: &mut QueueState) {
        match self.staged.pop_front() {
            Some(Command::Intent(sequence, intent)) => {
                self.committed = intent;
                let intents = state.delivery_log.intents_or_default();
                intents.on_committed(self.now, sequence);
                self.run(state);
            }
            Some(Command::Remove(id)) => assert!(self.live.remove(&id).is_some()),
            None => {}
        }
    }

    /// Commits what is staged, and runs the check a tenth of a second later. Returns whether it is needed again.
    fn tick(&mut self, state: &mut QueueState) -> bool {
        while !self.staged.is_empty() {
            self.commit_one(state);
        }
        self.now = self.now + Millis(100);
        let intents = state.delivery_log.intents_or_default();
        let (reach, needs_check) = intents.check(self.now, &state.machine);
        self.stage(state, reach);
        needs_check
    }
}

fn start() -> (FlowControl, Model) {
    let model = Model {
        now: Timestamp(1_000_000),
        ..Model::default()
    };
    (
        FlowControl::new(FlowOptions::default(), FlowPolicy::default()),
        model,
    )
}

#[test]
fn a_crash_flags_every_delivery_and_in_an_idle_queue_nothing_else() {
    for seed in 0..200 {
        let ((flow, mut model), random) = (start(), &mut StdRng::seed_from_u64(seed));
        for _ in 0..3 {
            let inherited = model.flagged_in_vain(&flow);
            (model.staged, model.unacked) = Default::default();
            let leader = model.successor(&flow);
            let state = &mut *leader.lock();
            let prefetch = random.random_range(1..5);
            model.consume(state, prefetch);
            for _ in 0..60 {
                match random.random_range(0..10) {
                    0 | 1 => {
                        model.arrive(state, random.random_range(1..6), random.random_range(0..3))
                    }
                    2..=5 => model.ack(state, random.random_range(0..2)),
                    6..=8 => model.commit_one(state),
                    _ if random.random::<bool>() => _ = model.tick(state),
                    _ => model.stage(state, Some(Reach::NONE)),
                }
                model.flagged_in_vain(&flow);
            }
            if random.random::<bool>() {
                assert!(
                    (0..18).any(|_| !model.tick(state)),
                    "seed {seed}: it is never idle"
                );
                assert!(
                    model.flagged_in_vain(&flow).is_subset(&inherited),
                    "seed {seed}"
                );
                let is_served = model.unacked.len() == usize::from(prefetch)
                    || state.machine.ready_count() == 0;
                assert!(is_served, "seed {seed}");
            }
        }
    }
}

#[test]
fn a_steady_worker_never_waits_and_a_crash_flags_about_a_fifth_of_a_second_of_its_work() {
    let (flow, mut model) = start();
    let leader = model.successor(&flow);
    let state = &mut *leader.lock();
    for priority in [0, 1].repeat(200) {
        model.arrive(state, 2, priority);
    }
    model.consume(state, 1);
    for period in 0..50 {
        if period == 3 {
            model.waits = 0;
        }
        for _ in 0..10 {
            model.ack(state, 0);
            assert!(model.flagged_in_vain(&flow).len() <= 22);
            // A commit takes as long as two jobs.
            while model.staged.len() > 2 || model.unacked.is_empty() {
                model.commit_one(state);
            }
        }
        model.tick(state);
    }
    assert_eq!(model.waits, 0);
}

#[test]
fn an_arrival_for_a_waiting_consumer_needs_no_commit_however_long_the_queue_was_idle() {
    let (flow, mut model) = start();
    let leader = model.successor(&flow);
    let state = &mut *leader.lock();
    model.consume(state, 1);
    for _ in 0..10 {
        (0..50).for_each(|_| _ = model.tick(state));
        model.arrive(state, 1, 0);
        assert_eq!(model.unacked.len(), 1);
        model.ack(state, 0);
    }
    assert_eq!(model.waits, 0);
    assert!(model.sequence <= 6, "{} intents", model.sequence);
}
