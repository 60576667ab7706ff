//! The task that keeps a listener's consumers as the application wants them, and drains it.

use std::future::pending;
use std::time::Duration;

use metrics::Histogram;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::{Listener, Wanted};
use crate::activity::{Blocked, Cause};
use crate::connector::{CLOSE_TIMEOUT, Connector};
use crate::session::Session;
use crate::snapshot::ListenerState;
use crate::timing::Backoff;

/// Consumers that last this long reset the backoff. One that is lost at once must not.
const STABLE_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Supervisor {
    listener: Listener,
    connector: Connector,
    broker_extensions: bool,
    session: Option<Session>,
    backoff: Backoff,
    /// When the current state was entered.
    since: Instant,
    /// Accounts the time of every state but `Consuming`.
    blocked: Option<Blocked>,
    reconnect_seconds: Histogram,
}

impl Supervisor {
    pub(super) fn new(listener: Listener, connector: Connector, broker_extensions: bool) -> Self {
        let reconnect_seconds = listener.0.exporter.lock().histogram("reconnect_seconds");
        Self {
            blocked: Some(listener.0.dispatcher.activity.enter(Cause::Disconnected)),
            listener,
            backoff: connector.backoff,
            connector,
            broker_extensions,
            session: None,
            since: Instant::now(),
            reconnect_seconds,
        }
    }

    /// Runs the listener until it is drained. A failed start is reported after the cleanup.
    pub(super) async fn run(mut self, started: oneshot::Sender<Result<(), String>>) {
        let mut started = Some(started);
        let mut wanted = self.listener.0.wanted.subscribe();
        let failure = tokio::select! {
            failure = self.supervise(&mut started) => failure,
            _ = wanted.wait_for(|wanted| wanted.drain_until.is_some()) => {
                "it was shut down".into()
            }
        };
        if started.is_some() {
            self.listener.start_drain(Duration::ZERO);
        }
        self.drain(wanted).await;
        if let Some(started) = started {
            let _ = started.send(Err(failure));
        }
    }

    /// Returns only if the start fails.
    async fn supervise(
        &mut self,
        started: &mut Option<oneshot::Sender<Result<(), String>>>,
    ) -> String {
        if let Err(error) = self.listener.0.dispatcher.handlers.warmed().await {
            return error;
        }
        let mut requests = self.listener.0.wanted.subscribe();
        loop {
            let wanted = *requests.borrow_and_update();
            let mut result = self.apply(wanted).await;
            match &result {
                Err(error) if started.is_some() => return error.clone(),
                _ if wanted.paused => self.enter(ListenerState::Paused),
                Ok(()) => self.enter(ListenerState::Consuming),
                Err(_) => self.enter(ListenerState::Reconnecting),
            }
            self.listener
                .0
                .status
                .send_modify(|status| status.version = wanted.version);
            if let Some(started) = started.take() {
                let _ = started.send(Ok(()));
            }
            if result.is_ok() || wanted.paused {
                tokio::select! {
                    _ = requests.changed() => continue,
                    cause = self.consumer_lost() => result = Err(cause),
                }
            }
            self.enter(ListenerState::Reconnecting);
            let (error, delay) = (result.err(), self.backoff.next_delay());
            let listener = self.listener.name();
            tracing::warn!(listener, error, ?delay, "not consuming; will try again");
            self.listener.0.dispatcher.counts.lock().last_error = error;
            let _ = timeout(delay, requests.changed()).await;
        }
    }

    /// Makes one attempt to have the consumers that are wanted.
    async fn apply(&mut self, wanted: Wanted) -> Result<(), String> {
        match timeout(self.connector.timeout, self.adjust_consumers(wanted)).await {
            Ok(result) => result,
            Err(_) => {
                // What the broker has done on this connection is unknown.
                if let Some(session) = self.session.take() {
                    tokio::spawn(session.close());
                }
                Err(self.connector.timed_out())
            }
        }
    }

