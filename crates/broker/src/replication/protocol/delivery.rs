//! Writes and reads [`Wire::Deliver`](super::Wire::Deliver) without owning its parts.
//!
//! Deliveries are most of the traffic outside Raft. The bytes are those of the general encoding in
//! `protocol`, which would allocate and copy each part of the message at both ends.
//!
//! A *run* consists of small deliveries that follow each other in one message, and so share
//! its buffer, its number and its checksum.

use bytes::Bytes;
use cluster::PIECE_BYTES;
use serde::Serialize;

use super::{VERSION, key, validate};
use crate::format::message_view::MessageView;

/// The first bytes of a delivery: the version, and the position of its variant in `Wire`.
const PREFIX: [u8; 2] = [VERSION, 7];
/// At least the size of everything but the message's own bytes.
const OVERHEAD_BYTES: usize = 48;
/// A body of this size is left to the general decoder. An outbox keeps a large body by
/// reference, which would keep the link's whole read buffer alive. A body of more than
/// [`PIECE_BYTES`] does not lie in that buffer, and is borrowed too.
const BORROWED_BYTES_MAX: usize = 8 << 10;
/// The size limit of a run. The link would split a much larger one, and copy it again.
const RUN_BYTES_MAX: usize = 64 << 10;

/// A delivery to a consumer on another node.
#[derive(Clone, Copy, Debug)]
pub(in crate::replication) struct Delivery<'a> {
    pub(in crate::replication) consumer: u64,
    pub(in crate::replication) entry: u64,
    pub(in crate::replication) redelivered: bool,
    pub(in crate::replication) message: MessageView<'a>,
}

impl<'a> Delivery<'a> {
    /// Returns at least the size of the encoded delivery.
    pub(in crate::replication) fn bytes_max(&self) -> usize {
        let message = &self.message;
        let names = message.exchange.len() + message.routing_key.stored.len();
        OVERHEAD_BYTES + names + message.properties.len() + message.body.len()
    }

    /// Appends the encoded delivery.
    pub(in crate::replication) fn write(&self, out: &mut Vec<u8>) {
        let message = &self.message;
        put(out, (PREFIX, self.consumer, self.entry, self.redelivered));
        let key = key::encode(message.routing_key);
        let exchange = message.exchange.as_bytes();
        for part in [exchange, &key, message.properties, message.body] {
            put(out, part.len());
            out.extend_from_slice(part);
        }
    }

    fn is_small(&self) -> bool {
        self.message.body.len() < BORROWED_BYTES_MAX
    }

    /// Returns how many of the first deliveries form a run, and at least 1.
    pub(in crate::replication) fn run_len(deliveries: &[Self]) -> usize {
        let mut bytes = 0;
        let run = deliveries.iter().take_while(|delivery| {
            bytes += delivery.bytes_max();
            delivery.is_small() && bytes <= RUN_BYTES_MAX
        });
        run.count().max(1)
    }

    /// Reads a valid delivery whose body may be borrowed from the start of `bytes`, which is a part
    /// of `owner`. Also returns the bytes after it.
    pub(in crate::replication) fn read(
        owner: &'a Bytes,
        bytes: &'a [u8],
    ) -> Option<(Self, &'a [u8])> {
        let ((consumer, entry, redelivered, exchange, key, properties, body), rest) =
            postcard::take_from_bytes(bytes.strip_prefix(&PREFIX)?).ok()?;
        let message = MessageView {
            exchange,
            routing_key: key::decode(key),
            properties,
            body,
            owner,
        };
        let delivery = Self {
            consumer,
            entry,
            redelivered,
            message,
        };
        let may_borrow = delivery.is_small() || message.body.len() > PIECE_BYTES;
        (may_borrow && validate::is_valid_delivery(entry, &message)).then_some((delivery, rest))
    }
}

/// Appends a few numbers. postcard would write the parts of a message byte by byte.
fn put(out: &mut Vec<u8>, numbers: impl Serialize) {
    let mut buffer = [0; OVERHEAD_BYTES];
    let encoded = postcard::to_slice(&numbers, &mut buffer);
    out.extend_from_slice(encoded.expect("the overhead includes all numbers"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::routing_key::RoutingKey;
    use crate::replication::protocol::{self, Wire, WireMessage};

    fn general_encoding(delivery: &Delivery<'_>) -> Vec<u8> {
        let message = Wire::Deliver {
            consumer: delivery.consumer,
            entry: delivery.entry,
            redelivered: delivery.redelivered,
            message: WireMessage::of(&delivery.message),
        };
        protocol::encode(&message).unwrap()
    }

    fn delivery_of<'a>(key: &'a [u8], body: &'a Bytes) -> Delivery<'a> {
        Delivery {
            consumer: u64::MAX,
            entry: 128,
            redelivered: true,
            message: MessageView {
                exchange: "events",
                routing_key: RoutingKey::new(key),
                properties: &[0, 0],
                body,
                owner: body,
            },
        }
    }

    #[test]
    fn a_run_ends_before_a_large_body_or_at_its_limit_and_is_read_in_order() {
        const LARGE: usize = BORROWED_BYTES_MAX;
        for (sizes, expected) in [
            (vec![0, LARGE - 1, 5, LARGE, 1], 3),
            (vec![LARGE - 1; 9], 7),
        ] {
            let bodies = Vec::from_iter(sizes.iter().map(|size| Bytes::from(vec![7; *size])));
            let all = Vec::from_iter(bodies.iter().map(|body| delivery_of(b"key", body)));
            assert_eq!(Delivery::run_len(&all), expected);

            let bytes = Bytes::from_iter(all[..expected].iter().flat_map(general_encoding));
            let (mut rest, mut read_sizes) = (&bytes[..], Vec::new());
            while let Some((read, after)) = Delivery::read(&bytes, rest) {
                read_sizes.push(read.message.body.len());
                rest = after;
            }
            assert_eq!(read_sizes, sizes[..expected]);
            assert!(rest.is_empty());
        }
        let (large, small) = (Bytes::from(vec![7; LARGE]), Bytes::new());
        let large_first = [delivery_of(b"", &large), delivery_of(b"", &small)];
        assert_eq!(Delivery::run_len(&large_first), 1);
    }

    #[test]
    fn a_delivery_has_the_general_encoding() {
        for (key, body_bytes, is_borrowed) in [
            (&b"orders.eu"[..], 0, true),
            (&[0xFF; 255], 300, true),
            (b"", BORROWED_BYTES_MAX, false),
            (b"", PIECE_BYTES, false),
            (b"", PIECE_BYTES + 1, true),
        ] {
            let body = Bytes::from(vec![7; body_bytes]);
            let delivery = delivery_of(key, &body);
            let mut bytes = Vec::new();
            delivery.write(&mut bytes);
            assert_eq!(bytes, general_encoding(&delivery));
            assert!(bytes.len() <= delivery.bytes_max());

            let bytes = Bytes::from(bytes);
            let read = Delivery::read(&bytes, &bytes).map(|(read, _)| general_encoding(&read));
            assert_eq!(read.as_deref(), is_borrowed.then_some(&bytes[..]));
        }
    }
}
