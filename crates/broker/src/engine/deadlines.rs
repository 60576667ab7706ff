//! The timer task, which runs each queue when its next deadline is due.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::TickGrid;
use tokio::time::Instant;

use super::Engine;
use crate::base::clock;
use crate::queue::timers::Timers;

/// The longest sleep, so that the task notices when its engine has been dropped.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Runs queues as they become due, until the engine is dropped. The task holds no strong reference
/// to the engine while it sleeps.
pub(crate) async fn run(timers: Arc<Timers>, engine: Weak<Engine>, grid: TickGrid) {
    let mut watch = clock::JumpDetector::new();
    loop {
        let Some(alive) = engine.upgrade() else {
            return;
        };
        let (now, has_jumped) = watch.poll();
        if has_jumped {
            tracing::warn!(
                "the system clock changed: restarted consumer timeouts and queue expiry timers; \
                 message TTLs follow the new time"
            );
            let context = &alive.context;
            context.over_all_queues(|| {
                let queues = context.queues.iter();
                queues.for_each(|queue| queue.on_clock_jump(context));
            });
        }
        for id in timers.take_due(now) {
            if let Some(queue) = alive.context.queue(id) {
                alive.with_queue(&queue, |deferred| {
                    queue.on_deadline(&alive.context, deferred)
                });
            }
        }
        timers.prune(alive.context.queues.len(), |id| alive.context.has_queue(id));
        drop(alive);
        // A queue with many messages to expire or drop is due again at once. Without this yield,
        // the runtime would never poll its sockets.
        tokio::task::yield_now().await;
        let wait = timers.next_deadline().map_or(SLEEP_MAX, |at| {
            Duration::from_millis(at.since(clock::now()).0).min(SLEEP_MAX)
        });
        let wake_at = grid.next(SLEEP_MAX).min(Instant::now() + wait);
        tokio::select! {
            () = timers.earliest_changed.notified() => {}
            () = tokio::time::sleep_until(wake_at) => {}
        }
    }
}
