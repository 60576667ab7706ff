//! Selects the source's definitions that the target needs, and imports them.
//!
//! The import only adds. What the target has already is kept, so that the import cannot change the
//! password in use, and a second run does not undo what an operator has adjusted.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::Metadata;
use management_api::definitions::LISTS;
use management_api::{ImportItem, ImportPlan, ImportReport, SHOVEL_COMPONENT, Shovel, api_path};
use serde_json::{Value, json};

use crate::commands::consent;
use crate::failure::{Failure, Result, is_not_found};
use crate::untyped::{items, string};

use super::brokers::Brokers;
use super::links::ALL_OTHER_UPSTREAMS;
use super::names;
use super::queues::{Exclusion, QueueId, Queues, id_of, is_internal};

/// Global parameters that describe the source itself. Federation needs distinct cluster names.
const PARAMETERS_OF_BROKER: [&str; 3] = [
    Metadata::CLUSTER_NAME,
    "internal_cluster_id",
    Metadata::DEFINITIONS_HASH,
];

/// Arguments that a quorum queue refuses, and that make no difference to clients.
const CLASSIC_ARGUMENTS: [&str; 3] = ["x-queue-mode", "x-queue-version", "x-queue-master-locator"];

/// The lists whose items an import would replace: the list, the kind in reports, and the fields
/// that are compared.
const REPLACEABLE: [(&str, &str, &[&str]); 7] = [
    ("vhosts", "vhost", &[]),
    ("users", "user", &["password_hash", "tags"]),
    (
        "permissions",
        "permissions",
        &["configure", "write", "read"],
    ),
    ("topic_permissions", "topic_permissions", &["write", "read"]),
    ("parameters", "parameter", &["value"]),
    ("global_parameters", "global_parameter", &["value"]),
    (
        "policies",
        "policy",
        &["pattern", "apply-to", "priority", "definition"],
    ),
];

/// A definitions document for the target.
pub(super) struct Import {
    pub(super) definitions: Value,
    /// Objects that the target has with other values.
    pub(super) kept: Vec<ImportItem>,
}

/// Returns an entry of a report.
pub(super) fn item(kind: &str, vhost: &str, name: &str, reason: impl Into<String>) -> ImportItem {
    ImportItem {
        kind: kind.to_owned(),
        vhost: (!vhost.is_empty()).then(|| vhost.to_owned()),
        name: name.to_owned(),
        reason: Some(reason.into()),
    }
}

impl Import {
    /// Selects from `source` what `target` lacks. `queues` are the source's.
    pub(super) fn select(
        source: Value,
        target: &Value,
        queues: &Queues,
        only_vhost: Option<&str>,
    ) -> Self {
        let mut import = Self {
            definitions: source,
            kept: Vec::new(),
        };
        if let Some(vhost) = only_vhost {
            import.limit_to(vhost);
        }
        import.drop_what_belongs_to_source(queues);
        import.state_queue_types(queues);
        import.narrow_upstream_sets();
        import.keep_vhost_limits(target);
        import.drop_existing(target);
        import
    }

    fn retain(&mut self, list: &str, keep: impl FnMut(&Value) -> bool) {
        if let Some(Value::Array(items)) = self.definitions.get_mut(list) {
            items.retain(keep);
        }
    }

    fn items_mut(&mut self, list: &str) -> impl Iterator<Item = &mut Value> {
        let items = self.definitions.get_mut(list).and_then(Value::as_array_mut);
        items.into_iter().flatten().filter(|item| item.is_object())
    }

    /// Keeps one virtual host, and the users who have permissions in it.
    fn limit_to(&mut self, vhost: &str) {
        for (list, keys) in LISTS {
            if keys.contains(&"vhost") {
                self.retain(list, |item| item["vhost"] == vhost);
            }
        }
        self.retain("vhosts", |item| item["name"] == vhost);
        self.retain("global_parameters", |_| false);
        let permissions = ["permissions", "topic_permissions"].into_iter();
        let permissions = permissions.flat_map(|list| items(&self.definitions, list));
        let users: BTreeSet<String> = permissions
            .map(|item| string(item, "user").into())
            .collect();
        self.retain("users", |user| users.contains(string(user, "name")));
    }

