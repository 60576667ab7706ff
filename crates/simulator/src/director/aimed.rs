//! The course of an aimed run.
//!
//! A client makes its request, and the fault begins when the chosen message is about to arrive. If
//! the request fails, it is retried on a healthy node. The fault heals after the longest timeout.
//! Clients on all nodes publish between these steps, so that a request which takes effect at the
//! wrong time has messages to remove. The usual checks judge the history.

use std::sync::Arc;
use std::time::Duration;

use broker::NODES_MAX;

use super::health::health;
use super::{Unmet, declare, drain_queues, not_live, wait_for};
use crate::clients::Role;
use crate::clients::scripted::{self, Script};
use crate::cluster::{Cluster, Status};
use crate::environment::scheduler::now;
use crate::environment::tap::Tap;
use crate::faults;
use crate::history::{self, Event, NOTICE_TIME};
use crate::node::Task;
use crate::plan::aimed::{AimedFault, AimedRun, START};
use crate::plan::operations::{Act, CLIENT, LEADER, OTHER, Operation};
use crate::plan::{Fault, Machine};
use crate::queues::Queue;

/// Longer than every timeout of a request between nodes, of which the longest is 30 s.
const FAULT_TIME: Duration = Duration::from_secs(35);
/// How long a client waits for an answer. The broker gives up after 20 s.
const ANSWER_TIME: Duration = Duration::from_secs(25);
/// A healthy cluster finishes an act in this time.
const ACT_TIME: Duration = Duration::from_millis(300);
const FAILOVER_TIME: Duration = Duration::from_secs(2);
/// For how long the messages after a request count as caused by it. It includes an ack timeout.
const TAP_TIME: Duration = Duration::from_millis(1_500);
/// How long an [`Act::Cause`] lasts, and for how long the messages after it count too.
const EVENT_TIME: Duration = Duration::from_secs(3);
/// Much less than a message travels.
const BREAKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(2);

struct Client {
    machine: Machine,
    role: Role,
    script: Arc<Script>,
    task: Task<()>,
}

struct Director<'a> {
    cluster: &'a mut Cluster,
    operation: &'a Operation,
    /// That of the cluster before the request.
    status: Status,
    /// Those that are connected.
    clients: Vec<Client>,
    /// Those that have begun, each with the time of its end.
    faults: Vec<(Duration, Fault)>,
    /// A machine that the aimed fault does not disturb.
    healthy: Machine,
}

pub(super) fn run(cluster: &mut Cluster, run: &AimedRun) -> Result<(), Unmet> {
    let (operation, status) = (&run.operation, set_up(cluster)?);
    // The publishers do not retry, so the time until their next confirm says nothing.
    history::record(Event::EpisodeBegan {
        may_stall: Vec::from_iter(1..=NODES_MAX),
    });
    let mut director = Director {
        cluster,
        operation,
        status,
        clients: Vec::new(),
        faults: Vec::new(),
        healthy: OTHER,
    };
    for (machine, act) in &operation.setup {
        director.perform(*machine, act);
    }
    let request = director.request(run.aim.as_ref())?;
    director.continue_after(request);
    director.finish()
}

/// Moves both leaderships to [`LEADER`] by draining the other nodes, and declares the queues.
fn set_up(cluster: &mut Cluster) -> Result<Status, Unmet> {
    let leader = cluster.number_of(LEADER);
    wait_for(cluster, health)?;
    for machine in [CLIENT, OTHER] {
        cluster.nodes[machine].set_drained(true);
        cluster.run_until(now() + ACT_TIME);
    }
    wait_for(cluster, |cluster| {
        let groups = cluster
            .query(Status::of)
            .map_err(not_live)?
            .swap_remove(LEADER)
            .groups;
        let other = groups.iter().find(|group| group.leader != Some(leader));
        other.map_or(Ok(()), |group| {
            Err(not_live(format!("node {leader} does not lead {group:?}")))
        })
    })?;
    cluster
        .nodes
        .iter()
        .for_each(|node| node.set_drained(false));
    let status = wait_for(cluster, health)?;
    declare(cluster, LEADER)?;
    Ok(status)
}

