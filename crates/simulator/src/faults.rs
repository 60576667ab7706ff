//! Starts and ends the faults of an episode, and records what the checks must allow for.

use std::time::Duration;

use broker::RestoreAs;
use broker::admin::LossConsent;
use rand::seq::IndexedRandom;

use crate::cluster::{Cluster, Command, Status};
use crate::environment::disk::DiskImage;
use crate::environment::network::LinkFault;
use crate::environment::scheduler::now;
use crate::environment::volume::VolumeSpeed;
use crate::history::{self, Event};
use crate::node::restored_image;
use crate::pipeline::REMOTE_NODE;
use crate::plan::{Episode, Fault, Machine, REMOTE, Shape};

/// Runs an episode until its last fault has ended. `status` is that of the healthy cluster.
pub(crate) fn run(cluster: &mut Cluster, episode: &Episode, status: &Status) {
    let may_stall = match &episode.faults[..] {
        [] => Vec::new(),
        [(_, fault)] => may_stall(cluster, fault),
        _ => cluster.numbers(),
    };
    history::record(Event::EpisodeBegan { may_stall });
    let start = now();
    let steps = episode.faults.iter().flat_map(|(time, fault)| {
        let end = start + time.end;
        [(start + time.start, Some(end), fault), (end, None, fault)]
    });
    let mut steps = Vec::from_iter(steps);
    steps.sort_by_key(|(at, until, _)| (*at, until.is_none()));
    for (at, until, fault) in steps {
        if at > now() {
            cluster.run_until(at);
        }
        match until {
            Some(until) => begin(cluster, fault, until, status),
            None => end(cluster, fault),
        }
    }
}

/// Starts a fault that [`end`] will end at `until`, or [`end_early`] before that. `Duration::MAX` means
/// that its end is not known yet.
pub(crate) fn begin(cluster: &mut Cluster, fault: &Fault, until: Duration, status: &Status) {
    let mut text = describe(cluster, fault);
    if until < Duration::MAX {
        text += &format!(", for {:.3?}", until.saturating_sub(now()));
    }
    history::record(Event::FaultBegan {
        fault: text,
        disturbed: disturbed(cluster, fault),
    });
    if let Some(machine) = machine_taken_down(fault) {
        cluster.machine(machine).outages += 1;
    }
    match *fault {
        Fault::Kill(machine) => cluster.machine(machine).kill(),
        Fault::Replace(machine) => {
            cluster.machine(machine).kill();
            history::record(Event::FilesLost(cluster.number_of(machine)));
        }
        Fault::PowerLoss(machine) => cluster.machine(machine).lose_power(),
        Fault::LoseZone(zone) => {
            for machine in machines_in(cluster, zone) {
                cluster.machine(machine).outages += 1;
                cluster.machine(machine).lose_power();
            }
        }
        Fault::Stop(machine) | Fault::MoreGroups(machine) => {
            let node = cluster.machine(machine);
            history::record(Event::HandsOver(node.number));
            node.groups += u32::from(matches!(fault, Fault::MoreGroups(_)));
            node.stop();
        }
        Fault::FewerGroups(machine) => {
            cluster.machine(machine).lacks_groups = true;
            cluster.machine(machine).kill();
        }
        Fault::Pause(machine) => cluster.machine(machine).set_paused(true),
        Fault::SlowDisk(machine, delay) => cluster.machine(machine).disk.slow_down(delay, until),
        Fault::FullDisk(machine) => {
            history::record(Event::DiskFull(cluster.number_of(machine)));
            cluster.machine(machine).disk.set_full(true);
        }
        Fault::SmallDisk(machine, free_bytes) => {
            history::record(Event::DiskFull(cluster.number_of(machine)));
            cluster.machine(machine).disk.leave_free(Some(free_bytes));
        }
        Fault::FailedWrite(machine, name) => cluster.machine(machine).disk.fail_sync_of(Some(name)),
        Fault::DamagedSegments(machine) => {
            history::record(Event::FilesDamaged(cluster.number_of(machine)));
            note_damage(cluster.machine(machine).disk.damage_segments())
        }
        Fault::DamagedFiles(machine) => {
            history::record(Event::FilesDamaged(cluster.number_of(machine)));
            note_damage(cluster.machine(machine).disk.damage_files());
        }
        Fault::DamagedLastWrite(machine, group) => {
            let node = cluster.machine(machine);
            node.kill();
            let (dir, stream) = (
                crate::node::DATA_DIR.as_ref(),
                storage::LogStreamId(group + 1),
            );
            note_damage(node.disk.damage_last_record(dir, stream));
        }
        Fault::DamagedEverywhere => {
            // A torn write looks like damage to a second copy of an entry that only its leader had.
            let is_torn = cluster.nodes.iter().any(|node| node.has_lost_power);
            cluster
                .nodes
                .iter_mut()
                .for_each(|node| node.may_accept_loss = is_torn);
            for (share, node) in (0..).zip(&cluster.nodes) {
                let is_own = |index| index % cluster.nodes.len() as u64 == share;
                history::record(Event::FilesDamaged(node.number));
                note_damage(
                    node.disk
                        .damage_entries(crate::node::DATA_DIR.as_ref(), is_own),
                );
            }
        }
        Fault::Alarm(machine, alarm) => cluster.machine(machine).set_alarm(alarm, true),
        Fault::ConsumersAway => cluster.workload.set_consumers_away(true),
        Fault::Overload(speed) => {
            history::record(Event::Overloaded);
            set_overload(cluster, Some(speed));
        }
        Fault::ClockJump(machine, ms) => cluster.machine(machine).shift_clock(ms),
        Fault::LoseDirectory(machine) => cluster.machine(machine).replace_disk(DiskImage::new()),
        Fault::RestoreBackup(machine) => {
            let role = RestoreAs::Member(cluster.number_of(machine));
            let backup = cluster.workload.latest_backup();
            let image = backup.map(|own| restored_image(&own.bytes, &role));
            cluster
                .machine(machine)
                .replace_disk(image.unwrap_or_default());
        }
        Fault::StaleDirectory(machine) => {
            let node = cluster.machine(machine);
            node.replace_disk(node.snapshot.clone());
        }
        Fault::Drain(machine) => {
            history::record(Event::HandsOver(cluster.number_of(machine)));
            cluster.machine(machine).set_drained(true);
        }
        Fault::Transfer(group, machine) => {
            history::record(Event::TransferRequested(group));
            let (to, nodes) = (cluster.number_of(machine), &cluster.nodes);
            nodes[rand::random_range(0..nodes.len())].spawn(|broker| async move {
                let result = broker.transfer_leader(group, to).await;
                history::note(format!("operator: transfer of group {group}: {result:?}"));
            });
        }
        Fault::MoveReplica(group) => move_replica(cluster, group, status),
        Fault::RemoveMember(group, machine) => {
            let node = cluster.number_of(machine);
            cluster.operator.push(Command::RemoveMember { group, node });
        }
        Fault::Network(ref shape, kind) => {
            for (from, to) in links(cluster, shape) {
                cluster.network.add_fault(from, to, kind);
            }
            if let Some(node) = isolated_node(cluster, fault) {
                history::record(Event::Isolated { node, until });
            }
            if let LinkFault::Delay(delay) = kind {
                history::record(Event::LinksDelayed(delay));
            }
        }
    }
}

