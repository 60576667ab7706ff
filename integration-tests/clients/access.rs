//! Access ends when it is withdrawn, and the default dead-letter queue does not lend it.

use integration_tests::{BrokerProcess, dead_letter_access, own_broker, withdrawn_access};

fn on_one_node(check: fn(&[&BrokerProcess])) {
    own_broker(|| check(&[&BrokerProcess::start()]));
}

#[test]
fn consumers_end_with_their_permission() {
    on_one_node(withdrawn_access::expect_consumers_end);
}

#[test]
fn imports_and_policy_files_withdraw_only_by_their_result() {
    on_one_node(withdrawn_access::expect_imports_and_files_apply);
}

#[test]
fn requeues_after_a_withdrawal_do_not_count() {
    on_one_node(withdrawn_access::expect_requeues_uncounted);
}

#[test]
fn a_consumer_that_races_with_a_withdrawal_ends() {
    on_one_node(withdrawn_access::expect_no_consumer_slips_through);
}

#[test]
fn a_shovel_stops_with_the_permission_of_its_author() {
    on_one_node(withdrawn_access::expect_shovel_follows_its_author);
}

#[test]
fn dead_letters_do_not_reach_a_user_who_may_not_read_their_source() {
    on_one_node(dead_letter_access::expect_narrow_reader_refused);
}

#[test]
fn tenants_and_administrators_consume_and_redrive_dead_letters() {
    on_one_node(dead_letter_access::expect_tenants_and_administrators_served);
}
