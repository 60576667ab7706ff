//! Flow control for a whole connection: pausing socket reads and sending `connection.blocked`.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use broker_core::accounting::release;
use broker_core::flow::ClientFlow;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::signals::{Signal, Signals};
use crate::base::wait::until;

/// The flow-control state of a connection.
#[derive(Debug)]
pub(crate) struct ConnectionFlow {
    pub(crate) client: ClientFlow,
    /// The number of `block_for_channel` calls that have not been undone.
    blocking_channels: AtomicU32,
    /// Whether the connection has published during the current alarm.
    alarmed: AtomicBool,
    /// Whether the connection has ever consumed or fetched a message. Reading from it may then free
    /// memory.
    consumes: AtomicBool,
    blocked: Mutex<BlockedState>,
    readable: Notify,
}

/// The causes that block a connection, and whether the client has been notified.
#[derive(Debug, Default)]
struct BlockedState {
    channels: u64,
    alarm: bool,
    notified: bool,
}

impl BlockedState {
    fn has_cause(&self) -> bool {
        self.channels > 0 || self.alarm
    }
}

impl ConnectionFlow {
    pub(crate) fn new(client: ClientFlow) -> Self {
        Self {
            client,
            blocking_channels: AtomicU32::new(0),
            alarmed: AtomicBool::new(false),
            consumes: AtomicBool::new(false),
            blocked: Mutex::default(),
            readable: Notify::new(),
        }
    }

    /// Records that the connection consumes. From now on its socket is always read.
    pub(crate) fn set_consumes(&self) {
        if !self.consumes.swap(true, Ordering::AcqRel) {
            self.readable.notify_waiters();
        }
    }

    pub(crate) fn consumes(&self) -> bool {
        self.consumes.load(Ordering::Acquire)
    }

    /// Returns whether the socket must not be read.
    pub(crate) fn is_read_paused(&self) -> bool {
        let held = self.blocking_channels.load(Ordering::Acquire) > 0
            || self.alarmed.load(Ordering::Acquire);
        held && !self.consumes()
    }

    /// Waits until the socket may be read again.
    pub(crate) async fn wait_readable(&self) {
        until(&self.readable, || !self.is_read_paused()).await;
    }

    /// Blocks the connection because a channel's parked messages no longer fit in memory, or wait
    /// for a disk limit.
    pub(crate) fn block_for_channel(&self, signals: &Signals, reason: &str) {
        self.blocking_channels.fetch_add(1, Ordering::AcqRel);
        self.block(signals, reason, |blocked| blocked.channels += 1);
    }

    /// Undoes one `block_for_channel`.
    pub(crate) fn unblock_for_channel(&self, signals: &Signals) {
        self.blocking_channels.fetch_sub(1, Ordering::AcqRel);
        self.unblock(signals, |blocked| release(&mut blocked.channels, 1));
    }

    /// Blocks the connection because it published during an alarm.
    pub(crate) fn block_for_alarm(&self, signals: &Signals, reason: &str) {
        if !self.alarmed.swap(true, Ordering::AcqRel) {
            self.block(signals, reason, |blocked| blocked.alarm = true);
        }
    }

    /// Undoes `block_for_alarm` after the last alarm has cleared.
    pub(crate) fn unblock_for_alarm(&self, signals: &Signals) {
        if self.alarmed.swap(false, Ordering::AcqRel) {
            self.unblock(signals, |blocked| blocked.alarm = false);
        }
    }

    /// Returns whether a `connection.blocked` is in effect.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked.lock().notified
    }

    fn block(&self, signals: &Signals, reason: &str, note: impl FnOnce(&mut BlockedState)) {
        let mut blocked = self.blocked.lock();
        note(&mut blocked);
        if !blocked.notified && self.client.may_send_blocked(self.consumes()) {
            blocked.notified = true;
            signals.send(Signal::Blocked(reason.to_owned()));
        }
    }

    fn unblock(&self, signals: &Signals, note: impl FnOnce(&mut BlockedState)) {
        let mut blocked = self.blocked.lock();
        note(&mut blocked);
        if blocked.notified && !blocked.has_cause() {
            blocked.notified = false;
            signals.send(Signal::Unblocked);
        }
        drop(blocked);
        self.readable.notify_waiters();
    }
}
