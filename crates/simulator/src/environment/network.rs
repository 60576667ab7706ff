//! Connections between nodes that behave like TCP: bytes arrive in order and after a delay, wait
//! while packets are dropped, and are lost only with their connection.
//!
//! A connection has two *endpoints*, numbered `n` and `n ^ 1`. One thread moves the segments that
//! are due to their endpoints and wakes the tasks that wait for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use cluster::{LinkStream, Network, NetworkFuture, Securing};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::scheduler;
use super::shared::Shared;
use super::tap::Tap;

const PORT: u16 = 25672;
/// A writer waits while this many of its bytes are under way.
const WINDOW_BYTES: usize = 256 << 10;
/// The time to transmit one byte, at one gigabit per second.
const BYTE_TIME: Duration = Duration::from_nanos(8);
const CONNECT_RETRY_AFTER: Duration = Duration::from_secs(1);
/// A segment that is overdue by this much was dropped.
const DROPPED_AFTER: Duration = Duration::from_millis(1);
/// The longest time until dropped segments are sent again, once packets pass.
const RETRANSMIT_AFTER_MAX: Duration = Duration::from_millis(400);

/// What happens to the traffic from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkFault {
    /// Packets are dropped silently.
    Drop,
    /// Connections that the first node opens are reset and refused.
    Refuse,
    /// Packets take this much longer.
    Delay(Duration),
    /// The first connection that carries these bytes loses its packets from there on.
    HoldAt(&'static [u8]),
    /// The four bytes after these are overwritten once, in transit or by faulty memory, which precedes
    /// the checksum.
    DamageAfter(&'static [u8]),
}

/// What a node's machine does with packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum HostState {
    /// No process runs, so connections are refused.
    #[default]
    Idle,
    Listening,
    /// The process reads nothing.
    Paused,
    /// The machine does not answer.
    Off,
}

#[derive(Debug)]
enum Segment {
    Open,
    Data(Vec<u8>),
    /// Precedes the frame that the tap has looked for, and stops the connection.
    Breakpoint,
    Close,
    Reset,
}

#[derive(Debug, Default)]
struct Endpoint {
    node: u64,
    peer: u64,
    /// The segments on their way to this endpoint, each with its time of arrival.
    incoming: VecDeque<(Duration, Segment)>,
    incoming_bytes: usize,
    received: VecDeque<u8>,
    /// Since when its process has left received bytes unread.
    unread_since: Option<Duration>,
    is_closed: bool,
    is_peer_closed: bool,
    is_reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Debug, Default)]
struct Host {
    state: HostState,
    unaccepted: VecDeque<u64>,
    acceptor: Option<Waker>,
    /// The tasks to wake, as soon as the process is not paused.
    woken: Vec<Waker>,
}

#[derive(Debug, Default)]
struct State {
    /// The address on which the delivering thread waits.
    wake_address: usize,
    latency: Duration,
    hosts: BTreeMap<u64, Host>,
    /// The even ones have opened their connection.
    endpoints: BTreeMap<u64, Endpoint>,
    /// The endpoints that may have incoming segments. A paused node collects thousands of others.
    receiving: BTreeSet<u64>,
    next_endpoint: u64,
    faults: Vec<(u64, u64, LinkFault)>,
    /// The endpoint that gets nothing because of [`LinkFault::HoldAt`] or a breakpoint.
    held: Option<u64>,
    tap: Option<Tap>,
}

impl State {
    fn host(&mut self, node: u64) -> &mut Host {
        self.hosts.entry(node).or_default()
    }

    fn endpoint(&mut self, id: u64) -> &mut Endpoint {
        let endpoint = self.endpoints.get_mut(&id);
        endpoint.expect("both endpoints exist until both are closed")
    }

    fn drops(&self, from: u64, to: u64) -> bool {
        let is_off = |node| self.hosts.get(node).map(|host| host.state) == Some(HostState::Off);
        self.faults.contains(&(from, to, LinkFault::Drop)) || is_off(&from) || is_off(&to)
    }

