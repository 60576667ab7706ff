//! `sluicectl cluster resize`: changes the number of nodes without a loss of messages or of a
//! majority.
//!
//! The cluster moves the replicas by itself. These steps set its target and wait, so any of them can
//! be interrupted and repeated.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Subcommand;
use management_api::api_path;
use serde::Deserialize;
use serde_json::json;

use super::{forget, join, split_node};
use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, EX_TEMPFAIL, EX_UNAVAILABLE, Failure, Result};
use crate::untyped::{elements, string};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(3_600);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const QUEUES_NAMED_MAX: usize = 20;
const RESIZE_PATH: &str = "/api/cluster/resize";

/// Add or remove nodes, and spread the replicas over those that remain.
///
/// Run `prepare`, start the new nodes or stop the old ones, and run `finish`. Each step waits up to
/// an hour, or `--timeout` seconds.
#[derive(Debug, Subcommand)]
pub(crate) enum Resize {
    /// Allow the new nodes to join, or move all replicas and clients off the nodes that leave.
    Prepare {
        /// All nodes of the resized cluster, as NUMBER@HOST:PORT with commas between them.
        nodes: String,
    },
    /// Remove the nodes that leave once they have stopped, and give the new ones their replicas.
    Finish {
        /// The same list as for `prepare`.
        nodes: String,
    },
    /// Fail if the nodes that would leave cannot hand over all their queues. Changes nothing.
    Check {
        /// The same list as for `prepare`.
        nodes: String,
    },
    /// If this node is to leave, wait until the cluster no longer needs it.
    AwaitHandover {
        /// How long a changed cluster.target_nodes_file may take to reach the first node.
        #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = crate::arguments::whole_seconds::<u32>)]
        notice: u32,
    },
}

#[derive(Deserialize)]
struct Status {
    target: Vec<u64>,
    spreading: bool,
    leaving: bool,
    handed_over: bool,
    obstacle: Option<String>,
}

impl Status {
    fn unfinished(self) -> Failure {
        not_yet(
            self.obstacle
                .unwrap_or_else(|| "the resize is in progress".to_owned()),
        )
    }
}

#[derive(Deserialize)]
struct Node {
    number: u64,
    name: String,
    running: bool,
    member: bool,
}

struct Resizing<'a> {
    context: &'a CommandContext,
    /// The address of each node of the resized cluster.
    wanted: BTreeMap<u64, &'a str>,
    deadline: Instant,
}

impl Resize {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let wanted: BTreeMap<u64, &str> = match self {
            Self::Prepare { nodes } | Self::Finish { nodes } | Self::Check { nodes } => {
                nodes.split(',').map(parse_node).collect::<Result<_>>()?
            }
            Self::AwaitHandover { .. } => BTreeMap::new(),
        };
        let resizing = Resizing {
            context,
            wanted,
            deadline: Instant::now() + context.timeout_or(TIMEOUT_DEFAULT),
        };
        match self {
            Self::Prepare { .. } => resizing.prepare(),
            Self::Finish { .. } => resizing.finish(),
            Self::Check { .. } => resizing.check(),
            Self::AwaitHandover { notice } => resizing.await_handover(*notice),
        }
    }
}

fn parse_node(node: &str) -> Result<(u64, &str)> {
    let (number, address) = split_node(node.trim())?;
    let invalid = |_| Failure::usage(format!("invalid node '{node}': expected a number before @"));
    Ok((number.parse().map_err(invalid)?, address))
}

