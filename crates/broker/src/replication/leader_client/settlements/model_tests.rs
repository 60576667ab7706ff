//! Runs [`Settlements`] against a model of a group, whose leader is lost before any event of a script,
//! and replaced before any later one.

use std::collections::BTreeSet;

use broker_core::queue::ReturnCause;

use super::*;

const GROUP: GroupId = GroupId(1);
const QUEUE: QueueId = QueueId(7);
const CHANNEL: ChannelId = ChannelId(1);
const FIRST: NodeId = NodeId(1);
const REQUEUE: Settlement = Settlement::requeue(ReturnCause::Nack);

#[derive(Clone, Copy, Debug)]
enum Event {
    Settle(Settlement),
    /// The channel closes with one delivery, and another takes its place.
    Close,
    /// The client's node learns the leader, attaches its consumer and does its periodic work.
    Tick,
    /// The leader receives what was sent to it.
    Receive,
    Commit,
    /// The client's node receives what was sent to it.
    Reply,
}

#[derive(Clone, Copy, Debug)]
enum Loss {
    /// The leader steps down and reports that. Its staged entries are committed or not.
    StepDown { commits: bool },
    /// The link breaks, with everything in flight.
    Link,
}

enum Request {
    Settle(Vec<EntryId>),
    Barrier(u64),
}

enum Reply {
    Resync,
    SteppedDown,
    Committed(u64),
}

struct Model {
    settlements: Settlements,
    now: Instant,
    leader: Option<NodeId>,
    known_leader: NodeId,
    attached_to: Option<NodeId>,
    pending_resync: Option<NodeId>,
    requests: Vec<(NodeId, Request)>,
    replies: Vec<(NodeId, Reply)>,
    staged: Vec<Request>,
    settled: u64,
    replayed: BTreeSet<EntryId>,
    committed: BTreeSet<EntryId>,
}

impl Model {
    fn new() -> Self {
        Self {
            settlements: Settlements::default(),
            now: Instant::now(),
            leader: Some(FIRST),
            known_leader: FIRST,
            attached_to: Some(FIRST),
            pending_resync: None,
            requests: Vec::new(),
            replies: vec![(FIRST, Reply::Resync)],
            staged: Vec::new(),
            settled: 0,
            replayed: BTreeSet::new(),
            committed: BTreeSet::new(),
        }
    }

    fn next_settlement(&mut self, how: Settlement) -> ChannelSettlement {
        self.settled += 1;
        ChannelSettlement {
            group: Some(GROUP),
            queue: QUEUE,
            channel: CHANNEL,
            entries: vec![EntryId(self.settled)],
            acquired_counts: Vec::from_iter((how == REQUEUE).then_some(0)),
            how,
        }
    }

    /// Passes the new settlement, or else the waiting ones, to the leader if the consumer is attached.
    fn forward(&mut self, new: Option<ChannelSettlement>) -> bool {
        let leader = self.known_leader;
        let send = |settlement: &ChannelSettlement| {
            if self.attached_to != Some(leader) {
                return false;
            }
            let is_repeated = self.replayed.contains(&settlement.entries[0]);
            assert!(
                settlement.how != REQUEUE || !is_repeated,
                "a requeue counts twice"
            );
            self.requests
                .push((leader, Request::Settle(settlement.entries.clone())));
            self.settlements.buffer_if_requeue(settlement, Some(leader));
            true
        };
        let Some(new) = new else {
            self.settlements.send_waiting(send);
            return false;
        };
        self.settlements.send_or_wait(new, send)
    }

    fn settle(&mut self, how: Settlement) {
        let settlement = self.next_settlement(how);
        let ticket = (how != REQUEUE).then(|| {
            let seq = self
                .settlements
                .push(GROUP, QUEUE, (&settlement.entries, &[]), how);
            self.settlements.ticket(GROUP, seq, Some(self.known_leader))
        });
        if self.forward(Some(settlement))
            && let Some(ticket) = ticket
        {
            self.settlements.mark_sent(&ticket);
        }
    }

    fn close(&mut self) {
        let requeue = self.next_settlement(REQUEUE);
        let informed = self.attached_to.filter(|node| *node == self.known_leader);
        if let Some(leader) = informed {
            self.requests
                .push((leader, Request::Settle(requeue.entries.clone())));
        }
        self.settlements.buffer_close(requeue, informed);
        if self.settlements.forget_channel(QUEUE, CHANNEL) {
            self.replay();
        }
    }

    fn replay(&mut self) {
        for (_, entries, ..) in self.settlements.take_unsent(GROUP, self.known_leader) {
            self.replayed.extend(&entries);
            self.requests
                .push((self.known_leader, Request::Settle(entries)));
        }
    }

