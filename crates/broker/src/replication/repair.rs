//! Fetches and serves the copies of messages that `lifecycle::repair` and snapshots cannot read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::QueueId;
use cluster::NodeId;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::Replication;
use super::protocol::{Call, CallResponse, Wire};
use super::proxy::stream::{StreamCall, StreamResponse};
use super::rpc::wait_for;
use crate::engine::hooks::ClusterHooks;
use crate::format::batch::Blob;
use crate::format::stream_block::StreamBlock;
use crate::queue::log_throttle::LogThrottle;
use crate::queue::segments::repair::RepairItem;

/// How long a member has to say whether it lacks an offset of a stream.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Repairs {
    /// Snapshots that have failed at an unreadable message.
    pub(super) failed_snapshots: Mutex<LogThrottle>,
}

impl Replication {
    /// Returns another node's block with this offset of a stream. If all members lack it, records
    /// that in the stream. Blocks.
    pub(crate) fn fetch_block(&self, stream: QueueId, offset: u64) -> Option<Arc<StreamBlock>> {
        let this = self.weak_self.upgrade()?;
        wait_for(async move {
            let block = this.proxy.read_other_replicas(&this, stream, offset).await;
            if block.is_none() {
                this.confirm_loss(stream, offset).await;
            }
            block
        })
    }

    /// Records the offsets from this one on that all other members lack. Returns `None` if a member
    /// may have the first of them.
    async fn confirm_loss(&self, id: QueueId, offset: u64) -> Option<()> {
        let queue = self.context().queue(id)?;
        let members = self.context().groups.status(queue.driver.group()?)?.members;
        if members.is_empty() || members.iter().any(|node| self.is_unreachable(*node)) {
            return None;
        }
        let mut until = u64::MAX;
        for node in members {
            if node == self.me() {
                continue;
            }
            let call = Call::Stream(StreamCall::ReadReplica { offset });
            match self
                .call_with_timeout(node, id, call, ANSWER_TIMEOUT)
                .await?
            {
                CallResponse::Stream(
                    StreamResponse::Skip { to: end } | StreamResponse::Unreadable { end, .. },
                ) => until = until.min(end),
                // A member whose replica ends earlier may have the offset in its log.
                _ => return None,
            }
        }
        queue.as_stream()?.record_lost_everywhere(offset..until);
        Some(())
    }

    /// Returns the nodes that can be asked for copies. Learners and former members may have them too.
    pub(crate) fn repair_peers(&self) -> BTreeSet<NodeId> {
        BTreeSet::from_iter(ClusterHooks::responsive_peers(self))
    }

    /// Asks one peer after another for the items without bytes, and removes the peers that do not
    /// respond. Blocks.
    pub(crate) fn fetch_copies(
        &self,
        queue: QueueId,
        items: &mut [RepairItem],
        peers: &mut BTreeSet<NodeId>,
    ) {
        peers.retain(|&node| {
            let lacking = items.iter_mut().filter(|item| item.bytes.is_none());
            let mut lacking = BTreeMap::from_iter(lacking.map(|item| (item.id.0, item)));
            if lacking.is_empty() {
                return true;
            }
            let call = Call::ReadCopies(lacking.keys().copied().collect());
            let this = self.weak_self.upgrade();
            let response = wait_for(async move { this?.call(node, queue, call).await });
            let Some(CallResponse::Copies(copies)) = response else {
                return false;
            };
            for (id, bytes) in copies {
                if let Some(item) = lacking.remove(&id)
                    && bytes.len() == item.from.len as usize
                    && Blob::parse(&bytes).is_some()
                {
                    item.bytes = Some(bytes);
                }
            }
            true
        });
    }

    /// Serves [`Call::ReadCopies`] on a blocking thread.
    pub(super) fn on_read_copies(&self, from: NodeId, number: u64, queue: QueueId, ids: Vec<u64>) {
        let Some(this) = self.weak_self.upgrade() else {
            return;
        };
        spawn_blocking(move || {
            let queue = this
                .context()
                .queue(queue)
                .filter(|queue| queue.has_other_copies());
            let copies = queue.map(|queue| queue.read_copies(this.context(), &ids));
            let response = CallResponse::Copies(copies.unwrap_or_default());
            this.send_to(from, &Wire::Response { number, response });
        });
    }
}
