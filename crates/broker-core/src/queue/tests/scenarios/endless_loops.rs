//! A message that is requeued endlessly waits in its place, and is ready to every other rule.

use crate::queue::tests::script::check;

/// Checks a script after `a` has begun to wait for a second, in a queue with these settings.
fn check_while_waiting(settings: &str, prefetch: u16, script: &str) {
    check(&format!(
        "
        queue quorum poison=none {settings}
        consumer c1 prefetch={prefetch}
        publish a acquired=200 => c1:a*(0,200)
        nack a => a^
        expect ready 1 unacked 0 delayed 0
        {script}
        "
    ));
}

#[test]
fn its_wait_ends_in_time_or_on_request() {
    let again = "c1:a*(0,201)";
    for script in [
        "advance 999 => -\nadvance 1",
        "retry-now",
        "settings isolate=no",
    ] {
        check_while_waiting("", 1, &format!("{script} => {again}"));
    }
    check_while_waiting("", 1, "get h1 => h1:a*(0,201)");
}

#[test]
fn the_end_of_its_consumer_ends_the_wait_and_does_not_count() {
    for end in ["cancel", "lose"] {
        let script = format!("consumer c2 => -\n{end} c1 => c2:a*(0,201)");
        check_while_waiting("", 1, &script);
    }
}

#[test]
fn it_keeps_its_credit_and_nothing_overtakes_it() {
    check_while_waiting("", 1, "publish b => -\nadvance 1000 => c1:a*(0,201)");
    check_while_waiting("", 2, "publish b => c1:a*(0,201) c1:b");
    check_while_waiting("", 1, "publish b => -\nconsumer c2 => c1:a*(0,201) c2:b");
}

#[test]
fn it_is_purged_and_expires() {
    check_while_waiting("", 1, "purge => a!purged\npublish b => c1:b");
    check_while_waiting("ttl=500", 1, "advance 500 => a!expired");
}

#[test]
fn a_length_limit_drops_only_what_the_consumer_would_not_have_had() {
    let script = "publish b => -\npublish c => b!maxlength\nexpect ready 2";
    check_while_waiting("max-length=1", 1, script);
    let script = "publish b => -\npublish c => c/overflow";
    check_while_waiting("max-length=1 overflow=reject-publish", 1, script);
}

#[test]
fn it_keeps_a_federated_queue_from_its_upstreams_only_like_a_delivery() {
    check_while_waiting("", 1, "expect wants-upstream 0");
    check_while_waiting("", 2, "expect wants-upstream 1");
}

#[test]
fn messages_that_are_requeued_together_return_together() {
    check(
        "
        queue quorum poison=none
        consumer c1 prefetch=2
        publish a acquired=200
        publish b acquired=101
        publish c => -
        nack a b => a^ b^
        advance 20 => c1:a*(0,201) c1:b*(0,102)
        ",
    );
}

#[test]
fn its_group_waits_behind_it_and_other_groups_do_not() {
    check(
        "
        queue quorum poison=none group-max-unacked=1
        enqueue a acquired=200
        enqueue b c d
        group 1 a b
        group 2 c d
        consumer c1 prefetch=1 => c1:a*(0,200)
        nack a => a^ c1:c
        ack c => c!acked c1:a*(0,201)
        nack a => a^ c1:d
        ack d => d!acked
        consumer c2 => -
        advance 1000 => c1:a*(0,202)
        ",
    );
}

#[test]
fn a_delay_grows_with_nacks_that_do_not_count_only_by_a_multiplier() {
    for (multiplier, second) in [("", 1_000), (",2000", 2_000)] {
        check(&format!(
            "
            queue quorum retry=all,1000,9000{multiplier}
            consumer c1
            publish a => c1:a
            nack a => a^+1000
            advance 1000 => c1:a*(0,1)
            nack a => a^+{second}
            retry-now => a^ c1:a*(0,2)
            "
        ));
    }
}
