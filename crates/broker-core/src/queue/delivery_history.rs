//! The delivery histories of live messages: how their last attempts ended, the reason that the
//! application gave, and how often one consumer returned a message within a minute.
//!
//! Histories exist only on the leader and are lost on restart. The counts that rules depend on are
//! stored in the messages themselves. Only messages that have been delivered have a history, and
//! the number of histories is bounded.

use rustc_hash::FxHashMap;

use super::entry::{ConsumerId, HolderId};
use super::table::Place;
use crate::dead_letter::{Attempt, Past, REASON_BYTES_MAX};
use crate::names::ConsumerTag;
use crate::time::Timestamp;

/// Maximum number of messages per queue whose delivery history is kept. That is at most 10 MiB,
/// plus reasons and long attempt lists. Further messages are treated as having no history.
pub const PASTS_KEPT_MAX: usize = 1 << 16;

/// The window in which returns are counted to detect a poison loop, in milliseconds.
const POISON_LOOP_WINDOW_MS: u64 = 60_000;

/// The channel and consumer that returned a message.
pub(super) type Giver = (HolderId, Option<ConsumerId>);

#[derive(Debug, Default)]
struct Memory {
    past: Past,
    returns: Returns,
}

/// Counts the returns of one message by one consumer since the window began.
#[derive(Debug, Default)]
struct Returns {
    by: Option<Giver>,
    from: Timestamp,
    count: u32,
    told: bool,
}

impl Returns {
    /// Counts a return. Returns the count the first time it exceeds `limit` within the window.
    fn count(&mut self, now: Timestamp, by: Giver, limit: u32) -> Option<u32> {
        let is_over = now.since(self.from).0 >= POISON_LOOP_WINDOW_MS;
        if self.by != Some(by) || is_over {
            *self = Self {
                by: Some(by),
                from: now,
                count: 0,
                told: false,
            };
        }
        self.count = self.count.saturating_add(1);
        let tells = self.count > limit && !self.told;
        self.told |= tells;
        tells.then_some(self.count)
    }
}

#[derive(Debug, Default)]
pub(super) struct Pasts {
    by_place: FxHashMap<Place, Box<Memory>>,
}

impl Pasts {
    fn of(&mut self, place: Place) -> Option<&mut Memory> {
        if self.by_place.len() >= PASTS_KEPT_MAX && !self.by_place.contains_key(&place) {
            return None;
        }
        Some(self.by_place.entry(place).or_default())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_place.is_empty()
    }

    /// Records a finished delivery attempt.
    pub(super) fn add(&mut self, place: Place, attempt: Attempt, consumer: Option<ConsumerTag>) {
        if let Some(memory) = self.of(place) {
            memory.past.add(attempt, consumer);
        }
    }

    /// Counts a return for poison-loop detection. See [`ReturnWindow::record`].
    pub(super) fn returned(
        &mut self,
        place: Place,
        now: Timestamp,
        by: Giver,
        limit: u32,
    ) -> Option<u32> {
        self.of(place)?.returns.count(now, by, limit)
    }

    /// Stores the application's reason for a message. Returns false if the history limit is
    /// reached.
    pub(super) fn say(&mut self, place: Place, reason: &str) -> bool {
        let Some(memory) = self.of(place) else {
            return false;
        };
        memory.past.reason = Some(cut(reason).into());
        true
    }

    pub(super) fn get(&self, place: Place) -> Option<&Past> {
        self.by_place.get(&place).map(|memory| &memory.past)
    }

    /// Removes and returns the history of a message that is leaving the queue.
    pub(super) fn take(&mut self, place: Place) -> Option<Past> {
        let taken = self.by_place.remove(&place)?;
        let (len, capacity) = (self.by_place.len(), self.by_place.capacity());
        if capacity > 64 && len * 4 < capacity {
            self.by_place.shrink_to(len * 2);
        }
        Some(taken.past)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let each = size_of::<(Place, Box<Memory>)>();
        self.by_place.capacity() * each + self.by_place.len() * size_of::<Memory>()
    }
}

/// Truncates a reason to `REASON_BYTES_MAX`, at a character boundary.
fn cut(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY: Giver = (HolderId(1), Some(ConsumerId(1)));
    const BY_ANOTHER: Giver = (HolderId(1), Some(ConsumerId(2)));

    #[test]
    fn a_loop_is_told_once_a_window_and_by_one_giver_only() {
        let mut returns = Returns::default();
        let told = |returns: &mut Returns, at_ms: u64, by| returns.count(Timestamp(at_ms), by, 2);
        assert_eq!(told(&mut returns, 1, BY), None);
        assert_eq!(told(&mut returns, 2, BY), None);
        assert_eq!(told(&mut returns, 3, BY), Some(3));
        assert_eq!(told(&mut returns, 4, BY), None);
        for at in 5..=6 {
            assert_eq!(told(&mut returns, at, BY_ANOTHER), None);
        }
        assert_eq!(told(&mut returns, 7, BY_ANOTHER), Some(3));
        for at in [60_100, 60_200] {
            assert_eq!(told(&mut returns, at, BY_ANOTHER), None);
        }
        assert_eq!(told(&mut returns, 60_300, BY_ANOTHER), Some(3));
    }

    #[test]
    fn a_long_reason_is_cut_at_a_character() {
        let long = "é".repeat(REASON_BYTES_MAX);
        assert_eq!(cut(&long).len(), REASON_BYTES_MAX);
        let odd = format!("a{long}");
        assert_eq!(cut(&odd).len(), REASON_BYTES_MAX - 1);
        assert_eq!(cut("short"), "short");
    }

    #[test]
    fn no_more_than_the_bound_is_remembered() {
        let mut pasts = Pasts::default();
        let places: Vec<Place> = Place::first(PASTS_KEPT_MAX as u64 + 10).collect();
        let remembered = places
            .iter()
            .filter(|place| pasts.say(**place, "x"))
            .count();
        assert_eq!(remembered, PASTS_KEPT_MAX);
        for place in places {
            pasts.take(place);
        }
        assert!(pasts.memory_bytes() < 4096);
    }
}