/// Returns the node that the fault cuts off from all others, and so from a majority of its groups.
fn isolated_node(cluster: &Cluster, fault: &Fault) -> Option<u64> {
    match fault {
        Fault::Network(shape @ Shape::Split(_), LinkFault::Drop | LinkFault::Refuse)
            if cluster.plan.group_size > 1 =>
        {
            only_machine(shape).map(|machine| cluster.number_of(machine))
        }
        _ => None,
    }
}

fn note_damage(damage: Vec<String>) {
    history::note(format!("damage: {}", damage.join(", ")));
}

/// Ends a fault before the time that [`begin`] was given.
pub(crate) fn end_early(cluster: &mut Cluster, fault: &Fault) {
    if let Fault::SlowDisk(machine, _) = *fault {
        cluster
            .machine(machine)
            .disk
            .slow_down(Duration::ZERO, now());
    }
    if let Some(node) = isolated_node(cluster, fault) {
        history::record(Event::IsolationEnded(node));
    }
    end(cluster, fault);
}

pub(crate) fn end(cluster: &mut Cluster, fault: &Fault) {
    history::note(format!("end of: {}", describe(cluster, fault)));
    match *fault {
        Fault::Replace(machine) => {
            let (node, consent) = (cluster.number_of(machine), LossConsent::Withheld);
            cluster.operator.push(Command::Forget { node, consent });
        }
        Fault::RemoveMember(group, machine) => {
            let node = cluster.number_of(machine);
            cluster.operator.push(Command::AddMember { group, node });
        }
        Fault::FewerGroups(machine) => {
            cluster.machine(machine).lacks_groups = false;
            cluster.machine(machine).kill();
        }
        Fault::Pause(machine) => cluster.machine(machine).set_paused(false),
        Fault::LoseZone(zone) => {
            for machine in machines_in(cluster, zone) {
                cluster.machine(machine).outages -= 1;
            }
        }
        Fault::FullDisk(machine) => cluster.machine(machine).disk.set_full(false),
        Fault::FailedWrite(machine, _) => cluster.machine(machine).disk.fail_sync_of(None),
        Fault::SmallDisk(machine, _) => cluster.machine(machine).disk.leave_free(None),
        Fault::Alarm(machine, alarm) => cluster.machine(machine).set_alarm(alarm, false),
        Fault::ConsumersAway => cluster.workload.set_consumers_away(false),
        Fault::Overload(_) => set_overload(cluster, None),
        Fault::ClockJump(machine, ms) => cluster.machine(machine).shift_clock(-ms),
        Fault::Drain(machine) => cluster.machine(machine).set_drained(false),
        Fault::Network(ref shape, kind) => {
            for (from, to) in links(cluster, shape) {
                cluster.network.remove_fault(from, to, kind);
            }
        }
        _ => {
            if let Some(machine) = machine_taken_down(fault) {
                cluster.machine(machine).outages -= 1;
            }
        }
    }
}

