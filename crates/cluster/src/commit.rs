//! The commit threads, which apply durable entries in order, so that the journal thread can go on
//! writing.
//!
//! Each group belongs to one *shard*: a thread with a work queue. If a shard's thread is asleep and
//! the work is small, the journal thread does the work *inline*, because waking the thread would
//! cost more. A *turn* is a run of entries that are applied within one call of [`RunTurn`].

use std::collections::HashMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::{fmt, io, mem};

use parking_lot::{Condvar, Mutex, RwLock};
use storage::{FileId, FlushSink, Flushed, LogStreamId, Poisoned, Position};

use crate::machine::Abandoned;

/// The interface through which a commit thread drives a group.
pub(crate) trait CommitTarget: Send + Sync {
    /// Applies the group's entry at `index`, which is now durable.
    fn committed(&self, index: u64, at: Option<Position>);
    /// Returns how many contexts `committed` will return to their proposers for this index.
    fn context_count(&self, _index: u64) -> usize {
        0
    }
    /// Makes the group refuse further entries.
    fn stop(&self, why: &Arc<str>);
    /// Abandons all entries in flight, because none of them will be committed.
    fn abandon(&self, why: Abandoned);
    /// Returns whether the entry at this index, which `committed` has been given, has taken effect.
    fn has_applied(&self, _index: u64) -> bool {
        true
    }
    fn apply_cost(&self) -> ApplyCost;
}

/// The time that `CommitTarget::committed` takes.
pub(crate) enum ApplyCost {
    /// It only wakes a task, whatever the size of the entry.
    Constant,
    /// It never blocks, and for a small entry is faster than waking another thread.
    BySize,
    MayBlock,
}

/// The tag of a journal record. It names the group and the shard to notify when the record is
/// durable.
#[derive(Clone)]
pub struct Tag {
    pub(crate) target: Arc<dyn CommitTarget>,
    pub(crate) shard: usize,
}

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tag")
            .field("shard", &self.shard)
            .finish_non_exhaustive()
    }
}

/// The most entries that the journal thread applies inline.
const INLINE_ENTRIES_MAX: usize = 8;
/// The most bytes of entries that the journal thread applies inline.
const INLINE_BYTES_MAX: u64 = 64 << 10;
/// A turn ends after this many bytes of entries, so that publishers get their confirms and can
/// continue while the rest is applied.
const TURN_BYTES: u64 = 32 << 10;

enum CommitWork {
    Committed {
        target: Arc<dyn CommitTarget>,
        index: u64,
        at: Option<Position>,
    },
    Abandon {
        target: Arc<dyn CommitTarget>,
        why: Abandoned,
    },
}

impl CommitWork {
    fn run(self) {
        match self {
            CommitWork::Committed { target, index, at } => target.committed(index, at),
            CommitWork::Abandon { target, why } => target.abandon(why),
        }
    }

    fn apply_cost(&self) -> ApplyCost {
        match self {
            CommitWork::Committed { target, .. } => target.apply_cost(),
            CommitWork::Abandon { .. } => ApplyCost::MayBlock,
        }
    }

    fn file(&self) -> Option<FileId> {
        match self {
            CommitWork::Committed { at, .. } => at.map(|at| at.file),
            CommitWork::Abandon { .. } => None,
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            CommitWork::Committed { at, .. } => at.map_or(0, |at| u64::from(at.len)),
            CommitWork::Abandon { .. } => 0,
        }
    }
}

/// Returns whether the work takes less time than waking another thread.
fn can_apply_inline(work: &[CommitWork]) -> bool {
    let is_small = work.len() <= INLINE_ENTRIES_MAX
        && work.iter().map(CommitWork::bytes).sum::<u64>() <= INLINE_BYTES_MAX;
    work.iter().all(|work| match work.apply_cost() {
        ApplyCost::Constant => true,
        ApplyCost::BySize => is_small,
        ApplyCost::MayBlock => false,
    })
}

/// The work queue of one commit thread. Bounded by what its groups have in flight.
#[derive(Default)]
struct Shard {
    queue: Mutex<ShardQueue>,
    wake: Condvar,
}

#[derive(Default)]
struct ShardQueue {
    work: Vec<CommitWork>,
    /// The oldest journal file of the work that the thread has taken.
    running_from: Option<FileId>,
    asleep: bool,
    /// Whether the journal thread is doing this shard's work inline. Queued work waits for that.
    applying_inline: bool,
    closed: bool,
}

type OnStop = Box<dyn Fn(&str) + Send + Sync>;

/// Runs one turn, so that the caller can do something before and after it.
pub type RunTurn = fn(work: &mut dyn FnMut());

/// All commit threads of a node. This is the sink of the node's journal.
pub struct CommitShards {
    shards: Vec<Shard>,
    groups: RwLock<HashMap<LogStreamId, Weak<dyn CommitTarget>>>,
    /// Reused buffers for sorting the records of one sync by shard.
    sorted: Mutex<Vec<Vec<CommitWork>>>,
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
    /// Starts the threads, at least one. All work runs inside `run_turn`. `on_stop` is called with
    /// the reason when the journal fails or a state machine panics; the groups then refuse further
    /// entries, and the node should exit.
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

    /// Returns whether the groups have processed the records of a sealed file, as `storage::Owner::applied`
    /// requires. That never depends on a record that has yet to be written. A stream without a group
    /// counts as applied, because its records were applied during the replay.
    pub fn applied(&self, file: FileId, last: &[(LogStreamId, u64)]) -> bool {
        let groups = self.groups.read();
        self.shards.iter().all(|shard| shard.has_finished(file))
            && last.iter().all(|(stream, index)| {
                let target = groups.get(stream).and_then(Weak::upgrade);
                target.is_none_or(|target| target.has_applied(*index))
            })
    }

