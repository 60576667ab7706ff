//! What a run has reached: its features, and the rare branches that the brokers have logged.
//!
//! A feature that no seed reaches is not tested, however many seeds pass.

use std::collections::BTreeSet;
use std::fmt::{Debug, Write};

use broker_core::dead_letter::GiveUpReason;
use broker_core::queue::RemovalReason;
use clap::ValueEnum;
use tracing::field::Field;
use tracing_subscriber::layer::{Context, Layer};

use crate::checks::{has_slowed_loop, has_suspect};
use crate::environment::shared::Shared;
use crate::history::{Event, QueueStep, Record};
use crate::pipeline::{Action, Entrance, Hop, Publishing, Setting, Site, StageKind};
use crate::plan::{FaultKind, Finale, Load, Plan, Scenario};
use crate::queues::{
    Cause, Failure, JOB_QUEUES, KEYED_QUEUES, Obstacle, Order, Queue, REMOVAL_QUEUES, Trouble,
    WORK_QUEUES,
};

/// The rare branches, each with a part of the message that the broker logs there.
const BRANCHES: &[(&str, &str)] = &[
    ("snapshot", "installing a snapshot"),
    ("member-caught-up", "has caught up and can vote"),
    ("member-change", "changing the members of a replica group"),
    (
        "group-count-change",
        "changing the number of replica groups",
    ),
    ("rebalance", "leadership to balance the cluster"),
    ("failed-transfer", "the successor did not take over"),
    ("slow-node", "much slower than the others"),
    ("relay", "started relaying"),
    ("lease-expired", "metadata lease expired"),
    (
        "unconfirmed-commit",
        "the replica group did not confirm their commit",
    ),
    ("dropped-batches", "returned pending batches"),
    ("incomplete-resync", "some nodes did not report"),
    ("reattached-consumer", "reattached consumers"),
    ("metadata-compaction", "purged the metadata log"),
    ("node-failure", "no longer accepts work"),
    ("repair", "failed to read replicated messages"),
    ("disk-full", "the disk is full"),
    ("clock-change", "the system clock changed"),
    ("consumer-timeout", "consumer timeout:"),
    ("hold-timeout", "waited longer than hold-timeout"),
    ("held-dead-letters", "failed to dead-letter messages"),
    ("conversion", "converted a queue to a quorum queue"),
    ("cancelled-conversion", "cancelled the conversion"),
    ("link-failure", "link failed"),
    ("link-held-up", "link is held up"),
];

/// The reasons for which a message can leave in some plan.
const REASONS: &[RemovalReason] = &[
    RemovalReason::Expired,
    RemovalReason::MaxLength,
    RemovalReason::Refused,
    RemovalReason::Purged,
    RemovalReason::QueueDeleted,
    RemovalReason::DeadLettered,
    RemovalReason::DefaultDeadLetterQueue,
    RemovalReason::HoldTimeout,
    RemovalReason::PublisherGone,
    RemovalReason::Duplicate,
    RemovalReason::Replaced,
    RemovalReason::DiscardedByOperator,
];

/// Clients publish with `mandatory`, so a message for a deleted queue is usually returned.
const GIVE_UP_REASONS: [GiveUpReason; 3] = [
    GiveUpReason::HoldTimeout,
    GiveUpReason::NodeStopped,
    GiveUpReason::QueueUnreachable,
];

const SLOWED_LOOP: &str = "failure-rule:slowed-loop";
const SUSPECT: &str = "failure-rule:suspect";

const NODE_COUNTS: [usize; 4] = [1, 3, 5, 6];
const GROUP_SIZES: [usize; 4] = [1, 2, 3, 5];

static LOGGED: Shared<BTreeSet<&str>> = Shared::new(BTreeSet::new());

/// Notes the [`BRANCHES`] in the brokers' logs.
pub(crate) struct BranchRecorder;

impl<S: tracing::Subscriber> Layer<S> for BranchRecorder {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let message = text_of(event, "message");
        let found = BRANCHES.iter().filter(|(_, text)| message.contains(text));
        LOGGED.with(|logged| logged.extend(found.map(|(name, _)| *name)));
    }
}

/// Returns a field of a log event, or an empty text.
pub(crate) fn text_of(event: &tracing::Event<'_>, name: &str) -> String {
    let mut text = String::new();
    event.record(&mut |field: &Field, value: &dyn Debug| {
        if field.name() == name {
            write!(text, "{value:?}").expect("a string takes any text");
        }
    });
    text
}

fn name(subject: &str, value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no variant is skipped");
    format!("{subject}:{}", value.get_name())
}

fn given_up(reason: GiveUpReason) -> String {
    format!("given-up:{}", reason.name())
}

