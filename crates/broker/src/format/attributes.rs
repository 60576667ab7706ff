//! The attributes that are stored beside each message in a segment.

/// The data that lets a queue restore a message from a segment without reading its blob.
///
/// ```text
/// bits 0–39 expires at, milliseconds since 2020 (0 never) · 40–47 priority + 1 (0 none)
///      48–63 bytes that length limits do not count, 65,535 when more
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attributes {
    pub(crate) expires_at: Option<broker_core::Timestamp>,
    pub(crate) priority: Option<u8>,
    /// Bytes of the blob that the queue's length limits do not count.
    pub(crate) uncounted_bytes: Option<u16>,
}

const EPOCH_2020_MS: u64 = 1_577_836_800_000;

const EXPIRY_MASK: u64 = (1 << 40) - 1;

impl Attributes {
    pub(crate) fn pack(self) -> u64 {
        let expiry = self.expires_at.map_or(0, |at| {
            at.0.saturating_sub(EPOCH_2020_MS).clamp(1, EXPIRY_MASK)
        });
        // Priority 255 is stored as 254. Only a queue with the highest possible number of levels
        // could tell them apart.
        let priority = self
            .priority
            .map_or(0, |priority| u64::from(priority.min(254)) + 1);
        let head = u64::from(self.uncounted_bytes.unwrap_or(u16::MAX));
        expiry | priority << 40 | head << 48
    }

    /// Returns whether two packed attributes differ only in size and have no expiry.
    pub(crate) fn can_pack_together(packed: u64, other: u64) -> bool {
        let without_head = (1 << 48) - 1;
        packed & EXPIRY_MASK == 0 && (packed ^ other) & without_head == 0
    }

    pub(crate) fn unpack(packed: u64) -> Self {
        let expiry = packed & EXPIRY_MASK;
        // The highest value stands for every later time too, so the message must not expire then.
        let expires = expiry != 0 && expiry != EXPIRY_MASK;
        let priority = (packed >> 40) as u8;
        let head = (packed >> 48) as u16;
        Self {
            expires_at: expires.then(|| broker_core::Timestamp(EPOCH_2020_MS + expiry)),
            priority: priority.checked_sub(1),
            uncounted_bytes: (head != u16::MAX).then_some(head),
        }
    }
}

/// Computes [`Attributes::uncounted_bytes`]. Returns `None` if the number does not fit.
pub(crate) fn uncounted(blob_len: usize, counted_bytes: u32) -> Option<u16> {
    u16::try_from(blob_len.saturating_sub(counted_bytes as usize)).ok()
}

#[cfg(test)]
mod tests {
    use broker_core::Timestamp;

    use super::*;

    #[test]
    fn a_time_beyond_the_format_does_not_come_back_earlier() {
        let attributes = Attributes {
            expires_at: Some(Timestamp(EPOCH_2020_MS + (1 << 41))),
            priority: None,
            uncounted_bytes: None,
        };
        assert_eq!(Attributes::unpack(attributes.pack()).expires_at, None);
    }

    #[test]
    fn attributes_round_trip() {
        for attributes in [
            Attributes {
                expires_at: None,
                priority: None,
                uncounted_bytes: None,
            },
            Attributes {
                expires_at: Some(Timestamp(EPOCH_2020_MS + 77)),
                priority: Some(0),
                uncounted_bytes: Some(0),
            },
            Attributes {
                expires_at: Some(Timestamp(1_900_000_000_000)),
                priority: Some(254),
                uncounted_bytes: Some(65_534),
            },
        ] {
            assert_eq!(Attributes::unpack(attributes.pack()), attributes);
        }
    }
}