    fn travel_time(&self, from: u64, to: u64) -> Duration {
        let delays = self.faults.iter().filter_map(|fault| match *fault {
            (a, b, LinkFault::Delay(delay)) if (a, b) == (from, to) => Some(delay),
            _ => None,
        });
        self.latency.mul_f64(rand::random_range(0.5..1.5)) + delays.sum::<Duration>()
    }

    fn starts_hold(&self, from: u64, to: u64, bytes: &[u8]) -> bool {
        self.faults.iter().any(|fault| match *fault {
            (a, b, LinkFault::HoldAt(mark)) if (a, b) == (from, to) => {
                bytes.windows(mark.len()).any(|own| own == mark)
            }
            _ => false,
        })
    }

    fn damage(&mut self, from: u64, to: u64, bytes: &mut [u8]) {
        self.faults.retain(|fault| {
            if let (a, b, LinkFault::DamageAfter(mark)) = *fault
                && (a, b) == (from, to)
                && let Some(at) = bytes.windows(mark.len()).position(|own| own == mark)
                && let Some(next) = bytes[at + mark.len()..].first_chunk_mut()
            {
                *next = [u8::MAX; 4];
                if rand::random() {
                    super::tap::renew_checksums(bytes);
                }
                return false;
            }
            true
        });
    }

    /// Sends bytes, with a breakpoint before the tap's target.
    fn write(&mut self, from: u64, bytes: &[u8]) {
        let Endpoint { node, peer, .. } = *self.endpoint(from);
        let target = self
            .tap
            .as_mut()
            .and_then(|tap| tap.read(node, peer, bytes));
        let (before, rest) = bytes.split_at(target.unwrap_or(bytes.len()));
        self.send(from, Segment::Data(before.to_vec()));
        if target.is_some() {
            self.tap = None;
            self.send(from, Segment::Breakpoint);
            self.send(from, Segment::Data(rest.to_vec()));
        }
    }

    /// Sends a segment from an endpoint to its peer.
    fn send(&mut self, from: u64, mut segment: Segment) {
        let Endpoint { node, peer, .. } = *self.endpoint(from);
        if let Segment::Data(bytes) = &mut segment {
            self.damage(node, peer, bytes);
        }
        let earliest = scheduler::now() + self.travel_time(node, peer);
        if let Segment::Data(bytes) = &segment
            && self.held.is_none()
            && self.starts_hold(node, peer, bytes)
        {
            self.held = Some(from ^ 1);
        }
        let to = self.endpoint(from ^ 1);
        let bytes = match &segment {
            Segment::Data(bytes) => bytes.len(),
            _ => 0,
        };
        let previous = to.incoming.back().map_or(earliest, |(at, _)| *at);
        let arrival = earliest.max(previous) + BYTE_TIME * bytes as u32;
        to.incoming.push_back((arrival, segment));
        to.incoming_bytes += bytes;
        self.receiving.insert(from ^ 1);
        scheduler::wake_at(self.wake_address, arrival);
    }

    fn close(&mut self, id: u64) {
        let endpoint = self.endpoint(id);
        (endpoint.is_closed, endpoint.reader, endpoint.writer) = (true, None, None);
        if self.endpoint(id ^ 1).is_closed {
            self.endpoints.remove(&id);
            self.endpoints.remove(&(id ^ 1));
        } else {
            self.send(id, Segment::Close);
        }
    }

    fn wake(&mut self, id: u64, task: fn(&mut Endpoint) -> &mut Option<Waker>) {
        let endpoint = self.endpoint(id);
        let (node, waker) = (endpoint.node, task(endpoint).take());
        self.host(node).woken.extend(waker);
    }

    fn reset(&mut self, id: u64) {
        self.endpoint(id).is_reset = true;
        self.wake(id, |endpoint| &mut endpoint.reader);
        self.wake(id, |endpoint| &mut endpoint.writer);
    }

