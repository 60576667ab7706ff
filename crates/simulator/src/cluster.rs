//! The running cluster. Whenever the director waits, [`Cluster`] restarts nodes, reconnects
//! clients, and retries the operator's commands.

mod operator;
mod status;
mod stream_contents;

use std::sync::Arc;
use std::time::Duration;

use broker::Broker;
use rand::seq::IteratorRandom;

pub(crate) use self::operator::Command;
use self::operator::Operator;
pub(crate) use self::status::{Contents, Status};
pub(crate) use self::stream_contents::StreamContents;
use crate::clients::{self, Role, Workload};
use crate::environment::network::SimulatedNetwork;
use crate::environment::scheduler::{self, now};
use crate::history::{self, Event, Place};
use crate::node::{Node, Task};
use crate::pipeline::{Pipeline, REMOTE_NODE, Site};
use crate::plan::{Machine, Plan, REMOTE, Target};
use crate::queues::Queue;

const SUPERVISE_EVERY: Duration = Duration::from_millis(50);
/// How long a node may take to answer a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const QUERY_POLL_INTERVAL: Duration = Duration::from_millis(5);

struct Client {
    role: Role,
    task: Option<Task<()>>,
}

pub(crate) struct Cluster {
    pub(crate) plan: Arc<Plan>,
    pub(crate) network: SimulatedNetwork,
    /// By machine.
    pub(crate) nodes: Vec<Node>,
    /// The other broker, if the pipeline has one.
    pub(crate) remote: Option<Node>,
    pub(crate) workload: Arc<Workload>,
    pub(crate) operator: Operator,
    clients: Vec<Client>,
}

impl Cluster {
    pub(crate) fn new(plan: Arc<Plan>) -> Self {
        let network = SimulatedNetwork::start(plan.latency);
        let numbers = 1..=plan.machines as u64;
        Self {
            nodes: numbers
                .map(|number| Node::new(number, &plan, &network))
                .collect(),
            remote: (plan.pipeline.as_ref().is_some_and(Pipeline::has_remote))
                .then(|| Node::new(REMOTE_NODE, &plan, &network)),
            workload: Arc::new(Workload::new(Arc::clone(&plan))),
            operator: Operator::default(),
            clients: Vec::new(),
            plan,
            network,
        }
    }

