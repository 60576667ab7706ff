//! `sluicectl policy`: validates policy files offline, compares them with a broker, applies them and
//! writes them.
//!
//! Files are parsed with the same code as in the broker, so a file that is valid here is valid
//! there.

mod change;
mod plan;
mod rabbitmq;
mod sets;
mod setting_table;

use std::path::{Path, PathBuf};

use broker_core::VhostName;
use broker_core::parameter_error::ParameterError;
use broker_core::settings::QueueKind;
use clap::{Args, Subcommand};
use management_api::{QueueSettings, SettingHints, api_path};
use serde_json::json;
use settings::{DeclaredLink, LinkFile, PolicyFiles};

pub(super) use self::change::{Change, plan_lines};
use self::plan::{FailOn, Owner};
use super::consent::AcceptLoss;
use super::definitions;
use super::queue::QueueArgument;
use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{EX_DATAERR, Failure, Result, optional};
use crate::output::count_of;
use crate::terminal::{print, print_error};

/// Check, compare, apply and export policy files.
#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Validate a policy file without contacting a broker, and warn of what will not work as written.
    Check {
        #[command(flatten)]
        file: FileArgument,
        /// Exit with code 65 if there is a warning.
        #[arg(long)]
        fail_on_warning: bool,
    },
    /// Show what a policy file would change, and what that does to messages, without changing anything.
    Plan {
        #[command(flatten)]
        file: FileArgument,
        /// How the files will reach the broker [default: `broker` if it has a set of this name
        /// or, without a name, files for the same virtual hosts].
        #[arg(long)]
        owner: Option<Owner>,
        /// Exit with code 65 if the change needs a consent that the files do not give.
        #[arg(long)]
        fail_on_loss: bool,
        /// Exit with code 65 if there is a warning.
        #[arg(long)]
        fail_on_warning: bool,
    },
    /// Create or update the file's objects on the broker as one change.
    Apply {
        #[command(flatten)]
        file: FileArgument,
        /// The same as `prune: true`. On RabbitMQ, delete every policy that is not in the file, in the
        /// virtual hosts that it names and in --vhost.
        #[arg(long)]
        prune: bool,
        #[command(flatten)]
        accept_loss: AcceptLoss,
    },
    /// Compare the broker with a policy file; exit with code 65 if they differ.
    Drift {
        #[command(flatten)]
        file: FileArgument,
        /// As for `plan`.
        #[arg(long)]
        owner: Option<Owner>,
    },
    /// Consent to a change of the broker's files that destroys messages, or that other files have superseded.
    Accept {
        /// The id that `sluicectl status` and the broker's log show.
        id: String,
    },
    /// Print the broker's objects, or those of a definitions file, as a policy file of version 2.
    Export {
        /// Convert this definitions file (JSON or YAML, `-` for standard input) without a broker.
        #[arg(long, value_name = "FILE")]
        from: Option<String>,
        /// Write `adopt: true`, so that the file takes over the objects that exist and can prune them.
        #[arg(long)]
        adopt: bool,
    },
    /// Show a queue's policies and the source of each effective setting.
    Why(QueueArgument),
}

#[derive(Debug, Args)]
pub(crate) struct FileArgument {
    /// Policy file (FILE.d next to it is read too), or a directory of *.yaml and *.yml files. Files
    /// with the same `name` are a set, and each set succeeds or fails by itself.
    file: PathBuf,
}

impl Policy {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        match self {
            Self::Check {
                file: FileArgument { file },
                fail_on_warning,
            } => check(context, file, *fail_on_warning),
            Self::Plan {
                file: FileArgument { file },
                owner,
                fail_on_loss,
                fail_on_warning,
            } => {
                let fail_on = FailOn {
                    loss: *fail_on_loss,
                    warning: *fail_on_warning,
                };
                sets::for_each(context, file, |files| {
                    plan::plan(context, file, files, *owner, fail_on)
                })
            }
            Self::Apply {
                file: FileArgument { file },
                prune,
                accept_loss,
            } => sets::for_each(context, file, |files| {
                apply(context, file, files, *prune, accept_loss)
            }),
            Self::Drift {
                file: FileArgument { file },
                owner,
            } => sets::for_each(context, file, |files| {
                if is_sluicemq(context)? {
                    plan::drift(context, file, files, *owner)
                } else {
                    rabbitmq::drift(context, file, &files)
                }
            }),
            Self::Accept { id } => accept(context, id),
            Self::Export { from, adopt } => export(context, from.as_deref(), *adopt),
            Self::Why(queue) => why(context, queue),
        }
    }
}

fn link_errors(kind: LinkFile, link: &DeclaredLink) -> Vec<ParameterError> {
    let parameter = bridge::FileParameter {
        component: kind.component(),
        vhost: link.vhost.clone(),
        name: link.name.clone(),
        value: link.value.clone(),
    };
    parameter
        .check()
        .err()
        .map_or_else(Vec::new, |invalid| invalid.errors)
}

