//! Routes for runtime parameters and global parameters.
//!
//! As in RabbitMQ, vhost limits and operator policies also appear as parameters, with the
//! components `vhost-limits` and `operator_policy`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use broker_core::VhostName;
use broker_core::metadata::{MetadataChange, MetadataOutcome, Vhost};
use broker_core::policy::{PolicyForm, PolicyScope};
use broker_core::policy_value::PolicyValue;
use broker_core::secrets;
use management_api::{GlobalParameter, Parameter, WARNING_HEADER};
use serde_json::{Value, json};

use super::{RouteTable, delete_status, put_status};
use crate::access::Caller;
use crate::cluster::links;
use crate::error::{ApiError, Result};
use crate::http::json_body::LargeBody;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::operation_spec::QueryParameter;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

const NEW_AUTHOR: &str = "you have replaced its author, so it now has your permissions, and \
    depends on your account";

pub(super) const VHOST_LIMITS: &str = "vhost-limits";
const VHOST_LIMITS_NAME: &str = "limits";
pub(super) const OPERATOR_POLICY: &str = "operator_policy";
const POLICY: &str = "policy";

const LIST_QUERY: &[QueryParameter] = &[QueryParameter {
    name: "file_links",
    json_type: "boolean",
    description: "Also list the shovels and upstreams that files define. Only an administrator gets their \
                  values, and without credentials.",
}];

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/parameters",
            get(list)
                .with_query(LIST_QUERY)
                .returns_pages::<Parameter>(),
        )
        .route(
            "/parameters/{component}",
            get(list_of_component).with_query(LIST_QUERY),
        )
        .route("/parameters/{component}/{vhost}", get(list_of_vhost))
        .route(
            "/parameters/{component}/{vhost}/{name}",
            get(one).put(put).delete(delete),
        )
        .route(
            "/global-parameters",
            get(global_list).returns_pages::<GlobalParameter>(),
        )
        .route(
            "/global-parameters/{name}",
            get(global_one).put(global_put).delete(global_delete),
        )
}

/// Returns the parameters of a vhost, including its limits and operator policies, whose component and
/// name `is_selected` accepts. The shovels and upstreams of the configuration are left out, and so are
/// the passwords that the caller may not read.
fn of_vhost(
    api: &Api,
    caller: &Caller,
    vhost: &Vhost,
    is_selected: impl Fn(&str, &str) -> bool,
) -> Vec<Parameter> {
    let parameter = |component: &str, name: &str, value| Parameter {
        value,
        vhost: vhost.name().to_string(),
        component: component.to_owned(),
        name: name.to_owned(),
        origin: None,
    };
    let has_limits = !vhost.limits().is_empty() && is_selected(VHOST_LIMITS, VHOST_LIMITS_NAME);
    let limits = has_limits.then(|| {
        parameter(
            VHOST_LIMITS,
            VHOST_LIMITS_NAME,
            json!(render::limits(vhost.limits())),
        )
    });
    let policies = vhost.policies(PolicyScope::Operator).iter();
    let policies = policies.filter(|policy| is_selected(OPERATOR_POLICY, &policy.name));
    let policies = policies.map(|policy| {
        let rendered = render::policy(vhost.name(), policy);
        let value = json!({
            "pattern": rendered.pattern,
            "definition": rendered.definition,
            "priority": rendered.priority,
            "apply-to": rendered.apply_to,
        });
        parameter(OPERATOR_POLICY, &policy.name, value)
    });
    let editor = links::editor(api, caller);
    let stored = vhost.parameters();
    stored
        .filter(|stored| !stored.author.is_file() && is_selected(&stored.component, &stored.name))
        .map(|stored| {
            let value = render::policy_value(&editor.view(stored));
            parameter(&stored.component, &stored.name, value)
        })
        .chain(limits)
        .chain(policies)
        .collect()
}

