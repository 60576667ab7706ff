//! Decides whether a message may be delivered yet.
//!
//! Most deliveries are not logged. After a crash or a change of leader, the log must still show
//! which messages may have been delivered (`intents`), and how often (`records` and `lost_deliveries`).
//! So a message waits until the log covers it.
//!
//! | Event | Entry point | Result |
//! |---|---|---|
//! | Take-over | `take_over` | Flags the messages that the last intent covers |
//! | New client | `prepare_deliveries` | Stages an intent and records for its prefetch |
//! | Arrival | `cover_arrivals` | An intent may cover the message |
//! | Dispatch | `dispatch_recorded`, `release_or_await` | Holds messages back |
//! | Requeue | `await_record` | Holds the message back |
//! | End of a turn | `review_intents` | Stages the next intent |
//! | Commit | `on_intent_committed`, `on_records_committed` | Releases messages |
//! | Tick | `check_records` | Records old deliveries, and withdraws what is unused |
//! | Transfer or stop | `withdraw_intents` | Logs exactly what was delivered |
//!
//! What has been logged is in `format::checkpoint`, because followers and recovery need it too.

mod demand;
mod intents;
mod lost_deliveries;
mod records;
mod requeue_streak;
mod staging;
mod take_over;

use broker_core::queue::EntryId;

use self::intents::Intents;
use self::records::DeliveryRecords;
use crate::log::RemovedMessages;

pub(crate) use self::staging::CommittedIntent;

/// What a queue's leader has staged, and what it waits for. Allocated on the first write.
#[derive(Default)]
pub(super) struct DeliveryLog {
    state: Option<Box<LogState>>,
    /// Whether the messages that earlier leaders may have delivered are flagged.
    has_taken_over: bool,
}

#[derive(Default)]
struct LogState {
    /// The first message that has arrived under this leader before the take-over.
    first_arrival: Option<EntryId>,
    /// Whether the queue is in `QueueContext::queues_to_check`.
    is_listed: bool,
    /// Present once clients have asked for messages, or an earlier leader has delivered some.
    intents: Option<Box<Intents>>,
    /// Removals that have not been passed to the group yet. That happens at the end of the turn.
    /// Used only by a replicated queue.
    removals: RemovedMessages,
    /// Present only while deliveries have to be logged, or wait for the log.
    records: Option<Box<DeliveryRecords>>,
}

impl DeliveryLog {
    /// Stops tracking deliveries and waiting for commits.
    pub(super) fn discard(&mut self) {
        if let Some(state) = &mut self.state {
            (state.records, state.intents) = (None, None);
        }
    }

    /// Returns the removals of this turn, to pass them to the group.
    #[inline]
    pub(super) fn removals_mut(&mut self) -> Option<&mut RemovedMessages> {
        self.state.as_mut().map(|state| &mut state.removals)
    }

    /// Returns the removals of this turn, to add to them.
    #[inline]
    pub(super) fn removals_or_default(&mut self) -> &mut RemovedMessages {
        &mut self.state.get_or_insert_default().removals
    }

    #[inline]
    fn intents(&self) -> Option<&Intents> {
        self.state.as_ref()?.intents.as_deref()
    }

    #[inline]
    pub(super) fn intents_mut(&mut self) -> Option<&mut Intents> {
        self.state.as_mut()?.intents.as_deref_mut()
    }

    fn intents_or_default(&mut self) -> &mut Intents {
        let state = self.state.get_or_insert_default();
        state.intents.get_or_insert_default()
    }

    #[inline]
    fn records(&self) -> Option<&DeliveryRecords> {
        self.state.as_ref()?.records.as_deref()
    }

    fn records_mut(&mut self) -> Option<&mut DeliveryRecords> {
        self.state.as_mut()?.records.as_deref_mut()
    }

    #[inline]
    fn records_or_default(&mut self) -> &mut DeliveryRecords {
        let state = self.state.get_or_insert_default();
        state.records.get_or_insert_default()
    }
}

#[cfg(test)]
mod tests;
