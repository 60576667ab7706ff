//! Adds workers that publish and then ack, and makes the plans of [`Scenario::BlockedWorkers`]. They
//! are chosen last, so that all other seeds keep their pipelines and faults.

use std::time::Duration;

use super::choices::Choices;
use super::{Alarm, Episode, Fault, Finale, Load, Plan, Scenario, Shape, Target};
use crate::environment::network::LinkFault;
use crate::node::NODE_TIMEOUT;
use crate::queues::{JOB_QUEUES, Queue};

/// Returns whether the checks of workers apply. They limit waits that some loads and scenarios prolong.
pub(super) fn can_judge(plan: &Plan) -> bool {
    matches!(plan.scenario, None | Some(Scenario::BlockedWorkers))
        && !matches!(plan.load, Load::BusyGroups | Load::LargeMessages)
}

pub(super) fn apply(plan: &mut Plan, choices: &mut Choices, may_lose_data: bool) {
    if !can_judge(plan) {
        return;
    }
    let jobs = if plan.load == Load::Usual && choices.chance(0.06) {
        plan.scenario = Some(Scenario::BlockedWorkers);
        plan.queues = vec![Queue::PlainClassic, Queue::Backlog];
        plan.pipeline = None;
        plan.finale = Finale::Nothing;
        plan.fault_kinds.clear();
        plan.episodes = Vec::from_iter((0..2).map(|_| episode(choices, plan.machines)));
        JOB_QUEUES.to_vec()
    } else {
        let mut jobs = choices.subset(&JOB_QUEUES, 0.1);
        jobs.retain(|queue| !(may_lose_data && *queue == Queue::ClassicJobs));
        jobs
    };
    for queue in jobs {
        plan.queues.push(queue);
        plan.queues
            .extend(queue.result_queue().filter(|own| *own != queue));
    }
}

/// Returns an alarm, an outage of one node, or an outage that begins during an alarm.
fn episode(choices: &mut Choices, machines: usize) -> Episode {
    let (has_alarm, has_outage) =
        choices.weighted(&[(2, (true, false)), (3, (true, true)), (3, (false, true))]);
    let (mut faults, mut start) = (Vec::new(), Duration::ZERO);
    if has_alarm {
        let (end, alarm) = (
            choices.millis(3_000..7_000),
            choices.pick(&[Alarm::Memory, Alarm::Disk]),
        );
        faults.push((start..end, Fault::Alarm(choices.number(0..machines), alarm)));
        start = choices.millis(1_000..3_000);
    }
    if has_outage {
        let is_long = machines > 1 && !has_alarm && choices.chance(0.3);
        let end = start + choices.millis(500..5_000) + NODE_TIMEOUT * u32::from(is_long);
        let isolation = |machine| Fault::Network(Shape::Split(vec![machine]), LinkFault::Refuse);
        let outages = [
            (4, Fault::Stop as fn(usize) -> Fault),
            (1, Fault::Kill),
            (1, Fault::PowerLoss),
            (usize::from(machines > 1), isolation),
        ];
        faults.push((start..end, choices.weighted(&outages)(0)));
    }
    Episode {
        calm: choices.millis(1_000..3_000),
        target: choices.pick(&[Target::QueueLeader, Target::Consumer]),
        faults,
    }
}
