//! Recognizes *workers*, which may use the allowance of a disk limit: connections that publish to one
//! queue while they have a delivery of another to acknowledge.

use broker_core::channel::Unsettled;
use broker_core::flow::DiskPass;
use broker_core::metadata::QueueId;

use super::Channel;
use super::prepare::PreparedPublish;
use super::transaction::Commit;
use crate::client::connection_state::ConnectionState;
use crate::queue::Queue;
use crate::session::node::Node;

/// The most deliveries of one channel or commit that are examined for a publish.
const EXAMINED_MAX: usize = 256;

/// Returns whether acknowledging one of these deliveries drains another queue than `target`.
fn drains_other_queue<'a>(
    node: &Node,
    deliveries: impl Iterator<Item = &'a Unsettled<QueueId>>,
    target: &Queue,
) -> bool {
    deliveries
        .take(EXAMINED_MAX)
        .filter(|delivery| delivery.queue != target.id)
        .filter_map(|delivery| node.context().queue(delivery.queue))
        .any(|source| !source.is_stream() && !source.is_default_dead_letter_queue)
}

fn is_worker(node: &Node, connection: &ConnectionState, target: &Queue) -> bool {
    let channels = connection.channels.lock().clone();
    channels
        .iter()
        .any(|channel| drains_other_queue(node, channel.deliveries.lock().unacked.iter(), target))
}

impl Commit {
    /// Returns whether this is a worker's commit. It is false while no disk limit is near.
    pub(super) fn is_of_worker(
        &self,
        node: &Node,
        connection: &ConnectionState,
        target: &Queue,
    ) -> bool {
        let settled = self
            .parts
            .settlements
            .iter()
            .flat_map(|(_, deliveries)| deliveries);
        node.context().flow.disk.may_hold()
            && (drains_other_queue(node, settled, target) || is_worker(node, connection, target))
    }
}

impl Channel {
    /// Returns the pass of a publish. The deliveries are examined only if the target `may_be_held`.
    pub(super) fn disk_pass(
        &self,
        prepared: &PreparedPublish,
        target: &Queue,
        may_be_held: impl FnOnce() -> bool,
    ) -> DiskPass {
        let connection = &self.state.connection;
        DiskPass::strongest(prepared.is_disk_neutral, || {
            connection.flow.consumes() && may_be_held() && is_worker(&self.node, connection, target)
        })
    }
}