/// Returns the shovels and upstreams that files define in a vhost.
fn file_links(caller: &Caller, vhost: &Vhost) -> Vec<Parameter> {
    let links = vhost.parameters().filter(|link| link.author.is_file());
    let listed = links.map(|link| Parameter {
        value: if caller.is_administrator() {
            render::policy_value(&secrets::link_value(&link.value))
        } else {
            Value::Null
        },
        vhost: vhost.name().to_string(),
        component: link.component.to_string(),
        name: link.name.to_string(),
        origin: Some("file".to_owned()),
    });
    listed.collect()
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Response {
    list_visible(&api, &caller, &query, |_| true)
}

async fn list_of_component(
    caller: Caller,
    Path(component): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Response {
    list_visible(&api, &caller, &query, |parameter| {
        parameter.component == component
    })
}

fn list_visible(
    api: &Api,
    caller: &Caller,
    query: &ListQuery,
    is_wanted: impl Fn(&Parameter) -> bool,
) -> Response {
    let metadata = api.broker().metadata();
    let seen = metadata
        .vhosts()
        .filter(|vhost| caller.can_access_vhost(&metadata, vhost.name()));
    let has_file_links = query.is_on("file_links");
    let all = seen.flat_map(|vhost| {
        let mut found = of_vhost(api, caller, vhost, |_, _| true);
        if has_file_links {
            found.extend(file_links(caller, vhost));
        }
        found
    });
    query.respond_unpaged(all.filter(is_wanted).collect(), render::json)
}

async fn list_of_vhost(
    caller: Caller,
    Path((component, vhost)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &vhost)?;
    let all = of_vhost(&api, &caller, metadata.vhost(&vhost)?, |_, _| true).into_iter();
    let rows = all.filter(|parameter| parameter.component == component);
    Ok(query.respond_unpaged(rows.collect(), render::json))
}

async fn one(
    caller: Caller,
    Path((component, vhost, name)): Path<(String, String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    caller.check_vhost_access(&metadata, &vhost)?;
    let is_named = |of: &str, named: &str| of == component && named == name;
    let selected = of_vhost(&api, &caller, metadata.vhost(&vhost)?, is_named);
    let found = selected.into_iter().next();
    Ok(query.respond_one(render::json(&found.ok_or(ApiError::ObjectNotFound)?)))
}

async fn put(
    caller: Caller,
    Path((component, vhost, name)): Path<(String, String, String)>,
    State(api): State<Api>,
    LargeBody(body): LargeBody,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let existed = {
        let metadata = api.broker().metadata();
        let found = metadata.vhost(&vhost)?;
        caller.check_vhost_access(&metadata, &vhost)?;
        !found.limits().is_empty()
    };
    let value = body
        .policy_value("value")?
        .ok_or_else(|| ApiError::missing_keys(&["value"]))?;
    let status = match component.as_str() {
        // rabbitmq: policies have their own routes
        POLICY => Err(ApiError::bad_request(
            "policies may not be set using this method",
        )),
        VHOST_LIMITS if name != VHOST_LIMITS_NAME => Err(ApiError::bad_request(
            "the limits of a vhost are a parameter named 'limits'",
        )),
        VHOST_LIMITS if !matches!(value, PolicyValue::Map(_) | PolicyValue::List(_)) => Err(
            ApiError::bad_request(format!("Validation failed\n\nlimits not a list {value}\n")),
        ),
        VHOST_LIMITS => {
            api.apply(MetadataChange::SetVhostLimits {
                vhost,
                limits: value,
            })
            .await?;
            Ok(if existed {
                StatusCode::NO_CONTENT
            } else {
                StatusCode::CREATED
            })
        }
        OPERATOR_POLICY => {
            let policy = PolicyForm::of_map(&name, &value);
            let scope = PolicyScope::Operator;
            Ok(put_status(
                &api.apply(MetadataChange::SetPolicy {
                    vhost,
                    scope,
                    policy,
                })
                .await?,
            ))
        }
        _ => return put_link(&api, &caller, (&component, &vhost, &name), value).await,
    };
    Ok(status?.into_response())
}

/// Sets a shovel, an upstream or a set of them, and warns if that gives it another author.
async fn put_link(
    api: &Api,
    caller: &Caller,
    (component, vhost, name): (&str, &VhostName, &str),
    value: PolicyValue,
) -> Result<Response> {
    let editor = links::editor(api, caller);
    let (change, before) = {
        let metadata = api.broker().metadata();
        let stored = metadata.parameter(component, vhost, name);
        let change = editor.set(&metadata, component, vhost, name, value)?;
        (change, stored.map(|link| link.author.clone()))
    };
    links::check_change(api, &change)?;
    let replaced = before.filter(
        |before| matches!(&change, MetadataChange::SetParameter { author, .. } if author != before),
    );
    let status = put_status(&api.apply(change).await?);
    let Some(previous) = replaced else {
        return Ok(status.into_response());
    };
    tracing::warn!(component, %vhost, name, ?previous, author = ?editor.author, "an edit changed the author of a link");
    Ok((status, [(WARNING_HEADER, NEW_AUTHOR)]).into_response())
}

async fn delete(
    caller: Caller,
    Path((component, vhost, name)): Path<(String, String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    caller.check_vhost_access(&api.broker().metadata(), &vhost)?;
    let outcome: MetadataOutcome = match component.as_str() {
        VHOST_LIMITS if name != VHOST_LIMITS_NAME => return Err(ApiError::ObjectNotFound),
        VHOST_LIMITS => {
            let limits = PolicyValue::Map(Vec::new());
            api.apply(MetadataChange::SetVhostLimits { vhost, limits })
                .await?
        }
        OPERATOR_POLICY => {
            let scope = PolicyScope::Operator;
            api.apply(MetadataChange::DeletePolicy {
                vhost,
                scope,
                name: name.into(),
            })
            .await?
        }
        _ => {
            let (component, name) = (component.into(), name.into());
            let change = MetadataChange::ClearParameter {
                component,
                vhost,
                name,
            };
            links::check_change(&api, &change)?;
            api.apply(change).await?
        }
    };
    delete_status(&outcome)
}

/// Returns whether only administrators see this global parameter. The broker's own state names links
/// of all vhosts, and the imported maps of RabbitMQ's MQTT plugin name vhosts and certificates.
pub(super) fn is_hidden(name: &str) -> bool {
    name.starts_with("sluicemq_")
        || matches!(name, "mqtt_default_vhosts" | "mqtt_port_to_vhost_mapping")
}

fn global(name: &str, value: &PolicyValue) -> GlobalParameter {
    GlobalParameter {
        name: name.to_owned(),
        value: render::policy_value(value),
    }
}

async fn global_list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Response {
    let metadata = api.broker().metadata();
    let rows = metadata
        .global_parameters()
        .filter(|(name, _)| caller.is_administrator() || !is_hidden(name))
        .filter(|(name, _)| !name.starts_with(broker::FILE_REVISIONS_PREFIX))
        .map(|(name, value)| global(name, value));
    query.respond_unpaged(rows.collect(), render::json)
}

async fn global_one(
    Path(name): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let metadata = api.broker().metadata();
    let found = metadata
        .global_parameters()
        .find(|(other, _)| *other == name);
    let (name, value) = found.ok_or(ApiError::ObjectNotFound)?;
    Ok(query.respond_one(render::json(&global(name, value))))
}

async fn global_put(
    Path(name): Path<String>,
    State(api): State<Api>,
    LargeBody(body): LargeBody,
) -> Result<StatusCode> {
    let value = body
        .policy_value("value")?
        .ok_or_else(|| ApiError::missing_keys(&["value"]))?;
    let change = MetadataChange::SetGlobalParameter {
        name: name.into(),
        value,
    };
    Ok(put_status(&api.apply(change).await?))
}

async fn global_delete(Path(name): Path<String>, State(api): State<Api>) -> Result<StatusCode> {
    delete_status(
        &api.apply(MetadataChange::ClearGlobalParameter { name: name.into() })
            .await?,
    )
}
