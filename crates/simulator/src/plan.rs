//! Turns a seed into a [`Plan`]: the cluster's configuration, the workloads and the faults.
//!
//! A plan does not depend on the broker's code, so a seed means the same scenario in every build.

pub(crate) mod aimed;
mod choices;
mod course;
mod dead_letters;
mod episodes;
mod failures;
mod fault;
pub(crate) mod operations;
mod pipelines;
mod scenarios;
pub(crate) mod script;
mod work_queues;
mod workers;
mod zones;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use rand::seq::SliceRandom;

use self::choices::Choices;

pub(crate) use self::course::Course;
use self::episodes::EpisodePlanner;
pub(crate) use self::episodes::FaultKind;
pub(crate) use self::fault::{Alarm, Episode, Fault, Machine, REMOTE, Shape, Target};
pub(crate) use self::scenarios::Scenario;
use crate::environment::scheduler::Jitter;
use crate::pipeline::Pipeline;
use crate::queues::{KEYED_QUEUES, Obstacle, Queue, REMOVAL_QUEUES};

/// A cluster needs this many groups to reserve one for queues of another size.
const GROUPS_FOR_OTHER_SIZES: u32 = 5;

/// The share of the seeds that keep a minority of the nodes broken.
const SICK_MINORITY_SHARE: f64 = 0.04;

/// The share of the seeds without a scenario that change a TTL.
const TTL_CHANGES_SHARE: f64 = 0.3;

/// The share of the seeds that convert a queue.
const CONVERSIONS_SHARE: f64 = 0.4;

/// What makes a run costlier than the others. A run has at most one of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Load {
    Usual,
    LargeMessages,
    BusyGroups,
    ManyGroups,
    /// One fault outlasts the timeouts of seconds, such as that of forwarded batches.
    FaultOfSeconds,
    /// One fault outlasts the hold timeout and the retry of dead letters.
    FaultOfMinutes,
    /// One fault outlasts every timeout.
    FaultOfHours,
}

/// What happens once the publishers have stopped and the members agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Finale {
    Nothing,
    /// Two of five nodes are lost and forgotten, which can cost a group its majority.
    ForgetTwoNodes,
    /// Unlike the others, under load: the cluster resizes itself from five nodes to three and back.
    Resize,
    /// After the queues are empty, all nodes are restored from the latest backup.
    RestoreAll,
}

/// The settings in which the nodes of a cluster differ.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeSettings {
    /// The threads of its runtime. With 0, its main thread runs the tasks.
    pub(crate) workers: usize,
    pub(crate) commit_threads: usize,
    pub(crate) journal_file_bytes: u64,
}

impl NodeSettings {
    pub(crate) fn journal_cap_bytes(self) -> u64 {
        8 * self.journal_file_bytes
    }
}

#[derive(Debug)]
pub(crate) struct Plan {
    /// With 1, the node is standalone.
    pub(crate) machines: usize,
    /// The zone of each node; empty if they have none.
    zones: &'static [u64],
    pub(crate) groups: u32,
    pub(crate) group_size: usize,
    /// A node's number chooses among these.
    node_settings: [NodeSettings; 3],
    pub(crate) jitter: Jitter,
    pub(crate) latency: Duration,
    pub(crate) sync_time: Duration,
    pub(crate) load: Load,
    pub(crate) body_bytes_max: usize,
    /// The average time between two bursts of a publisher.
    pub(crate) publish_interval: Duration,
    pub(crate) queues: Vec<Queue>,

    /// The size limit of a default dead-letter queue, if it is so small that the run can reach it.
    pub(crate) default_queue_bytes: Option<u64>,
    pub(crate) pipeline: Option<Pipeline>,
    pub(crate) episodes: Vec<Episode>,
    /// The kinds of the episodes' faults.
    pub(crate) fault_kinds: Vec<FaultKind>,
    /// Whether an operator keeps changing the TTL of [`Queue::Backlog`].
    pub(crate) changes_ttl: bool,
    pub(crate) finale: Finale,
    pub(crate) scenario: Option<Scenario>,
    pub(crate) course: Course,
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queues = Vec::from_iter(self.queues.iter().map(|queue| queue.name()));
        write!(
            f,
            "{} nodes, {} groups of {}, latency {:?}, sync {:?}, load {:?}, bodies up to {} bytes, \
             finale {:?}; queues: {}",
            self.machines,
            self.groups,
            self.group_size,
            self.latency,
            self.sync_time,
            self.load,
            self.body_bytes_max,
            self.finale,
            queues.join(", ")
        )?;
        write!(f, "; faults {:?}", self.fault_kinds)?;
        for source in self.queues.iter().filter_map(|queue| queue.source()) {
            write!(f, "; {source:?}")?;
        }

