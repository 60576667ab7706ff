//! `sluicectl definitions`: exports and imports definitions, and compares them with a file.

mod comparison;
mod for_rabbitmq;

use std::fs;
use std::io::Read;
use std::path::Path;

use clap::Subcommand;
use management_api::definitions::{Difference, LISTS, differences};
use management_api::{ClientError, ImportItem, ImportPlan, ImportReport, api_path};
use serde_json::{Value, json};

use super::consent::{self, AcceptLoss};
use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::output::{Format, cell, count_of};
use crate::progress;
use crate::terminal::{print, print_error, print_line};
use crate::untyped::items;

/// Export, import and compare definitions.
#[derive(Debug, Subcommand)]
pub(crate) enum Definitions {
    /// Export definitions to a file or standard output.
    Export {
        /// Output file, or `-` for standard output. Names ending in `.yaml` or `.yml` get YAML.
        #[arg(alias = "file", default_value = "-")]
        file: String,
        /// Leave out links, and the policy keys and limits that RabbitMQ refuses.
        #[arg(long)]
        for_rabbitmq: bool,
    },
    /// Import definitions from a file or standard input.
    Import {
        /// Definitions file (JSON or YAML), or `-` for standard input.
        #[arg(default_value = "-")]
        file: String,
        /// Show what would change, and what that does to messages, without changing anything.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        accept_loss: AcceptLoss,
    },
    /// Compare the broker's definitions with a file; exit with code 65 if they differ.
    Diff {
        /// Definitions file (JSON or YAML), or `-` for standard input.
        file: String,
    },
}

impl Definitions {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        match self {
            Self::Export {
                file,
                for_rabbitmq: true,
            } => export_for_rabbitmq(context, file),
            Self::Export { file, .. } => export(context, file),
            Self::Import {
                file,
                dry_run: true,
                ..
            } => dry_run(context, file),
            Self::Import {
                file, accept_loss, ..
            } => import(context, file, accept_loss),
            Self::Diff { file } => match diff(context, &read(file)?, |_| true)? {
                0 => Ok(()),
                differences => Err(Failure::new(
                    EX_DATAERR,
                    format!("{} found", count_of(differences, "differences")),
                )
                .next_step(format!("sluicectl definitions import {file}"))),
            },
        }
    }
}

pub(super) fn path(context: &CommandContext) -> String {
    path_below(context, "definitions")
}

fn path_below(context: &CommandContext, route: &str) -> String {
    match context.explicit_vhost() {
        Some(vhost) => api_path([route, vhost]),
        None => api_path([route]),
    }
}

pub(crate) fn export(context: &CommandContext, file: &str) -> Result<()> {
    let definitions = context.client()?.get(&path(context))?;
    for policy in items(&definitions, "policies")
        .iter()
        .filter(|own| own["additive"] == true)
    {
        print_error(&format!(
            "warning: policy {} is additive; RabbitMQ would apply it in place of other policies",
            cell(policy.get("name"))
        ));
    }
    write(context, file, &definitions)
}

fn export_for_rabbitmq(context: &CommandContext, file: &str) -> Result<()> {
    let mut definitions = context.client()?.get(&path(context))?;
    for omission in for_rabbitmq::remove_extensions(&mut definitions) {
        print_error(&format!("left out {omission}"));
    }
    write(context, file, &definitions)
}

fn write(context: &CommandContext, file: &str, definitions: &Value) -> Result<()> {
    let is_yaml = file.ends_with(".yaml")
        || file.ends_with(".yml")
        || (file == "-" && context.format() == Format::Yaml);
    let format = if is_yaml { Format::Yaml } else { Format::Json };
    let text = crate::output::object(definitions, format)?;
    if file == "-" {
        print(&text);
        return Ok(());
    }
    crate::private_file::write(Path::new(file), &text)
        .map_err(|error| Failure::cannot_write(file, &error))?;
    context.print_status(format!("{file}: {}", summarize_counts(definitions)));
    Ok(())
}

