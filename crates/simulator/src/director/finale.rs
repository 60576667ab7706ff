//! The disasters that can end a run: the loss of two nodes, and a restore of all nodes.

use std::ops::Range;
use std::time::Duration;

use broker::RestoreAs;
use broker::admin::LossConsent;

use super::contents::compare_members;
use super::health::health;
use super::{Unmet, not_live, wait_for};
use crate::cluster::{Cluster, Command, Contents, Status};
use crate::environment::scheduler::now;
use crate::history::{self, Check, Event, MessageId, Record, Step};
use crate::node::restored_image;
use crate::plan::Scenario;
use crate::queues::Queue;

/// When a new group has some of its members and is not in use yet, counted from the end of the load.
const GROWING: Range<Duration> = Duration::from_millis(1_500)..Duration::from_millis(3_500);

/// Replaces two of five nodes. Every group keeps a replica, and all replicas are equal, so nothing
/// may be lost.
pub(super) fn forget_two_nodes(cluster: &mut Cluster) -> Result<(), Unmet> {
    if cluster.plan.scenario == Some(Scenario::LossWhileGrowing) {
        cluster.run_until(now() + rand::random_range(GROWING));
    }
    let (numbers, first) = (
        cluster.numbers(),
        rand::random_range(0..cluster.nodes.len() - 1),
    );
    let may_stall = numbers.clone();
    history::record(Event::EpisodeBegan { may_stall });
    history::record(Event::FaultBegan {
        fault: format!(
            "the nodes {:?} are lost for good",
            &numbers[first..first + 2]
        ),
        // The recovery of a group closes the connections that hold its deliveries.
        disturbed: numbers,
    });
    for node in &mut cluster.nodes[first..first + 2] {
        node.outages += 1;
        node.kill();
        let (node, consent) = (node.number, LossConsent::Given);
        cluster.operator.push(Command::Forget { node, consent });
    }
    wait_for(cluster, health)?;
    history::record(Event::Recovered);
    Ok(())
}

/// Restores all nodes from the latest backup, and checks what they have then.
pub(super) fn restore_all(cluster: &mut Cluster) -> Result<(), Unmet> {
    let Some(backup) = cluster.workload.latest_backup() else {
        return Err(not_live("no backup has succeeded".to_owned()));
    };
    history::note("all nodes are restored from the latest backup".to_owned());
    cluster.dismiss_clients();
    let is_standalone = cluster.nodes.len() == 1;
    for node in &mut cluster.nodes {
        let role = if is_standalone {
            RestoreAs::Standalone
        } else {
            RestoreAs::NewCluster {
                node: node.number,
                label: "restored".to_owned(),
            }
        };
        node.replace_disk(restored_image(&backup.bytes, &role));
    }
    wait_for(cluster, |cluster| {
        // The backup may have caught a group between two changes of its members.
        for status in cluster.query(Status::of).map_err(not_live)? {
            let unready = |why| not_live(format!("a restored node is not ready: {why}"));
            status.readiness.map_err(unready)?;
        }
        compare_members(cluster, |_| false)?;
        has_restored_all(cluster, backup.requested_at)
    })
}

fn has_restored_all(cluster: &Cluster, requested_at: Duration) -> Result<(), Unmet> {
    let contents = cluster.query(Contents::of).map_err(not_live)?;
    if contents[0].active_remote_links > 0 {
        return Err((
            Check::Restore,
            "a link to the other broker is not paused".to_owned(),
        ));
    }
    // The backlog had no consumer while backups were taken.
    let backlog = contents
        .iter()
        .find_map(|own| own.queues.get(Queue::Backlog.name()));
    let backlog = backlog.map_or(&[][..], Vec::as_slice);
    history::read(|records| has_confirmed_messages(backlog, records, requested_at))
}

fn has_confirmed_messages(
    backlog: &[Option<MessageId>],
    records: &[Record],
    requested_at: Duration,
) -> Result<(), Unmet> {
    let mut earlier = records.iter().take_while(|own| own.at < requested_at);
    let missing = earlier.find_map(|record| match record.event {
        Event::Message {
            queue: Queue::Backlog,
            step: Step::Confirmed,
            message,
            ..
        } if !backlog.contains(&Some(message)) => Some(message),
        _ => None,
    });
    missing.map_or(Ok(()), |message| {
        let text = format!("m{message} was confirmed before the backup, and is not in it");
        Err((Check::Restore, text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::every_check::broken;

    #[test]
    fn a_backup_has_what_was_confirmed_before_its_request() {
        let confirmed = |message| Record {
            at: Duration::from_secs(message),
            event: Event::Message {
                connection: 1,
                queue: Queue::Backlog,
                message,
                step: Step::Confirmed,
            },
        };
        let (records, requested_at) = ([confirmed(1), confirmed(3)], Duration::from_secs(2));
        let restored = |message| broken(has_confirmed_messages(&[message], &records, requested_at));
        assert_eq!(restored(Some(1)), None);
        assert_eq!(restored(Some(3)), Some(Check::Restore));
        assert_eq!(restored(None), Some(Check::Restore));
    }
}