    /// Stops the threads after they have finished the queued work, and abandons entries that are
    /// still in flight. Call it after `Storage::shutdown`, and never from a state machine.
    pub fn shutdown(&self) {
        for shard in &self.shards {
            shard.queue.lock().closed = true;
            shard.wake.notify_one();
        }
        for thread in mem::take(&mut *self.threads.lock()) {
            // A panic in a state machine was reported when it happened.
            let _ = thread.join();
        }
        let why: Arc<str> = "the node is shut down".into();
        for target in self.targets() {
            target.stop(&why);
            target.abandon(Abandoned::Closed);
        }
    }

    /// Returns the shard of a stream, which never changes. If there are several, stream 0 has one to
    /// itself, so that its long entries delay no other group.
    pub(crate) fn shard_of(&self, stream: LogStreamId) -> usize {
        let others = self.shards.len() - 1;
        let after_first = (stream.0 as usize).checked_sub(1);
        after_first
            .and_then(|number| number.checked_rem(others))
            .map_or(0, |shard| shard + 1)
    }

    pub(crate) fn register(&self, stream: LogStreamId, target: Weak<dyn CommitTarget>) {
        self.groups.write().insert(stream, target);
    }

    fn targets(&self) -> Vec<Arc<dyn CommitTarget>> {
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
        self.catch_panic(|| shard.run(self.run_turn));
    }

    /// Runs `work` and stops all groups if it panics. Returns whether it completed.
    fn catch_panic(&self, work: impl FnOnce()) -> bool {
        let result = panic::catch_unwind(AssertUnwindSafe(work));
        if result.is_err() {
            // A state machine that stopped in the middle of an entry must not get another one.
            self.stop_groups("a state machine panicked while it applied an entry");
        }
        result.is_ok()
    }

    /// As `flushed`, but nothing is applied inline.
    pub(crate) fn queue_flushed(&self, done: &mut Vec<Flushed<Tag>>) {
        self.distribute(done, Shard::push);
    }

    /// Sorts the records by shard, and calls `submit` for each shard that has any.
    fn distribute(
        &self,
        done: &mut Vec<Flushed<Tag>>,
        submit: impl Fn(&Shard, &mut Vec<CommitWork>),
    ) {
        let mut sorted = self.sorted.lock();
        for Flushed {
            tag: Tag { target, shard },
            index,
            at,
            ..
        } in done.drain(..)
        {
            if let Some(work) = sorted.get_mut(shard) {
                work.push(CommitWork::Committed { target, index, at });
            }
        }
        for (shard, work) in self.shards.iter().zip(sorted.iter_mut()) {
            if !work.is_empty() {
                submit(shard, work);
            }
        }
    }

    /// Does the work inline if it is small and the shard is idle. Otherwise queues it for the
    /// shard.
    fn dispatch(&self, shard: &Shard, work: &mut Vec<CommitWork>) {
        if !can_apply_inline(work) || !shard.try_begin_inline() {
            return shard.push(work);
        }
        let done =
            self.catch_panic(|| (self.run_turn)(&mut || work.drain(..).for_each(CommitWork::run)));
        shard.end_inline(done);
    }

    fn stop_groups(&self, why: &str) {
        let reason: Arc<str> = why.into();
        for target in self.targets() {
            target.stop(&reason);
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

    /// Blocks until there is work. Returns false when the shard is closed and empty.
    fn take(&self, work: &mut Vec<CommitWork>) -> bool {
        let mut queue = self.queue.lock();
        queue.running_from = None;
        while queue.applying_inline || queue.work.is_empty() {
            if queue.closed && !queue.applying_inline {
                return false;
            }
            queue.asleep = true;
            self.wake.wait(&mut queue);
            queue.asleep = false;
        }
        mem::swap(work, &mut queue.work);
        queue.running_from = work.iter().find_map(CommitWork::file);
        true
    }

    /// Returns whether no record of this sealed file, or of an earlier one, is waiting for the thread.
    fn has_finished(&self, file: FileId) -> bool {
        let queue = self.queue.lock();
        let oldest = queue
            .running_from
            .or_else(|| queue.work.iter().find_map(CommitWork::file));
        oldest.is_none_or(|oldest| oldest > file)
    }

    /// If the shard is idle, keeps its thread paused so that the caller can work inline. Returns
    /// whether it was idle.
    fn try_begin_inline(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.applying_inline = queue.asleep && queue.work.is_empty() && !queue.closed;
        queue.applying_inline
    }

    /// Ends inline work. If `done` is false, a state machine panicked, and the shard's thread exits
    /// as if the panic had been its own.
    fn end_inline(&self, done: bool) {
        let mut queue = self.queue.lock();
        queue.applying_inline = false;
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

    /// Queues all the work with one lock acquisition and at most one wake-up.
    fn push(&self, work: &mut Vec<CommitWork>) {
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
        self.distribute(done, |shard, work| self.dispatch(shard, work));
    }

    fn poisoned(&self, why: &Poisoned) {
        let groups: Vec<_> = self
            .groups
            .read()
            .iter()
            .filter_map(|(stream, target)| Some((*stream, target.upgrade()?)))
            .collect();
        for (stream, target) in groups {
            // Queued after the entries that are already durable, which are applied as usual.
            let mut work = vec![CommitWork::Abandon {
                target,
                why: Abandoned::Poisoned,
            }];
            if let Some(shard) = self.shards.get(self.shard_of(stream)) {
                shard.push(&mut work);
            }
        }
        self.stop_groups(&why.to_string());
    }
}
