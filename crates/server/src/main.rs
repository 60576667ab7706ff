//! The `sluicemq` program: reads the settings, starts the parts of a broker and stops them in
//! order.
//!
//! This crate only connects the other crates, and has no rules about messages, logins or storage.
//! `node` runs the broker, `wiring` converts settings to each crate's options, `reload` applies
//! changed files and `failure` defines the error messages and exit codes.

mod accept_loss;
mod allocator;
mod audit_outputs;
mod auth_backends;
mod boot_definitions;
mod check_config;
mod check_data;
mod config_warnings;
mod convert_to_cluster;
mod data_privacy;
mod definitions_dry_run;
mod descriptors;
mod failure;
mod first_run;
mod link_tls;
mod links;
mod listen;
mod listener_tasks;
mod logging;
mod memory_volume;
mod migrate;
mod node;
mod oauth2;
mod options;
mod reload;
mod restart;
mod restore;
mod revisions;
mod runtime;
mod shell_support;
mod signals;
mod systemd;
mod target_nodes;
mod user_directory;
mod vhost_defaults;
mod wiring;

use std::process::ExitCode;

use clap::Parser;
use clap::error::ErrorKind;

use failure::Failure;
use options::{Options, Task};

fn main() -> ExitCode {
    let options = match Options::try_parse() {
        Ok(options) => options,
        Err(error) => return print_clap_error(&error),
    };
    if !matches!(options.task, Some(Task::ManPages { .. })) {
        platform::keep_new_files_private();
    }
    let done = match &options.task {
        Some(Task::CheckConfig) => check_config::configuration(&options.sources()),
        Some(Task::Explain { key }) => check_config::explain(key.as_deref(), &options.sources()),
        Some(Task::CheckData { dir, salvage }) => {
            return check_data::run(dir, salvage.as_deref());
        }
        Some(Task::Completions { shell }) => {
            shell_support::print_completions(*shell);
            Ok(())
        }
        Some(Task::ManPages { dir }) => shell_support::write_man_pages(dir),
        Some(Task::AcceptLoss { dir }) => return accept_loss::run(dir),
        Some(Task::ConvertToCluster) => convert_to_cluster::run(&options.sources()),
        Some(Task::Restore {
            backup,
            new_cluster,
            resume_links,
            accept_loss,
        }) => restore::run(
            &options.sources(),
            backup,
            new_cluster.as_deref(),
            *resume_links,
            *accept_loss,
        ),
        None => start(&options),
    };
    logging::flush();
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // Bypass the log, so that its level cannot hide why the broker exited.
            eprintln!("sluicemq: {failure}");
            ExitCode::from(failure.exit_code())
        }
    }
}

fn start(options: &Options) -> Result<(), Failure> {
    let sources = options.sources();
    let loaded = settings::load(&sources)?;
    let errors = loaded.security_errors();
    if !errors.is_empty() {
        return Err(Failure::UnsupportedSecurity(errors));
    }
    let mut first_user = wiring::first_user(&loaded.settings, |name| std::env::var(name).ok())?;
    first_user.is_fallback = loaded.has_fallback_login;
    let level = logging::start(&loaded.settings.log)?;
    let open_files_max = platform::raise_open_files_limit();
    tracing::debug!(open_files_max, "open files limit");
    let watermark_bytes = wiring::broker_options(&loaded.settings)
        .flow
        .memory_limit_bytes;
    allocator::tune(watermark_bytes);
    let runtime = runtime::build(watermark_bytes).map_err(Failure::Runtime)?;
    let ended = runtime.block_on(node::run(
        &sources,
        loaded,
        &first_user,
        level,
        options.forget_others.is_some(),
    ));
    // Do not wait for tasks that are still stuck after the drain.
    runtime.shutdown_background();
    if let Err(Failure::Diverged(why)) = &ended {
        tracing::error!("{why}; restarting to save their messages and follow the majority");
        logging::flush();
        let error = restart::restart();
        tracing::error!(%error, "failed to restart this program");
    }
    ended
}

/// Prints the help, the version or a usage error, and returns the exit code.
fn print_clap_error(error: &clap::Error) -> ExitCode {
    // If standard output is closed, there is nowhere to report that.
    let _ = error.print();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::SUCCESS,
        _ => ExitCode::from(failure::EXIT_USAGE),
    }
}
