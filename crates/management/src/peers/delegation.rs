//! Lets a queue's leader check the permissions of an external user whose request another node
//! received.
//!
//! The credentials stay on the node that received the request. While it waits for the leader, it
//! keeps the user's permissions under a [`Ticket`], and answers the leader's questions about them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use broker::{ExternalPermissions, PermissionSource, RemoteCheck};
use broker_core::grants::AccessRequest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{PeerQuery, query_node_with_timeout};
use crate::list::ListQuery;
use crate::state::Api;
use crate::time::now_ms;

/// How long the leader waits for one answer, which may have to come from a back end's server.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Names the permissions of one forwarded request.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Ticket {
    node: u64,
    number: u64,
}

/// The permissions of the requests that this node has forwarded and that are not answered yet.
pub(crate) struct Delegations {
    next_number: AtomicU64,
    open: Mutex<HashMap<u64, PermissionSource>>,
}

impl Default for Delegations {
    fn default() -> Self {
        Self {
            // A leader may still use a ticket from before this node's restart.
            next_number: AtomicU64::new(now_ms().saturating_mul(1_000_000)),
            open: Mutex::default(),
        }
    }
}

/// Keeps a ticket valid until it is dropped.
pub(crate) struct Delegation {
    api: Api,
    pub(crate) ticket: Ticket,
}

impl Delegation {
    pub(crate) fn begin(api: &Api, permissions: PermissionSource) -> Self {
        let delegations = api.delegations();
        let number = delegations.next_number.fetch_add(1, Ordering::Relaxed);
        delegations.open.lock().insert(number, permissions);
        let node = api.broker().cluster_node().unwrap_or_default();
        Self {
            api: api.clone(),
            ticket: Ticket { node, number },
        }
    }
}

impl Drop for Delegation {
    fn drop(&mut self) {
        let delegations = self.api.delegations();
        delegations.open.lock().remove(&self.ticket.number);
    }
}

/// Returns permissions that are checked by the node that issued the ticket.
pub(crate) fn permissions_of(api: &Api, ticket: Ticket) -> PermissionSource {
    let api = api.clone();
    let check: RemoteCheck = Arc::new(move |request| Box::pin(ask(api.clone(), ticket, request)));
    PermissionSource::Remote(check)
}

async fn ask(api: Api, ticket: Ticket, request: AccessRequest<'static>) -> bool {
    let question = PeerQuery::Permission(ticket, request);
    let query = ListQuery::default();
    let rows = query_node_with_timeout(&api, ticket.node, question, &query, ANSWER_TIMEOUT).await;
    rows.first() == Some(&Value::Bool(true))
}

/// Returns the response to [`PeerQuery::Permission`].
pub(crate) async fn answer(
    api: &Api,
    ticket: Ticket,
    request: AccessRequest<'static>,
) -> Vec<Value> {
    let source = api.delegations().open.lock().get(&ticket.number).cloned();
    let Some(source) = source else {
        return Vec::new();
    };
    let permissions = ExternalPermissions::new(source);
    vec![Value::Bool(permissions.fetch(request).await)]
}
