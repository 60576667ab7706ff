//! The boolean options that SluiceMQ defines, and how they may be written.
//!
//! `routes::option_table` says which route takes which. A handler reads them from [`Flags`].

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use broker::admin::LossConsent;
use broker_core::consequences::Consent;
use serde_json::Value;

use crate::error::{ApiError, Result};

/// A boolean option, which a request gives in its query or in its body. It is false by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flag {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
}

pub(crate) const DRY_RUN: Flag = Flag {
    name: "dry_run",
    description: "Report what the request would do, and change nothing.",
};

pub(crate) const ACCEPT_LOSS: Flag = Flag {
    name: "accept_loss",
    description: "Make the change even if it destroys or may lose stored messages.",
};

pub(crate) const SKIP_UNREACHABLE: Flag = Flag {
    name: "skip_unreachable",
    description: "Leave out the nodes that are down, and their classic queues.",
};

/// The query parameter with which a request consents to the losses of a preview.
pub(crate) const CONSENT: &str = "consent";

/// The options of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flags {
    /// The flags that it has set to true.
    pub(crate) on: Vec<Flag>,
    /// The losses that it accepts, by [`CONSENT`] or [`ACCEPT_LOSS`], or by being RabbitMQ's.
    pub(crate) consent: Consent,
}

impl Flags {
    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.on.contains(&flag)
    }

    pub(crate) fn loss_consent(&self) -> LossConsent {
        if self.has(ACCEPT_LOSS) {
            LossConsent::Given
        } else {
            LossConsent::Withheld
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Flags {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let flags = parts.extensions.get::<Self>().cloned();
        flags.ok_or_else(|| ApiError::Internal("the option table gives the route no flags".into()))
    }
}

/// Reads a boolean in any case. An empty text is none, because it may be an unset variable.
pub(crate) fn boolean_of_text(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => Some(true),
        "false" | "0" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// Reads a JSON boolean, a string as [`boolean_of_text`] does, or the number 0 or 1.
pub(crate) fn boolean_of_json(value: &Value) -> Option<bool> {
    match value {
        Value::Bool(is_true) => Some(*is_true),
        Value::String(text) => boolean_of_text(text),
        _ if value.as_f64() == Some(1.0) => Some(true),
        _ if value.as_f64() == Some(0.0) => Some(false),
        _ => None,
    }
}
