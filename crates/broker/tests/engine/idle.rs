//! What queues and channels keep of the work that they had, in bytes that the test's own thread has asked for.

use tokio::runtime::Runtime;

use crate::client::{Client, id_of, open};
use crate::disk::page_out;

/// Each with a queue of its own.
const CLIENTS: usize = 200;
const BURST: usize = 1_000;

/// A transient queue does all its work on the caller's thread.
fn publish_a_burst(client: &mut Client, queue: &str) {
    let body = "a".repeat(200);
    for _ in 0..BURST {
        client.publish_transient("", queue, &body);
    }
    client.channel.end_turn();
}

/// The consumer stays.
async fn consume_the_burst(client: &mut Client, queue: &str) {
    client.consume(queue, "c", false).await;
    client.take_sent(BURST).await;
    client.channel.ack(0, true).unwrap();
    client.channel.release_buffers();
}

#[test]
fn idle_queues_and_channels_free_their_burst_buffers() {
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
        publish_a_burst(client, queue);
        runtime.block_on(consume_the_burst(client, queue));
    };
    // What the thread keeps for any queue is not counted.
    work_and_rest(&mut clients[0]);
    let kept = allocation_counter::measure(|| clients[1..].iter_mut().for_each(work_and_rest));
    let each = kept.bytes_current / CLIENTS as i64;
    assert!(each <= 9 << 10, "{each} bytes each");
}

#[test]
fn what_was_read_ahead_is_not_kept_by_a_queue_that_is_empty_or_has_no_consumer() {
    let (runtime, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let broker = runtime.block_on(open(dir.path()));
    let kept_after = |queue: &str, consume: fn(&mut Client, &Runtime, &str)| {
        let mut client = Client::connect(&broker);
        runtime.block_on(client.declare(queue, false, &[]));
        publish_a_burst(&mut client, queue);
        runtime.block_on(page_out(&broker, id_of(&broker, queue), 0));
        allocation_counter::measure(|| consume(&mut client, &runtime, queue)).bytes_current
    };
    let all = |client: &mut Client, runtime: &Runtime, queue: &str| {
        runtime.block_on(consume_the_burst(client, queue));
    };
    // What the thread keeps for any queue is not counted.
    kept_after("first", all);
    let emptied = kept_after("emptied", all);
    let left = kept_after("left", |client, runtime, queue| {
        client.channel.qos(0, 1).unwrap();
        runtime.block_on(client.consume(queue, "c", false));
        runtime.block_on(client.take_sent(1));
        runtime.block_on(client.channel.cancel("c"));
    });
    assert!(emptied.max(left) <= 16 << 10, "{emptied} and {left} bytes");
}