fn set_overload(cluster: &Cluster, speed: Option<VolumeSpeed>) {
    cluster.workload.set_flooding(speed.is_some());
    for node in &cluster.nodes {
        node.disk.set_speed(speed.unwrap_or_default());
    }
}

/// Replaces a member with another node or, if there is none, removes it and adds it again.
fn move_replica(cluster: &mut Cluster, group: u32, status: &Status) {
    let members = &status.groups[group as usize].members;
    if members.len() != cluster.plan.group_size {
        // It has grown for a queue, and may shrink by itself meanwhile.
        return;
    }
    let mut others = cluster.numbers();
    others.retain(|node| !members.contains(node));
    let node = members[rand::random_range(0..members.len())];
    let commands = match others.choose(&mut rand::rng()) {
        Some(&new) if rand::random() => vec![Command::ReplaceMember {
            group,
            old: node,
            members: members.iter().fold(1 << new, |set, own| set | 1 << own) & !(1 << node),
        }],
        Some(&other) => vec![
            Command::AddMember { group, node: other },
            Command::RemoveMember { group, node },
        ],
        None => {
            history::record(Event::GroupShrinks);
            vec![
                Command::RemoveMember { group, node },
                Command::AddMember { group, node },
            ]
        }
    };
    for command in commands {
        cluster.operator.push(command);
    }
}

/// Returns the pairs of node numbers whose traffic is affected.
fn links(cluster: &Cluster, shape: &Shape) -> Vec<(u64, u64)> {
    let remote = (*shape == Shape::Remote).then_some(REMOTE);
    let machines = (0..cluster.nodes.len()).chain(remote);
    let pairs = machines
        .clone()
        .flat_map(|from| machines.clone().map(move |to| (from, to)));
    let affected = pairs.filter(|(from, to)| shape.contains(*from, *to));
    affected
        .map(|(from, to)| (cluster.number_of(from), cluster.number_of(to)))
        .collect()
}

fn machines_in(cluster: &Cluster, zone: u64) -> Vec<Machine> {
    let is_in_zone = |own: &Machine| cluster.plan.zone_of(cluster.number_of(*own)) == Some(zone);
    (0..cluster.nodes.len()).filter(is_in_zone).collect()
}

/// Returns the machine whose process the fault ends.
fn machine_taken_down(fault: &Fault) -> Option<Machine> {
    match *fault {
        Fault::Kill(machine)
        | Fault::PowerLoss(machine)
        | Fault::Stop(machine)
        | Fault::MoreGroups(machine)
        | Fault::LoseDirectory(machine)
        | Fault::RestoreBackup(machine)
        | Fault::StaleDirectory(machine)
        | Fault::DamagedLastWrite(machine, _)
        | Fault::Replace(machine) => Some(machine),
        _ => None,
    }
}

/// Returns the machine that all affected links have in common.
fn only_machine(shape: &Shape) -> Option<Machine> {
    match shape {
        Shape::From(machine) | Shape::To(machine) => Some(*machine),
        Shape::Split(side) if side.len() == 1 => Some(side[0]),
        Shape::Split(_) | Shape::Links(_) | Shape::Remote => None,
    }
}

