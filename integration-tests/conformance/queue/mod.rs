//! Class queue: declaring, deleting, purging, and the effects of queue arguments.

mod arguments;
mod controls;
mod dead_letter;
mod declare;
mod delete;
mod equivalence;
mod expiry;
mod limits;
mod priority;
mod quorum;
mod races;
mod single_active;
mod stream;

use integration_tests::{Channel, QueueSpec, TestContext};

/// Most rules hold for both of these queue types.
const BOTH: [&str; 2] = ["classic", "quorum"];

/// Declares a durable queue of type `kind`, adjusted by `describe`. Returns a channel and the name.
fn queue_of(
    ctx: &TestContext,
    kind: &str,
    describe: impl FnOnce(QueueSpec) -> QueueSpec,
) -> (Channel, String) {
    let channel = ctx.channel();
    let queue = ctx.queue(kind);
    let spec = QueueSpec::durable(&queue).argument("x-queue-type", kind);
    channel.declare(&describe(spec));
    (channel, queue)
}
