//! Builds the batch of one large message in the buffer that holds its body.
//!
//! A second buffer of that size is fresh memory. The kernel takes longer to provide it than the broker
//! takes for anything else that it does with the message.

use super::batch::{self, BATCH_VERSION, EntryMeta, NewMessage};

/// The space for what a batch gets later, such as its rules and its trailer.
const SPARE_BYTES: usize = 4 << 10;

/// Returns a batch that publishes `message`, which has an empty body, with `body` instead.
pub(crate) fn batch_around(
    meta: &EntryMeta,
    targets: &[u64],
    message: &NewMessage<'_>,
    mut body: Vec<u8>,
) -> Vec<u8> {
    debug_assert!(message.body.is_empty(), "a message has one body");
    let (mut head, body_len) = (vec![BATCH_VERSION], body.len());
    batch::put_publish(&mut head, meta, targets.iter().copied(), message);
    // The command ends with the length of the blob, and the blob.
    let blob_at = head.len() - message.blob_len();
    let blob_len = (message.blob_len() + body_len) as u32;
    head[blob_at - size_of::<u32>()..blob_at].copy_from_slice(&blob_len.to_le_bytes());
    body.reserve_exact(head.len() + SPARE_BYTES);
    body.resize(head.len() + body_len, 0);
    body.copy_within(..body_len, head.len());
    body[..head.len()].copy_from_slice(&head);
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::routing_key::RoutingKey;

    #[test]
    fn the_batch_is_the_one_that_a_copy_gives_and_stays_in_its_buffer() {
        let meta = EntryMeta {
            persistent: true,
            ..EntryMeta::default()
        };
        let head = NewMessage {
            exchange: "orders",
            routing_key: RoutingKey::new(b"eu.new"),
            ..NewMessage::EMPTY
        };
        for len in [0, 3, 100_000] {
            let mut body = Vec::with_capacity(len + 2 * SPARE_BYTES);
            body.extend((0..len).map(|at| (at % 251) as u8));
            let mut copied = vec![BATCH_VERSION];
            let message = NewMessage {
                body: &body,
                ..head
            };
            batch::put_publish(&mut copied, &meta, [7, 9].into_iter(), &message);
            let address = body.as_ptr();
            let built = batch_around(&meta, &[7, 9], &head, body);
            assert_eq!((built.as_ptr(), &built), (address, &copied));
        }
    }
}
