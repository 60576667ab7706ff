//! Work on very many messages of one queue. Queues are run by whoever has work for them, and that thread serves
//! others as well: it may be the one that listens to all sockets, or the one that applies for all queues.
//!
//! Knows threads; not what the work is.

use tokio::runtime::{Handle, RuntimeFlavor};

/// From so many messages on, work takes milliseconds.
pub(crate) const MANY_MESSAGES: u64 = 10_000;

/// Does it here; if it is long, another thread takes over the connections of this one meanwhile.
pub(crate) fn in_place<T>(messages: u64, work: impl FnOnce() -> T) -> T {
    let has_others = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    match messages >= MANY_MESSAGES && Handle::try_current().is_ok_and(has_others) {
        true => tokio::task::block_in_place(work),
        false => work(),
    }
}

/// For work that nobody waits for here: if it is long, it is left to another thread.
pub(crate) fn aside(runtime: Option<&Handle>, messages: u64, work: impl FnOnce() + Send + 'static) {
    match runtime.filter(|_| messages >= MANY_MESSAGES) {
        Some(runtime) => drop(runtime.spawn_blocking(work)),
        None => work(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_of_the_only_thread_go_on_during_long_work() {
        let worked = tokio::spawn(async {
            let (served, heard) = mpsc::channel();
            tokio::spawn(async move { served.send(()) });
            in_place(MANY_MESSAGES, || {
                heard.recv_timeout(Duration::from_secs(20))
            })
        });
        assert_eq!(worked.await.unwrap(), Ok(()));
    }
}