    async fn adjust_consumers(&mut self, wanted: Wanted) -> Result<(), String> {
        let shared = &self.listener.0;
        self.session.take_if(|session| !session.is_connected());
        if wanted.paused {
            if let Some(session) = &mut self.session {
                session.cancel().await;
            }
            return Ok(());
        }
        let session = match &mut self.session {
            Some(session) => session,
            None => {
                let dispatcher = shared.dispatcher.clone();
                let session = Session::open(dispatcher, &self.connector, self.broker_extensions);
                self.session.insert(session.await?)
            }
        };
        let prefetch = shared
            .dispatcher
            .scope
            .options
            .prefetch_for(wanted.handlers);
        let consuming = session.consume(&shared.queue, prefetch).await;
        consuming.map_err(|error| format!("failed to consume from {:?}: {error}", shared.queue))
    }

    async fn consumer_lost(&mut self) -> String {
        match &mut self.session {
            Some(session) => session.consumer_lost().await,
            None => pending().await,
        }
    }

    fn enter(&mut self, state: ListenerState) {
        let previous = self.listener.state();
        if state == previous {
            return;
        }
        let dispatcher = &self.listener.0.dispatcher;
        let lasted = self.since.elapsed();
        match (previous, state) {
            (ListenerState::Reconnecting, ListenerState::Consuming) => {
                dispatcher
                    .counts
                    .lock()
                    .reconnects
                    .record(lasted, &self.reconnect_seconds);
            }
            (ListenerState::Consuming, _) if lasted >= STABLE_AFTER => self.backoff.reset(),
            _ => {}
        }
        let cause = match state {
            ListenerState::Consuming => None,
            ListenerState::Starting | ListenerState::Reconnecting => Some(Cause::Disconnected),
            _ => Some(Cause::Paused),
        };
        self.blocked = cause.map(|cause| dispatcher.activity.enter(cause));
        self.since = Instant::now();
        tracing::info!(
            listener = self.listener.name(),
            ?state,
            "the listener changed its state"
        );
        self.listener
            .0
            .status
            .send_modify(|status| status.state = state);
    }

    async fn drain(&mut self, wanted: watch::Receiver<Wanted>) {
        self.enter(ListenerState::Draining);
        let dispatcher = self.listener.0.dispatcher.clone();
        dispatcher.draining.cancel();
        dispatcher.deliveries.close();
        let finish = async {
            if let Some(session) = &mut self.session {
                session.cancel().await;
            }
            dispatcher.deliveries.wait().await;
        };
        tokio::select! {
            biased;
            () = finish => {}
            () = drain_deadline(wanted) => {}
        }
        let unfinished = dispatcher.deliveries.len();
        dispatcher.aborting.cancel();
        if unfinished > 0 {
            let listener = self.listener.name();
            tracing::warn!(
                listener,
                unfinished,
                "the time for draining ran out; requeueing the rest"
            );
        }
        // A handler that blocks its thread, or a broker that does not read, must not stop the end.
        let settle = async {
            dispatcher.deliveries.wait().await;
            if let Some(session) = &self.session {
                session.settle_rest().await;
            }
        };
        let _ = timeout(CLOSE_TIMEOUT, settle).await;
        if let Some(session) = self.session.take() {
            session.close().await;
        }
        let _ = timeout(CLOSE_TIMEOUT, dispatcher.handlers.close()).await;
        dispatcher
            .scope
            .publisher
            .pool()
            .remove_listener(self.listener.name());
        self.listener
            .0
            .status
            .send_modify(|status| status.unfinished = unfinished);
        self.listener.export();
        self.enter(ListenerState::Stopped);
    }
}

/// Completes at the end of the time for draining, which a later request may bring forward.
async fn drain_deadline(mut wanted: watch::Receiver<Wanted>) {
    loop {
        let deadline = wanted
            .borrow_and_update()
            .drain_until
            .unwrap_or_else(Instant::now);
        tokio::select! {
            () = sleep_until(deadline) => return,
            Ok(()) = wanted.changed() => {}
        }
    }
}
