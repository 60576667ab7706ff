//! Decides when this node gives up on another, and when it is out of service itself.
//!
//! Leaders are elected within a second or two, but the state of a node's clients lasts as long as its
//! *epoch* (`broker_core::metadata::Epoch`). The metadata leader ends the epoch of a node that has
//! restarted, refuses connections, or has been silent for `ClusterOptions::node_timeout`. Each node then
//! ends its session with that node, which frees what its clients held.
//!
//! A node whose epoch has ended, or that has lacked a majority for as long, is *out of service*. It
//! closes the connections that the others have given up on, and begins its next epoch.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::{Epoch, EpochChange, MetadataChange};
use cluster::NodeId;
use cluster::ReplicaGroup;
use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, timeout};

use super::lease::Lease;
use super::local_node::LocalNode;
use crate::metadata::ProposalResult;

/// A node is gone once all attempts to connect have been refused for this long. One reset is not.
const REFUSED_TIME: Duration = Duration::from_millis(250);
/// The most that one tick adds to a silence, because a paused process was not listening.
const STEP_MAX: Duration = Duration::from_millis(250);
/// The time in which a node that is back attaches its consumers again.
const REATTACH_TIME: Duration = Duration::from_secs(2);
/// The least time between two ends of the session with a node whose link is up in one direction.
const SESSION_END_INTERVAL: Duration = Duration::from_secs(1);
/// How long a recovering client has to declare or bind the auto-delete exchanges of its former queues.
const UNBOUND_EXCHANGE_TIME: Duration = Duration::from_secs(10);
/// How long a stopping node tries to log the end of its epoch.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
struct EpochState {
    ticked_at: Option<Instant>,
    peers: BTreeMap<NodeId, PeerState>,
    without_lease_for: Duration,
    /// The time since the last end of an epoch that has left exchanges without bindings.
    unbound_for: Duration,
    unbound_count: usize,
    /// The latest change that this node has proposed, until it has an outcome.
    proposal: Option<oneshot::Receiver<ProposalResult>>,
}

#[derive(Default)]
struct PeerState {
    silent_for: Duration,
    /// The part of that silence since this node was last cut off itself.
    silent_to_majority_for: Duration,
    /// How long it has been connected in the same session, or has had no session.
    stable_for: Duration,
    /// Its epoch when this node, as the metadata leader, saw that it had restarted.
    restarted_in: Option<u64>,
    session_ended_at: Option<Instant>,
}

fn is_lasting(refusals: &Range<Instant>) -> bool {
    refusals.end.saturating_duration_since(refusals.start) >= REFUSED_TIME
}

/// Returns whether a node has answered this one while another refused it for long enough.
fn is_witness(answers: &Range<Instant>, refusals: &Range<Instant>) -> bool {
    answers.end >= refusals.start && is_lasting(&(answers.start.max(refusals.start)..refusals.end))
}

/// What this node has observed of the others, and whether it is in service.
pub(crate) struct Epochs {
    local: Arc<LocalNode>,
    lease: Arc<Lease>,
    state: Mutex<EpochState>,
    is_out_of_service: AtomicBool,
    is_leaving: AtomicBool,
}

impl Epochs {
    pub(in crate::replication) fn new(local: &Arc<LocalNode>, lease: &Arc<Lease>) -> Arc<Self> {
        Arc::new(Self {
            local: local.clone(),
            lease: lease.clone(),
            state: Default::default(),
            is_out_of_service: Default::default(),
            is_leaving: Default::default(),
        })
    }

    /// Returns whether the process of another node has ended, to all appearances. Only a node that has a
    /// majority can tell that, because a firewall around this node would refuse its connections too.
    pub(super) fn is_refusing(&self, node: NodeId) -> bool {
        let links = &self.local.links;
        let Some((refusals, metadata)) = links.refusals(node).zip(self.local.metadata_group())
        else {
            return false;
        };
        let voters = metadata.status().members;
        let witnesses = voters.iter().filter(|voter| {
            **voter == self.local.me()
                || links
                    .answers(**voter)
                    .is_some_and(|answers| is_witness(&answers, &refusals))
        });
        is_lasting(&refusals) && witnesses.count() * 2 > voters.len()
    }

    /// Returns whether it is pointless to wait for a node. That takes nothing from the node, so it needs
    /// no majority. Id 0 stands for no node.
    pub(crate) fn has_given_up_on(&self, node: NodeId) -> bool {
        let links = &self.local.links;
        self.local.is_unreachable(node)
            && (!links.has_session(node) || links.refusals(node).as_ref().is_some_and(is_lasting))
    }

