//! The position and the credit of one consumer of a stream.

use std::collections::VecDeque;
use std::ops::Range;

/// How a consumer settles a delivery. Each way returns its credit, and none changes the stream or
/// delivers the message to this consumer again. They differ only for a named offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamSettlement {
    /// `basic.ack`. The named offset may advance past the message.
    Ack,
    /// A reject or nack without requeue. The named offset passes the message only with the ack of
    /// a later one.
    Discard,
    /// A reject or nack with requeue, or `basic.recover`. This consumer never advances the named
    /// offset past the message, so the next consumer with that name receives it again.
    Requeue,
}

/// Tracks what a consumer has read, received and settled.
///
/// Its size is bounded by the prefetch, in whatever order deliveries are settled.
#[derive(Clone, Debug)]
pub struct StreamCursor {
    prefetch: u16,
    /// The next offset to read.
    position: u64,
    /// The unsettled deliveries, as ascending runs of consecutive offsets.
    unsettled: VecDeque<Range<u64>>,
    unsettled_count: u64,
    /// One past the newest delivery, or the start position before the first.
    delivered_end: u64,
    /// One past the newest acknowledged delivery and the skipped messages known to follow it.
    acked_end: u64,
    /// The oldest delivery that was settled with requeue.
    first_requeued: Option<u64>,
}

impl StreamCursor {
    /// Creates the cursor of a consumer that starts at this offset.
    pub fn new(start: u64, prefetch: u16) -> Self {
        Self {
            prefetch,
            position: start,
            unsettled: VecDeque::new(),
            unsettled_count: 0,
            delivered_end: start,
            acked_end: start,
            first_requeued: None,
        }
    }

    /// Changes the prefetch. Deliveries beyond a lower one stay unsettled.
    pub fn set_prefetch(&mut self, prefetch: u16) {
        self.prefetch = prefetch;
    }

    /// Returns the next offset to read.
    #[inline]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns how many more messages may be delivered.
    #[inline]
    pub fn credit(&self) -> u64 {
        u64::from(self.prefetch).saturating_sub(self.unsettled_count)
    }

    /// Returns the number of unsettled deliveries.
    pub fn unsettled(&self) -> u64 {
        self.unsettled_count
    }

    /// Records the delivery of the next `count` messages, which must not exceed the credit.
    #[inline]
    pub fn deliver(&mut self, count: u64) {
        if count == 0 {
            return;
        }
        let run = self.position..self.position + count;
        self.position = run.end;
        self.delivered_end = run.end;
        self.unsettled_count += count;
        match self.unsettled.back_mut() {
            Some(last) if last.end == run.start => last.end = run.end,
            _ => self.unsettled.push_back(run),
        }
    }

    /// Passes over the next `count` messages, which the filter rejected. They use no credit.
    #[inline]
    pub fn skip_filtered(&mut self, count: u64) {
        if self.acked_end == self.position {
            self.acked_end += count;
        }
        self.position += count;
    }

    /// Moves to the oldest retained offset if retention has overtaken the consumer. Returns the
    /// number of messages that the consumer has missed.
    pub fn skip_dropped(&mut self, first_retained: u64) -> u64 {
        let missed = first_retained.saturating_sub(self.position);
        self.skip_filtered(missed);
        missed
    }

    /// Settles the unsettled deliveries among these offsets. Returns their number.
    pub fn settle(&mut self, offsets: Range<u64>, how: StreamSettlement) -> u64 {
        if offsets.is_empty() {
            return 0;
        }
        let mut at = self
            .unsettled
            .partition_point(|run| run.end <= offsets.start);
        let mut count = 0;
        while let Some(run) = self.unsettled.get_mut(at)
            && run.start < offsets.end
        {
            let settled = run.start.max(offsets.start)..run.end.min(offsets.end);
            let after = settled.end..run.end;
            match (run.start < settled.start, after.is_empty()) {
                (false, true) => {
                    self.unsettled.remove(at);
                }
                (false, false) => *run = after,
                (true, is_last) => {
                    run.end = settled.start;
                    at += 1;
                    if !is_last {
                        self.unsettled.insert(at, after);
                    }
                }
            }
            count += settled.end - settled.start;
            self.record(settled, how);
        }
        self.unsettled_count -= count;
        count
    }

