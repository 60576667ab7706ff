//! Fuzz harness for the messages between brokers: decoding, validation and conversion. It does not
//! run their handlers, which need a cluster.

use super::protocol::{self, CallResponse, Wire, samples};
use crate::format::fuzz;

/// Runs one input. Returns whether it is a valid message.
///
/// # Panics
/// A message that was accepted changes when it is encoded again or stored.
pub fn run(input: &[u8]) -> bool {
    let Some(decoded) = protocol::decode(input) else {
        return false;
    };
    let encoded = protocol::encode(&decoded).expect("a decoded message can be encoded");
    let again = protocol::decode(&encoded).expect("an encoded message can be decoded");
    assert_eq!(protocol::encode(&again), Some(encoded));
    match &decoded {
        Wire::TimedPublish { batch, .. } => return fuzz::read_batch(batch),
        Wire::Deliver { message, .. }
        | Wire::Response {
            response: CallResponse::Fetched { message, .. },
            ..
        } => {
            let loaded = message.to_blob();
            let blob = loaded.blob().expect("a valid message can be stored");
            assert_eq!(blob.routing_key.bytes(), message.routing_key.key().bytes());
            assert_eq!(blob.body, &message.body[..]);
        }
        _ => {}
    }
    true
}

/// Returns valid inputs: the protocol's samples, with a real batch in `TimedPublish`.
pub fn seeds() -> Vec<Vec<u8>> {
    let seeds = samples::all().filter_map(|(_, bytes)| match protocol::decode(&bytes) {
        Some(Wire::TimedPublish { now_ms, number, .. }) => {
            let batch = fuzz::valid_batch().into();
            protocol::encode(&Wire::TimedPublish {
                now_ms,
                number,
                batch,
            })
        }
        _ => Some(bytes),
    });
    seeds.collect()
}
