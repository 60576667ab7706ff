//! How large a gate takes its queue to be: what the queue said last, and what is under way to it.
//!
//! Another node tells a size and answers a batch in two words, and between them a message is both there and under way.
//! Counted twice it would tip a queue that has room, and hold its publishers down to the resume mark.
//! Knows amounts; not limits.

use super::admission::Load;

#[derive(Debug, Default)]
pub(super) struct KnownSize {
    said: Load,
    /// What was let in and has not arrived.
    under_way: Load,
    /// What of that is taken to be in `said` already.
    counted: Load,
}

impl KnownSize {
    /// Bytes and messages, with all that is under way.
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

    /// This is not under way any more.
    pub(super) fn landed(&mut self, load: Load) {
        self.under_way.take_off(load);
        self.counted.take_off(load);
    }

    /// The queue is on this node: what it has is not under way any more.
    pub(super) fn set(&mut self, messages: u64, bytes: u64) {
        (self.said.messages, self.said.bytes) = (messages, bytes);
        self.counted = Load::default();
    }

    /// The queue is on another node. It may have grown by what others sent; then this is too small by what is under way,
    /// until that has landed.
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