    /// Hands the first incoming segment to its endpoint.
    fn receive(&mut self, id: u64) {
        let endpoint = self.endpoint(id);
        let (node, is_closed) = (endpoint.node, endpoint.is_closed);
        match endpoint.incoming.pop_front().map(|(_, segment)| segment) {
            Some(Segment::Data(bytes)) => {
                endpoint.incoming_bytes -= bytes.len();
                endpoint.received.extend(&bytes);
                endpoint.unread_since.get_or_insert(scheduler::now());
                self.wake(id ^ 1, |endpoint| &mut endpoint.writer);
                if is_closed {
                    self.send(id, Segment::Reset);
                }
            }
            Some(Segment::Open) if !is_closed => {
                let host = self.host(node);
                host.unaccepted.push_back(id);
                host.woken.extend(host.acceptor.take());
            }
            Some(Segment::Breakpoint) => self.held = Some(id),
            Some(Segment::Close) => endpoint.is_peer_closed = true,
            Some(Segment::Reset) => self.reset(id),
            Some(Segment::Open) | None => {}
        }
        self.wake(id, |endpoint| &mut endpoint.reader);
    }

    /// Returns the time of the next arrival and its endpoint.
    fn next_arrival(&mut self) -> Option<(Duration, u64)> {
        let has_incoming = |endpoint: &Endpoint| !endpoint.incoming.is_empty();
        self.receiving
            .retain(|id| self.endpoints.get(id).is_some_and(has_incoming));
        let arrivals = self.receiving.iter().filter_map(|id| {
            let endpoint = &self.endpoints[id];
            let (at, _) = endpoint.incoming.front()?;
            let is_dropped = self.held == Some(*id) || self.drops(endpoint.peer, endpoint.node);
            (!is_dropped).then_some((*at, *id))
        });
        arrivals.min()
    }

    /// Delivers the segments that are due. Returns the tasks to wake and the time to the next one.
    fn deliver(&mut self) -> (Vec<Waker>, Option<Duration>) {
        let now = scheduler::now();
        let next = loop {
            match self.next_arrival() {
                Some((at, id)) if at <= now => self.receive(id),
                next => break next.map(|(at, _)| at - now),
            }
        };
        let hosts = self.hosts.values_mut();
        let running = hosts.filter(|host| host.state == HostState::Listening);
        (
            running.flat_map(|host| host.woken.drain(..)).collect(),
            next,
        )
    }

    /// Delays the segments that were dropped, and lets the delivering thread look at all again.
    fn on_conditions_changed(&mut self) {
        let now = scheduler::now();
        for endpoint in self.endpoints.values_mut() {
            let first = endpoint.incoming.front_mut();
            if let Some((at, _)) = first.filter(|(at, _)| *at + DROPPED_AFTER < now) {
                *at = now + rand::random_range(Duration::ZERO..RETRANSMIT_AFTER_MAX);
            }
        }
        scheduler::wake_at(self.wake_address, now);
    }

    fn open_endpoints(&self, which: impl Fn(u64, &Endpoint) -> bool) -> Vec<u64> {
        let endpoints = self.endpoints.iter();
        let found = endpoints.filter(|(id, endpoint)| !endpoint.is_closed && which(**id, endpoint));
        found.map(|(id, _)| *id).collect()
    }

    /// Returns the endpoint of a new connection, or `None` if the attempt gets no answer.
    fn connect(&mut self, from: u64, to: u64) -> Option<io::Result<u64>> {
        if self.drops(from, to) || self.drops(to, from) {
            return None;
        }
        if self.host(to).state == HostState::Idle
            || self.faults.contains(&(from, to, LinkFault::Refuse))
        {
            return Some(Err(ErrorKind::ConnectionRefused.into()));
        }
        let id = self.next_endpoint;
        self.next_endpoint += 2;
        for (id, node, peer) in [(id, from, to), (id ^ 1, to, from)] {
            let endpoint = Endpoint {
                node,
                peer,
                ..Endpoint::default()
            };
            self.endpoints.insert(id, endpoint);
        }
        self.send(id, Segment::Open);
        Some(Ok(id))
    }
}

/// The network between all nodes. Clones are the same network.
#[derive(Clone, Debug)]
pub(crate) struct SimulatedNetwork(Arc<Shared<State>>);

