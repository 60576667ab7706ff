//! The middleware that enforces `access_table` before a route's handler runs.

use axum::extract::{FromRequestParts, RawPathParams, Request, State};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use broker_core::VhostName;

use super::access_table::{Tag, VhostAccess, requirement};
use crate::access::{Caller, management_user};
use crate::error::{ApiError, Result};
use crate::state::Api;

/// Refuses a request to the route `path`, or passes it on with its [`Caller`].
pub(super) async fn enforce(
    State((api, path)): State<(Api, &'static str)>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    if let Err(error) = admit(&api, path, &mut parts).await {
        return error.into_response();
    }
    next.run(Request::from_parts(parts, body)).await
}

async fn admit(api: &Api, path: &str, parts: &mut Parts) -> Result<()> {
    let method = match parts.method.as_str() {
        "HEAD" => "GET",
        other => other,
    };
    let Some((tag, access)) = requirement(path, method) else {
        let why = format!("the route {method} {path} has no entry in the access table");
        return Err(ApiError::Internal(why));
    };
    if matches!(tag, Tag::Anyone) {
        return Ok(());
    }
    let mut caller = management_user(parts, api).await?;
    // If the parameters cannot be decoded, the handler cannot read them either.
    let parameters = RawPathParams::from_request_parts(parts, api).await.ok();
    check_tag(&caller, tag, parameters.as_ref())?;

    let vhost = parameter(parameters.as_ref(), "vhost");
    if !matches!(tag, Tag::Monitoring) || access == VhostAccess::Own {
        caller.fetch_vhosts_of_route(api, vhost).await;
    }
    let is_exempt = match access {
        VhostAccess::NoVhost => true,
        VhostAccess::Own => caller.is_administrator(),
        VhostAccess::Visible => caller.is_monitor(),
    };
    // For exempt callers the handler reports a missing vhost, with the text of its route.
    if !is_exempt {
        let vhost = VhostName::new(vhost.ok_or(ApiError::ObjectNotFound)?);
        // rabbitmq: from 4.3.7 on, the answer does not tell a foreign vhost from a missing one
        caller
            .check_vhost_access(&api.broker().metadata(), &vhost)
            .map_err(|_| ApiError::hidden())?;
    }
    parts.extensions.insert(caller);
    Ok(())
}

fn check_tag(caller: &Caller, tag: Tag, parameters: Option<&RawPathParams>) -> Result<()> {
    match tag {
        Tag::Anyone | Tag::Management => Ok(()),
        Tag::Monitoring => caller.check_monitor(),
        Tag::MonitoringOrPolicymaker => caller
            .check_policymaker()
            .or_else(|_| caller.check_monitor()),
        Tag::Policymaker => caller.check_policymaker(),
        Tag::PolicymakerUnless(name, needs_administrator) => {
            if parameter(parameters, name).is_some_and(needs_administrator) {
                caller.check_administrator()
            } else {
                caller.check_policymaker()
            }
        }
        Tag::Administrator => caller.check_administrator(),
    }
}

/// Returns the percent-decoded value of a path parameter.
fn parameter<'a>(parameters: Option<&'a RawPathParams>, name: &str) -> Option<&'a str> {
    let (_, value) = parameters?.iter().find(|(own, _)| *own == name)?;
    Some(value)
}
