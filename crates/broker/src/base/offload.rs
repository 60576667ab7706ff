//! Moves work on very many messages or queues off the shared threads.
//!
//! A queue runs on whichever thread has work for it. That thread also serves others: it may be the
//! one that polls all sockets, or the one that applies log entries for all queues.
//!
//! Keep this off frequent paths. The thread that takes over has a heap arena of its own, so each
//! hand-over leaves freed memory behind and faults in new pages.

use tokio::runtime::{Handle, RuntimeFlavor};

/// The number of messages or queues from which an operation takes milliseconds.
pub(crate) const MANY_MESSAGES: u64 = 10_000;

/// Runs `work` on this thread. If it is long, another thread takes over this thread's other tasks
/// meanwhile.
pub(crate) fn in_place<T>(messages: u64, work: impl FnOnce() -> T) -> T {
    if messages >= MANY_MESSAGES {
        blocking(work)
    } else {
        work()
    }
}

/// Runs `work`, which may wait, on this thread. Another thread takes over its other tasks meanwhile.
pub(crate) fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let has_others = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if Handle::try_current().is_ok_and(has_others) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// Runs `work` whose result the caller does not need. If it is long, it runs on the blocking pool.
pub(crate) fn in_background(
    runtime: Option<&Handle>,
    messages: u64,
    work: impl FnOnce() + Send + 'static,
) {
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
            let (served, receiver) = mpsc::channel();
            tokio::spawn(async move { served.send(()) });
            in_place(MANY_MESSAGES, || {
                receiver.recv_timeout(Duration::from_secs(20))
            })
        });
        assert_eq!(worked.await.unwrap(), Ok(()));
    }
}
