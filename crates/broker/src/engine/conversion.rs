//! What every node does when a conversion takes a step: it creates and drops the copy, holds publishes, and
//! passes the source's clients on at the switch. `crates/broker/conversion.md` describes the whole.

mod moved;
pub(crate) mod redirects;
mod stage;

use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::{ConversionEvent, ConversionPhase, QueueId, QueueRecord};

use self::redirects::Stage;
use super::Engine;
use crate::log::completion::Completion;
use crate::queue::admission::Gate;
use crate::queue::{Queue, QueueDriver};

/// How often a node checks whether the home has answered its last publishes for a source.
const ANSWER_POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Engine {
    /// Handles an event of the conversion of this queue.
    pub(super) fn on_conversion_event(&self, record: &QueueRecord, change: &ConversionEvent) {
        let (vhost, queue) = (record.vhost.as_str(), record.name.as_str());
        self.context.activity.record();
        match change {
            ConversionEvent::Requested => {
                tracing::info!(vhost, queue, "requested the conversion of a queue");
            }
            ConversionEvent::CopyCreated { copy } => {
                self.activate_queue(&self.add_declared_queue(self.new_queue(copy)));
            }
            ConversionEvent::Entered { copy, phase } => self.follow_phase(record.id, *copy, *phase),
            ConversionEvent::CopyDropped { copy } => {
                self.release_held(record.id);
                self.remove_queue(*copy);
            }
            ConversionEvent::Cancelled => {
                tracing::info!(vhost, queue, "cancelled the conversion of a queue");
            }
            ConversionEvent::Failed { why } => {
                let why = &**why;
                tracing::warn!(
                    vhost,
                    queue,
                    why,
                    "failed to convert a queue; it stays classic"
                );
            }
            ConversionEvent::Switched { source } => {
                self.switch(*source, record);
                tracing::info!(vhost, queue, "converted a queue to a quorum queue");
            }
        }
    }

    /// Follows the steps that this node has not seen as events, after a start or a snapshot of the metadata.
    /// The copies and the converted queues must be registered, and the replaced sources not yet removed.
    pub(crate) fn follow_conversions(&self) {
        let metadata = self.metadata.read();
        let switched = Vec::from_iter(self.context.queues.drivers().filter_map(|(source, _)| {
            let converted = metadata.queue_by_id(metadata.converted_id(source)?)?;
            Some((source, converted.clone()))
        }));
        let phases = Vec::from_iter(metadata.conversions().filter_map(|(source, conversion)| {
            Some((source, conversion.copy_id()?, conversion.phase))
        }));
        drop(metadata);
        for (source, copy) in self.redirects.unswitched() {
            let goes_on = phases.iter().any(|row| (row.0, row.1) == (source, copy));
            let is_switched = switched
                .iter()
                .any(|row| (row.0, row.1.id) == (source, copy));
            if goes_on || is_switched {
                continue;
            }
            self.release_held(source);
        }
        for (source, converted) in switched {
            self.switch(source, &converted);
        }
        for (source, copy, phase) in phases {
            self.follow_phase(source, copy, phase);
        }
    }

    fn follow_phase(&self, source: QueueId, copy: QueueId, phase: ConversionPhase) {
        if phase != ConversionPhase::Sealed {
            self.release_held(source);
        }
        let queues = self.context.queue(source).zip(self.context.queue(copy));
        if let Some((source, copy)) = queues.filter(|_| phase.pauses_deliveries()) {
            let stage = match phase {
                ConversionPhase::Sealed => Stage::Sealed,
                _ => Stage::Draining,
            };
            let is_home = self.context.leads(source.driver);
            // The gates come first, so that a parked message is never held, which would lift its barrier.
            if stage == Stage::Sealed {
                copy.admission.set_gate(Gate::Closed);
            }
            let holds_here = is_home && stage == Stage::Sealed;
            let gate = if holds_here {
                Gate::Closed
            } else {
                Gate::Closing
            };
            source.admission.set_gate(gate);
            self.redirects.set(&source, &copy, is_home, stage);
        }
    }

    /// Makes a sealed source refuse a publish that was staged too late for the copy. Returns false if it is
    /// not sealed. The cut ends with the seal.
    pub(crate) fn cut(&self, source: QueueId) -> bool {
        let mut table = self.redirects.table.write();
        let redirect = table.get_mut(source);
        let is_sealed = redirect.is_some_and(|redirect| redirect.stage == Stage::Sealed);
        if is_sealed {
            self.context.seals.cut(source);
        }
        is_sealed
    }

    /// Replaces a source by its copy, which now has this record.
    fn switch(&self, source: QueueId, record: &QueueRecord) {
        let context = &self.context;
        let Some((source, converted)) = context.queue(source).zip(context.queue(record.id)) else {
            return;
        };
        // This node may have missed the seal. The source stays gated, so that a publish on an old route does
        // not skip admission control.
        source.admission.set_gate(Gate::Closed);
        converted.admission.set_gate(Gate::Closed);
        converted.end_copy(context, source.id);
        self.reconfigure(&converted, &record.settings);
        // The copy had no capacity, so no node has reported its size, and a replica here may lag.
        converted.admission.mark_size_outdated();
        let is_home = context.leads(source.driver);
        self.redirects
            .set(&source, &converted, is_home, Stage::Switching);
        source.pass_clients(context, &converted);
        if let Some(cluster) = self.cluster() {
            cluster.move_attached(&source, &converted);
        }
        for parked in source.admission.close(context, &source) {
            let commits = converted.admission.take_over(context, &converted, parked);
            self.publish_parked(&source, commits);
        }
        self.remove_queue(source.id);
        self.activate_queue(&converted);
        // Not earlier, because a new consumer must come behind those that were passed on.
        self.redirects.changed.notify_waiters();
        match (source.driver, &context.runtime) {
            (QueueDriver::Remote(group), Some(runtime)) if !context.is_starting() => {
                // The home answers what this node has sent it, and hands back what it has not stored.
                let (barrier, answered) = Completion::waiter();
                context
                    .groups
                    .stage_barrier(group, &context.write_backlog, barrier);
                let (engine, source) = (self.weak_engine.clone(), source.id);
                runtime.spawn(async move {
                    // Whatever its outcome, nothing before it is still staged.
                    let _ = answered.await;
                    while engine
                        .upgrade()
                        .is_some_and(|engine| !engine.try_release(source))
                    {
                        tokio::time::sleep(ANSWER_POLL_INTERVAL).await;
                    }
                });
            }
            _ => self.release_held(source.id),
        }
    }

    /// Releases the held publishes, unless the home has yet to answer earlier ones. Returns whether it has.
    fn try_release(&self, source: QueueId) -> bool {
        let must_wait = self.awaits_home(source);
        if !must_wait {
            self.release_held(source);
        }
        !must_wait
    }

    /// Returns whether the home has yet to answer a publish for this source.
    fn awaits_home(&self, source: QueueId) -> bool {
        let cluster = self.cluster();
        cluster.is_some_and(|cluster| cluster.awaits_answer_for(source))
    }

    /// Returns the quorum queue that has replaced this one. A request for a consumer goes to both, and to this
    /// one first.
    #[inline]
    pub(crate) fn replacement_of(&self, queue: QueueId) -> Option<Arc<Queue>> {
        match self.redirects.stage_of(queue)? {
            (Stage::Switching | Stage::Switched(_), converted) => self.context.queue(converted),
            (Stage::Draining | Stage::Sealed, _) => None,
        }
    }

    /// Returns the quorum queue whose admission control has taken over from this queue's.
    pub(crate) fn admitting_for(&self, queue: &Queue) -> Option<Arc<Queue>> {
        self.replacement_of(queue.id)
            .filter(|_| queue.admission.is_replaced())
    }

    /// Returns the queue with this id, or the one that has replaced it on this node.
    #[inline]
    pub(crate) fn queue_or_replacement(&self, id: QueueId) -> Option<Arc<Queue>> {
        self.context.queue(id).or_else(|| self.replacement_of(id))
    }

    /// The same for an id from another node, which may have missed a switch before this one started.
    #[inline]
    pub(crate) fn target_of_peer(&self, id: QueueId) -> Option<Arc<Queue>> {
        self.context.queue(id).or_else(|| {
            let converted = self.metadata.read().converted_id(id)?;
            self.context.queue(converted)
        })
    }
}
