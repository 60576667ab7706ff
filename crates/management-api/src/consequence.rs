//! What a change does to messages, and the consent that it needs.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What a change does to the messages of one queue or delayed exchange, or a warning about its result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Consequence {
    /// `queue` or `exchange`. For a warning also `policy`, `operator_policy`, `vhost`, `user` or `node`.
    pub kind: String,
    /// Its virtual host. Empty for a virtual host, a user and a node.
    pub vhost: String,
    /// Its name.
    pub name: String,
    /// A sentence that names the object and says what happens, with units.
    pub text: String,
    /// Whether messages may be lost, so that the change needs consent.
    pub is_loss: bool,
    /// Whether it names something that will not work as it is written.
    pub is_warning: bool,
    /// Whether the files consent to the loss.
    pub is_accepted: bool,
    /// For a loss, the entry of `accept_loss` with which a policy file consents to it.
    pub accept_loss: Option<Value>,
    /// For a loss of stored messages that can be counted, the most that it affects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_messages: Option<u64>,
}

/// What a change does to messages. Every preview has these fields, and so has the response with the
/// status 412 to a change that lacks consent. Fields without content are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ChangePreview {
    /// The consequences, with the losses first and then the warnings. The list may be shortened.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub consequences: Vec<Consequence>,
    /// The number of all consequences.
    #[serde(skip_serializing_if = "is_zero")]
    pub consequence_count: usize,
    /// If the change has losses, the value of the option `consent` that accepts them, and no others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consent: Option<String>,
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// The response to a change that was not made, because it lacks consent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConsentNeeded {
    /// `precondition_failed`.
    pub error: String,
    /// The first losses and the next step, as a sentence.
    pub reason: String,
    /// What the change would do.
    #[serde(flatten)]
    pub preview: ChangePreview,
}