fn names<T: ValueEnum + 'static>(subject: &'static str) -> impl Iterator<Item = String> {
    T::value_variants()
        .iter()
        .map(move |own| name(subject, own))
}

/// Returns everything that a run can reach.
pub(crate) fn all() -> BTreeSet<String> {
    let mut all = BTreeSet::from_iter(names::<FaultKind>("fault"));
    all.extend(names::<FaultKind>("conversion-with-fault"));
    all.extend(names::<Load>("load").chain(names::<Finale>("finale")));
    all.extend(names::<Hop>("hop").chain(names::<Setting>("setting")));
    all.extend(names::<Site>("site").chain(names::<StageKind>("stage")));
    all.extend(names::<Entrance>("entrance").chain(names::<Action>("action")));
    all.extend(names::<Publishing>("publishing").chain(names::<Scenario>("scenario")));
    all.extend(names::<Cause>("cause").chain(names::<Obstacle>("obstacle")));
    all.extend(names::<Trouble>("trouble").chain([SLOWED_LOOP, SUSPECT].map(str::to_owned)));
    all.extend(names::<Failure>("failure").chain(names::<Order>("order")));
    let queues = WORK_QUEUES
        .iter()
        .chain(&REMOVAL_QUEUES)
        .chain(&KEYED_QUEUES)
        .chain(&JOB_QUEUES)
        .chain(&[Queue::ConvertedJobs]);
    all.extend(queues.map(|queue| format!("queue:{}", queue.name())));
    all.extend(NODE_COUNTS.map(|count| format!("nodes:{count}")));
    all.extend(GROUP_SIZES.map(|size| format!("group-size:{size}")));
    all.extend(
        REASONS
            .iter()
            .map(|reason| format!("removed:{}", reason.name())),
    );
    all.extend(GIVE_UP_REASONS.map(given_up));
    all.extend(BRANCHES.iter().map(|(name, _)| format!("branch:{name}")));
    all
}

/// Returns what this run has reached. It must have come to its end, so that a message has passed
/// through the whole pipeline.
pub(crate) fn reached(plan: &Plan, records: &[Record]) -> BTreeSet<String> {
    let mut reached = BTreeSet::from_iter(plan.fault_kinds.iter().map(|own| name("fault", own)));
    reached.extend([name("load", &plan.load), name("finale", &plan.finale)]);
    reached.extend(plan.scenario.iter().map(|own| name("scenario", own)));
    reached.extend(
        plan.queues
            .iter()
            .map(|queue| format!("queue:{}", queue.name())),
    );
    for source in plan.queues.iter().filter_map(|queue| queue.source()) {
        reached.insert(name("cause", &source.cause));
        reached.extend(source.obstacle.iter().map(|own| name("obstacle", own)));
    }

    if let Some(failing) = plan.failing() {
        let queue = Queue::Failing(failing);
        reached.extend(has_slowed_loop(records, queue).then(|| SLOWED_LOOP.to_owned()));
        reached.extend(has_suspect(records, queue).then(|| SUSPECT.to_owned()));
        reached.insert(name("trouble", &failing.trouble));
        reached.extend([
            name("failure", &failing.failure),
            name("order", &failing.order),
        ]);
    }
    reached.insert(format!("nodes:{}", plan.machines));
    reached.extend((plan.machines > 1).then(|| format!("group-size:{}", plan.group_size)));
    if let Some(pipeline) = &plan.pipeline {
        reached.insert(name("publishing", &pipeline.publishing));
        for stage in &pipeline.stages {
            reached.extend([name("site", &stage.site), name("stage", &stage.kind)]);
            reached.insert(name("entrance", &stage.entrance));
            reached.extend(stage.hop.iter().map(|own| name("hop", own)));
            reached.extend(stage.settings.iter().map(|own| name("setting", own)));
        }
    }
    let mut has_fault = false;
    for record in records {
        match &record.event {
            Event::FaultBegan { .. } => has_fault = true,
            Event::Recovered => has_fault = false,
            // The observer reports each new copy as a creation of the source.
            Event::Queue {
                queue,
                step: QueueStep::Created | QueueStep::Converted,
                ..
            } if has_fault && queue.queue == Queue::Converted => {
                let kinds = plan.fault_kinds.iter();
                reached.extend(kinds.map(|kind| name("conversion-with-fault", kind)));
            }
            Event::ActionBegan(action) => reached.extend([name("action", action)]),
            Event::GivenUp { reason, .. } => reached.extend([given_up(*reason)]),
            Event::Removed(counts) => {
                let reasons = counts.iter().map(|(reason, _)| reason.name());
                reached.extend(reasons.map(|reason| format!("removed:{reason}")));
            }
            _ => {}
        }
    }
    LOGGED.with(|logged| reached.extend(logged.iter().map(|name| format!("branch:{name}"))));
    reached
}
