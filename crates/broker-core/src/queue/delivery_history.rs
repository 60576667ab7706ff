//! The delivery histories of live messages: how their last attempts ended, the reason that the
//! application gave, its failures, and how often one consumer returned a message within a minute.
//!
//! Histories exist only on the leader and are lost on restart. The counts that rules depend on are
//! stored in the messages themselves. Only messages that have been delivered have a history, and
//! the number of histories is bounded.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::entry::{ChannelId, ConsumerId};
use super::table::TablePosition;
use crate::dead_letter::{Attempt, DeliveryHistory, REASON_BYTES_MAX};
use crate::names::ConsumerTag;
use crate::time::Timestamp;

/// Maximum number of messages per queue whose delivery history is kept. That is at most 17 MiB,
/// plus texts and long attempt lists. Further messages are treated as having no history.
pub const HISTORIES_KEPT_MAX: usize = 1 << 16;

/// The window in which returns are counted to detect a poison loop, in milliseconds.
const POISON_LOOP_WINDOW_MS: u64 = 60_000;

/// The channel and consumer that returned a message.
pub(super) type ReturnedBy = (ChannelId, Option<ConsumerId>);

#[derive(Debug, Default)]
struct HistoryRecord {
    history: DeliveryHistory,
    returns: ReturnWindow,
    first_failed_at: Option<Timestamp>,
    /// When the consumer wants the message again, if it requeues its delivery.
    retry_time: Option<Timestamp>,
}

/// Counts the returns of one message by one consumer since the window began.
#[derive(Debug, Default)]
struct ReturnWindow {
    by: Option<ReturnedBy>,
    from: Timestamp,
    count: u32,
    reported: bool,
}

impl ReturnWindow {
    /// Counts a return. Returns the count the first time it exceeds `limit` within the window.
    fn record(&mut self, now: Timestamp, by: ReturnedBy, limit: u32) -> Option<u32> {
        let is_over = now.since(self.from).0 >= POISON_LOOP_WINDOW_MS;
        if self.by != Some(by) || is_over {
            *self = Self {
                by: Some(by),
                from: now,
                count: 0,
                reported: false,
            };
        }
        self.count = self.count.saturating_add(1);
        let must_report = self.count > limit && !self.reported;
        self.reported |= must_report;
        must_report.then_some(self.count)
    }
}

#[derive(Debug, Default)]
pub(super) struct DeliveryHistories {
    by_position: FxHashMap<TablePosition, Box<HistoryRecord>>,
}

impl DeliveryHistories {
    fn get_or_insert(&mut self, place: TablePosition) -> Option<&mut HistoryRecord> {
        if self.is_full() && !self.by_position.contains_key(&place) {
            return None;
        }
        Some(self.by_position.entry(place).or_default())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_position.is_empty()
    }

    fn is_full(&self) -> bool {
        self.by_position.len() >= HISTORIES_KEPT_MAX
    }

    /// Notes that a client has requeued a message, and returns the reason that it has given.
    pub(super) fn note_failure(
        &mut self,
        place: TablePosition,
        now: Timestamp,
    ) -> Option<Arc<str>> {
        let record = self.get_or_insert(place)?;
        record.first_failed_at.get_or_insert(now);
        record.history.reason.clone()
    }

    /// Returns the messages that have failed, each with the time at which it first did.
    pub(super) fn failed(&self) -> impl Iterator<Item = (TablePosition, Timestamp)> {
        let all = self.by_position.iter();
        all.filter_map(|(place, record)| Some((*place, record.first_failed_at?)))
    }

    /// Stores the time that a consumer has chosen for a retry. It is kept even at the history limit,
    /// because there is at most one for each unacked delivery.
    pub(super) fn set_retry_time(&mut self, place: TablePosition, until: Timestamp) {
        self.by_position.entry(place).or_default().retry_time = Some(until);
    }

    /// Returns the chosen time of a message that is being requeued.
    pub(super) fn take_retry_time(&mut self, place: TablePosition) -> Option<Timestamp> {
        let until = self.by_position.get_mut(&place)?.retry_time.take()?;
        if self.by_position.len() > HISTORIES_KEPT_MAX {
            self.by_position.remove(&place);
        }
        Some(until)
    }

