//! Ensures that only the newest incoming stream of each node is read.
//!
//! A node that reconnects abandons what it sent on its old stream. Those frames may still be in a
//! relay or a buffer, and must not be delivered after frames that were sent later.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Links;
use crate::group::NodeId;

/// The incoming streams of all nodes.
#[derive(Default)]
pub(super) struct IncomingStreams {
    accepted: AtomicU64,
    /// Bounded by the number of nodes that know the secret.
    newest: Mutex<HashMap<NodeId, Arc<Mutex<NewestStream>>>>,
}

/// The newest stream of a node on which a frame has arrived.
#[derive(Default)]
struct NewestStream {
    number: u64,
    is_open: bool,
}

/// One incoming stream. Its start and end are reported to `Links`.
pub(super) struct IncomingStream {
    links: Weak<Links>,
    from: NodeId,
    number: u64,
    newest: Arc<Mutex<NewestStream>>,
}

impl IncomingStreams {
    /// Returns the sequence number of a new stream. Call it before the handshake: a node does not
    /// dial its next stream until the handshake is over, so the numbers follow its order.
    pub(super) fn next_number(&self) -> u64 {
        self.accepted.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Call when the first frame of a stream arrives. Ends any older stream of the same node.
    pub(super) fn begin(&self, links: &Arc<Links>, from: NodeId, number: u64) -> IncomingStream {
        let shared = Arc::clone(self.newest.lock().entry(from).or_default());
        let mut newest = shared.lock();
        if newest.number < number {
            if newest.is_open {
                links.incoming_ended(from);
            }
            let is_open = true;
            *newest = NewestStream { number, is_open };
            links.incoming_began(from);
        }
        drop(newest);
        IncomingStream {
            links: Arc::downgrade(links),
            from,
            number,
            newest: shared,
        }
    }
}

impl IncomingStream {
    /// Runs `receive` unless a newer stream has begun, and keeps one from beginning meanwhile. Returns
    /// whether it ran.
    pub(super) fn if_newest(&self, receive: impl FnOnce()) -> bool {
        let newest = self.newest.lock();
        (newest.number == self.number).then(receive).is_some()
    }
}

impl Drop for IncomingStream {
    fn drop(&mut self) {
        let mut newest = self.newest.lock();
        if newest.number == self.number
            && let Some(links) = self.links.upgrade()
        {
            newest.is_open = false;
            links.incoming_ended(self.from);
        }
    }
}
