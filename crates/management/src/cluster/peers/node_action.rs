//! The maintenance actions that an operator can ask of a node, through any node.

use serde::{Deserialize, Serialize};

use crate::error::{ApiError, Result};

/// Variant names are part of the format between nodes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum NodeAction {
    Drain,
    Revive,
    SuspendListeners,
    ResumeListeners,
}

impl NodeAction {
    /// Returns the action that has this name in the HTTP API.
    pub(crate) fn parse(name: &str) -> Result<Self> {
        match name {
            "drain" => Ok(Self::Drain),
            "revive" => Ok(Self::Revive),
            "suspend_listeners" => Ok(Self::SuspendListeners),
            "resume_listeners" => Ok(Self::ResumeListeners),
            other => Err(ApiError::bad_request(format!(
                "unknown action '{other}'; expected drain, revive, stop, suspend_listeners or \
                 resume_listeners"
            ))),
        }
    }
}
