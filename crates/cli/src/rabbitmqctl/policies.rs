//! Commands for policies and runtime parameters.

use management_api::api_path;
use serde_json::{Value, json};

use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, EX_UNAVAILABLE, Failure, Result, optional};
use crate::untyped::string;

use super::command_line::CommandLine;
use super::lists::fetch;
use super::rows::{self, Field};

/// Policies or operator policies, with the API path segment and the nouns used in messages.
#[derive(Clone, Copy)]
pub(super) struct PolicyKind {
    path: &'static str,
    singular: &'static str,
    plural: &'static str,
}

pub(super) const POLICY: PolicyKind = PolicyKind {
    path: "policies",
    singular: "policy",
    plural: "policies",
};
pub(super) const OPERATOR: PolicyKind = PolicyKind {
    path: "operator-policies",
    singular: "operator policy override",
    plural: "operator policy overrides",
};

pub(super) fn set(
    context: &CommandContext,
    command_line: &CommandLine,
    policy_kind: PolicyKind,
) -> Result<()> {
    let [name, pattern, definition] =
        command_line.exact_arguments(["name", "pattern", "definition"])?;
    let vhost = command_line.vhost();
    let priority = command_line.option("priority").unwrap_or("0");
    let noun = policy_kind.singular;
    command_line.banner(&format!(
        "Setting {noun} \"{name}\" for pattern \"{pattern}\" to \"{definition}\" with priority \
         \"{priority}\" for vhost \"{vhost}\" ..."
    ));
    let number: i64 = priority
        .parse()
        .map_err(|_| Failure::usage(format!("priority '{priority}' is not an integer")))?;
    let body = json!({
        "pattern": pattern,
        "definition": crate::arguments::json_object(definition)?,
        "priority": number,
        "apply-to": command_line.option("apply-to").unwrap_or("all"),
    });
    context
        .client()?
        .put(&api_path([policy_kind.path, vhost, name]), &body)?;
    Ok(())
}

pub(super) fn clear(
    context: &CommandContext,
    command_line: &CommandLine,
    policy_kind: PolicyKind,
) -> Result<()> {
    let [name] = command_line.exact_arguments(["name"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Clearing {} \"{name}\" on vhost \"{vhost}\" ...",
        policy_kind.singular
    ));
    delete(context, &api_path([policy_kind.path, vhost, name]))
}

fn delete(context: &CommandContext, path: &str) -> Result<()> {
    // rabbitmq: its tools treat policies as parameters
    optional(context.client()?.delete(path))?.ok_or_else(|| {
        Failure::new(EX_UNAVAILABLE, "Parameter does not exist").next_step("list_policies")
    })
}

const FIELDS: [Field; 6] = [
    ("vhost", "vhost"),
    ("name", "name"),
    ("pattern", "pattern"),
    ("apply-to", "apply-to"),
    ("definition", "definition"),
    ("priority", "priority"),
];

fn show(command_line: &CommandLine, policies: Vec<Value>) -> Result<()> {
    rows::show(
        command_line,
        &with_json_as_text("definition", policies),
        &FIELDS,
    )
}

/// Replaces a field, such as a definition or a value, by a string that holds its JSON.
// rabbitmq: this also applies to `--formatter json`
fn with_json_as_text(field: &str, mut rows: Vec<Value>) -> Vec<Value> {
    for row in &mut rows {
        row[field] = json!(row[field].to_string());
    }
    rows
}

pub(super) fn list(
    context: &CommandContext,
    command_line: &CommandLine,
    policy_kind: PolicyKind,
) -> Result<()> {
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Listing {} for vhost \"{vhost}\" ...",
        policy_kind.plural
    ));
    show(
        command_line,
        fetch(context, &api_path([policy_kind.path, vhost]))?,
    )
}

