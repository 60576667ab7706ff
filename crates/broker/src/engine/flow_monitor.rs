//! The periodic task of flow control.
//!
//! Most of flow control reacts to events, such as a publish or an ack. [`run`] does the rest: it
//! raises and clears alarms, enforces the memory and disk limits (see `memory_monitor` and
//! `disk_monitor`), rejects parked messages that have waited too long, and sends flow notifications
//! that are due. Between ticks, it also checks the process's memory whenever a fixed fraction of
//! the watermark has been stored, and the disk limits whenever that is requested.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use broker_core::{Millis, Timestamp};
use cluster::TickGrid;

use super::Engine;
use super::memory_monitor::NEAR_WATERMARK_PERCENT;
use crate::base::clock;
use crate::client::signals::Signal;
use crate::resources::trim::MemoryLevel;

/// The time between two ticks. They share the wake-ups of an idle node's other tasks.
const TICK_INTERVAL: Duration = TickGrid::IDLE_PERIOD;
/// How often memory is checked while publishers are slowed for a page-out.
const THROTTLE_CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// A check for paging can visit every queue. Between ticks, checks are therefore a millisecond apart
/// for each this many queues. A node with more queues has more memory, which takes longer to fill.
const QUEUES_PER_PAUSE_MS: u64 = 1_000;

/// Below the watermark divided by this, paging out frees nothing worth waiting for.
const FEW_MESSAGES_DIVISOR: u64 = 12;

/// Why the monitor has woken.
enum Wakeup {
    Tick,
    StepStored,
    DiskCheckDue,
    DiskAlarmDue,
    MemoryWaitAdded,
}

/// Runs the monitor until the engine is dropped.
pub(crate) async fn run(engine: Weak<Engine>, grid: TickGrid) {
    let mut rounds = tokio::time::interval(TICK_INTERVAL);
    let Some([step_stored, disk_check_due, disk_alarm_due, wait_added]) =
        engine.upgrade().map(|engine| {
            let flow = &engine.context.flow;
            [
                engine.context.write_backlog.step_stored.clone(),
                flow.disk.check_due.clone(),
                flow.memory.pending_copies.check_due.clone(),
                flow.memory_wait_added.clone(),
            ]
        })
    else {
        return;
    };
    let mut is_throttling = false;
    let mut paging_checked_at = tokio::time::Instant::now();
    loop {
        let wakeup = tokio::select! {
            biased;
            _ = rounds.tick() => Wakeup::Tick,
            () = disk_alarm_due.notified() => Wakeup::DiskAlarmDue,
            () = step_stored.notified() => Wakeup::StepStored,
            () = disk_check_due.notified() => Wakeup::DiskCheckDue,
            () = wait_added.notified() => Wakeup::MemoryWaitAdded,
            () = tokio::time::sleep(THROTTLE_CHECK_INTERVAL), if is_throttling => Wakeup::StepStored,
        };
        let Some(engine) = engine.upgrade() else {
            return;
        };
        match wakeup {
            Wakeup::Tick => {
                rounds.reset_at(grid.next_spaced(TICK_INTERVAL));
                engine.check_resources();
                engine
                    .context
                    .over_all_queues(|| engine.tick_flow_control());
                paging_checked_at = tokio::time::Instant::now();
            }
            Wakeup::StepStored => {
                engine.check_memory();
                let pause_ms = engine.context.queues.len() as u64 / QUEUES_PER_PAUSE_MS;
                if paging_checked_at.elapsed() >= Duration::from_millis(pause_ms) {
                    engine
                        .context
                        .over_all_queues(|| engine.page_out_near_watermark(0));
                    paging_checked_at = tokio::time::Instant::now();
                }
            }
            Wakeup::DiskCheckDue => engine
                .context
                .over_all_queues(|| engine.enforce_disk_limits()),
            Wakeup::DiskAlarmDue => engine.check_disk_space(clock::now()),
            Wakeup::MemoryWaitAdded => engine.serve_memory_waits(),
        }
        if engine.context.flow.alarms.any() {
            // The tick task announces alarms to the other nodes.
            engine.context.activity.record();
        }
        is_throttling = engine.context.write_backlog.paging_rate().is_some();
    }
}

impl Engine {
    fn tick_flow_control(&self) {
        let now = clock::now();
        let is_saturated = self.context.storage.saturation().is_some();
        self.context
            .write_backlog
            .tick(self.context.groups.windows(), is_saturated);
        self.enforce_key_shares();
        self.enforce_memory_limits(now);
        self.disconnect_stalled_clients();
        self.page_out_near_watermark(0);
        self.enforce_disk_limits();
        let watched: Vec<_> = self.context.flow.watched.lock().iter().copied().collect();
        for id in watched {
            let Some(queue) = self.context.queue(id) else {
                self.context.flow.watched.lock().remove(&id);
                continue;
            };
            *self.context.flow.polled.lock() = Some(id);
            // Remove the queue before checking it, so that a concurrent `watch` is not lost.
            self.context.flow.watched.lock().remove(&id);
            // Release first, so that no message times out while there is capacity for it.
            self.release_parked(&queue);
            if self.expire_parked(&queue, now) {
                self.context.flow.watch(id);
            }
            *self.context.flow.polled.lock() = None;
            self.release_parked(&queue);
        }
        for channel in self.context.flow.held_channels() {
            channel.tick_hold(&self.context.flow);
        }
    }

