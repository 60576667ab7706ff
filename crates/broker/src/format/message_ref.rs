//! References to the bytes of queued messages, which are in a batch in memory or in a segment on
//! disk.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use broker_core::queue::{ContentHandle, PackedHandle};
use bytes::Bytes;
use storage::{FileId, Location, Position, Tier};

use super::batch::Blob;
use crate::base::cpu_cache;

/// A batch in memory. The journal and all deliveries share the same bytes.
#[derive(Debug)]
pub(crate) struct ResidentBatch {
    pub(crate) bytes: Bytes,
    /// The batch's position in the journal, or `None` if it is not logged.
    pub(crate) position: Option<Position>,
    /// For each message that several queues share: its offset, and the number of queues that have
    /// it in memory. Sorted by offset, and usually empty.
    pub(crate) shared: Box<[(u32, AtomicU32)]>,
}

impl ResidentBatch {
    /// Converts an offset in the batch to an offset in its journal file.
    pub(crate) fn offset_in_file(&self, at: u32) -> Option<u32> {
        self.position?.offset.checked_add(at)
    }

    /// Returns the number of queues that have the message at offset `at` in memory, or `None` if
    /// the message is not shared.
    ///
    /// Messages are usually added and removed in order, so the index `next` is tried first. It is
    /// then advanced past the match.
    #[inline]
    pub(crate) fn shared(&self, at: u32, next: &mut u32) -> Option<&AtomicU32> {
        if self.shared.is_empty() {
            return None;
        }
        let found = match self.shared.get(*next as usize) {
            Some((guess, _)) if *guess == at => *next as usize,
            _ => self.shared.binary_search_by_key(&at, |(at, _)| *at).ok()?,
        };
        *next = found as u32 + 1;
        Some(&self.shared[found].1)
    }
}

/// The handle that the queue's state machine stores for each message.
#[derive(Clone, Debug)]
pub(crate) enum MessageRef {
    /// The blob is in a batch in memory.
    Resident {
        batch: Arc<ResidentBatch>,
        at: u32,
        len: u32,
    },
    /// The blob is in a durable segment.
    Stored(Location),
    /// The blob was paged out to a segment that does not survive a restart.
    Paged(Location),
}

impl MessageRef {
    /// Refers to a message in a segment.
    pub(crate) fn on_disk(tier: Tier, place: Location) -> Self {
        match tier {
            Tier::Durable => Self::Stored(place),
            Tier::Paged => Self::Paged(place),
        }
    }

    /// Returns whether a restart would recover the message. If so, its removal must be logged too.
    pub(crate) fn is_logged(&self) -> bool {
        match self {
            MessageRef::Resident { batch, .. } => batch.position.is_some(),
            MessageRef::Stored(_) => true,
            MessageRef::Paged(_) => false,
        }
    }

    /// Returns the bytes that the blob takes in memory.
    pub(crate) fn resident_len(&self) -> u64 {
        match self {
            MessageRef::Resident { len, .. } => u64::from(*len),
            MessageRef::Stored(_) | MessageRef::Paged(_) => 0,
        }
    }

    /// Starts to load the names of a resident blob into the processor's cache. Small blobs lie so
    /// close together that they need no hint.
    #[inline(always)]
    pub(crate) fn prefetch_header(&self) {
        const HEADER_BYTES: usize = 128;
        if let MessageRef::Resident { batch, at, len } = self
            && *len as usize > HEADER_BYTES
            && let Some(blob) = batch.bytes.get(*at as usize..)
        {
            cpu_cache::prefetch(blob, HEADER_BYTES);
        }
    }

    /// Returns the journal file that contains a resident blob.
    pub(crate) fn file(&self) -> Option<FileId> {
        match self {
            MessageRef::Resident { batch, .. } => batch.position.map(|record| record.file),
            MessageRef::Stored(_) | MessageRef::Paged(_) => None,
        }
    }

    /// Returns the blob's tier and location if it is in a segment.
    pub(crate) fn segment_location(&self) -> Option<(Tier, &Location)> {
        match self {
            MessageRef::Resident { .. } => None,
            MessageRef::Stored(location) => Some((Tier::Durable, location)),
            MessageRef::Paged(location) => Some((Tier::Paged, location)),
        }
    }