impl Director<'_> {
    /// Starts the request, and the fault at its message. Without a fault, records the messages.
    fn request(
        &mut self,
        aim: Option<&(String, AimedFault)>,
    ) -> Result<Option<Arc<Script>>, Unmet> {
        let (machine, act) = &self.operation.request;
        if let Some((_, fault)) = aim.filter(|(message, _)| message == START) {
            self.inject(
                *fault,
                *machine,
                if *machine == LEADER { CLIENT } else { LEADER },
            );
            return Ok(self.start(*machine, act));
        }
        let network = self.cluster.network.clone();
        network.replace_tap(Some(Tap::new(aim.map(|(message, _)| message.clone()))));
        let request = self.start(*machine, act);
        let tap_time = if self.faults.is_empty() {
            TAP_TIME
        } else {
            2 * EVENT_TIME
        };
        // The last message must have time to arrive.
        let end = now() + tap_time + aim.map_or(Duration::ZERO, |_| ACT_TIME);
        while now() < end {
            self.run_for(BREAKPOINT_POLL_INTERVAL);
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
        self.cluster
            .numbers()
            .iter()
            .position(|number| *number == node)
            .unwrap_or(OTHER)
    }

    fn inject(&mut self, aimed: AimedFault, from: Machine, to: Machine) {
        let fault = aimed.between(from, to);
        let disturbed = faults::disturbed(self.cluster, &fault);
        let mut machines = [OTHER, CLIENT, LEADER].into_iter();
        self.healthy = machines
            .find(|machine| !disturbed.contains(&self.cluster.number_of(*machine)))
            .unwrap_or(OTHER);
        self.begin(
            fault,
            if aimed.is_lasting() {
                FAULT_TIME
            } else {
                Duration::ZERO
            },
        );
        self.run_for(BREAKPOINT_POLL_INTERVAL);
    }

    fn begin(&mut self, fault: Fault, time: Duration) {
        faults::begin(self.cluster, &fault, now() + time, &self.status);
        self.faults.push((now() + time, fault));
    }

    /// Does what applications do during a fault, until it has ended.
    fn continue_after(&mut self, request: Option<Arc<Script>>) {
        let (operation, answer_end) = (self.operation, now() + ANSWER_TIME);
        self.publish_everywhere();
        if let Some(act) = &operation.meanwhile {
            self.run_for(FAILOVER_TIME);
            self.perform(self.healthy, act);
        }
        let has_succeeded = self.await_outcome(request, answer_end);
        if !has_succeeded && !matches!(operation.request.1, Act::Cause(_)) {
            self.publish_everywhere();
            self.perform(self.healthy, &operation.request.1);
        }
        if let Some(act) = &operation.afterwards {
            self.perform(self.healthy, act);
        }
        self.publish_everywhere();
        if let Some(end) = self.faults.iter().map(|(end, _)| *end).max() {
            self.run_for(end.saturating_sub(now() + FAILOVER_TIME));
            self.publish_everywhere();
            self.run_for(FAILOVER_TIME);
        }
    }

    /// Waits for the recovery, and replaces the scripted clients with consumers that ack everything.
    fn finish(mut self) -> Result<(), Unmet> {
        wait_for(self.cluster, health)?;
        history::record(Event::Recovered);
        if self.operation.afterwards == Some(Act::Declare) {
            self.perform(self.healthy, &Act::Declare);
        }
        self.publish_everywhere();
        self.run_for(NOTICE_TIME);
        self.cluster.workload.finish();
        for queue in self.cluster.plan.queues.clone() {
            if queue != Queue::Backlog {
                self.cluster.add_client(Role::Consumer(queue));
            }
        }
        wait_for(self.cluster, |cluster| {
            remove_ended(&mut self.clients, cluster);
            let waiting = self
                .clients
                .first()
                .map(|client| format!("a client gets no answer: {}", client.role));
            waiting.map(not_live).map_or(Ok(()), Err)
        })?;
        drain_queues(self.cluster)
    }

    fn publish_everywhere(&mut self) {
        for machine in [LEADER, CLIENT, OTHER] {
            self.start(machine, &Act::Publish(1));
        }
        self.run_for(ACT_TIME);
    }

    fn perform(&mut self, machine: Machine, act: &Act) {
        let script = self.start(machine, act);
        self.run_for(ACT_TIME);
        self.await_outcome(script, now() + FAILOVER_TIME);
    }

    /// Gives an act to its client, which connects if necessary. Returns `None` if there is no client,
    /// as on a node that is down or paused.
    fn start(&mut self, machine: Machine, act: &Act) -> Option<Arc<Script>> {
        if let Act::Cause(fault) = act {
            self.begin(fault.clone(), EVENT_TIME);
            return None;
        }
        remove_ended(&mut self.clients, self.cluster);
        let (node, role) = (
            &self.cluster.nodes[machine],
            scripted::role_of(act, self.operation.queue),
        );
        let script = match self
            .clients
            .iter()
            .find(|client| (client.machine, client.role) == (machine, role))
        {
            Some(client) => Arc::clone(&client.script),
            None => {
                let (script, workload) =
                    (Arc::<Script>::default(), Arc::clone(&self.cluster.workload));
                let task = node
                    .spawn(|broker| scripted::run(role, Arc::clone(&script), broker, workload))?;
                self.clients.push(Client {
                    machine,
                    role,
                    script: Arc::clone(&script),
                    task,
                });
                script
            }
        };
        script.push(act.clone());
        let woken = Arc::clone(&script);
        node.spawn(|_| async move { woken.wake() });
        Some(script)
    }

    /// Returns whether the client's acts have succeeded by this time.
    fn await_outcome(&mut self, script: Option<Arc<Script>>, end: Duration) -> bool {
        let Some(script) = script else {
            return false;
        };
        let is_connected = |clients: &[Client]| {
            clients
                .iter()
                .any(|client| Arc::ptr_eq(&client.script, &script))
        };
        while !script.has_succeeded() && is_connected(&self.clients) && now() < end {
            self.run_for(ACT_TIME);
            remove_ended(&mut self.clients, self.cluster);
        }
        script.has_succeeded()
    }

    /// Lets the cluster run, and ends the faults when they are due.
    fn run_for(&mut self, time: Duration) {
        let end = now() + time;
        self.faults.sort_by_key(|(until, _)| *until);
        for (until, fault) in self.faults.extract_if(.., |(until, _)| *until <= end) {
            self.cluster.run_until(until);
            faults::end(self.cluster, &fault);
        }
        self.cluster.run_until(end);
    }
}

fn remove_ended(clients: &mut Vec<Client>, cluster: &Cluster) {
    clients.retain_mut(|client| {
        client.task.take_result().is_none() && client.task.runs_on(&cluster.nodes[client.machine])
    });
}
