//! The settings whose effect on a message is fixed when it is enqueued.
//!
//! The driver logs them with the message, so that every replica and every replay gives it the same
//! fate. `queue-rules.md` explains why the other settings need not be logged.

use super::handle::ContentHandle;
use super::machine::QueueMachine;
use crate::settings::QueueSettings;
use crate::time::{Millis, Timestamp};
use crate::work_queue::WorkSettings;

/// The settings under which a message enters a queue. The default is that of a queue without any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArrivalRules {
    /// The queue's message TTL.
    pub ttl: Option<Millis>,
    /// A hash of the source of deduplication keys, or 0 if the queue does not deduplicate.
    pub key_source: u64,
}

impl ArrivalRules {
    /// Returns the rules of a queue with these settings.
    pub fn of(settings: &QueueSettings) -> Self {
        Self {
            ttl: settings.message_ttl_ms.map(Millis),
            key_source: key_source_of(settings.work.as_deref()),
        }
    }

    /// Returns when a message with this `expiration` expires, if its TTLs count from `start`.
    pub fn expiry(self, start: Timestamp, expiration: Option<Millis>) -> Option<Timestamp> {
        expiry(self.ttl, start, expiration.map(|span| start + span))
    }
}

fn key_source_of(work: Option<&WorkSettings>) -> u64 {
    let deduplication = work.and_then(|work| work.deduplication.as_ref());
    deduplication.map_or(0, |own| own.source.hash(b"").0[0].max(1))
}

/// Returns when a message expires, given its queue's TTL, its arrival time and its own expiry time.
///
/// A TTL of 0 expires one millisecond later. Until then a waiting consumer can receive the
/// message, as in RabbitMQ.
// rabbitmq: queues, ttl and expiry
#[inline]
pub(super) fn expiry(
    ttl: Option<Millis>,
    now: Timestamp,
    own: Option<Timestamp>,
) -> Option<Timestamp> {
    let by_queue = ttl.map(|ttl| Timestamp(now.0.saturating_add(ttl.0)));
    let earliest = match (own, by_queue) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    };
    earliest.map(|at| at.max(Timestamp(now.0.saturating_add(1))))
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Sets the TTL of the messages that are enqueued next, and returns the previous one. The driver
    /// restores that when it has enqueued the messages that were logged with `ttl`.
    #[inline]
    pub fn replace_ttl(&mut self, ttl: Option<Millis>) -> Option<Millis> {
        self.rules.replace_ttl(ttl)
    }

    /// Returns whether a message that was logged with these rules has the deduplication key that the
    /// present settings would read from it. If not, it has none, and so is never a duplicate.
    pub fn reads_keys_like(&self, logged: ArrivalRules) -> bool {
        logged.key_source == key_source_of(self.work_settings().map(|work| &**work))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::{Entry, EntryId};
    use crate::settings::QueueKind;

    #[test]
    fn a_message_gets_the_logged_ttl_and_the_next_one_that_of_the_settings() {
        let settings = QueueSettings {
            message_ttl_ms: Some(50),
            ..QueueSettings::default()
        };
        let now = Timestamp(1_000);
        for ttl in [None, Some(Millis(0)), Some(Millis(7)), Some(Millis(900))] {
            let mut machine = QueueMachine::new(QueueKind::Quorum, &settings, now);
            let present = machine.replace_ttl(ttl);
            machine.enqueue(now, Entry::new(EntryId(1), 1_u64, 1), &mut Vec::new());
            machine.replace_ttl(present);
            machine.enqueue(now, Entry::new(EntryId(2), 2, 1), &mut Vec::new());
            let expiry_of = |id| machine.entry(EntryId(id)).unwrap().expires_at;
            let logged = ArrivalRules { ttl, key_source: 0 };
            assert_eq!(expiry_of(1), logged.expiry(now, None));
            assert_eq!(expiry_of(2), Some(Timestamp(1_050)));
        }
    }
}
