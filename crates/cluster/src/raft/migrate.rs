//! The control records and group checkpoints of earlier releases. **This module is frozen.**
//!
//! Version 4, of release 0.4.0, has no carried entries and no history, and version 3 no requests.
//! Version 2, of release 0.1.0, has no `ControlRecord::Committed` either.

/// The oldest version that is read.
pub(super) const VERSION_MIN: u8 = 2;

/// Returns a checkpoint with the fields that it lacks, if an earlier release wrote it.
pub(super) fn completed_checkpoint(bytes: &[u8]) -> Option<Vec<u8>> {
    // The zeros are empty lists.
    matches!(bytes.first(), Some(VERSION_MIN..=4)).then(|| [bytes, &[0, 0, 0]].concat())
}