    fn tick(&mut self) {
        self.now += BARRIER_EVERY;
        if let Some(leader) = self.leader {
            (self.known_leader, self.attached_to) = (leader, Some(leader));
        }
        let leader = self.known_leader;
        if self
            .pending_resync
            .take_if(|node| *node == leader)
            .is_some()
        {
            self.settlements.begin_resync_response(GROUP);
            self.replay();
        }
        self.forward(None);
        for (_, _, action) in self.settlements.next_actions(self.now, |_| Some(leader)) {
            match action {
                ReplayAction::Replay => self.replay(),
                ReplayAction::RequestBarrier(id) => {
                    self.requests.push((leader, Request::Barrier(id)))
                }
            }
        }
    }

    fn commit(&mut self) {
        for request in std::mem::take(&mut self.staged) {
            match request {
                Request::Settle(entries) => self.committed.extend(entries),
                Request::Barrier(id) => {
                    let confirmation = self.leader.map(|leader| (leader, Reply::Committed(id)));
                    self.replies.extend(confirmation);
                }
            }
        }
    }

    fn take_replies(&mut self) {
        for (from, reply) in std::mem::take(&mut self.replies) {
            let active = match reply {
                Reply::Resync => Some(from),
                Reply::Committed(id) => self.settlements.on_barrier_committed(GROUP, id),
                Reply::SteppedDown => {
                    self.attached_to.take_if(|node| *node == from);
                    self.settlements.on_step_down(GROUP, from);
                    None
                }
            };
            if let Some(leader) = active {
                self.settlements.set_active_leader(GROUP, leader);
                self.pending_resync = Some(leader);
            }
        }
    }

    fn lose_leader(&mut self, loss: Loss) {
        self.leader = None;
        match loss {
            Loss::StepDown { commits } => {
                if commits {
                    self.commit();
                }
                self.replies.push((FIRST, Reply::SteppedDown));
            }
            Loss::Link => {
                self.requests.clear();
                self.replies.clear();
                self.attached_to = None;
                self.settlements.on_link_change(FIRST);
            }
        }
        self.staged.clear();
    }

    /// Returns the entries that the client's node would still send to a leader.
    fn kept(&self) -> BTreeSet<EntryId> {
        let waiting = self
            .settlements
            .waiting_entries(&BTreeSet::from([(QUEUE, CHANNEL)]));
        let mut kept = BTreeSet::from_iter(waiting.into_values().flatten());
        for group in &self.settlements.groups {
            kept.extend(group.runs.iter().flat_map(|run| &run.entries));
        }
        kept
    }

    /// Returns whether each settlement is committed or kept afterwards.
    fn handle(&mut self, event: Event) -> bool {
        match event {
            Event::Settle(how) => self.settle(how),
            Event::Close => self.close(),
            Event::Tick => self.tick(),
            Event::Receive => {
                let accepted = self
                    .requests
                    .drain(..)
                    .filter(|(to, _)| Some(*to) == self.leader);
                self.staged.extend(accepted.map(|(_, request)| request));
            }
            Event::Commit => self.commit(),
            Event::Reply => self.take_replies(),
        }
        self.kept().union(&self.committed).count() as u64 == self.settled
    }
}

/// Every kind of settlement before and after each phase of a barrier, and then rounds without any.
fn script() -> (Vec<Event>, Vec<Event>) {
    let round = [Event::Tick, Event::Receive, Event::Commit, Event::Reply];
    let ack = Event::Settle(Settlement::Ack);
    let mut busy = vec![Event::Reply];
    for settlement in [ack, Event::Settle(REQUEUE), Event::Close, ack] {
        busy.extend([settlement, Event::Receive]);
        busy.extend(round.iter().flat_map(|phase| [*phase, settlement]));
    }
    (busy, round.repeat(8))
}

fn run(lost_at: usize, loss: Loss, elected_at: usize, successor: NodeId, requests_resync: bool) {
    let case = format!("{lost_at} {loss:?} {elected_at} {successor:?} {requests_resync}");
    let (mut model, (busy, quiet)) = (Model::new(), script());
    for (place, event) in busy.into_iter().chain(quiet).enumerate() {
        if place == lost_at {
            model.lose_leader(loss);
        }
        if place == elected_at {
            model.leader = Some(successor);
            model
                .replies
                .extend(requests_resync.then_some((successor, Reply::Resync)));
        }
        assert!(
            model.handle(event),
            "event {place} lost a settlement: {case}"
        );
    }
    assert_eq!(model.committed.len() as u64, model.settled, "{case}");
    assert_eq!(model.kept(), BTreeSet::new(), "{case}");
}

#[test]
fn every_settlement_is_committed_whenever_the_leader_changes() {
    let events = script().0.len();
    let losses = [true, false].map(|commits| Loss::StepDown { commits });
    for loss in losses.into_iter().chain([Loss::Link]) {
        for lost_at in 0..=events {
            for elected_at in lost_at..=events {
                for successor in [FIRST, NodeId(2)] {
                    run(lost_at, loss, elected_at, successor, true);
                    run(lost_at, loss, elected_at, successor, false);
                }
            }
        }
    }
}
