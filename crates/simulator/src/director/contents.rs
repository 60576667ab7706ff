//! Compares what the nodes hold once the publishers have stopped.

use super::{Unmet, not_live};
use crate::checks::ClassicHome;
use crate::cluster::{Cluster, Contents, StreamContents};
use crate::excuse::Excuse;
use crate::history::{self, Check};
use crate::pipeline::REMOTE_NODE;
use crate::queues::Queue;

/// Succeeds if all members have the same data, and the selected queues are empty.
pub(super) fn compare_members(
    cluster: &Cluster,
    must_be_empty: fn(Queue) -> bool,
) -> Result<(), Unmet> {
    let contents = cluster.query(Contents::of).map_err(not_live)?;
    let nodes = Vec::from_iter(cluster.numbers().into_iter().zip(&contents));
    require_equal(&nodes)?;
    let mut queues = cluster
        .plan
        .queues
        .iter()
        .filter(|queue| must_be_empty(**queue));
    queues.try_for_each(|queue| require_empty(&contents, *queue))
}

fn require_equal(nodes: &[(u64, &Contents)]) -> Result<(), Unmet> {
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
    Ok(())
}

fn require_empty(contents: &[Contents], queue: Queue) -> Result<(), Unmet> {
    let name = queue.name();
    let mut unacked = contents.iter().flat_map(|own| &own.unacked);
    if let Some((_, message)) = unacked.find(|(own, _)| own == name) {
        let text = format!("m{message} of {name} is unacknowledged, although no client holds it");
        return Err((Check::StuckDelivery, text));
    }
    let home = || history::read(|records| ClassicHome::of(records, queue));
    let is_damaged_classic = || {
        let home = home();
        home.is_damaged && home.node.is_some()
    };
    match contents.iter().find_map(|own| own.queues.get(name)) {
        Some(messages) if messages.is_empty() => {}
        // A classic queue has no replica to repair a message from, and keeps it for an operator.
        Some(left)
            if left.iter().all(Option::is_none)
                && history::excuses(Excuse::DamagedMessage, is_damaged_classic()) => {}
        Some(left) => {
            return Err(not_live(format!(
                "{name} still holds {}",
                difference(left, &[])
            )));
        }
        // It is created on first use. If it is needed and missing, messages are lost.
        None if queue == Queue::DefaultDeadLetters => {}
        None if queue.may_be_absent() => {}
        None if queue == Queue::Converted && home().is_forgotten => {}
        None => return Err(not_live(format!("no node has the queue {name}"))),
    }
    Ok(())
}

/// Returns how many messages of [`Queue::Backlog`] its shortest replica has fewer than its longest.
pub(super) fn lagging_messages(cluster: &Cluster) -> Option<usize> {
    let contents = cluster.query(Contents::of).ok()?;
    let lengths = contents
        .iter()
        .filter_map(|own| Some(own.queues.get(Queue::Backlog.name())?.len()));
    Some(lengths.clone().max()? - lengths.min()?)
}

/// Succeeds if no message is in a queue or an exchange of the pipeline's virtual hosts.
pub(super) fn is_pipeline_empty(cluster: &Cluster) -> Result<(), Unmet> {
    let mut contents = cluster.query(Contents::of).map_err(not_live)?;
    contents.extend(cluster.query_remote(Contents::of).map_err(not_live)?);
    let nodes = cluster.numbers().into_iter().chain([REMOTE_NODE]);
    for (node, own) in nodes.zip(&contents) {
        if let Some((name, state)) = own.head_states.iter().find(|(name, _)| name.contains('/')) {
            let left = difference(&own.queues[name], &[]);
            return Err(not_live(format!(
                "{name} still holds {left} on node {node}; the first is {state}"
            )));
        }
    }
    if let Some(node) = contents.iter().position(|own| own.delayed > 0) {
        let text = format!("the node at position {node} still counts delayed messages");
        return Err(not_live(text));
    }
    Ok(())
}

/// Returns the streams once all nodes show the same messages at the same offsets, without a gap.
pub(super) fn compare_streams(cluster: &Cluster) -> Result<Vec<StreamContents>, Unmet> {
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use broker_core::Metadata;

    use super::*;
    use crate::every_check::broken;

    fn holding(messages: &[u64]) -> Contents {
        let messages = Vec::from_iter(messages.iter().copied().map(Some));
        Contents {
            metadata: Metadata::default().snapshot(),
            queues: BTreeMap::from([(Queue::Work.name().to_owned(), messages)]),
            unacked: Vec::new(),
            head_states: BTreeMap::new(),
            delayed: 0,
            active_remote_links: 0,
        }
    }

    #[test]
    fn members_have_the_same_messages_in_the_same_order() {
        let compared = |theirs: &[u64]| {
            broken(require_equal(&[
                (1, &holding(&[1, 2])),
                (2, &holding(theirs)),
            ]))
        };
        assert_eq!(compared(&[1, 2]), None);
        assert_eq!(compared(&[1]), Some(Check::MembersEqual));
        assert_eq!(compared(&[2, 1]), Some(Check::MembersEqual));
    }

    #[test]
    fn a_drained_queue_has_neither_ready_nor_unacknowledged_messages() {
        let judged = |contents| broken(require_empty(&[contents], Queue::Work));
        assert_eq!(judged(holding(&[])), None);
        assert_eq!(judged(holding(&[1])), Some(Check::Liveness));
        let unacked = vec![(Queue::Work.name().to_owned(), 1)];
        assert_eq!(
            judged(Contents {
                unacked,
                ..holding(&[1])
            }),
            Some(Check::StuckDelivery)
        );
    }
}
