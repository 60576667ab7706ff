//! Admission control's estimate of a queue's size: the last reported size plus the messages in
//! flight.
//!
//! A remote node reports its size and acknowledges a batch in separate messages. Between the two, a
//! published message is both in the reported size and in flight. Counting it twice could make a
//! queue overfull that has capacity, which would hold its publishers until it drains to its resume
//! capacity. The estimate therefore subtracts that overlap.

use super::Load;

#[derive(Debug, Default)]
pub(super) struct SizeEstimate {
    reported: Load,
    /// The messages that were admitted and have not arrived.
    in_flight: Load,
    /// The part of `in_flight` that is assumed to be included in `reported` already.
    overlap: Load,
}

impl SizeEstimate {
    /// Returns the estimated bytes and messages, including those in flight.
    pub(super) fn total(&self) -> (u64, u64) {
        let mut total = self.in_flight;
        total.subtract(self.overlap);
        total.add(self.reported);
        (total.bytes, total.messages)
    }

    pub(super) fn in_flight(&self) -> Load {
        self.in_flight
    }

    pub(super) fn add_in_flight(&mut self, load: Load) {
        self.in_flight.add(load);
    }

    /// Records that these messages are no longer in flight. They may exceed what is counted: some were
    /// admitted by another node or before the queue had a limit, or were given up as lost.
    pub(super) fn remove_in_flight(&mut self, load: Load) {
        self.in_flight.subtract(load.at_most(self.in_flight));
        self.overlap.subtract(load.at_most(self.overlap));
    }

    /// Sets the size of a local queue, which never overlaps with the messages in flight.
    pub(super) fn set_local(&mut self, messages: u64, bytes: u64) {
        (self.reported.messages, self.reported.bytes) = (messages, bytes);
        self.overlap = Load::default();
    }

    /// Sets the size that a remote queue reports, and attributes its growth to the messages in
    /// flight. If other nodes caused the growth, the estimate is too low by at most those messages
    /// until they arrive.
    pub(super) fn set_remote(&mut self, messages: u64, bytes: u64) {
        let Self {
            reported,
            in_flight: under_way,
            overlap: counted,
        } = self;
        let grown = counted.messages + messages.saturating_sub(reported.messages);
        counted.messages = grown.min(under_way.messages);
        let grown = counted.bytes + bytes.saturating_sub(reported.bytes);
        counted.bytes = grown.min(under_way.bytes);
        (reported.messages, reported.bytes) = (messages, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(messages: u64) -> Load {
        Load {
            messages,
            bytes: messages * 10,
            memory_bytes: 0,
        }
    }

    #[test]
    fn two_batches_count_once_when_the_queue_size_arrives_before_their_responses() {
        let mut size = SizeEstimate::default();
        size.add_in_flight(load(5));
        size.set_remote(5, 50);
        assert_eq!(size.total(), (50, 5));
        size.remove_in_flight(load(2));
        assert_eq!(size.total(), (50, 5));
        size.remove_in_flight(load(3));
        size.add_in_flight(load(1));
        assert_eq!(size.total(), (60, 6));
    }

    #[test]
    fn earlier_publishes_of_other_nodes_do_not_reduce_later_submissions() {
        let mut size = SizeEstimate::default();
        size.set_remote(7, 70);
        size.add_in_flight(load(2));
        assert_eq!(size.total(), (90, 9));
        size.set_remote(1, 10);
        assert_eq!(size.total(), (30, 3));
    }
}
