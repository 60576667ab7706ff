//! [`Announced`], a value that every node has and sends to all others.

use std::collections::BTreeMap;
use std::fmt::Debug;

use cluster::NodeId;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::Sender;
use crate::replication::protocol::Wire;

/// What becomes of a peer's value when its link goes down.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnPeerDown {
    Forget,
    Keep,
}

/// This node's value, and the last one that each peer has sent. A message carries the whole value,
/// so repeating it is harmless and repairs any earlier loss.
pub(in crate::replication) struct Announced<T> {
    /// Locked while it is sent, so that an older value cannot overtake a newer one.
    own: Mutex<T>,
    peers: RwLock<BTreeMap<NodeId, T>>,
    message: fn(T) -> Wire,
    on_peer_down: OnPeerDown,
}

impl<T: Clone + Default + PartialEq> Announced<T> {
    pub(super) fn new(message: fn(T) -> Wire, on_peer_down: OnPeerDown) -> Self {
        Self {
            own: Mutex::default(),
            peers: RwLock::default(),
            message,
            on_peer_down,
        }
    }

    /// Replaces this node's value, and sends it to all peers if it has changed.
    pub(in crate::replication) fn set(&self, sender: &dyn Sender, value: &T) {
        self.replace(sender, &mut self.own.lock(), value);
    }

    /// Like `set`, for a copy of state that several threads announce. `read` runs under the lock,
    /// so that the last reading is also the last one sent.
    pub(super) fn refresh(&self, sender: &dyn Sender, read: impl FnOnce() -> T) {
        let mut own = self.own.lock();
        self.replace(sender, &mut own, &read());
    }

    /// Like `set`, for a value whose parts have different sources.
    pub(in crate::replication) fn update(&self, sender: &dyn Sender, change: impl FnOnce(&mut T)) {
        let mut own = self.own.lock();
        let mut value = own.clone();
        change(&mut value);
        self.replace(sender, &mut own, &value);
    }

    fn replace(&self, sender: &dyn Sender, own: &mut T, value: &T) {
        if *own != *value {
            own.clone_from(value);
            sender.broadcast(&(self.message)(value.clone()));
        }
    }

    pub(super) fn own(&self) -> T {
        self.own.lock().clone()
    }

    pub(super) fn receive(&self, from: NodeId, value: T) {
        self.peers.write().insert(from, value);
    }

    /// Returns the peers' values under a read lock.
    pub(in crate::replication) fn peers(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, T>> {
        self.peers.read()
    }
}

/// The operations that apply alike to announced values of all types.
pub(super) trait AnyAnnounced {
    /// Sends this node's value to a peer that may have missed or forgotten it.
    fn resend(&self, sender: &dyn Sender, to: NodeId);

    fn peer_down(&self, node: NodeId);

    /// Returns the value of each node as text. `me` is this node.
    fn describe(&self, me: NodeId) -> Vec<(NodeId, String)>;
}

impl<T: Clone + Debug> AnyAnnounced for Announced<T> {
    fn resend(&self, sender: &dyn Sender, to: NodeId) {
        let own = self.own.lock();
        sender.send(to, &(self.message)(own.clone()));
    }

    fn peer_down(&self, node: NodeId) {
        if self.on_peer_down == OnPeerDown::Forget {
            self.peers.write().remove(&node);
        }
    }

    fn describe(&self, me: NodeId) -> Vec<(NodeId, String)> {
        let mut values = self.peers.read().clone();
        values.insert(me, self.own.lock().clone());
        let as_text = |(node, value): (NodeId, T)| (node, format!("{value:?}"));
        values.into_iter().map(as_text).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Records what is sent to the peers 2 and 3.
    #[derive(Default)]
    struct Recorder(RefCell<Vec<(u64, bool)>>);

    impl Sender for Recorder {
        fn peers(&self) -> Vec<NodeId> {
            vec![NodeId(2), NodeId(3)]
        }

        fn send(&self, to: NodeId, message: &Wire) {
            let Wire::RunsLinks(value) = message else {
                panic!("unexpected {message:?}");
            };
            self.0.borrow_mut().push((to.0, *value));
        }
    }

    fn flag(on_peer_down: OnPeerDown) -> Announced<bool> {
        Announced::new(Wire::RunsLinks, on_peer_down)
    }

    #[test]
    fn a_value_is_sent_to_all_peers_only_when_it_changes() {
        let (flag, sent) = (flag(OnPeerDown::Forget), Recorder::default());
        flag.set(&sent, &false);
        assert!(sent.0.take().is_empty());
        flag.set(&sent, &true);
        assert_eq!(sent.0.take(), [(2, true), (3, true)]);
        flag.refresh(&sent, || true);
        assert!(sent.0.take().is_empty());
        flag.refresh(&sent, || false);
        assert_eq!(sent.0.take(), [(2, false), (3, false)]);
    }

    #[test]
    fn a_resend_goes_to_one_peer_and_includes_the_default() {
        let (flag, sent) = (flag(OnPeerDown::Keep), Recorder::default());
        flag.resend(&sent, NodeId(3));
        assert_eq!(sent.0.take(), [(3, false)]);
        flag.set(&Recorder::default(), &true);
        flag.resend(&sent, NodeId(2));
        assert_eq!(sent.0.take(), [(2, true)]);
    }

    #[test]
    fn a_value_outlives_the_link_of_its_peer_only_if_declared() {
        for (on_peer_down, left) in [(OnPeerDown::Forget, None), (OnPeerDown::Keep, Some(true))] {
            let flag = flag(on_peer_down);
            flag.receive(NodeId(2), true);
            flag.receive(NodeId(3), true);
            flag.peer_down(NodeId(2));
            let value_of = |node| flag.peers().get(&NodeId(node)).copied();
            assert_eq!((value_of(2), value_of(3)), (left, Some(true)));
        }
    }

    #[test]
    fn the_description_has_the_own_value_and_the_last_one_of_each_peer() {
        let flag = flag(OnPeerDown::Forget);
        flag.receive(NodeId(2), false);
        flag.receive(NodeId(2), true);
        let expected = [(1, "false"), (2, "true")];
        let expected = expected.map(|(node, text)| (NodeId(node), text.to_owned()));
        assert_eq!(flag.describe(NodeId(1)), expected);
    }
}
