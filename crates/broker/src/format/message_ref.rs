//! Where the bytes of a queued message are: in a batch in memory, or in a segment on disk.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use broker_core::queue::Handle;
use bytes::Bytes;
use storage::{FileId, Location, Position, Tier};

use super::batch::Blob;

/// A batch in memory: the journal's own bytes, shared with everyone who delivers from them.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) bytes: Bytes,
    /// Where the bytes lie in the journal; nowhere if the batch is not logged.
    pub(crate) at: Option<Position>,
    /// Messages that several queues share, by where they lie, with how many queues have them in
    /// memory. In the order of the batch; mostly there are none.
    pub(crate) shared: Box<[(u32, AtomicU32)]>,
}

impl Batch {
    /// Where in its journal file the message at this place begins.
    pub(crate) fn offset_in_file(&self, at: u32) -> Option<u32> {
        self.at?.offset.checked_add(at)
    }

    /// How many queues have the message in memory; `None` for one that only one queue can have.
    /// Messages come and go in their order, so the one at `next` is tried first, and `next` is moved behind it.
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

/// The handle that the queue machine carries for each message.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    /// The blob lies in a batch in memory.
    Resident {
        batch: Arc<Batch>,
        at: u32,
        len: u32,
    },
    /// The blob lies in a segment.
    Stored(Location),
    /// The blob was paged out: it lies in a segment that does not outlive the process.
    Paged(Location),
}

impl Content {
    /// Whether a restart would find the message: its end must then be logged as well.
    pub(crate) fn is_logged(&self) -> bool {
        match self {
            Content::Resident { batch, .. } => batch.at.is_some(),
            Content::Stored(_) => true,
            Content::Paged(_) => false,
        }
    }

    /// Bytes of the blob in memory.
    pub(crate) fn resident_len(&self) -> u64 {
        match self {
            Content::Resident { len, .. } => u64::from(*len),
            Content::Stored(_) | Content::Paged(_) => 0,
        }
    }

    /// The journal file that the blob lies in.
    pub(crate) fn file(&self) -> Option<FileId> {
        match self {
            Content::Resident { batch, .. } => batch.at.map(|record| record.file),
            Content::Stored(_) | Content::Paged(_) => None,
        }
    }

    /// Where in the segments the blob lies.
    pub(crate) fn place(&self) -> Option<(Tier, &Location)> {
        match self {
            Content::Resident { .. } => None,
            Content::Stored(location) => Some((Tier::Durable, location)),
            Content::Paged(location) => Some((Tier::Paged, location)),
        }
    }

    /// The same with the blob copied out of its batch.
    pub(crate) fn detached(&self) -> Self {
        let Content::Resident { batch, at, len } = self else {
            return self.clone();
        };
        let Some(blob) = batch.bytes.get(*at as usize..(*at + *len) as usize) else {
            return self.clone();
        };
        let record = batch.at.zip(batch.offset_in_file(*at));
        let own = Batch {
            bytes: Bytes::copy_from_slice(blob),
            at: record.map(|(record, offset)| Position { offset, ..record }),
            shared: Box::default(),
        };
        Content::Resident {
            batch: Arc::new(own),
            at: 0,
            len: *len,
        }
    }
}

/// Bit of a segment's number that says of a handle at rest that it was `Paged`; no store comes to so many
/// segments.
const PAGED_BIT: u32 = 1 << 31;

/// What a `Stored` handle is put down to.
pub(crate) fn stored_at_rest(place: Location) -> Location {
    debug_assert!(place.segment < PAGED_BIT);
    place
}

impl Handle for Content {
    type AtRest = Location;

    fn at_rest(&self) -> Option<Location> {
        match self.place()? {
            (_, place) if place.segment >= PAGED_BIT => None,
            (Tier::Durable, place) => Some(stored_at_rest(*place)),
            (Tier::Paged, place) => Some(Location {
                segment: place.segment | PAGED_BIT,
                ..*place
            }),
        }
    }

    fn taken_up(rest: Location) -> Self {
        let place = Location {
            segment: rest.segment & !PAGED_BIT,
            ..rest
        };
        match rest.segment & PAGED_BIT {
            0 => Content::Stored(place),
            _ => Content::Paged(place),
        }
    }
}

/// A blob in memory, ready to be looked at.
#[derive(Clone, Debug)]
pub(crate) struct LoadedBlob {
    owner: Bytes,
    at: usize,
    len: usize,
}

impl LoadedBlob {
    pub(crate) fn resident(batch: &Batch, at: u32, len: u32) -> Self {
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

    /// What the blob lies in.
    pub(crate) fn owner(&self) -> &Bytes {
        &self.owner
    }

    /// The parts; `None` when the stored bytes are damaged.
    pub(crate) fn blob(&self) -> Option<Blob<'_>> {
        Blob::parse(self.slice()?)
    }

    /// The blob's bytes where they lie.
    pub(crate) fn slice(&self) -> Option<&[u8]> {
        self.owner.get(self.at..self.at + self.len)
    }

    /// The blob's bytes alone, sharing memory with their owner.
    pub(crate) fn bytes(&self) -> Bytes {
        self.owner.slice(self.at..self.at + self.len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_to_a_segment_is_put_down_and_taken_up_as_it_was() {
        let place = Location {
            segment: 7,
            offset: 1 << 31 | 5,
            len: 9,
        };
        for content in [Content::Stored(place), Content::Paged(place)] {
            let rest = content.at_rest().expect("it owns nothing");
            let again = Content::taken_up(rest);
            assert_eq!(again.place(), content.place());
        }
        let beyond = Location {
            segment: PAGED_BIT,
            ..place
        };
        assert!(Content::Stored(beyond).at_rest().is_none());
    }
}
