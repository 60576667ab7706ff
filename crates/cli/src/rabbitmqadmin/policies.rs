//! Commands for policies and operator policies. They send the requests that `rabbitmqadmin` sends,
//! so no change needs a consent.

use management_api::encoded;
use serde_json::{Map, Value, json};

use crate::arguments::settings_object;
use crate::command_context::CommandContext;
use crate::failure::{Failure, Result};
use crate::object_kinds::ObjectKind;
use crate::terminal::print_error;
use crate::untyped::string;

use super::command_line::CommandLine;
use super::{lists, objects};

/// How much higher the priority of an override is than that of its original.
const OVERRIDE_PRIORITY_STEP: i64 = 100;
/// The highest priority that a blanket policy gets.
const BLANKET_PRIORITY_MAX: i64 = -20;
/// The kinds of queue, as `apply-to` names them without the final `s`.
const QUEUE_KINDS: [&str; 3] = ["classic_queue", "quorum_queue", "stream"];

/// Returns the kind of policy that the command's name refers to.
pub(super) fn kind(line: &CommandLine) -> ObjectKind {
    if line.name.contains("operator_") {
        ObjectKind::OperatorPolicies
    } else {
        ObjectKind::Policies
    }
}

fn list_path(context: &CommandContext, line: &CommandLine) -> String {
    kind(line).list_path(Some(context.vhost()), "")
}

fn path(context: &CommandContext, line: &CommandLine, name: &str) -> String {
    format!("{}/{}", list_path(context, line), encoded(name))
}

fn read(context: &CommandContext, line: &CommandLine, name: &str) -> Result<Value> {
    let policy = context.client()?.get(&path(context, line, name));
    policy.map_err(|error| Failure::from(error).while_doing(&format!("read policy '{name}'")))
}

fn write(context: &CommandContext, line: &CommandLine, name: &str, policy: &Value) -> Result<()> {
    let written = context.client()?.put(&path(context, line, name), policy);
    let failed = |error| Failure::from(error).while_doing(&format!("declare policy '{name}'"));
    written.map(drop).map_err(failed)
}

fn definition(line: &CommandLine) -> Result<Map<String, Value>> {
    settings_object(line.get("definition"), &[])
}

pub(super) fn declare(context: &CommandContext, line: &CommandLine) -> Result<()> {
    // Version 1 leaves the default to the broker. Version 2 has none, so that of `sluicectl` applies.
    let target = if line.is_version_1 { "all" } else { "queues" };
    let policy = json!({
        "pattern": line.get("pattern").unwrap_or(".*"),
        "apply-to": line.get("apply-to").unwrap_or(target),
        "priority": line.number::<i64>("priority")?.unwrap_or_default(),
        "definition": definition(line)?,
    });
    write(context, line, line.text("name"), &policy)
}

/// Declares a policy for all names, below every other policy of the virtual host.
pub(super) fn declare_blanket(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let policies = lists::fetch(context, &list_path(context, line))?;
    let others = policies.iter();
    let others = others.filter(|policy| policy["name"] != line.text("name"));
    let below = others.map(|policy| priority(policy).saturating_sub(1));
    let lowest = below.fold(BLANKET_PRIORITY_MAX, i64::min);
    declare(context, &line.with("priority", &lowest.to_string()))
}

/// Declares a copy of a policy with further keys and a higher priority.
pub(super) fn declare_override(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let original = line.text("name");
    let default_name = format!("overrides.{original}");
    let name = line.get("override-name").unwrap_or(&default_name);
    let mut policy = read(context, line, original)?;
    policy["name"] = json!(name);
    policy["priority"] = json!(priority(&policy).saturating_add(OVERRIDE_PRIORITY_STEP));
    for (key, value) in definition(line)? {
        policy["definition"][key] = value;
    }
    write(context, line, name, &policy)
}

fn priority(policy: &Value) -> i64 {
    policy["priority"].as_i64().unwrap_or_default()
}

pub(super) fn patch(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let changes = definition(line)?;
    edit(context, line, |keys| keys.extend(changes.clone()))
}

pub(super) fn update_key(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let value: Value = serde_json::from_str(line.text("new-value"))?;
    edit(context, line, |keys| {
        keys.insert(line.text("definition-key").to_owned(), value.clone());
    })
}

pub(super) fn delete_keys(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let unwanted: Vec<&str> = line.text("definition-keys").split(',').collect();
    edit(context, line, |keys| {
        keys.retain(|key, _| !unwanted.contains(&key.as_str()));
    })
}

/// Changes the definition of the policy that `--name` names, or else of all in the virtual host.
fn edit(
    context: &CommandContext,
    line: &CommandLine,
    change: impl Fn(&mut Map<String, Value>),
) -> Result<()> {
    let policies = match line.get("name") {
        Some(name) => vec![read(context, line, name)?],
        None => lists::fetch(context, &list_path(context, line))?,
    };
    for mut policy in policies {
        let name = string(&policy, "name").to_owned();
        let before = policy["definition"]
            .as_object()
            .cloned()
            .unwrap_or_default();
        let mut keys = before.clone();
        change(&mut keys);
        if keys == before {
            continue;
        }
        if keys.is_empty() && !line.has("name") {
            print_error(&format!("skipped policy '{name}': no key would be left"));
            continue;
        }
        policy["definition"] = Value::Object(keys);
        write(context, line, &name, &policy)?;
    }
    Ok(())
}

pub(super) fn delete(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let path = path(context, line, line.text("name"));
    objects::delete(context.client()?, line, &path)
}

/// Lists the policies of the virtual host that can apply to a kind of object, and to `--name`.
pub(super) fn list_in(context: &CommandContext, line: &CommandLine) -> Result<()> {
    let given = line.get("type").or(line.get("apply-to")).unwrap_or("all");
    let target = given.trim_suffix('s');
    if !matches!(target, "all" | "queue" | "exchange") && !QUEUE_KINDS.contains(&target) {
        return Err(line.refusal(&format!("does not know objects of the kind '{given}'")));
    }
    let mut policies = lists::fetch(context, &list_path(context, line))?;
    policies.retain(|policy| {
        let fits = match string(policy, "apply-to").trim_suffix('s') {
            "all" => true,
            "queue" => target != "exchange",
            other => target == "all" || target == other,
        };
        fits && line.get("name").is_none_or(|name| is_match(policy, name))
    });
    lists::show(context, line, kind(line), &policies);
    Ok(())
}

fn is_match(policy: &Value, name: &str) -> bool {
    let pattern = broker_core::pattern::translate_pcre(string(policy, "pattern"));
    fancy_regex::Regex::new(&pattern).is_ok_and(|regex| regex.is_match(name).unwrap_or(false))
}
