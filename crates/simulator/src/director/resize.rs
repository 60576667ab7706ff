//! Takes five nodes to three and back under load, as Kubernetes would: the leaving nodes never see
//! the shorter list, stop when they have handed over, and return with their old directories.

use std::ops::Range;
use std::time::Duration;

use broker::Broker;
use broker::admin::{ResizeObstacle, ResizeStatus};
use broker_core::target_nodes::TargetNodes;

use super::health::health;
use super::{POLL_INTERVAL, TIMEOUT, Unmet, not_live, wait_for};
use crate::checks::ClassicHome;
use crate::cluster::Cluster;
use crate::environment::scheduler::now;
use crate::history::{self, Event};
use crate::plan::Plan;
use crate::queues::Queue;

/// The machines below this one stay.
const STAYING: usize = 3;
/// When a node is killed, counted from a change of the lists.
const KILL_AFTER: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(4);

pub(super) fn shrink_and_grow(cluster: &mut Cluster) -> Result<(), Unmet> {
    let numbers = cluster.numbers();
    let entries = cluster.query(own_entry).map_err(not_live)?;
    let list = |count: usize| {
        let parsed = entries[..count].join(",").parse::<TargetNodes>();
        parsed.map_err(|why| not_live(why.to_string()))
    };
    let (few, all) = (list(STAYING)?, list(numbers.len())?);
    history::record(Event::EpisodeBegan {
        may_stall: numbers.clone(),
    });
    history::record(Event::FaultBegan {
        fault: format!("the cluster is resized to {few} and back"),
        disturbed: numbers.clone(),
    });
    for node in &numbers {
        history::record(Event::HandsOver(*node));
    }

    let lists = [&few, &few, &few, &all, &all];
    interrupt(cluster, &lists);
    let home = history::read(|records| ClassicHome::of(records, Queue::Converted).node);
    let can_leave = home.is_none_or(|home| numbers[..STAYING].contains(&home));
    // Otherwise the change is rolled back halfway. A node with a classic queue cannot be removed.
    if can_leave && rand::random_bool(0.7) {
        remove_nodes(cluster, &lists)?;
    }
    let lists = [&all; 5];
    interrupt(cluster, &lists);
    wait_for_all(cluster, &lists, |own| {
        !own.is_active && own.target.len() == numbers.len()
    })?;
    wait_for(cluster, health)?;
    history::record(Event::Recovered);
    Ok(())
}

/// Stops the leaving nodes after their handover, and lets them start once they are removed.
fn remove_nodes(cluster: &mut Cluster, lists: &[&TargetNodes]) -> Result<(), Unmet> {
    let is_kept =
        |own: &ResizeStatus| matches!(own.obstacle, Some(ResizeObstacle::ClassicQueues(_)));
    wait_for_all(cluster, lists, |own| {
        own.target.len() == STAYING
            && !own.is_spreading
            && (!own.is_leaving || own.has_handed_over || is_kept(own))
    })?;
    for node in &mut cluster.nodes[STAYING..] {
        node.outages += 1;
        node.stop();
    }
    wait_for_all(cluster, &lists[..STAYING], |own| {
        !own.is_active || is_kept(own)
    })?;
    for node in &mut cluster.nodes[STAYING..] {
        node.kill();
        node.outages -= 1;
    }
    Ok(())
}

fn own_entry(broker: &Broker, _: &Plan) -> String {
    let mut nodes = broker.cluster_nodes().into_iter();
    let own = nodes.find(|own| Some(own.node) == broker.cluster_node());
    own.map_or_else(String::new, |own| format!("{}@{}", own.node, own.address))
}

/// Gives the machines their lists one after another, and then kills a node, which restarts.
fn interrupt(cluster: &mut Cluster, lists: &[&TargetNodes]) {
    for count in 1..=lists.len() {
        state(cluster, &lists[..count]);
    }
    cluster.run_until(now() + rand::random_range(KILL_AFTER));
    cluster.machine(rand::random_range(0..lists.len())).kill();
}

/// Has each of the first machines state its list, and returns the statuses of those that answer.
fn state(cluster: &mut Cluster, lists: &[&TargetNodes]) -> Vec<ResizeStatus> {
    let mut tasks = Vec::new();
    for (node, list) in cluster.nodes.iter().zip(lists) {
        let list = TargetNodes::clone(list);
        tasks.extend(node.spawn(|broker| async move {
            broker.state_target_nodes(Ok(list));
            broker.resize_status()
        }));
    }
    cluster.run_until(now() + POLL_INTERVAL);
    tasks
        .iter_mut()
        .filter_map(|task| task.take_result())
        .collect()
}

fn wait_for_all(
    cluster: &mut Cluster,
    lists: &[&TargetNodes],
    is_done: impl Fn(&ResizeStatus) -> bool,
) -> Result<(), Unmet> {
    let end = now() + 2 * TIMEOUT;
    loop {
        let statuses = state(cluster, lists);
        if statuses.len() == lists.len() && statuses.iter().all(&is_done) {
            return Ok(());
        }
        if now() > end {
            return Err(not_live(format!("the resize does not end: {statuses:?}")));
        }
    }
}
