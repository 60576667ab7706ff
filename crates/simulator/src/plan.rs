//! Turns a seed into a [`Plan`]: the cluster's configuration, the workloads and the faults.
//!
//! A plan does not depend on the broker's code, so a seed means the same scenario in every build.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::environment::network::LinkFault;
use crate::environment::scheduler::Jitter;
use crate::queues::Queue;

/// An index into the list of machines. Machine 0 is the [`Target`] of the current episode.
pub(crate) type Machine = usize;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// `kill -9`. The kernel keeps unsynced writes and closes the connections.
    Kill(Machine),
    /// Unsynced writes are lost, and the peers hear nothing.
    PowerLoss(Machine),
    /// `SIGTERM`.
    Stop(Machine),
    /// `SIGSTOP`.
    Pause(Machine),
    /// Each sync takes this much longer.
    SlowDisk(Machine, Duration),
    FullDisk(Machine),
    /// The wall clock is off by so many milliseconds.
    ClockJump(Machine, i64),
    /// The node is killed and restarts with an empty directory.
    LoseDirectory(Machine),
    /// The node is killed and restarts with an older copy of its directory, marked as
    /// `sluicemq restore` marks it.
    RestoreBackup(Machine),
    /// The same without the mark, as from a volume snapshot.
    StaleDirectory(Machine),
    /// The node is killed and forgotten, and a node with a new number joins.
    Replace(Machine),
    /// Maintenance mode.
    Drain(Machine),
    /// The group's leadership is transferred to the machine.
    Transfer(u32, Machine),
    /// The group gains a member and loses one.
    MoveReplica(u32),
    Network(Shape, LinkFault),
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
}

impl Shape {
    pub(crate) fn contains(&self, from: Machine, to: Machine) -> bool {
        from != to
            && match self {
                Self::Split(side) => side.contains(&from) != side.contains(&to),
                Self::From(machine) => from == *machine,
                Self::To(machine) => to == *machine,
                Self::Links(links) => links.contains(&(from, to)),
            }
    }
}

/// The node that an episode hits most often.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    /// The leader of this group.
    Leader(u32),
    /// The node of a consumer.
    Consumer,
}

/// Faults that hit a healthy cluster, each with its time from the start of the episode.
#[derive(Debug)]
pub(crate) struct Episode {
    /// The time without faults before it.
    pub(crate) calm: Duration,
    pub(crate) target: Target,
    pub(crate) faults: Vec<(Range<Duration>, Fault)>,
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) machines: usize,
    pub(crate) groups: u32,
    /// The threads of each node's runtime. With 0, its main thread runs the tasks.
    pub(crate) workers: usize,
    pub(crate) jitter: Jitter,
    pub(crate) latency: Duration,
    pub(crate) sync_time: Duration,
    pub(crate) journal_file_bytes: u64,
    pub(crate) body_bytes_max: usize,
    /// The average time between two bursts of a publisher.
    pub(crate) publish_interval: Duration,
    pub(crate) queues: Vec<Queue>,
    pub(crate) episodes: Vec<Episode>,
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queues = Vec::from_iter(self.queues.iter().map(|queue| queue.name()));
        write!(
            f,
            "{} nodes, {} groups, {} workers, latency {:?}, sync {:?}, journal files of {} KiB, \
             bodies up to {} bytes; queues: {}",
            self.machines,
            self.groups,
            self.workers,
            self.latency,
            self.sync_time,
            self.journal_file_bytes >> 10,
            self.body_bytes_max,
            queues.join(", ")
        )
    }
}

struct Planner {
    rng: Xoshiro256PlusPlus,
    machines: usize,
    groups: u32,
}