    /// Records a finished delivery attempt.
    pub(super) fn add(
        &mut self,
        place: TablePosition,
        attempt: Attempt,
        consumer: Option<ConsumerTag>,
    ) {
        if let Some(memory) = self.get_or_insert(place) {
            memory.history.add(attempt, consumer);
        }
    }

    /// Counts a return for poison-loop detection. See [`ReturnWindow::record`].
    pub(super) fn record_return(
        &mut self,
        place: TablePosition,
        now: Timestamp,
        by: ReturnedBy,
        limit: u32,
    ) -> Option<u32> {
        self.get_or_insert(place)?.returns.record(now, by, limit)
    }

    /// Stores the application's reason for a message. Returns false if the history limit is
    /// reached.
    pub(super) fn set_reason(&mut self, place: TablePosition, reason: &str) -> bool {
        let Some(memory) = self.get_or_insert(place) else {
            return false;
        };
        memory.history.reason = Some(truncate_reason(reason).into());
        true
    }

    pub(super) fn set_client(&mut self, place: TablePosition, client: &str) {
        if let Some(record) = self.by_position.get_mut(&place) {
            record.history.client = Some(client.into());
        }
    }

    pub(super) fn get(&self, place: TablePosition) -> Option<&DeliveryHistory> {
        self.by_position.get(&place).map(|memory| &memory.history)
    }

    /// Removes and returns the history of a message that is leaving the queue.
    pub(super) fn take(&mut self, place: TablePosition) -> Option<DeliveryHistory> {
        let taken = self.by_position.remove(&place)?;
        let (len, capacity) = (self.by_position.len(), self.by_position.capacity());
        if capacity > 64 && len * 4 < capacity {
            self.by_position.shrink_to(len * 2);
        }
        Some(taken.history)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let each = size_of::<(TablePosition, Box<HistoryRecord>)>();
        self.by_position.capacity() * each + self.by_position.len() * size_of::<HistoryRecord>()
    }
}

/// Truncates a reason to `REASON_BYTES_MAX`, at a character boundary.
fn truncate_reason(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY: ReturnedBy = (ChannelId(1), Some(ConsumerId(1)));
    const BY_ANOTHER: ReturnedBy = (ChannelId(1), Some(ConsumerId(2)));

    #[test]
    fn a_requeue_loop_is_reported_once_a_window_and_for_one_consumer_only() {
        let mut returns = ReturnWindow::default();
        let reported =
            |returns: &mut ReturnWindow, at_ms: u64, by| returns.record(Timestamp(at_ms), by, 2);
        assert_eq!(reported(&mut returns, 1, BY), None);
        assert_eq!(reported(&mut returns, 2, BY), None);
        assert_eq!(reported(&mut returns, 3, BY), Some(3));
        assert_eq!(reported(&mut returns, 4, BY), None);
        for at in 5..=6 {
            assert_eq!(reported(&mut returns, at, BY_ANOTHER), None);
        }
        assert_eq!(reported(&mut returns, 7, BY_ANOTHER), Some(3));
        for at in [60_100, 60_200] {
            assert_eq!(reported(&mut returns, at, BY_ANOTHER), None);
        }
        assert_eq!(reported(&mut returns, 60_300, BY_ANOTHER), Some(3));
    }

    #[test]
    fn a_long_reason_is_cut_at_a_character() {
        let long = "é".repeat(REASON_BYTES_MAX);
        assert_eq!(truncate_reason(&long).len(), REASON_BYTES_MAX);
        let odd = format!("a{long}");
        assert_eq!(truncate_reason(&odd).len(), REASON_BYTES_MAX - 1);
        assert_eq!(truncate_reason("short"), "short");
    }

    #[test]
    fn no_more_than_the_bound_is_remembered() {
        let mut histories = DeliveryHistories::default();
        let places: Vec<TablePosition> =
            TablePosition::first(HISTORIES_KEPT_MAX as u64 + 10).collect();
        let remembered = places
            .iter()
            .filter(|place| histories.set_reason(**place, "x"))
            .count();
        assert_eq!(remembered, HISTORIES_KEPT_MAX);
        for place in places {
            histories.take(place);
        }
        assert!(histories.memory_bytes() < 4096);
    }
}
