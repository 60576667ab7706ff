//! Compares policy files with RabbitMQ, and applies them there. It has no plans and keeps no records of
//! files, so this covers only policies, and sets them one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use broker_core::desired_state::{DesiredObjects, Surroundings, has_only_name};
use management_api::api_path;
use serde_json::{Value, json};
use settings::PolicyFiles;

use super::plan::fields_that_differ;
use crate::command_context::CommandContext;
use crate::escape;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::output::{count_of, unescaped};
use crate::terminal::print;
use crate::untyped::elements;

/// The contents of policy files, as API JSON.
struct DesiredPolicies {
    /// The normalized policies, for comparing with the broker's.
    by_key: BTreeMap<PolicyId, Value>,
    vhosts: BTreeSet<String>,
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

impl DesiredPolicies {
    /// Refuses files that have more than ordinary policies.
    fn new(file: &Path, files: &PolicyFiles) -> Result<Self> {
        let mut rest = files.state.objects.clone();
        rest.surroundings = Surroundings::default();
        let vhosts = rest.definitions.vhosts.take().unwrap_or_default();
        if rest != DesiredObjects::default()
            || !vhosts.iter().all(has_only_name)
            || !files.state.defaults.is_empty()
        {
            let what = format!("{} has more than policies", file.display());
            return Err(Failure::new(EX_DATAERR, what)
                .why(
                    "the broker is not SluiceMQ, and takes only `policies` and `operator_policies`",
                )
                .next_step("check --url, or remove the other keys"));
        }
        let policies = json!(files.state.policies);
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
        Ok(Self {
            vhosts: by_key.keys().map(|key| key.vhost.clone()).collect(),
            by_key,
        })
    }
}

/// Returns the fields of a policy that are compared, with defaults filled in.
pub(super) fn normalize(policy: &Value) -> Value {
    let or = |key: &str, default: Value| match &policy[key] {
        Value::Null => default,
        value => value.clone(),
    };
    let mut normalized = json!({ "pattern": policy["pattern"], "apply-to": or("apply-to", "all".into()),
        "definition": policy["definition"],
        "priority": or("priority", 0.into()), });
    if policy["additive"] == true {
        normalized["additive"] = true.into();
    }
    normalized
}

/// A policy that differs between the file and the broker.
struct PolicyDrift {
    key: PolicyId,
    /// The broker's version.
    on_broker: Option<Value>,
    /// The file's version.
    in_file: Option<Value>,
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

/// Returns the broker's policies.
fn fetch_policies(context: &CommandContext) -> Result<BTreeMap<PolicyId, Value>> {
    let mut found = BTreeMap::new();
    for list in [USER, OPERATOR] {
        let policies = context.client()?.get(&api_path([list]))?;
        for policy in elements(&policies) {
            let key = PolicyId {
                list,
                vhost: unescaped(policy.get("vhost")),
                name: unescaped(policy.get("name")),
            };
            found.insert(key, normalize(policy));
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
    let all = keys.into_iter().filter(is_in_scope).map(|key| PolicyDrift {
        key: key.clone(),
        on_broker: ours.get(key).cloned(),
        in_file: wanted.by_key.get(key).cloned(),
    });
    Ok(all.filter(|one| one.on_broker != one.in_file).collect())
}

pub(super) fn drift(context: &CommandContext, file: &Path, files: &PolicyFiles) -> Result<()> {
    let wanted = DesiredPolicies::new(file, files)?;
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
            let prune = if drifted.iter().any(|one| one.in_file.is_none()) {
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

pub(super) fn apply(
    context: &CommandContext,
    file: &Path,
    files: &PolicyFiles,
    prune: bool,
) -> Result<()> {
    let wanted = DesiredPolicies::new(file, files)?;
    let mut policies = files.state.policies.iter();
    if policies.any(|entry| entry.policy.has_additive_fields()) {
        super::require_additive_policies(context)?;
    }
    let mut drifted = find_drift(context, &wanted)?;
    drifted.retain(|one| prune || one.in_file.is_some());
    if drifted.is_empty() {
        context.print_status("nothing to change");
    }
    // Deletions come last, so that a failure leaves no queue without its policy.
    drifted.sort_by_key(|one| one.in_file.is_none());
    for one in drifted {
        let PolicyId { list, vhost, name } = &one.key;
        let path = api_path([*list, vhost.as_str(), name.as_str()]);
        // An import would be one request, but needs an administrator.
        let sent = match &one.in_file {
            Some(policy) => context.client()?.put(&path, policy).map(drop),
            None => context.client()?.delete(&path).map(drop),
        };
        let doing = format!("apply {}", one.key.describe());
        sent.map_err(|error| Failure::from(error).while_doing(&doing))?;
        print(&one.text());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalize_fills_in_defaults() {
        let written = json!({"pattern": "x", "definition": {"expires": 5}});
        let shown = json!({"pattern": "x", "definition": {"expires": 5}, "apply-to": "all",
                           "priority": 0, "vhost": "/", "name": "p", "origin": "file"});
        assert_eq!(normalize(&written), normalize(&shown));
    }
}