impl Plan {
    pub(crate) fn of(seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let machines = if rng.random_bool(0.3) { 5 } else { 3 };
        let groups = if rng.random_bool(0.3) { 2 } else { 1 };
        let mut planner = Planner {
            rng,
            machines,
            groups,
        };
        let episodes = Vec::from_iter((0..planner.pick([1, 2, 2])).map(|_| planner.episode()));
        let mut faults = episodes.iter().flat_map(|episode| &episode.faults);
        let loses_data = faults.any(|(_, fault)| fault.loses_data());
        let micros = Duration::from_micros;
        Self {
            machines,
            groups,
            workers: planner.pick([0, 0, 2]),
            jitter: Jitter {
                preemption: planner.pick([0.0, 0.05, 0.3]),
                delay_max: micros(planner.pick([0, 100, 2_000])),
            },
            latency: micros(planner.pick([100, 500, 3_000, 20_000])),
            sync_time: micros(planner.pick([100, 1_000, 10_000])),
            journal_file_bytes: planner.pick([16, 64, 256]) << 10,
            body_bytes_max: planner.pick([50, 1_000, 6_000]),
            publish_interval: Duration::from_millis(planner.pick([150, 300, 400])),
            queues: planner.queues(loses_data),
            episodes,
        }
    }
}

impl Fault {
    /// Returns whether a node loses data that it had synced.
    fn loses_data(&self) -> bool {
        use Fault::{LoseDirectory, Replace, RestoreBackup, StaleDirectory};
        matches!(
            self,
            LoseDirectory(_) | RestoreBackup(_) | StaleDirectory(_) | Replace(_)
        )
    }
}

