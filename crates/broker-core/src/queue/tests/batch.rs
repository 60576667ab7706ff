//! Checks that enqueuing, delivering and acking in batches gives the same result as doing so one
//! message at a time.

use proptest::prelude::*;

use crate::names::ConsumerTag;
use crate::queue::dispatch::no_quota;
use crate::queue::*;
use crate::settings::{QueueKind, QueueSettings};
use crate::time::{Millis, Timestamp};

#[derive(Clone, Debug)]
enum Call {
    Enqueue {
        count: u32,
        priority: u8,
        ttl_ms: Option<u64>,
    },
    Consume {
        prefetch: u16,
        no_ack: bool,
    },
    /// Dispatches within this budget, excluding the given number of most recent ids.
    Dispatch(DispatchBudget, u64),
    /// Settles `count` deliveries starting at `from`, skipping one in every `but_every`. The call
    /// is made for the given channel, whichever channel holds them.
    Settle {
        holder: u64,
        from: usize,
        count: usize,
        but_every: usize,
        how: Settlement,
    },
    /// Removes the message this many ids back, whatever its state.
    Forget(u64),
    /// Restores the message this many ids back as unacked. It leaves the ready queue out of order
    /// and stays in the table.
    HoldAgain(u64),
    Wait(u64),
}

fn call() -> impl Strategy<Value = Call> {
    let budget = (1u32..400, prop_oneof![Just(u64::MAX), 1u64..500]);
    let how = prop_oneof![
        5 => Just(Settlement::Ack),
        1 => Just(Settlement::requeue(ReturnCause::Nack))
    ];
    prop_oneof![
        4 => (0u32..300, 0u8..2, prop::option::weighted(0.2, 0u64..30))
            .prop_map(|(count, priority, ttl_ms)| Call::Enqueue { count, priority, ttl_ms }),
        1 => (0u16..300, prop::bool::weighted(0.2))
            .prop_map(|(prefetch, no_ack)| Call::Consume { prefetch, no_ack }),
        4 => (budget, 0u64..100)
            .prop_map(|((messages, bytes), back)| Call::Dispatch(DispatchBudget { messages, bytes }, back)),
        4 => (0u64..2, 0usize..3, 1usize..300, 5usize..200, how)
            .prop_map(|(holder, from, count, but_every, how)| Call::Settle { holder, from, count, but_every, how }),
        1 => (0u64..300).prop_map(Call::Forget),
        1 => (0u64..300).prop_map(Call::HoldAgain),
        1 => (0u64..20).prop_map(Call::Wait),
    ]
}

struct Driver {
    queue: QueueMachine<u64>,
    at_once: bool,
    now: Timestamp,
    next_id: u64,
    consumers: u64,
    out: Effects<u64>,
}

impl Driver {
    fn new(kind: QueueKind, settings: &QueueSettings, at_once: bool) -> Self {
        let now = Timestamp(1_000);
        Self {
            queue: QueueMachine::new(kind, settings, now),
            at_once,
            now,
            next_id: 1,
            consumers: 0,
            out: Vec::new(),
        }
    }

    /// Runs the call and returns all state that is observable afterwards.
    fn play(&mut self, call: &Call) -> impl PartialEq + std::fmt::Debug + use<> {
        let mut end = None;
        match *call {
            Call::Enqueue {
                count,
                priority,
                ttl_ms,
            } => self.enqueue(count, priority, ttl_ms),
            Call::Consume { prefetch, no_ack } => self.consume(prefetch, no_ack),
            Call::Dispatch(budget, back) => end = Some(self.dispatch(budget, back)),
            Call::Settle {
                holder,
                from,
                count,
                but_every,
                how,
            } => {
                let held = self
                    .unacked()
                    .into_iter()
                    .skip(from)
                    .take(count)
                    .enumerate();
                let chosen = held.filter(|(number, _)| number % but_every != 4);
                self.settle(
                    ChannelId(holder),
                    &Vec::from_iter(chosen.map(|(_, id)| id)),
                    how,
                );
            }
            Call::Forget(back) => {
                let id = EntryId(self.next_id.saturating_sub(back));
                self.queue.remove_entries(&[id], &mut Vec::new());
            }
            Call::HoldAgain(back) => {
                let id = EntryId(self.next_id.saturating_sub(back));
                self.queue
                    .restore_unacked(self.now, ChannelId(0), None, &[id]);
            }
            Call::Wait(span_ms) => self.now = self.now + Millis(span_ms),
        }
        let live = self.queue.live_from(EntryId(0));
        let live = Vec::from_iter(live.map(|entry| (entry.id, entry.state)));
        (
            end,
            std::mem::take(&mut self.out),
            self.queue.counts(),
            live,
        )
    }

