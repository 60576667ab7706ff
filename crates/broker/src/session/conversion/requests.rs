//! Lets the requests of clients outlast the switch of a conversion.

use std::sync::Arc;
use std::time::Duration;

use broker_core::Refusal;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::base::wait::until;
use crate::engine::conversion::redirects::Stage;
use crate::queue::Queue;
use crate::queue::admission::Gate;
use crate::session::node::Node;

/// How long a request waits for a switch. One takes longer only if the home or the majority is lost, and the
/// request then meets the same as without a conversion.
const SWITCH_WAIT_MAX: Duration = Duration::from_secs(10);

impl Node {
    /// Waits while a queue is about to be replaced. Returns the quorum queue that has replaced it, if any.
    pub(in crate::session) async fn await_replacement(&self, queue: &Queue) -> Option<Arc<Queue>> {
        self.engine.redirects.stage_of(queue.id)?;
        Box::pin(self.wait_in_stages(queue, |stage| stage == Stage::Sealed)).await
    }

    /// Like [`Node::await_replacement`], and also waits while the conversion has paused the deliveries.
    pub(in crate::session) async fn await_deliveries_of(&self, queue: Arc<Queue>) -> Arc<Queue> {
        if self.engine.redirects.stage_of(queue.id).is_none() {
            return queue;
        }
        let is_paused = |stage: Stage| matches!(stage, Stage::Draining | Stage::Sealed);
        let replacement = Box::pin(self.wait_in_stages(&queue, is_paused)).await;
        replacement.unwrap_or(queue)
    }

    async fn wait_in_stages(&self, queue: &Queue, waits: fn(Stage) -> bool) -> Option<Arc<Queue>> {
        let redirects = &self.engine.redirects;
        let is_over = || {
            redirects
                .stage_of(queue.id)
                .is_none_or(|(stage, _)| !waits(stage))
        };
        let _ = timeout(SWITCH_WAIT_MAX, until(&redirects.changed, is_over)).await;
        self.engine.replacement_of(queue.id)
    }

    /// Waits until the publishes that only a conversion has parked for this queue are in flight. Those that
    /// wait for its capacity stay parked.
    pub(in crate::session) async fn await_ungated(&self, queue: &Arc<Queue>) {
        let engine = &self.engine;
        let restricted = || {
            // This is read first, because a source has its replacement before it is removed.
            let current = engine.context.queue(queue.id);
            let target = engine.replacement_of(queue.id).or(current);
            target.filter(|target| !target.admission.is_unrestricted())
        };
        let is_ungated =
            || restricted().is_none_or(|target| target.admission.gate() != Gate::Closed);
        let released = async {
            until(&engine.redirects.changed, is_ungated).await;
            while let Some(target) = restricted() {
                // The thread that has opened the gate may not have begun with this.
                engine.release_parked(&target);
                if !target.admission.is_releasing() {
                    return;
                }
                yield_now().await;
            }
        };
        let _ = timeout(SWITCH_WAIT_MAX, released).await;
    }

    /// Purges a queue. A copy may not follow a purge that ends during the seal, so that is repeated.
    pub(crate) async fn purge(&self, queue: &Arc<Queue>) -> Result<u64, Refusal> {
        let replacement = self.await_replacement(queue).await;
        let queue = replacement.as_ref().unwrap_or(queue);
        let purged = self.purge_once(queue).await;
        let Some(converted) = self.await_replacement(queue).await else {
            return purged;
        };
        let again = Box::pin(self.purge_once(&converted)).await?;
        Ok(again.max(purged.unwrap_or(0)))
    }
}
