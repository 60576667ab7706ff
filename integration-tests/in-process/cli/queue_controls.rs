//! `sluicectl queue pause --for` and `sluicectl queue retry`.

use crate::support::TestServer;

#[test]
fn a_pause_shows_its_end_and_ends_by_itself() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    let paused = server.run("queue pause q --for 30m");
    assert!(paused.err.contains("paused for 30 min"), "{}", paused.err);
    assert!(server.run("show queue q").ok().contains("paused_until_ms"));
    server.run("queue pause q").ok();
    assert!(!server.run("show queue q").ok().contains("paused_until_ms"));

    assert!(
        server
            .run("queue pause q --for 30")
            .err
            .contains("add a unit")
    );
    let refusal = server.run("queue pause q --for 0s").fails_with(65);
    assert!(refusal.contains("must be a positive number"), "{refusal}");
    server.run("queue pause q --for 1ms").ok();
    server.wait_for_output("list queues --columns state -o csv", "running");
}

#[test]
fn a_retry_reports_how_many_messages_were_waiting() {
    let server = TestServer::start();
    server.run("declare queue q").ok();
    assert_eq!(
        server.run("queue retry q").ok(),
        "queue 'q': 0 messages retried\n"
    );
    assert_eq!(server.run("queue retry q -o csv").ok(), "retried\n0\n");
    server.run("queue retry none").fails_with(65);
    server.run("declare queue s --type stream").ok();
    let refusal = server.run("queue retry s").fails_with(65);
    assert!(refusal.contains("stream"), "{refusal}");
}
