//! A script: a named list of acts, faults and expectations, which reproduces one known situation.
//!
//! It begins in a healthy cluster, usually of three nodes, of which node 1 leads both groups. After its
//! last instruction the remaining faults end, consumers empty the queues, and the usual checks judge
//! the history. The run `NAME.7` is schedule 7 of a script.

mod acks;
mod clocks;
mod conversions;
mod crashes;
mod dead_letters;
mod failed_writes;
mod failures;
mod first_time;
mod flags;
mod forgotten_entries;
mod full_disks;
mod members;
mod minorities;
mod no_place;
mod overload;
mod plain_publishes;
mod pruning;
mod returning_leader;
pub(super) mod sick_minority;
mod silent_nodes;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use broker_core::metadata::ConversionPhase;

use super::operations::Act;
use super::{Course, Fault, Machine, Plan, Shape};
use crate::environment::network::LinkFault;
use crate::environment::scheduler::Jitter;
use crate::excuse::Excuse;
use crate::queues::Queue;

/// The preemption and the longest delay of a thread in microseconds. The schedules take turns.
const JITTERS: [(f64, u64); 3] = [(0.0, 0), (0.3, 2_000), (0.05, 100)];

/// One line of a script. The script fails at the first one that cannot be followed.
#[derive(Clone, Debug)]
pub(crate) enum Instruction {
    /// A client on this machine does the act, and the script waits until it has succeeded. A `Get` or
    /// a settlement fails if it finds no message.
    Do(Machine, Act),
    /// Starts a fault, which lasts until its `End` or the end of the script.
    Begin(Fault),
    End(Fault),
    /// Waits until the condition holds, for at most ten seconds.
    Expect(Condition),
    /// The same, for at most this time.
    ExpectWithin(Duration, Condition),
    Wait(Duration),
    /// Waits until the cluster is healthy, so that the earlier faults excuse nothing that follows.
    Recover,
    /// The following acts and conditions concern this queue.
    Use(Queue),
    /// Starts the consumers that the queue has in a seed. They connect to random nodes, again and again.
    StartWorkers,
    /// Begins or ends the outage of a failing queue's workers.
    Outage(bool),
    /// A task of this machine panics.
    #[cfg(test)]
    Panic(Machine),
}

/// A state that a script expects. Numbers are exact, and events count from the start of the run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Condition {
    /// The queue's publishers have received this many confirms.
    Confirms(usize),
    /// Half of its confirms came within this time of their publishes.
    MedianConfirmBelow(Duration),
    /// Its publishers have received at least this many confirms within this time of the first publish.
    ConfirmsWithin(usize, Duration),
    /// Its clients have received this many deliveries.
    Deliveries(usize),
    /// They have requeued a delivery, or crashed on one, at least this many times.
    FailuresAtLeast(usize),
    /// Since the latest fault, it has delivered a message of an endless loop once a second.
    Slowed,
    /// It has delivered a message that a crash had taken beyond its limit.
    Suspect,
    /// This many messages have entered it.
    Arrivals(usize),
    /// This many of its messages have become dead letters.
    Deaths(usize),
    /// The nodes have closed this many channels or connections with an error.
    Closes(usize),
    /// The machine's replica of it has this many messages, including unacknowledged ones.
    Messages(Machine, u64),
    /// The machine's replica of it has a job, or its replica of the queue of their results has one of those.
    HasJobOrResult(Machine),
    /// The machine's statistics have this many acks for it.
    CountedAcks(Machine, u64),
    /// The machine knows it as a classic queue whose conversion is in this phase, or that has none.
    Conversion(Machine, Option<ConversionPhase>),
    /// The machine knows it as a quorum queue.
    IsQuorum(Machine),
    /// The queues' group has elected a leader since the latest fault began.
    Failover,
    /// The first machine takes the second for the leader of that group.
    Follows(Machine, Machine),
    /// The machine sees the nodes with these numbers as the members of that group.
    Members(Machine, &'static [u64]),
    /// The machine applies the log of that group, but may not vote yet.
    Behind(Machine),
    /// The journal of the machine is within its cap.
    JournalWithinCap(Machine),
    /// The machine's disk has failed the write that it was to fail.
    WriteFailed(Machine),
    /// The machine may vote in that group.
    Votes(Machine),
    /// Whether the machine has a disk alarm of its own.
    DiskAlarm(Machine, bool),
    /// The machine has no metadata lease, and has stopped waiting for one.
    CutOff(Machine),
    /// The machine has a metadata lease, or still waits for one.
    NotCutOff(Machine),
}

#[derive(Clone, Debug)]
pub(crate) struct Script {
    pub(crate) name: &'static str,
    /// The queue that the instructions concern at first.
    pub(crate) queue: Queue,
    machines: usize,
    /// The number of members of the queues' group. They are the first machines.
    group_size: usize,
    /// Replaces the small size that makes other scripts flush at once.
    journal_file_bytes: Option<u64>,
    default_queue_bytes: Option<u64>,
    /// The script fails unless this excuse applies.
    pub(crate) needed_excuse: Option<Excuse>,
    pub(crate) instructions: Vec<Instruction>,
}

