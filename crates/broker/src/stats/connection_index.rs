//! Finds the open sessions of one client address or one vhost, and counts the clients and their
//! channels, without a pass over all sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use broker_core::VhostName;
use broker_core::metadata::ConnectionId;
use parking_lot::Mutex;

const FIRST: ConnectionId = ConnectionId(0);
const LAST: ConnectionId = ConnectionId(u64::MAX);

/// A session is added just before it is listed, and removed just after that ends. Looking up an id
/// from here can therefore fail.
#[derive(Default)]
pub(crate) struct ConnectionIndex {
    clients: Mutex<Clients>,
    by_vhost: Mutex<BTreeSet<(VhostName, ConnectionId)>>,
}

/// The sessions that are not internal.
#[derive(Default)]
struct Clients {
    /// The number of channels of each.
    by_peer: BTreeMap<(u16, IpAddr, ConnectionId), usize>,
    /// The sum of those numbers.
    channels: usize,
}

fn key(id: ConnectionId, peer: SocketAddr) -> (u16, IpAddr, ConnectionId) {
    (peer.port(), peer.ip(), id)
}

impl ConnectionIndex {
    /// Adds a session. `peer` is `None` for an internal one.
    pub(crate) fn add(&self, id: ConnectionId, peer: Option<SocketAddr>, vhost: &VhostName) {
        if let Some(peer) = peer {
            self.clients.lock().by_peer.insert(key(id, peer), 0);
        }
        self.by_vhost.lock().insert((vhost.clone(), id));
    }

    /// Removes a session. Its channels stop counting, even if they are still open.
    pub(crate) fn remove(&self, id: ConnectionId, peer: SocketAddr, vhost: &VhostName) {
        self.by_vhost.lock().remove(&(vhost.clone(), id));
        let Clients { by_peer, channels } = &mut *self.clients.lock();
        *channels -= by_peer.remove(&key(id, peer)).unwrap_or(0);
    }

    /// Changes the number of a client's channels, unless it has been removed.
    pub(crate) fn add_channels(&self, id: ConnectionId, peer: SocketAddr, change: isize) {
        let Clients { by_peer, channels } = &mut *self.clients.lock();
        if let Some(open) = by_peer.get_mut(&key(id, peer)) {
            *channels -= *open;
            *open = open.saturating_add_signed(change);
            *channels += *open;
        }
    }

    /// Returns the numbers of clients and of their channels.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let clients = self.clients.lock();
        (clients.by_peer.len(), clients.channels)
    }

    /// Returns the clients with this address, oldest first.
    pub(crate) fn of_peer(&self, peer: SocketAddr) -> Vec<ConnectionId> {
        let clients = self.clients.lock();
        let found = clients.by_peer.range(key(FIRST, peer)..=key(LAST, peer));
        found.map(|((.., id), _)| *id).collect()
    }

    /// Returns the sessions that were opened in a vhost of this name.
    pub(crate) fn of_vhost(&self, vhost: &VhostName) -> Vec<ConnectionId> {
        let keys = (vhost.clone(), FIRST)..=(vhost.clone(), LAST);
        let index = self.by_vhost.lock();
        index.range(keys).map(|(_, id)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn only_the_channels_of_listed_clients_count() {
        let (index, vhost) = (ConnectionIndex::default(), VhostName::new("/"));
        let [stays, leaves, internal] = [1, 2, 3].map(ConnectionId);
        index.add(stays, Some(peer(7)), &vhost);
        index.add(leaves, Some(peer(7)), &vhost);
        index.add(internal, None, &vhost);
        for id in [stays, stays, leaves, internal] {
            index.add_channels(id, peer(7), 1);
        }
        assert_eq!(index.counts(), (2, 3));
        index.remove(leaves, peer(7), &vhost);
        assert_eq!(index.counts(), (1, 2));
        for id in [stays, leaves, internal] {
            index.add_channels(id, peer(7), -1);
        }
        assert_eq!(index.counts(), (1, 1));
    }

    #[test]
    fn a_session_is_found_by_its_address_and_its_vhost_until_it_is_removed() {
        let (shop, mail) = (VhostName::new("shop"), VhostName::new("mail"));
        let [first, second, third] = [1, 2, 3].map(ConnectionId);
        let index = ConnectionIndex::default();
        index.add(first, Some(peer(7)), &shop);
        index.add(second, Some(peer(8)), &shop);
        index.add(third, Some(peer(7)), &mail);
        assert_eq!(index.of_peer(peer(7)), [first, third]);
        assert_eq!(index.of_vhost(&shop), [first, second]);
        index.remove(first, peer(7), &shop);
        assert_eq!(index.of_peer(peer(7)), [third]);
        assert_eq!(index.of_vhost(&shop), [second]);
    }
}
