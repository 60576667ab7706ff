//! Removes the differences that come only from how definitions are written. An export has every field,
//! and a hash for each password.

use management_api::ImportPlan;
use management_api::definitions::Difference;
use serde_json::{Value, json};

use crate::escape;
use crate::untyped::items;

/// Adds what an export of these definitions would have, as far as it identifies an item.
pub(super) fn with_defaults(written: &Value) -> Value {
    let mut definitions = written.clone();
    let bindings = definitions
        .get_mut("bindings")
        .and_then(Value::as_array_mut);
    for binding in bindings
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
    {
        binding.entry("routing_key").or_insert(json!(""));
        binding.entry("arguments").or_insert(json!({}));
    }
    // rabbitmq: the limits of a vhost are a parameter too
    if let Some(parameters) = definitions
        .get_mut("parameters")
        .and_then(Value::as_array_mut)
    {
        let has_limits = |vhost: &&Value| {
            vhost["limits"]
                .as_object()
                .is_some_and(|limits| !limits.is_empty())
        };
        let limited = items(written, "vhosts").iter().filter(has_limits);
        let added = limited.map(
            |vhost| json!({"vhost": vhost["name"], "component": "vhost-limits", "name": "limits"}),
        );
        parameters.splice(..0, added);
    }
    definitions
}

/// Removes the full access that `user` gets to the vhosts of a file by importing it, unless the file has
/// its own entry for that user. No import creates `/` on a new broker, so access to it is compared.
pub(super) fn omit_access_of_importer(on_broker: &mut Value, written: &Value, user: &Value) {
    let Some(permissions) = on_broker
        .get_mut("permissions")
        .and_then(Value::as_array_mut)
    else {
        return;
    };
    permissions.retain(|own| {
        let is_same = |other: &Value| other["user"] == *user && other["vhost"] == own["vhost"];
        let is_implied = own["user"] == *user
            && own["vhost"] != "/"
            && ["configure", "write", "read"]
                .into_iter()
                .all(|key| own[key] == ".*")
            && items(written, "vhosts")
                .iter()
                .any(|vhost| vhost["name"] == own["vhost"]);
        !is_implied || items(written, "permissions").iter().any(is_same)
    });
}

/// Returns whether the plan of an import confirms a difference. Its fields become those of the plan.
pub(super) fn confirm(found: &mut Difference, plan: &ImportPlan) -> bool {
    let mut changed = plan.differences.iter();
    if let Some(own) =
        changed.find(|own| own.list == found.list && escape::line(&own.item) == found.item)
    {
        found.fields = Vec::from_iter(
            own.fields
                .iter()
                .map(|own| (own.field.clone(), own.from.clone(), own.to.clone())),
        );
        return true;
    }
    // A skipped object is named by one of the fields that identify it, or as `COMPONENT/NAME`.
    let is_skipped = plan.report.skipped.iter().any(|own| {
        let name = own.name.rsplit('/').next().unwrap_or_default();
        found.item.ends_with(&escape::line(name))
            || (own.kind == "binding" && found.list == "bindings")
    });
    match found.sign {
        _ if is_skipped || !plan.errors.is_empty() => true,
        '~' => false,
        '+' => !plan.report.created.is_empty(),
        _ => true,
    }
}
