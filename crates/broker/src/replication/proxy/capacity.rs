//! Carries reports of blocked channels to a queue's leader, and its grants of capacity back.

use std::collections::BTreeMap;

use broker_core::metadata::QueueId;
use cluster::{NodeId, Skill};

use crate::engine::Node;
use crate::queue::Queue;
use crate::queue::admission::LeaderState;
use crate::queue::remote_wait_list::{Grant, Report};
use crate::replication::protocol::Wire;
use crate::replication::rpc::Place;

impl Node {
    /// The other node that shares out the queue's capacity, if there is one and it can be asked.
    pub(crate) fn capacity_leader(&self, queue: &Queue) -> Option<NodeId> {
        let links = &self.replication.as_ref()?.links;
        let Place::At(leader) = self.place(queue) else {
            return None;
        };
        (links.is_up(leader) && links.has(leader, Skill::SharedCapacity)).then_some(leader)
    }

    pub(crate) fn send_reports(&self, queue: QueueId, leader: NodeId, reports: Vec<Report>) {
        let queue = queue.0;
        self.say(leader, &Wire::Blocked { queue, reports });
    }

    pub(crate) fn send_grants(
        &self,
        queue: QueueId,
        to: u64,
        grants: Vec<Grant>,
        leader: LeaderState,
    ) {
        let message = Wire::Granted {
            queue: queue.0,
            grants,
            leader,
        };
        self.say(NodeId(to), &message);
    }

    /// Sends grants, given with their nodes, in one message for each node.
    pub(crate) fn spread_grants(&self, queue: &Queue, grants: Vec<(u64, Grant)>) {
        let mut by_node: BTreeMap<u64, Vec<Grant>> = BTreeMap::new();
        for (node, grant) in grants {
            by_node.entry(node).or_default().push(grant);
        }
        for (node, grants) in by_node {
            self.send_grants(queue.id, node, grants, queue.gate.leader_state(self));
        }
    }
}
