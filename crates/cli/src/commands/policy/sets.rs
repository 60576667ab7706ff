//! Runs a command for each set of policy files, so that the failure of one stops no other.

use std::path::Path;

use broker_core::metadata::SetFiles;
use settings::{PolicyFiles, PolicySet, SettingsError};

use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::terminal::print_error;

pub(super) fn invalid(file: &Path, error: &SettingsError) -> Failure {
    Failure::new(EX_DATAERR, format!("{} is not valid", file.display()))
        .why_each(error.errors.iter().map(ToString::to_string).collect())
        .next_step("see config/policies.yaml for all supported keys")
}

/// Reads files that a broker will judge further, and runs the command for each set.
pub(super) fn for_each(
    context: &CommandContext,
    file: &Path,
    command: impl Fn(PolicyFiles) -> Result<()>,
) -> Result<()> {
    let found = settings::load_policy_sets(file, &|_, _| Vec::new(), &SetFiles::new());
    let sets = found.map_err(|error| invalid(file, &error))?;
    // A broken file may have lost its name. Its set would be incomplete, and prune what the file has.
    let unnamed = sets
        .first()
        .filter(|set| set.name().is_none() && sets.len() > 1);
    if let Some(PolicySet { files, errors }) = unnamed
        && !(errors.is_empty() && files.blank_files.is_empty())
    {
        let causes = errors.iter().map(ToString::to_string);
        let causes = causes.chain(files.blank_files.iter().map(ToString::to_string));
        let what = format!("cannot tell the set of every file in {}", file.display());
        return Err(Failure::new(EX_DATAERR, what)
            .why_each(causes.collect())
            .next_step("correct these files, or pass only those of one set"));
    }
    run_each(context, file, sets, command)
}

/// Reports the errors of each set, or prints its warnings and runs the command.
pub(super) fn run_each(
    context: &CommandContext,
    file: &Path,
    mut sets: Vec<PolicySet>,
    command: impl Fn(PolicyFiles) -> Result<()>,
) -> Result<()> {
    let run = |set: PolicySet| {
        let files = set.into_files().map_err(|error| invalid(file, &error))?;
        for warning in &files.warnings {
            print_error(&format!("warning: {}", escape::line(&warning.to_string())));
        }
        command(files)
    };
    if sets.len() == 1 {
        return run(sets.remove(0));
    }
    let (count, mut failed, mut code) = (sets.len(), Vec::new(), None);
    for set in sets {
        let label = match set.name() {
            Some(name) => format!("set '{name}'"),
            None => "the set without a name".to_owned(),
        };
        context.print_status(format!("{label}:"));
        if let Err(failure) = run(set) {
            for line in failure.to_string().lines() {
                print_error(line);
            }
            code.get_or_insert(failure.code);
            failed.push(label);
        }
    }
    code.map_or(Ok(()), |code| {
        let what = format!("{} of {count} sets failed", failed.len());
        Err(Failure::new(code, what).why(failed.join(", ")))
    })
}
