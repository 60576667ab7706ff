//! Publishes to classic queues on another node.
//!
//! Such queues have no replica group that could forward a batch. [`RemoteGroup`] takes its place:
//! it sends each batch to the queues' home node, which responds with the positions of the rejected
//! messages. If the link breaks, all pending batches are rejected.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use broker_core::channel::Verdict;
use broker_core::metadata::QueueId;
use bytes::Bytes;
use cluster::{
    AppliedObserver, Batch, CallNumbers, GroupStatus, MemberChange, MemberError, NodeId,
    ProposeError, ReplicaGroup, Role,
};
use parking_lot::{Mutex, RwLock};

use crate::engine::complete;
use crate::engine::route::Route;
use crate::engine::transient::InlineTurn;
use crate::format::batch::{Blob, Command, Commands, NewMessage, message_bytes};
use crate::log::completion::{Origin, PeerReceipt};
use crate::queue::Queue;
use crate::replication::Replication;
use crate::replication::protocol::Wire;

/// A stand-in for a replica group that forwards batches to the classic queues of one other node. It
/// has no log of its own, because the other node logs the messages.
pub(crate) struct AwayLane {
    replication: Weak<Replication>,
    to: NodeId,
    in_flight: AtomicUsize,
    observer: RwLock<Option<Weak<dyn AppliedObserver>>>,
}

/// The batches that were sent to other nodes and wait for a response.
#[derive(Default)]
pub(in crate::replication) struct Published {
    numbers: CallNumbers,
    waiting: Mutex<HashMap<u64, Sent>>,
}

struct Sent {
    lane: Arc<AwayLane>,
    payload: Bytes,
    origins: Vec<Origin>,
}

impl AwayLane {
    pub(crate) fn new(replication: Weak<Replication>, to: NodeId) -> Self {
        Self {
            replication,
            to,
            in_flight: AtomicUsize::new(0),
            observer: RwLock::new(None),
        }
    }

    fn ended(&self) {
        self.in_flight.fetch_sub(1, Ordering::AcqRel);
        let observer = self.observer.read().as_ref().and_then(Weak::upgrade);
        if let Some(observer) = observer {
            observer.applied(0);
        }
    }
}

impl ReplicaGroup<Origin> for Arc<AwayLane> {
    fn propose(&self, batch: Batch<Origin>) -> Result<u64, ProposeError<Origin>> {
        let Some(this) = self.replication.upgrade() else {
            return Err(ProposeError::Stopped {
                why: "the node has stopped".into(),
                batch,
            });
        };
        let published = &this.published;
        let number = published.numbers.draw();
        let Batch {
            payload,
            contexts,
            logged,
        } = batch;
        let mut waiting = published.waiting.lock();
        // Send under the lock, so that the response cannot be handled before the batch is
        // registered.
        let message = Wire::Publish {
            number,
            batch: payload.clone(),
        };
        if !this.say(self.to, &message) {
            drop(waiting);
            return Err(ProposeError::NotLeader {
                leader: Some(self.to),
                batch: Batch {
                    payload,
                    contexts,
                    logged,
                },
            });
        }
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        waiting.insert(
            number,
            Sent {
                lane: self.clone(),
                payload,
                origins: contexts,
            },
        );
        Ok(number)
    }

    fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }

    fn has_room(&self) -> bool {
        true
    }

    fn status(&self) -> GroupStatus {
        GroupStatus {
            role: Role::Follower,
            leader: Some(self.to),
            term: 0,
            votes: true,
            members: vec![self.to],
            last_index: 0,
            applied_index: 0,
        }
    }

    fn change_members(&self, change: MemberChange) -> Result<(), MemberError> {
        let (MemberChange::Add(node) | MemberChange::Remove(node)) = change;
        Err(MemberError::NotReplicated(node))
    }

    fn transfer_leader(&self, to: NodeId) -> Result<(), MemberError> {
        Err(MemberError::NotReplicated(to))
    }

    fn observe(&self, observer: Weak<dyn AppliedObserver>) {
        *self.observer.write() = Some(observer);
    }
}

/// Collects the outcomes of a batch from another node, and responds after the last one.
pub(crate) struct AwayReceipt {
    replication: Weak<Replication>,
    from: NodeId,
    number: u64,
    open: AtomicU32,
    refused: Mutex<Vec<u32>>,
    /// The target queues that have a capacity. Their depths are sent along with the response.
    limited: Mutex<Vec<Arc<Queue>>>,
}

