//! Routes for permissions and topic permissions.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use broker_core::metadata::{Metadata, MetadataChange};
use broker_core::{ExchangeName, Refusal, UserName, VhostName};
use management_api::{Permission, TopicPermission};
use serde_json::json;

use super::{RouteTable, delete_status, put_status};
use crate::error::{ApiError, Result};
use crate::http::json_body::Body;
use crate::http::list::ListQuery;
use crate::http::methods::get;
use crate::http::path_params::Path;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new()
        .route("/permissions", get(list).returns_pages::<Permission>())
        .route(
            "/permissions/{vhost}/{user}",
            get(one).returns::<Permission>().put(put).delete(delete),
        )
        .route(
            "/topic-permissions",
            get(list_topics).returns_pages::<TopicPermission>(),
        )
        .route(
            "/topic-permissions/{vhost}/{user}",
            get(topics).put(put_topic).delete(delete_topics),
        )
        .route(
            "/topic-permissions/{vhost}/{user}/{exchange}",
            get(topics_of_exchange)
                .put(put_topic_of)
                .delete(delete_topic),
        )
}

async fn list(query: ListQuery, State(api): State<Api>) -> Response {
    let metadata = api.broker().metadata();
    let rows = metadata
        .permissions()
        .map(|(u, v, record)| render::permission(u, v, record));
    query.respond_unpaged(rows.collect(), render::json)
}

async fn one(
    Path((vhost, user)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    let (vhost, user) = (VhostName::new(vhost), UserName::new(user));
    let metadata = api.broker().metadata();
    let record = metadata
        .permission(&user, &vhost)
        .ok_or(ApiError::ObjectNotFound)?;
    Ok(query.respond_one(render::json(&render::permission(&user, &vhost, record))))
}

async fn put(
    Path((vhost, user)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let (vhost, user) = (VhostName::new(vhost), UserName::new(user));
    check_vhost_and_user(&api.broker().metadata(), &vhost, &user)?;
    body.require(&["configure", "write", "read"])?;
    let pattern = |key| body.required_text(key).map(String::into_boxed_str);
    let outcome = api
        .apply(MetadataChange::SetPermission {
            user,
            vhost,
            configure: pattern("configure")?,
            write: pattern("write")?,
            read: pattern("read")?,
        })
        .await?;
    Ok(put_status(&outcome))
}

fn check_vhost_and_user(metadata: &Metadata, vhost: &VhostName, user: &UserName) -> Result<()> {
    if metadata.vhost(vhost).is_err() || metadata.user(user).is_none() {
        let (vhost, user) = (vhost.clone(), user.clone());
        return Err(Refusal::VhostOrUserNotFound { vhost, user }.into());
    }
    Ok(())
}

async fn delete(
    Path((vhost, user)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    let (vhost, user) = (VhostName::new(vhost), UserName::new(user));
    api.broker()
        .metadata()
        .permission(&user, &vhost)
        .ok_or(ApiError::ObjectNotFound)?;
    delete_status(
        &api.apply(MetadataChange::ClearPermission { user, vhost })
            .await?,
    )
}

async fn list_topics(query: ListQuery, State(api): State<Api>) -> Response {
    let metadata = api.broker().metadata();
    let rows = metadata.topic_permissions();
    let rows = rows.map(|(u, v, x, record)| render::topic_permission(u, v, x, record));
    query.respond_unpaged(rows.collect(), render::json)
}

async fn topics(
    Path((vhost, user)): Path<(String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    topic_list(&api, &query, &vhost, &user, |_| true)
}

async fn topics_of_exchange(
    Path((vhost, user, exchange)): Path<(String, String, String)>,
    query: ListQuery,
    State(api): State<Api>,
) -> Result<Response> {
    topic_list(&api, &query, &vhost, &user, |name| {
        name.as_str() == exchange
    })
}

/// Responds with a user's topic permissions in a vhost, or with 404 if there are none.
fn topic_list(
    api: &Api,
    query: &ListQuery,
    vhost: &str,
    user: &str,
    is_wanted: impl Fn(&ExchangeName) -> bool,
) -> Result<Response> {
    let metadata = api.broker().metadata();
    let rows: Vec<_> = metadata
        .topic_permissions()
        .filter(|(u, v, x, _)| u.as_str() == user && v.as_str() == vhost && is_wanted(x))
        .map(|(u, v, x, record)| render::topic_permission(u, v, x, record))
        .collect();
    if rows.is_empty() {
        return Err(ApiError::ObjectNotFound);
    }
    Ok(query.respond_unpaged(rows, render::json))
}

async fn put_topic(
    Path((vhost, user)): Path<(String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let (vhost, user) = (VhostName::new(vhost), UserName::new(user));
    check_vhost_and_user(&api.broker().metadata(), &vhost, &user)?;
    body.require(&["exchange", "write", "read"])?;
    let exchange = body.required_text("exchange")?;
    set_topic(&api, vhost, user, &exchange, &body).await
}

async fn put_topic_of(
    Path((vhost, user, exchange)): Path<(String, String, String)>,
    State(api): State<Api>,
    body: Body,
) -> Result<StatusCode> {
    let (vhost, user) = (VhostName::new(vhost), UserName::new(user));
    check_vhost_and_user(&api.broker().metadata(), &vhost, &user)?;
    body.require(&["write", "read"])?;
    set_topic(&api, vhost, user, &exchange, &body).await
}

async fn set_topic(
    api: &Api,
    vhost: VhostName,
    user: UserName,
    exchange: &str,
    body: &Body,
) -> Result<StatusCode> {
    let exists = api
        .broker()
        .metadata()
        .vhost(&vhost)?
        .exchange(exchange)
        .is_some();
    if !exists {
        return Err(ApiError::bad_request(json!(["no_such_exchange", exchange])));
    }
    // rabbitmq: the status is 201 only if the user had no topic permission in the vhost before
    let had_any = {
        let metadata = api.broker().metadata();
        let mut all = metadata.topic_permissions();
        all.any(|(whose, at, _, _)| *whose == user && *at == vhost)
    };
    let pattern = |key| body.required_text(key).map(String::into_boxed_str);
    let outcome = api
        .apply(MetadataChange::SetTopicPermission {
            user,
            vhost,
            exchange: ExchangeName::new(exchange),
            write: pattern("write")?,
            read: pattern("read")?,
        })
        .await?;
    if had_any {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Ok(put_status(&outcome))
    }
}

async fn delete_topics(
    Path((vhost, user)): Path<(String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    clear_topics(&api, &vhost, &user, None).await
}

async fn delete_topic(
    Path((vhost, user, exchange)): Path<(String, String, String)>,
    State(api): State<Api>,
) -> Result<StatusCode> {
    clear_topics(&api, &vhost, &user, Some(ExchangeName::new(exchange))).await
}

async fn clear_topics(
    api: &Api,
    vhost: &str,
    user: &str,
    exchange: Option<ExchangeName>,
) -> Result<StatusCode> {
    let (vhost, user) = (VhostName::new(vhost), UserName::new(user));
    check_vhost_and_user(&api.broker().metadata(), &vhost, &user)
        .map_err(|_| ApiError::ObjectNotFound)?;
    let change = MetadataChange::ClearTopicPermission {
        user,
        vhost,
        exchange,
    };
    delete_status(&api.apply(change).await?)
}
