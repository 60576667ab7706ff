//! The running cluster. Whenever the director waits, [`Cluster`] restarts nodes, reconnects
//! clients, and retries the operator's commands.

mod operator;
mod status;
mod stream_contents;

use std::sync::Arc;
use std::time::Duration;

use broker::Broker;

pub(crate) use self::operator::Command;
use self::operator::Operator;
pub(crate) use self::status::{Contents, Status};
pub(crate) use self::stream_contents::StreamContents;
use crate::clients::{self, Role, Workload};
use crate::environment::network::SimulatedNetwork;
use crate::environment::scheduler::{self, now};
use crate::node::{Node, Task};
use crate::plan::{Plan, Target};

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

    /// Makes the target machine 0. `status` is that of the healthy cluster.
    pub(crate) fn aim_at(&mut self, target: Target, status: &Status) {
        let mut consumers = self
            .clients
            .iter()
            .filter(|own| matches!(own.role, Role::Consumer(_)));
        let consumer = consumers.find_map(|client| client.task.as_ref());
        let machine = self.nodes.iter().position(|node| match target {
            Target::Leader(group) => status.groups[group as usize].leader == Some(node.number),
            Target::Consumer => consumer.is_some_and(|task| task.runs_on(node)),
        });
        self.nodes.swap(0, machine.unwrap_or(0));
    }

    pub(crate) fn add_client(&mut self, role: Role) {
        self.clients.push(Client { role, task: None });
    }

    /// Returns a client that still publishes or changes the topology.
    pub(crate) fn active_writer(&self) -> Option<Role> {
        let mut roles = self.clients.iter().map(|client| client.role);
        roles.find(|role| is_writer(*role))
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
            self.replace_node(forgotten);
        }
        let mut members = self.numbers();
        members.sort_unstable();
        for node in &mut self.nodes {
            node.supervise(&members);
        }
        let (nodes, workload) = (&self.nodes, &self.workload);
        self.clients.retain_mut(|client| {
            let role = client.role;
            client.task.take_if(|task| {
                task.take_result().is_some() || !nodes.iter().any(|node| task.runs_on(node))
            });
            if client.task.is_some() {
                return true;
            }
            if workload.is_finishing() && is_writer(role) {
                return false;
            }
            let node = &nodes[rand::random_range(0..nodes.len())];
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
            *node = Node::new(number, &self.plan, &self.network);
        }
    }

    /// Asks every node, and returns the answers by machine.
    ///
    /// # Errors
    /// A node is not serving or does not answer.
    pub(crate) fn query<T: Send + 'static>(
        &self,
        read: fn(&Broker) -> T,
    ) -> Result<Vec<T>, String> {
        self.query_async(move |broker| async move { read(&broker) })
    }

    /// Like `query`, for a question that may have to wait.
    pub(crate) fn query_async<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        read: impl FnOnce(Broker) -> F + Copy + Send + 'static,
    ) -> Result<Vec<T>, String> {
        let ask = |node: &Node| {
            let task = node.spawn(read);
            task.ok_or_else(|| format!("node {} is not serving", node.number))
        };
        let tasks: Vec<Task<T>> = self.nodes.iter().map(ask).collect::<Result<_, _>>()?;
        let end = now() + QUERY_TIMEOUT;
        let answer = |(mut task, node): (Task<T>, &Node)| loop {
            match task.take_result() {
                Some(answer) => break Ok(answer),
                None if now() > end => break Err(format!("node {} does not answer", node.number)),
                None => scheduler::sleep(QUERY_POLL_INTERVAL),
            }
        };
        tasks.into_iter().zip(&self.nodes).map(answer).collect()
    }
}

fn is_writer(role: Role) -> bool {
    matches!(role, Role::Publisher(_) | Role::Topology)
}
