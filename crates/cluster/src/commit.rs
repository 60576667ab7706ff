//! The commit threads: entries that became durable are applied here, in order, off the journal thread.
//!
//! Each group belongs to one shard, each shard is one thread with one queue. While a thread sleeps, the
//! journal thread does small work of its shard itself: waking another costs more than that. Knows groups
//! as doors to knock at; not machines, batches or members.

use std::collections::HashMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::{fmt, io, mem};

use parking_lot::{Condvar, Mutex, RwLock};
use storage::{FlushSink, Flushed, Poisoned, Position, StreamId};

use crate::machine::Abandoned;

/// A group as its commit thread sees it.
pub(crate) trait Door: Send + Sync {
    /// The group's entry at `index` is durable: apply it.
    fn committed(&self, index: u64, at: Option<Position>);
    /// Take no more entries.
    fn stop(&self, why: &Arc<str>);
    /// Nothing that is in flight will be committed.
    fn abandon(&self, why: Abandoned);
    /// Whether the record at this index of the stream was taken in.
    fn has_applied(&self, stream: StreamId, index: u64) -> bool;
    /// Whether a small entry is applied sooner than another thread wakes, without waiting for anything.
    fn is_brief(&self) -> bool;
}

/// Goes through the journal with each entry and says whom to tell.
#[derive(Clone)]
pub struct Tag {
    pub(crate) door: Arc<dyn Door>,
    pub(crate) shard: usize,
}

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tag")
            .field("shard", &self.shard)
            .finish_non_exhaustive()
    }
}

/// Most entries, and octets of them, that the journal thread applies itself.
const APPLIED_AT_ONCE_MAX: usize = 8;
/// See [`APPLIED_AT_ONCE_MAX`].
const APPLIED_AT_ONCE_BYTES_MAX: u64 = 64 << 10;
/// Octets of entries after which a turn ends: publishers hear of them and go on while the rest is applied.
const TURN_BYTES: u64 = 32 << 10;

enum Work {
    Committed {
        door: Arc<dyn Door>,
        index: u64,
        at: Option<Position>,
    },
    Abandon {
        door: Arc<dyn Door>,
        why: Abandoned,
    },
}

impl Work {
    fn run(self) {
        match self {
            Work::Committed { door, index, at } => door.committed(index, at),
            Work::Abandon { door, why } => door.abandon(why),
        }
    }

    fn is_brief(&self) -> bool {
        match self {
            Work::Committed { door, .. } => door.is_brief(),
            Work::Abandon { .. } => false,
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Work::Committed { at, .. } => at.map_or(0, |at| u64::from(at.len)),
            Work::Abandon { .. } => 0,
        }
    }
}

/// Whether it is done sooner than another thread wakes.
fn is_brief(work: &[Work]) -> bool {
    work.len() <= APPLIED_AT_ONCE_MAX
        && work.iter().map(Work::bytes).sum::<u64>() <= APPLIED_AT_ONCE_BYTES_MAX
        && work.iter().all(Work::is_brief)
}

/// A queue of work and the thread that does it. Bounded by what its groups have in flight.
#[derive(Default)]
struct Shard {
    queue: Mutex<Queue>,
    wake: Condvar,
}

#[derive(Default)]
struct Queue {
    work: Vec<Work>,
    asleep: bool,
    /// The journal thread does work that is not in the queue; what comes in waits for it.
    lent: bool,
    closed: bool,
}

type OnStop = Box<dyn Fn(&str) + Send + Sync>;

/// Runs what is to be applied in one go, so that somebody may do something before and after it.
pub type RunTurn = fn(work: &mut dyn FnMut());

/// All commit threads of a node; the sink of its journal.
pub struct CommitShards {
    shards: Vec<Shard>,
    groups: RwLock<HashMap<StreamId, Weak<dyn Door>>>,
    /// Room to sort one flush by shard, kept between flushes.
    sorted: Mutex<Vec<Vec<Work>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    run_turn: RunTurn,
    on_stop: OnStop,
}

impl fmt::Debug for CommitShards {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CommitShards")
            .field("shards", &self.shards.len())
            .finish_non_exhaustive()
    }
}

impl CommitShards {
    /// Starts the threads, at least one; all work goes through `run_turn`. `on_stop` is told, with the
    /// reason, when the journal has failed or a machine has panicked: the groups take no more entries
    /// and the node should end.
    pub fn start(
        shards: usize,
        run_turn: RunTurn,
        on_stop: impl Fn(&str) + Send + Sync + 'static,
    ) -> io::Result<Arc<Self>> {
        let count = shards.max(1);
        let commits = Arc::new(Self {
            shards: (0..count).map(|_| Shard::default()).collect(),
            groups: RwLock::default(),
            sorted: Mutex::new((0..count).map(|_| Vec::new()).collect()),
            threads: Mutex::default(),
            run_turn,
            on_stop: Box::new(on_stop),
        });
        for number in 0..count {
            let this = Arc::clone(&commits);
            let run = move || this.run(number);
            let spawned = thread::Builder::new()
                .name(format!("commit-{number}"))
                .spawn(run);
            match spawned {
                Ok(handle) => commits.threads.lock().push(handle),
                Err(error) => {
                    commits.shutdown();
                    return Err(error);
                }
            }
        }
        Ok(commits)
    }

