//! `sluicectl policy`: validates policy files offline, compares them with a broker and applies
//! them.
//!
//! Files are parsed with the same code as in the broker, so a file that is valid here is valid
//! there.

mod change;
mod setting_table;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use management_api::{ExplainedSettings, SettingHints, api_path};
use serde_json::{Value, json};

pub(super) use self::change::Change;
use super::queue::QueueArgument;
use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::output::{cell, count_of, unescaped};
use crate::terminal::print;
use crate::untyped::{elements, items};

/// Check, compare and apply policy files.
#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Validate a policy file without contacting a broker.
    Check {
        /// Policy file (FILE.d next to it is read too), or a directory of *.yaml files.
        file: PathBuf,
    },
    /// Show what would change if these were the broker's policy files, without changing anything.
    Plan {
        /// Policy file (FILE.d next to it is read too), or a directory of *.yaml files.
        file: PathBuf,
    },
    /// Create or update the file's policies on the broker in a single request.
    Apply {
        /// Policy file (FILE.d next to it is read too), or a directory of *.yaml files.
        file: PathBuf,
        /// Also delete policies that are not in the file, in the virtual hosts it names and in
        /// --vhost.
        #[arg(long)]
        prune: bool,
    },
    /// Compare the broker's policies with a file; exit with code 65 if they differ.
    Drift {
        /// Policy file (FILE.d next to it is read too), or a directory of *.yaml files.
        file: PathBuf,
    },
    /// Show a queue's policies and the source of each effective setting.
    Why(QueueArgument),
}

impl Policy {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        match self {
            Self::Check { file } => check(context, file),
            Self::Plan { file } => plan(context, file),
            Self::Apply { file, prune } => apply(context, file, *prune),
            Self::Drift { file } => drift(context, file),
            Self::Why(queue) => why(context, queue),
        }
    }
}

/// The contents of policy files, as API JSON.
struct DesiredPolicies {
    /// The policies in the serialized form of `broker-core`, which the plan request takes.
    policies: Value,
    defaults: Value,
    /// The normalized policies, for comparing with the broker's.
    by_key: BTreeMap<PolicyId, Value>,
    vhosts: BTreeSet<String>,
    /// A message for each file that states nothing.
    blank_files: Vec<String>,
}

/// Identifies a policy by its API collection, vhost and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PolicyId {
    list: &'static str,
    vhost: String,
    name: String,
}

impl PolicyId {
    fn describe(&self) -> String {
        let kind = match self.list {
            USER => "policy",
            _ => "operator policy",
        };
        escape::line(&format!("{kind} {} in vhost {}", self.name, self.vhost))
    }
}

/// The API collections of policies and of operator policies.
const USER: &str = "policies";
const OPERATOR: &str = "operator-policies";

fn read(file: &Path) -> Result<DesiredPolicies> {
    let files = settings::load_policies(file).map_err(|error| {
        let errors: Vec<String> = error.errors.iter().map(ToString::to_string).collect();
        Failure::new(EX_DATAERR, format!("{} is not valid", file.display()))
            .why_each(errors)
            .next_step("see config/policies.yaml for all supported keys")
    })?;
    Ok(DesiredPolicies::new(
        serde_json::to_value(files.policies)?,
        serde_json::to_value(files.defaults)?,
        files.blank_files.iter().map(ToString::to_string).collect(),
    ))
}

impl DesiredPolicies {
    fn new(policies: Value, defaults: Value, blank_files: Vec<String>) -> Self {
        let by_key: BTreeMap<PolicyId, Value> = elements(&policies)
            .iter()
            .map(|entry| {
                let list = match entry["scope"].as_str() {
                    Some("operator") => OPERATOR,
                    _ => USER,
                };
                let policy = &entry["policy"];
                let key = PolicyId {
                    list,
                    vhost: unescaped(entry.get("vhost")),
                    name: unescaped(policy.get("name")),
                };
                (key, normalize(policy))
            })
            .collect();
        let of_defaults = elements(&defaults)
            .iter()
            .map(|entry| unescaped(entry.get("vhost")));
        let vhosts = by_key.keys().map(|key| key.vhost.clone());
        Self {
            vhosts: vhosts.chain(of_defaults).collect(),
            policies,
            defaults,
            by_key,
            blank_files,
        }
    }

