//! Tests with random input: no connection panics, every reply is well formed, every connection
//! ends, and other connections are unaffected.

#[path = "../../../fuzz/harnesses/connection.rs"]
mod script;

use std::assert_matches;

use amqp::protocol::AMQPClass;
use amqp::protocol::connection::AMQPMethod;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use tokio::runtime::Runtime;

use super::TestBroker;
use super::client::{Received, connection_close};

/// Sends a script on an open connection and reads until the connection closes. Returns the number
/// of replies.
async fn run_script(fixture: &TestBroker, data: &[u8]) -> usize {
    let (mut client, served) = fixture.connect();
    client.handshake().await;
    client.send(&script::octets(data)).await;
    client.send_method(0, connection_close()).await;
    // Complete any unfinished frame, with an invalid end byte.
    client.send(&vec![0; client.frame_max as usize + 8]).await;
    // `receive` checks that all replies are valid frames, valid methods and complete contents.
    let mut count = 0;
    loop {
        match client.receive().await {
            // After its `close-ok`, the server waits for the client to disconnect.
            Received::End
            | Received::Method(
                0,
                AMQPClass::Connection(AMQPMethod::Close(_) | AMQPMethod::CloseOk(_)),
            ) => break,
            _ => count += 1,
        }
    }
    drop(client);
    served.await.expect("a connection that does not panic");
    count
}

/// Asserts that another client is served normally.
async fn check_other_client(fixture: &TestBroker) {
    let mut bystander = fixture.open_channel().await;
    bystander.declare(1, "bystander").await;
    bystander.publish(1, "bystander", b"still here").await;
    let got = bystander.get(1, "bystander").await;
    assert_matches!(got, Received::GetOk { body, .. } if body == b"still here");
    bystander.close().await;
}

#[test]
fn random_input_does_not_affect_other_connections() {
    let runtime = Runtime::new().expect("a runtime");
    let fixture = runtime.block_on(TestBroker::new());
    let mut runner = TestRunner::new(Config::with_cases(200));
    let scripts = vec(any::<u8>(), 0..400);
    let outcome = runner.run(&scripts, |data| {
        runtime.block_on(async {
            run_script(&fixture, &data).await;
            check_other_client(&fixture).await;
        });
        Ok(())
    });
    outcome.expect("no script does harm");
}

#[test]
fn committed_scripts_get_replies_and_do_not_affect_other_connections() {
    let runtime = Runtime::new().expect("a runtime");
    let fixture = runtime.block_on(TestBroker::new());
    let dir = format!("{}/../fuzz/corpus/connection", env!("CARGO_MANIFEST_DIR"));
    let mut script_count = 0;
    let mut reply_count = 0;
    for entry in std::fs::read_dir(dir).expect("the folder exists") {
        let data = std::fs::read(entry.expect("an entry").path()).expect("a file");
        reply_count += runtime.block_on(run_script(&fixture, &data));
        script_count += 1;
    }
    runtime.block_on(check_other_client(&fixture));
    assert!(script_count >= 8, "{script_count} scripts");
    // Scripts that are refused at their first frame would test nothing.
    assert!(reply_count >= 4 * script_count, "{reply_count} answers");
}