    fn drop_what_belongs_to_source(&mut self, queues: &Queues) {
        self.retain("global_parameters", |item| {
            !PARAMETERS_OF_BROKER.contains(&string(item, "name"))
        });
        for list in ["policies", "parameters"] {
            self.retain(list, |item| !names::is_of_migration(string(item, "name")));
        }
        self.retain("parameters", |item| !is_one_off_shovel(item));
        self.retain("exchanges", |exchange| !is_internal(exchange));
        self.retain("queues", |queue| {
            let found = queues.get(&id_of(queue));
            found.is_some_and(|found| matches!(found.excluded, None | Some(Exclusion::Stream)))
        });
        self.drop_dangling_bindings();
    }

    fn drop_dangling_bindings(&mut self) {
        let ids = |list: &str| -> BTreeSet<QueueId> {
            items(&self.definitions, list).iter().map(id_of).collect()
        };
        let (queues, exchanges) = (ids("queues"), ids("exchanges"));
        self.retain("bindings", |binding| {
            let id = |end: &str| -> QueueId {
                (string(binding, "vhost").into(), string(binding, end).into())
            };
            let has_exchange = |end: &str| {
                string(binding, end).starts_with("amq.") || exchanges.contains(&id(end))
            };
            let has_destination = match string(binding, "destination_type") {
                "queue" => queues.contains(&id("destination")),
                _ => has_exchange("destination"),
            };
            has_exchange("source") && has_destination
        });
    }

    /// Without the argument, a queue would get the default type of its virtual host.
    fn state_queue_types(&mut self, queues: &Queues) {
        for queue in self.items_mut("queues") {
            let found = queues.get(&id_of(queue));
            let kind = found.map_or("", |found| found.kind.as_str());
            if let Some(Value::Object(arguments)) = queue.get_mut("arguments")
                && !kind.is_empty()
            {
                arguments.insert("x-queue-type".into(), json!(kind));
            }
        }
    }

    /// Makes these queues quorum queues, without the arguments that tune a classic queue's storage.
    pub(super) fn convert_to_quorum(&mut self, converted: &BTreeSet<QueueId>) {
        for queue in self.items_mut("queues") {
            if !converted.contains(&id_of(queue)) {
                continue;
            }
            let mut arguments = queue["arguments"].as_object().cloned().unwrap_or_default();
            arguments.retain(|key, _| !CLASSIC_ARGUMENTS.contains(&key.as_str()));
            arguments.insert("x-queue-type".into(), json!("quorum"));
            queue["arguments"] = Value::Object(arguments);
            queue["type"] = json!("quorum");
        }
    }

    /// The set `all` would include the migration's upstream, and so copy the source's messages
    /// from its exchanges as well as move them from its queues.
    fn narrow_upstream_sets(&mut self) {
        for policy in self.items_mut("policies") {
            if let Some(Value::Object(definition)) = policy.get_mut("definition")
                && definition
                    .get("federation-upstream-set")
                    .is_some_and(|set| set == "all")
            {
                definition.remove("federation-upstream-set");
                definition.insert(
                    "federation-upstream-pattern".into(),
                    json!(ALL_OTHER_UPSTREAMS),
                );
            }
        }
    }

    /// Limits that the target has are kept, because the links may need more than the source allows.
    fn keep_vhost_limits(&mut self, target: &Value) {
        for vhost in self.items_mut("vhosts") {
            let mut existing = items(target, "vhosts").iter();
            let ours = existing.find(|ours| ours["name"] == vhost["name"]);
            let limits = ours.and_then(|ours| ours["limits"].as_object());
            if let Some(limits) = limits.filter(|limits| !limits.is_empty()) {
                vhost["limits"] = Value::Object(limits.clone());
            }
        }
    }

    fn drop_existing(&mut self, target: &Value) {
        // A virtual host without queues, such as a new broker's `/`, takes the source's settings.
        let used = items(target, "queues").iter();
        let used: BTreeSet<&str> = used.map(|queue| string(queue, "vhost")).collect();
        let mut kept = Vec::new();
        for (list, kind, fields) in REPLACEABLE {
            let existing = items(target, list).iter();
            let existing: BTreeMap<_, _> = existing
                .filter(|ours| list != "vhosts" || used.contains(string(ours, "name")))
                .map(|ours| (identity(ours), ours))
                .collect();
            self.retain(list, |theirs| {
                let (vhost, name) = identity(theirs);
                let Some(ours) = existing.get(&(vhost.clone(), name.clone())) else {
                    return true;
                };
                let differing = differing_fields(ours, theirs, fields).join(", ");
                if !differing.is_empty() {
                    let reason = format!("it exists here, and keeps its own {differing}");
                    kept.push(item(kind, &vhost, &name, reason));
                }
                false
            });
        }
        self.kept = kept;
    }

