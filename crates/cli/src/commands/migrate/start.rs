//! `sluicectl migrate start`: imports the definitions and links the queues.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use management_api::FederationLink;
use serde_json::json;

use crate::failure::{EX_UNAVAILABLE, Failure, Result};
use crate::output::count_of;
use crate::progress;

use super::brokers::Brokers;
use super::links;
use super::names::UPSTREAM;
use super::plan::{Plan, PlanOptions, first_few};
use super::queues::{self, QueueId};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long failed links may retry without any other link coming up.
const RETRY_TIME: Duration = Duration::from_secs(10);

const LINKS_REMOVED: &str = "the new links were removed, and the imported definitions stay; check \
                             --from-amqp, the login and the old broker's limits, and run \
                             `migrate start` again";

pub(super) fn run(brokers: &Brokers, options: &PlanOptions) -> Result<()> {
    let plan = Plan::make(brokers, options)?;
    plan.check()?;
    let Plan {
        report,
        import,
        link_address,
    } = plan;
    let imported = import.apply(brokers)?;
    let queues = queues::matched(brokers)?;
    let linked: BTreeSet<QueueId> = queues::moved(&queues).map(|(id, _)| id.clone()).collect();
    let earlier = links::Snapshot::take(brokers)?;
    let started =
        links::set_up(brokers, &linked, &link_address).and_then(|()| await_links(brokers, &linked));
    if let Err(failure) = started {
        // Links that keep trying would take connections from the source's clients.
        return Err(failure.next_step(match earlier.restore(brokers) {
            Ok(()) => LINKS_REMOVED.to_owned(),
            Err(error) => format!(
                "the new links could not be removed ({}); run `migrate start` again, or delete the \
                 upstream {UPSTREAM}",
                error.summary()
            ),
        }));
    }

    let context = brokers.context;
    let result = json!({"plan": report, "import": imported, "linked_queues": linked.len()});
    context.print_result(&result, || {
        format!(
            "Imported {} and linked {}\n{}",
            count_of(imported.created.len(), "objects"),
            count_of(linked.len(), "queues"),
            report.findings_text()
        )
    })?;
    context.print_status(
        "next: move the consumers, then the publishers; `migrate status` shows who is left",
    );
    Ok(())
}

/// Waits until each queue's link runs. It gives up once the links stop coming up.
fn await_links(brokers: &Brokers, linked: &BTreeSet<QueueId>) -> Result<()> {
    let context = brokers.context;
    let bar = progress::bar(linked.len() as u64, "starting links", context.quiet());
    let (mut fewest, mut progressed_at) = (usize::MAX, Instant::now());
    loop {
        let links = links::status(brokers)?;
        let has_status =
            |id: &QueueId, status: &str| links.get(id).is_some_and(|link| link.status == status);
        let mut waiting: Vec<&QueueId> = linked.iter().collect();
        waiting.retain(|id| !has_status(id, FederationLink::RUNNING));
        bar.set_position((linked.len() - waiting.len()) as u64);
        if waiting.is_empty() {
            bar.finish_and_clear();
            return Ok(());
        }
        if waiting.len() < fewest {
            (fewest, progressed_at) = (waiting.len(), Instant::now());
        }
        let limit = if waiting
            .iter()
            .all(|id| has_status(id, FederationLink::ERROR))
        {
            RETRY_TIME.min(context.timeout())
        } else {
            context.timeout()
        };
        if progressed_at.elapsed() >= limit {
            bar.finish_and_clear();
            let reasons = waiting.iter().map(|id| {
                let link = links.get(*id);
                let reason = link.map_or("no link", |link| {
                    link.error.as_deref().unwrap_or("starting")
                });
                format!("queue '{}' in vhost '{}': {reason}", id.1, id.0)
            });
            let what = format!("{} did not start", count_of(waiting.len(), "links"));
            return Err(Failure::new(EX_UNAVAILABLE, what).why_each(first_few(reasons.collect())));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