        if let Some(failing) = self.failing() {
            write!(f, "; {failing:?}")?;
        }
        if let Some(bytes) = self.default_queue_bytes {
            write!(f, "; default dead-letter queue of {bytes} bytes")?;
        }
        if self.changes_ttl {
            f.write_str("; TtlChanges")?;
        }
        if self.queues.contains(&Queue::Converted) {
            f.write_str("; Conversion")?;
        }
        if let Some(scenario) = self.scenario {
            write!(f, "; scenario {scenario:?}")?;
        }
        if let Course::Script(run) = &self.course {
            write!(f, "; script {run}")?;
        }
        self.pipeline
            .iter()
            .try_for_each(|own| write!(f, "; {own}"))
    }
}

impl Plan {
    /// Returns whether its random faults damage disks, so that the nodes scrub them often.
    pub(crate) fn is_scrubbed(&self) -> bool {
        self.fault_kinds.iter().any(|kind| kind.damages_disks())
    }

    /// Returns whether a node is going to start from an older copy of its directory.
    pub(crate) fn has_stale_directory(&self) -> bool {
        let is_stale = |line: &script::Instruction| {
            matches!(line, script::Instruction::Begin(Fault::StaleDirectory(_)))
        };
        self.fault_kinds.contains(&FaultKind::StaleDirectory)
            || matches!(&self.course, Course::Script(run) if run.script.instructions.iter().any(is_stale))
    }

    pub(crate) fn of(seed: u64) -> Self {
        let choices = &mut Choices::new(seed);
        let machines = choices.weighted(&[(4, 1), (11, 3), (4, 5)]);
        let load = choose_load(choices, machines);
        let groups = match load {
            Load::ManyGroups => choices.pick(&[5, 5, 6, 8, 8, 11, 16]),
            _ => choices.weighted(&[(13, 1), (5, 2), (1, 3), (1, 4)]),
        };
        let group_size = choices
            .weighted(&[(1, 1), (1, 2), (12, 3), (3, 5)])
            .min(machines);
        let may_lose_data = group_size >= 3 && choices.chance(0.5);
        let long_fault = match load {
            Load::FaultOfSeconds => Some(choices.millis(9_000..35_000)),
            Load::FaultOfMinutes => Some(choices.millis(130_000..240_000)),
            Load::FaultOfHours => Some(choices.millis(3_600_000..7_500_000)),
            _ => None,
        };
        // A long run has no more events than a short one.
        let interval_min = long_fault.unwrap_or_default() / 60;
        let has_reserved_group = groups >= GROUPS_FOR_OTHER_SIZES && group_size < machines;
        let pipeline = choices
            .chance(if machines == 1 { 0.9 } else { 0.6 })
            .then(|| {
                let conditions = pipelines::Conditions {
                    allows_classic: !may_lose_data,
                    more_replicas: has_reserved_group.then_some(machines),
                    action_time: choices.millis(300..1_500).max(4 * interval_min),
                };
                pipelines::choose(choices, conditions)
            });
        let conditions = episodes::Conditions {
            machines,
            groups,
            may_lose_data,
            has_pipeline: pipeline.is_some(),
            has_remote: pipeline.as_ref().is_some_and(Pipeline::has_remote),
        };
        let count = if load == Load::BusyGroups {
            1
        } else {
            choices.pick(&[1, 2, 2])
        };
        let mut planner = EpisodePlanner::new(choices, conditions);
        let episodes = match long_fault {
            Some(duration) => vec![planner.long_episode(duration)],
            None => (0..count).map(|_| planner.episode()).collect(),
        };
        let fault_kinds = planner.chosen;
        let has_same_nodes = !fault_kinds.contains(&FaultKind::Replace);
        // The last copy must not be a damaged one.
        let is_damaged = fault_kinds.iter().any(|kind| kind.damages_disks());
        let may_forget = may_lose_data && !is_damaged && (machines, group_size) == (5, 3);
        let micros = Duration::from_micros;
        let mut plan = Self {
            machines,
            zones: &[],
            groups,
            group_size,
            node_settings: [(); 3].map(|()| NodeSettings {
                workers: choices.pick(&[0, 0, 0, 2]),
                commit_threads: choices.pick(&[1, 1, 1, 2]),
                journal_file_bytes: match load {
                    Load::LargeMessages => choices.pick(&[256, 1_024]) << 10,
                    _ => choices.pick(&[16, 64, 256]) << 10,
                },
            }),
            jitter: Jitter {
                preemption: choices.pick(&[0.0, 0.05, 0.3]),
                delay_max: micros(choices.pick(&[0, 100, 2_000])),
            },
            latency: micros(choices.pick(&[100, 500, 3_000, 20_000])),
            sync_time: micros(choices.pick(&[100, 1_000, 10_000])),
            load,
            body_bytes_max: match load {
                Load::LargeMessages => choices.pick(&[200_000, 1_200_000]),
                _ => choices.pick(&[50, 1_000, 6_000]),
            },
            publish_interval: match load {
                Load::BusyGroups => choices.millis(3..20),
                Load::LargeMessages => choices.millis(600..900),
                _ => choices.millis(150..400).max(interval_min),
            },
            queues: choose_queues(choices, may_lose_data, pipeline.is_some()),

            default_queue_bytes: None,
            pipeline,
            episodes,
            fault_kinds,
            changes_ttl: false,
            finale: choices.weighted(&[
                (10, Finale::Nothing),
                (10 * usize::from(may_forget), Finale::ForgetTwoNodes),
                (usize::from(has_same_nodes), Finale::RestoreAll),
            ]),
            scenario: None,
            course: Course::Random,
        };
        work_queues::add(&mut plan, choices);
        scenarios::apply(&mut plan, choices);
        if plan.scenario.is_none() {
            let chosen = choices.subset(&REMOVAL_QUEUES, 0.06).into_iter();
            plan.queues
                .extend(chosen.filter(|queue| !(may_lose_data && queue.is_classic())));
            plan.queues.extend(choices.subset(&KEYED_QUEUES, 0.04));
            let is_usual = (plan.load, plan.finale) == (Load::Usual, Finale::Nothing);
            if may_forget && is_usual && choices.chance(0.7) {
                plan.finale = Finale::Resize;
            }
            let keeps_queues = !plan.fault_kinds.iter().any(|kind| kind.may_lose_queues());
            if plan.has_stale_directory() && keeps_queues && plan.finale == Finale::Nothing {
                plan.queues.push(Queue::Classic);
            }
        }
        zones::apply(&mut plan, choices);
        workers::apply(&mut plan, choices, may_lose_data);
        let mut queues = plan.queues.iter();
        if queues.any(|queue| queue.needs_default_dead_letter_queue())
            && !plan.queues.contains(&Queue::DefaultDeadLetters)
        {
            plan.queues.push(Queue::DefaultDeadLetters);
        }
        if choices.chance(SICK_MINORITY_SHARE) {
            return script::sick_minority::plan(choices);
        }
        dead_letters::apply(&mut plan, choices, may_lose_data);
        plan.changes_ttl = plan.scenario.is_none()
            && plan.queues.contains(&Queue::Backlog)
            && choices.chance(TTL_CHANGES_SHARE);
        failures::apply(&mut plan, choices);
        // The bodies of that scenario are too large for further publishers.
        if plan.scenario != Some(Scenario::LargeBacklog) && choices.chance(CONVERSIONS_SHARE) {
            plan.queues.push(Queue::Converted);
            if workers::can_judge(&plan) && choices.chance(0.5) {
                plan.queues.push(Queue::ConvertedJobs);
            }
            if !plan.queues.contains(&Queue::DefaultDeadLetters) {
                plan.queues.push(Queue::DefaultDeadLetters);
            }
        }
        plan
    }