    /// Asks the target what importing would do.
    pub(super) fn preview(&self, brokers: &Brokers) -> Result<ImportPlan> {
        let plan = brokers.target.post("/api/import-plan", &self.definitions);
        let plan = plan.map_err(|error| Failure::from(error).while_doing("plan the import"))?;
        Ok(serde_json::from_value(plan)?)
    }

    /// Leaves out the objects that the target would refuse, and their bindings.
    pub(super) fn drop_refused(&mut self, refused: &[ImportItem]) {
        let refused: BTreeSet<(&str, String, String)> = refused
            .iter()
            .map(|item| {
                let vhost = item.vhost.clone().unwrap_or_default();
                match item.kind.as_str() {
                    "operator_policy" => {
                        ("parameter", vhost, format!("operator_policy/{}", item.name))
                    }
                    kind => (kind, vhost, item.name.clone()),
                }
            })
            .collect();
        let replaceable = REPLACEABLE.map(|(list, kind, _)| (list, kind));
        let declared = [("queues", "queue"), ("exchanges", "exchange")];
        for (list, kind) in replaceable.into_iter().chain(declared) {
            self.retain(list, |object| {
                let (vhost, name) = identity(object);
                !refused.contains(&(kind, vhost, name))
            });
        }
        self.drop_dangling_bindings();
    }

    pub(super) fn shovels(&self) -> impl Iterator<Item = &Value> {
        let parameters = items(&self.definitions, "parameters").iter();
        parameters.filter(|parameter| parameter["component"] == SHOVEL_COMPONENT)
    }

    /// Imports the definitions. Shovels come last and are paused, because their originals still
    /// run on the source.
    pub(super) fn apply(mut self, brokers: &Brokers) -> Result<ImportReport> {
        let shovels: Vec<Value> = self.shovels().cloned().collect();
        self.retain("parameters", |item| item["component"] != SHOVEL_COMPONENT);
        let target = brokers.target;
        let path = "/api/definitions?report=true&accept_loss=false";
        let report = target.post(path, &self.definitions).map_err(|error| {
            match consent::refusal(&error, "import the source's policies") {
                Some(refusal) => refusal.next_step(
                    "declare those policies on the target with --accept-loss, and repeat the command",
                ),
                None => Failure::from(error).while_doing("import"),
            }
        })?;
        let mut report: ImportReport = serde_json::from_value(report)?;
        for shovel in &shovels {
            let (vhost, name) = (string(shovel, "vhost"), string(shovel, "name"));
            let path = api_path(["parameters", SHOVEL_COMPONENT, vhost, name]);
            let paused = target
                .put(&path, &json!({"value": shovel["value"]}))
                .and_then(|_| target.send("PUT", &Shovel::pause_path(vhost, name), None));
            match paused {
                Err(error) if !is_not_found(&error) => {
                    return Err(Failure::from(error).while_doing(&format!("copy shovel '{name}'")));
                }
                _ => report.created.push(ImportItem {
                    reason: None,
                    ..item("parameter", vhost, &identity(shovel).1, "")
                }),
            }
        }
        Ok(report)
    }
}

/// Returns whether a parameter is a shovel that deletes itself, such as that of "Move messages".
fn is_one_off_shovel(parameter: &Value) -> bool {
    let limits = ["src-delete-after", "delete-after"].map(|key| &parameter["value"][key]);
    parameter["component"] == SHOVEL_COMPONENT
        && limits
            .iter()
            .any(|limit| !limit.is_null() && **limit != "never")
}

/// Returns the virtual host and the name of an object, as the report of an import has them.
fn identity(object: &Value) -> (String, String) {
    let parts = ["component", "name", "user", "exchange"].into_iter();
    let parts: Vec<&str> = parts.filter_map(|field| object[field].as_str()).collect();
    (string(object, "vhost").to_owned(), parts.join("/"))
}

