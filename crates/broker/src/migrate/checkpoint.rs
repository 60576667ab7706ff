//! The versions of a queue's checkpoint before 5. `format::checkpoint` shows the layout.
//!
//! | Version | Difference from the next |
//! |---|---|
//! | 4, of release 0.2.0 | It has no appendix, and no messages that are *maybe delivered* |
//! | 3, of release 0.1.0 | It has no unacked deliveries |
//! | 2 | It lists single removed ids instead of ranges |
//! | 1 | Its delivery counts have no requeue state, so all of its messages are ready |

/// The floor and the watermark.
const HEAD_BYTES: usize = 16;
const ID_BYTES: usize = 8;
/// An id and its two counts.
const COUNTS_BYTES: usize = 16;
/// The requeue state of a message that is ready.
const READY: [u8; 9] = [0; 9];

/// Converts what follows the version byte to a checkpoint of version 5. Returns `None` if it is damaged,
/// or the version is not one of these.
pub(crate) fn to_version_5(version: u8, body: &[u8]) -> Option<Vec<u8>> {
    let mut out = vec![5];
    let rest = match version {
        3 | 4 => body,
        1 | 2 => {
            let (head, rest) = body.split_at_checked(HEAD_BYTES)?;
            out.extend_from_slice(head);
            let rest = convert_list(rest, ID_BYTES, &mut out, |id| [id, id].concat())?;
            if version == 1 {
                convert_list(rest, COUNTS_BYTES, &mut out, |counts| {
                    [counts, READY.as_slice()].concat()
                })?
            } else {
                rest
            }
        }
        _ => return None,
    };
    out.extend_from_slice(rest);
    Some(out)
}

/// Appends a count and that many converted items to `out`, and returns what follows them.
fn convert_list<'a>(
    bytes: &'a [u8],
    item_bytes: usize,
    out: &mut Vec<u8>,
    convert: impl Fn(&[u8]) -> Vec<u8>,
) -> Option<&'a [u8]> {
    let (count, rest) = bytes.split_first_chunk::<4>()?;
    let len = (u32::from_le_bytes(*count) as usize).checked_mul(item_bytes)?;
    let (items, rest) = rest.split_at_checked(len)?;
    out.extend_from_slice(count);
    out.extend(items.chunks_exact(item_bytes).flat_map(convert));
    Some(rest)
}