    fn enqueue(&mut self, count: u32, priority: u8, ttl_ms: Option<u64>) {
        let first_id = self.next_id;
        self.next_id += u64::from(count);
        let entry = |number: u32| {
            let id = first_id + u64::from(number);
            Entry {
                priority: Some(priority),
                persistent: count.is_multiple_of(2),
                expires_at: ttl_ms.map(|span| self.now + Millis(span)),
                ..Entry::new(EntryId(id), id, number % 7)
            }
        };
        if !self.at_once {
            return (0..count).for_each(|n| self.queue.enqueue(self.now, entry(n), &mut self.out));
        }
        let (row, _) = entry(0).into_run();
        let messages = (0..count).map(entry).map(|own| (own.content, own.bytes));
        self.queue
            .enqueue_run(self.now, row, messages, &mut self.out, &mut no_quota);
    }

    fn consume(&mut self, prefetch: u16, no_ack: bool) {
        let (id, channel) = (ConsumerId(self.consumers), ChannelId(self.consumers % 2));
        self.consumers += 1;
        let mut consumer = Consumer::new(id, channel, ConsumerTag::new(id.0.to_string()));
        (consumer.prefetch, consumer.no_ack) = (prefetch, no_ack);
        let added = self.queue.add_consumer(self.now, consumer, &mut self.out);
        added.expect("none is exclusive");
    }

    fn dispatch(
        &mut self,
        mut left: DispatchBudget,
        back: u64,
    ) -> (Result<DispatchEnd, EntryId>, DispatchBudget) {
        let below = EntryId(self.next_id.saturating_sub(back));
        while left.messages > 0 && left.bytes > 0 {
            let messages = if self.at_once { left.messages } else { 1 };
            let mut budget = DispatchBudget { messages, ..left };
            self.queue.set_deliverable(EntryId(0)..below);
            let end = self.queue.dispatch_deliverable(
                self.now,
                &mut budget,
                &mut self.out,
                &mut no_quota,
            );
            left.messages -= messages - budget.messages;
            left.bytes = budget.bytes;
            if end != Ok(DispatchEnd::Budget) {
                return (end, left);
            }
        }
        (Ok(DispatchEnd::Budget), left)
    }

    fn unacked(&self) -> Vec<EntryId> {
        let live = self.queue.live_from(EntryId(0));
        let held = live.filter(|entry| matches!(entry.state, EntryState::Unacked { .. }));
        held.map(|entry| entry.id).collect()
    }

    fn settle(&mut self, channel: ChannelId, ids: &[EntryId], how: Settlement) {
        // Requeues are not split: limits are enforced only after a call has requeued all its
        // messages.
        let is_separate = !self.at_once && how == Settlement::Ack;
        for ids in ids.chunks(if is_separate { 1 } else { usize::MAX }) {
            self.queue
                .settle(self.now, channel, ids, how, &mut self.out);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn batched_enqueue_delivery_and_ack_equal_single_ones(
        kind in prop::sample::select(vec![QueueKind::Classic, QueueKind::Quorum]),
        max_length in prop::option::weighted(0.2, 0u64..400),
        calls in prop::collection::vec(call(), 1..60),
    ) {
        let settings = QueueSettings { max_length, max_priority: Some(1), ..QueueSettings::default() };
        let [mut at_once, mut one_by_one] = [true, false].map(|at_once| Driver::new(kind, &settings, at_once));
        for call in &calls {
            prop_assert_eq!(at_once.play(call), one_by_one.play(call));
        }
    }
}
