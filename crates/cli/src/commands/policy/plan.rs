//! Asks the broker what policy files would do, and applies them as one change.

use std::collections::BTreeSet;
use std::path::Path;

use broker_core::setting_table::{self, Unit};
use clap::ValueEnum;
use management_api::{ClientError, Consequence, api_path};
use serde_json::{Value, json};
use settings::PolicyFiles;

use crate::command_context::CommandContext;
use crate::commands::consent::{self, AcceptLoss, consequence_line};
use crate::escape;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::output::{bytes, cell, count_of, duration_ms};
use crate::terminal::print_error;
use crate::untyped::items;

/// How files reach the broker.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Owner {
    /// The broker reads them itself.
    Broker,
    /// `policy apply` sends them.
    Client,
}

/// What makes `plan` fail.
#[derive(Clone, Copy)]
pub(super) struct FailOn {
    pub(super) loss: bool,
    pub(super) warning: bool,
}

pub(super) fn has_warnings(file: &Path, count: usize) -> Failure {
    let what = format!("{} has {}", file.display(), count_of(count, "warnings"));
    Failure::new(EX_DATAERR, what).next_step("correct the files, or leave out --fail-on-warning")
}

fn post_plan(context: &CommandContext, files: &PolicyFiles, owner: Option<Owner>) -> Result<Value> {
    let query = match owner {
        Some(Owner::Broker) => "?owner=broker",
        Some(Owner::Client) => "?owner=client",
        None => "",
    };
    let path = format!("{}{query}", api_path(["policy-files", "plan"]));
    let plan = context.client()?.post(&path, &json!(files.state))?;
    if plan["set"] != json!(files.state.objects.name) {
        return Err(Failure::new(EX_DATAERR, "the broker has no named sets")
            .why("it runs a release before 0.6.0, and would ignore `name`")
            .next_step("finish its upgrade, or remove `name` from the files"));
    }
    Ok(plan)
}

/// Requests a plan. A password that is not available here counts as unchanged.
fn request(
    context: &CommandContext,
    file: &Path,
    mut files: PolicyFiles,
    owner: Option<Owner>,
) -> Result<Value> {
    let failed = |failure: Failure| failure.while_doing(&format!("plan {}", file.display()));
    if let Err(missing) = files.read_passwords() {
        print_error(&format!(
            "warning: not comparing {} that cannot be read here",
            count_of(missing.errors.len(), "passwords")
        ));
    }
    let mut owner = owner;
    let mut with_secrets = files.clone();
    let inserted = with_secrets.insert_link_secrets();
    // A broker reads the secrets of its own links itself, but gets those of a client's with the files.
    if owner.is_none() && with_secrets != files {
        let plan = post_plan(context, &files, None);
        if plan.as_ref().is_ok_and(|plan| plan["owner"] != "client") {
            return plan;
        }
        owner = Some(Owner::Client);
    }
    if matches!(owner, Some(Owner::Client)) {
        inserted.map_err(|why| missing_secrets(file, vec![why]))?;
        files = with_secrets;
    }
    post_plan(context, &files, owner).map_err(failed)
}

fn missing_secrets(file: &Path, errors: Vec<String>) -> Failure {
    Failure::new(
        EX_DATAERR,
        format!("cannot read the secrets of {}", file.display()),
    )
    .why_each(errors)
}

pub(super) fn plan(
    context: &CommandContext,
    file: &Path,
    files: PolicyFiles,
    owner: Option<Owner>,
    fail_on: FailOn,
) -> Result<()> {
    let file_warnings = files.warnings.len();
    let plan = request(context, file, files, owner)?;
    context.print_result(&plan, || plan_text(&plan))?;
    if owner.is_none() {
        context.print_status(match plan["owner"].as_str() {
            Some("client") => {
                "planned for `policy apply`; for the broker's own files, add --owner broker"
            }
            _ => "planned as the broker's own files; for `policy apply`, add --owner client",
        });
    }
    let losses = Vec::from_iter(
        consequences(&plan)
            .into_iter()
            .filter(|own| own.is_loss && !own.is_accepted),
    );
    if losses.iter().any(|loss| loss.accept_loss.is_some()) {
        context.print_status("this waits for consent; to give it in the files, add:");
        context.print_status("accept_loss:");
        for entry in losses.iter().filter_map(|own| own.accept_loss.as_ref()) {
            context.print_status(format!("  - {entry}"));
        }
    }
    if fail_on.loss && losses.iter().any(|loss| loss.accept_loss.is_none()) {
        let what = format!("{} would prune what other files may need", file.display());
        return Err(Failure::new(EX_DATAERR, what)
            .next_step("give each team's files a `name`, or apply them with --accept-loss"));
    }
    if fail_on.loss && !losses.is_empty() {
        let what = format!("{} would destroy stored messages", file.display());
        return Err(Failure::new(EX_DATAERR, what)
            .next_step("correct the files, or consent in them with `accept_loss`"));
    }
    let warnings = file_warnings
        + consequences(&plan)
            .iter()
            .filter(|own| own.is_warning)
            .count();
    if fail_on.warning && warnings > 0 {
        return Err(has_warnings(file, warnings));
    }
    Ok(())
}

