//! Tells the federation links of a queue whether it wants messages from its upstreams.
//!
//! The signal is updated at the end of a turn, on the queue's leader. A queue that no link watches
//! has none.

use tokio::sync::watch;

use super::{Queue, QueueState};

/// The sending side of a queue's demand.
pub(super) struct DemandSignal {
    /// The value that was sent last. Reading it from `sender` would take a lock.
    is_wanted: bool,
    sender: watch::Sender<bool>,
}

impl DemandSignal {
    pub(super) fn set(&mut self, is_wanted: bool) {
        if std::mem::replace(&mut self.is_wanted, is_wanted) != is_wanted {
            self.sender.send_replace(is_wanted);
        }
    }
}

impl Queue {
    /// Returns a receiver that says whether the queue is empty while a consumer waits. On a node
    /// that does not lead the queue, that is never so. Returns `None` for a stream.
    pub(crate) fn watch_demand(&self) -> Option<watch::Receiver<bool>> {
        self.with_state_unloaded(|state| {
            let signal = state.clients.demand.get_or_insert_with(|| {
                Box::new(DemandSignal {
                    is_wanted: false,
                    sender: watch::Sender::new(false),
                })
            });
            let receiver = signal.sender.subscribe();
            state.update_demand();
            receiver
        })
    }
}

impl QueueState {
    /// Sends the current demand, or removes the signal if the last link has gone.
    #[cold]
    pub(super) fn update_demand(&mut self) {
        let is_wanted = self.machine.wants_upstream_messages();
        let signal = &mut self.clients.demand;
        signal.take_if(|signal| signal.sender.is_closed());
        if let Some(signal) = signal {
            signal.set(is_wanted);
        }
    }
}
