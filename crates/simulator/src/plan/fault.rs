//! The faults that a plan can have.

use std::ops::Range;
use std::time::Duration;

use crate::environment::network::LinkFault;
use crate::environment::volume::VolumeSpeed;

/// An index into the list of machines. Machine 0 is the [`Target`] of the current episode.
pub(crate) type Machine = usize;
/// The machine of the other broker.
pub(crate) const REMOTE: Machine = usize::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// `kill -9`. The kernel keeps unsynced writes and closes the connections.
    Kill(Machine),
    /// Unsynced writes are lost, and the peers hear nothing.
    PowerLoss(Machine),
    /// All nodes of this zone lose power at once.
    LoseZone(u64),
    /// `SIGTERM`.
    Stop(Machine),
    /// `SIGSTOP`.
    Pause(Machine),
    /// Each sync takes this much longer.
    SlowDisk(Machine, Duration),
    /// Another program takes all free space, also what is freed later.
    FullDisk(Machine),
    /// The disk has the size at which so many bytes are free when the fault begins.
    SmallDisk(Machine, u64),
    /// One write to a file with this name fails, and the node with it. In the end the page cache is evicted.
    FailedWrite(Machine, &'static str),
    /// Each segment of the running node gets a flipped bit, or is truncated.
    DamagedSegments(Machine),
    /// Files of any kind are changed, truncated, deleted or made unreadable.
    DamagedFiles(Machine),
    /// The node is killed, and its last batch of this group becomes unreadable.
    DamagedLastWrite(Machine, u32),
    /// Every node gets flipped bits, each in other log entries and their messages.
    DamagedEverywhere,
    /// The wall clock is off by so many milliseconds.
    ClockJump(Machine, i64),
    /// The node is killed and restarts with an empty directory.
    LoseDirectory(Machine),
    /// The node is killed, and `sluicemq restore` fills its directory from the latest backup.
    RestoreBackup(Machine),
    /// The node is killed and restarts with an older copy of its directory, as from a volume snapshot.
    StaleDirectory(Machine),
    /// The node is killed and forgotten, and a node with a new number joins.
    Replace(Machine),
    /// Maintenance mode.
    Drain(Machine),
    /// The group's leadership is transferred to the machine.
    Transfer(u32, Machine),
    /// The group gains a member and loses one.
    MoveReplica(u32),
    /// The operator removes the machine from the group, and adds it again when the fault ends.
    RemoveMember(u32, Machine),
    Network(Shape, LinkFault),
    /// The node is stopped and restarts with one more replica group in its settings.
    MoreGroups(Machine),
    /// The node is killed, and restarts with too few groups in its settings until the fault ends.
    FewerGroups(Machine),
    Alarm(Machine, Alarm),
    /// The consumers at the end of the pipeline are away.
    ConsumersAway,
    /// All disks have this speed, and the publishers offer several times as much.
    Overload(VolumeSpeed),
}

/// A resource of a node that runs out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alarm {
    Memory,
    Disk,
    StoreLimit,
}

/// The directions in which traffic is affected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Between these machines and the others.
    Split(Vec<Machine>),
    From(Machine),
    To(Machine),
    /// From the first machine of each pair to the second.
    Links(Vec<(Machine, Machine)>),
    /// Between the cluster and the other broker.
    Remote,
}

impl Shape {
    pub(crate) fn contains(&self, from: Machine, to: Machine) -> bool {
        from != to
            && match self {
                Self::Split(side) => side.contains(&from) != side.contains(&to),
                Self::From(machine) => from == *machine,
                Self::To(machine) => to == *machine,
                Self::Links(links) => links.contains(&(from, to)),
                Self::Remote => from == REMOTE || to == REMOTE,
            }
    }
}

/// The node that an episode hits most often.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// The leader of this group.
    Leader(u32),
    /// The leader of a queue that has consumers, or of a stage.
    QueueLeader,
    /// The node of a consumer.
    Consumer,
}

/// Faults that hit a healthy cluster, each with its time from the start of the episode.
#[derive(Clone, Debug)]
pub(crate) struct Episode {
    /// The time without faults before it.
    pub(crate) calm: Duration,
    pub(crate) target: Target,
    pub(crate) faults: Vec<(Range<Duration>, Fault)>,
}
