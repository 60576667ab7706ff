//! Black-box tests of flow control: what clients see of overfull queues and alarms, that memory
//! stays bounded if they ignore it, and that a crash keeps exactly the confirmed messages.

mod accounting;
mod bounded;
mod close;
mod crash;
mod dead_letters;
mod disk_limits;
mod hard_disk_limits;
mod hostile_memory;
mod in_flight;
mod largest;
mod many_clients;
mod object_memory;
mod pairs;
mod signals;
mod unconfirmed;
mod workers;

use integration_tests::{Channel, QueueSpec};

/// Declares a quorum queue that blocks its publishers above `capacity` messages.
fn declare(channel: &Channel, name: &str, capacity: i32, resume: i32) {
    let spec = QueueSpec::quorum(name)
        .argument("x-capacity-messages", capacity)
        .argument("x-flow-resume-messages", resume);
    channel.declare(&spec);
}
