//! What the commands show of dropped messages and of the default dead-letter queue.

use crate::support::TestServer;

/// Returns a broker on which a queue `work` without a dead-letter target has rejected a message.
fn after_rejection(kind: &str) -> TestServer {
    let server = TestServer::start();
    let declare = format!("declare queue work --type {kind} --arg x-dead-letter-exchange=nowhere");
    server.run(&declare).ok();
    server.run("publish -k work hello").ok();
    server.run("get work --ack discard").ok();
    server
}

#[test]
fn queue_why_and_doctor_show_an_unrequested_drop() {
    let server = after_rejection("classic --auto-delete true");
    let balance = "1 message entered: 0 present, 1 removed\n";
    let why = server.wait_for_output("queue why work", balance);
    let marked = "  dead_letter_unroutable  1  UNREQUESTED: dropped because";
    assert!(why.contains(marked), "{why}");
    server.wait_for_output("doctor", "queue 'work' in vhost '/' has dropped 1 message");
}

#[test]
fn the_redrive_that_the_problem_previews_returns_a_dead_letter_to_its_queue() {
    let server = after_rejection("quorum");
    let command = "sluicectl redrive --dry-run 'sluicemq.dead-letters' --vhost '/'";
    let risks = server.wait_for_output("doctor", command);
    assert!(!risks.contains("and no consumers"), "{risks}");
    let moved = server.run("redrive sluicemq.dead-letters --vhost /").ok();
    assert_eq!(moved, "1 of 1 message moved\n");
    server.run("wait empty sluicemq.dead-letters").ok();
    let returned = server.run("consume work --until-empty -o name").ok();
    assert_eq!(returned, "hello\n");
}

#[test]
fn no_policy_is_shown_for_the_default_dead_letter_queue() {
    let server = after_rejection("quorum");
    server.run("wait messages sluicemq.dead-letters").ok();
    server.run("declare policy bound --key max-length=5").ok();
    let why = |queue: &str| server.run(&format!("policy why {queue}")).ok();
    assert!(why("work").starts_with("policy: bound\n"));
    assert!(why("sluicemq.dead-letters").starts_with("policy: none\n"));
}

#[test]
fn a_redrive_follows_priorities_and_its_filters() {
    let server = TestServer::start();
    server.run("declare queue dead --type quorum").ok();
    server.run("declare queue work --type classic").ok();
    for (priority, kind) in [
        (1, "bill"),
        (2, "bill"),
        (9, "news"),
        (7, "bill"),
        (5, "bill"),
    ] {
        let properties = format!("--property priority={priority} --property type={kind}");
        server
            .run(&format!("publish -k dead {properties} {kind}{priority}"))
            .ok();
    }
    let redrive = |options: &str| {
        server
            .run(&format!("redrive dead --to work {options}"))
            .ok()
    };
    assert_eq!(redrive("--routing-key other"), "0 of 5 messages moved\n");
    assert_eq!(redrive("--priority 2"), "1 of 5 messages moved\n");
    assert_eq!(redrive("--type bill --limit 2"), "2 of 3 messages moved\n");
    assert_eq!(redrive("--routing-key dead"), "2 of 2 messages moved\n");
    let arrived = server.run("consume work --until-empty -o name").ok();
    assert_eq!(arrived, "bill2\nbill7\nbill5\nnews9\nbill1\n");
}
