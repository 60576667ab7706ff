//! The JSON body of error responses.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ErrorBody {
    /// The error type: `bad_request`, `not_found`, …
    pub error: String,
    /// Usually a string; an array where RabbitMQ returns a pair.
    pub reason: Value,
}
