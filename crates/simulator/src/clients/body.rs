//! The body of a message, which repeats its id.

use crate::history::{self, Check, MessageId};

/// The upper half of each word of a body, by which the body can be found in a file.
const MARK: u64 = 0xB0D1_E5A7 << 32;
const WORD_BYTES: usize = size_of::<MessageId>();

pub(super) fn body_of(message: MessageId, bytes: usize) -> Vec<u8> {
    (MARK | message)
        .to_le_bytes()
        .repeat(1 + bytes / WORD_BYTES)
}

fn id_in(bytes: &[u8]) -> Option<MessageId> {
    let id = u64::from_le_bytes(*bytes.first_chunk()?) ^ MARK;
    (id >> 32 == 0).then_some(id)
}

/// Returns the id in a body, and reports a body that no client has written.
pub(crate) fn message_of(body: &[u8]) -> MessageId {
    let message = id_in(body).unwrap_or(0);
    if body != body_of(message, body.len().saturating_sub(1)) {
        history::violation(
            Check::Invented,
            format!("the body of m{message} is damaged"),
        );
    }
    message
}

/// Returns the messages of which these bytes have a part of the body.
pub(crate) fn messages_in(bytes: &[u8]) -> impl Iterator<Item = MessageId> {
    bytes.windows(WORD_BYTES).filter_map(id_in)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_found_at_any_offset_but_a_number_is_not() {
        let file = [
            vec![1; 3],
            body_of(7, 0),
            8_u64.to_le_bytes().to_vec(),
            body_of(9, 8),
        ]
        .concat();
        assert_eq!(Vec::from_iter(messages_in(&file)), [7, 9, 9]);
    }
}
