//! A message that waits for its next attempt is a ready message to nearly every other rule.

use crate::queue::tests::script::check;

/// Checks a script after the message `a` has failed twice, in a queue with these settings.
fn check_after_two_failures(settings: &str, script: &str) {
    check(&format!(
        "
        queue quorum isolate {settings}
        consumer c1 prefetch=1
        publish a => c1:a
        nack a => a^ c1:a*(0,1)
        nack a => a^
        expect ready 1 delayed 0
        {script}
        "
    ));
}

#[test]
fn it_is_delivered_after_its_wait_or_on_request() {
    check_after_two_failures("", "advance 100 => c1:a*(0,2)");
    check_after_two_failures("", "retry-now => c1:a*(0,2)");
    check_after_two_failures("", "settings isolate=no => c1:a*(0,2)");
    check_after_two_failures("", "get h1 => h1:a*(0,2)");
}

#[test]
fn it_is_purged() {
    check_after_two_failures("", "purge => a!purged");
}

#[test]
fn its_wait_stands_still_without_a_consumer_but_its_ttl_does_not() {
    let script = "
        close c1 => -
        advance 900 => -
        consumer c2 => -
        close c2 => -
        advance 200 => a!expired
        ";
    check_after_two_failures("ttl=1000", script);
}

#[test]
fn a_length_limit_drops_only_what_the_consumer_would_not_have_had() {
    let script = "
        enqueue b => -
        enqueue c => b!maxlength
        expect ready 2
        close c1 => a!maxlength
        ";
    check_after_two_failures("max-length=1", script);
}

#[test]
fn its_group_waits_behind_it() {
    check(
        "
        queue quorum isolate group-max-unacked=1
        enqueue a b c
        group 1 a b
        group 2 c
        consumer c1 prefetch=1 => c1:a
        nack a => a^ c1:c
        ack c => c!acked c1:a*(0,1)
        nack a => a^
        advance 100 => c1:a*(0,2)
        ack a => a!acked c1:b
        ",
    );
}

#[test]
fn a_delayed_retry_grows_with_failures_that_do_not_count_and_ends_on_request() {
    check(
        "
        queue quorum isolate retry=all,1000,9000
        consumer c1
        publish a => c1:a
        nack a => a^+1000
        advance 1000 => c1:a*(0,1)
        nack a => a^+2000
        retry-now => a^ c1:a*(0,2)
        ",
    );
}

#[test]
fn it_does_not_keep_a_federated_queue_from_its_upstreams() {
    check_after_two_failures("", "expect wants-upstream 1");
}

#[test]
fn the_discard_of_a_message_that_has_not_failed_ends_the_pause_of_an_outage() {
    let nacks = Vec::from_iter(('a'..='k').map(|name| format!("nack {name}"))).join("\n");
    check(&format!(
        "
        queue quorum isolate
        consumer c1 prefetch=20
        publish a b c d e f g h i j k l x
        {nacks}
        advance 1000 => -
        nack l => l^
        publish y => -
        discard a => a!discarded
        discard x => x!discarded c1:y
        "
    ));
}
