//! Receives Ctrl-C and termination signals, including repeated ones.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Listens for SIGINT and SIGTERM. If a handler cannot be installed, that signal is never reported.
pub(crate) struct Interrupt {
    interrupts: Option<Signal>,
    terminations: Option<Signal>,
    was_received: bool,
}

impl Interrupt {
    pub(crate) fn listen() -> Self {
        Self {
            interrupts: signal(SignalKind::interrupt()).ok(),
            terminations: signal(SignalKind::terminate()).ok(),
            was_received: false,
        }
    }

    /// Waits for the next signal.
    pub(crate) async fn wait(&mut self) {
        tokio::select! {
            () = next(&mut self.interrupts) => {}
            () = next(&mut self.terminations) => {}
        }
        self.was_received = true;
    }

    /// Returns whether `wait` has seen a signal.
    pub(crate) fn was_received(&self) -> bool {
        self.was_received
    }
}

async fn next(signals: &mut Option<Signal>) {
    match signals {
        Some(signals) => {
            if signals.recv().await.is_none() {
                std::future::pending().await
            }
        }
        None => std::future::pending().await,
    }
}
