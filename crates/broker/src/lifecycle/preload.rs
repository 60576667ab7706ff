//! Loads the queues' segments in the background after startup, one queue at a time, while the node
//! already serves clients.
//!
//! A queue that is needed before its turn is loaded on demand (`queue::segments::lazy_load`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::Mutex;

use crate::queue::Queue;
use crate::session::node::Node;

/// Owns the thread that loads the queues. The thread runs until it is done or the node stops.
#[derive(Default)]
pub(crate) struct Preloader {
    stop: Arc<AtomicBool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Preloader {
    pub(crate) fn start(&self, node: &Node) -> std::io::Result<()> {
        let stop = Arc::clone(&self.stop);
        let node = node.clone();
        let thread = std::thread::Builder::new()
            .name("recovery".to_owned())
            .spawn(move || load_queues(&node, &stop))?;
        *self.thread.lock() = Some(thread);
        Ok(())
    }

    /// Stops the thread and waits for it. Queues that it has not reached are left for the next
    /// start.
    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Release);
        let thread = self.thread.lock().take();
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the recovery thread panicked");
        }
    }
}

fn load_queues(node: &Node, stop: &AtomicBool) {
    let queues: Vec<Arc<Queue>> = node.context().all_queues();
    let started = Instant::now();
    for queue in &queues {
        // Load in pieces, so that a caller that needs the queue meanwhile waits only for the
        // remainder.
        while !stop.load(Ordering::Acquire) && queue.load_some() {}
        if stop.load(Ordering::Acquire) {
            return;
        }
        node.engine.with_queue(queue, |deferred| {
            queue.finish_loading(node.context(), deferred)
        });
    }
    node.context().preload.finish();
    let elapsed_ms = started.elapsed().as_millis() as u64;
    tracing::info!(queues = queues.len(), elapsed_ms, "queues recovered");
}
