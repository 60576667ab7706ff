//! On every node, access ends when it is withdrawn, and the default dead-letter queue does not lend it.

use integration_tests::{BrokerProcess, dead_letter_access, withdrawn_access};
use serde_json::json;

use crate::local_cluster::{NODES, SMALL, TestCluster, others};

fn on_three_nodes(check: fn(&[&BrokerProcess])) {
    let cluster = TestCluster::start();
    check(&[1, 2, 3].map(|number| cluster.node(number)));
}

#[test]
fn consumers_end_with_their_permission() {
    on_three_nodes(withdrawn_access::expect_consumers_end);
}

#[test]
fn imports_and_policy_files_withdraw_only_by_their_result() {
    on_three_nodes(withdrawn_access::expect_imports_and_files_apply);
}

#[test]
fn requeues_after_a_withdrawal_do_not_count() {
    on_three_nodes(withdrawn_access::expect_requeues_uncounted);
}

#[test]
fn a_consumer_that_races_with_a_withdrawal_ends() {
    on_three_nodes(withdrawn_access::expect_no_consumer_slips_through);
}

#[test]
fn a_shovel_stops_with_the_permission_of_its_author() {
    on_three_nodes(withdrawn_access::expect_shovel_follows_its_author);
}

#[test]
fn dead_letters_do_not_reach_a_user_who_may_not_read_their_source() {
    on_three_nodes(dead_letter_access::expect_narrow_reader_refused);
}

#[test]
fn tenants_and_administrators_consume_and_redrive_dead_letters() {
    on_three_nodes(dead_letter_access::expect_tenants_and_administrators_served);
}

#[test]
fn a_withdrawal_that_arrives_in_a_snapshot_closes_the_connection() {
    let cluster = TestCluster::of_nodes(NODES, &[SMALL[0], SMALL[1], "log.level=info"]);
    let leader = cluster.metadata_leader(1);
    let (http, paused) = (cluster.http(leader), cluster.node(others(leader)[0]));
    let user = withdrawn_access::USER;
    http.add_user(user, user, "", "", ".*");
    let (withdrawn, bystander) = (withdrawn_access::connect(paused), paused.channel());
    let has_installed = paused.watch_log("installing a snapshot");

    paused.pause();
    cluster.expect_missed(leader);
    http.delete(&format!("/api/permissions/%2F/{user}"));
    // Several times a small journal, so that the log no longer has the change.
    for round in 0..400 {
        let value = format!("{round}{}", "x".repeat(50_000));
        http.put("/api/global-parameters/filler", &json!({"value": value}));
    }
    paused.resume();
    withdrawn_access::expect_withdrawn(&withdrawn, "access to vhost '/'");
    assert!(has_installed(), "{}", cluster.logs());
    bystander.sync();
}