impl Script {
    pub(crate) fn new(name: &'static str, queue: Queue, instructions: &[Instruction]) -> Self {
        Self {
            name,
            queue,
            machines: 3,
            group_size: 3,
            journal_file_bytes: None,
            default_queue_bytes: None,
            needed_excuse: None,
            instructions: instructions.to_vec(),
        }
    }

    /// All of them are members of the group.
    fn with_machines(self, machines: usize) -> Self {
        Self {
            machines,
            group_size: machines,
            ..self
        }
    }

    fn needing(self, excuse: Excuse) -> Self {
        Self {
            needed_excuse: Some(excuse),
            ..self
        }
    }

    fn with_group_size(self, group_size: usize) -> Self {
        Self { group_size, ..self }
    }

    fn with_default_queue_bytes(self, bytes: u64) -> Self {
        Self {
            default_queue_bytes: Some(bytes),
            ..self
        }
    }

    fn with_journal_file_bytes(self, bytes: u64) -> Self {
        Self {
            journal_file_bytes: Some(bytes),
            ..self
        }
    }
}

/// Returns all scripts.
pub(crate) fn all() -> Vec<Script> {
    [
        acks::all(),
        clocks::all(),
        conversions::all(),
        crashes::all(),
        dead_letters::all(),
        failed_writes::all(),
        failures::all(),
        first_time::all(),
        flags::all(),
        forgotten_entries::all(),
        full_disks::all(),
        members::all(),
        minorities::all(),
        no_place::all(),
        overload::all(),
        plain_publishes::all(),
        pruning::all(),
        returning_leader::all(),
        silent_nodes::all(),
    ]
    .concat()
}

/// Returns the fault that resets and refuses all connections between a machine and the others.
fn isolation(machine: Machine) -> Fault {
    Fault::Network(Shape::Split(vec![machine]), LinkFault::Refuse)
}

/// A script with one of its schedules.
#[derive(Clone, Debug)]
pub(crate) struct ScriptRun {
    pub(crate) script: Script,
    /// Determines the order of threads and all random choices.
    pub(crate) schedule: u32,
}

impl ScriptRun {
    pub(crate) fn into_plan(self) -> Plan {
        let mut queues = vec![self.script.queue];
        for instruction in &self.script.instructions {
            if let Instruction::Use(queue) = instruction {
                queues.push(*queue);
            }
        }
        let (preemption, delay_max) = JITTERS[self.schedule as usize % JITTERS.len()];
        let journal_file_bytes = self.script.journal_file_bytes;
        let mut plan = Plan {
            machines: self.script.machines,
            group_size: self.script.group_size,
            default_queue_bytes: self.script.default_queue_bytes,
            jitter: Jitter {
                preemption,
                delay_max: Duration::from_micros(delay_max),
            },
            ..Plan::with_course(Course::Script(self), &queues)
        };
        for own in &mut plan.node_settings {
            own.journal_file_bytes = journal_file_bytes.unwrap_or(own.journal_file_bytes);
        }
        plan
    }
}

impl FromStr for ScriptRun {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, schedule) = text.split_once('.').unwrap_or((text, "0"));
        let Some(script) = all().into_iter().find(|script| script.name == name) else {
            let names = Vec::from_iter(all().iter().map(|script| script.name)).join("\n  ");
            return Err(format!(
                "there is no script {name}; choose one of:\n  {names}"
            ));
        };
        let schedule = schedule
            .parse()
            .map_err(|_| format!("`{schedule}` is not the number of a schedule"))?;
        Ok(Self { script, schedule })
    }
}

impl fmt::Display for ScriptRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.script.name, self.schedule)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_run_has_a_name_that_replays_it() {
        let mut names = BTreeSet::new();
        for script in all() {
            let (name, schedule) = (script.name, 7);
            assert!(names.insert(name), "two scripts are named {name}");
            let text = ScriptRun { script, schedule }.to_string();
            let parsed: ScriptRun = text.parse().unwrap();
            assert_eq!((parsed.script.name, parsed.schedule), (name, schedule));
        }
    }

    #[test]
    fn each_script_expects_something_after_its_first_fault() {
        for script in all() {
            // A script about a timeout has no fault.
            let is_fault = |line: &Instruction| matches!(line, Instruction::Begin(_));
            let first_fault = script.instructions.iter().position(is_fault);
            let mut later = script.instructions.iter().skip(first_fault.unwrap_or(0));
            assert!(
                later.any(|line| matches!(line, Instruction::Expect(_))),
                "{} would pass if its fault had no effect",
                script.name
            );
        }
    }
}
