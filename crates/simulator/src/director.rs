//! The course of a run. The director starts the cluster and its clients, and runs each episode of
//! faults, after which the cluster must recover. Then it stops the publishers, compares the
//! members, and lets consumers empty all queues.

use std::sync::Arc;
use std::time::Duration;

use crate::checks::stalls;
use crate::clients::{self, Role};
use crate::cluster::{Cluster, Contents, Status, StreamContents};
use crate::environment::scheduler::now;
use crate::faults;
use crate::history::{self, Check, Event};
use crate::plan::Plan;
use crate::queues::Queue;

/// How long the cluster may take to reach a state that the director waits for.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// In a healthy cluster, no publisher has waited longer than this for a confirm.
const STALL_MAX: Duration = Duration::from_millis(500);
const GROUP_SIZE: usize = 3;

/// A state that was not reached, with the rule that demands it.
type Unmet = (Check, String);

/// Runs the plan. Returns whether it came to the end, with all queues empty.
pub(crate) fn run(plan: Arc<Plan>) -> bool {
    let ended = run_phases(&mut Cluster::new(plan));
    ended
        .map_err(|(check, text)| history::violation(check, text))
        .is_ok()
}

fn run_phases(cluster: &mut Cluster) -> Result<(), Unmet> {
    let plan = Arc::clone(&cluster.plan);
    let mut status = wait_for(cluster, health)?;
    set_up(cluster)?;
    for role in clients::roles(&plan) {
        cluster.add_client(role);
    }
    for episode in &plan.episodes {
        cluster.run_until(now() + episode.calm / 2);
        for node in &mut cluster.nodes {
            if node.backup.is_empty() || rand::random() {
                node.backup = node.disk.image();
            }
        }
        cluster.run_until(now() + episode.calm / 2);
        cluster.aim_at(episode.target, &status);
        faults::run(cluster, episode, &status);
        status = wait_for(cluster, health)?;
        history::record(Event::Recovered);
    }

    history::note("the publishers stop".to_owned());
    cluster.workload.finish();
    wait_for(cluster, |cluster| match cluster.active_writer() {
        Some(role) => Err(not_live(format!("a client gets no answer: {role}"))),
        None => compare_members(cluster, |queue| queue != Queue::Backlog),
    })?;
    for stream in wait_for(cluster, compare_streams)? {
        history::record(Event::StreamHolds(stream.queue, stream.messages));
    }
    cluster.add_client(Role::Consumer(Queue::Backlog));
    wait_for(cluster, |cluster| compare_members(cluster, |_| true))
}

fn wait_for<T>(
    cluster: &mut Cluster,
    mut condition: impl FnMut(&Cluster) -> Result<T, Unmet>,
) -> Result<T, Unmet> {
    let end = now() + TIMEOUT;
    loop {
        cluster.run_until(now() + POLL_INTERVAL);
        match condition(cluster) {
            Err(_) if now() < end => {}
            result => {
                return result
                    .map_err(|(check, text)| (check, format!("after {TIMEOUT:?}, {text}")));
            }
        }
    }
}

fn not_live(text: String) -> Unmet {
    (Check::Liveness, text)
}

fn set_up(cluster: &mut Cluster) -> Result<(), Unmet> {
    let workload = Arc::clone(&cluster.workload);
    let node = &cluster.nodes[rand::random_range(0..cluster.nodes.len())];
    let mut task = node.spawn(|broker| async move { clients::set_up(&broker, &workload).await });
    let result = wait_for(cluster, |_| {
        let result = task.as_mut().and_then(|task| task.take_result());
        result.ok_or_else(|| not_live("the queues are not declared".to_owned()))
    })?;
    result.map_err(|refusal| not_live(format!("failed to declare the queues: {refusal}")))
}