    /// Returns a reference to a copy of the blob, which does not keep the rest of its batch in
    /// memory.
    pub(crate) fn copied_out(&self) -> Self {
        let MessageRef::Resident { batch, at, len } = self else {
            return self.clone();
        };
        let Some(blob) = batch.bytes.get(*at as usize..(*at + *len) as usize) else {
            return self.clone();
        };
        let record = batch.position.zip(batch.offset_in_file(*at));
        let own = ResidentBatch {
            bytes: Bytes::copy_from_slice(blob),
            position: record.map(|(record, offset)| Position { offset, ..record }),
            shared: Box::default(),
        };
        MessageRef::Resident {
            batch: Arc::new(own),
            at: 0,
            len: *len,
        }
    }
}

/// In a packed handle, this bit of the segment number marks `Paged`. No store has that many
/// segments.
const PAGED_BIT: u32 = 1 << 31;

/// Returns the packed form of a `Stored` handle.
pub(crate) fn pack_stored(place: Location) -> PackedHandle {
    debug_assert!(place.segment < PAGED_BIT);
    [place.segment, place.offset, place.len]
}

/// The inverse of [`ContentHandle::disk_address`].
pub(crate) fn location_at([segment, offset, len]: [u32; 3]) -> (Tier, Location) {
    let tier = if segment & PAGED_BIT == 0 {
        Tier::Durable
    } else {
        Tier::Paged
    };
    (
        tier,
        Location {
            segment: segment & !PAGED_BIT,
            offset,
            len,
        },
    )
}

impl ContentHandle for MessageRef {
    fn pack(&self) -> Option<PackedHandle> {
        match self.segment_location()? {
            (_, place) if place.segment >= PAGED_BIT => None,
            (Tier::Durable, place) => Some(pack_stored(*place)),
            (Tier::Paged, place) => Some([place.segment | PAGED_BIT, place.offset, place.len]),
        }
    }

    #[inline]
    fn disk_address(&self) -> Option<[u32; 3]> {
        self.pack()
    }

    fn unpack(packed: PackedHandle) -> Self {
        let (tier, place) = location_at(packed);
        Self::on_disk(tier, place)
    }
}

/// A blob that is available in memory.
#[derive(Clone, Debug)]
pub(crate) struct LoadedBlob {
    owner: Bytes,
    at: usize,
    len: usize,
}

impl LoadedBlob {
    pub(crate) fn resident(batch: &ResidentBatch, at: u32, len: u32) -> Self {
        Self {
            owner: batch.bytes.clone(),
            at: at as usize,
            len: len as usize,
        }
    }

    pub(crate) fn read(owner: Bytes) -> Self {
        let len = owner.len();
        Self { owner, at: 0, len }
    }

    /// Returns the buffer that contains the blob.
    pub(crate) fn owner(&self) -> &Bytes {
        &self.owner
    }

    /// Parses the blob. Returns `None` if the stored bytes are damaged.
    pub(crate) fn blob(&self) -> Option<Blob<'_>> {
        Blob::parse(self.slice()?)
    }

    /// Returns the blob's bytes as a slice of the buffer.
    pub(crate) fn slice(&self) -> Option<&[u8]> {
        self.owner.get(self.at..self.at + self.len)
    }

    /// Returns the blob's bytes without copying them. They share the buffer's memory.
    pub(crate) fn bytes(&self) -> Bytes {
        self.owner.slice(self.at..self.at + self.len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_reference_survives_packing_and_unpacking() {
        let place = Location {
            segment: 7,
            offset: 1 << 31 | 5,
            len: 9,
        };
        for content in [MessageRef::Stored(place), MessageRef::Paged(place)] {
            let rest = content.pack().expect("it owns nothing");
            let again = MessageRef::unpack(rest);
            assert_eq!(again.segment_location(), content.segment_location());
        }
        let beyond = Location {
            segment: PAGED_BIT,
            ..place
        };
        assert!(MessageRef::Stored(beyond).pack().is_none());
    }
}
