//! The spill file for a channel's parked messages that do not fit in memory.
//!
//! The file has no name, so the operating system frees it when the channel closes or the process
//! exits.

use std::io;

use bytes::Bytes;

use crate::base::data_dir::DataDir;
use crate::base::open_file::OpenFile;

/// The position of a message in a spill file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpillSpan {
    at: u64,
    len: u32,
}

/// An append-only file of parked messages. It is discarded whenever it has no live message, so it
/// grows beyond its live bytes only while some message stays in it.
#[derive(Debug, Default)]
pub(crate) struct SpillFile {
    file: Option<OpenFile>,
    end: u64,
    live: u64,
}

impl SpillFile {
    /// Returns the length of the file, including released messages.
    pub(crate) fn len(&self) -> u64 {
        self.end
    }

    /// Appends a message, which is the concatenation of `parts`.
    pub(crate) fn write(&mut self, dir: &DataDir, parts: &[&[u8]]) -> io::Result<SpillSpan> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(dir.temporary_file()?),
        };
        let mut len = 0;
        for part in parts {
            file.write_all_at(part, self.end + len)?;
            len += part.len() as u64;
        }
        let span = SpillSpan {
            at: self.end,
            len: len as u32,
        };
        self.end += len;
        self.live += len;
        Ok(span)
    }

    pub(crate) fn read(&self, span: SpillSpan) -> io::Result<Bytes> {
        let file = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; span.len as usize];
        file.read_exact_at(&mut bytes, span.at)?;
        Ok(bytes.into())
    }

    /// Releases a message that is no longer needed.
    pub(crate) fn release(&mut self, span: SpillSpan) {
        self.live -= u64::from(span.len);
        if self.live == 0 {
            self.file = None;
            self.end = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spilled_messages_round_trip_and_an_empty_file_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::local(dir.path());
        let mut file = SpillFile::default();
        let first = file.write(&data_dir, &[b"one"]).unwrap();
        let second = file.write(&data_dir, &[b"sec", b"ond"]).unwrap();
        assert_eq!(file.read(second).unwrap(), "second");
        file.release(first);
        assert_eq!(file.read(second).unwrap(), "second");
        assert_eq!(file.len(), 9);
        file.release(second);
        assert_eq!(file.len(), 0);
        assert!(std::fs::read_dir(dir.path()).unwrap().next().is_none());
    }
}
