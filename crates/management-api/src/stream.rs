//! The named offsets of streams.

use serde::{Deserialize, Serialize};

/// A position in a stream that the broker stores for the consumers that give its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NamedOffset {
    /// The value of the consumer argument `x-stream-offset-name`.
    pub name: String,
    /// The offset at which the next consumer with this name starts.
    pub next_offset: u64,
    /// The number of retained messages from there on.
    pub lag: u64,
}
