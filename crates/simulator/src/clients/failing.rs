//! The workers of a failing queue. They run one job after another, and fail as the queue's trouble says.

use std::time::Duration;

use broker_core::Refusal;

use super::connection::Connection;
use super::{Workload, consumer};
use crate::history::{self, Event, MessageId, Step};
use crate::queues::{Failing, Failure, Queue, Trouble};

const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const ROUND_TRIP: Duration = Duration::from_millis(1);
const JOB_TIME: Duration = Duration::from_millis(5);
/// Healthy workers are busy for so long that a broken one gets the same messages again and again.
const SLOW_JOB_TIME: Duration = Duration::from_millis(800);
/// This many jobs succeed before the workers meet the poison job.
const JOBS_BEFORE_POISON: usize = 4;

/// What the workers' jobs depend on.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    pub(super) is_in_outage: bool,
    /// How many have begun before the poison job.
    begun: usize,
    poison: Option<MessageId>,
}

/// Works until it crashes or is cancelled. Once the workload finishes, all jobs succeed.
pub(super) async fn work(
    connection: &mut Connection,
    workload: &Workload,
    failing: Failing,
    is_broken: bool,
) -> Result<(), Refusal> {
    let queue = Queue::Failing(failing);
    consumer::subscribe(connection, queue, queue.prefetch()).await?;
    let is_slow = failing.trouble == Trouble::BrokenWorker && !is_broken;
    let job_time = if is_slow { SLOW_JOB_TIME } else { JOB_TIME };
    while !connection.received(|received| received.is_cancelled) {
        let deliveries = connection.received(|received| std::mem::take(&mut received.deliveries));
        let has_worked = !deliveries.is_empty();
        for (tag, job) in deliveries {
            // A job fails at once in an outage, as when a connection is refused.
            if !workload.is_finishing()
                && !(failing.trouble == Trouble::Outage && is_in_outage(workload))
            {
                connection.pause(job_time).await?;
            }
            let fails = !workload.is_finishing()
                && match failing.trouble {
                    Trouble::Outage => is_in_outage(workload),
                    Trouble::PoisonJob => is_poison(workload, job),
                    Trouble::BrokenWorker => is_broken,
                };
            if !fails {
                consumer::send_settlement(connection, tag, job, Step::Acked).await?;
            } else if failing.failure == Failure::Crash {
                connection.record(job, Step::Crashed);
                connection.has_crashed = true;
                return Ok(());
            } else {
                connection.channel().await;
                connection.record(job, Step::Requeued);
                if failing.failure == Failure::Nack {
                    connection.channel_now().nack(tag, false, true)?;
                } else {
                    connection.channel_now().reject(tag, true)?;
                }
            }
        }
        // The answers take time to reach the node, even if it has the next deliveries ready.
        if has_worked {
            connection.pause(ROUND_TRIP).await?;
        }
        connection.wait_for_delivery(IDLE_INTERVAL).await?;
    }
    Ok(())
}

fn is_in_outage(workload: &Workload) -> bool {
    workload.state.with(|state| state.jobs.is_in_outage)
}

/// Returns whether this is the poison job, and chooses that when its turn has come.
fn is_poison(workload: &Workload, job: MessageId) -> bool {
    let (is_chosen_now, poison) = workload.state.with(|state| {
        let jobs = &mut state.jobs;
        let is_chosen_now = jobs.poison.is_none() && jobs.begun == JOBS_BEFORE_POISON;
        if is_chosen_now {
            jobs.poison = Some(job);
        } else if jobs.poison.is_none() {
            jobs.begun += 1;
        }
        (is_chosen_now, jobs.poison)
    });
    if is_chosen_now {
        history::record(Event::PoisonJob(job));
    }
    poison == Some(job)
}
