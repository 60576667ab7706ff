//! What a change of policies or of policy files does to messages.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What a change does to the messages of one queue or delayed exchange, or a warning about its result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Consequence {
    /// `queue` or `exchange`. For a warning also `policy`, `operator_policy`, `vhost` or `user`.
    pub kind: String,
    /// Its virtual host. Empty for a virtual host and for a user.
    pub vhost: String,
    /// Its name.
    pub name: String,
    /// A sentence that names the object and says what happens, with units.
    pub text: String,
    /// Whether stored messages may be destroyed.
    pub is_loss: bool,
    /// Whether it names something that will not work as it is written.
    pub is_warning: bool,
    /// Whether the files consent to the loss.
    pub is_accepted: bool,
    /// For a loss, the entry of `accept_loss` with which a policy file consents to it.
    pub accept_loss: Option<Value>,
}
