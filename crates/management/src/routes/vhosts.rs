//! Routes for vhosts, their deletion protection and their permission lists.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker::admin::VhostUsage;
use broker_core::VhostName;
use broker_core::definitions::{parse_default_queue_type, parse_tags};
use broker_core::metadata::{MetadataChange, VhostRecord};
use management_api::Vhost;
use serde_json::{Value, json};

use super::{RouteTable, delete_status, put_status};
use crate::access::Caller;
use crate::base::blocking::run_blocking;
use crate::cluster::peers::TrafficSelection;
use crate::cluster::traffic::ClusterTraffic;
use crate::error::{ApiError, Result};
use crate::http::history_ranges::{HISTORY_QUERY, HistoryRanges};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::{get, post};
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route(
            "/vhosts",
            get(list).with_query(HISTORY_QUERY).returns_pages::<Vhost>(),
        )
        .route(
            "/vhosts/{vhost}",
            get(one)
                .with_query(HISTORY_QUERY)
                .returns::<Vhost>()
                .put(put)
                .delete(delete),
        )
        .route("/vhosts/{vhost}/permissions", get(permissions))
        .route("/vhosts/{vhost}/topic-permissions", get(topic_permissions))
        .route(
            "/vhosts/{vhost}/deletion/protection",
            get(protection)
                .post(protect)
                .delete(unprotect)
                .without_head_in_allow(),
        )
        .route("/vhosts/{vhost}/start/{node}", post(start))
}

fn visible_names(caller: &Caller, api: &Api) -> Vec<VhostName> {
    let metadata = api.broker().metadata();
    let seen = metadata
        .vhosts()
        .filter(|vhost| caller.can_see_vhost(&metadata, vhost.name()));
    seen.map(|vhost| vhost.name().clone()).collect()
}

/// Renders the vhosts that the caller may see, without histories and ordered by name.
pub(super) async fn all_json(caller: &Caller, api: &Api, query: &ListQuery) -> Result<Vec<Value>> {
    let mut names = visible_names(caller, api);
    names.sort();
    let selection = TrafficSelection::Vhosts(names.clone());
    let traffic = ClusterTraffic::gather(api, selection, query).await?;
    let api = api.clone();
    run_blocking(move || {
        let (usage, histories) = (api.broker().usage(), HistoryRanges::default());
        let rendered = |name: &VhostName| {
            render_vhost(&api, name, &traffic, usage.vhosts.get(name), histories)
        };
        Ok(names.iter().filter_map(rendered).collect())
    })
    .await
}

async fn list(caller: Caller, query: ListQuery, State(api): State<Api>) -> Result<Response> {
    let names = visible_names(&caller, &api);
    let histories = HistoryRanges::of(&api, &query)?;
    histories.check_remote_list(names.len())?;
    let selection = TrafficSelection::Vhosts(names.clone());
    let traffic = ClusterTraffic::gather(&api, selection, &query).await?;
    run_blocking(move || {
        let usage = api.broker().usage();
        query.respond(
            names,
            |name| name.as_str(),
            |name| {
                let usage = usage.vhosts.get(name);
                let rendered = render_vhost(&api, name, &traffic, usage, histories);
                // The vhost was deleted while the list was being rendered.
                rendered.unwrap_or_else(|| json!({"name": name.as_str()}))
            },
        )
    })
    .await
}

async fn one(
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let name = VhostName::new(vhost);
    let histories = HistoryRanges::of(&api, &query)?;
    let selection = TrafficSelection::Vhosts(vec![name.clone()]);
    let traffic = ClusterTraffic::gather(&api, selection, &query).await?;
    let usage = api.broker().vhost_usage(&name);
    let rendered = render_vhost(&api, &name, &traffic, usage.as_ref(), histories);
    Ok(query.respond_one(rendered.ok_or(ApiError::ObjectNotFound)?))
}

fn render_vhost(
    api: &Api,
    name: &VhostName,
    traffic: &ClusterTraffic,
    usage: Option<&VhostUsage>,
    histories: HistoryRanges,
) -> Option<Value> {
    let metadata = api.broker().metadata();
    let vhost = metadata.vhost(name).ok()?;
    Some(render::json(&render::vhost(
        api, &metadata, vhost, traffic, usage, histories,
    )))
}

async fn put(
    caller: Caller,
    Path(vhost): Path<String>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    let current = api
        .broker()
        .metadata()
        .vhost(&vhost)
        .map(|found| found.record().clone())
        .ok();
    let record = record(&body, current.as_ref())?;
    let outcome = api
        .apply(MetadataChange::PutVhost {
            vhost: vhost.clone(),
            record,
        })
        .await?;
    // rabbitmq: a user who creates a vhost over HTTP gets access to it
    if let Some(user) = caller.stored_user().filter(|_| outcome.created()) {
        let everything = || Box::from(".*");
        api.apply(MetadataChange::SetPermission {
            user: user.clone(),
            vhost,
            configure: everything(),
            write: everything(),
            read: everything(),
        })
        .await?;
    }
    Ok(put_status(&outcome))
}

