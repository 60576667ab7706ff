//! Decides whether a fault or a restart has touched a pipeline.

use std::ops::Range;
use std::time::Duration;

use super::timeline::Timeline;
use crate::pipeline::{Action, Pipeline};
use crate::queues::Queue;

/// Returns whether a fault, an election or a transfer has touched a queue of the pipeline, or the
/// delayed exchange in front of it.
pub(super) fn is_stage_touched(timeline: &Timeline, queue: Queue, time: Range<Duration>) -> bool {
    matches!(queue, Queue::Stage(at) if timeline.is_touched(Queue::DelayStore(at), time.clone()))
        || timeline.is_touched(queue, time)
}

/// Returns whether the stage was touched in this time, or its link was disturbed or has started again.
pub(super) fn may_interrupt_hop(timeline: &Timeline, queue: Queue, time: Range<Duration>) -> bool {
    is_stage_touched(timeline, queue, time.clone())
        || timeline.has_disturbed_link(queue, time.clone())
        || timeline.has_link_restart(queue, time)
}

/// Returns whether a message may have passed a hop twice in this time. When a link or a broker
/// fails, "messages may be duplicated" (`docs/using/shovels.md`), and the same holds for
/// dead letters, moves and workers.
pub(super) fn may_repeat(timeline: &Timeline, pipeline: &Pipeline, time: Range<Duration>) -> bool {
    let sibling = pipeline
        .last()
        .1
        .entrance
        .has_sibling()
        .then_some(Queue::Sibling);
    let mut queues = pipeline.stages().map(|(queue, _)| queue).chain(sibling);
    queues.any(|queue| {
        may_interrupt_hop(timeline, queue, time.clone())
            || timeline.has_closed_worker(queue, time.clone())
    }) || timeline.has_action(Action::Redeclare, time)
}
