//! Gives acts to scripted clients and starts faults, in a run that has no random ones.

use std::sync::Arc;
use std::time::Duration;

use broker::NODES_MAX;

use super::health::{has_release_flag, health};
use super::{Unmet, declare, drain_queues, not_live, open_routes, wait_for};
use crate::clients::Role;
use crate::clients::scripted::{self, PendingActs};
use crate::cluster::{Cluster, Command, Status};
use crate::environment::scheduler::now;
use crate::faults;
use crate::history::{self, Event, NOTICE_TIME};
use crate::node::Task;

use crate::plan::operations::{Act, CLIENT, GROUP, LEADER, OTHER};
use crate::plan::{Fault, Machine};
use crate::queues::Queue;

/// How long a client waits for an answer. The broker gives up after 20 s.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(25);
/// A healthy cluster finishes an act in this time.
pub(super) const ACT_TIME: Duration = Duration::from_millis(300);
/// How long an [`Act::Cause`] lasts.
pub(super) const EVENT_TIME: Duration = Duration::from_secs(3);

struct Client {
    machine: Machine,
    role: Role,
    acts: Arc<PendingActs>,
    task: Task<()>,
}

/// A cluster with its scripted clients and its faults.
pub(super) struct Driver<'a> {
    pub(super) cluster: &'a mut Cluster,
    /// The queue that acts concern.
    pub(super) queue: Queue,
    /// That of the cluster before the first act.
    status: Status,
    /// Those that are connected.
    clients: Vec<Client>,
    /// Those that have begun, each with the time of its end.
    faults: Vec<(Duration, Fault)>,
}

impl<'a> Driver<'a> {
    /// Starts the cluster, makes [`LEADER`] the leader of both groups, and declares the queues.
    pub(super) fn set_up(cluster: &'a mut Cluster, queue: Queue) -> Result<Self, Unmet> {
        wait_for(cluster, health)?;
        if cluster.plan.group_size < cluster.nodes.len() {
            move_members(cluster)?;
        }
        let status = move_leaderships(cluster)?;
        declare(cluster, LEADER)?;
        if cluster.plan.failing().is_some() || cluster.plan.queues.contains(&Queue::Converted) {
            wait_for(cluster, has_release_flag)?;
        }
        if cluster.plan.has_stale_directory() {
            for node in &mut cluster.nodes {
                node.snapshot = node.disk.image();
            }
        }
        // The publishers do not retry, so the time until their next confirm says nothing.
        history::record(Event::EpisodeBegan {
            may_stall: Vec::from_iter(1..=NODES_MAX),
        });
        Ok(Self {
            cluster,
            queue,
            status,
            clients: Vec::new(),
            faults: Vec::new(),
        })
    }

    /// Starts a fault that lasts for this time. With `Duration::MAX`, only [`Self::end_faults`] ends it.
    pub(super) fn begin(&mut self, fault: Fault, time: Duration) {
        let until = now().saturating_add(time);
        faults::begin(self.cluster, &fault, until, &self.status);
        self.faults.push((until, fault));
    }

    /// Ends the selected faults now, and returns their number.
    pub(super) fn end_faults(&mut self, is_selected: impl Fn(&Fault) -> bool) -> usize {
        let ended = Vec::from_iter(self.faults.extract_if(.., |(_, fault)| is_selected(fault)));
        for (_, fault) in &ended {
            faults::end_early(self.cluster, fault);
        }
        ended.len()
    }

    /// Returns when the last fault ends, if there is one.
    pub(super) fn end_of_faults(&self) -> Option<Duration> {
        self.faults.iter().map(|(end, _)| *end).max()
    }

    /// Gives an act to its client, which connects if necessary. Returns `None` if there is no client,
    /// as on a node that is down or paused.
    pub(super) fn start(&mut self, machine: Machine, act: &Act) -> Option<Arc<PendingActs>> {
        if let Act::Cause(fault) = act {
            self.begin(fault.clone(), EVENT_TIME);
            return None;
        }
        self.remove_ended_clients();
        let node = &self.cluster.nodes[machine];
        let role = scripted::role_of(act, self.queue);
        let mut clients = self.clients.iter();
        let acts = match clients.find(|client| (client.machine, client.role) == (machine, role)) {
            Some(client) => Arc::clone(&client.acts),
            None => {
                let acts = Arc::<PendingActs>::default();
                let workload = Arc::clone(&self.cluster.workload);
                let task =
                    node.spawn(|broker| scripted::run(role, Arc::clone(&acts), broker, workload))?;
                self.clients.push(Client {
                    machine,
                    role,
                    acts: Arc::clone(&acts),
                    task,
                });
                acts
            }
        };
        acts.push(act.clone());
        let woken = Arc::clone(&acts);
        node.spawn(|_| async move { woken.wake() });
        Some(acts)
    }

    /// Forgets the clients that have closed or lost their connection.
    pub(super) fn remove_ended_clients(&mut self) {
        remove_ended(&mut self.clients, self.cluster);
    }

    /// Returns whether the client with these acts was connected at the last
    /// [`Self::remove_ended_clients`].
    pub(super) fn is_connected(&self, acts: &Arc<PendingActs>) -> bool {
        let mut clients = self.clients.iter();
        clients.any(|client| Arc::ptr_eq(&client.acts, acts))
    }

    pub(super) fn publish_everywhere(&mut self) {
        for machine in [LEADER, CLIENT, OTHER] {
            self.start(machine, &Act::Publish(1));
        }
        self.run_for(ACT_TIME);
    }

    /// Lets the cluster run, and ends the faults when they are due.
    pub(super) fn run_for(&mut self, time: Duration) {
        let end = now() + time;
        self.faults.sort_by_key(|(until, _)| *until);
        for (until, fault) in self.faults.extract_if(.., |(until, _)| *until <= end) {
            self.cluster.run_until(until);
            faults::end(self.cluster, &fault);
        }
        self.cluster.run_until(end);
    }

    /// Waits until the cluster is healthy.
    pub(super) fn await_recovery(&mut self) -> Result<(), Unmet> {
        wait_for(self.cluster, health)?;
        history::record(Event::Recovered);
        Ok(())
    }

    /// Publishes once more, and replaces the scripted clients with consumers that ack everything.
    pub(super) fn drain(mut self) -> Result<(), Unmet> {
        open_routes(self.cluster)?;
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
}

/// Makes the first machines the members of the queues' group, which is founded on others.
fn move_members(cluster: &mut Cluster) -> Result<(), Unmet> {
    let numbers = cluster.numbers();
    let (members, others) = numbers.split_at(cluster.plan.group_size);
    cluster.operator.push(Command::ReplaceMember {
        group: GROUP,
        old: others[0],
        members: members.iter().fold(0, |set, node| set | 1 << node),
    });
    wait_for(cluster, health).map(drop)
}

/// Moves both leaderships to [`LEADER`] by draining the other nodes. Returns the status of the
/// healthy cluster.
fn move_leaderships(cluster: &mut Cluster) -> Result<Status, Unmet> {
    let leader = cluster.number_of(LEADER);
    for machine in (0..cluster.nodes.len()).filter(|machine| *machine != LEADER) {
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
    wait_for(cluster, health)
}

fn remove_ended(clients: &mut Vec<Client>, cluster: &Cluster) {
    clients.retain_mut(|client| {
        client.task.take_result().is_none() && client.task.runs_on(&cluster.nodes[client.machine])
    });
}
