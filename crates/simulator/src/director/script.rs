//! The course of a script: its instructions one after another, and then the recovery.

use std::time::Duration;

use super::Unmet;
use super::conditions;
use super::driver::{ANSWER_TIME, Driver};
use crate::clients::consumer_roles;
use crate::cluster::Cluster;
use crate::environment::scheduler::now;
use crate::history::{self, Check};
use crate::plan::Machine;
use crate::plan::operations::Act;
use crate::plan::script::{Condition, Instruction, Script};

/// How long a script waits for a condition. It is much less than `cluster.node_timeout`, so that the
/// end of a silent node's epoch cannot make up for a missing protection.
const CONDITION_TIME: Duration = Duration::from_secs(10);
const CONDITION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// As long as a message travels, so that the next instruction follows an act closely.
const ACT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs a script. After a failed instruction it skips the others but still drains the queues, so that
/// the usual checks show the consequences.
pub(super) fn run(cluster: &mut Cluster, script: &Script) -> Result<(), Unmet> {
    let mut driver = Driver::set_up(cluster, script.queue)?;
    for (number, instruction) in (1..).zip(&script.instructions) {
        history::note(format!("instruction {number}: {instruction:?}"));
        if let Err(why) = follow(&mut driver, instruction) {
            let text = format!("instruction {number}, {instruction:?}, failed: {why}");
            history::violation(Check::Script, text);
            break;
        }
    }
    driver.end_faults(|_| true);
    driver.cluster.workload.set_outage(false);
    driver.await_recovery()?;
    driver.queue = script.queue;
    driver.drain()
}

fn follow(driver: &mut Driver<'_>, instruction: &Instruction) -> Result<(), String> {
    match instruction {
        Instruction::Do(machine, act) => perform(driver, *machine, act)?,
        Instruction::Begin(fault) => driver.begin(fault.clone(), Duration::MAX),
        Instruction::End(fault) => {
            if driver.end_faults(|begun| begun == fault) == 0 {
                return Err("that fault is not in progress".to_owned());
            }
        }
        Instruction::Expect(condition) => expect(driver, *condition, CONDITION_TIME)?,
        Instruction::ExpectWithin(time, condition) => expect(driver, *condition, *time)?,
        Instruction::Wait(time) => driver.run_for(*time),
        Instruction::Recover => driver.await_recovery().map_err(|(_, why)| why)?,
        Instruction::Use(queue) => driver.queue = *queue,
        Instruction::StartWorkers => {
            for role in consumer_roles(driver.queue) {
                driver.cluster.add_client(role);
            }
        }
        Instruction::Outage(is_in_outage) => driver.cluster.workload.set_outage(*is_in_outage),
        #[cfg(test)]
        Instruction::Panic(machine) => {
            driver.cluster.nodes[*machine].spawn::<(), _>(|_| async { panic!("as planned") });
        }
    }
    Ok(())
}

fn perform(driver: &mut Driver<'_>, machine: Machine, act: &Act) -> Result<(), String> {
    let Some(acts) = driver.start(machine, act) else {
        return match act {
            Act::Cause(_) => Ok(()),
            _ => Err("its node is not serving".to_owned()),
        };
    };
    let end = now() + ANSWER_TIME;
    while now() < end {
        driver.run_for(ACT_POLL_INTERVAL);
        driver.remove_ended_clients();
        match (acts.has_succeeded(), driver.is_connected(&acts)) {
            // A close is answered only when its client has ended.
            (true, true) if *act == Act::Close => {}
            (true, _) => return Ok(()),
            (false, true) => {}
            (false, false) => return Err("its connection has ended".to_owned()),
        }
    }
    Err(format!("it got no answer within {ANSWER_TIME:?}"))
}

fn expect(driver: &mut Driver<'_>, condition: Condition, time: Duration) -> Result<(), String> {
    let end = now() + time;
    loop {
        match conditions::check(driver.cluster, driver.queue, condition) {
            Err(_) if now() < end => driver.run_for(CONDITION_POLL_INTERVAL),
            result => return result.map_err(|why| format!("after {time:?}, {why}")),
        }
    }
}
