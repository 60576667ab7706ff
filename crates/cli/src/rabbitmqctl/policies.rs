//! Commands for policies and runtime parameters.

use management_api::api_path;
use serde_json::{Map, Value, json};

use crate::command_context::CommandContext;
use crate::commands::delete::is_not_found;
use crate::commands::doctor::warn_if_unsupported;
use crate::failure::{EX_DATAERR, EX_UNAVAILABLE, Failure, Result};

use super::command_line::CommandLine;
use super::lists::fetch;
use super::rows::{self, Field};
use super::{Handler, HandlerTable};

pub(super) const VERBS: HandlerTable = &[
    ("set_policy", set_policy as Handler),
    ("clear_policy", clear_policy),
    ("list_policies", list_policies),
    ("set_operator_policy", set_operator_policy),
    ("clear_operator_policy", clear_operator_policy),
    ("list_operator_policies", list_operator_policies),
    ("list_policies_that_match", list_policies_that_match),
    (
        "list_operator_policies_that_match",
        list_operator_policies_that_match,
    ),
    ("set_parameter", set_parameter),
    ("clear_parameter", clear_parameter),
    ("list_parameters", list_parameters),
    ("set_global_parameter", set_global_parameter),
    ("clear_global_parameter", clear_global_parameter),
    ("list_global_parameters", list_global_parameters),
];

/// Policies or operator policies, with the API path segment and the nouns used in messages.
#[derive(Clone, Copy)]
struct PolicyKind {
    path: &'static str,
    singular: &'static str,
    plural: &'static str,
}

const POLICY: PolicyKind = PolicyKind {
    path: "policies",
    singular: "policy",
    plural: "policies",
};
const OPERATOR: PolicyKind = PolicyKind {
    path: "operator-policies",
    singular: "operator policy override",
    plural: "operator policy overrides",
};

fn set(shell: &CommandContext, asked: &CommandLine, sort: PolicyKind) -> Result<()> {
    let [name, pattern, definition] = asked.exact_arguments(["name", "pattern", "definition"])?;
    let vhost = asked.vhost();
    let priority = asked.option("priority").unwrap_or("0");
    let word = sort.singular;
    asked.banner(&format!(
        "Setting {word} \"{name}\" for pattern \"{pattern}\" to \"{definition}\" with priority \
         \"{priority}\" for vhost \"{vhost}\" ..."
    ));
    let number: i64 = priority
        .parse()
        .map_err(|_| Failure::usage(format!("priority '{priority}' is not an integer")))?;
    let body = json!({
        "pattern": pattern,
        "definition": crate::arguments::json_object(definition)?,
        "priority": number,
        "apply-to": asked.option("apply-to").unwrap_or("all"),
    });
    shell
        .client()?
        .put(&api_path([sort.path, vhost, name]), &body)?;
    Ok(())
}

fn clear(shell: &CommandContext, asked: &CommandLine, sort: PolicyKind) -> Result<()> {
    let [name] = asked.exact_arguments(["name"])?;
    let vhost = asked.vhost();
    asked.banner(&format!(
        "Clearing {} \"{name}\" on vhost \"{vhost}\" ...",
        sort.singular
    ));
    delete(shell, &api_path([sort.path, vhost, name]))
}

fn delete(shell: &CommandContext, path: &str) -> Result<()> {
    match shell.client()?.delete(path) {
        Ok(()) => Ok(()),
        // rabbitmq: its tools treat policies as parameters
        Err(error) if is_not_found(&error) => {
            Err(Failure::new(EX_UNAVAILABLE, "Parameter does not exist").next_step("list_policies"))
        }
        Err(error) => Err(error.into()),
    }
}

const FIELDS: [&Field; 6] = [
    &("vhost", "vhost"),
    &("name", "name"),
    &("pattern", "pattern"),
    &("apply-to", "apply-to"),
    &("definition", "definition"),
    &("priority", "priority"),
];

fn show(asked: &CommandLine, policies: Vec<Value>) -> Result<()> {
    rows::show(asked, &with_json_as_text("definition", policies), &FIELDS)
}

/// Replaces a field, such as a definition or a value, by a string that holds its JSON.
// rabbitmq: this also applies to `--formatter json`
fn with_json_as_text(field: &str, mut rows: Vec<Value>) -> Vec<Value> {
    for row in &mut rows {
        row[field] = json!(row[field].to_string());
    }
    rows
}

fn list(shell: &CommandContext, asked: &CommandLine, sort: PolicyKind) -> Result<()> {
    let vhost = asked.vhost();
    asked.banner(&format!(
        "Listing {} for vhost \"{vhost}\" ...",
        sort.plural
    ));
    show(asked, fetch(shell, &api_path([sort.path, vhost]))?)
}

