//! Of the streams that one node has opened to this one, only the newest is listened to.
//!
//! A node that takes another way gives up what it sent on the old one. That may still be under way, at a relay or in
//! a buffer, and must not arrive behind what was sent later. Knows streams by number; not sockets or frames.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Links;
use crate::group::NodeId;

/// All streams that were opened to this node.
#[derive(Default)]
pub(super) struct Streams {
    accepted: AtomicU64,
    /// Bounded by the nodes that know the secret.
    newest: Mutex<HashMap<NodeId, Arc<Mutex<Newest>>>>,
}

/// The newest stream of a node on which anything came.
#[derive(Default)]
struct Newest {
    number: u64,
    is_open: bool,
}

/// A stream of another node; tells when it begins and ends.
pub(super) struct Incoming {
    links: Weak<Links>,
    from: NodeId,
    number: u64,
    newest: Arc<Mutex<Newest>>,
}

impl Streams {
    /// To be drawn before the handshake: a node does not dial its next stream before that is over.
    pub(super) fn next_number(&self) -> u64 {
        self.accepted.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// The first frame of a stream has come: an older one of the same node ends here.
    pub(super) fn begin(&self, links: &Arc<Links>, from: NodeId, number: u64) -> Incoming {
        let shared = Arc::clone(self.newest.lock().entry(from).or_default());
        let mut newest = shared.lock();
        if newest.number < number {
            if newest.is_open {
                links.incoming_ended(from);
            }
            let is_open = true;
            *newest = Newest { number, is_open };
            links.incoming_began(from);
        }
        drop(newest);
        Incoming {
            links: Arc::downgrade(links),
            from,
            number,
            newest: shared,
        }
    }
}

impl Incoming {
    /// Runs `hear` unless a newer stream has begun, and none begins meanwhile. Answers whether it ran.
    pub(super) fn if_newest(&self, hear: impl FnOnce()) -> bool {
        let newest = self.newest.lock();
        (newest.number == self.number).then(hear).is_some()
    }
}

impl Drop for Incoming {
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
