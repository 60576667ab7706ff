//! The rare events of an open connection: shutdown, a failed outbox, the broker's signals and the
//! periodic tick.
//!
//! The reader task waits for them beside every read. They stay registered between its waits and are
//! polled only when one of them has woken the task, because registering costs more than handling a
//! small read.

use std::sync::Arc;
use std::time::Duration;

use broker::{Session, Signal};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::outbox::FrameOutbox;

/// The events, in the order of their precedence.
pub(crate) enum ControlEvent {
    Shutdown,
    OutboxFailed,
    Signal(Signal),
    Tick,
}

/// Yields the control events of one connection.
pub(crate) struct ControlEvents {
    /// Always holds one future, and polls it only after its waker was called.
    waiting: FuturesUnordered<BoxFuture<'static, (ControlEvent, EventSources)>>,
}

struct EventSources {
    shutdown: CancellationToken,
    outbox: Arc<FrameOutbox>,
    session: Arc<Session>,
    ticks: Interval,
}

impl ControlEvents {
    pub(crate) fn new(
        shutdown: CancellationToken,
        outbox: Arc<FrameOutbox>,
        session: Arc<Session>,
        tick_interval: Duration,
    ) -> Self {
        let mut ticks = tokio::time::interval_at(Instant::now() + tick_interval, tick_interval);
        // Avoid a burst of ticks after a long turn. Those checks would find no new input.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let sources = EventSources {
            shutdown,
            outbox,
            session,
            ticks,
        };
        let waiting = FuturesUnordered::from_iter([sources.next_event()]);
        Self { waiting }
    }

    /// Waits for the next event. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> ControlEvent {
        let next = self.waiting.next().await;
        let (event, sources) = next.expect("a completed future is replaced at once");
        self.waiting.push(sources.next_event());
        event
    }
}

impl EventSources {
    fn next_event(mut self) -> BoxFuture<'static, (ControlEvent, Self)> {
        Box::pin(async move {
            let event = tokio::select! {
                biased;
                () = self.shutdown.cancelled() => ControlEvent::Shutdown,
                () = self.outbox.wait_for_failure() => ControlEvent::OutboxFailed,
                signal = self.session.next_signal() => ControlEvent::Signal(signal),
                _ = self.ticks.tick() => ControlEvent::Tick,
            };
            (event, self)
        })
    }
}