/// Builds the record for a `PUT`. Description, tags and default queue type are replaced. Tracing is
/// kept unless it is given. Deletion protection is kept, because it has its own routes.
// rabbitmq: PUT /api/vhosts
fn record(body: &Body, current: Option<&VhostRecord>) -> Result<VhostRecord> {
    // rabbitmq: its web UI sends the field name without underscores
    let default_queue_type = match body.text("default_queue_type")? {
        None => body.text("defaultqueuetype")?,
        named => named,
    };
    if default_queue_type == Some("") {
        return Err(ApiError::bad_request(
            "default_queue_type must not be an empty string",
        ));
    }
    let tracing = match body.get("tracing") {
        Some(_) => body.flag("tracing")?,
        None => current.is_some_and(|current| current.tracing),
    };
    Ok(VhostRecord {
        description: body.text("description")?.unwrap_or_default().into(),
        tags: body
            .policy_value("tags")?
            .as_ref()
            .map(parse_tags)
            .unwrap_or_default(),
        default_queue_type: parse_default_queue_type(default_queue_type)?,
        protected_from_deletion: current.is_some_and(|current| current.protected_from_deletion),
        tracing,
    })
}

async fn delete(Path(vhost): Path<String>, State(api): State<Api>) -> Result<StatusCode> {
    let vhost = VhostName::new(vhost);
    delete_status(&api.apply(MetadataChange::DeleteVhost { vhost }).await?)
}

async fn permissions(
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    metadata
        .vhost(&vhost)
        .map_err(|_| ApiError::ObjectNotFound)?;
    let of_vhost = metadata.permissions().filter(|(_, of, _)| **of == vhost);
    let rows = of_vhost.map(|(user, vhost, record)| render::permission(user, vhost, record));
    Ok(query.respond_unpaged(rows.collect(), render::json))
}

async fn topic_permissions(
    Path(vhost): Path<String>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let vhost = VhostName::new(vhost);
    let metadata = api.broker().metadata();
    metadata
        .vhost(&vhost)
        .map_err(|_| ApiError::ObjectNotFound)?;
    let of_vhost = metadata
        .topic_permissions()
        .filter(|(_, of, _, _)| **of == vhost);
    let rows = of_vhost.map(|(u, v, x, record)| render::topic_permission(u, v, x, record));
    Ok(query.respond_unpaged(rows.collect(), render::json))
}

async fn protection(
    Path(vhost): Path<String>,
    State(api): State<Api>,
) -> Result<axum::Json<serde_json::Value>> {
    let metadata = api.broker().metadata();
    let vhost = metadata
        .vhost(&VhostName::new(vhost))
        .map_err(|_| ApiError::ObjectNotFound)?;
    let protected = vhost.record().protected_from_deletion;
    Ok(axum::Json(json!({"protected_from_deletion": protected})))
}

async fn protect(Path(vhost): Path<String>, State(api): State<Api>) -> Result<StatusCode> {
    let change = MetadataChange::ProtectVhost {
        vhost: VhostName::new(&vhost),
        protected: true,
    };
    api.apply(change).await.map_err(|error| match error {
        ApiError::NotFound(_) => ApiError::NotFound(format!(
            "Cannot enable deletion protection of virtual host '{vhost}' because it does not exist"
        )),
        other => other,
    })?;
    Ok(StatusCode::NO_CONTENT)
}

async fn unprotect(Path(vhost): Path<String>, State(api): State<Api>) -> Result<StatusCode> {
    let change = MetadataChange::ProtectVhost {
        vhost: VhostName::new(vhost),
        protected: false,
    };
    api.apply(change).await.map_err(|error| match error {
        ApiError::NotFound(_) => ApiError::ObjectNotFound,
        other => other,
    })?;
    Ok(StatusCode::NO_CONTENT)
}

/// Only validates the request, because vhosts of this broker are always running.
async fn start(
    Path((vhost, node)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let exists = api
        .broker()
        .metadata()
        .vhost(&VhostName::new(vhost))
        .is_ok();
    if !exists {
        return Err(ApiError::ObjectNotFound);
    }
    if node != api.node() {
        return Err(ApiError::bad_request(format!("Unknown node: {node}")));
    }
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn put_replaces_the_given_fields_and_keeps_protection_and_tracing() {
        let current = VhostRecord {
            description: "old".into(),
            protected_from_deletion: true,
            tracing: true,
            ..VhostRecord::default()
        };
        let json = br#"{"tags":"a, b","tracing":false,"protected_from_deletion":false}"#;
        let body = Body::parse(json).expect("an object");
        let record = record(&body, Some(&current)).expect("a record");
        assert_eq!(&*record.description, "");
        assert_eq!(record.tags, ["a".into(), "b".into()]);
        assert!(record.protected_from_deletion && !record.tracing);
    }

    #[test]
    fn an_unknown_queue_type_is_refused_with_rabbitmqs_text() {
        let body = Body::parse(br#"{"default_queue_type":"bogus"}"#).expect("an object");
        let refused = record(&body, None).map(|_| ());
        assert_eq!(
            refused,
            Err(ApiError::bad_request("bogus is not a valid queue type"))
        );
    }
}
