//! The course of an aimed run.
//!
//! A client makes its request, and the fault begins when the chosen message is about to arrive. If
//! the request fails, it is retried on a healthy node. The fault heals after the longest timeout.
//! Clients on all nodes publish between these steps, so that a request which takes effect at the
//! wrong time has messages to remove. The usual checks judge the history.

use std::sync::Arc;
use std::time::Duration;

use super::driver::{ACT_TIME, ANSWER_TIME, Driver, EVENT_TIME};
use super::health::has_no_open_conversion;
use super::{Unmet, not_live, wait_for};
use crate::clients::scripted::PendingActs;
use crate::cluster::Cluster;
use crate::environment::scheduler::now;
use crate::environment::tap::Tap;
use crate::faults;
use crate::history::{self, Event};
use crate::plan::Machine;
use crate::plan::aimed::{AimedFault, AimedRun, START};
use crate::plan::operations::{Act, CLIENT, LEADER, OTHER, Operation};

/// Longer than every timeout of a request between nodes, of which the longest is 30 s.
const FAULT_TIME: Duration = Duration::from_secs(35);
const FAILOVER_TIME: Duration = Duration::from_secs(2);
/// For how long the messages after a request count as caused by it. It includes an ack timeout.
const TAP_TIME: Duration = Duration::from_millis(1_500);
/// The same for a conversion, whose steps follow the answer to its request.
const CONVERSION_TIME: Duration = Duration::from_secs(2);
/// Much less than a message travels.
const BREAKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(2);

struct Director<'a> {
    driver: Driver<'a>,
    operation: &'a Operation,
    /// A machine that the aimed fault does not disturb.
    healthy: Machine,
}

pub(super) fn run(cluster: &mut Cluster, run: &AimedRun) -> Result<(), Unmet> {
    let operation = &run.operation;
    let mut director = Director {
        driver: Driver::set_up(cluster, operation.queue)?,
        operation,
        healthy: OTHER,
    };
    for (machine, act) in &operation.setup {
        director.perform(*machine, act);
    }
    let request = director.request(run.aim.as_ref())?;
    director.continue_after(request);
    director.driver.await_recovery()?;
    if operation.afterwards == Some(Act::Declare) {
        director.perform(director.healthy, &Act::Declare);
    }
    if operation.request.1 == Act::Convert {
        wait_for(director.driver.cluster, has_no_open_conversion)?;
    }
    director.driver.drain()
}

impl Director<'_> {
    /// Starts the request, and the fault at its message. Without a fault, records the messages.
    fn request(
        &mut self,
        aim: Option<&(String, AimedFault)>,
    ) -> Result<Option<Arc<PendingActs>>, Unmet> {
        let (machine, act) = &self.operation.request;
        if let Some((_, fault)) = aim.filter(|(message, _)| message == START) {
            self.inject(
                *fault,
                *machine,
                if *machine == LEADER { CLIENT } else { LEADER },
            );
            return Ok(self.driver.start(*machine, act));
        }
        let network = self.driver.cluster.network.clone();
        network.replace_tap(Some(Tap::new(aim.map(|(message, _)| message.clone()))));
        let request = self.driver.start(*machine, act);
        let tap_time = if *act == Act::Convert {
            CONVERSION_TIME
        } else if self.driver.end_of_faults().is_none() {
            TAP_TIME
        } else {
            // The messages after an event count for as long as it has lasted.
            2 * EVENT_TIME
        };
        // The last message must have time to arrive.
        let end = now() + tap_time + aim.map_or(Duration::ZERO, |_| ACT_TIME);
        while now() < end {
            self.driver.run_for(BREAKPOINT_POLL_INTERVAL);
            if let (Some((from, to)), Some((message, fault))) = (network.take_breakpoint(), aim) {
                history::note(format!("{message} is about to arrive"));
                self.inject(*fault, self.machine_of(from), self.machine_of(to));
                return Ok(request);
            }
        }
        match (network.replace_tap(None), aim) {
            (Some(_), Some((message, _))) => {
                return Err(not_live(format!("{message} is not sent")));
            }
            (Some(tap), None) => history::record(Event::Sent(tap.frames)),
            (None, _) => history::note("the message was lost with its connection".to_owned()),
        }
        Ok(request)
    }

    /// The node that replaces another is always on the same machine.
    fn machine_of(&self, node: u64) -> Machine {
        self.driver
            .cluster
            .numbers()
            .iter()
            .position(|number| *number == node)
            .unwrap_or(OTHER)
    }

    fn inject(&mut self, aimed: AimedFault, from: Machine, to: Machine) {
        let fault = aimed.between(from, to);
        let disturbed = faults::disturbed(self.driver.cluster, &fault);
        let mut machines = [OTHER, CLIENT, LEADER].into_iter();
        self.healthy = machines
            .find(|machine| !disturbed.contains(&self.driver.cluster.number_of(*machine)))
            .unwrap_or(OTHER);
        self.driver.begin(
            fault,
            if aimed.is_lasting() {
                FAULT_TIME
            } else {
                Duration::ZERO
            },
        );
        self.driver.run_for(BREAKPOINT_POLL_INTERVAL);
    }

    /// Does what applications do during a fault, until it has ended.
    fn continue_after(&mut self, request: Option<Arc<PendingActs>>) {
        let (operation, answer_end) = (self.operation, now() + ANSWER_TIME);
        self.driver.publish_everywhere();
        if let Some(act) = &operation.meanwhile {
            self.driver.run_for(FAILOVER_TIME);
            self.perform(self.healthy, act);
        }
        let has_succeeded = self.await_outcome(request, answer_end);
        if !has_succeeded && !matches!(operation.request.1, Act::Cause(_)) {
            self.driver.publish_everywhere();
            self.perform(self.healthy, &operation.request.1);
        }
        if let Some(act) = &operation.afterwards {
            self.perform(self.healthy, act);
        }
        self.driver.publish_everywhere();
        if let Some(end) = self.driver.end_of_faults() {
            self.driver
                .run_for(end.saturating_sub(now() + FAILOVER_TIME));
            self.driver.publish_everywhere();
            self.driver.run_for(FAILOVER_TIME);
        }
    }

    fn perform(&mut self, machine: Machine, act: &Act) {
        let acts = self.driver.start(machine, act);
        self.driver.run_for(ACT_TIME);
        self.await_outcome(acts, now() + FAILOVER_TIME);
    }

    /// Returns whether the client's acts have succeeded by this time.
    fn await_outcome(&mut self, acts: Option<Arc<PendingActs>>, end: Duration) -> bool {
        let Some(acts) = acts else {
            return false;
        };
        while !acts.has_succeeded() && self.driver.is_connected(&acts) && now() < end {
            self.driver.run_for(ACT_TIME);
            self.driver.remove_ended_clients();
        }
        acts.has_succeeded()
    }
}