    /// Whether every stream is applied up to the index given with it: what `storage::Owner::applied` asks.
    /// A stream without a group is: its records were applied when they were replayed.
    pub fn applied(&self, last: &[(StreamId, u64)]) -> bool {
        let groups = self.groups.read();
        last.iter().all(|(stream, index)| {
            let door = groups.get(stream).and_then(Weak::upgrade);
            door.is_none_or(|door| door.has_applied(*stream, *index))
        })
    }

    /// Ends the threads after they have done what waits; what is in flight still is abandoned. Call it
    /// after `Storage::shutdown`, never from a machine.
    pub fn shutdown(&self) {
        for shard in &self.shards {
            shard.queue.lock().closed = true;
            shard.wake.notify_one();
        }
        for thread in mem::take(&mut *self.threads.lock()) {
            // A panic in a machine was reported when it happened.
            let _ = thread.join();
        }
        let why: Arc<str> = "the node is shut down".into();
        for door in self.doors() {
            door.stop(&why);
            door.abandon(Abandoned::Closed);
        }
    }

    /// The shard of a stream; always the same one.
    pub(crate) fn shard_of(&self, stream: StreamId) -> usize {
        stream.0 as usize % self.shards.len()
    }

    pub(crate) fn register(&self, stream: StreamId, door: Weak<dyn Door>) {
        self.groups.write().insert(stream, door);
    }

    fn doors(&self) -> Vec<Arc<dyn Door>> {
        self.groups
            .read()
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }

    fn run(&self, number: usize) {
        let Some(shard) = self.shards.get(number) else {
            return;
        };
        self.survive(|| shard.run(self.run_turn));
    }

    /// Answers whether the work was done to its end.
    fn survive(&self, work: impl FnOnce()) -> bool {
        let worked = panic::catch_unwind(AssertUnwindSafe(work));
        if worked.is_err() {
            // A machine that stopped in the middle of an entry must not be fed another.
            self.stop_groups("a state machine panicked while it applied an entry");
        }
        worked.is_ok()
    }

    /// Does the work here if its shard has nothing to do and it is small; else it is the shard's.
    fn hand_on(&self, shard: &Shard, work: &mut Vec<Work>) {
        if !is_brief(work) || !shard.lend() {
            return shard.push(work);
        }
        let done = self.survive(|| (self.run_turn)(&mut || work.drain(..).for_each(Work::run)));
        shard.take_back(done);
    }

    fn stop_groups(&self, why: &str) {
        let reason: Arc<str> = why.into();
        for door in self.doors() {
            door.stop(&reason);
        }
        (self.on_stop)(why);
    }
}

impl Shard {
    fn run(&self, run_turn: RunTurn) {
        let mut work = Vec::new();
        while self.take(&mut work) {
            let mut work = work.drain(..);
            while work.len() > 0 {
                run_turn(&mut || {
                    let mut bytes = 0;
                    while bytes < TURN_BYTES
                        && let Some(next) = work.next()
                    {
                        bytes += next.bytes();
                        next.run();
                    }
                });
            }
        }
    }

    /// Sleeps until there is work; false when there will be none.
    fn take(&self, work: &mut Vec<Work>) -> bool {
        let mut queue = self.queue.lock();
        while queue.lent || queue.work.is_empty() {
            if queue.closed && !queue.lent {
                return false;
            }
            queue.asleep = true;
            self.wake.wait(&mut queue);
            queue.asleep = false;
        }
        mem::swap(work, &mut queue.work);
        true
    }

    /// Keeps the thread from its work, if it has none. Answers whether it had none.
    fn lend(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.lent = queue.asleep && queue.work.is_empty() && !queue.closed;
        queue.lent
    }

    /// What was lent is done; or the machine panicked, and the thread ends as if it had done so itself.
    fn take_back(&self, done: bool) {
        let mut queue = self.queue.lock();
        queue.lent = false;
        if !done {
            queue.work.clear();
            queue.closed = true;
        }
        let wake = queue.closed || !queue.work.is_empty();
        drop(queue);
        if wake {
            self.wake.notify_one();
        }
    }

    /// One lock and at most one wake-up for all of it.
    fn push(&self, work: &mut Vec<Work>) {
        let mut queue = self.queue.lock();
        queue.work.append(work);
        let asleep = mem::take(&mut queue.asleep);
        drop(queue);
        if asleep {
            self.wake.notify_one();
        }
    }
}

impl FlushSink<Tag> for CommitShards {
    fn flushed(&self, done: &mut Vec<Flushed<Tag>>) {
        let mut sorted = self.sorted.lock();
        for Flushed {
            tag: Tag { door, shard },
            index,
            at,
            ..
        } in done.drain(..)
        {
            if let Some(work) = sorted.get_mut(shard) {
                work.push(Work::Committed { door, index, at });
            }
        }
        for (shard, work) in self.shards.iter().zip(sorted.iter_mut()) {
            if !work.is_empty() {
                self.hand_on(shard, work);
            }
        }
    }

    fn poisoned(&self, why: &Poisoned) {
        let groups: Vec<_> = self
            .groups
            .read()
            .iter()
            .filter_map(|(stream, door)| Some((*stream, door.upgrade()?)))
            .collect();
        for (stream, door) in groups {
            // Behind what is durable already, which is applied as usual.
            let mut work = vec![Work::Abandon {
                door,
                why: Abandoned::Poisoned,
            }];
            if let Some(shard) = self.shards.get(self.shard_of(stream)) {
                shard.push(&mut work);
            }
        }
        self.stop_groups(&why.to_string());
    }
}
