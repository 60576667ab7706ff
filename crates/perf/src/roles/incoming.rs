//! Assembles a delivery from its method, header and body frames. The body is not stored: the stamp
//! is read and the filler is checked as each frame arrives.

use crate::body::{Filler, STAMP_BYTES, Stamp};
use crate::verify::Observation;

/// The delivery that is being received, if any.
#[derive(Debug, Default)]
pub(super) struct Incoming(Option<Partial>);

#[derive(Debug)]
struct Partial {
    arrived: ReceivedDelivery,
    got_bytes: usize,
}

/// A completely received delivery.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReceivedDelivery {
    pub(super) delivery: Delivery,
    pub(super) body_bytes: usize,
    pub(super) stamp: Option<Stamp>,
    /// False if the body was compared with the filler and differs from it.
    pub(super) intact: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    pub(super) tag: u64,
    pub(super) redelivered: bool,
    pub(super) queue: u32,
    /// The message's identity, if it belongs to this run.
    pub(super) observation: Option<Observation>,
}

impl Incoming {
    /// Starts a delivery when its method frame arrives.
    pub(super) fn begin(&mut self, tag: u64, redelivered: bool, queue: u32) {
        let delivery = Delivery {
            tag,
            redelivered,
            queue,
            observation: None,
        };
        let arrived = ReceivedDelivery {
            delivery,
            body_bytes: 0,
            stamp: None,
            intact: true,
        };
        self.0 = Some(Partial {
            arrived,
            got_bytes: 0,
        });
    }

    /// Handles the content header. Returns the delivery if its body is empty.
    #[inline(always)]
    pub(super) fn header(&mut self, body_bytes: u64) -> Option<ReceivedDelivery> {
        let partial = self.0.as_mut()?;
        partial.arrived.body_bytes = usize::try_from(body_bytes).unwrap_or(usize::MAX);
        self.take_if_complete()
    }

    /// Handles a body frame, comparing it with `filler` if there is one. Returns the delivery once
    /// it is complete.
    #[inline(always)]
    pub(super) fn body_frame(
        &mut self,
        piece: &[u8],
        filler: Option<&Filler>,
    ) -> Option<ReceivedDelivery> {
        let Partial { arrived, got_bytes } = self.0.as_mut()?;
        if *got_bytes == 0 {
            // The first body frame holds the whole stamp, because the frame size limit is at least
            // 4 KiB.
            arrived.stamp = Stamp::read(&piece[..piece.len().min(STAMP_BYTES)]);
        }
        if let Some(filler) = filler {
            arrived.intact &= filler.matches(*got_bytes, piece, arrived.body_bytes);
        }
        *got_bytes += piece.len();
        self.take_if_complete()
    }

    #[inline(always)]
    fn take_if_complete(&mut self) -> Option<ReceivedDelivery> {
        let whole = |partial: &mut Partial| partial.got_bytes >= partial.arrived.body_bytes;
        self.0.take_if(whole).map(|partial| partial.arrived)
    }
}
