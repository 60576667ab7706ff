//! Names the messages between nodes, so that a simulation can aim a fault at one of them.

use std::fmt::{Debug, Display};

use serde::de::value::StrDeserializer;
use serde::de::{DeserializeOwned, Error};

use super::protocol::{self, Call, CallResponse, Wire};

/// Returns the kind of an encoded message between nodes, such as `Settle` or `Purge`.
pub fn peer_message_kind(message: &[u8]) -> Option<String> {
    Some(match protocol::decode(message)? {
        Wire::Call { call, .. } | Wire::TimedCall { call, .. } => variant_name(&call),
        // These are periodic, and must not be counted among the responses to an operation.
        Wire::Response {
            response: CallResponse::Replica(_),
            ..
        } => "ReplicaResponse".to_owned(),
        other => variant_name(&other),
    })
}

/// Returns the names of all kinds of messages and calls between nodes.
pub fn peer_message_kinds() -> Vec<&'static str> {
    [variant_names::<Wire>(), variant_names::<Call>()].concat()
}

fn variant_name(value: &impl Debug) -> String {
    format!("{value:?}")
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect()
}

/// Returns the variants that are not retired. Serde lists them when it is given an unknown one.
pub(super) fn variant_names<T: DeserializeOwned>() -> Vec<&'static str> {
    let result = T::deserialize(StrDeserializer::<ExpectedVariants>::new(""));
    let all = result.err().into_iter().flat_map(|expected| expected.0);
    all.copied()
        .filter(|name| !name.starts_with("Retired"))
        .collect()
}

#[derive(Debug, thiserror::Error)]
#[error("expected one of {0:?}")]
struct ExpectedVariants(&'static [&'static str]);

impl Error for ExpectedVariants {
    fn custom<T: Display>(_: T) -> Self {
        Self(&[])
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self(expected)
    }
}
