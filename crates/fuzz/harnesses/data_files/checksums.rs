//! Recomputes the checksums of a mutated file, so that the readers get past them.
//! `crates/storage/on-disk.md` has the offsets.

use std::ops::Range;

const TRAILER_BYTES: usize = 40;

/// Repairs every structure that is still recognizable by its magic bytes.
pub(super) fn repair(file: &mut [u8]) {
    let is_journal = file.starts_with(b"SLQJRNL\0");
    // Backwards, because a checksum covers what follows it, which may include other checksums.
    for at in (0..file.len()).step_by(8).rev() {
        let rest = &mut file[at..];
        if rest.starts_with(b"SLQJRNL\0") {
            put_sum(rest, 32, 0..32);
        } else if rest.starts_with(b"SLQSEGM\0") {
            put_sum(rest, 28, 0..28);
        } else if rest.starts_with(b"SLQCHKP\0") {
            put_sum(rest, 12, 0..12);
        } else if rest.starts_with(b"SLQMANI\0") {
            let end = number(rest, 12);
            put_sum(rest, end, 0..end);
        } else if has(rest, 12, b"QFCK") || has(rest, 28, b"ITEM") {
            let end = 32 + number(rest, 4);
            put_sum(rest, 0, 4..end);
        } else if is_journal && is_record(file, at) {
            let record = &mut file[at..];
            let end = 40 + number(record, 8);
            put_sum(record, 4, 40..end);
            put_sum(record, 0, 4..40);
        }
    }
    if let Some(at) = file.len().checked_sub(TRAILER_BYTES)
        && has(file, at, b"SLQFOOT\0")
    {
        let entries = number(file, at + 24);
        put_sum(file, at + 12, entries..at);
        put_sum(file, at + 36, at..at + 36);
    }
}

/// Whether a record header with the id of this journal file begins at `at`.
fn is_record(file: &[u8], at: usize) -> bool {
    let has_kind = has(file, at + 12, &[1, 1, 0, 0]) || has(file, at + 12, &[1, 2, 0, 0]);
    at >= 40 && has_kind && has(file, at + 16, &file[16..24])
}

fn has(bytes: &[u8], at: usize, expected: &[u8]) -> bool {
    bytes.get(at..at + expected.len()) == Some(expected)
}

/// Reads 32 bits; 0 beyond the end.
fn number(bytes: &[u8], at: usize) -> usize {
    let field = bytes.get(at..).and_then(|rest| rest.first_chunk::<4>());
    field.map_or(0, |field| u32::from_le_bytes(*field) as usize)
}

fn put_sum(bytes: &mut [u8], at: usize, summed: Range<usize>) {
    if let Some(sum) = bytes.get(summed).map(storage::crc32c)
        && let Some(field) = bytes.get_mut(at..at + 4)
    {
        field.copy_from_slice(&sum.to_le_bytes());
    }
}