fn import(context: &CommandContext, file: &str, accept_loss: &AcceptLoss) -> Result<()> {
    let definitions = read(file)?;
    let spinner = progress::spinner(
        &format!("importing {}", summarize_counts(&definitions)),
        context.quiet(),
    );
    let path = accept_loss.add_to(context, &format!("{}?report=true", path(context)));
    let imported = context.client()?.post(&path, &definitions);
    spinner.finish_and_clear();
    let response = imported.map_err(|error| {
        let action = format!("import {file}");
        consent::refusal(&error, &action).unwrap_or_else(|| {
            Failure::from(error)
                .while_doing(&action)
                .next_step(format!("sluicectl definitions diff {file}"))
        })
    })?;
    // RabbitMQ sends no report.
    if response.is_null() {
        context.print_status(format!(
            "sent {}; the broker did not report what it imported",
            summarize_counts(&definitions)
        ));
        return Ok(());
    }
    match context.format() {
        Format::Json | Format::Yaml => context.print_object(&response)?,
        _ => print_report(context, &serde_json::from_value::<ImportReport>(response)?),
    }
    Ok(())
}

/// Prints an import report. Skipped objects and warnings are printed even with `--quiet`.
pub(crate) fn print_report(context: &CommandContext, report: &ImportReport) {
    if !context.quiet() {
        for (verb, items) in [("created", &report.created), ("changed", &report.changed)] {
            for item in items {
                print_line(&format!("{verb} {}", describe(item)));
            }
        }
    }
    print_notes(report);
    context.print_status(format!(
        "imported: {} created, {} changed, {} unchanged, {} skipped",
        report.created.len(),
        report.changed.len(),
        report.unchanged,
        report.skipped.len()
    ));
}

fn print_notes(report: &ImportReport) {
    for (label, items) in [("skipped", &report.skipped), ("warning:", &report.warnings)] {
        for item in items {
            print_error(&format!("{label} {}", describe(item)));
        }
    }
}

/// Prints the differences, what the broker would skip, and the losses. Fails if it would refuse the file.
fn dry_run(context: &CommandContext, file: &str) -> Result<()> {
    let definitions = read(file)?;
    // An import deletes nothing, so what only the broker has is no change.
    diff(context, &definitions, |found| found.sign != '-')?;
    let path = path_below(context, "import-plan");
    let plan: ImportPlan = match context.client()?.post(&path, &definitions) {
        Ok(plan) => serde_json::from_value(plan)?,
        // RabbitMQ cannot plan an import.
        Err(ClientError::Refused {
            status: 404 | 405, ..
        }) => return Ok(()),
        Err(error) => return Err(Failure::from(error).while_doing(&format!("import {file}"))),
    };
    print_notes(&plan.report);
    for line in consent::preview_lines(&plan.preview) {
        print_error(&line);
    }
    if plan.errors.is_empty() {
        return Ok(());
    }
    let what = format!("the broker would refuse {file}");
    Err(Failure::new(EX_DATAERR, what).why_each(plan.errors.iter().map(describe).collect()))
}

/// Names an object of a report, with its reason if it has one.
pub(super) fn describe(item: &ImportItem) -> String {
    let mut text = format!("{} \"{}\"", item.kind.replace('_', " "), item.name);
    if let Some(vhost) = &item.vhost {
        text.push_str(&format!(" in vhost \"{vhost}\""));
    }
    if let Some(reason) = &item.reason {
        text.push_str(&format!(": {reason}"));
    }
    text
}

