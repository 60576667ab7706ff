use super::*;

const ENTRIES: [EntryId; 2] = [EntryId(1), EntryId(2)];
const GROUP: GroupId = GroupId(1);
const LEADER: NodeId = NodeId(1);
const NEXT: NodeId = NodeId(2);

fn leader(_: GroupId) -> Option<NodeId> {
    Some(LEADER)
}

fn resynced_buffer() -> Settlements {
    let settled = Settlements::default();
    settled.set_active_leader(GROUP, LEADER);
    settled
}

fn keep(settled: &Settlements, entries: &[EntryId]) -> u64 {
    settled.push(GROUP, QueueId(7), (entries, &[]), Settlement::Ack)
}

/// Returns the id of the barrier that is requested next.
fn barrier_id(settled: &Settlements) -> u64 {
    match settled.next_actions(Instant::now(), leader)[..] {
        [(GROUP, LEADER, ReplayAction::RequestBarrier(barrier_id))] => barrier_id,
        ref due => panic!("a mark is due, not {due:?}"),
    }
}

fn sent_count(settled: &Settlements, to: NodeId) -> usize {
    let unsent = settled.take_unsent(GROUP, to);
    unsent.iter().map(|run| run.1.len()).sum()
}

#[test]
fn committed_settlements_are_dropped_and_the_rest_is_replayed_to_the_next_leader() {
    let settled = resynced_buffer();
    let first = keep(&settled, &ENTRIES);
    let second = keep(&settled, &ENTRIES[..1]);
    settled.mark_sent(&settled.ticket(GROUP, first, Some(LEADER)));
    let barrier_id = barrier_id(&settled);
    assert_eq!(
        settled.next_actions(Instant::now(), leader),
        [],
        "one question at a time"
    );
    settled.on_barrier_committed(GROUP, barrier_id);
    settled.mark_sent(&settled.ticket(GROUP, second, Some(LEADER)));
    assert_eq!(
        settled.take_unsent(GROUP, NEXT),
        [(QueueId(7), vec![EntryId(1)], Vec::new(), Settlement::Ack)]
    );
    assert_eq!(settled.take_unsent(GROUP, NEXT), [], "once is enough");
}

#[test]
fn a_barrier_covers_only_settlements_sent_to_the_same_leader() {
    let settled = resynced_buffer();
    let run = keep(&settled, &ENTRIES);
    settled.mark_sent(&settled.ticket(GROUP, run, Some(NEXT)));
    assert_eq!(
        settled.next_actions(Instant::now(), leader),
        [(GROUP, LEADER, ReplayAction::Replay)]
    );
    assert_eq!(sent_count(&settled, LEADER), 2);
    barrier_id(&settled);
}

#[test]
fn a_barrier_from_before_the_last_resync_is_ignored() {
    let settled = resynced_buffer();
    let run = keep(&settled, &ENTRIES);
    settled.mark_sent(&settled.ticket(GROUP, run, Some(LEADER)));
    let barrier_id = barrier_id(&settled);
    settled.reset(GROUP);
    settled.on_barrier_committed(GROUP, barrier_id);
    assert_eq!(sent_count(&settled, LEADER), 2);
}

#[test]
fn a_barrier_covers_nothing_until_its_leader_has_shown_that_it_leads() {
    let (stepped_down, reconnected) = (resynced_buffer(), resynced_buffer());
    stepped_down.on_step_down(GROUP, LEADER);
    reconnected.on_link_change(LEADER);
    for settled in [Settlements::default(), stepped_down, reconnected] {
        let commit_barrier = || settled.on_barrier_committed(GROUP, barrier_id(&settled));
        settled.mark_sent(&settled.ticket(GROUP, keep(&settled, &ENTRIES), Some(LEADER)));
        assert_eq!(commit_barrier(), Some(LEADER));

        settled.set_active_leader(GROUP, LEADER);
        assert_eq!(sent_count(&settled, LEADER), 2);
        assert_eq!(commit_barrier(), None);
        assert_eq!(sent_count(&settled, NEXT), 0);
    }
}

