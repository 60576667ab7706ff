//! The recorded instruction counts, and by how much a new count may exceed them.

use std::collections::BTreeMap;
use std::process::Command;

use serde::{Deserialize, Serialize};

/// Growth that fails, in percent.
const GROWTH_MAX: f64 = 10.0;
/// The limit with another compiler or processor. A new compiler moves most counts by a few percent
/// and some by more, but an extra allocation or table scan still shows. Skipping the check instead
/// would silently disable it at the first toolchain update.
const GROWTH_MAX_OTHER_TOOLCHAIN: f64 = 30.0;

pub(crate) const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/counts/figures.yaml");
pub(crate) const RECORDING: &str = "integration-tests/run --counts --record";

const HEAD: &str = "\
# Instructions of the hot functions in the dev profile, of one message, route or record each.
# Written by `integration-tests/run --counts --record`; growth of more than 10 % fails,
# with another compiler or processor than these of more than 30 %.
";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Figures {
    rustc: String,
    processor: String,
    instructions: BTreeMap<String, f64>,
}

impl Figures {
    pub(crate) fn recorded() -> Self {
        let text = std::fs::read_to_string(PATH).expect("the figures are in the repository");
        serde_yaml::from_str(&text).expect("the figures are as they were written")
    }

    /// Figures of this compiler and processor.
    pub(crate) fn now(instructions: BTreeMap<String, f64>) -> Self {
        let rounded = |(name, count): (String, f64)| (name, (count * 10.0).round() / 10.0);
        Self {
            rustc: rustc(),
            processor: std::env::consts::ARCH.to_owned(),
            instructions: instructions.into_iter().map(rounded).collect(),
        }
    }

    pub(crate) fn write(&self) {
        let figures = serde_yaml::to_string(self).expect("plain values");
        std::fs::write(PATH, format!("{HEAD}{figures}")).expect("the repository can be written to");
    }

    pub(crate) fn of(&self, name: &str) -> Option<f64> {
        self.instructions.get(name).copied()
    }

    pub(crate) fn growth_max(&self) -> f64 {
        if self.is_same_toolchain() {
            GROWTH_MAX
        } else {
            GROWTH_MAX_OTHER_TOOLCHAIN
        }
    }

    /// Returns a warning if the counts were recorded with another compiler or processor.
    pub(crate) fn warning(&self) -> Option<String> {
        (!self.is_same_toolchain()).then(|| {
            format!(
                "WARNING: recorded with {} on {}, counted with {} on {}: growth fails above \
                 {GROWTH_MAX_OTHER_TOOLCHAIN} % instead of {GROWTH_MAX} %; record anew: {RECORDING}",
                self.rustc,
                self.processor,
                rustc(),
                std::env::consts::ARCH,
            )
        })
    }

    fn is_same_toolchain(&self) -> bool {
        self.rustc == rustc() && self.processor == std::env::consts::ARCH
    }
}

/// Whether `integration-tests/run` built this program. An incremental build inlines less, so its
/// counts are higher than the recorded ones.
pub(crate) fn is_comparable_build() -> bool {
    option_env!("CARGO_PROFILE_DEV_CODEGEN_UNITS") == Some("1")
}

fn rustc() -> String {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let version = Command::new(rustc).arg("--version").output();
    version.map_or_else(
        |_| "an unknown compiler".to_owned(),
        |output| String::from_utf8_lossy(&output.stdout).trim().to_owned(),
    )
}