impl Planner {
    fn pick<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.rng.random_range(0..N)]
    }

    fn millis(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.rng.random_range(range))
    }

    fn machine(&mut self) -> Machine {
        let any = self.rng.random_range(0..self.machines);
        self.pick([0, any, any])
    }

    /// Returns a time below an election timeout, or around it, or around the timeout of a link.
    fn duration(&mut self) -> Duration {
        let (least, most) = self.pick([(0, 300), (300, 2_000), (2_000, 4_500)]);
        self.millis(least..most)
    }

    fn queues(&mut self, loses_data: bool) -> Vec<Queue> {
        let mut queues = vec![
            Queue::Work,
            Queue::Retries,
            Queue::NoExchange,
            Queue::Unroutable,
            Queue::Capacity,
            Queue::MaxLength,
            Queue::Transactions,
            Queue::SingleActive,
            Queue::Routed,
        ];
        // A classic queue has only one copy.
        queues.extend((!loses_data).then_some(Queue::Classic));
        queues.shuffle(&mut self.rng);
        queues.truncate(self.pick([1, 1, 2]));
        // As the first queue, it has the consumer that episodes aim at.
        if self.rng.random_bool(0.4) {
            queues.insert(0, Queue::Reconnects);
        }
        let targets = queues.iter().filter_map(|queue| queue.dead_letter_target());
        let targets = BTreeSet::from_iter(targets);
        queues.extend(targets);
        queues.push(Queue::Backlog);
        let (whole, trimmed) = (Some(Queue::Stream), Some(Queue::TrimmedStream));
        queues.extend(self.pick([None, whole, whole, trimmed]));
        queues
    }

    fn episode(&mut self) -> Episode {
        let machine = self.machine();
        let leader = Target::Leader(self.rng.random_range(0..=self.groups));
        let mut target = self.pick([
            leader,
            Target::Leader(1),
            Target::Leader(1),
            Target::Consumer,
        ]);
        let alone = |duration, fault| vec![(Duration::ZERO..duration, fault)];
        let faults = match self.rng.random_range(0..100) {
            0..39 => alone(self.duration(), self.fault()),
            // A service manager restarts a crashed node at once.
            39..45 => alone(self.millis(0..200), Fault::Kill(0)),
            // The others must have moved on, or the copy could help to elect a leader that lacks
            // confirmed messages.
            45..48 => alone(self.millis(3_000..4_000), Fault::StaleDirectory(machine)),
            48..52 => alone(self.duration(), Fault::Replace(machine)),
            52..58 => self.outage(),
            58..63 => {
                let (shape, duration) = (self.shape(), self.duration());
                self.failing_network(shape, duration)
            }
            63..70 => {
                target = Target::Consumer;
                let duration = self.millis(1_500..4_000);
                self.failing_network(Shape::Split(vec![0]), duration)
            }
            _ => self.overlapping_faults(),
        };
        let calm = self.millis(300..1_500);
        Episode {
            calm,
            target,
            faults,
        }
    }

    /// All nodes fail at once.
    fn outage(&mut self) -> Vec<(Range<Duration>, Fault)> {
        let fault = self.pick([Fault::Kill, Fault::PowerLoss, Fault::PowerLoss, Fault::Stop]);
        (0..self.machines)
            .map(|machine| (Duration::ZERO..self.millis(0..1_000), fault(machine)))
            .collect()
    }

    /// Packets are dropped, and then the connections break with what they were carrying.
    fn failing_network(
        &mut self,
        shape: Shape,
        duration: Duration,
    ) -> Vec<(Range<Duration>, Fault)> {
        let breaks_at = self.millis(100..1_500);
        let refuse = Fault::Network(shape.clone(), LinkFault::Refuse);
        vec![
            (
                Duration::ZERO..breaks_at,
                Fault::Network(shape, LinkFault::Drop),
            ),
            (breaks_at..breaks_at + duration, refuse),
        ]
    }

    fn overlapping_faults(&mut self) -> Vec<(Range<Duration>, Fault)> {
        let mut faults: Vec<(Range<Duration>, Fault)> = Vec::new();
        let mut start = Duration::ZERO;
        for _ in 0..self.pick([2, 3, 4]) {
            let fault = self.fault();
            // Two of these at once could leave a group without a copy of a message.
            let removes_a_copy =
                |own: &Fault| own.loses_data() || matches!(own, Fault::MoveReplica(_));
            if !removes_a_copy(&fault) || !faults.iter().any(|(_, own)| removes_a_copy(own)) {
                faults.push((start..start + self.duration(), fault));
                start += self.duration() / 2;
            }
        }
        faults
    }

    fn fault(&mut self) -> Fault {
        let (machine, group) = (self.machine(), self.rng.random_range(1..=self.groups));
        match self.rng.random_range(0..100) {
            0..16 => Fault::Kill(machine),
            16..26 => Fault::PowerLoss(machine),
            26..31 => Fault::Stop(machine),
            31..43 => Fault::Pause(machine),
            43..48 => Fault::SlowDisk(machine, self.millis(50..1_500)),
            48..52 => Fault::FullDisk(machine),
            52..56 => {
                let ms = self.pick([3_000, 60_000, 7_200_000]) * self.pick([-1, 1]);
                Fault::ClockJump(machine, ms)
            }
            56..61 => Fault::LoseDirectory(machine),
            61..64 => Fault::RestoreBackup(machine),
            64..67 => Fault::Drain(machine),
            67..75 => Fault::Transfer(group, machine),
            75..80 => Fault::MoveReplica(group),
            _ => {
                let delay = LinkFault::Delay(self.millis(50..600));
                let kinds = [LinkFault::Drop, LinkFault::Drop, LinkFault::Refuse, delay];
                Fault::Network(self.shape(), self.pick(kinds))
            }
        }
    }

    fn shape(&mut self) -> Shape {
        let a = self.machine();
        let b = (a + self.rng.random_range(1..self.machines)) % self.machines;
        match self.rng.random_range(0..8) {
            0..3 => Shape::Split(vec![a]),
            3 => Shape::Split(vec![a, b]),
            4 => Shape::From(a),
            5 => Shape::To(a),
            6 => Shape::Links(vec![(a, b), (b, a)]),
            _ => {
                let machines = self.machines;
                let all = (0..machines).flat_map(|a| (0..machines).map(move |b| (a, b)));
                Shape::Links(
                    all.filter(|(a, b)| a != b && self.rng.random_bool(0.4))
                        .collect(),
                )
            }
        }
    }
}
