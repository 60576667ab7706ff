//! Runs one seed, aimed run or script in this process and prints its report.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::str::FromStr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::checks::{self, Setup, Violation};
use crate::coverage::{self, BranchRecorder};
use crate::director;
use crate::environment::scheduler;
use crate::epoch_ends::EpochEndRecorder;
use crate::history::{self, Check, Event, NOTICE_TIME, Record, Step};
use crate::link_starts::LinkStartRecorder;
use crate::plan::{Course, Plan};
use crate::queues::Queue;
use crate::replica_differences::DifferenceRecorder;

/// The real time after which a run is taken to be spinning or deadlocked.
const REAL_TIME_MAX: Duration = Duration::from_secs(900);
/// The number of a connection's last events that a report shows.
const CONNECTION_EVENTS_SHOWN: usize = 16;

/// The result of a seed, which is the last line of its output.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// Covers all events with their times, and the number of switches between threads.
    pub(crate) hash: u64,
    pub(crate) simulated_ms: u64,
    pub(crate) faults: u64,
    pub(crate) confirmed: u64,
    pub(crate) longest_stall_ms: u64,
    /// The number of switches between threads, which take most of the real time.
    pub(crate) switches: u64,
    /// The names of the violated checks, including ignored ones.
    pub(crate) violated: BTreeSet<String>,
    /// See [`Event::Sent`].
    pub(crate) sent: Vec<String>,
    /// See [`coverage`].
    pub(crate) reached: BTreeSet<String>,
    /// How often each excuse has applied, by its name.
    pub(crate) excused: BTreeMap<String, u64>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list =
            |names: &BTreeSet<String>| Vec::from_iter(names.iter().map(String::as_str)).join(",");
        write!(
            f,
            "hash={:016x} simulated_ms={} faults={} confirmed={} longest_stall_ms={} switches={} \
             violated={} sent={} reached={} excused={}",
            self.hash,
            self.simulated_ms,
            self.faults,
            self.confirmed,
            self.longest_stall_ms,
            self.switches,
            list(&self.violated),
            self.sent.join(","),
            list(&self.reached),
            Vec::from_iter(
                self.excused
                    .iter()
                    .map(|(name, count)| format!("{name}:{count}"))
            )
            .join(",")
        )
    }
}

impl FromStr for Summary {
    type Err = ();

    fn from_str(line: &str) -> Result<Self, ()> {
        let values = line
            .split(' ')
            .filter_map(|field| Some(field.split_once('=')?.1));
        let [
            hash,
            simulated,
            faults,
            confirmed,
            stall,
            switches,
            violated,
            sent,
            reached,
            excused,
        ] = Vec::from_iter(values)[..]
        else {
            return Err(());
        };
        Ok(Self {
            hash: u64::from_str_radix(hash, 16).map_err(drop)?,
            simulated_ms: simulated.parse().map_err(drop)?,
            faults: faults.parse().map_err(drop)?,
            confirmed: confirmed.parse().map_err(drop)?,
            longest_stall_ms: stall.parse().map_err(drop)?,
            violated: violated.split_terminator(',').map(str::to_owned).collect(),
            switches: switches.parse().map_err(drop)?,
            sent: sent.split_terminator(',').map(str::to_owned).collect(),
            reached: reached.split_terminator(',').map(str::to_owned).collect(),
            excused: excused
                .split_terminator(',')
                .map(|item| {
                    let (name, count) = item.split_once(':')?;
                    Some((name.to_owned(), count.parse().ok()?))
                })
                .collect::<Option<_>>()
                .ok_or(())?,
        })
    }
}

/// Runs the plan with this seed for its scheduler. Prints the first violation of each check that is
/// not ignored, and then the summary. The threads of the nodes remain, so the process must exit afterwards.
pub(crate) fn run(plan: Plan, seed: u64, ignored: &[Check], log: Option<Targets>) {
    read_logs(log);
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match scheduler::current_node() {
        0 => {
            default_hook(panic);
            // No other thread would ever be scheduled again.
            std::process::exit(1)
        }
        node => history::violation(Check::Panic, format!("node {node} {panic}")),
    }));
    let plan = Arc::new(plan);
    history::print(&plan);
    let (own, (sender, ended)) = (Arc::clone(&plan), mpsc::channel());
    std::thread::spawn(move || {
        scheduler::start(seed, own.jitter);
        let is_drained = director::run(own);
        let switches = scheduler::stop();
        sender.send((is_drained, switches))
    });
    let Ok((is_drained, switches)) = ended.recv_timeout(REAL_TIME_MAX) else {
        return println!("the simulation has not ended within {REAL_TIME_MAX:?}");
    };
    history::read(|records| {
        let mut verdict = checks::judge(records, Setup::of(&plan), is_drained);
        if let Course::Script(run) = &plan.course
            && let Some(excuse) = run.script.needed_excuse
        {
            verdict.require(excuse);
        }
        verdict.attributions.iter().for_each(history::print);
        let mut violated = BTreeSet::new();
        for violation in &verdict.violations {
            if violated.insert(violation.check.to_string()) && !ignored.contains(&violation.check) {
                report(&plan, records, violation);
            }
        }
        let mut hasher = DefaultHasher::new();
        (records, switches).hash(&mut hasher);
        let count = |which: fn(&Event) -> bool| {
            records.iter().filter(|own| which(&own.event)).count() as u64
        };
        let summary = Summary {
            hash: hasher.finish(),
            simulated_ms: scheduler::now().as_millis() as u64,
            faults: count(|event| matches!(event, Event::FaultBegan { .. })),
            confirmed: count(|event| {
                matches!(
                    event,
                    Event::Message {
                        step: Step::Confirmed,
                        ..
                    }
                )
            }),
            longest_stall_ms: verdict.longest_stall.as_millis() as u64,
            switches,
            violated,
            sent: records
                .iter()
                .find_map(|record| match &record.event {
                    Event::Sent(frames) => Some(frames.clone()),
                    _ => None,
                })
                .unwrap_or_default(),
            reached: if is_drained {
                coverage::reached(&plan, records)
            } else {
                BTreeSet::new()
            },
            excused: verdict
                .excuses
                .iter()
                .map(|(excuse, count)| (excuse.to_string(), *count))
                .collect(),
        };
        println!("{summary}");
    });
}