impl PeerReceipt for AwayReceipt {
    fn complete(&self, position: u32, verdict: Verdict) {
        if verdict == Verdict::Rejected {
            self.refused.lock().push(position);
        }
        self.landed();
    }
}

impl AwayReceipt {
    fn note_limited(&self, route: &Route) {
        for queue in route.queues().filter(|queue| !queue.gate.is_free()) {
            let mut limited = self.limited.lock();
            if !limited.iter().any(|known| known.id == queue.id) {
                limited.push(queue.clone());
            }
        }
    }

    fn landed(&self) {
        if self.open.fetch_sub(1, Ordering::AcqRel) > 1 {
            return;
        }
        let Some(this) = self.replication.upgrade() else {
            return;
        };
        for queue in self.limited.lock().drain(..) {
            this.tell_size(self.from, &queue);
        }
        let (number, refused) = (self.number, self.refused.lock().clone());
        this.say(self.from, &Wire::Published { number, refused });
    }
}

impl Replication {
    /// Handles a batch that another node publishes to classic queues on this node.
    pub(in crate::replication) fn publish_for(&self, from: NodeId, number: u64, batch: &[u8]) {
        // The count starts at one, which is released when all messages have been submitted.
        let receipt = Arc::new(AwayReceipt {
            replication: self.weak_self.clone(),
            from,
            number,
            open: AtomicU32::new(1),
            refused: Mutex::default(),
            limited: Mutex::default(),
        });
        let mut inline = InlineTurn::default();
        let mut place = 0;
        for command in Commands::of(batch).into_iter().flatten() {
            let Ok(Command::Publish {
                meta,
                targets,
                blob_at,
                blob_len,
            }) = command
            else {
                continue;
            };
            let bytes = batch.get(blob_at as usize..(blob_at + blob_len) as usize);
            if let Some(blob) = bytes.and_then(Blob::parse) {
                // Reject a message for a queue that may not be declared here yet. It would
                // otherwise be confirmed, like a message for a deleted queue.
                if self.is_starting() || targets.iter().any(|queue| !self.knows_of(QueueId(queue)))
                {
                    receipt.refused.lock().push(place);
                    place += 1;
                    continue;
                }
                let queues = targets
                    .iter()
                    .filter_map(|queue| self.queue(QueueId(queue)));
                let route = Arc::new(Route::of(queues));
                receipt.note_limited(&route);
                let is_late = route.queues().count() < targets.iter().len()
                    && targets
                        .iter()
                        .any(|queue| self.ended_empty.has(QueueId(queue)));
                if is_late {
                    receipt.refused.lock().push(place);
                }
                let message = NewMessage {
                    exchange: blob.exchange,
                    routing_key: blob.routing_key,
                    properties: blob.properties,
                    body: blob.body,
                    dead_lettered: blob.dead_lettered,
                    keys_replaced: blob.keys_replaced,
                    has_bcc: blob.has_bcc,
                };
                receipt.open.fetch_add(route.verdicts(), Ordering::AcqRel);
                route.send(self, &meta, &message, &mut inline, || {
                    Origin::Peer(receipt.clone(), place)
                });
            }
            place += 1;
        }
        inline.end(self);
        receipt.landed();
    }

    /// Handles another node's response to a forwarded batch.
    pub(in crate::replication) fn away_published(&self, number: u64, refused: &[u32]) {
        let sent = self.published.waiting.lock().remove(&number);
        let Some(sent) = sent else { return };
        self.pressure.remove(message_bytes(&sent.payload));
        self.landed_away(&sent.payload);
        complete::tell(self, &sent.origins, |place| {
            match refused.contains(&(place as u32)) {
                true => Verdict::Rejected,
                false => Verdict::Stored,
            }
        });
        sent.lane.ended();
    }

    /// Rejects all pending batches that were sent to `node`, because no response will arrive.
    pub(in crate::replication) fn give_up_published(&self, node: NodeId) {
        let lost: Vec<Sent> = {
            let mut waiting = self.published.waiting.lock();
            let numbers: Vec<u64> = waiting
                .iter()
                .filter(|(_, sent)| sent.lane.to == node)
                .map(|(number, _)| *number)
                .collect();
            numbers
                .iter()
                .filter_map(|number| waiting.remove(number))
                .collect()
        };
        for sent in lost {
            self.pressure.remove(message_bytes(&sent.payload));
            self.landed_away(&sent.payload);
            complete::tell(self, &sent.origins, |_| Verdict::Rejected);
            sent.lane.ended();
        }
    }
}
