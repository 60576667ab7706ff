//! The write path from durable queues to the logs of their groups.
//!
//! Every durable queue belongs to a numbered *group*. Group 0 ([`LOCAL_GROUP`]) holds this node's
//! durable classic queues, and groups 1 and up hold quorum queues. Each other node that has classic
//! queues is represented by a *remote* group, which forwards its batches to that node.
//!
//! Callers of [`GroupLogs`] *stage* commands: they append them to the group's current batch, which
//! `cluster` turns into one entry of the group's log. A `Completion` travels with each publish and
//! names who is told its outcome.
//!
//! Commands about messages that are already in the log (removals, requeues and delivery watermarks)
//! are buffered, because no client normally waits for them. They are added to the next batch of
//! logged publishes, or staged on their own when the buffer is full or the periodic tick flushes
//! it. A caller that has to know when they are durable stages a *barrier*: an empty publish that
//! completes after everything staged before it.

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

/// The number of buffered commands, or of ids in one removal, at which a group's buffer is flushed
/// without waiting for a publish. A journal record with this many ids is 8 KiB.
const SETTLES_MAX: usize = 1_024;

/// How often a caller that waits for removals checks whether they are committed.
pub(crate) const ENDS_LOOK: Duration = Duration::from_millis(1);

/// The group of this node's durable classic queues.
pub(crate) const LOCAL_LANE: u32 = 0;

#[derive(Default)]
pub(crate) struct Groups {
    groups: OnceLock<Vec<Group>>,
    /// The groups that forward to other nodes, by group number. Bounded by the number of nodes that
    /// the cluster has ever had.
    away: DashMap<u32, Group>,
}

struct Group {
    staging: Arc<Staging<Origin>>,
    settles: Mutex<Settles>,
}

/// Buffered commands about messages that are already in the log.
#[derive(Default)]
struct Settles {
    commands: Vec<Settle>,
    /// The uncommitted removals. `None` if the group is not replicated.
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

    /// Ties the buffered removals to this batch, so that they are committed or abandoned with it.
    /// Call just before the commands are written into the batch.
    fn depart(&mut self, staged: &mut Staged<'_, Origin>) {
        if let Some(lot) = self.open_ends.as_mut().and_then(OpenEnds::depart) {
            staged.commands(0, true, Some(Origin::Ends(lot)), |_| {});
        }
    }

    /// Moves all buffered commands to the end of `batch`.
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

/// Writes the version byte if the batch is still empty.
fn begin(batch: &mut Vec<u8>) {
    if batch.is_empty() {
        batch.push(BATCH_VERSION);
    }
}

/// One message for queues of one group.
pub(crate) struct Publication<'a> {
    /// The ids of the target queues.
    pub(crate) queues: &'a [u64],
    pub(crate) meta: &'a EntryMeta,
    pub(crate) message: &'a NewMessage<'a>,
    /// Whether the message must survive a restart.
    pub(crate) logged: bool,
}

/// Messages for queues of one group, already encoded as commands.
#[derive(Default)]
pub(crate) struct Publications {
    pub(crate) group: u32,
    /// A complete batch, including its version byte. If it is large and nothing else is staged, it
    /// becomes the log entry without being copied.
    pub(crate) batch: Vec<u8>,
    pub(crate) count: u32,
    /// How many bytes of `batch` are messages.
    pub(crate) blob_bytes: usize,
    /// Whether any of the messages must survive a restart.
    pub(crate) logged: bool,
}

/// Returns whether a message must be written to disk. Durable classic queues store only persistent
/// messages. Their transient messages still pass through the group, to keep the order.
pub(crate) fn is_logged(group: u32, meta: &EntryMeta) -> bool {
    group != LOCAL_LANE || meta.persistent
}

impl Groups {
    /// Installs the staging buffers. Call once, after the journal has started.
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

