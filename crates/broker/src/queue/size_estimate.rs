//! Admission control's estimate of a queue's size: the last reported size plus the messages in
//! flight.
//!
//! A remote node reports its size and acknowledges a batch in separate messages. Between the two, a
//! published message is both in the reported size and in flight. Counting it twice could make a
//! queue overfull that has capacity, which would hold its publishers until it drains to its resume
//! capacity. The estimate therefore subtracts that overlap.

use super::admission::Load;

#[derive(Debug, Default)]
pub(super) struct KnownSize {
    said: Load,
    /// The messages that were admitted and have not arrived.
    under_way: Load,
    /// The part of `in_flight` that is assumed to be included in `reported` already.
    counted: Load,
}

impl KnownSize {
    /// Returns the estimated bytes and messages, including those in flight.
    pub(super) fn total(&self) -> (u64, u64) {
        let mut total = self.under_way;
        total.take_off(self.counted);
        total.add(self.said);
        (total.bytes, total.messages)
    }

    pub(super) fn under_way(&self) -> Load {
        self.under_way
    }

    pub(super) fn depart(&mut self, load: Load) {
        self.under_way.add(load);
    }

    /// Records that these messages are no longer in flight.
    pub(super) fn landed(&mut self, load: Load) {
        self.under_way.take_off(load);
        self.counted.take_off(load);
    }

    /// Sets the size of a local queue, which never overlaps with the messages in flight.
    pub(super) fn set(&mut self, messages: u64, bytes: u64) {
        (self.said.messages, self.said.bytes) = (messages, bytes);
        self.counted = Load::default();
    }

    /// Sets the size that a remote queue reports, and attributes its growth to the messages in
    /// flight. If other nodes caused the growth, the estimate is too low by at most those messages
    /// until they arrive.
    pub(super) fn told(&mut self, messages: u64, bytes: u64) {
        let Self {
            said,
            under_way,
            counted,
        } = self;
        let grown = counted.messages + messages.saturating_sub(said.messages);
        counted.messages = grown.min(under_way.messages);
        let grown = counted.bytes + bytes.saturating_sub(said.bytes);
        counted.bytes = grown.min(under_way.bytes);
        (said.messages, said.bytes) = (messages, bytes);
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
    fn two_batches_count_once_when_their_size_comes_before_their_answers() {
        let mut size = KnownSize::default();
        size.depart(load(5));
        size.told(5, 50);
        assert_eq!(size.total(), (50, 5));
        size.landed(load(2));
        assert_eq!(size.total(), (50, 5));
        size.landed(load(3));
        size.depart(load(1));
        assert_eq!(size.total(), (60, 6));
    }

    #[test]
    fn what_others_sent_before_takes_nothing_off_what_departs_later() {
        let mut size = KnownSize::default();
        size.told(7, 70);
        size.depart(load(2));
        assert_eq!(size.total(), (90, 9));
        size.told(1, 10);
        assert_eq!(size.total(), (30, 3));
    }
}