pub(crate) fn read(file: &str) -> Result<Value> {
    let cannot = |error: std::io::Error| {
        Failure::new(EX_DATAERR, format!("cannot read {file}")).why(error.to_string())
    };
    let bytes = match file {
        "-" => {
            let mut bytes = Vec::new();
            std::io::stdin().read_to_end(&mut bytes).map_err(cannot)?;
            bytes
        }
        file => fs::read(file).map_err(cannot)?,
    };
    let text = settings::decode_text(bytes)
        .map_err(|why| Failure::new(EX_DATAERR, format!("cannot read {file}")).why(why))?;
    // JSON is also valid YAML, but the JSON parser is faster and its errors refer to JSON.
    let is_json = text.trim_start().starts_with('{');
    let parsed: Result<Value, String> = if is_json {
        serde_json::from_str(&text).map_err(settings::parse_error_text)
    } else {
        settings::parse_yaml(&text)
    };
    match parsed {
        Ok(definitions) if definitions.is_object() => Ok(definitions),
        Ok(_) => Err(
            Failure::new(EX_DATAERR, format!("{file} does not contain definitions"))
                .why("expected an object with lists such as queues and exchanges")
                .next_step("run sluicectl definitions export to see the format"),
        ),
        Err(why) => Err(Failure::new(EX_DATAERR, format!("cannot parse {file}")).why(why)),
    }
}

/// Counts the objects in definitions: "2 queues, 1 binding".
pub(super) fn summarize_counts(definitions: &Value) -> String {
    let counts: Vec<_> = LISTS
        .iter()
        .filter_map(|(list, _)| {
            let count = definitions[*list].as_array()?.len();
            (count > 0).then(|| count_of(count, &list.replace('_', " ")))
        })
        .collect();
    if counts.is_empty() {
        "nothing".into()
    } else {
        counts.join(", ")
    }
}

/// Prints those differences between the broker and the file that `is_shown` selects, and returns their number.
fn diff(
    context: &CommandContext,
    in_file: &Value,
    is_shown: fn(&Difference) -> bool,
) -> Result<usize> {
    let mut on_broker = context.client()?.get(&path(context))?;
    if let Ok(caller) = context.client()?.get("/api/whoami") {
        comparison::omit_access_of_importer(&mut on_broker, in_file, &caller["name"]);
    }
    let mut differences = differences(&on_broker, &comparison::with_defaults(in_file), cell);
    differences.retain(is_shown);
    // RabbitMQ cannot plan an import.
    let plan = (!differences.is_empty()).then(|| {
        context
            .client()
            .ok()?
            .post(&path_below(context, "import-plan"), in_file)
            .ok()
    });
    if let Some(Ok(plan)) = plan.flatten().map(serde_json::from_value::<ImportPlan>) {
        differences.retain_mut(|found| comparison::confirm(found, &plan));
    }
    for (field, ours, theirs) in differences.iter_mut().flat_map(|found| &mut found.fields) {
        crate::redact::field(field, ours);
        crate::redact::field(field, theirs);
    }
    match context.format() {
        Format::Table => print(&differences.iter().map(difference_text).collect::<String>()),
        _ => {
            let rows: Vec<Value> = differences.iter().map(difference_json).collect();
            context.print_rows(
                &rows,
                &[("CHANGE", "change"), ("LIST", "list"), ("ITEM", "item")],
                "item",
            )?;
        }
    }
    if differences.is_empty() {
        context.print_status("no differences");
    }
    Ok(differences.len())
}

fn difference_text(found: &Difference) -> String {
    let mut text = format!("{} {} {}\n", found.sign, found.list, found.item);
    for (field, ours, theirs) in &found.fields {
        let (ours, theirs) = (cell(Some(ours)), cell(Some(theirs)));
        text.push_str(&format!("    {field}: {ours} -> {theirs}\n"));
    }
    text
}

fn difference_json(found: &Difference) -> Value {
    let change = match found.sign {
        '+' => "add",
        '~' => "change",
        _ => "only-here",
    };
    json!({"change": change, "list": found.list, "item": found.item, "fields": found.fields})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_marks_added_changed_and_broker_only_objects() {
        let ours = json!({
            "queues": [{"vhost": "/", "name": "a", "durable": true}, {"vhost": "/", "name": "old"}],
            "users": [{"name": "guest"}],
        });
        let theirs = json!({
            "queues": [{"vhost": "/", "name": "a", "durable": false}, {"vhost": "/", "name": "new"}],
        });
        let shown: String = differences(&ours, &theirs, cell)
            .iter()
            .map(difference_text)
            .collect();
        insta::assert_snapshot!(shown, @r"
        ~ queues / a
            durable: yes -> no
        + queues / new
        - queues / old
        ");
    }
}
