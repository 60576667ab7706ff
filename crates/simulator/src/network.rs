//! A simulated network. Its links delay, stall, lose and reorder frames, and can be cut in one
//! direction or both.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cluster::{Links, NodeId, Transport};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;

/// The loss, reordering and delay of all links.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LinkConditions {
    pub(crate) lost_per_mille: u32,
    pub(crate) reordered_per_mille: u32,
    pub(crate) delay_ms_max: u64,
    /// A fixed latency that is added to every frame.
    pub(crate) distance_ms: u64,
}

pub(crate) struct Network {
    state: Mutex<NetworkState>,
}

struct NetworkState {
    rng: StdRng,
    conditions: LinkConditions,
    /// The directions that drop all frames.
    cut: HashSet<(NodeId, NodeId)>,
    nodes: HashMap<NodeId, Weak<Links>>,
    /// The arrival time of the last frame in each direction, so that the next one does not overtake
    /// it.
    last_arrival: HashMap<(NodeId, NodeId), Instant>,
    /// Frames in transit with their sender and receiver, ordered by arrival time and then by send
    /// order.
    in_flight: BTreeMap<(Instant, u64), (NodeId, NodeId, Bytes)>,
    sent: u64,
}

impl Network {
    pub(crate) fn new(dice: StdRng, weather: LinkConditions) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(NetworkState {
                rng: dice,
                conditions: weather,
                cut: HashSet::new(),
                nodes: HashMap::new(),
                last_arrival: HashMap::new(),
                in_flight: BTreeMap::new(),
                sent: 0,
            }),
        })
    }

    /// Connects a node's links to the network.
    pub(crate) fn join(self: &Arc<Self>, links: &Arc<Links>) {
        let node = links.node();
        self.state.lock().nodes.insert(node, Arc::downgrade(links));
        links.connect(Arc::new(SimTransport {
            network: Arc::clone(self),
            node,
        }));
    }

    /// Disconnects a node. Frames in transit to it are lost.
    pub(crate) fn leave(&self, node: NodeId) {
        let others: Vec<_> = {
            let mut state = self.state.lock();
            state.nodes.remove(&node);
            state.in_flight.retain(|_, (_, to, _)| *to != node);
            state.nodes.values().filter_map(Weak::upgrade).collect()
        };
        for other in others {
            other.went_down(node);
        }
    }

    pub(crate) fn cut(&self, from: NodeId, to: NodeId) {
        self.state.lock().cut.insert((from, to));
    }

    /// Delays the frames that are sent in this direction from now on until `time` has passed.
    pub(crate) fn stall(&self, from: NodeId, to: NodeId, time: Duration) {
        let end = Instant::now() + time;
        let mut state = self.state.lock();
        let busy = state.last_arrival.entry((from, to)).or_insert(end);
        *busy = end.max(*busy);
    }

    /// Restores all cut links and stops losing frames.
    pub(crate) fn heal(&self) {
        let mut state = self.state.lock();
        state.cut.clear();
        state.conditions.lost_per_mille = 0;
    }

    fn send(self: &Arc<Self>, from: NodeId, to: NodeId, frame: Bytes) -> bool {
        let mut state = self.state.lock();
        if !state.nodes.contains_key(&to) {
            return false;
        }
        let LinkConditions {
            lost_per_mille,
            reordered_per_mille,
            delay_ms_max,
            distance_ms,
        } = state.conditions;
        let lost = state.rng.random_range(0..1000) < lost_per_mille;
        if lost || state.cut.contains(&(from, to)) {
            return true;
        }
        let delay = distance_ms + state.rng.random_range(0..=delay_ms_max);
        let mut at = Instant::now() + Duration::from_millis(delay);
        let busy = state.last_arrival.get(&(from, to)).copied().unwrap_or(at);
        if state.rng.random_range(0..1000) >= reordered_per_mille {
            at = at.max(busy);
        }
        state.last_arrival.insert((from, to), at.max(busy));
        state.sent += 1;
        let key = (at, state.sent);
        state.in_flight.insert(key, (from, to, frame));
        drop(state);
        let network = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep_until(at).await;
            network.deliver_next();
        });
        true
    }

    /// Delivers the earliest frame that is due. Timers with the same deadline fire in any order,
    /// but frames must keep theirs.
    fn deliver_next(&self) {
        let mut state = self.state.lock();
        let next = state.in_flight.first_entry();
        let Some(due) = next.filter(|next| next.key().0 <= Instant::now()) else {
            return;
        };
        let (from, to, frame) = due.remove();
        let is_cut = state.cut.contains(&(from, to));
        let links = state.nodes.get(&to).and_then(Weak::upgrade);
        drop(state);
        if let Some(links) = links.filter(|_| !is_cut) {
            links.receive(from, frame);
        }
    }
}

/// The transport of one node.
struct SimTransport {
    network: Arc<Network>,
    node: NodeId,
}

impl Transport for SimTransport {
    fn send(&self, to: NodeId, frame: Bytes) -> bool {
        self.network.send(self.node, to, frame)
    }

    fn is_up(&self, to: NodeId) -> bool {
        self.network.state.lock().nodes.contains_key(&to)
    }
}