pub(super) fn drift(
    context: &CommandContext,
    file: &Path,
    files: PolicyFiles,
    owner: Option<Owner>,
) -> Result<()> {
    let plan = request(context, file, files, owner)?;
    context.print_result(&plan, || changes_text(&plan))?;
    for warning in consequences(&plan).iter().filter(|own| own.is_warning) {
        print_error(&consequence_line(warning));
    }
    let differences: usize = ["objects", "policies", "kept"]
        .map(|key| items(&plan, key).len())
        .iter()
        .sum();
    if differences == 0 {
        context.print_status("no differences");
        return Ok(());
    }
    let next = match plan["owner"].as_str() {
        _ if differences == items(&plan, "kept").len() => {
            "applying the files leaves these as they are; follow the advice in each line".to_owned()
        }
        Some("client") => format!("sluicectl policy apply {}", file.display()),
        _ => "give the broker these files; if it has them, send it SIGHUP to apply them again"
            .to_owned(),
    };
    Err(Failure::new(
        EX_DATAERR,
        format!("{} found", count_of(differences, "differences")),
    )
    .next_step(next))
}

pub(super) fn apply(
    context: &CommandContext,
    file: &Path,
    mut files: PolicyFiles,
    accept_loss: &AcceptLoss,
) -> Result<()> {
    let unread = |error: settings::SettingsError| {
        missing_secrets(file, error.errors.iter().map(ToString::to_string).collect())
    };
    files.read_passwords().map_err(unread)?;
    files
        .insert_link_secrets()
        .map_err(|why| missing_secrets(file, vec![why]))?;
    if files.state.objects.name.is_some() {
        // A broker that ignores the name would prune the objects of the files that have none.
        post_plan(context, &files, Some(Owner::Client))
            .map_err(|failure| failure.while_doing(&format!("apply {}", file.display())))?;
    }
    let path = accept_loss.add_to(context, &api_path(["policy-files", "apply"]));
    let plan = context
        .client()?
        .post(&path, &json!(files.state))
        .map_err(|error| match error {
            ClientError::NeedsConsent(needed) => {
                consent::refusal_of(&needed.preview, &format!("apply {}", file.display()))
            }
            other => Failure::from(other).while_doing(&format!("apply {}", file.display())),
        })?;
    let text = changes_text(&plan) + &adoption_text(&plan);
    if text.is_empty() {
        context.print_status("nothing to change");
    }
    context.print_result(&plan, || text + &consequences_text(&plan))
}

fn plan_text(plan: &Value) -> String {
    match changes_text(plan) + &adoption_text(plan) {
        text if text.is_empty() => "nothing would change\n".to_owned() + &consequences_text(plan),
        text => text + &consequences_text(plan),
    }
}

fn adoption_text(plan: &Value) -> String {
    match plan["to_adopt"].as_u64() {
        Some(count @ 1..) => format!("= adopts {}\n", count_of(count, "existing objects")),
        _ => String::new(),
    }
}

fn consequences(plan: &Value) -> Vec<Consequence> {
    serde_json::from_value(plan["consequences"].clone()).unwrap_or_default()
}

fn consequences_text(plan: &Value) -> String {
    let lines = String::from_iter(
        consequences(plan)
            .iter()
            .map(|own| format!("  {}\n", consequence_line(own))),
    );
    if lines.is_empty() {
        lines
    } else {
        format!("\nconsequences:\n{lines}")
    }
}

fn object_name(object: &Value) -> String {
    let name = format!(
        "{} {}",
        cell(object.get("kind")).replace('_', " "),
        cell(object.get("name"))
    );
    match &object["vhost"] {
        Value::Null => name,
        vhost => format!("{name} in vhost {}", cell(Some(vhost))),
    }
}

