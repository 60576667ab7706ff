//! A load that alternates between 100 and 5 requests in flight, with handlers that are slow to
//! create. The library's pool is compared with one that drops all idle handlers once a period.
//!
//! A period of 3 s stands for a minute, and the library's shrink settings are scaled alike.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use sluicemq_listener::{
    BoxError, Context, Handler, HandlerResult, ListenerOptions, Listeners, Message, Outcome,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::bare::{self, HANDLERS};
use crate::queue::Queue;

const TIME_SCALE: u32 = 20;
const PERIOD: Duration = Duration::from_secs(3);
/// The requests in flight in each period. The first period fills the pool and is not measured.
const LOADS: [usize; 5] = [HANDLERS, 5, HANDLERS, 5, HANDLERS];
/// The start of a period, in which a dip would show.
const EDGE: Duration = Duration::from_millis(500);
const CREATE_TIME: Duration = Duration::from_millis(200);
const MEAN_WORK_TIME: Duration = Duration::from_millis(20);
const WARM: usize = 2;

#[derive(Default)]
struct Counters {
    started: AtomicU64,
    completed: AtomicUsize,
    completion: Notify,
    created: AtomicU64,
    closed: AtomicU64,
}

struct Worker(Arc<Counters>);

impl Worker {
    async fn create(counters: Arc<Counters>) -> Self {
        sleep(CREATE_TIME).await;
        counters.created.fetch_add(1, Relaxed);
        Self(counters)
    }

    async fn work(&self) {
        // From 10 to 30 ms, so that the requests do not move in step.
        let millis = 10 + self.0.started.fetch_add(1, Relaxed) * 8 % 21;
        sleep(Duration::from_millis(millis)).await;
        self.0.completed.fetch_add(1, Relaxed);
        self.0.completion.notify_one();
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.closed.fetch_add(1, Relaxed);
    }
}

impl Handler for Worker {
    async fn on_message(&mut self, _: Message, _: Context) -> HandlerResult {
        self.work().await;
        Ok(Outcome::Ack)
    }
}

pub(crate) async fn compare(url: &str) -> Result<(), BoxError> {
    println!("\nLoad 100/5/100, periods of {PERIOD:?}, {CREATE_TIME:?} to create a handler");
    println!(
        "| Pool | Steady, per second | First {EDGE:?} after a rise | Dip | Created | Closed |"
    );
    println!("|---|---|---|---|---|---|");
    with_library(url).await?;
    with_purging_pool(url).await
}

async fn with_library(url: &str) -> Result<(), BoxError> {
    let queue = Queue::declare(url).await?;
    let counters = Arc::new(Counters::default());
    let mut options = ListenerOptions::concurrency(HANDLERS);
    let shrink = &mut options.handlers.shrink;
    shrink.after /= TIME_SCALE;
    shrink.interval /= TIME_SCALE;
    shrink.average_window /= TIME_SCALE;
    shrink.peak_window /= TIME_SCALE;
    let shared = counters.clone();
    let factory = move || {
        let counters = shared.clone();
        async move { Ok(Worker::create(counters).await) }
    };
    let listeners = Listeners::builder(url).app("bench").build().await?;
    listeners.listen_with(&queue.name, options, factory).await?;
    measure("Gradual shrinking", &queue, &counters).await?;
    listeners.shutdown().await;
    queue.delete().await
}

async fn with_purging_pool(url: &str) -> Result<(), BoxError> {
    let queue = Queue::declare(url).await?;
    let counters = Arc::new(Counters::default());
    let idle = Arc::new(Mutex::new(Vec::new()));
    let shared = (counters.clone(), idle.clone());
    let handler = move || {
        let (counters, idle) = shared.clone();
        async move {
            let pooled = idle.lock().pop();
            let worker = match pooled {
                Some(worker) => worker,
                None => Worker::create(counters).await,
            };
            worker.work().await;
            idle.lock().push(worker);
        }
    };
    let connection = bare::consume(url, &queue.name, handler).await?;
    let purging = tokio::spawn(async move {
        let mut next = Instant::now() + PERIOD / 2;
        loop {
            sleep_until(next).await;
            idle.lock().truncate(WARM);
            next += PERIOD;
        }
    });
    measure("Shrinking all at once", &queue, &counters).await?;
    purging.abort();
    connection.close(200, "OK".into()).await?;
    queue.delete().await
}

/// Applies the load and prints a row.
async fn measure(name: &str, queue: &Queue, counters: &Counters) -> Result<(), BoxError> {
    let mut published = 0;
    // Keeps `load` requests in flight for this long. Returns the completions per second.
    let mut run = async |load: usize, time: Duration| {
        let (end, before) = (Instant::now() + time, counters.completed.load(Relaxed));
        while Instant::now() < end {
            let missing = (counters.completed.load(Relaxed) + load).saturating_sub(published);
            queue.publish(missing).await?;
            published += missing;
            let _ = timeout_at(end, counters.completion.notified()).await;
        }
        Ok::<_, BoxError>((counters.completed.load(Relaxed) - before) as f64 / time.as_secs_f64())
    };
    run(LOADS[0], PERIOD).await?;
    let churn = || {
        (
            counters.created.load(Relaxed),
            counters.closed.load(Relaxed),
        )
    };
    let before = churn();
    let (mut edge, mut steady, mut rises) = (0.0, 0.0, 0.0);
    for &load in &LOADS[1..] {
        if load < HANDLERS {
            run(load, PERIOD).await?;
            continue;
        }
        // With any pool, completions lag behind a rise by the handling time.
        run(load, MEAN_WORK_TIME).await?;
        edge += run(load, EDGE).await?;
        steady += run(load, PERIOD - EDGE - MEAN_WORK_TIME).await?;
        rises += 1.0;
    }
    let (created, closed) = (churn().0 - before.0, churn().1 - before.1);
    let dip = (1.0 - edge / steady) * 100.0;
    let (edge, steady) = (edge / rises, steady / rises);
    println!("| {name} | {steady:.0} | {edge:.0} | {dip:.1} % | {created} | {closed} |");
    Ok(())
}