    fn record(&mut self, settled: Range<u64>, how: StreamSettlement) {
        match how {
            StreamSettlement::Ack if settled.end == self.delivered_end => {
                self.acked_end = self.position;
            }
            StreamSettlement::Ack => self.acked_end = self.acked_end.max(settled.end),
            StreamSettlement::Discard => {}
            StreamSettlement::Requeue => {
                let first = self.first_requeued.unwrap_or(u64::MAX);
                self.first_requeued = Some(first.min(settled.start));
            }
        }
    }

    /// Returns the value for the consumer's named offset: where a later consumer must start so as
    /// to miss nothing that this one has not dealt with. It never decreases.
    ///
    /// Messages that were skipped after the newest delivery count once that is acknowledged.
    /// Otherwise a consumer with a rare filter value would always appear to lag.
    pub fn resume_offset(&self) -> u64 {
        let oldest_unsettled = self.unsettled.front().map(|run| run.start);
        let limits = oldest_unsettled.into_iter().chain(self.first_requeued);
        limits.fold(self.acked_end, u64::min)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::StreamSettlement::{Ack, Discard, Requeue};
    use super::*;

    #[test]
    fn the_named_offset_waits_for_the_oldest_unacknowledged_delivery() {
        let mut cursor = StreamCursor::new(10, 4);
        cursor.deliver(4);
        assert_eq!((cursor.credit(), cursor.resume_offset()), (0, 10));
        assert_eq!(cursor.settle(12..13, Ack), 1);
        assert_eq!(cursor.settle(12..13, Ack), 0);
        assert_eq!((cursor.credit(), cursor.resume_offset()), (1, 10));
        assert_eq!(cursor.settle(0..12, Ack), 2);
        assert_eq!((cursor.credit(), cursor.resume_offset()), (3, 13));
    }

    #[test]
    fn rejects_return_credit_but_do_not_advance_the_named_offset() {
        let mut cursor = StreamCursor::new(0, 4);
        cursor.deliver(4);
        cursor.settle(0..1, Discard);
        assert_eq!((cursor.credit(), cursor.resume_offset()), (1, 0));
        cursor.settle(1..2, Ack);
        assert_eq!(cursor.resume_offset(), 2);
        cursor.settle(2..3, Requeue);
        cursor.settle(3..4, Ack);
        assert_eq!((cursor.credit(), cursor.resume_offset()), (4, 2));
    }

    #[test]
    fn skipped_messages_count_once_the_deliveries_before_them_are_acknowledged() {
        let mut cursor = StreamCursor::new(0, 2);
        cursor.skip_filtered(5);
        cursor.deliver(1);
        cursor.skip_filtered(4);
        assert_eq!((cursor.credit(), cursor.resume_offset()), (1, 5));
        cursor.settle(5..6, Ack);
        assert_eq!(cursor.resume_offset(), 10);
        assert_eq!(cursor.skip_dropped(8), 0);
        assert_eq!(cursor.skip_dropped(25), 15);
        assert_eq!(cursor.position(), 25);
    }

    proptest! {
        #[test]
        fn no_order_of_settlements_loses_credit_or_a_message(
            steps in prop::collection::vec((0u8..5, 0u64..40, 0u64..5), 0..60),
        ) {
            let mut cursor = StreamCursor::new(0, 8);
            let (mut unsettled, mut requeued) = (Vec::new(), Vec::new());
            for (step, from, count) in steps {
                let before = cursor.resume_offset();
                match step {
                    0 => {
                        let count = count.min(cursor.credit());
                        unsettled.extend(cursor.position()..cursor.position() + count);
                        cursor.deliver(count);
                    }
                    1 => cursor.skip_filtered(count),
                    _ => {
                        let how = [Ack, Discard, Requeue][usize::from(step) - 2];
                        let offsets = from..from + count;
                        let settled: Vec<u64> =
                            unsettled.extract_if(.., |own| offsets.contains(&*own)).collect();
                        prop_assert_eq!(cursor.settle(offsets, how), settled.len() as u64);
                        if how == Requeue {
                            requeued.extend(settled);
                        }
                    }
                }
                let resume = cursor.resume_offset();
                prop_assert_eq!(cursor.credit(), 8 - unsettled.len() as u64);
                prop_assert!((before..=cursor.position()).contains(&resume));
                prop_assert!(unsettled.iter().chain(&requeued).all(|own| *own >= resume));
            }
        }
    }
}
