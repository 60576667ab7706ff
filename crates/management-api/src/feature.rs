//! Feature flags and deprecated features.

use serde::{Deserialize, Serialize};

/// A feature flag: a feature that nodes of different versions must agree on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FeatureFlag {
    /// Name.
    pub name: String,
    /// Human-readable description.
    pub desc: String,
    /// Documentation URL.
    pub doc_url: String,
    /// `enabled`, `disabled`, `state_changing`, `unavailable`.
    pub state: String,
    /// `required`, `stable`, `experimental`.
    pub stability: String,
    /// `hard`, `soft`, `none`.
    pub require_level: String,
    /// `supported`.
    pub experiment_level: String,
    /// Callback names.
    pub callbacks: Vec<String>,
    /// The broker component that provides it.
    pub provided_by: String,
}

/// A deprecated feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeprecatedFeature {
    /// Name.
    pub name: String,
    /// `permitted` or `denied`.
    pub state: String,
    /// Human-readable description.
    pub desc: String,
    /// `permitted_by_default`, `denied_by_default`, `disconnected`, `removed`.
    pub deprecation_phase: String,
    /// Documentation URL.
    pub doc_url: String,
    /// The broker component that provides it.
    pub provided_by: String,
}