    /// Opens the group that forwards to another node, unless it is already open.
    pub(crate) fn open_away(&self, lane: u32, staging: impl FnOnce() -> Arc<Staging<Origin>>) {
        self.away.entry(lane).or_insert_with(|| Group {
            staging: staging(),
            settles: Mutex::default(),
        });
    }

    /// Returns the status of a group's log, or `None` before [`Self::open`].
    pub(crate) fn status(&self, group: u32) -> Option<GroupStatus> {
        self.with(group, |group| group.staging.group().status())
    }

    /// Returns the index of the group's last entry that this node knows to be committed.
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

    /// Stages a publish to queues of one group. This is the only time the message's bytes are
    /// copied.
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

    /// Stages the publishes that a channel has collected. If they need a disk write anyway, the
    /// buffered commands are added to the same batch.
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

    /// Buffers a command that removes these messages permanently. In a replicated group, `ended`
    /// describes them, and is kept until the removal is committed.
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

    /// Buffers the removals and delivery watermarks of an abandoned batch again. The messages have
    /// already been removed on this node, so every member must still learn of it.
    ///
    /// The commands are staged by the next tick and not here, because the caller may hold locks.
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
                    // Deliveries may be waiting for this watermark.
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

    /// Marks the removals of a committed batch as committed.
    pub(crate) fn committed(&self, group: u32, origins: &[Origin]) {
        for lot in completion::lots(origins) {
            self.with_open_ends(group, |ends| ends.committed(lot));
        }
    }

    /// Flushes the buffered commands and returns the id of the latest removal batch, or `None` if
    /// all removals are committed.
    pub(crate) fn open_ends(&self, group: u32) -> Option<Lot> {
        let last = self.with_open_ends(group, |ends| ends.last())??;
        self.hurry(group);
        Some(last)
    }

    /// Returns the commit status of this removal batch and all earlier ones.
    pub(crate) fn commitment(&self, group: u32, lot: Lot) -> Commitment {
        self.with_open_ends(group, |ends| ends.commitment(lot, Instant::now()))
            .unwrap_or(Commitment::Committed)
    }

    /// Calls `look` with each uncommitted removal of a queue. Call under the queue's lock.
    pub(crate) fn each_open_end(&self, group: u32, queue: QueueId, look: impl FnMut(&Ended)) {
        self.with_open_ends(group, |ends| ends.of(queue).for_each(look));
    }

    /// Blocks until all removals so far are committed or overdue.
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

    /// Buffers the changed delivery state of a message that was requeued, or that stays in its
    /// queue while it is being dead-lettered.
    pub(crate) fn returned(&self, group: u32, queue: QueueId, entry: EntryId, counted: Counted) {
        let entry = entry.0;
        let command = Settle::Returned {
            queue,
            entry,
            counted,
        };
        self.with(group, |group| group.add(command));
    }

    /// Buffers a delivery watermark: the queue's messages up to this log index may have been
    /// delivered.
    pub(crate) fn handed_out(&self, group: u32, queue: QueueId, up_to_index: u64) {
        self.with(group, |group| {
            group.add(Settle::HandedOut { queue, up_to_index });
        });
    }

    /// Stages the buffered commands, followed by a barrier that counts as a publish of the channel.
    /// When the barrier completes, all of those commands are durable.
    pub(crate) fn barrier(&self, group: u32, pressure: &Pressure, holder: &Arc<Holder>) {
        holder.session.departed(1);
        self.mark(group, pressure, Origin::publish(holder, None, None));
    }

    /// Stages the buffered commands, followed by a barrier whose outcome is reported to `origin`.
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

    /// Stages the buffered commands of one group.
    pub(crate) fn hurry(&self, group: u32) {
        self.with(group, Group::flush);
    }

    /// Stages the buffered commands of all groups. Returns whether there were any.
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
            // The closure consumes the guard, so the lock is released before the batch can be
            // rejected.
            staged.commands(settles.commands.len(), true, None, move |batch| {
                begin(batch);
                settles.put(batch);
            });
        }
        waited
    }
}
