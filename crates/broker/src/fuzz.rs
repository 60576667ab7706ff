//! Fuzz harnesses for the broker's own formats. The targets in `crates/fuzz` call them.

pub use crate::format::fuzz as records;
pub use crate::replication::fuzz as wire;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutated_batches_and_queue_checkpoints_never_panic() {
        test_kit::mutation::check(records::run, &records::seeds(), 50_000);
    }

    #[test]
    fn mutated_cluster_messages_never_panic() {
        test_kit::mutation::check(wire::run, &wire::seeds(), 50_000);
    }
}