    /// Returns for how long another node has not been connected.
    pub(super) fn silent_for(&self, node: NodeId) -> Duration {
        let state = self.state.lock();
        state
            .peers
            .get(&node)
            .map_or(Duration::ZERO, |peer| peer.silent_for)
    }

    /// Returns whether every consumer in the cluster has had time to attach to this node's queues.
    pub(super) fn knows_all_consumers(&self) -> bool {
        let others = self.local.other_nodes();
        let is_stable = |node: &NodeId| {
            let has_ended = self.local.epoch_of(*node).has_ended;
            let state = self.state.lock();
            state.peers.get(node).is_some_and(|peer| {
                peer.stable_for >= REATTACH_TIME && (peer.silent_for.is_zero() || has_ended)
            })
        };
        self.lease.is_up_to_date() && others.iter().all(is_stable)
    }

    /// Returns whether the cluster has given up on this node's clients, or is about to.
    pub(crate) fn is_out_of_service(&self) -> bool {
        self.is_out_of_service.load(Ordering::Acquire)
    }

    /// Fails if a request should not wait for other nodes. A node that is out of service but reaches the
    /// majority, as after a restart, is about to begin its next epoch.
    pub(crate) fn check_in_service(&self) -> Result<(), Refusal> {
        if self.is_out_of_service() && self.lease.is_cut_off() {
            return Err(Refusal::NodeOutOfService);
        }
        Ok(())
    }

    fn leads_metadata(&self) -> bool {
        self.local
            .metadata_group()
            .is_some_and(|group| group.has_quorum_lease())
    }

    /// Notes that a session has begun or ended.
    pub(super) fn record_session_change(&self, node: NodeId, has_restarted: bool) {
        // A leader hears of the restart before it can apply the start of the next epoch.
        let restarted_in =
            (has_restarted && self.leads_metadata()).then(|| self.local.epoch_of(node).number);
        let mut state = self.state.lock();
        let peer = state.peers.entry(node).or_default();
        peer.stable_for = Duration::ZERO;
        peer.restarted_in = restarted_in.or(peer.restarted_in);
    }

    /// Ends this node's epoch, because it stops. Otherwise the others would wait for it if its machine
    /// fell silent instead of refusing their connections.
    pub(crate) async fn leave(&self) {
        self.is_leaving.store(true, Ordering::Release);
        if self.lease.is_up_to_date() {
            let (node, number) = (self.local.me(), self.local.epoch_of(self.local.me()).number);
            let step = EpochChange::End { node, number };
            let ended = self
                .local
                .engine
                .propose(&MetadataChange::ChangeEpochs { step });
            // Without it, the epoch ends when the port refuses connections.
            let _ = timeout(LEAVE_TIMEOUT, ended).await;
        }
    }

    /// Called on each tick.
    pub(super) fn tick_epochs(&self) {
        self.local.links.tick_sessions();
        let (others, now) = (self.local.other_nodes(), Instant::now());
        self.end_sessions_of_former_members(&others);
        let step = self.measure_silences(&others, now);
        let has_ended = self.local.epoch_of(self.local.me()).has_ended;
        let lacks_majority = self.state.lock().without_lease_for >= self.local.options.node_timeout;
        if !self.is_leaving.load(Ordering::Acquire) {
            self.set_out_of_service(has_ended || lacks_majority);
            if has_ended {
                self.propose_epoch_change(EpochChange::Begin {
                    node: self.local.me(),
                });
            } else if self.leads_metadata() {
                self.end_epochs(&others, step);
            }
        }
        for node in others {
            if self.must_end_session(node, lacks_majority, now) {
                self.local.links.end_session(node);
            }
        }
    }

    fn end_sessions_of_former_members(&self, others: &[NodeId]) {
        let peers = Vec::from_iter(self.state.lock().peers.keys().copied());
        for node in peers.into_iter().filter(|node| !others.contains(node)) {
            self.local.links.end_session(node);
            self.state.lock().peers.remove(&node);
        }
    }

    /// Returns the time that counts as having passed since the last tick.
    fn measure_silences(&self, others: &[NodeId], now: Instant) -> Duration {
        let links = &self.local.links;
        let views = others
            .iter()
            .map(|node| (*node, links.is_connected(*node), links.has_session(*node)));
        let (views, has_lease) = (Vec::from_iter(views), self.lease.is_up_to_date());
        let is_cut_off = self.lease.is_cut_off();
        let mut state = self.state.lock();
        let step = (now - state.ticked_at.replace(now).unwrap_or(now)).min(STEP_MAX);
        let count = |time: &mut Duration, goes_on: bool| {
            *time = if goes_on {
                *time + step
            } else {
                Duration::ZERO
            };
        };
        count(&mut state.without_lease_for, !has_lease);
        for (node, is_connected, has_session) in views {
            let peer = state.peers.entry(node).or_default();
            count(&mut peer.silent_for, !is_connected);
            count(
                &mut peer.silent_to_majority_for,
                !is_connected && !is_cut_off,
            );
            count(&mut peer.stable_for, is_connected || !has_session);
        }
        step
    }

