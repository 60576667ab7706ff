//! The commands of the group `health_check`. Every failure has exit code 69.

use management_api::api_path;

use crate::command_context::CommandContext;
use crate::failure::{EX_UNAVAILABLE, Failure, Result};
use crate::terminal::print;
use crate::untyped::{elements, string};

use super::command_line::CommandLine;

/// Runs the check of the API that has these segments below `/health/checks`.
pub(super) fn run(context: &CommandContext, line: &CommandLine, check: &[&str]) -> Result<()> {
    line.number::<u16>("port")?;
    let path = api_path(["health", "checks"].iter().chain(check));
    let outcome = context.client()?.probe(&path);
    conclude(line, outcome.map_err(Failure::from))
}

pub(super) fn deprecated_features(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let used = context.client()?.get("/api/deprecated-features/used");
    let outcome = used.map_err(Failure::from).and_then(|used| {
        let features = elements(&used).iter();
        let names: Vec<&str> = features.map(|feature| string(feature, "name")).collect();
        if names.is_empty() {
            return Ok(());
        }
        Err(Failure::new(EX_UNAVAILABLE, "deprecated features are in use").why(names.join(", ")))
    });
    conclude(line, outcome)
}

fn conclude(line: &CommandLine, outcome: Result<()>) -> Result<()> {
    if let Err(failure) = outcome {
        let mut failure = failure.while_doing(&format!("pass {}", line.name));
        failure.code = EX_UNAVAILABLE;
        return Err(failure);
    }
    if !line.is_quiet {
        print("health check passed\n");
    }
    Ok(())
}