    fn summary(&self) -> String {
        let defaults = elements(&self.defaults).len();
        let policies = self.by_key.len();
        format!(
            "{}, defaults for {}",
            count_of(policies, "policies"),
            count_of(defaults, "virtual hosts")
        )
    }
}

/// Returns the fields of a policy that are compared, with defaults filled in.
fn normalize(policy: &Value) -> Value {
    let or = |key: &str, default: Value| match &policy[key] {
        Value::Null => default,
        value => value.clone(),
    };
    json!({
        "pattern": policy["pattern"],
        "apply-to": or("apply-to", "all".into()),
        "definition": policy["definition"],
        "priority": or("priority", 0.into()),
    })
}

fn check(context: &CommandContext, file: &Path) -> Result<()> {
    let wanted = read(file)?;
    context.print_status(format!("{} is valid: {}", file.display(), wanted.summary()));
    Ok(())
}

fn plan(context: &CommandContext, file: &Path) -> Result<()> {
    let wanted = read(file)?;
    let body = json!({"policies": wanted.policies, "defaults": wanted.defaults});
    let plan = context
        .client()?
        .post(&api_path(["policy-files", "plan"]), &body)
        .map_err(|error| Failure::from(error).while_doing(&format!("plan {}", file.display())))?;
    context.print_result(&plan, || plan_text(&plan))
}

fn plan_text(plan: &Value) -> String {
    let mut text = String::new();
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
                let (before, after) = (format_value(&value["from"]), format_value(&value["to"]));
                text.push_str(&format!("    {key}: {before} -> {after}\n"));
            }
        }
    }
    if text.is_empty() {
        text.push_str("nothing would change\n");
    }
    text
}

/// Returns the fields that differ between two policies. Empty unless both exist.
fn fields_that_differ(from: &Value, to: &Value) -> Vec<(String, String, String)> {
    let (Some(before), Some(after)) = (from.as_object(), to.as_object()) else {
        return Vec::new();
    };
    let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    keys.into_iter()
        .map(|key| (key, &from[key.as_str()], &to[key.as_str()]))
        .filter(|(_, before, after)| before != after)
        .map(|(key, before, after)| (key.clone(), format_value(before), format_value(after)))
        .collect()
}

fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "none".into(),
        Value::String(text) => escape::line(text),
        other => other.to_string(),
    }
}

/// A policy that differs between the file and the broker.
struct PolicyDrift {
    key: PolicyId,
    /// The broker's version.
    on_broker: Option<Value>,
    /// The file's version.
    in_file: Option<Value>,
    /// Whether the broker's version comes from the broker's own policy files.
    is_file_managed: bool,
}

impl PolicyDrift {
    fn change(&self) -> &'static str {
        match (&self.on_broker, &self.in_file) {
            (None, _) => "add",
            (_, None) => "only-here",
            _ => "change",
        }
    }

    fn fields(&self) -> Vec<(String, String, String)> {
        let null = Value::Null;
        let (ours, theirs) = (self.on_broker.as_ref(), self.in_file.as_ref());
        fields_that_differ(ours.unwrap_or(&null), theirs.unwrap_or(&null))
    }

    fn text(&self) -> String {
        let sign = match self.change() {
            "add" => '+',
            "only-here" => '-',
            _ => '~',
        };
        let mut text = format!("{sign} {}\n", self.key.describe());
        for (field, ours, theirs) in self.fields() {
            text.push_str(&format!("    {field}: {ours} -> {theirs}\n"));
        }
        text
    }

    fn json(&self) -> Value {
        json!({"change": self.change(), "list": self.key.list, "vhost": self.key.vhost,
               "name": self.key.name, "from": self.on_broker, "to": self.in_file})
    }
}

