//! The table of the queues whose publishes do not simply go to the group that their route names.
//!
//! A route can be old, as in a transaction or a batch from another node. So a conversion acts where a
//! publish is staged, which all of them pass. It holds the publish in memory until the switch has been applied
//! or undone, and afterwards gives it the queue's new id.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use broker_core::metadata::{GroupId, QueueId};
use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::client::ack_barrier::AckBarrier;
use crate::client::channel_state::ChannelState;
use crate::format::batch::EntryMeta;
use crate::log::completion::Completion;
use crate::queue::{Queue, QueueDriver};
use crate::resources::write_backlog::SharedWindow;

/// How long a source's id is redirected at least. A batch names it without keeping the queue alive.
const REDIRECT_TIME_MIN: Duration = Duration::from_secs(60);

/// A queue and the group that its publishes are staged with.
pub(super) type Target = (GroupId, QueueId);

/// How far this node has followed a conversion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Deliveries are paused, and publishes pass.
    Draining,
    /// The home holds the publishes for the source. Every node holds those for the copy, which a route can
    /// name as soon as the metadata has the switch.
    Sealed,
    /// The source is gone, and the publishes for both wait for those that are still on their way.
    Switching,
    /// Publishes for the source go to the converted queue.
    Switched(Instant),
}

/// A message that waits for the end of a conversion.
pub(super) struct HeldPublish {
    pub(super) meta: EntryMeta,
    pub(super) blob: Vec<u8>,
    pub(super) completion: Completion,
    /// Its channel, if it has neither a confirm nor a transaction.
    pub(super) plain_publisher: Option<Arc<ChannelState>>,
    /// Defers the acks that follow it. One that was handed back has been in flight, and so has none.
    pub(super) barrier: Option<AckBarrier>,
}

/// The messages for one source that its home has handed back.
#[derive(Default)]
pub(super) struct MovedPublishes {
    pub(super) window: SharedWindow,
    /// The key is the number of the batch and the position in it, because answers come in any order.
    pub(super) held: BTreeMap<(u64, u32), HeldPublish>,
}

pub(super) struct Redirect {
    pub(super) stage: Stage,
    pub(super) is_home: bool,
    /// Every route to the source keeps it alive.
    pub(super) source: Weak<Queue>,
    pub(super) from: Target,
    pub(super) to: Target,
    /// Holds the publishers of the held messages, which are part of the write backlog.
    pub(super) window: SharedWindow,
    /// The messages for the source. They were routed before those for the copy.
    pub(super) held_for_source: Vec<HeldPublish>,
    pub(super) held_for_copy: Vec<HeldPublish>,
}

impl Redirect {
    /// Returns whether a publish for this queue is staged as its route says.
    fn passes(&self, queue: QueueId) -> bool {
        let is_source = queue == self.from.1;
        match self.stage {
            Stage::Draining => true,
            Stage::Sealed => is_source && !self.is_home,
            Stage::Switching => false,
            Stage::Switched(_) => !is_source,
        }
    }

    /// Takes the next held messages.
    pub(super) fn take_held(&mut self) -> Vec<HeldPublish> {
        if self.held_for_source.is_empty() {
            return std::mem::take(&mut self.held_for_copy);
        }
        std::mem::take(&mut self.held_for_source)
    }
}

#[derive(Default)]
pub(super) struct RedirectTable {
    by_source: BTreeMap<QueueId, Redirect>,
    source_by_copy: BTreeMap<QueueId, QueueId>,
    /// A node that lags may have no redirect for their source yet.
    pub(super) moved: BTreeMap<QueueId, MovedPublishes>,
}

impl RedirectTable {
    fn source_of(&self, queue: QueueId) -> QueueId {
        self.source_by_copy.get(&queue).copied().unwrap_or(queue)
    }

    /// Returns whether a publish for this queue must be held or sent elsewhere.
    pub(super) fn diverts(&self, queue: QueueId) -> bool {
        let redirect = self.by_source.get(&self.source_of(queue));
        redirect.is_some_and(|redirect| !redirect.passes(queue))
    }

    /// Returns the redirect of a source or of its copy.
    pub(super) fn get_mut(&mut self, queue: QueueId) -> Option<&mut Redirect> {
        let source = self.source_of(queue);
        self.by_source.get_mut(&source)
    }