fn matching(shell: &CommandContext, asked: &CommandLine, sort: PolicyKind) -> Result<()> {
    let [object] = asked.exact_arguments(["name"])?;
    let vhost = asked.vhost();
    let kind = asked.option("object-type").unwrap_or("queue");
    asked.banner(&format!(
        "Listing {} that match {kind} '{object}' in vhost '{vhost}' ...",
        sort.plural
    ));
    let place = if kind == "exchange" {
        "exchanges"
    } else {
        "queues"
    };
    let found = match shell.client()?.get(&api_path([place, vhost, object])) {
        Ok(found) => found,
        Err(error) if is_not_found(&error) => {
            let what = format!("{kind} '{object}' was not found in virtual host '{vhost}'");
            return Err(Failure::new(EX_DATAERR, what).next_step("list_queues"));
        }
        Err(error) => return Err(error.into()),
    };
    let is_for = |policy: &Value| {
        let pattern = policy["pattern"].as_str().unwrap_or_default();
        let regex = fancy_regex::Regex::new(pattern);
        let fits = match (kind, policy["apply-to"].as_str()) {
            (_, Some("all")) => true,
            ("exchange", Some("exchanges")) => true,
            ("queue", Some("queues")) => true,
            ("queue", Some("classic_queues")) => found["type"] == "classic",
            ("queue", Some("quorum_queues")) => found["type"] == "quorum",
            _ => false,
        };
        fits && regex.is_ok_and(|regex| regex.is_match(object).unwrap_or(false))
    };
    let mut policies = fetch(shell, &api_path([sort.path, vhost]))?;
    policies.retain(is_for);
    policies.sort_by_key(|policy| std::cmp::Reverse(policy["priority"].as_i64()));
    show(asked, policies)
}

fn set_policy(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    set(shell, asked, POLICY)
}

fn clear_policy(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    clear(shell, asked, POLICY)
}

fn list_policies(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    list(shell, asked, POLICY)
}

fn list_policies_that_match(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    matching(shell, asked, POLICY)
}

fn set_operator_policy(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    set(shell, asked, OPERATOR)
}

fn clear_operator_policy(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    clear(shell, asked, OPERATOR)
}

fn list_operator_policies(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    list(shell, asked, OPERATOR)
}

fn list_operator_policies_that_match(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    matching(shell, asked, OPERATOR)
}

fn set_parameter(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [component, name, value] = asked.exact_arguments(["component_name", "name", "value"])?;
    let vhost = asked.vhost();
    asked.banner(&format!(
        "Setting runtime parameter \"{name}\" for component \"{component}\" to \"{value}\" in vhost \"{vhost}\" ..."
    ));
    let value: Value = serde_json::from_str(value)?;
    let path = api_path(["parameters", component, vhost, name]);
    shell.client()?.put(&path, &json!({"value": value}))?;
    warn_if_unsupported(component, vhost, name);
    Ok(())
}

fn clear_parameter(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [component, name] = asked.exact_arguments(["component_name", "name"])?;
    let vhost = asked.vhost();
    asked.banner(&format!(
        "Clearing runtime parameter \"{name}\" for component \"{component}\" on vhost \"{vhost}\" ..."
    ));
    delete(shell, &api_path(["parameters", component, vhost, name]))
}

fn list_parameters(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let vhost = asked.vhost();
    asked.banner(&format!(
        "Listing runtime parameters for vhost \"{vhost}\" ..."
    ));
    let mut rows = fetch(shell, "/api/parameters")?;
    rows.retain(|row| row["vhost"] == vhost);
    let fields: [&Field; 3] = [
        &("component", "component"),
        &("name", "name"),
        &("value", "value"),
    ];
    rows::show(asked, &with_json_as_text("value", rows), &fields)
}

fn set_global_parameter(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [name, value] = asked.exact_arguments(["name", "value"])?;
    asked.banner(&format!(
        "Setting global runtime parameter \"{name}\" to \"{value}\" ..."
    ));
    let value: Value = serde_json::from_str(value)?;
    let body = Map::from_iter([("value".to_owned(), value)]);
    shell
        .client()?
        .put(&api_path(["global-parameters", name]), &body.into())?;
    Ok(())
}

fn clear_global_parameter(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    let [name] = asked.exact_arguments(["name"])?;
    asked.banner(&format!("Clearing global runtime parameter \"{name}\" ..."));
    delete(shell, &api_path(["global-parameters", name]))
}

fn list_global_parameters(shell: &CommandContext, asked: &CommandLine) -> Result<()> {
    asked.banner("Listing global runtime parameters ...");
    let fields: [&Field; 2] = [&("name", "name"), &("value", "value")];
    let rows = fetch(shell, "/api/global-parameters")?;
    rows::show(asked, &with_json_as_text("value", rows), &fields)
}
