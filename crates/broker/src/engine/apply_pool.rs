//! Threads that enqueue the messages of a large batch into different queues at the same time.
//!
//! A standalone node has all its quorum queues in one group, so that a message for several queues is
//! written once. Without the pool, one thread would encode and write all their deliveries. A batch is
//! still applied whole before it is confirmed and before the next one begins.

use std::io;
use std::num::NonZeroUsize;

use parking_lot::Mutex;
use rayon_core::{ThreadPool, ThreadPoolBuilder};

use crate::client::outbox;

/// When and how the queues of a batch are served in parallel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParallelApply {
    /// The number of threads.
    pub threads: NonZeroUsize,
    /// A batch that enqueues fewer messages is not worth waking the threads.
    pub messages_min: usize,
}

impl ParallelApply {
    /// Returns the settings for a runtime with this many workers, or `None` if they leave no core idle.
    pub fn for_workers(workers: usize) -> Option<Self> {
        let threads = NonZeroUsize::new((workers / 2).min(8)).filter(|_| workers > 4)?;
        Some(Self {
            threads,
            messages_min: 32,
        })
    }
}

pub(crate) struct ApplyPool {
    threads: ThreadPool,
    pub(super) messages_min: usize,
}

impl ApplyPool {
    pub(crate) fn start(options: ParallelApply) -> io::Result<Self> {
        let threads = ThreadPoolBuilder::new()
            .num_threads(options.threads.get())
            .thread_name(|number| format!("apply-{number}"))
            .build();
        Ok(Self {
            threads: threads.map_err(io::Error::other)?,
            messages_min: options.messages_min,
        })
    }

    /// Runs `work` for each item, and returns what it has pushed, in any order. A panic in `work`
    /// continues on the calling thread.
    pub(super) fn run<T: Sync, R: Send>(
        &self,
        items: &[T],
        work: impl Fn(&T, &mut Vec<R>) + Sync,
    ) -> Vec<R> {
        let results = Mutex::new(Vec::new());
        let run_part = |part: &[T]| {
            let mut own = Vec::new();
            outbox::turn(|| part.iter().for_each(|item| work(item, &mut own)));
            results.lock().append(&mut own);
        };
        // Neighbours stay together, because queues that were declared together often share consumers.
        let part_len = items.len().div_ceil(self.threads.current_num_threads());
        self.threads.in_place_scope(|scope| {
            for part in items.chunks(part_len.max(1)) {
                scope.spawn(|_| run_part(part));
            }
        });
        results.into_inner()
    }
}
