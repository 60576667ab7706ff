//! The messages that the end of a channel takes beyond the delivery limit.

use crate::queue::tests::script::check;

/// Checks a script after `a`, `b` and `c` have become suspects. `d` and `e` were never delivered.
fn check_with_suspects(script: &str) {
    check(&format!(
        "
        queue quorum delivery-limit=1
        publish a b c delivered=1 acquired=1
        publish d e
        consumer c0 prefetch=3
        lose c0 => a^ b^ c^
        {script}
        "
    ));
}

#[test]
fn they_are_tried_one_at_a_time_until_one_fails() {
    check_with_suspects(
        "
        consumer c1 prefetch=2 => c1:a*(2,2) c1:d
        ack a => a!acked c1:b*(2,2)
        lose c1 => d^ b!deliverylimit
        consumer c2 => c2:c*(2,2) c2:d*(1,1) c2:e
        ",
    );
}

#[test]
fn each_connection_has_one_place() {
    check_with_suspects(
        "
        consumer c1 prefetch=1 paused=window
        consumer c2 prefetch=1 paused=window
        same-connection c1 c2
        resume c1 window => c1:a*(2,2)
        resume c2 window => c2:d
        consumer c3 => c3:b*(2,2) c3:e
        ",
    );
}

#[test]
fn a_client_that_polls_gets_one_at_a_time_too() {
    check_with_suspects(
        "
        get h => h:a*(2,2)
        get h
        expect unacked 1
        ack a
        get h => h:b*(2,2)
        ",
    );
}

#[test]
fn a_nack_clears_only_the_suspect_that_it_names() {
    check(
        "
        queue quorum
        publish a b delivered=20 acquired=20
        consumer c0
        lose c0 => a^ b^
        consumer c1 => c1:a*(21,21)
        nack a => a^ c1:b*(21,21)
        nack b => b^ c1:a*(21,22) c1:b*(21,22)
        ",
    );
}

#[test]
fn a_long_delivery_holds_the_others_up_for_a_minute() {
    check_with_suspects(
        "
        consumer c1 => c1:a*(2,2) c1:d c1:e
        advance 59999 => -
        advance 1 => c1:b*(2,2) c1:c*(2,2)
        lose c1 => a!deliverylimit d^ e^ b^ c^
        ",
    );
}

#[test]
fn the_isolation_ends_when_they_are_removed() {
    check_with_suspects(
        "
        forget a b c
        consumer c1 => c1:d c1:e
        reject d e => d^ e^ c1:d*(1,1) c1:e*(1,1)
        ",
    );
}

#[test]
fn there_are_none_for_one_delivery_at_a_limit_of_zero_or_after_the_crash_of_a_node() {
    for (limit, messages, end, expected) in [
        (1, "a", "lose", "a!deliverylimit"),
        (0, "a b", "lose", "a!deliverylimit b!deliverylimit"),
        (1, "a b", "node-down", "a!deliverylimit b!deliverylimit"),
    ] {
        check(&format!(
            "
            queue quorum delivery-limit={limit}
            publish {messages} delivered={limit}
            consumer c1
            {end} c1 => {expected}
            "
        ));
    }
}

#[test]
fn a_channel_that_requeues_ahead_of_its_close_leaves_suspects_too() {
    check(
        "
        queue quorum delivery-limit=1
        publish a b delivered=1 acquired=1
        consumer c1
        cancel c1
        closing a b => a^ b^
        consumer c2 => c2:a*(2,2)
        ",
    );
}

#[test]
fn a_single_active_consumer_loses_the_oldest_at_once() {
    check(
        "
        queue quorum sac delivery-limit=1
        publish a b c delivered=1 acquired=1
        consumer c1
        consumer c2
        lose c1 => a!deliverylimit b^ c^ active(c2) c2:b*(2,2) c2:c*(2,2)
        ",
    );
}

#[test]
fn a_reject_beyond_the_limit_waits_for_an_older_delivery_or_the_close() {
    for (next, expected) in [
        ("ack a", "a!acked b!deliverylimit"),
        ("advance 999 => -\nadvance 1", "b!deliverylimit"),
        ("retry-now", "b!deliverylimit"),
        ("close c1", "b^ a^ c^"),
    ] {
        check(&format!(
            "
            queue quorum delivery-limit=1
            publish a
            publish b delivered=1 acquired=1
            publish c
            consumer c1 prefetch=2
            reject b => b^+1000 c1:c
            {next} => {expected}
            "
        ));
    }
}