pub(super) fn matching(
    context: &CommandContext,
    command_line: &CommandLine,
    policy_kind: PolicyKind,
) -> Result<()> {
    let [object] = command_line.exact_arguments(["name"])?;
    let vhost = command_line.vhost();
    let kind = command_line.option("object-type").unwrap_or("queue");
    command_line.banner(&format!(
        "Listing {} that match {kind} '{object}' in vhost '{vhost}' ...",
        policy_kind.plural
    ));
    let collection = if kind == "exchange" {
        "exchanges"
    } else {
        "queues"
    };
    let Some(found) = optional(
        context
            .client()?
            .get(&api_path([collection, vhost, object])),
    )?
    else {
        let what = format!("{kind} '{object}' was not found in virtual host '{vhost}'");
        return Err(Failure::new(EX_DATAERR, what).next_step("list_queues"));
    };
    let applies = |policy: &Value| {
        let pattern = string(policy, "pattern");
        let regex = fancy_regex::Regex::new(&broker_core::pattern::translate_pcre(pattern));
        let fits = match (kind, policy["apply-to"].as_str()) {
            (_, Some("all")) => true,
            ("exchange", Some("exchanges")) => true,
            ("queue", Some("queues")) => true,
            ("queue", Some("classic_queues")) => found["type"] == "classic",
            ("queue", Some("quorum_queues")) => found["type"] == "quorum",
            ("queue", Some("streams")) => found["type"] == "stream",
            _ => false,
        };
        fits && regex.is_ok_and(|regex| regex.is_match(object).unwrap_or(false))
    };
    let mut policies = fetch(context, &api_path([policy_kind.path, vhost]))?;
    policies.retain(applies);
    let priority = |policy: &Value| policy["priority"].as_f64().unwrap_or_default();
    policies.sort_by(|one, other| priority(other).total_cmp(&priority(one)));
    show(command_line, policies)
}

pub(super) fn set_parameter(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [component, name, value] =
        command_line.exact_arguments(["component_name", "name", "value"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Setting runtime parameter \"{name}\" for component \"{component}\" to \"{value}\" in vhost \"{vhost}\" ..."
    ));
    let value: Value = serde_json::from_str(value)?;
    let path = api_path(["parameters", component, vhost, name]);
    context.client()?.put(&path, &json!({"value": value}))?;
    Ok(())
}

pub(super) fn clear_parameter(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [component, name] = command_line.exact_arguments(["component_name", "name"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Clearing runtime parameter \"{name}\" for component \"{component}\" on vhost \"{vhost}\" ..."
    ));
    delete(context, &api_path(["parameters", component, vhost, name]))
}

pub(super) fn list_parameters(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Listing runtime parameters for vhost \"{vhost}\" ..."
    ));
    let mut rows = fetch(context, "/api/parameters")?;
    rows.retain(|row| row["vhost"] == vhost);
    let fields = [
        ("component", "component"),
        ("name", "name"),
        ("value", "value"),
    ];
    rows::show(command_line, &with_json_as_text("value", rows), &fields)
}

pub(super) fn set_global_parameter(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [name, value] = command_line.exact_arguments(["name", "value"])?;
    command_line.banner(&format!(
        "Setting global runtime parameter \"{name}\" to \"{value}\" ..."
    ));
    let value: Value = serde_json::from_str(value)?;
    let path = api_path(["global-parameters", name]);
    context.client()?.put(&path, &json!({"value": value}))?;
    Ok(())
}

pub(super) fn clear_global_parameter(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [name] = command_line.exact_arguments(["name"])?;
    command_line.banner(&format!("Clearing global runtime parameter \"{name}\" ..."));
    delete(context, &api_path(["global-parameters", name]))
}

pub(super) fn list_global_parameters(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    command_line.banner("Listing global runtime parameters ...");
    let fields = [("name", "name"), ("value", "value")];
    let rows = fetch(context, "/api/global-parameters")?;
    rows::show(command_line, &with_json_as_text("value", rows), &fields)
}
