//! Numbers the consumers that each channel has on a stream.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::queue::ChannelId;

/// Has an entry only for the channels that use a slot.
#[derive(Default)]
pub(super) struct Slots(BTreeMap<ChannelId, ChannelSlots>);

#[derive(Default)]
struct ChannelSlots {
    /// The slots from this one on have never been used.
    end: usize,
    /// The slots below `end` that are free again.
    released: BTreeSet<u16>,
}

impl Slots {
    /// Takes the lowest slot that the channel does not use, if there is one.
    pub(super) fn take(&mut self, channel: ChannelId) -> Option<u16> {
        let slots = self.0.entry(channel).or_default();
        if let Some(slot) = slots.released.pop_first() {
            return Some(slot);
        }
        let slot = u16::try_from(slots.end).ok()?;
        slots.end += 1;
        Some(slot)
    }

    pub(super) fn release(&mut self, channel: ChannelId, slot: u16) {
        let Some(slots) = self.0.get_mut(&channel) else {
            return;
        };
        slots.released.insert(slot);
        if slots.released.len() == slots.end {
            self.0.remove(&channel);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_gets_its_lowest_free_slot_and_leaves_nothing_behind() {
        let (mut slots, channel) = (Slots::default(), ChannelId(1));
        assert!((0..=u16::MAX).all(|slot| slots.take(channel) == Some(slot)));
        slots.release(channel, 9);
        slots.release(channel, 4);
        let taken = [channel; 3].map(|channel| slots.take(channel));
        assert_eq!(taken, [Some(4), Some(9), None]);
        (0..=u16::MAX).for_each(|slot| slots.release(channel, slot));
        assert!(slots.0.is_empty());
    }
}
