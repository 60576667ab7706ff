//! The commands that look at a stream.

use crate::support::Stage;

#[test]
fn a_stream_is_read_with_peek_and_is_no_backlog_to_doctor() {
    let stage = Stage::set();
    stage.run("declare queue log --type stream").ok();
    stage.run("publish --key log hello --count 3").ok();
    assert_eq!(stage.run("peek log --offset 1 -o name").ok(), "1\n2\n");
    assert_eq!(stage.run("peek log --offset last -c 1 -o name").ok(), "2\n");
    let since = stage.run("peek log --time 2001-01-01T00:00:00Z").ok();
    assert!(since.starts_with("OFFSET"), "{since}");
    assert_eq!(stage.run("queue offsets log -o name").ok(), "");

    let risks = stage.run("doctor").ok();
    assert!(
        risks.contains("'log' in vhost '/' has no max-age"),
        "{risks}"
    );
    assert!(!risks.contains("and no consumers"), "{risks}");
}
