//! Decides whether a fault or a restart has touched a pipeline.

use std::ops::Range;
use std::time::Duration;

use super::timeline::Timeline;
use crate::pipeline::{Action, Entrance, Pipeline, StageKind};
use crate::queues::Queue;

/// Returns whether a fault, an election or a transfer has touched a queue of the pipeline.
pub(super) fn is_stage_touched(
    timeline: &Timeline,
    pipeline: &Pipeline,
    queue: Queue,
    time: Range<Duration>,
) -> bool {
    // The broker chooses the place of these after the start, so the history does not have it.
    let is_anywhere = pipeline.stage(queue).is_some_and(|stage| {
        stage.kind == StageKind::Exchange
            || stage.entrance == Entrance::DelayedExchange
            || stage.hop.is_none()
                && timeline.has_action(Action::Redeclare, Duration::ZERO..time.end)
    });
    if is_anywhere {
        timeline.is_any_node_touched(time)
    } else {
        timeline.is_touched(queue, time)
    }
}

/// Returns whether a message may have passed a hop twice in this time. When a link or a broker
/// fails, "messages may be duplicated, and none is lost" (`docs/shovels.md`), and the same holds for
/// dead letters, moves and workers.
pub(super) fn may_repeat(timeline: &Timeline, pipeline: &Pipeline, time: Range<Duration>) -> bool {
    let sibling = pipeline
        .last()
        .1
        .entrance
        .has_sibling()
        .then_some(Queue::Sibling);
    let mut queues = pipeline.stages().map(|(queue, _)| queue).chain(sibling);
    queues.any(|queue| is_stage_touched(timeline, pipeline, queue, time.clone()))
        || timeline.has_disturbed_link(time.clone())
        || timeline.has_link_restart(time.clone())
        || timeline.has_action(Action::Redeclare, time)
}
