//! Runs the watermark of a real `QueueState` against a model of the log, with a crash after every
//! short sequence of events.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use broker_core::flow::FlowPolicy;
use broker_core::metadata::{NodeId, QueueId, QueueRecord};
use broker_core::queue::{ChannelId, Entry, EntryId, Settlement};
use broker_core::settings::{QueueKind, QueueSettings};
use broker_core::{QueueName, VhostName};
use storage::Location;

use crate::base::clock;
use crate::client::flow::{FlowControl, FlowOptions};
use crate::format::checkpoint::{WATERMARK_AHEAD, WATERMARK_MARGIN};
use crate::format::ids::entry_id;
use crate::format::message_ref::MessageRef;
use crate::queue::{QueueState, empty_state};

pub(super) fn quorum_record(settings: QueueSettings) -> QueueRecord {
    QueueRecord {
        id: QueueId(7),
        vhost: VhostName::new("/"),
        name: QueueName::new("q"),
        kind: QueueKind::Quorum,
        durable: true,
        exclusive_owner: None,
        declared_by: None,
        is_default_dead_letter_queue: false,
        auto_delete: false,
        arguments: Default::default(),
        group: 0,
        home: NodeId(0),
        policy: None,
        operator_policy: None,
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

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A message arrives this many log entries after the previous one.
    Arrive(u64),
    Deliver,
    Ack,
    /// The oldest staged command is committed.
    Commit,
}

enum Command {
    Watermark(u64),
    Remove(EntryId),
}

/// The log, and what the consumer has seen.
#[derive(Default)]
struct Model {
    last_index: u64,
    staged: VecDeque<Command>,
    committed_watermark: u64,
    /// The messages without a committed removal.
    live: BTreeSet<EntryId>,
    unacked: VecDeque<EntryId>,
    delivered: BTreeSet<EntryId>,
}

impl Model {
    /// Starts a leader from what is committed.
    fn take_over(&mut self, state: &mut QueueState) {
        self.staged.clear();
        self.unacked.clear();
        for id in &self.live {
            assert!(state.machine.restore(stored_entry(*id, 32)));
        }
        state.checkpoint.restore_watermark(self.committed_watermark);
        state.take_over();
    }

    fn apply(&mut self, state: &mut QueueState, event: Event) {
        let (now, channel) = (clock::now(), ChannelId(1));
        match event {
            Event::Arrive(distance) => {
                self.last_index += distance;
                let id = entry_id(self.last_index, 0);
                state.extend_reach(id);
                assert!(state.machine.restore(stored_entry(id, 32)));
                self.live.insert(id);
            }
            Event::Deliver => {
                let Some(id) = state.machine.next_ready() else {
                    return;
                };
                let watermark = state.delivery_log.watermark_or_default();
                if watermark.is_due(id) {
                    let index = watermark.stage(id, &state.machine);
                    self.staged.push_back(Command::Watermark(index));
                }
                if !state.machine.is_next_id_held_back() {
                    assert_eq!(state.machine.restore_unacked(now, channel, None, &[id]), 1);
                    self.unacked.push_back(id);
                    self.delivered.insert(id);
                }
            }
            Event::Ack => {
                let Some(id) = self.unacked.pop_front() else {
                    return;
                };
                let (machine, effects) = state.machine_and_effects();
                let settled = machine.settle(now, channel, &[id], Settlement::Ack, effects);
                assert_eq!(settled, 1);
                effects.clear();
                self.staged.push_back(Command::Remove(id));
            }
            Event::Commit => match self.staged.pop_front() {
                Some(Command::Watermark(index)) => {
                    self.committed_watermark = self.committed_watermark.max(index);
                    state.commit_watermark(index);
                }
                Some(Command::Remove(id)) => assert!(self.live.remove(&id)),
                None => {}
            },
        }
    }
}

#[test]
fn a_delivered_message_is_marked_as_redelivered_after_a_crash_at_any_event() {
    use Event::{Ack, Arrive, Commit, Deliver};

    // Just within a reach, just beyond it, and just beyond a new watermark.
    let [within, beyond, far] =
        [WATERMARK_MARGIN, WATERMARK_MARGIN + 1, WATERMARK_AHEAD + 1].map(Arrive);
    let choices = [within, beyond, far, Deliver, Ack, Commit];
    let mut sequences = vec![vec![], vec![within, Deliver, Commit, Deliver, Ack]];
    let mut longest = sequences.clone();
    for _ in 0..5 {
        let mut longer = Vec::new();
        for events in &longest {
            longer.extend(choices.map(|next| [events.as_slice(), &[next]].concat()));
        }
        sequences.extend_from_slice(&longer);
        longest = longer;
    }

    let flow = FlowControl::new(FlowOptions::default(), FlowPolicy::default());
    let record = quorum_record(QueueSettings::default());
    let mut checked_beyond_watermark = false;
    for events in &sequences {
        let mut model = Model::default();
        // Each leader checks its predecessors, repeats the events and crashes.
        for _ in 0..3 {
            let leader = empty_state(&record, &flow.memory);
            let mut state = leader.lock();
            model.take_over(&mut state);
            for id in model.delivered.intersection(&model.live) {
                let count = state.machine.entry(*id).unwrap().acquired_count;
                assert!(count > 0, "{id:?} is not marked after {events:?}");
                checked_beyond_watermark |= *id > entry_id(model.committed_watermark, 0);
            }
            for event in events {
                model.apply(&mut state, *event);
            }
        }
    }
    assert!(checked_beyond_watermark);
}