/// Returns the status on which all nodes agree, if the cluster is ready for another fault.
fn health(cluster: &Cluster) -> Result<Status, Unmet> {
    if let Some(command) = cluster.operator.pending() {
        return Err(not_live(format!("{command:?} has not succeeded")));
    }
    let mut statuses = cluster.query(Status::of).map_err(not_live)?;
    let numbers = cluster.numbers();
    for (node, status) in numbers.iter().zip(&statuses) {
        if let Err(why) = status.readiness {
            return Err(not_live(format!("node {node} is not ready: {why}")));
        }
        if !status.has_message_accounting {
            return Err(not_live(format!("node {node} has no message accounting")));
        }
        for (group, first) in status.groups.iter().zip(&statuses[0].groups) {
            let size = if group.group == 0 {
                numbers.len()
            } else {
                GROUP_SIZE
            };
            let agrees = (&group.members, group.leader) == (&first.members, first.leader);
            if !agrees || group.online != group.members || group.leader.is_none() {
                let other = numbers[0];
                return Err(not_live(format!(
                    "node {node} sees {group:?}, and node {other} {first:?}"
                )));
            }
            if group.members.len() != size {
                return Err((Check::GroupSize, format!("node {node} sees {group:?}")));
            }
        }
    }
    if !cluster.network.is_full_mesh(numbers.len()) {
        return Err(not_live("some links are missing or relayed".to_owned()));
    }
    let stalls = history::read(|records| stalls(records, now()));
    match stalls
        .iter()
        .find(|stall| stall.is_open && stall.length() > STALL_MAX)
    {
        Some(stall) => Err(not_live(format!("c{} gets no confirm", stall.connection))),
        None => Ok(statuses.swap_remove(0)),
    }
}

/// Succeeds if all members have the same data, and the selected queues are empty.
fn compare_members(cluster: &Cluster, must_be_empty: fn(Queue) -> bool) -> Result<(), Unmet> {
    let contents = cluster.query(Contents::of).map_err(not_live)?;
    let nodes = Vec::from_iter(cluster.numbers().into_iter().zip(&contents));
    for (at, (node, own)) in nodes.iter().enumerate() {
        for (other, theirs) in &nodes[..at] {
            if own.metadata != theirs.metadata {
                let text = format!("nodes {other} and {node} have different metadata");
                return Err((Check::MembersEqual, text));
            }
            for (name, messages) in &own.queues {
                if let Some(others) = theirs.queues.get(name).filter(|others| *others != messages) {
                    let text = format!(
                        "{name} holds {} on node {other}, but {} on node {node}",
                        difference(others, messages),
                        difference(messages, others)
                    );
                    return Err((Check::MembersEqual, text));
                }
            }
        }
    }
    for queue in cluster
        .plan
        .queues
        .iter()
        .filter(|queue| must_be_empty(**queue))
    {
        let name = queue.name();
        let mut unacked = contents.iter().flat_map(|own| &own.unacked);
        if let Some((_, message)) = unacked.find(|(own, _)| own == name) {
            let text =
                format!("m{message} of {name} is unacknowledged, although no client holds it");
            return Err((Check::StuckDelivery, text));
        }
        match contents.iter().find_map(|own| own.queues.get(name)) {
            Some(messages) if messages.is_empty() => {}
            Some(left) => {
                return Err(not_live(format!(
                    "{name} still holds {}",
                    difference(left, &[])
                )));
            }
            // It is created on first use. If it is needed and missing, messages are lost.
            None if *queue == Queue::DefaultDeadLetters => {}
            None => return Err(not_live(format!("no node has the queue {name}"))),
        }
    }
    Ok(())
}

/// Returns the streams once all nodes show the same messages at the same offsets, without a gap.
fn compare_streams(cluster: &Cluster) -> Result<Vec<StreamContents>, Unmet> {
    let mut shown = cluster.query_async(StreamContents::of).map_err(not_live)?;
    let numbers = cluster.numbers();
    for (node, streams) in numbers.iter().zip(&shown) {
        if let Some(stream) = streams.iter().find(|stream| !stream.is_dense()) {
            let text = format!("{} has a gap on node {node}", stream.queue.name());
            return Err((Check::StreamOffset, text));
        }
        if *streams != shown[0] {
            let text = format!("nodes {} and {node} show different streams", numbers[0]);
            return Err((Check::MembersEqual, text));
        }
    }
    Ok(shown.swap_remove(0))
}

/// Describes the messages of a replica, and names those that another one lacks.
fn difference(own: &[Option<u64>], others: &[Option<u64>]) -> String {
    let extra = own.iter().filter(|message| !others.contains(message));
    let names = extra.map(|message| message.map_or("unreadable".to_owned(), |id| format!("m{id}")));
    format!(
        "{} messages [{}]",
        own.len(),
        Vec::from_iter(names.take(10)).join(" ")
    )
}
