//! The groups that durable queues go through: the local lane (index 0, for durable classic
//! queues) and the replica groups (1 and up, for quorum queues).
//!
//! What callers stage here is one command of a batch; `cluster` makes it an entry of the group's
//! log. Ends of messages are gathered and ride along with the next publishes, or go by themselves
//! once there are many or the ticker calls: no client waits for them.

pub(crate) mod completion;
pub(crate) mod leadership;
mod pending_removals;
pub(crate) mod republish_progress;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use cluster::{BATCH_LARGE_BYTES, GroupStatus, Staged, Staging};
use dashmap::DashMap;
use parking_lot::Mutex;

use self::completion::Origin;
use self::pending_removals::OpenEnds;
use crate::client::channel_state::Holder;
use crate::format::batch::{self, BATCH_VERSION, Command, Commands, EntryMeta, NewMessage};
use crate::format::delivery_state::Counted;
use crate::resources::write_backlog::Pressure;

pub(crate) use self::pending_removals::{Commitment, Ended, Lot};

/// Ends of messages that wait for a publish to ride along with, per group. One journal record of
/// this many is 8 KiB.
const SETTLES_MAX: usize = 1_024;

/// How often whoever waits for ends of messages looks whether they are committed.
pub(crate) const ENDS_LOOK: Duration = Duration::from_millis(1);

/// The lane of durable classic queues.
pub(crate) const LOCAL_LANE: u32 = 0;

#[derive(Default)]
pub(crate) struct Groups {
    groups: OnceLock<Vec<Group>>,
    /// The lanes to other nodes, by number; bounded by the nodes that the cluster ever had.
    away: DashMap<u32, Group>,
}

struct Group {
    staging: Arc<Staging<Origin>>,
    settles: Mutex<Settles>,
}

/// Commands about messages that are in the log already.
#[derive(Default)]
struct Settles {
    commands: Vec<Settle>,
    /// Kept where other members have to agree.
    open_ends: Option<OpenEnds>,
}

enum Settle {
    Forget {
        queue: QueueId,
        entries: Vec<u64>,
    },
    Returned {
        queue: QueueId,
        entry: u64,
        counted: Counted,
    },
    HandedOut {
        queue: QueueId,
        up_to_index: u64,
    },
}

impl Settles {
    fn forget(&mut self, queue: QueueId, gone: &[EntryId]) -> usize {
        let gone = gone.iter().map(|entry| entry.0);
        if let Some(Settle::Forget {
            queue: last,
            entries,
        }) = self.commands.last_mut()
            && *last == queue
        {
            entries.extend(gone);
            return entries.len();
        }
        self.commands.push(Settle::Forget {
            queue,
            entries: gone.collect(),
        });
        self.commands.len()
    }

    /// They are about to be put into this batch, whose fate is theirs.
    fn depart(&mut self, staged: &mut Staged<'_, Origin>) {
        if let Some(lot) = self.open_ends.as_mut().and_then(OpenEnds::depart) {
            staged.commands(0, true, Some(Origin::Ends(lot)), |_| {});
        }
    }

    /// Moves all of them to the end of a batch.
    fn put(&mut self, batch: &mut Vec<u8>) {
        for command in self.commands.drain(..) {
            match command {
                Settle::Forget { queue, entries } => {
                    batch::put_forget(batch, queue.0, &entries);
                }
                Settle::Returned {
                    queue,
                    entry,
                    counted,
                } => {
                    batch::put_returned(batch, queue.0, entry, &counted);
                }
                Settle::HandedOut { queue, up_to_index } => {
                    batch::put_handed_out(batch, queue.0, up_to_index);
                }
            }
        }
    }
}

/// The first command of a batch writes its version.
fn begin(batch: &mut Vec<u8>) {
    if batch.is_empty() {
        batch.push(BATCH_VERSION);
    }
}

/// A message for queues of one group.
pub(crate) struct Publication<'a> {
    /// Queue ids.
    pub(crate) queues: &'a [u64],
    pub(crate) meta: &'a EntryMeta,
    pub(crate) message: &'a NewMessage<'a>,
    /// Whether it must survive a restart.
    pub(crate) logged: bool,
}

/// Messages for queues of one group, written as commands already.
#[derive(Default)]
pub(crate) struct Publications {
    pub(crate) group: u32,
    /// A batch by itself: if it is large and nothing else is staged, it becomes the entry without being copied.
    pub(crate) batch: Vec<u8>,
    pub(crate) count: u32,
    /// Bytes of the messages among those of the commands.
    pub(crate) blob_bytes: usize,
    /// Whether any must survive a restart.
    pub(crate) logged: bool,
}

