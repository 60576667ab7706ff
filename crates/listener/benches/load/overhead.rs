//! The rate at which a full queue is emptied by a handler that does nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use sluicemq_listener::{BoxError, ListenerOptions, Listeners, Outcome};
use tokio::sync::Notify;

use crate::bare::{self, HANDLERS};
use crate::queue::Queue;

const MESSAGES: usize = 100_000;
const ROUNDS: usize = 7;

/// Measures the time from the first message to the last.
#[derive(Default)]
struct Stopwatch {
    handled: AtomicUsize,
    first: Mutex<Option<Instant>>,
    finished: Notify,
}

impl Stopwatch {
    fn count(&self) {
        match self.handled.fetch_add(1, Ordering::Relaxed) + 1 {
            1 => *self.first.lock() = Some(Instant::now()),
            MESSAGES => self.finished.notify_one(),
            _ => {}
        }
    }

    async fn rate(&self) -> f64 {
        self.finished.notified().await;
        let first = self
            .first
            .lock()
            .expect("the first message came before the last");
        MESSAGES as f64 / first.elapsed().as_secs_f64()
    }
}

pub(crate) async fn compare(url: &str) -> Result<(), BoxError> {
    let (mut bare, mut library) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        bare.push(with_lapin(url).await?);
        library.push(with_library(url).await?);
    }
    println!(
        "\nEmpty handler, {MESSAGES} messages, {ROUNDS} alternating rounds, messages per second"
    );
    println!("| Consumer | Median | Lowest | Highest |\n|---|---|---|---|");
    let bare = report("Bare lapin", bare);
    let library = report("sluicemq-listener", library);
    println!("Overhead: {:.1} %", (1.0 - library / bare) * 100.0);
    Ok(())
}

/// Prints a row and returns the median.
fn report(name: &str, mut rates: Vec<f64>) -> f64 {
    rates.sort_by(f64::total_cmp);
    let (lowest, median, highest) = (rates[0], rates[ROUNDS / 2], rates[ROUNDS - 1]);
    println!("| {name} | {median:.0} | {lowest:.0} | {highest:.0} |");
    median
}

async fn with_lapin(url: &str) -> Result<f64, BoxError> {
    let queue = Queue::declare(url).await?;
    queue.fill(MESSAGES).await?;
    let stopwatch = Arc::new(Stopwatch::default());
    let shared = stopwatch.clone();
    let handler = move || {
        let stopwatch = shared.clone();
        async move { stopwatch.count() }
    };
    let connection = bare::consume(url, &queue.name, handler).await?;
    let rate = stopwatch.rate().await;
    connection.close(200, "OK".into()).await?;
    queue.delete().await?;
    Ok(rate)
}

async fn with_library(url: &str) -> Result<f64, BoxError> {
    let queue = Queue::declare(url).await?;
    queue.fill(MESSAGES).await?;
    let stopwatch = Arc::new(Stopwatch::default());
    let shared = stopwatch.clone();
    let handler = move |_, _| {
        let stopwatch = shared.clone();
        async move {
            stopwatch.count();
            Ok(Outcome::Ack)
        }
    };
    let listeners = Listeners::builder(url).app("bench").build().await?;
    listeners
        .listen(&queue.name, ListenerOptions::concurrency(HANDLERS), handler)
        .await?;
    let rate = stopwatch.rate().await;
    listeners.shutdown().await;
    queue.delete().await?;
    Ok(rate)
}