    fn set_out_of_service(&self, is_out: bool) {
        match (
            self.is_out_of_service.swap(is_out, Ordering::AcqRel),
            is_out,
        ) {
            (false, true) => tracing::warn!(
                "the cluster has given up on this node, or has been out of reach for \
                 `cluster.node_timeout`; closing the connections that depend on other nodes"
            ),
            (true, false) => tracing::info!("this node is in service again"),
            _ => {}
        }
        if is_out {
            self.local
                .context()
                .close_connections(Refusal::NodeOutOfService, |connection| {
                    connection.take_cluster_dependency()
                });
        }
    }

    /// Proposes the first change that is due on the metadata leader.
    fn end_epochs(&self, others: &[NodeId], step: Duration) {
        for node in others.iter().copied() {
            let Epoch { number, has_ended } = self.local.epoch_of(node);
            let state = self.state.lock();
            let peer = state.peers.get(&node);
            let has_restarted = peer.and_then(|peer| peer.restarted_in) == Some(number);
            let silence = peer.map_or(Duration::ZERO, |peer| peer.silent_to_majority_for);
            drop(state);
            let why = if has_ended {
                continue;
            } else if has_restarted {
                "it has restarted"
            } else if self.is_refusing(node) {
                "it refuses connections"
            } else if silence >= self.local.options.node_timeout {
                "it has been silent for `cluster.node_timeout`"
            } else {
                continue;
            };
            if self.propose_epoch_change(EpochChange::End { node, number }) {
                tracing::warn!(name: "epoch-ending", node = node.0, why, "giving up on the clients of a node");
            }
            return;
        }
        let count = self.local.engine.metadata.read().unbound_exchange_count();
        let mut state = self.state.lock();
        state.unbound_for += step;
        if count == 0 || count > std::mem::replace(&mut state.unbound_count, count) {
            (state.unbound_for, state.unbound_count) = (Duration::ZERO, count);
        } else if state.unbound_for >= UNBOUND_EXCHANGE_TIME {
            drop(state);
            self.propose_epoch_change(EpochChange::DropUnboundExchanges);
        }
    }

    /// Proposes a change unless the last has no outcome yet. Returns whether it did.
    fn propose_epoch_change(&self, step: EpochChange) -> bool {
        let mut last = self.state.lock().proposal.take();
        let is_due = last
            .as_mut()
            .is_none_or(|proposal| !matches!(proposal.try_recv(), Err(TryRecvError::Empty)));
        if is_due {
            last = Some(
                self.local
                    .engine
                    .propose(&MetadataChange::ChangeEpochs { step }),
            );
        }
        self.state.lock().proposal = last;
        is_due
    }

    fn must_end_session(&self, node: NodeId, lacks_majority: bool, now: Instant) -> bool {
        if !self.local.links.has_session(node) || self.local.links.is_connected(node) {
            return false;
        }
        let is_down = !self.local.links.is_up(node);
        // The last case is for two nodes that both reach the metadata leader, but not each other.
        let is_over = self.local.epoch_of(node).has_ended
            || lacks_majority
            || self.silent_for(node) >= 2 * self.local.options.node_timeout;
        let mut state = self.state.lock();
        let peer = state.peers.entry(node).or_default();
        let is_due = is_down
            || peer.silent_for >= SESSION_END_INTERVAL
                && peer
                    .session_ended_at
                    .is_none_or(|at| now >= at + SESSION_END_INTERVAL);
        if is_over && is_due {
            peer.session_ended_at = Some(now);
        }
        is_over && is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_witness_has_answered_during_the_refusals() {
        let start = Instant::now();
        let time =
            |from, to| start + Duration::from_millis(from)..start + Duration::from_millis(to);
        let refusals = time(1_000, 1_600);
        assert!(is_witness(&time(0, 1_100), &refusals));
        // Its link may have broken too, without a reset.
        assert!(!is_witness(&time(0, 900), &refusals));
        // Its link was the first to return.
        assert!(!is_witness(&time(1_500, 1_700), &refusals));
        assert!(is_witness(&time(1_300, 1_700), &refusals));
    }
}