/// Returns the broker's policies, each with whether it comes from the broker's own policy files.
fn fetch_policies(context: &CommandContext) -> Result<BTreeMap<PolicyId, (Value, bool)>> {
    let mut found = BTreeMap::new();
    for list in [USER, OPERATOR] {
        let policies = context.client()?.get(&api_path([list]))?;
        for policy in elements(&policies) {
            let key = PolicyId {
                list,
                vhost: unescaped(policy.get("vhost")),
                name: unescaped(policy.get("name")),
            };
            found.insert(key, (normalize(policy), policy["origin"] == "file"));
        }
    }
    Ok(found)
}

/// Returns the policies that differ, in the virtual hosts that the file or the command line names.
fn find_drift(context: &CommandContext, wanted: &DesiredPolicies) -> Result<Vec<PolicyDrift>> {
    let ours = fetch_policies(context)?;
    let keys: BTreeSet<&PolicyId> = ours.keys().chain(wanted.by_key.keys()).collect();
    let is_in_scope = |key: &&PolicyId| {
        wanted.vhosts.contains(&key.vhost) || context.explicit_vhost() == Some(key.vhost.as_str())
    };
    let all = keys.into_iter().filter(is_in_scope).map(|key| {
        let found = ours.get(key);
        PolicyDrift {
            key: key.clone(),
            on_broker: found.map(|(content, _)| content.clone()),
            in_file: wanted.by_key.get(key).cloned(),
            is_file_managed: found.is_some_and(|(_, of_file)| *of_file),
        }
    });
    Ok(all.filter(|one| one.on_broker != one.in_file).collect())
}

fn drift(context: &CommandContext, file: &Path) -> Result<()> {
    let wanted = read(file)?;
    let drifted = find_drift(context, &wanted)?;
    let rows: Vec<Value> = drifted.iter().map(PolicyDrift::json).collect();
    context.print_result(&Value::Array(rows), || {
        drifted.iter().map(PolicyDrift::text).collect()
    })?;
    match drifted.len() {
        0 => {
            context.print_status("no differences");
            Ok(())
        }
        differences => {
            // `--prune` cannot remove policies that come from the broker's own files.
            let can_be_pruned = |one: &PolicyDrift| one.in_file.is_none() && !one.is_file_managed;
            let prune = if drifted.iter().any(can_be_pruned) {
                " --prune"
            } else {
                ""
            };
            let next = format!("sluicectl policy apply {}{prune}", file.display());
            Err(Failure::new(
                EX_DATAERR,
                format!("{} found", count_of(differences, "differences")),
            )
            .next_step(next))
        }
    }
}

fn apply(context: &CommandContext, file: &Path, prune: bool) -> Result<()> {
    let wanted = read(file)?;
    if prune && !wanted.blank_files.is_empty() {
        let what = format!("cannot prune policies with {}", file.display());
        return Err(Failure::new(EX_DATAERR, what).why_each(wanted.blank_files));
    }
    if !elements(&wanted.defaults).is_empty() {
        return Err(Failure::new(
            EX_DATAERR,
            "virtual host defaults cannot be set through the HTTP API",
        )
        .why("defaults are read only from the broker's own policy files")
        .next_step("copy the file to the location set by policies.path on the broker"));
    }
    let drifted = find_drift(context, &wanted)?;
    let (set, gone): (Vec<&PolicyDrift>, Vec<&PolicyDrift>) =
        drifted.iter().partition(|one| one.in_file.is_some());
    if let Some(entry) = set.iter().find(|one| one.is_file_managed) {
        let what = format!(
            "{} is managed by the broker's own policy files",
            entry.key.describe()
        );
        return Err(Failure::new(EX_DATAERR, what)
            .why("it can be changed only in those files; nothing was applied")
            .next_step("edit the broker's policy file, or remove the policy from it"));
    }
    if !set.is_empty() {
        context
            .client()?
            .post(&api_path(["definitions"]), &definitions(&set))
            .map_err(|error| {
                Failure::from(error).while_doing(&format!("apply {}", file.display()))
            })?;
    }
    let mut done: String = set.iter().map(|one| one.text()).collect();
    if prune {
        // Policies from the broker's own files can be removed only by editing those files.
        for one in gone.into_iter().filter(|one| !one.is_file_managed) {
            let PolicyId { list, vhost, name } = &one.key;
            context
                .client()?
                .delete(&api_path([*list, vhost.as_str(), name.as_str()]))?;
            done.push_str(&one.text());
        }
    }
    if done.is_empty() {
        context.print_status("nothing to change")
    } else {
        print(&done)
    }
    Ok(())
}

