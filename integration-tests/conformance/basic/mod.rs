//! Class basic: publishing, consuming, getting, settling.

mod ack;
mod cancel;
mod consume;
mod get;
mod pipelining;
mod prefetch;
mod publish;
mod recover;
mod reply_to;
mod requeue;
mod routing_keys;

use integration_tests::{Channel, QueueSpec, TestContext};

/// The two types that keep messages; most rules hold for both.
const BOTH: [&str; 2] = ["classic", "quorum"];

/// A durable queue of type `kind` that holds `texts`, and a channel to use it by.
fn filled(ctx: &TestContext, kind: &str, texts: &[&str]) -> (Channel, String) {
    let channel = ctx.channel();
    let queue = ctx.queue(kind);
    channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
    channel.put_all(&queue, texts);
    (channel, queue)
}