    /// Checks memory and disk space, and raises or clears their alarms.
    pub(crate) fn check_resources(&self) {
        self.context.flow.alarms.check_control_group();
        self.check_memory();
        self.trim_memory(clock::now());
        self.check_disk_space(clock::now());
        self.notify_alarms_cleared();
    }

    /// Measures the memory use, and adapts the alarm and the bounds of buffers to it.
    pub(crate) fn check_memory(&self) {
        let flow = &self.context.flow;
        flow.alarms.check_memory();
        self.context
            .write_backlog
            .set_share(flow.current_buffer_share());
        if (flow.memory.connection_buffers).set_closed(flow.alarms.uses_percent(100)) {
            for session in &self.context.connections {
                session.signals.send(Signal::ReleaseBuffers);
            }
        }
    }

    /// Returns freed memory to the operating system, if that is due.
    fn trim_memory(&self, now: Timestamp) {
        let alarms = &self.context.flow.alarms;
        let (used, explained) = (alarms.memory_used(), self.context.flow.memory.root.used());
        let freed = &self.context.flow.trim;
        let level = if alarms.uses_percent(100) {
            MemoryLevel::Alarm
        } else if alarms.is_low_on_memory() || alarms.uses_percent(NEAR_WATERMARK_PERCENT) {
            MemoryLevel::NearAlarm
        } else if alarms.uses_percent(50) {
            MemoryLevel::Normal
        } else {
            MemoryLevel::Low
        };
        if !freed.lock().is_due(now, used, explained, level) {
            return;
        }
        let (freed, engine) = (Arc::clone(freed), self.weak_engine.clone());
        // The allocator call blocks, so it must not run on this task.
        tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            storage::trim_heap();
            let elapsed_ms = began.elapsed().as_millis() as u64;
            let Some(engine) = engine.upgrade() else {
                return;
            };
            engine.context.flow.alarms.check_memory();
            let left = engine.context.flow.alarms.memory_used();
            freed.lock().record_trim(used, left, Millis(elapsed_ms));
            if engine.has_nothing_to_free(used.saturating_sub(left)) {
                engine.context.flow.alarms.allow_fragmentation();
            }
            engine.notify_alarms_cleared();
            tracing::debug!(
                used,
                left,
                elapsed_ms,
                "returned freed memory to the operating system"
            );
        });
    }

    /// Returns whether the memory alarm is on although the node holds almost no messages, and a trim
    /// has freed only so little. An alarm that an operator causes with a lower watermark must stay.
    fn has_nothing_to_free(&self, trimmed_bytes: u64) -> bool {
        let (alarms, memory) = (&self.context.flow.alarms, &self.context.flow.memory);
        let in_flight = memory
            .budget
            .accounts()
            .into_iter()
            .map(|account| account.bytes);
        let freeable_bytes = memory.root.used().saturating_sub(memory.unqueued_bytes())
            + self.context.write_backlog.staged_bytes()
            + in_flight.sum::<u64>()
            + trimmed_bytes;
        let watermark = alarms
            .memory_limit()
            .filter(|bytes| alarms.admission_limit() == Some(*bytes));
        alarms.is_above_watermark()
            && watermark.is_some_and(|bytes| freeable_bytes < bytes / FEW_MESSAGES_DIVISOR)
    }

    // Unblocks the alarmed connections once no alarm is active. The messages that were parked
    // during the alarm are released by the next tick.
    pub(crate) fn notify_alarms_cleared(&self) {
        if !self.context.flow.alarms.any()
            && self
                .context
                .flow
                .connections_alarmed
                .swap(false, Ordering::AcqRel)
        {
            for session in &self.context.connections {
                session.flow.unblock_for_alarm(&session.signals);
            }
        }
    }

    /// Sets or clears the disk alarm. Low disk space blocks publishers only after this is called.
    pub(crate) fn check_disk_space(&self, now: Timestamp) {
        let (storage, flow) = (&self.context.storage, &self.context.flow);
        match (self.disk_space).check(storage, &flow.alarms, &flow.memory.pending_copies) {
            Ok(true) => self.notify_alarms_cleared(),
            Ok(false) => {}
            Err(error) => self.context.fail(&error.to_string()),
        }
        // Segments count only once they are loaded, so loading them would look like growth.
        if self.context.preload.is_finished() {
            self.disk_space.sample(&self.context.storage, now);
        }
    }
}
