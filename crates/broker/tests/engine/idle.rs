//! What queues and channels keep of the work that they had, in bytes that the test's own thread has asked for.

use tokio::runtime::Runtime;

use crate::client::{Client, open};

/// Each with a queue of its own.
const CLIENTS: usize = 200;
const BURST: usize = 1_000;

/// A burst waits in a transient queue, which does all its work on the caller's thread, and is consumed.
async fn pass_a_burst(client: &mut Client, queue: &str) {
    for _ in 0..BURST {
        client.publish_transient("", queue, "a");
    }
    client.channel.end_turn();
    client.consume(queue, "c", false).await;
    client.left(BURST).await;
    client.channel.ack(0, true).unwrap();
    client.channel.end_turn();
    client.channel.cancel("c").await;
}

#[test]
fn neither_a_queue_nor_a_channel_at_rest_keeps_room_for_a_burst() {
    let (runtime, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let broker = runtime.block_on(open(dir.path()));
    let mut clients = Vec::from_iter((0..=CLIENTS).map(|number| {
        runtime.block_on(async {
            let (mut client, queue) = (Client::connect(&broker), format!("q{number}"));
            client.declare(&queue, false, &[]).await;
            (client, queue)
        })
    }));
    let work_and_rest = |(client, queue): &mut (Client, String)| {
        runtime.block_on(pass_a_burst(client, queue));
        client.channel.rest();
    };
    // What the thread keeps for any queue is not counted.
    work_and_rest(&mut clients[0]);
    let kept = allocation_counter::measure(|| clients[1..].iter_mut().for_each(work_and_rest));
    let each = kept.bytes_current / CLIENTS as i64;
    assert!(each <= 8 << 10, "{each} bytes each");
}