/// Converts policies to a definitions document, which the broker imports atomically.
fn definitions(set: &[&PolicyDrift]) -> Value {
    let (mut policies, mut operator) = (Vec::new(), Vec::new());
    for one in set {
        let (list, mut item) = match one.key.list {
            USER => (&mut policies, json!(one.in_file)),
            // rabbitmq: definitions hold operator policies as runtime parameters
            _ => (
                &mut operator,
                json!({"component": "operator_policy", "value": one.in_file}),
            ),
        };
        item["vhost"] = json!(one.key.vhost);
        item["name"] = json!(one.key.name);
        list.push(item);
    }
    json!({"policies": policies, "parameters": operator})
}

fn why(context: &CommandContext, queue: &QueueArgument) -> Result<()> {
    let settings = queue.fetch(context, "settings")?;
    context.print_response(&settings, |explained: &ExplainedSettings| {
        let settings = &explained.effective;
        let name = |policy: &Option<String>| escape::line(policy.as_deref().unwrap_or("none"));
        let (policy, operator) = (name(&settings.policy), name(&settings.operator_policy));
        // A broker of 0.1.0 has no hints.
        let client = context.client().ok();
        let hints =
            client.and_then(|client| client.get_as::<SettingHints>("/api/setting-hints").ok());
        let hints = hints.map(|hints| hints.policy_keys).unwrap_or_default();
        let table = setting_table::format(&settings.settings, &hints);
        let ignored = setting_table::not_in_effect(explained, &hints);
        format!("policy: {policy}\noperator policy: {operator}\n{table}{ignored}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_shows_old_and_new_values() {
        let plan = json!({
            "policies": [
                {"vhost": "/", "scope": "user", "name": "limit",
                 "from": {"pattern": "^q", "priority": 0}, "to": {"pattern": "^q", "priority": 3}},
                {"vhost": "/", "scope": "operator", "name": "cap", "from": null, "to": {}},
            ],
            "queues": [{"vhost": "/", "name": "q", "policy": ["limit", "limit"],
                        "operator_policy": [null, "cap"],
                        "values": [{"key": "max-length", "from": null, "to": 7}]}],
            "exchanges": [],
        });
        insta::assert_snapshot!(plan_text(&plan), @r"
        ~ policy limit in vhost /
            priority: 0 -> 3
        + operator policy cap in vhost /
        ~ queue q in vhost /
            operator policy: none -> cap
            max-length: none -> 7
        ");
        assert_eq!(plan_text(&json!({})), "nothing would change\n");
    }

    #[test]
    fn normalize_fills_in_defaults() {
        let written = json!({"pattern": "x", "definition": {"expires": 5}});
        let shown = json!({"pattern": "x", "definition": {"expires": 5}, "apply-to": "all",
                           "priority": 0, "vhost": "/", "name": "p", "origin": "file"});
        assert_eq!(normalize(&written), normalize(&shown));
    }
}
