//! Adds work queue features to a plan: queues of their own, and settings of the pipeline's stages.

use super::choices::Choices;
use super::{FaultKind, Load, Plan};
use crate::pipeline::{Setting, Stage, StageKind};
use crate::queues::{Queue, WORK_QUEUES};

pub(super) fn add(plan: &mut Plan, choices: &mut Choices) {
    // A publisher whose clock is hours ahead schedules its messages for after the run.
    let may_schedule = !plan.fault_kinds.contains(&FaultKind::ClockJump);
    // The backlog of a busy publisher would take longer than a run to drain.
    let may_throttle = plan.load != Load::BusyGroups;
    let mut queues = choices.subset(&WORK_QUEUES, 0.12);
    queues.retain(|queue| {
        (may_schedule || *queue != Queue::Scheduled) && (may_throttle || *queue != Queue::Throttled)
    });
    plan.queues.extend(queues);

    let stages = plan
        .pipeline
        .iter_mut()
        .flat_map(|pipeline| &mut pipeline.stages);
    for (at, stage) in stages.enumerate().filter(|(_, stage)| is_queue(stage)) {
        let possible = [
            (at == 0 && may_schedule, Setting::Scheduled),
            (true, Setting::Deduplication),
            (true, Setting::Groups),
            (may_throttle, Setting::DeliveryRate),
        ];
        for (is_possible, setting) in possible {
            stage
                .settings
                .extend((is_possible && choices.chance(0.1)).then_some(setting));
        }
    }
}

fn is_queue(stage: &Stage) -> bool {
    matches!(stage.kind, StageKind::Quorum | StageKind::Classic)
}
