//! `sluicemq check-config` and `sluicemq explain`: inspect the configuration without starting a
//! broker.

use std::fmt::Write as _;
use std::io::{Write as _, stdout};

use settings::{BlankFile, ChangedKey, Explanation, FileKind, LoadedSettings, Sources};

use crate::failure::Failure;
use crate::{boot_definitions, config_warnings, wiring};

/// Validates the configuration, and prints its errors or a summary of it.
pub(crate) fn configuration(sources: &Sources) -> Result<(), Failure> {
    let loaded = settings::load(sources)?;
    let settings = &loaded.settings;
    wiring::first_user(settings, |name| std::env::var(name).ok())?;
    let mut output = String::new();
    describe_sources(&loaded, &mut output);
    if let Some(path) = &settings.policies.path {
        let mut files = crate::links::check_policies(path, settings).map_err(Failure::Policies)?;
        files.read_passwords().map_err(Failure::Policies)?;
        line(
            &mut output,
            format_args!("policies: {} in these files:", files.state.policies.len()),
        );
        for file in &files.files {
            line(&mut output, format_args!("  {}", file.display()));
        }
        for blank in &files.blank_files {
            line(&mut output, format_args!("  warning: {blank}"));
        }
        for warning in config_warnings::of_policy_files(&files) {
            line(&mut output, format_args!("  warning: {warning}"));
        }
    }
    for (kind, path) in crate::links::files(settings) {
        let entries = crate::links::read_file(kind, path).map_err(Failure::LinkFile)?;
        let (key, count) = (kind.key(), entries.as_ref().map_or(0, Vec::len));
        line(
            &mut output,
            format_args!("{key}: {count} in {}", path.display()),
        );
        if entries.is_none() {
            let blank = BlankFile::new(path, FileKind::Links(kind));
            line(&mut output, format_args!("  warning: {blank}"));
        }
    }
    if let Some(path) = &settings.definitions.path {
        let warnings = boot_definitions::check(path, settings)?;
        line(&mut output, format_args!("definitions: {}", path.display()));
        for warning in warnings {
            line(&mut output, format_args!("  warning: {warning}"));
        }
    }
    let sections = [
        ("tls", wiring::tls_options(settings)),
        ("https", wiring::https_options(settings)),
    ];
    for (name, options) in sections {
        if let Some(options) = options {
            tls::TlsAcceptor::load(&options)?;
            line(
                &mut output,
                format_args!("{name}: the certificate matches the private key"),
            );
        }
    }
    if let Some(link_tls) = crate::link_tls::LinkTls::load(settings)? {
        link_tls.verify()?;
    }
    crate::auth_backends::check(settings)?;
    let errors = loaded.security_errors();
    if !errors.is_empty() {
        write_stdout(&output);
        return Err(Failure::UnsupportedSecurity(errors));
    }
    write_stdout(&format!("the configuration is valid\n{output}"));
    Ok(())
}

fn describe_sources(loaded: &LoadedSettings, output: &mut String) {
    for file in &loaded.files {
        line(output, format_args!("read: {}", file.display()));
    }
    for ChangedKey { key, value, origin } in &loaded.changed {
        line(output, format_args!("set: {key} = {value} ({origin})"));
    }
    for conf in &loaded.rabbitmq_conf {
        line(output, format_args!("{conf}"));
    }
    for finding in &loaded.other_findings {
        let severity = if finding.is_error { "error" } else { "warning" };
        line(output, format_args!("{severity}: {}", finding.text));
    }
    if let Some(warning) = config_warnings::of_cluster(loaded) {
        line(output, format_args!("warning: {warning}"));
    }
    for warning in loaded.settings.unused_section_warnings() {
        line(output, format_args!("warning: {warning}"));
    }
    for note in config_warnings::of_compatibility(loaded) {
        line(output, format_args!("note: {note}"));
    }
    for note in settings::login_notes(loaded) {
        line(output, format_args!("note: {note}"));
    }
    for name in &loaded.unknown_variables {
        line(
            output,
            format_args!("environment: {name} is not supported and is ignored"),
        );
    }
}

/// Prints the description and value of a key, or of all keys if none is given.
pub(crate) fn explain(key: Option<&str>, sources: &Sources) -> Result<(), Failure> {
    let wanted = match key {
        Some(key) => vec![key.to_owned()],
        None => settings::key_names(),
    };
    // Configured values are shown only if the whole configuration is valid.
    let loaded = settings::load(sources).ok();
    let changed = loaded.map(|loaded| loaded.changed).unwrap_or_default();
    let mut output = String::new();
    for mut key in wanted {
        if settings::explain(&key).is_err()
            && let Some(own) = settings::key_set_by_rabbitmq_conf(&key)
        {
            line(&mut output, format_args!("{key} of rabbitmq.conf sets:"));
            own.clone_into(&mut key);
        }
        let explained = settings::explain(&key).map_err(|nearest| Failure::NoSuchKey {
            key: key.clone(),
            nearest,
        })?;
        for explanation in &explained {
            describe_key(explanation, &changed, &mut output);
        }
    }
    write_stdout(&output);
    Ok(())
}

fn describe_key(explained: &Explanation, changed: &[ChangedKey], output: &mut String) {
    let key = &explained.key;
    line(output, format_args!("{key}"));
    for text in &explained.description {
        line(output, format_args!("  {text}"));
    }
    if let Some(default) = &explained.default {
        line(output, format_args!("  default: {default}"));
    }
    if let Some(found) = changed.iter().find(|changed| changed.key == *key) {
        line(
            output,
            format_args!("  configured: {} ({})", found.value, found.origin),
        );
    }
    if let Some(variable) = &explained.variable {
        line(output, format_args!("  environment: {variable}"));
    }
    output.push('\n');
}

fn line(output: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a string cannot fail.
    let _ = writeln!(output, "{text}");
}

fn write_stdout(text: &str) {
    // If standard output is closed, there is nowhere to report that.
    let _ = stdout().write_all(text.as_bytes());
}
