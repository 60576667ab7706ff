//! The commands that look at a stream.

use crate::support::TestServer;

#[test]
fn a_stream_is_read_with_peek_and_is_no_backlog_to_doctor() {
    let server = TestServer::start();
    server.run("declare queue log --type stream").ok();
    server.run("publish --key log hello --count 3").ok();
    assert_eq!(server.run("peek log --offset 1 -o name").ok(), "1\n2\n");
    assert_eq!(
        server.run("peek log --offset last -c 1 -o name").ok(),
        "2\n"
    );
    let since = server.run("peek log --time 2001-01-01T00:00:00Z").ok();
    assert!(since.starts_with("OFFSET"), "{since}");
    assert_eq!(server.run("queue offsets log -o name").ok(), "");

    let risks = server.run("doctor").ok();
    assert!(
        risks.contains("'log' in vhost '/' has no max-age"),
        "{risks}"
    );
    assert!(!risks.contains("and no consumers"), "{risks}");
}
