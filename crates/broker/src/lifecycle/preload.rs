//! After the start: takes in what the queues have on disk, one after the other, while the node serves.
//!
//! Knows queues as things that can be woken. A queue that somebody asks for first is taken in then.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::Mutex;

use crate::queue::Queue;
use crate::session::node::Node;

/// The thread that loads the queues, until it is done or the node stops.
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
            .spawn(move || warm(&node, &stop))?;
        *self.thread.lock() = Some(thread);
        Ok(())
    }

    /// Ends the thread; what it has not come to is left for the next start.
    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Release);
        let thread = self.thread.lock().take();
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the recovery thread panicked");
        }
    }
}

fn warm(node: &Node, stop: &AtomicBool) {
    let queues: Vec<Arc<Queue>> = node.all_queues();
    let started = Instant::now();
    for queue in &queues {
        // In pieces, so that whoever asks for the queue meanwhile waits for the rest only.
        while !stop.load(Ordering::Acquire) && queue.take_in_some() {}
        if stop.load(Ordering::Acquire) {
            return;
        }
        node.with_queue(queue, |after| queue.warm_up(node, after));
    }
    node.warming.end();
    let elapsed_ms = started.elapsed().as_millis() as u64;
    tracing::info!(queues = queues.len(), elapsed_ms, "queues recovered");
}
