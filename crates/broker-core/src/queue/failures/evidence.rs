//! Whether other messages succeed while some fail.
//!
//! The *streak* is the number of distinct messages that have failed since the last ack. Messages
//! that fail together add one, because any of them may have been the cause. A long streak is an
//! *outage*, which the next ack ends.
//!
//! Jobs that began before an outage can still be acked during it. Such an ack ends the streak, but
//! leaves its messages *unanswered* until a later delivery is acked. Only ten of those are blamed.
//!
//! A *witness* against a failed message is another message that has been acked since.

use std::sync::Arc;

use super::verdict::STREAK_MAX;
use crate::queue::table::TablePosition;
use crate::settlement::ReturnCause;
use crate::time::{Millis, Timestamp};

/// A long streak becomes an outage after this time, because failures can outrun the acks of slower
/// jobs, or when it exceeds this length.
const OUTAGE_AFTER: Millis = Millis(1_000);
const OUTAGE_STREAK: u32 = 1_000;

/// How many witnesses show that the consumers work.
const WITNESSES_MIN: u64 = 3;

/// When a delivery began, and its message. That orders deliveries well enough.
type DeliveryOrder = (Timestamp, TablePosition);

/// The failures of one message under this leader.
#[derive(Clone, Copy, Debug)]
pub(in crate::queue) struct FailureRecord {
    pub(super) first_at: Timestamp,
    pub(super) failures: u32,
    /// Those in which it was singled out.
    pub(super) lone_failures: u32,
    /// Whether the last one has counted.
    pub(super) is_counted: bool,
    /// The numbers of the last streak and of the last unanswered set that it has joined.
    streak: Option<u64>,
    unanswered: Option<u64>,
    baseline: Baseline,
}

/// What was known at a message's first failure, or at its first after an outage.
#[derive(Clone, Copy, Debug)]
struct Baseline {
    outages: u32,
    witnesses: u64,
    delivery: DeliveryOrder,
}

impl FailureRecord {
    pub(super) fn add_failure(&mut self, failures: u32, is_singled_out: bool) {
        self.failures = failures;
        self.lone_failures = self.lone_failures.saturating_add(is_singled_out.into());
    }
}

#[derive(Clone, Debug)]
pub(super) struct LatestFailure {
    pub(super) at: Timestamp,
    pub(super) cause: ReturnCause,
    pub(super) held: Millis,
    pub(super) reason: Option<Arc<str>>,
}

/// Counts distinct messages. Each of them remembers the number of the set that it has joined.
#[derive(Debug, Default)]
struct MessageSet {
    number: u64,
    len: u32,
}

impl MessageSet {
    /// Returns whether the message with this mark is new.
    fn insert(&mut self, mark: &mut Option<u64>) -> bool {
        let is_new = mark.replace(self.number) != Some(self.number);
        self.len = self.len.saturating_add(is_new.into());
        is_new
    }

    fn clear(&mut self) {
        (self.number, self.len) = (self.number + 1, 0);
    }
}

#[derive(Debug, Default)]
pub(in crate::queue) struct Evidence {
    witnesses: u64,
    newest_witness: Option<DeliveryOrder>,
    streak: MessageSet,
    streak_since: Timestamp,
    unanswered: MessageSet,
    /// The delivery of the first unanswered message.
    first_unanswered: Option<DeliveryOrder>,
    is_outage: bool,
    /// The outages that have ended.
    outages: u32,
    latest: Option<LatestFailure>,
}

impl Evidence {
    pub(super) fn streak(&self) -> u32 {
        self.streak.len
    }

    /// Returns the number of unanswered messages, which include those of the streak.
    pub(super) fn unanswered(&self) -> u32 {
        self.unanswered.len
    }

    pub(super) fn is_outage(&self) -> bool {
        self.is_outage
    }

    pub(super) fn outage_since(&self) -> Option<Timestamp> {
        self.is_outage.then_some(self.streak_since)
    }

    pub(super) fn latest(&self) -> Option<&LatestFailure> {
        self.latest.as_ref()
    }

    /// Ends the streak and any outage.
    pub(super) fn on_ack(&mut self, delivery: DeliveryOrder, record: Option<&FailureRecord>) {
        self.streak.clear();
        if Some(delivery) >= self.first_unanswered {
            self.unanswered.clear();
            self.first_unanswered = None;
        }
        self.outages += u32::from(std::mem::take(&mut self.is_outage));
        // A message that has failed repeatedly shows only that the consumers have recovered.
        if record.is_none_or(|record| record.lone_failures < 2) {
            self.witnesses += 1;
            self.newest_witness = self.newest_witness.max(Some(delivery));
        }
    }

    /// Returns the record of a message whose delivery has failed. Acks that ended an outage are no
    /// evidence against the messages that had failed before.
    pub(super) fn current_record(
        &self,
        now: Timestamp,
        delivery: DeliveryOrder,
        known: Option<FailureRecord>,
    ) -> FailureRecord {
        let baseline = Baseline {
            outages: self.outages,
            witnesses: self.witnesses,
            delivery,
        };
        match known {
            Some(record) if record.baseline.outages == self.outages => record,
            Some(record) => FailureRecord { baseline, ..record },
            None => FailureRecord {
                first_at: now,
                failures: 0,
                lone_failures: 0,
                is_counted: false,
                streak: None,
                unanswered: None,
                baseline,
            },
        }
    }

    /// Returns whether enough witnesses speak against a message, one of which was delivered after
    /// it. One is enough in an ordered queue, where each has to overtake the message.
    pub(super) fn is_witnessed(&self, record: &FailureRecord, is_ordered: bool) -> bool {
        let needed = if is_ordered { 1 } else { WITNESSES_MIN };
        record.baseline.outages == self.outages
            && self.witnesses - record.baseline.witnesses >= needed
            && self.newest_witness > Some(record.baseline.delivery)
    }

    /// Begins with a streak that is too long for any failure to count.
    pub(super) fn inherit_streak(&mut self, now: Timestamp) {
        (self.streak.len, self.unanswered.len) = (STREAK_MAX + 1, STREAK_MAX + 1);
        self.streak_since = now;
    }

    /// Adds a message to the streak. Returns false if it is there already.
    pub(super) fn join_streak(&mut self, now: Timestamp, record: &mut FailureRecord) -> bool {
        if self.streak.len == 0 {
            self.streak_since = now;
        }
        self.unanswered.insert(&mut record.unanswered);
        self.first_unanswered
            .get_or_insert(record.baseline.delivery);
        self.streak.insert(&mut record.streak)
    }

    /// Notes a failure, which may begin an outage.
    pub(super) fn on_failure(&mut self, mut failure: LatestFailure) {
        let is_old = failure.at.since(self.streak_since) >= OUTAGE_AFTER;
        self.is_outage |= self.streak() > STREAK_MAX && is_old || self.streak() > OUTAGE_STREAK;
        let earlier = self.latest.take().filter(|_| self.streak() > 1);
        failure.reason = failure.reason.or(earlier.and_then(|it| it.reason));
        self.latest = Some(failure);
    }
}
