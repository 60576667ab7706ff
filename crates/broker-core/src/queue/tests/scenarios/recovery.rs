//! Purges, restored state, followers.

use crate::queue::tests::script::check;

#[test]
fn purge_removes_what_is_ready_and_leaves_the_unacked() {
    check(
        "
        queue classic
        enqueue a b c
        get h => h:a
        purge => b!purged c!purged
        expect ready 0 unacked 1
        nack a => a^
        order a
        ",
    );
}

#[test]
fn restored_state_leads_like_the_one_it_was_made_of() {
    check(
        "
        queue quorum max-length=1 delivery-limit=2
        restore a b c d
        forget b
        returned c 1 2
        returned a 2 2
        hold-again h1 d
        expect ready 2 unacked 1
        ack d => d!acked
        consumer c1 prefetch=1 => c1:c*(1,2)
        nack c => c^ c1:a*(2,2)
        ",
    );
}

#[test]
fn a_returned_message_that_is_held_again_and_comes_back_waits_once_at_its_new_place() {
    check(
        "
        queue quorum
        restore a b c d
        returned a 1 1
        returned b 1 1
        returned c 1 1
        hold-again h1 b
        nack b => b^
        consumer c1 prefetch=9 => c1:a*(1,1) c1:c*(1,1) c1:b*(1,2) c1:d
        ",
    );
}

#[test]
fn the_old_position_of_a_removed_message_does_not_block_the_queue() {
    check(
        "
        queue quorum
        restore a b c
        returned a 1 1
        returned b 1 1
        hold-again h1 b
        nack b => b^
        forget a b
        consumer c1 prefetch=9 => c1:c
        ",
    );
}

#[test]
fn a_superseded_delivery_stays_in_progress_until_its_client_is_done() {
    for limit in ["max-unacked=1", "group-max-unacked=1"] {
        check(&format!(
            "
            queue quorum timeout=1000 {limit}
            restore a b c d
            group 7 a b c d
            consumer c1 on=h => c1:a
            acked-before a => a!acked
            late-ack h a => c1:b
            discarded-before b => b!discarded
            consumer c2 on=h2 => -
            close h => c2:c
            acked-before c => c!acked
            advance 999 => -
            advance 1 => c2:d
            acked-before d => d!acked
            restore e
            group 7 e => -
            late-ack h2 d => c2:e
            "
        ));
    }
}

#[test]
fn a_settlement_under_an_earlier_leader_removes_the_message_whoever_holds_it() {
    check(
        "
        queue quorum
        restore a b c d e
        consumer c1 prefetch=1 => c1:a
        acked-before a c => a!acked c!acked c1:b
        acked-before a c
        discarded-before d => d!discarded
        expect ready 1 unacked 1
        ack b => b!acked c1:e
        ",
    );
}

#[test]
fn an_id_that_does_not_increase_is_not_taken() {
    use crate::queue::*;
    use crate::settings::{QueueKind, QueueSettings};
    use crate::time::Timestamp;

    let now = Timestamp(1);
    let settings = QueueSettings::default();
    let mut queue = QueueMachine::new(QueueKind::Quorum, &settings, now);
    let mut out = Vec::new();
    queue.enqueue(now, Entry::new(EntryId(5), 1, 1), &mut out);
    queue.enqueue(now, Entry::new(EntryId(5), 2, 1), &mut out);
    let why = EnqueueRefusal::IdNotIncreasing;
    assert_eq!(
        out,
        [Effect::Refused {
            id: EntryId(5),
            content: 2,
            expiry: Expiry::NEVER,
            why
        }]
    );
    assert!(!queue.restore(Entry::new(EntryId(4), 3, 1)));
    assert_eq!(queue.counts().ready, 1);
}

#[test]
fn a_possibly_delivered_message_is_redelivered_at_its_position() {
    check(
        "
        queue quorum
        publish a priority=0
        publish b priority=9
        publish c
        maybe-acquired a
        maybe-acquired b
        returned c 2 3
        get h => h:c*(2,3)
        get h => h:b*(0,1)
        get h => h:a*(0,1)
        ",
    );
}

#[test]
fn an_unreadable_message_takes_no_prefetch_and_is_retried_as_undelivered() {
    check(
        "
        queue quorum delivery-limit=0
        publish a b c
        consumer c1 prefetch=2 => c1:a c1:b
        set-aside a 300 => a^+300 c1:c
        expect ready 0 unacked 2 delayed 1
        ack b => b!acked
        advance 299 => -
        advance 1 => c1:a
        ",
    );
}

#[test]
fn the_active_consumer_of_an_earlier_leader_stays_active() {
    check(
        "
        queue quorum sac
        restore a b
        consumer c1 prefetch=9 paused=window => active(c1)
        consumer c2 prefetch=9 paused=window
        hold-again c2 a
        resume c1 window => -
        resume c2 window => c2:b
        ",
    );
}
