//! The diagnosis of a whole cluster, which `GET /api/diagnosis` returns.

use serde::{Deserialize, Serialize};

use crate::problems::Problem;

/// The current problems, the risks, and the checks that could not run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Diagnosis {
    /// The most severe first. Empty only if every check has run and found nothing.
    pub risks: Vec<Risk>,
}

/// One entry of a diagnosis. The texts contain names that clients have chosen, so they must be
/// shown as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Risk {
    /// `NOW`, `SOON` or `hint`; `SKIP` for checks that could not run.
    pub grade: String,
    /// What is wrong, or what was not checked and why.
    pub risk: String,
    /// The next step.
    pub next: String,
    /// Set if the risk is one of the current problems.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

impl Risk {
    /// The `grade` if messages or clients are affected now.
    pub const NOW: &str = "NOW";
    /// The `grade` if messages or clients will be affected.
    pub const SOON: &str = "SOON";
    /// The `grade` of what is only worth knowing.
    pub const HINT: &str = "hint";
    /// The `grade` of checks that could not run.
    pub const SKIPPED: &str = "SKIP";
}