/// Returns the nodes whose clients may lose their deliveries or their recent acks: those that may
/// lose contact with a majority, and both ends of a link that must be relayed.
pub(crate) fn disturbed(cluster: &Cluster, fault: &Fault) -> Vec<u64> {
    let machines = match fault {
        Fault::Network(shape, _) => match shape {
            Shape::Split(side) => side.clone(),
            Shape::From(machine) | Shape::To(machine) => vec![*machine],
            Shape::Links(links) => links.iter().flat_map(|(a, b)| [*a, *b]).collect(),
            Shape::Remote => vec![REMOTE],
        },
        Fault::Pause(machine)
        | Fault::SlowDisk(machine, _)
        | Fault::FullDisk(machine)
        | Fault::SmallDisk(machine, _)
        | Fault::FailedWrite(machine, _)
        | Fault::FewerGroups(machine) => vec![*machine],
        Fault::LoseZone(zone) => machines_in(cluster, *zone),
        _ => Vec::from_iter(machine_taken_down(fault)),
    };
    Vec::from_iter(machines.into_iter().map(|own| cluster.number_of(own)))
}

/// Returns the nodes whose publishers may stall if this is the only fault.
fn may_stall(cluster: &Cluster, fault: &Fault) -> Vec<u64> {
    let disturbed = disturbed(cluster, fault);
    match fault {
        Fault::Network(Shape::Remote, _) => disturbed,
        // An alarm blocks the publishers of all nodes, and a leader with a slow disk stays for a while.
        Fault::FullDisk(_) | Fault::SmallDisk(..) | Fault::Alarm(..) | Fault::SlowDisk(..) => {
            cluster.numbers()
        }

        Fault::Network(shape, _) if only_machine(shape).is_none() => cluster.numbers(),
        // A group of one or two members has no majority without any of them.
        _ if cluster.plan.group_size < 3 && disturbed.iter().any(|own| *own != REMOTE_NODE) => {
            cluster.numbers()
        }
        _ => disturbed,
    }
}

fn describe(cluster: &Cluster, fault: &Fault) -> String {
    let node = |machine: Machine| format!("node {}", cluster.number_of(machine));
    match *fault {
        Fault::Kill(machine) => format!("{} is killed", node(machine)),
        Fault::PowerLoss(machine) => format!("{} loses power", node(machine)),
        Fault::LoseZone(zone) => format!("zone {zone} loses power"),
        Fault::Stop(machine) => format!("{} is stopped", node(machine)),
        Fault::Pause(machine) => format!("{} is paused", node(machine)),
        Fault::SlowDisk(machine, delay) => format!("syncs of {} take {delay:?}", node(machine)),
        Fault::FullDisk(machine) => format!("the disk of {} is full", node(machine)),
        Fault::SmallDisk(machine, bytes) => {
            format!("the disk of {} has {bytes} bytes left", node(machine))
        }
        Fault::ClockJump(machine, ms) => {
            format!("the clock of {} is off by {ms} ms", node(machine))
        }
        Fault::DamagedSegments(machine) => format!("the segments of {} are damaged", node(machine)),
        Fault::DamagedFiles(machine) => format!("files of {} are damaged", node(machine)),
        Fault::FailedWrite(machine, name) => {
            format!("a write of {} to {name} fails", node(machine))
        }
        Fault::DamagedEverywhere => "other entries are damaged on each node".to_owned(),
        Fault::LoseDirectory(machine) => format!("{} loses its directory", node(machine)),
        Fault::RestoreBackup(machine) => format!("{} is restored from a backup", node(machine)),
        Fault::DamagedLastWrite(machine, _) => {
            format!("the last write of {} is damaged", node(machine))
        }
        Fault::StaleDirectory(machine) => format!("{} gets a stale directory", node(machine)),
        Fault::Replace(machine) => format!("{} is killed, to be replaced", node(machine)),
        Fault::Drain(machine) => format!("{} is drained", node(machine)),
        Fault::Transfer(group, machine) => {
            format!("group {group} is transferred to {}", node(machine))
        }
        Fault::MoreGroups(machine) => format!("{} restarts with another group", node(machine)),
        Fault::FewerGroups(machine) => format!("{} restarts with one group", node(machine)),
        Fault::Alarm(machine, alarm) => format!("{} has the alarm {alarm:?}", node(machine)),
        Fault::Overload(speed) => format!("publishers flood disks of {speed:?}"),
        Fault::ConsumersAway => "the last stage has no consumers".to_owned(),
        Fault::MoveReplica(group) => format!("a member of group {group} is moved"),
        Fault::RemoveMember(group, machine) => {
            format!("{} is removed from group {group}", node(machine))
        }
        Fault::Network(ref shape, kind) => {
            let links = links(cluster, shape).into_iter();
            let links = Vec::from_iter(links.map(|(from, to)| format!("{from}>{to}")));
            format!("{kind:?} on the links {}", links.join(" "))
        }
    }
}