/// Lists the objects that would change, and those that differ but stay.
fn changes_text(plan: &Value) -> String {
    let mut text = String::new();
    for object in items(plan, "objects") {
        let sign = match object["change"].as_str() {
            Some("add") => '+',
            Some("remove") => '-',
            _ => '~',
        };
        text.push_str(&format!("{sign} {}\n", object_name(object)));
        for field in items(object, "fields") {
            let (before, after) = (format_value(&field["from"]), format_value(&field["to"]));
            text.push_str(&format!(
                "    {}: {before} -> {after}\n",
                cell(field.get("field"))
            ));
        }
    }
    for policy in items(plan, "policies") {
        let (from, to) = (&policy["from"], &policy["to"]);
        let sign = match (from.is_null(), to.is_null()) {
            (true, _) => '+',
            (_, true) => '-',
            _ => '~',
        };
        let kind = match policy["scope"].as_str() {
            Some("operator") => "operator policy",
            _ => "policy",
        };
        let (name, vhost) = (cell(policy.get("name")), cell(policy.get("vhost")));
        text.push_str(&format!("{sign} {kind} {name} in vhost {vhost}\n"));
        if sign == '~' && from == to {
            text.push_str("    will be managed by a policy file\n");
        }
        for (field, before, after) in fields_that_differ(from, to) {
            text.push_str(&format!("    {field}: {before} -> {after}\n"));
        }
    }
    for (kind, key) in [("queue", "queues"), ("exchange", "exchanges")] {
        for object in items(plan, key) {
            let (name, vhost) = (cell(object.get("name")), cell(object.get("vhost")));
            text.push_str(&format!("~ {kind} {name} in vhost {vhost}\n"));
            for (label, key) in [("policy", "policy"), ("operator policy", "operator_policy")] {
                let (before, after) = (&object[key][0], &object[key][1]);
                if before != after {
                    let (before, after) = (format_value(before), format_value(after));
                    text.push_str(&format!("    {label}: {before} -> {after}\n"));
                }
            }
            for value in items(object, "values") {
                let key = cell(value.get("key"));
                let (before, after) = (
                    format_setting(&key, &value["from"]),
                    format_setting(&key, &value["to"]),
                );
                text.push_str(&format!("    {key}: {before} -> {after}\n"));
            }
        }
    }
    for object in items(plan, "kept") {
        text.push_str(&format!(
            "! {}: {}\n",
            object_name(object),
            cell(object.get("reason"))
        ));
    }
    text
}

/// Returns the fields and the keys of the definition that differ between two policies, in the units of a
/// file. Empty unless both exist.
pub(super) fn fields_that_differ(from: &Value, to: &Value) -> Vec<(String, String, String)> {
    let (Some(before), Some(after)) = (from.as_object(), to.as_object()) else {
        return Vec::new();
    };
    let in_file = |key: &str, value: &Value| match (value.as_i64(), setting_table::find(key)) {
        (Some(number), Some(setting)) => {
            format_value(&json!(settings::with_unit(setting.unit, number.into())))
        }
        _ => format_value(value),
    };
    let mut found = Vec::new();
    for key in BTreeSet::from_iter(before.keys().chain(after.keys())) {
        let (before, after) = (&from[key.as_str()], &to[key.as_str()]);
        if key == "definition" && before.is_object() && after.is_object() {
            found.extend(fields_that_differ(before, after));
        } else if before != after {
            found.push((escape::line(key), in_file(key, before), in_file(key, after)));
        }
    }
    found
}

pub(super) fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "none".into(),
        Value::String(text) => escape::line(text),
        other => other.to_string(),
    }
}

/// Formats the value of a queue setting with its unit.
pub(super) fn format_setting(key: &str, value: &Value) -> String {
    match (
        value.as_u64(),
        setting_table::find(key).and_then(|setting| setting.unit),
    ) {
        (Some(count), Some(Unit::Bytes)) => format!("{count} ({})", bytes(count)),
        (Some(ms), Some(Unit::Milliseconds)) => format!("{ms} ({})", duration_ms(ms)),
        _ => format_value(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_shows_old_and_new_values() {
        let plan = json!({
            "policies": [
                {"vhost": "/", "scope": "user", "name": "limit",
                 "from": {"pattern": "^q", "priority": 0, "definition": {"capacity": 1024, "overflow": "drop-head"}},
                 "to": {"pattern": "^q", "priority": 3, "definition": {"expires": 2_592_000_000_u64, "overflow": "drop-head"}}},
                {"vhost": "/", "scope": "operator", "name": "cap", "from": null, "to": {}},
            ],
            "queues": [{"vhost": "/", "name": "q", "policy": ["limit", "limit"],
                        "operator_policy": [null, "cap"],
                        "values": [{"key": "max-length", "from": null, "to": 7}]}],
            "exchanges": [],
        });
        insta::assert_snapshot!(plan_text(&plan), @r"
        ~ policy limit in vhost /
            capacity: 1KiB -> none
            expires: none -> 30d
            priority: 0 -> 3
        + operator policy cap in vhost /
        ~ queue q in vhost /
            operator policy: none -> cap
            max-length: none -> 7
        ");
        assert_eq!(plan_text(&json!({})), "nothing would change\n");
    }
}
