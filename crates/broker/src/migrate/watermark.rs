//! The delivery watermarks of releases up to 0.4.0, which have no intents. A watermark is a log index,
//! and only ever rises.

/// How many log entries a leader of those releases delivers beyond the first message after its watermark.
const MARGIN_ENTRIES: u64 = 32;

/// Returns the last log index whose messages may have been delivered under a watermark, or `None` if
/// all may have been. `next` is the index of the first live message after the watermark.
pub(crate) fn last_covered(watermark: u64, next: Option<u64>, is_replicated: bool) -> Option<u64> {
    // An unreplicated queue waits only for its first watermark.
    is_replicated.then(|| next.map_or(watermark, |next| next + MARGIN_ENTRIES))
}