/// Whether a message needs the disk. The local lane's classic queues keep persistent messages only; a transient one
/// goes the same way for its order.
pub(crate) fn is_logged(group: u32, meta: &EntryMeta) -> bool {
    group != LOCAL_LANE || meta.persistent
}

impl Groups {
    /// Opens the doors, once, when the journal runs.
    pub(crate) fn open(
        &self,
        stagings: Vec<Arc<Staging<Origin>>>,
        is_replicated: impl Fn(u32) -> bool,
    ) {
        let groups = (0..)
            .zip(stagings)
            .map(|(number, staging)| Group {
                staging,
                settles: Mutex::new(Settles {
                    commands: Vec::new(),
                    open_ends: is_replicated(number).then(OpenEnds::default),
                }),
            })
            .collect();
        let opened = self.groups.set(groups);
        debug_assert!(opened.is_ok(), "groups are opened once");
    }

    /// Opens the lane to another node, if it is not open yet.
    pub(crate) fn open_away(&self, lane: u32, staging: impl FnOnce() -> Arc<Staging<Origin>>) {
        self.away.entry(lane).or_insert_with(|| Group {
            staging: staging(),
            settles: Mutex::default(),
        });
    }

    /// Where a group's log stands; `None` before the doors are open.
    pub(crate) fn status(&self, group: u32) -> Option<GroupStatus> {
        self.with(group, |group| group.staging.group().status())
    }

    /// Index of the last entry of the group that this node knows to be committed.
    pub(crate) fn commit_index(&self, group: u32) -> Option<u64> {
        self.with(group, |group| group.staging.group().commit_index())
    }

    fn with<T>(&self, group: u32, then: impl FnOnce(&Group) -> T) -> Option<T> {
        if let Some(group) = self.groups.get()?.get(group as usize) {
            return Some(then(group));
        }
        let away = self.away.get(&group)?;
        Some(then(&away))
    }

    /// Stages a publish to queues of one group. The message's bytes are copied here, once.
    pub(crate) fn publish(
        &self,
        group: u32,
        pressure: &Pressure,
        publication: &Publication<'_>,
        origin: Origin,
    ) {
        let Publication {
            queues,
            meta,
            message,
            logged,
        } = publication;
        self.with(group, |group| {
            pressure.add(message.blob_len());
            group.staging.stage(*logged, Some(origin), |batch| {
                begin(batch);
                batch::put_publish(batch, meta, queues.iter().copied(), message);
            });
        });
    }

    /// Stages publishes that a channel has gathered. Ends of messages ride along where the disk is needed anyway.
    pub(crate) fn publish_run(&self, pressure: &Pressure, run: Publications, origin: Origin) {
        self.with(run.group, |group| {
            pressure.add(run.blob_bytes);
            let mut settles = run.logged.then(|| group.settles.lock());
            let mut staged = group.staging.begin();
            staged.make_way(run.batch.len());
            if let Some(settles) = &mut settles {
                settles.depart(&mut staged);
            }
            staged.commands(run.count as usize, run.logged, Some(origin), |batch| {
                if batch.is_empty() && run.batch.len() >= BATCH_LARGE_BYTES {
                    *batch = run.batch;
                } else {
                    begin(batch);
                    batch.extend_from_slice(&run.batch[size_of_val(&BATCH_VERSION)..]);
                }
                if let Some(mut settles) = settles {
                    settles.put(batch);
                }
            });
        });
    }

    /// The entries are gone for good. Where other members have to agree, `ended` tells what they were.
    pub(crate) fn forget(
        &self,
        group: u32,
        queue: QueueId,
        entries: &[EntryId],
        ended: Option<&mut Ended>,
    ) {
        self.with(group, |group| {
            let mut settles = group.settles.lock();
            if let (Some(open_ends), Some(ended)) = (&mut settles.open_ends, ended) {
                open_ends.gather(queue, std::mem::take(ended));
            }
            let full = settles.forget(queue, entries) >= SETTLES_MAX;
            drop(settles);
            if full {
                group.flush();
            }
        });
    }

    /// A batch came to nothing. Its messages ended all the same, and every member must know. That goes with the next
    /// tick: whoever says so may have locks.
    pub(crate) fn forget_again(&self, group: u32, payload: &[u8], origins: &[Origin]) {
        self.with(group, |group| {
            let mut settles = group.settles.lock();
            let Some(open_ends) = &mut settles.open_ends else {
                return;
            };
            completion::lots(origins).for_each(|lot| open_ends.come_back(lot));
            for command in Commands::of(payload).into_iter().flatten().flatten() {
                match command {
                    Command::Forget { queue, entries } => {
                        settles
                            .forget(QueueId(queue), &Vec::from_iter(entries.iter().map(EntryId)));
                    }
                    // Deliveries may wait for it.
                    Command::HandedOut { queue, up_to_index } => {
                        settles.commands.push(Settle::HandedOut {
                            queue: QueueId(queue),
                            up_to_index,
                        })
                    }
                    Command::Publish { .. } | Command::Returned { .. } => {}
                }
            }
        });
    }

