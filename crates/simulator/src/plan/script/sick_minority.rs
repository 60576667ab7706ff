//! Writes a random script in which a minority of the nodes stays broken for longer than
//! `cluster.node_timeout`. Meanwhile every healthy node must serve the queues that have a majority,
//! for several turns of its journal.

use std::time::Duration;

use rand::seq::SliceRandom;

use super::Condition::{Confirms, Deliveries, IsQuorum, JournalWithinCap, Votes};
use super::Instruction::{self, Begin, Do, End, Expect, ExpectWithin, Use, Wait};
use super::conversions::RETRY_TIME;
use super::{Script, ScriptRun, isolation};
use crate::environment::network::LinkFault;
use crate::plan::choices::Choices;
use crate::plan::operations::Act::{Convert, Get, Publish};
use crate::plan::operations::LEADER;
use crate::plan::{Fault, FaultKind, Machine, Plan, Shape};
use crate::queues::Queue::{Classic, Converted, Work};

const ROUNDS: usize = 8;
/// What each queue takes in one round. It is about half of a journal's cap.
const ROUND_MESSAGES: usize = 300;
const ROUND_TIME: Duration = Duration::from_secs(3);
/// A leader with a slow disk keeps its groups for ten seconds.
const SETTLE_TIME: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sickness {
    Dead,
    Paused,
    CutOff,
    /// Its connections are refused for a moment in each round.
    Flapping,
    Slow,
    /// Its disk alarm blocks the publishers of all nodes, so only consumers must be served.
    Full,
    /// It returns with an empty directory.
    Emptied,
    /// It returns with an older directory.
    Stale,
}

impl Sickness {
    fn loses_data(self) -> bool {
        matches!(self, Self::Emptied | Self::Stale)
    }

    /// Returns the instructions that begin it.
    fn begin(self, machine: Machine, choices: &mut Choices) -> Vec<Instruction> {
        let kind = choices.pick(&[LinkFault::Drop, LinkFault::Refuse]);
        let fault = match self {
            Self::Flapping => return Vec::new(),
            Self::Dead => choices.pick(&[Fault::Kill, Fault::PowerLoss, Fault::Stop])(machine),
            Self::Paused => Fault::Pause(machine),
            Self::CutOff => Fault::Network(Shape::Split(vec![machine]), kind),
            Self::Slow => Fault::SlowDisk(machine, choices.millis(500..1_500)),
            Self::Full => Fault::FullDisk(machine),
            Self::Emptied => Fault::LoseDirectory(machine),
            Self::Stale => Fault::StaleDirectory(machine),
        };
        vec![Begin(fault)]
    }
}

/// Chooses the sick machines. Only one may lose its data, and only if its group has two other copies.
fn choose_sick(
    choices: &mut Choices,
    machines: usize,
    group_size: usize,
) -> Vec<(Machine, Sickness)> {
    use Sickness::{CutOff, Dead, Emptied, Flapping, Full, Paused, Slow, Stale};
    let mut order = Vec::from_iter(0..machines);
    order.shuffle(&mut choices.0);
    // The leader's faults and its survival beside dead members are the hard cases.
    order.sort_by_key(|machine| *machine >= group_size);
    let count = choices.pick(&[1, machines / 2, machines / 2]);
    let mut sick: Vec<(Machine, Sickness)> = Vec::new();
    for machine in order.into_iter().take(count) {
        let may_lose_data = usize::from(
            group_size >= 3
                && machine != LEADER
                && sick.iter().all(|(_, other)| !other.loses_data()),
        );
        let kinds = [
            (4, Dead),
            (2, Paused),
            (2, CutOff),
            (3, Flapping),
            (1, Slow),
            (1, Full),
            (4 * may_lose_data, Emptied),
            (usize::from(count == 1) * may_lose_data, Stale),
        ];
        sick.push((machine, choices.weighted(&kinds)));
    }
    sick
}

pub(in crate::plan) fn plan(choices: &mut Choices) -> Plan {
    let (machines, group_size) = choices.pick(&[(3, 2), (3, 3), (5, 3), (5, 3), (5, 5), (5, 5)]);
    let sick = choose_sick(choices, machines, group_size);
    let is_healthy = |machine: &Machine| sick.iter().all(|(other, _)| other != machine);
    let healthy = Vec::from_iter((0..machines).filter(is_healthy));
    let has_majority = (0..group_size).filter(is_healthy).count() * 2 > group_size;
    let has = |sickness| sick.iter().any(|(_, other)| *other == sickness);

    let mut steps = vec![
        Do(LEADER, Publish(healthy.len())),
        Expect(Confirms(healthy.len())),
    ];
    steps.extend(
        sick.iter()
            .flat_map(|(machine, sickness)| sickness.begin(*machine, choices)),
    );
    let (mut confirms, mut classic_confirms) = (healthy.len(), 0);
    if !has(Sickness::Full) {
        // Without a majority, this one stays in the log of the members that it reaches.
        steps.push(Do(healthy[0], Publish(1)));
        confirms += 1;
    }
    steps.push(Wait(ROUND_TIME));
    for (machine, sickness) in sick.iter().filter(|(_, sickness)| sickness.loses_data()) {
        steps.push(End(match sickness {
            Sickness::Stale => Fault::StaleDirectory(*machine),
            _ => Fault::LoseDirectory(*machine),
        }));
    }
    steps.push(Wait(SETTLE_TIME));
    for round in 0..ROUNDS {
        for (machine, _) in sick
            .iter()
            .filter(|(_, sickness)| *sickness == Sickness::Flapping)
        {
            let fault = isolation(*machine);
            steps.extend([
                Begin(fault.clone()),
                Wait(choices.millis(300..900)),
                End(fault),
            ]);
        }
        let client = healthy[round % healthy.len()];
        if has_majority && !has(Sickness::Full) {
            confirms += ROUND_MESSAGES;
            steps.extend([
                Do(client, Publish(ROUND_MESSAGES)),
                Expect(Confirms(confirms)),
            ]);
        }
        if is_healthy(&LEADER) && !has(Sickness::Full) {
            classic_confirms += ROUND_MESSAGES;
            steps.extend([
                Use(Classic),
                Do(client, Publish(ROUND_MESSAGES)),
                Expect(Confirms(classic_confirms)),
                Use(Work),
            ]);
        }
        steps.extend(
            healthy
                .iter()
                .map(|machine| Expect(JournalWithinCap(*machine))),
        );
        steps.push(Wait(ROUND_TIME));
    }
    if has_majority {
        steps.extend(healthy.iter().map(|machine| Do(*machine, Get)));
        steps.push(Expect(Deliveries(healthy.len())));
        let returned = sick.iter().filter(|(_, sickness)| sickness.loses_data());
        steps.extend(returned.map(|(machine, _)| Expect(Votes(*machine))));
    }
    if has_majority && is_healthy(&LEADER) && !has(Sickness::Full) {
        let client = choices.pick(&healthy);
        steps.extend([
            Use(Converted),
            Do(client, Publish(6)),
            Expect(Confirms(6)),
            Do(client, Convert),
            Do(client, Publish(6)),
            ExpectWithin(RETRY_TIME, IsQuorum(client)),
            Expect(Confirms(12)),
        ]);
    }
    let script = Script::new("sick-minority", Work, &steps)
        .with_machines(machines)
        .with_group_size(group_size);
    let schedule = choices.number(0..1_000) as u32;
    Plan {
        fault_kinds: Vec::from_iter(has(Sickness::Stale).then_some(FaultKind::StaleDirectory)),
        ..ScriptRun { script, schedule }.into_plan()
    }
}