/// Names the fields in which two versions of an object differ. It shows no values, because some
/// are passwords.
fn differing_fields(ours: &Value, theirs: &Value, fields: &[&'static str]) -> Vec<&'static str> {
    let comparable = |object: &Value, field: &str| {
        let mut value = object[field].clone();
        if let (Value::Object(keys), "definition") = (&mut value, field) {
            keys.retain(|key, _| !key.starts_with("ha-") && key != "queue-master-locator");
        }
        value
    };
    let mut differing = fields.to_vec();
    differing.retain(|field| comparable(ours, field) != comparable(theirs, field));
    let is_quorum_default = |vhost: &Value| vhost["metadata"]["default_queue_type"] == "quorum";
    if is_quorum_default(ours) != is_quorum_default(theirs) {
        differing.push("default_queue_type");
    }
    differing
}

#[cfg(test)]
mod tests {
    use super::super::queues::Queue;
    use super::*;

    fn selected(target: &Value, only_vhost: Option<&str>) -> Import {
        let binding = |source: &str, queue: &str| json!({"vhost": "a", "source": source, "destination_type": "queue", "destination": queue});
        let source = json!({
            "vhosts": [{"name": "a"}, {"name": "b"}],
            "users": [{"name": "admin", "password_hash": "x"}, {"name": "app"}],
            "permissions": [{"vhost": "a", "user": "app"}, {"vhost": "b", "user": "admin"}],
            "global_parameters": [{"name": "cluster_name", "value": "old"}],
            "parameters": [
                {"vhost": "a", "component": "shovel", "name": "s", "value": {}},
                {"vhost": "a", "component": "shovel", "name": "once", "value": {"src-delete-after": 1}},
            ],
            "policies": [{"vhost": "a", "name": "p", "definition": {"federation-upstream-set": "all"}}],
            "exchanges": [{"vhost": "a", "name": "x"}],
            "queues": [
                {"vhost": "a", "name": "q", "type": "classic", "arguments": {}},
                {"vhost": "a", "name": "temporary", "auto_delete": true},
            ],
            "bindings": [binding("x", "q"), binding("amq.topic", "q"), binding("x", "temporary")],
        });
        let queues = items(&source, "queues").iter();
        let queues: Queues = queues
            .map(|json| (id_of(json), Queue::from_json(json)))
            .collect();
        Import::select(source, target, &queues, only_vhost)
    }

    fn names_in(import: &Import, list: &str) -> Vec<String> {
        let objects = items(&import.definitions, list).iter();
        objects.map(|object| identity(object).1).collect()
    }

    #[test]
    fn what_belongs_to_the_source_is_left_out() {
        let import = selected(&json!({}), None);
        assert_eq!(names_in(&import, "queues"), ["q"]);
        assert_eq!(names_in(&import, "parameters"), ["shovel/s"]);
        assert!(names_in(&import, "global_parameters").is_empty());
        assert_eq!(items(&import.definitions, "bindings").len(), 2);
        let definitions = &import.definitions;
        assert_eq!(
            definitions["queues"][0]["arguments"]["x-queue-type"],
            "classic"
        );
        assert_eq!(
            definitions["policies"][0]["definition"],
            json!({"federation-upstream-pattern": ALL_OTHER_UPSTREAMS})
        );
    }

    #[test]
    fn an_existing_user_keeps_the_password() {
        let target = json!({"users": [{"name": "admin", "password_hash": "y"}]});
        let import = selected(&target, None);
        assert_eq!(names_in(&import, "users"), ["app"]);
        let reason = "it exists here, and keeps its own password_hash";
        assert_eq!(import.kept, [item("user", "", "admin", reason)]);
    }

    #[test]
    fn a_vhost_keeps_its_limits() {
        let limits = json!({"max-connections": 50});
        let import = selected(&json!({"vhosts": [{"name": "a", "limits": limits}]}), None);
        assert_eq!(import.definitions["vhosts"][0]["limits"], limits);
    }

    #[test]
    fn one_vhost_comes_with_its_users() {
        let import = selected(&json!({}), Some("b"));
        assert_eq!(names_in(&import, "vhosts"), ["b"]);
        assert_eq!(names_in(&import, "users"), ["admin"]);
        assert!(names_in(&import, "queues").is_empty());
    }

    #[test]
    fn a_refused_exchange_is_left_out_with_its_bindings() {
        let mut import = selected(&json!({}), None);
        import.drop_refused(&[item("exchange", "a", "x", "unknown type")]);
        assert!(names_in(&import, "exchanges").is_empty());
        assert_eq!(items(&import.definitions, "bindings").len(), 1);
    }
}