fn check(context: &CommandContext, file: &Path, fails_on_warning: bool) -> Result<()> {
    let found = settings::check_policy_sets(file, &link_errors, QueueKind::Classic);
    let found = found.map_err(|error| sets::invalid(file, &error))?;
    sets::run_each(context, file, found, |files| {
        check_set(context, file, files, fails_on_warning)
    })
}

fn check_set(
    context: &CommandContext,
    file: &Path,
    files: PolicyFiles,
    fails_on_warning: bool,
) -> Result<()> {
    let PolicyFiles {
        state, warnings, ..
    } = files;
    if fails_on_warning && !warnings.is_empty() {
        return Err(plan::has_warnings(file, warnings.len()));
    }
    let summary = format!(
        "{}, defaults for {}; {}",
        count_of(state.policies.len(), "policies"),
        count_of(state.defaults.len(), "virtual hosts"),
        definitions::summarize_counts(&json!(state.objects.definitions))
    );
    context.print_status(format!("{} is valid: {summary}", file.display()));
    Ok(())
}

fn apply(
    context: &CommandContext,
    file: &Path,
    mut files: PolicyFiles,
    prune: bool,
    accept_loss: &AcceptLoss,
) -> Result<()> {
    let prunes = prune || files.state.objects.prune;
    if prunes && !files.blank_files.is_empty() {
        let what = format!("cannot prune policies with {}", file.display());
        let blank = files.blank_files.iter().map(ToString::to_string);
        return Err(Failure::new(EX_DATAERR, what).why_each(blank.collect()));
    }
    if !is_sluicemq(context)? {
        return rabbitmq::apply(context, file, &files, prune);
    }
    files.state.objects.prune = prunes;
    plan::apply(context, file, files, accept_loss)
}

/// The product's name does not tell, because a node can identify as RabbitMQ.
fn is_sluicemq(context: &CommandContext) -> Result<bool> {
    Ok(optional(context.client()?.get("/api/setting-hints"))?.is_some())
}

/// Refuses to send an additive policy to RabbitMQ, which would store it as an ordinary one.
pub(super) fn require_additive_policies(context: &CommandContext) -> Result<()> {
    if is_sluicemq(context)? {
        return Ok(());
    }
    Err(
        Failure::new(EX_DATAERR, "the broker has no additive policies")
            .why("it is not SluiceMQ, and would store an ordinary policy")
            .next_step("check --url, or add the keys to an ordinary policy"),
    )
}

fn accept(context: &CommandContext, id: &str) -> Result<()> {
    let path = api_path(["policy-files", "consent", id]);
    let accepted = context.client()?.put(&path, &json!({}));
    accepted.map_err(|error| Failure::from(error).while_doing(&format!("accept change {id}")))?;
    context.print_status(format!("change {id}: accepted; the broker applies it now"));
    Ok(())
}

fn export(context: &CommandContext, from: Option<&str>, adopts: bool) -> Result<()> {
    let document = match from {
        Some(file) => definitions::read(file)?,
        None => context.client()?.get(&format!(
            "{}?file_links=true&vhost_defaults=true",
            definitions::path(context)
        ))?,
    };
    let cannot = |why: String| Failure::new(EX_DATAERR, "cannot convert the definitions").why(why);
    let defaults = serde_json::from_value::<Option<_>>(document["vhost_defaults"].clone());
    let defaults = defaults.map_err(|error| cannot(error.to_string()))?;
    let definitions =
        serde_json::from_value(document).map_err(|error| cannot(error.to_string()))?;
    let export = settings::export_policy_file(
        definitions,
        defaults.unwrap_or_default(),
        &VhostName::new(context.vhost()),
        adopts,
    );
    let export = export.map_err(|refusal| cannot(refusal.to_string()))?;
    for warning in &export.warnings {
        print_error(&format!("warning: {}", escape::line(&warning.to_string())));
    }
    print(&export.text);
    Ok(())
}

pub(super) fn why(context: &CommandContext, queue: &QueueArgument) -> Result<()> {
    let settings = queue.fetch(context, "settings")?;
    context.print_response(&settings, |settings: &QueueSettings| {
        let name = |policy: &Option<String>| escape::line(policy.as_deref().unwrap_or("none"));
        let (policy, operator) = (name(&settings.policy), name(&settings.operator_policy));
        // Without hints, the values are shown without units.
        let client = context.client().ok();
        let hints =
            client.and_then(|client| client.get_as::<SettingHints>("/api/setting-hints").ok());
        let hints = hints.map(|hints| hints.policy_keys).unwrap_or_default();
        let table = setting_table::format(&settings.settings, &hints);
        let ignored = setting_table::not_in_effect(settings, &hints);
        let additive = setting_table::additive_policies(settings);
        format!("policy: {policy}\n{additive}operator policy: {operator}\n{table}{ignored}")
    })
}
