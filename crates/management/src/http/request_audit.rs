//! Attributes HTTP requests to their callers in the audit trail.
//!
//! Each request runs in an [`AuditScope`], so the broker records its metadata changes, purges and
//! forced closes by itself. A request that may change something, and has no such record, gets the
//! general record `api.request`. A new route is therefore audited unless it opts out with
//! `Methods::without_general_record`.

use std::net::SocketAddr;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use broker::admin::AuditScope;
use broker_core::audit::{Action, Actor, Interface, LoginAttempt};

use crate::state::Api;

/// Returns the scope for a request from this address. The login adds the user.
pub(crate) fn scope(peer: SocketAddr) -> AuditScope {
    AuditScope::new(Actor::client(Interface::Http, None, peer))
}

/// Records that the login of the current request has failed.
pub(crate) fn record_failed_login(api: &Api, user: &str, error: &str) {
    // Every request that comes from a socket has an address.
    let Some(peer) = AuditScope::current_actor().address else {
        return;
    };
    let attempt = LoginAttempt {
        interface: Interface::Http,
        user,
        peer,
    };
    let (actor, action) = attempt.failed(error);
    api.broker().audit_as(actor, action);
}

/// The middleware that makes the general record.
pub(crate) async fn record_request(
    State(api): State<Api>,
    request: Request,
    next: Next,
) -> Response {
    let Some(scope) = AuditScope::current().filter(|_| !request.method().is_safe()) else {
        return next.run(request).await;
    };
    let mut record = GeneralRecord {
        api,
        scope,
        // The query and the body are left out, because they may hold secrets.
        request: format!("{} {}", request.method(), request.uri().path()),
        status: None,
    };
    let response = next.run(request).await;
    record.status = Some(response.status());
    drop(record);
    response
}

/// Makes the record when it is dropped, so a client cannot avoid it by disconnecting.
struct GeneralRecord {
    api: Api,
    scope: AuditScope,
    request: String,
    /// `None` if the request was interrupted.
    status: Option<StatusCode>,
}

impl Drop for GeneralRecord {
    fn drop(&mut self) {
        // A refused request has changed nothing. One that failed or was interrupted may have.
        let is_refused = self.status.is_some_and(|status| status.is_client_error());
        if is_refused || self.scope.is_recorded() || self.scope.actor().user.is_none() {
            return;
        }
        let action = Action::new("api.request", None, &self.request);
        let action = match self.status {
            Some(status) => action.number("status", status.as_u16()),
            None => action.flag("interrupted", true),
        };
        self.api.broker().audit_as(self.scope.actor(), action);
    }
}
