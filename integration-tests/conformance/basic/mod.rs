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

/// Most rules hold for both of these queue types.
const BOTH: [&str; 2] = ["classic", "quorum"];

/// Declares a durable queue of type `kind` that holds `texts`. Returns a channel and the name.
fn filled(ctx: &TestContext, kind: &str, texts: &[&str]) -> (Channel, String) {
    let channel = ctx.channel();
    let queue = ctx.queue(kind);
    channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
    channel.put_all(&queue, texts);
    (channel, queue)
}