impl SimulatedNetwork {
    /// Starts a network on which a packet takes `latency` on average.
    pub(crate) fn start(latency: Duration) -> Self {
        let state = Arc::new(Shared::<State>::default());
        let wake_address = Arc::as_ptr(&state).addr();
        state.with(|state| (state.latency, state.wake_address) = (latency, wake_address));
        let network = Self(Arc::clone(&state));
        std::thread::spawn(move || {
            loop {
                let (woken, next) = state.with(State::deliver);
                if woken.is_empty() {
                    scheduler::wait(wake_address, next);
                }
                woken.into_iter().for_each(Waker::wake);
            }
        });
        network
    }

    /// Returns the access of a node to the network.
    pub(crate) fn interface(&self, node: u64) -> Arc<dyn Network> {
        let network = self.clone();
        Arc::new(Interface { network, node })
    }

    /// Changes the state of a machine. `Idle` and `Off` end its process, and so its connections.
    pub(crate) fn set_host(&self, node: u64, to: HostState) {
        self.0.with(|state| {
            if matches!(to, HostState::Idle | HostState::Off) {
                *state.host(node) = Host::default();
                for id in state.open_endpoints(|_, endpoint| endpoint.node == node) {
                    state.close(id);
                }
            }
            if to == HostState::Off {
                let is_unopened = |_, endpoint: &Endpoint| {
                    endpoint.peer == node
                        && matches!(endpoint.incoming.front(), Some((_, Segment::Open)))
                };
                for id in state.open_endpoints(is_unopened) {
                    state.close(id);
                }
                // The peers learn of the end only when they send to the restarted machine.
                let endpoints = state.endpoints.values_mut();
                for endpoint in endpoints.filter(|endpoint| endpoint.peer == node) {
                    endpoint.incoming.clear();
                    endpoint.incoming_bytes = 0;
                }
            }
            state.host(node).state = to;
            state.on_conditions_changed();
        });
    }

    /// Starts a fault of the traffic from one node to another.
    pub(crate) fn add_fault(&self, from: u64, to: u64, fault: LinkFault) {
        self.0.with(|state| {
            state.faults.push((from, to, fault));
            if fault == LinkFault::Refuse {
                let is_refused = |id: u64, endpoint: &Endpoint| match id & 1 {
                    0 => (endpoint.node, endpoint.peer) == (from, to),
                    _ => (endpoint.node, endpoint.peer) == (to, from),
                };
                for id in state.open_endpoints(is_refused) {
                    state.reset(id);
                }
            }
            state.on_conditions_changed();
        });
    }

    /// Ends a fault that `add_fault` has started.
    pub(crate) fn remove_fault(&self, from: u64, to: u64, fault: LinkFault) {
        self.0.with(|state| {
            let mut faults = state.faults.iter();
            if let Some(at) = faults.position(|found| *found == (from, to, fault)) {
                state.faults.remove(at);
            }
            state
                .held
                .take_if(|_| matches!(fault, LinkFault::HoldAt(_)));
            state.on_conditions_changed();
        });
    }

    /// Installs or removes the tap. Returns the previous one, unless that has found its target.
    pub(crate) fn replace_tap(&self, tap: Option<Tap>) -> Option<Tap> {
        self.0.with(|state| std::mem::replace(&mut state.tap, tap))
    }

    /// If the tap's target is about to arrive, returns its sender and its receiver, and lets it
    /// travel on for a moment.
    pub(crate) fn take_breakpoint(&self) -> Option<(u64, u64)> {
        self.0.with(|state| {
            let endpoint = state.endpoints.get_mut(&state.held.take()?)?;
            let arrival = scheduler::now() + DROPPED_AFTER;
            endpoint.incoming.front_mut()?.0 = arrival;
            scheduler::wake_at(state.wake_address, arrival);
            Some((endpoint.peer, endpoint.node))
        })
    }

    /// Returns for how long a connection to this node has not been read, at most.
    pub(crate) fn unread_time(&self, peer: u64) -> Duration {
        self.0.with(|state| {
            let endpoints = state.endpoints.values();
            let open = endpoints.filter(|own| own.peer == peer && !own.is_closed);
            let since = open.filter_map(|own| own.unread_since).min();
            since.map_or(Duration::ZERO, |since| scheduler::now() - since)
        })
    }

