//! The route that explains a login: which back ends answered, and what the user may do.

use std::net::IpAddr;

use auth::backend::{BackendError, Login};
use auth::{Attempt, AuthenticatedUser, Permissions, Role};
use axum::Json;
use axum::extract::{ConnectInfo, State};
use broker_core::audit::login_text_for_log;
use broker_core::metadata::Metadata;
use broker_core::permission::Operation;
use broker_core::refusal::{Permission, ResourceKind};
use broker_core::{UserName, VhostName};
use management_api::{LOGIN_TEST_ROUTE, LoginReport, LoginStep, LoginTest, PermissionCheck};

use super::RouteTable;
use crate::access::Caller;
use crate::base::time::iso8601;
use crate::error::{ApiError, Result};
use crate::http::connections::PeerAddress;
use crate::http::json_body::Body;
use crate::http::methods::post;
use crate::render;
use crate::state::Api;

pub(super) fn paths() -> RouteTable {
    RouteTable::new().route(
        LOGIN_TEST_ROUTE,
        post(test_login)
            .accepts::<LoginTest>()
            .returns::<LoginReport>(),
    )
}

async fn test_login(
    administrator: Caller,
    ConnectInfo(PeerAddress(peer)): ConnectInfo<PeerAddress>,
    State(api): State<Api>,
    body: Body,
) -> Result<Json<LoginReport>> {
    // serde's own message could quote the password.
    let test: LoginTest = serde_json::from_value(body.0.into()).map_err(|_| {
        ApiError::bad_request(
            "the body may have only the strings username, password, token, address, vhost, queue, \
             exchange and routing_key",
        )
    })?;
    let login = login_of(&test, peer.ip().to_canonical())?;
    let explained = api.authenticator().explain(&login).await;
    let accepted = explained.result.is_ok();
    let tested = login_text_for_log(&login.user);
    tracing::info!(user = %administrator.user, ?tested, accepted, "login tested");
    let mut report = LoginReport {
        accepted,
        steps: explained.attempts.into_iter().map(step).collect(),
        ..LoginReport::default()
    };
    match explained.result {
        Ok(user) => describe_user(&api, &user, &test, &mut report).await,
        Err(refusal) => report.reason = Some(refusal.to_string()),
    }
    Ok(Json(report))
}

fn login_of(test: &LoginTest, peer: IpAddr) -> Result<Login> {
    if test.username.is_none() && test.token.is_none() {
        return Err(ApiError::bad_request("give a 'username' or a 'token'"));
    }
    if test.password.is_some() && test.token.is_some() {
        return Err(ApiError::bad_request(
            "give a 'password' or a 'token', not both",
        ));
    }
    if test.routing_key.is_some() && test.exchange.is_none() {
        return Err(ApiError::bad_request("'routing_key' needs an 'exchange'"));
    }
    let address = test.address.as_deref().map_or(Ok(peer), str::parse);
    let secret = test.password.clone().or_else(|| test.token.clone());
    Ok(Login {
        user: test.username.clone().unwrap_or_default(),
        secret: secret.map(String::into_bytes),
        address: address.map_err(|_| ApiError::bad_request("'address' must be an IP address"))?,
    })
}

fn step(attempt: Attempt) -> LoginStep {
    let role = match attempt.role {
        Role::Authentication => "authentication",
        Role::Authorization => "authorization",
    };
    let (outcome, details) = match attempt.result {
        Ok(details) => ("accepted", details),
        Err(BackendError::Unavailable(error)) => ("failed", vec![error]),
        Err(refusal) => ("refused", vec![refusal.to_string()]),
    };
    LoginStep {
        backend: attempt.backend.to_owned(),
        role: role.to_owned(),
        outcome: outcome.to_owned(),
        details,
    }
}

async fn describe_user(
    api: &Api,
    user: &AuthenticatedUser,
    test: &LoginTest,
    report: &mut LoginReport,
) {
    let mut caller = Caller::of(api, user);
    let checked = caller.fetch_vhosts(api, test.vhost.as_deref()).await;
    report.user = Some(user.name.clone());
    report.tags = render::strings(&user.tags);
    report.expires_at = user.expires_at_ms.map(iso8601);
    {
        let metadata = api.broker().metadata();
        let open = checked
            .iter()
            .filter(|vhost| caller.has_vhost(&metadata, vhost));
        report.vhosts = open.map(VhostName::to_string).collect();
        report.permissions = match &user.permissions {
            Permissions::Internal => stored_permissions(&metadata, &caller.user, &checked),
            Permissions::Grants(grants) => grants.describe(),
            Permissions::Remote(_) => vec!["the back end is asked for each operation".to_owned()],
        };
    }
    if test.vhost.is_some() || test.queue.is_some() || test.exchange.is_some() {
        report.checks = checks(api, &caller, test).await;
    }
}

fn stored_permissions(metadata: &Metadata, user: &UserName, vhosts: &[VhostName]) -> Vec<String> {
    let mut lines = Vec::new();
    for vhost in vhosts {
        if let Some(record) = metadata.permission(user, vhost) {
            lines.push(format!(
                "vhost '{vhost}': configure {:?}, write {:?}, read {:?}",
                record.configure, record.write, record.read
            ));
        }
    }
    for (owner, vhost, exchange, record) in metadata.topic_permissions() {
        if owner == user && vhosts.contains(vhost) {
            lines.push(format!(
                "vhost '{vhost}', keys of exchange '{exchange}': write {:?}, read {:?}",
                record.write, record.read
            ));
        }
    }
    lines
}

/// Checks the objects that the request names. Nothing is allowed in a vhost without access to it.
async fn checks(api: &Api, caller: &Caller, test: &LoginTest) -> Vec<PermissionCheck> {
    let vhost = VhostName::new(test.vhost.as_deref().unwrap_or("/"));
    let has_vhost = caller.has_vhost(&api.broker().metadata(), &vhost);
    let mut checks = vec![PermissionCheck {
        check: format!("access vhost '{vhost}'"),
        allowed: has_vhost,
    }];
    for (kind, name) in [
        (ResourceKind::Queue, &test.queue),
        (ResourceKind::Exchange, &test.exchange),
    ] {
        let Some(name) = name else { continue };
        for permission in [Permission::Configure, Permission::Write, Permission::Read] {
            let operation = Operation::Single {
                permission,
                kind,
                name,
            };
            let allowed = has_vhost && caller.authorize(api, &vhost, &operation).await.is_ok();
            checks.push(PermissionCheck {
                check: format!("{permission} {kind} '{name}'"),
                allowed,
            });
        }
    }
    if let (Some(exchange), Some(key)) = (&test.exchange, &test.routing_key) {
        for (verb, permission) in [("publish", Permission::Write), ("bind", Permission::Read)] {
            let operation = Operation::Single {
                permission,
                kind: ResourceKind::Exchange,
                name: exchange,
            };
            let allowed = has_vhost
                && caller.authorize(api, &vhost, &operation).await.is_ok()
                && caller
                    .authorize_key(api, &vhost, exchange, key, permission)
                    .await
                    .is_ok();
            checks.push(PermissionCheck {
                check: format!("{verb} with key '{key}'"),
                allowed,
            });
        }
    }
    checks
}