#[test]
fn a_barrier_waits_for_its_interval_unless_something_needs_it() {
    let (settled, start) = (resynced_buffer(), Instant::now());
    let send = |entries: &[EntryId]| {
        let ticket = settled.ticket(GROUP, keep(&settled, entries), Some(LEADER));
        settled.mark_sent(&ticket);
        ticket
    };
    let commits_barrier = |now: Instant| match settled.next_actions(now, leader).pop() {
        Some((_, _, ReplayAction::RequestBarrier(id))) => {
            settled.on_barrier_committed(GROUP, id);
            true
        }
        _ => false,
    };
    send(&ENTRIES);
    assert!(commits_barrier(start));

    let mut last = LastSettlements::default();
    last.record(&send(&ENTRIES));
    assert!(!commits_barrier(start));
    settled.make_barriers_due(&last);
    assert!(commits_barrier(start), "a channel is closing");

    send(&[EntryId(1); MANY_SETTLEMENTS]);
    assert!(commits_barrier(start), "many are buffered");

    let later = start + BARRIER_EVERY;
    send(&ENTRIES);
    assert!(commits_barrier(later));

    send(&ENTRIES);
    keep(&settled, &ENTRIES);
    assert!(commits_barrier(later), "a replay waits");
}

#[test]
fn a_barrier_that_is_almost_due_follows_the_next_settlement() {
    let (settled, start) = (resynced_buffer(), Instant::now());
    let send = || settled.mark_sent(&settled.ticket(GROUP, keep(&settled, &ENTRIES), Some(LEADER)));
    assert!(!send());
    settled.on_barrier_committed(GROUP, barrier_id(&settled));
    assert!(!send());
    assert_eq!(settled.next_actions(start, leader), []);
    assert!(!send());
    let due_at = settled.groups.get(&GROUP).unwrap().next_barrier_at.unwrap();
    assert_eq!(settled.next_actions(due_at - BARRIER_EARLY_MAX, leader), []);
    assert!(send());
    settled.on_barrier_committed(GROUP, barrier_id(&settled));
    assert_eq!(sent_count(&settled, NEXT), 0);
    assert!(!send());
}

#[test]
fn the_settlement_buffer_is_bounded() {
    let settled = resynced_buffer();
    let many = vec![EntryId(1); 1 << 16];
    for _ in 0..20 {
        keep(&settled, &many);
    }
    assert_eq!(sent_count(&settled, LEADER), BUFFERED_SETTLEMENTS_MAX);
}

#[test]
fn a_barrier_covers_nothing_that_was_sent_on_an_earlier_link() {
    let settled = resynced_buffer();
    let [sent, being_sent] =
        [(); 2].map(|()| settled.ticket(GROUP, keep(&settled, &ENTRIES), Some(LEADER)));
    settled.mark_sent(&sent);
    let barrier = barrier_id(&settled);
    settled.on_link_change(LEADER);
    settled.mark_sent(&being_sent);
    settled.on_barrier_committed(GROUP, barrier);
    assert_eq!(sent_count(&settled, LEADER), 4);
}

#[test]
fn a_requeue_waits_for_the_last_reattach_of_its_own_channel() {
    let (queue, closing, other) = (QueueId(1), ChannelId(2), ChannelId(3));
    let settled = resynced_buffer();
    let close = |channel| {
        let requeue = ChannelSettlement {
            group: Some(GROUP),
            queue,
            channel,
            entries: vec![EntryId(4)],
            acquired_counts: vec![0],
            how: Settlement::requeue(broker_core::queue::ReturnCause::NodeDown),
        };
        settled.buffer_close(requeue, None);
        sent_count(&settled, LEADER)
    };
    let end_reattach = || {
        settled.end_reattach(queue, closing);
        sent_count(&settled, LEADER)
    };
    settled.begin_reattach(queue, closing);
    settled.begin_reattach(queue, closing);
    assert_eq!(close(other), 1);
    assert_eq!(close(closing), 0);
    assert_eq!(end_reattach(), 0);
    assert_eq!(end_reattach(), 1);
    assert_eq!(close(closing), 1);
}