    /// Returns whether each of the nodes has exactly one connection to each other, so that no
    /// link is relayed or about to be replaced.
    pub(crate) fn is_full_mesh(&self, nodes: &[u64]) -> bool {
        let is_inside = |own: &Endpoint| nodes.contains(&own.node) && nodes.contains(&own.peer);
        self.0.with(|state| {
            let endpoints = state.endpoints.iter();
            let dialers = endpoints.filter(|(id, own)| *id & 1 == 0 && is_inside(own));
            let pairs: BTreeSet<_> = dialers.map(|(_, own)| (own.node, own.peer)).collect();
            let open = state.open_endpoints(|_, own| !own.is_reset && is_inside(own));
            pairs.len() == nodes.len() * (nodes.len() - 1) && open.len() == 2 * pairs.len()
        })
    }
}

/// Returns the address of a node.
pub(crate) fn address_of(node: u64) -> SocketAddr {
    (Ipv4Addr::new(192, 0, 2, node as u8), PORT).into()
}

#[derive(Debug)]
struct Interface {
    network: SimulatedNetwork,
    node: u64,
}

impl Interface {
    fn stream(&self, id: u64) -> Box<dyn LinkStream> {
        let network = self.network.clone();
        Box::new(Stream { network, id })
    }
}

impl Network for Interface {
    /// The links start no TLS, because the taps and the faults read their frames.
    fn is_encrypted(&self) -> bool {
        true
    }

    fn resolve<'a>(&'a self, address: &'a str) -> NetworkFuture<'a, Vec<SocketAddr>> {
        Box::pin(async move { Ok(vec![address.parse().map_err(io::Error::other)?]) })
    }

    fn connect<'a>(&'a self, address: SocketAddr, _host: &'a str) -> Securing<'a> {
        Box::pin(async move {
            let to = (1..=u8::MAX.into()).find(|node| address_of(*node) == address);
            let (from, to) = (self.node, to.ok_or(ErrorKind::HostUnreachable)?);
            let state = &self.network.0;
            let there = state.with(|state| state.travel_time(from, to));
            tokio::time::sleep(there + state.with(|state| state.travel_time(to, from))).await;
            loop {
                match state.with(|state| state.connect(from, to)) {
                    Some(id) => return Ok(self.stream(id?)),
                    None => tokio::time::sleep(CONNECT_RETRY_AFTER).await,
                }
            }
        })
    }

    fn accept(&self) -> NetworkFuture<'_, (Securing<'static>, SocketAddr)> {
        Box::pin(poll_fn(|context| {
            self.network.0.with(|state| {
                let host = state.host(self.node);
                let Some(id) = host.unaccepted.pop_front() else {
                    host.acceptor = Some(context.waker().clone());
                    return Poll::Pending;
                };
                let stream: Securing<'static> = Box::pin(std::future::ready(Ok(self.stream(id))));
                Poll::Ready(Ok((stream, address_of(state.endpoint(id).peer))))
            })
        }))
    }
}

struct Stream {
    network: SimulatedNetwork,
    id: u64,
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.network.0.with(|state| {
            let endpoint = state.endpoint(self.id);
            if endpoint.is_reset {
                return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
            }
            if endpoint.received.is_empty() && !endpoint.is_peer_closed {
                endpoint.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            let (bytes, _) = endpoint.received.as_slices();
            let count = bytes.len().min(into.remaining());
            into.put_slice(&bytes[..count]);
            endpoint.received.drain(..count);
            endpoint.unread_since = (!endpoint.received.is_empty()).then(scheduler::now);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.network.0.with(|state| {
            if state.endpoint(self.id).is_reset {
                return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
            }
            let window = WINDOW_BYTES - state.endpoint(self.id ^ 1).incoming_bytes;
            if window == 0 {
                state.endpoint(self.id).writer = Some(context.waker().clone());
                return Poll::Pending;
            }
            let count = bytes.len().min(window);
            state.write(self.id, &bytes[..count]);
            Poll::Ready(Ok(count))
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &self.network.0;
        state.with(|state| state.send(self.id, Segment::Close));
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.network.0.with(|state| state.close(self.id));
    }
}
