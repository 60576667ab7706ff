//! The conversion of classic queues to quorum queues.

use serde::{Deserialize, Serialize};

use crate::ChangePreview;

/// What a conversion does, or would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConversionReport {
    /// The queues that are converted, ordered by name.
    pub queues: Vec<ConvertedQueue>,
    /// The classic queues that a pattern matches and that stay as they are, ordered by name.
    pub refused: Vec<RefusedConversion>,
    /// What it does to messages.
    #[serde(flatten)]
    pub preview: ChangePreview,
}

/// A queue that is converted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConvertedQueue {
    /// Its name.
    pub name: String,
    /// How it behaves differently as a quorum queue.
    pub differences: Vec<ConversionDifference>,
}

/// One way in which a queue behaves differently after its conversion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConversionDifference {
    /// What it concerns, such as `delivery-limit`, `priorities` or `policy`.
    pub key: String,
    /// The difference in words.
    pub text: String,
}

/// A queue that cannot be converted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RefusedConversion {
    /// Its name.
    pub name: String,
    /// A sentence that names the queue and says why.
    pub reason: String,
}

/// How far the conversion of a queue has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Conversion {
    /// The queue's name.
    pub name: String,
    /// The queue's type now. It is `classic` until the switch.
    #[serde(rename = "type")]
    pub kind: String,
    /// `waiting`, `copying`, `draining`, `sealed` or `failed`. It is left out if the queue has no
    /// conversion, and so after the switch and after a cancellation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Why it has failed, and the next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The number of messages in the queue, while the conversion runs and they can be counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// How many of them have been copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied: Option<u64>,
}

impl Conversion {
    /// Returns whether it has not begun yet.
    pub fn is_waiting(&self) -> bool {
        self.phase.as_deref() == Some("waiting")
    }

    /// Returns whether it waits or runs.
    pub fn is_under_way(&self) -> bool {
        self.phase.as_deref().is_some_and(|phase| phase != "failed")
    }
}
