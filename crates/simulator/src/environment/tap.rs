//! Names the frames between nodes, and finds the one that a fault is aimed at.
//!
//! `Purge.2-1` is the first frame of that kind from node 2 to node 1, and `Purge.2-1.2` the second.

use std::collections::BTreeMap;

use cluster::InspectedFrame;

#[derive(Debug, Default)]
pub(crate) struct Tap {
    /// The frame before which the network stops a connection.
    target: Option<String>,
    /// The kind of each call, by its sender and its number.
    calls: BTreeMap<(u64, u64), String>,
    counts: BTreeMap<String, u32>,
    /// The names of all frames so far.
    pub(crate) frames: Vec<String>,
}

impl Tap {
    pub(crate) fn new(target: Option<String>) -> Self {
        Self {
            target,
            ..Self::default()
        }
    }

    /// Reads the whole frames in one write, each of which follows its prefix. Returns where the
    /// target begins, if it is among them.
    pub(super) fn read(&mut self, from: u64, to: u64, written: &[u8]) -> Option<usize> {
        let mut unread = written;
        loop {
            let (length, rest) = (unread.first_chunk()?, unread.get(cluster::PREFIX_BYTES..)?);
            let (frame, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            if let Some(name) = self.name(from, to, frame) {
                if self.target.as_ref() == Some(&name) {
                    return Some(written.len() - unread.len());
                }
                self.frames.push(name);
            }
            unread = rest;
        }
    }

    fn name(&mut self, from: u64, to: u64, frame: &[u8]) -> Option<String> {
        let kind = match InspectedFrame::of(frame)? {
            InspectedFrame::Message(message) => broker::peer_message_kind(&message)?,
            InspectedFrame::Reply(number) => format!("{}Reply", self.calls.remove(&(to, number))?),
            InspectedFrame::Other(kind, number) => {
                self.calls.insert((from, number), kind.clone());
                kind
            }
        };
        let name = format!("{kind}.{from}-{to}");
        let count = self.counts.entry(name.clone()).or_default();
        *count += 1;
        Some(if *count == 1 {
            name
        } else {
            format!("{name}.{count}")
        })
    }
}

/// Gives the whole frames in one write the checksums of their current bytes.
pub(super) fn renew_checksums(mut written: &mut [u8]) {
    while let Some(length) = written.first_chunk().copied().map(u32::from_le_bytes)
        && let Some(whole) = written.split_off_mut(..cluster::PREFIX_BYTES + length as usize)
    {
        let (prefix, frame) = whole.split_at_mut(cluster::PREFIX_BYTES);
        prefix.copy_from_slice(&cluster::frame_prefix(length, [&*frame]));
    }
}
