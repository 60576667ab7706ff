//! Lets a queue's leader check the permissions of an external user whose request another node
//! received.
//!
//! The credentials stay on the node that received the request. While it waits for the leader, it
//! keeps the user's permissions under a [`Ticket`], and answers the leader's questions about them.

use std::sync::Arc;
use std::time::Duration;

use broker::{ExternalPermissions, PermissionSource, RemoteCheck};
use broker_core::grants::AccessRequest;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{PeerQuery, query_node_with_timeout};
use crate::http::list::ListQuery;
use crate::state::Api;

/// How long the leader waits for one answer, which may have to come from a back end's server.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Names the permissions of one forwarded request.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Ticket {
    node: u64,
    number: u64,
}

/// Keeps a ticket valid until it is dropped.
pub(crate) struct Delegation {
    api: Api,
    pub(crate) ticket: Ticket,
}

impl Delegation {
    pub(crate) fn begin(api: &Api, permissions: PermissionSource) -> Self {
        let number = api.delegations().insert(permissions);
        let node = api.broker().cluster_node().unwrap_or_default();
        Self {
            api: api.clone(),
            ticket: Ticket { node, number },
        }
    }
}

impl Drop for Delegation {
    fn drop(&mut self) {
        self.api.delegations().remove(self.ticket.number);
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
    let Some(source) = api.delegations().get(ticket.number) else {
        return Vec::new();
    };
    let permissions = ExternalPermissions::new(source);
    vec![Value::Bool(permissions.fetch(request).await)]
}