    /// The batch with these origins is committed.
    pub(crate) fn committed(&self, group: u32, origins: &[Origin]) {
        for lot in completion::lots(origins) {
            self.with_open_ends(group, |ends| ends.committed(lot));
        }
    }

    /// The last lot of ends so far, unless all are committed. It is sent on its way.
    pub(crate) fn open_ends(&self, group: u32) -> Option<Lot> {
        let last = self.with_open_ends(group, |ends| ends.last())??;
        self.hurry(group);
        Some(last)
    }

    /// How far it is with this lot and all before it.
    pub(crate) fn commitment(&self, group: u32, lot: Lot) -> Commitment {
        self.with_open_ends(group, |ends| ends.commitment(lot, Instant::now()))
            .unwrap_or(Commitment::Committed)
    }

    /// Shows what has ended in a queue and is not committed. To be called under the queue's lock.
    pub(crate) fn each_open_end(&self, group: u32, queue: QueueId, look: impl FnMut(&Ended)) {
        self.with_open_ends(group, |ends| ends.of(queue).for_each(look));
    }

    /// Blocks until all ends so far are committed, or overdue.
    pub(crate) fn await_ends(&self, group: u32) {
        let Some(lot) = self.open_ends(group) else {
            return;
        };
        while self.commitment(group, lot) == Commitment::Pending {
            std::thread::sleep(ENDS_LOOK);
        }
    }

    fn with_open_ends<T>(&self, group: u32, then: impl FnOnce(&mut OpenEnds) -> T) -> Option<T> {
        self.with(group, |group| {
            group.settles.lock().open_ends.as_mut().map(then)
        })?
    }

    /// The entry went back to its queue, or died and stays; its counts have changed.
    pub(crate) fn returned(&self, group: u32, queue: QueueId, entry: EntryId, counted: Counted) {
        let entry = entry.0;
        let command = Settle::Returned {
            queue,
            entry,
            counted,
        };
        self.with(group, |group| group.add(command));
    }

    /// Messages of the queue up to this log index may have been delivered.
    pub(crate) fn handed_out(&self, group: u32, queue: QueueId, up_to_index: u64) {
        self.with(group, |group| {
            group.add(Settle::HandedOut { queue, up_to_index });
        });
    }

    /// Stages what waits for a ride, and behind it a mark of the channel's own: once that has
    /// landed, all of it is durable.
    pub(crate) fn barrier(&self, group: u32, pressure: &Pressure, holder: &Arc<Holder>) {
        holder.session.departed(1);
        self.mark(group, pressure, Origin::publish(holder, None, None));
    }

    /// Stages what waits for a ride, and behind it a word for somebody who wants to know when it has landed.
    pub(crate) fn mark(&self, group: u32, pressure: &Pressure, origin: Origin) {
        if self.with(group, Group::flush).is_none() {
            return;
        }
        let publication = Publication {
            queues: &[],
            meta: &EntryMeta::default(),
            message: &NewMessage::EMPTY,
            logged: true,
        };
        self.publish(group, pressure, &publication, origin);
    }

    /// Stages what waits for a ride in one group.
    pub(crate) fn hurry(&self, group: u32) {
        self.with(group, Group::flush);
    }

    /// Stages what waits for a ride; answers whether anything did.
    pub(crate) fn flush(&self) -> bool {
        let mut waited = false;
        for group in self.groups.get().into_iter().flatten() {
            waited |= group.flush();
        }
        for lane in &self.away {
            waited |= lane.flush();
        }
        waited
    }
}

impl Group {
    fn add(&self, settle: Settle) {
        let mut settles = self.settles.lock();
        settles.commands.push(settle);
        let full = settles.commands.len() >= SETTLES_MAX;
        drop(settles);
        if full {
            self.flush();
        }
    }

    fn flush(&self) -> bool {
        let mut settles = self.settles.lock();
        let waited = !settles.commands.is_empty();
        if waited {
            let mut staged = self.staging.begin();
            settles.depart(&mut staged);
            // Their lock ends with this, before the batch can be refused.
            staged.commands(settles.commands.len(), true, None, move |batch| {
                begin(batch);
                settles.put(batch);
            });
        }
        waited
    }
}