    pub(crate) fn numbers(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.number).collect()
    }

    pub(crate) fn machine(&mut self, machine: Machine) -> &mut Node {
        match &mut self.remote {
            Some(remote) if machine == REMOTE => remote,
            _ => &mut self.nodes[machine],
        }
    }

    pub(crate) fn number_of(&self, machine: Machine) -> u64 {
        if machine == REMOTE {
            REMOTE_NODE
        } else {
            self.nodes[machine].number
        }
    }

    /// Returns the cluster's nodes and the other broker.
    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().chain(&self.remote)
    }

    /// Makes the target machine 0. `status` is that of the healthy cluster.
    pub(crate) fn aim_at(&mut self, target: Target, status: &Status) {
        let mut consumers = self
            .clients
            .iter()
            .filter(|own| matches!(own.role, Role::Consumer(_) | Role::Worker(_)));
        let consumer = consumers.find_map(|client| client.task.as_ref());
        let leader_of = |group: u32| status.groups.get(group as usize)?.leader;
        let places = status
            .places
            .iter()
            .filter(|(queue, _)| *queue != Queue::Backlog);
        let leader = match (target, places.choose(&mut rand::rng())) {
            (Target::Leader(group), _) | (_, Some(&(_, Place::Group(group)))) => leader_of(group),
            (_, Some((_, Place::Node(home)))) => Some(*home),
            (_, None) => None,
        };
        let machine = self.nodes.iter().position(|node| match target {
            Target::Consumer => consumer.is_some_and(|task| task.runs_on(node)),
            _ => leader == Some(node.number),
        });
        self.nodes.swap(0, machine.unwrap_or(0));
    }

    pub(crate) fn add_client(&mut self, role: Role) {
        self.clients.push(Client { role, task: None });
    }

    /// Starts no client again.
    pub(crate) fn dismiss_clients(&mut self) {
        self.clients.clear();
    }

    /// Returns a client that still publishes or changes something.
    pub(crate) fn active_writer(&self) -> Option<Role> {
        let mut roles = self.clients.iter().map(|client| client.role);
        roles.find(|role| {
            !matches!(
                role,
                Role::Consumer(_)
                    | Role::BrokenConsumer(_)
                    | Role::Poller(_)
                    | Role::Worker(_)
                    | Role::Caretaker(_)
            )
        })
    }

    /// Lets the cluster run until this time.
    pub(crate) fn run_until(&mut self, end: Duration) {
        loop {
            self.supervise();
            match end.checked_sub(now()) {
                Some(left) => scheduler::sleep(left.min(SUPERVISE_EVERY)),
                None => return,
            }
        }
    }

    fn supervise(&mut self) {
        if let Some(forgotten) = self.operator.tick(&self.nodes) {
            history::record(Event::Forgotten(forgotten));
            self.replace_node(forgotten);
        }
        let mut members = self.numbers();
        members.sort_unstable();
        for node in self.nodes.iter_mut().chain(&mut self.remote) {
            node.supervise(&members);
        }
        let (nodes, remote, workload) = (&self.nodes, &self.remote, &self.workload);
        self.clients.retain_mut(|client| {
            let role = client.role;
            client.task.take_if(|task| {
                let mut all = nodes.iter().chain(remote);
                task.take_result().is_some() || !all.any(|node| task.runs_on(node))
            });
            if client.task.is_some() || workload.is_away(role) {
                return true;
            }
            if workload.is_done(role) {
                return false;
            }
            let node = match remote {
                Some(remote) if role.site(&self.plan) == Some(Site::Remote) => remote,
                _ => &nodes[rand::random_range(0..nodes.len())],
            };
            client.task = node.spawn(|broker| clients::run(role, broker, Arc::clone(workload)));
            true
        });
    }

    /// Puts a new node on the machine of one that the cluster has forgotten.
    fn replace_node(&mut self, forgotten: u64) {
        let number = self.numbers().into_iter().max().unwrap_or(0) + 1;
        for node in self
            .nodes
            .iter_mut()
            .filter(|node| node.number == forgotten)
        {
            let groups = node.groups;
            *node = Node::new(number, &self.plan, &self.network);
            node.groups = groups;
        }
    }

    /// Asks every node of the cluster, and returns the answers by machine.
    ///
    /// # Errors
    /// A node is not serving or does not answer.
    pub(crate) fn query<T: Send + 'static>(
        &self,
        read: fn(&Broker, &Plan) -> T,
    ) -> Result<Vec<T>, String> {
        self.query_nodes(&self.nodes, read)
    }

    /// Like `query`, for the other broker, if there is one.
    pub(crate) fn query_remote<T: Send + 'static>(
        &self,
        read: fn(&Broker, &Plan) -> T,
    ) -> Result<Vec<T>, String> {
        self.query_nodes(self.remote.as_slice(), read)
    }

    fn query_nodes<T: Send + 'static>(
        &self,
        nodes: &[Node],
        read: fn(&Broker, &Plan) -> T,
    ) -> Result<Vec<T>, String> {
        ask(nodes, |broker| {
            let plan = Arc::clone(&self.plan);
            async move { read(&broker, &plan) }
        })
    }

    /// Like `query`, for a question that may have to wait.
    pub(crate) fn query_async<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        read: impl Fn(Broker) -> F,
    ) -> Result<Vec<T>, String> {
        ask(&self.nodes, read)
    }

    /// Like `query_async`, for one machine.
    pub(crate) fn query_machine<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        machine: Machine,
        read: impl Fn(Broker) -> F,
    ) -> Result<T, String> {
        Ok(ask(&self.nodes[machine..=machine], read)?.swap_remove(0))
    }
}

fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    nodes: &[Node],
    read: impl Fn(Broker) -> F,
) -> Result<Vec<T>, String> {
    let ask = |node: &Node| {
        let task = node.spawn(&read);
        task.ok_or_else(|| format!("node {} is not serving", node.number))
    };
    let tasks: Vec<Task<T>> = nodes.iter().map(ask).collect::<Result<_, _>>()?;
    let end = now() + QUERY_TIMEOUT;
    let answer = |(mut task, node): (Task<T>, &Node)| loop {
        match task.take_result() {
            Some(answer) => break Ok(answer),
            None if now() > end => break Err(format!("node {} does not answer", node.number)),
            None => scheduler::sleep(QUERY_POLL_INTERVAL),
        }
    };
    tasks.into_iter().zip(nodes).map(answer).collect()
}