    pub(super) fn remove(&mut self, source: QueueId) {
        if let Some(redirect) = self.by_source.remove(&source) {
            self.source_by_copy.remove(&redirect.to.1);
        }
    }
}

/// Its lock is taken last, and is never held while a publish is staged.
#[derive(Default)]
pub(crate) struct Redirects {
    has_any: AtomicBool,
    pub(super) table: RwLock<RedirectTable>,
    /// Notified after a switch, and when a redirect holds nothing more. The metadata's notification comes earlier.
    pub(crate) changed: Notify,
}

impl Redirects {
    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    /// Sets the stage of a source, whose redirect is created if it has none.
    pub(super) fn set(&self, source: &Arc<Queue>, copy: &Queue, is_home: bool, stage: Stage) {
        let Some((from, to)) = group_of(source).zip(group_of(copy)) else {
            return;
        };
        let mut table = self.table.write();
        table.source_by_copy.insert(copy.id, source.id);
        let redirect = table
            .by_source
            .entry(source.id)
            .or_insert_with(|| Redirect {
                stage,
                is_home,
                source: Arc::downgrade(source),
                from: (from, source.id),
                to: (to, copy.id),
                window: SharedWindow::default(),
                held_for_source: Vec::new(),
                held_for_copy: Vec::new(),
            });
        redirect.stage = stage;
        self.has_any.store(true, Ordering::Release);
    }

    /// Returns the stage of a source, and the id of its copy.
    pub(crate) fn stage_of(&self, source: QueueId) -> Option<(Stage, QueueId)> {
        if !self.has_any() {
            return None;
        }
        let table = self.table.read();
        let redirect = table.by_source.get(&source)?;
        Some((redirect.stage, redirect.to.1))
    }

    /// Returns the sources that are not replaced yet, each with its copy.
    pub(super) fn unswitched(&self) -> Vec<(QueueId, QueueId)> {
        let table = self.table.read();
        let all = table.by_source.values();
        let open = all.filter(|redirect| matches!(redirect.stage, Stage::Draining | Stage::Sealed));
        Vec::from_iter(open.map(|redirect| (redirect.from.1, redirect.to.1)))
    }

    /// Returns whether the publishes for some queue wait for a switch.
    pub(crate) fn awaits_switch(&self) -> bool {
        let table = self.table.read();
        let mut all = table.by_source.values();
        !table.moved.is_empty()
            || all.any(|redirect| matches!(redirect.stage, Stage::Sealed | Stage::Switching))
    }

    /// Takes all held messages, with the ids of their source and its copy, and with their window.
    pub(super) fn take_all_held(&self) -> Vec<([QueueId; 2], SharedWindow, Vec<HeldPublish>)> {
        let mut table = self.table.write();
        let mut all = Vec::new();
        for (source, moved) in std::mem::take(&mut table.moved) {
            let copy = table.by_source.get(&source).map_or(source, |it| it.to.1);
            let held = Vec::from_iter(moved.held.into_values());
            all.push(([source, copy], moved.window, held));
        }
        all.extend(table.by_source.values_mut().map(|redirect| {
            let mut held = redirect.take_held();
            held.extend(redirect.take_held());
            let ids = [redirect.from.1, redirect.to.1];
            (ids, redirect.window.clone(), held)
        }));
        all
    }

    /// Drops the redirects that no route can need any more, so that publishes stop paying for them.
    pub(crate) fn drop_unused(&self) {
        if !self.has_any() {
            return;
        }
        let is_unused = |redirect: &&Redirect| {
            matches!(redirect.stage, Stage::Switched(at) if at.elapsed() > REDIRECT_TIME_MIN)
                && redirect.source.strong_count() == 0
        };
        let mut table = self.table.write();
        let unused = table.by_source.values().filter(is_unused);
        for source in Vec::from_iter(unused.map(|redirect| redirect.from.1)) {
            table.remove(source);
        }
        self.has_any
            .store(!table.by_source.is_empty(), Ordering::Release);
    }
}

/// Returns the group that a queue's publishes are staged with, also if that forwards them.
pub(super) fn group_of(queue: &Queue) -> Option<GroupId> {
    match queue.driver {
        QueueDriver::Remote(group) => Some(group),
        driver => driver.group(),
    }
}