    pub(crate) fn settings_of(&self, node: u64) -> NodeSettings {
        self.node_settings[node as usize % self.node_settings.len()]
    }

    /// Returns what keeps the dead letters of its sources from a target.
    pub(crate) fn obstacles(&self) -> BTreeSet<Obstacle> {
        let queues = self.queues.iter();
        queues
            .filter_map(|queue| queue.source()?.obstacle)
            .collect()
    }

    pub(crate) fn takes_backups(&self) -> bool {
        self.finale == Finale::RestoreAll || self.fault_kinds.contains(&FaultKind::RestoreBackup)
    }

    /// Stretches a time that clients wait, so that a long run has no more events than a short one.
    pub(crate) fn stretch(&self, time: Duration) -> Duration {
        time.max(self.publish_interval)
    }
}

/// An hour of a cluster costs as much as 200 usual seeds, and one of a standalone node as much as 10.
fn choose_load(choices: &mut Choices, machines: usize) -> Load {
    let (minutes, hours) = if machines == 1 { (400, 60) } else { (15, 1) };
    choices.weighted(&[
        (4_200, Load::Usual),
        (100, Load::LargeMessages),
        (100, Load::BusyGroups),
        (250, Load::ManyGroups),
        (300, Load::FaultOfSeconds),
        (minutes, Load::FaultOfMinutes),
        (hours, Load::FaultOfHours),
    ])
}

fn choose_queues(choices: &mut Choices, may_lose_data: bool, has_pipeline: bool) -> Vec<Queue> {
    let mut queues = vec![
        Queue::Work,
        Queue::Retries,
        Queue::NoExchange,
        Queue::Unroutable,
        Queue::Capacity,
        Queue::MaxLength,
        Queue::Transactions,
        Queue::SingleActive,
        Queue::Routed,
    ];
    // A classic queue has only one copy.
    queues.extend((!may_lose_data).then_some(Queue::Classic));
    queues.shuffle(&mut choices.0);
    queues.truncate(choices.pick(if has_pipeline { &[0, 0, 1] } else { &[1, 1, 2] }));
    let share = if has_pipeline { 0.3 } else { 1.0 };
    // As the first queue, it has the consumer that episodes aim at.
    if choices.chance(0.4 * share) {
        queues.insert(0, Queue::Reconnects);
    }
    let targets = queues.iter().filter_map(|queue| queue.dead_letter_target());
    let targets = BTreeSet::from_iter(targets);
    queues.extend(targets);
    queues.push(Queue::Backlog);
    if choices.chance(0.75 * share) {
        queues.push(choices.pick(&[Queue::Stream, Queue::Stream, Queue::TrimmedStream]));
    }
    queues
}