impl Resizing<'_> {
    fn prepare(&self) -> Result<()> {
        let (staying, leaving) = self.retry(|| self.nodes())?;
        if leaving.is_empty() {
            let is_new = |number: &u64| staying.iter().all(|node| node.number != *number);
            for (number, address) in self.wanted.iter().filter(|(number, _)| is_new(number)) {
                self.retry(|| join(self.context, &number.to_string(), address))?;
            }
            self.context.print_status("prepared; start the new nodes");
            return Ok(());
        }
        self.check_removal(&staying, &leaving)?;
        self.move_replicas()?;
        self.run_action(&leaving, "drain")?;
        // A client may have declared a queue until it was disconnected.
        if let Err(failure) = self.check_classic_queues(&leaving) {
            self.run_action(&leaving, "revive")?;
            return Err(failure);
        }
        self.context
            .print_status("prepared; stop the nodes that leave");
        Ok(())
    }

    fn finish(&self) -> Result<()> {
        let leaving = self.retry(|| {
            let (_, leaving) = self.nodes()?;
            match leaving.iter().find(|node| node.running) {
                Some(node) => Err(not_yet(format!("node {} is still running", node.number))),
                None => Ok(leaving),
            }
        })?;
        self.check_classic_queues(&leaving)?;
        for number in leaving.iter().map(|node| node.number) {
            self.retry(|| {
                let forgotten = forget(self.context, &number.to_string(), false);
                // An earlier attempt, or the cluster itself, may have removed it.
                if forgotten.is_err() && self.nodes()?.1.iter().all(|node| node.number != number) {
                    return Ok(());
                }
                forgotten
            })?;
            self.context
                .print_status(format!("node {number}: removed from the cluster"));
        }
        self.move_replicas()?;
        self.context
            .print_status(format!("the cluster has {} nodes", self.wanted.len()));
        Ok(())
    }

    fn check(&self) -> Result<()> {
        let (_, leaving) = self.retry(|| self.nodes())?;
        self.check_classic_queues(&leaving)
    }

    fn await_handover(&self, notice_s: u32) -> Result<()> {
        let noticed_at = Instant::now() + Duration::from_secs(notice_s.into());
        // A node that does not serve can hand over nothing, so this request is not repeated.
        self.status()?;
        self.retry(|| match self.status()? {
            status if status.handed_over => Ok(()),
            status if status.leaving => Err(status.unfinished()),
            _ if Instant::now() < noticed_at => Err(not_yet(
                "a shorter list of nodes may still arrive".to_owned(),
            )),
            _ => Ok(()),
        })
    }

    fn status(&self) -> Result<Status> {
        Ok(self.context.client()?.get_as(RESIZE_PATH)?)
    }

    /// Returns the cluster's nodes that stay, and those that leave.
    fn nodes(&self) -> Result<(Vec<Node>, Vec<Node>)> {
        let nodes: Vec<Node> = self.context.client()?.get_as("/api/cluster/nodes")?;
        if nodes.is_empty() {
            return Err(refusal("the broker is a standalone node")
                .next_step("sluicemq convert-to-cluster --help"));
        }
        Ok(nodes
            .into_iter()
            .partition(|node| self.wanted.contains_key(&node.number)))
    }

    fn check_removal(&self, staying: &[Node], leaving: &[Node]) -> Result<()> {
        if staying.len() < self.wanted.len() {
            return Err(refusal("the list both adds and removes nodes")
                .next_step("add the new nodes first, and then remove the old ones"));
        }
        let voters = |nodes: &[Node]| nodes.iter().filter(|node| node.member).count();
        let (remaining, all) = (voters(staying), voters(staying) + voters(leaving));
        if remaining * 2 <= all {
            return Err(
                refusal(format!("{remaining} of {all} nodes are no majority"))
                    .next_step(format!("resize to {} nodes first", all / 2 + 1)),
            );
        }
        self.check_classic_queues(leaving)
    }

    /// Fails if these nodes have durable classic queues, which their removal would delete.
    fn check_classic_queues(&self, leaving: &[Node]) -> Result<()> {
        let path = "/api/queues?disable_stats=true&columns=name,vhost,node,type,durable,exclusive";
        let queues = self.retry(|| Ok(self.context.client()?.get(path)?))?;
        let lost = elements(&queues).iter().filter(|queue| {
            queue["type"] == "classic"
                && queue["durable"] == true
                && queue["exclusive"] != true
                && leaving.iter().any(|node| queue["node"] == node.name)
        });
        let names = Vec::from_iter(lost.take(QUEUES_NAMED_MAX).map(|queue| {
            let [name, vhost, node] = ["name", "vhost", "node"].map(|field| string(queue, field));
            format!("classic queue '{name}' in vhost '{vhost}' is only on {node}")
        }));
        if names.is_empty() {
            return Ok(());
        }
        Err(refusal("removing the nodes would delete queues")
            .why_each(names)
            .next_step("move their messages with sluicectl move, and delete them"))
    }

    /// Waits until the wanted nodes run, and has the cluster spread the replicas over them.
    fn move_replicas(&self) -> Result<()> {
        self.retry(|| self.require_wanted_nodes())?;
        let entries = self
            .wanted
            .iter()
            .map(|(number, at)| format!("{number}@{at}"));
        let nodes = Vec::from_iter(entries).join(",");
        self.retry(|| {
            Ok(self
                .context
                .client()?
                .put(RESIZE_PATH, &json!({"nodes": nodes}))?)
        })?;
        self.retry(|| match self.status()? {
            status if !status.target.iter().eq(self.wanted.keys()) => {
                Err(refusal("another resize has replaced this one")
                    .next_step("sluicectl cluster nodes"))
            }
            status if status.spreading => Err(status.unfinished()),
            _ => Ok(()),
        })
    }

    /// Fails unless all wanted nodes are running members.
    fn require_wanted_nodes(&self) -> Result<()> {
        let (mut staying, _) = self.nodes()?;
        staying.retain(|node| node.running && node.member);
        let is_absent = |number: &&u64| staying.iter().all(|node| node.number != **number);
        match self.wanted.keys().find(is_absent) {
            Some(number) => Err(not_yet(format!("node {number} is not a running member"))),
            None => Ok(()),
        }
    }

    fn run_action(&self, nodes: &[Node], action: &str) -> Result<()> {
        for node in nodes.iter().filter(|node| node.running) {
            let path = api_path(["nodes", &node.name, "actions"]);
            self.retry(|| {
                Ok(self
                    .context
                    .client()?
                    .post(&path, &json!({"action": action}))?)
            })?;
        }
        Ok(())
    }

    /// Repeats an attempt until the deadline while its failure may pass, as when a node restarts.
    fn retry<T>(&self, attempt: impl Fn() -> Result<T>) -> Result<T> {
        let mut reported = String::new();
        loop {
            match attempt() {
                Err(failure)
                    if matches!(failure.code, EX_TEMPFAIL | EX_UNAVAILABLE)
                        && Instant::now() < self.deadline =>
                {
                    if failure.summary() != reported {
                        reported = failure.summary();
                        self.context.print_status(format!("waiting: {reported}"));
                    }
                    std::thread::sleep(RETRY_INTERVAL);
                }
                outcome => return outcome,
            }
        }
    }
}

fn not_yet(what: String) -> Failure {
    Failure::new(EX_TEMPFAIL, what)
        .next_step("check sluicectl cluster nodes, and repeat the command")
}

fn refusal(why: impl Into<String>) -> Failure {
    Failure::new(
        EX_DATAERR,
        format!("cannot resize the cluster: {}", why.into()),
    )
}
