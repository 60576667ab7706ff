//! Classifies the frames of a link, so that a simulation can aim a fault at one of them.

use bytes::Bytes;

use super::encoding;
use crate::links::{Frame, LinkFrameKind};

/// What a frame between two nodes is.
#[derive(Debug)]
pub enum InspectedFrame {
    /// A message for the receiver's [`Service`](crate::Service).
    Message(Bytes),
    /// The reply to the call with this number.
    Reply(u64),
    /// Any other frame, with the name of its kind and its number. An `Append` without entries is
    /// named `Heartbeat`.
    Other(String, u64),
}

impl InspectedFrame {
    /// Classifies a frame without its length prefix. Returns `None` if it is invalid.
    pub fn of(frame: &[u8]) -> Option<Self> {
        let frame = Frame::parse(Bytes::copy_from_slice(frame))?;
        Some(match frame.kind {
            LinkFrameKind::Message | LinkFrameKind::SessionMessage => Self::Message(frame.body),
            LinkFrameKind::Reply => Self::Reply(frame.number),
            LinkFrameKind::Append if encoding::decode_append(&frame).ok()?.entries.is_empty() => {
                Self::Other("Heartbeat".to_owned(), frame.number)
            }
            kind => Self::Other(format!("{kind:?}"), frame.number),
        })
    }

    /// Returns the names of all kinds of frames.
    pub fn kinds() -> impl Iterator<Item = String> {
        (0..=u8::MAX)
            .filter_map(LinkFrameKind::of)
            .map(|kind| format!("{kind:?}"))
    }
}