/// Prints a violation with the events that lead to it: the faults, and what happened to its message
/// and on its connection.
fn report(plan: &Plan, records: &[Record], violation: &Violation) {
    println!("{}: {}", violation.check, violation.text);
    println!("  {plan}");
    // Many rules name the time of a publish, and the history of its message goes on from there.
    let is_of_message = |record: &&Record| matches!(record.event, Event::Message { message, .. } | Event::Copy { message, .. } | Event::GivenUp { message, .. } if Some(message) == violation.message);
    let last = records
        .iter()
        .rfind(is_of_message)
        .map_or(violation.at, |last| last.at.max(violation.at));
    let end = if matches!(violation.check, Check::Lost | Check::PlainLoss) {
        Duration::MAX
    } else {
        last.saturating_add(NOTICE_TIME)
    };
    let records = Vec::from_iter(records.iter().take_while(|record| record.at <= end));
    let is_relevant = |queue: Queue| {
        violation
            .queue
            .is_some_and(|own| own == queue || own.is_in_pipeline() && queue.is_in_pipeline())
    };
    let steps = records.iter().filter_map(|record| match record.event {
        Event::Message {
            connection,
            message,
            ..
        } => Some((record.at, connection, message)),
        _ => None,
    });
    let of_message = steps
        .clone()
        .filter(|(.., message)| Some(*message) == violation.message);
    let of_connection = steps
        .rev()
        .filter(|(at, own, _)| Some(*own) == violation.connection && *at <= violation.at);
    let shown = Vec::from_iter(of_message.chain(of_connection.take(CONNECTION_EVENTS_SHOWN)));
    for record in &records {
        let is_shown = match record.event {
            Event::Message { .. } => shown.iter().any(|(at, ..)| *at == record.at),
            Event::Connected { connection, .. }
            | Event::ClosedByOperator(connection)
            | Event::Failed(connection)
            | Event::Closing(connection)
            | Event::Closed(connection) => shown.iter().any(|(_, own, _)| *own == connection),
            Event::Copy { .. } | Event::GivenUp { .. } => is_of_message(record),
            Event::Queue { queue, .. }
            | Event::Subscribed(_, queue)
            | Event::Requested(_, queue, _) => is_relevant(queue.queue),
            Event::Binding(_) | Event::Bound(_) | Event::Unbinding(_) | Event::Unbound(_) => {
                violation.check == Check::Topology
            }
            Event::EpisodeBegan { .. }
            | Event::Sent(_)
            | Event::LacksLease(_)
            | Event::JournalFull
            | Event::Excused(_)
            | Event::LinksDelayed(_) => false,
            Event::Removed(_) => violation.check == Check::Counts,
            _ => true,
        };
        if is_shown {
            println!("  {record}");
        }
    }
}

/// Looks for rare branches in the brokers' logs. With a filter, also prints them with the simulated
/// time and the node.
fn read_logs(filter: Option<Targets>) {
    let time_and_node: fn(&mut Writer<'_>) -> fmt::Result = |out| {
        let (now, node) = (scheduler::now().as_secs_f64(), scheduler::current_node());
        write!(out, "{now:10.6} node {node}")
    };
    let lines = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_timer(time_and_node);
    // openraft logs every call to an unreachable member.
    let without_openraft = |filter: Targets| {
        if filter
            .iter()
            .any(|(target, _)| target.starts_with("openraft"))
        {
            filter
        } else {
            filter.with_target("openraft", LevelFilter::OFF)
        }
    };
    let branches = without_openraft(Targets::new().with_default(LevelFilter::INFO));
    tracing_subscriber::registry()
        .with(
            BranchRecorder
                .and_then(LinkStartRecorder)
                .and_then(EpochEndRecorder)
                .and_then(DifferenceRecorder)
                .with_filter(branches),
        )
        .with(lines.with_filter(without_openraft(filter.unwrap_or_default())))
        .init();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::every_check::{run_tests, witness};
    use crate::plan::operations::CLIENT;
    use crate::plan::script::Instruction::{ExpectWithin, Panic};
    use crate::plan::script::{Condition, Script, ScriptRun};

    #[test]
    fn a_panic_and_an_unmet_expectation_fail_a_run() {
        // A simulation needs a process of its own, so this test starts itself with an argument.
        const IS_CHILD: &str = "simulate-here";
        if std::env::args().any(|argument| argument == IS_CHILD) {
            let never = ExpectWithin(Duration::from_millis(100), Condition::Confirms(1));
            let script = Script::new("failing", Queue::Work, &[Panic(CLIENT), never]);
            let schedule = 0;
            run(ScriptRun { script, schedule }.into_plan(), 0, &[], None);
            std::process::exit(0);
        }
        let output = run_tests(&["a_panic_and_an_unmet_expectation_fail_a_run", IS_CHILD]);
        let summary: Summary = output.lines().last().unwrap().parse().expect(&output);
        let checks = [Check::Panic, Check::Script].map(witness);
        assert_eq!(
            summary.violated,
            checks.map(|check| check.to_string()).into()
        );
    }
}
