//! Responds to the queries that other nodes send through [`crate::cluster::peers`].

use broker::admin::{AuditScope, QueryHandler};
use broker_core::audit::{Actor, Interface};
use broker_core::metadata::QueueId;
use bytes::Bytes;
use futures::future::BoxFuture;

use crate::access::ClientFilter;
use crate::cluster::delayed_counts;
use crate::cluster::links;
use crate::cluster::peers::delegation;
use crate::cluster::peers::{self, PeerQuery, PeerRequest, Query, queries};
use crate::cluster::traffic;
use crate::diagnosis::problems;
use crate::diagnosis::publisher;
use crate::http::list::ListQuery;
use crate::memory::breakdown::breakdown;
use crate::memory::tree::memory_tree;
use crate::routes;
use crate::routes::messages::search::scan::scan_locally;
use crate::state::{Api, WeakApi};

/// The handler that the broker calls for each query from another node.
pub(crate) struct PeerQueryHandler(pub(crate) WeakApi);

impl QueryHandler for PeerQueryHandler {
    fn respond(&self, question: Bytes) -> BoxFuture<'static, Bytes> {
        let api = self.0.upgrade();
        Box::pin(async move {
            let request = serde_json::from_slice::<PeerRequest>(&question);
            let encoded = match (api, request) {
                (Some(api), Ok(request)) => {
                    scope_of(&request).run(handle_request(api, request)).await
                }
                (_, Err(error)) => {
                    tracing::warn!(%error, "failed to decode a request from another node");
                    None
                }
                (None, _) => None,
            };
            // A failure is sent as no bytes, because an empty array would be a valid reply.
            encoded.unwrap_or_default()
        })
    }

    fn expiring_queues(&self, queues: Vec<QueueId>) -> BoxFuture<'static, Vec<(QueueId, bool)>> {
        let api = self.0.upgrade();
        Box::pin(async move {
            let Some(api) = api else {
                return Vec::new();
            };
            let replies = peers::ask_peers(api.broker(), queries::ExpiringQueues { queues }).await;
            replies.partial_rows()
        })
    }
}

/// Returns the scope that attributes the work to the caller of the other node.
fn scope_of(request: &PeerRequest) -> AuditScope {
    let actor = request.actor.clone();
    AuditScope::new(actor.unwrap_or(Actor::local(Interface::Http)))
}

/// Encodes a reply. It takes the type that the asking node decodes.
fn reply<Q: Query>(value: Q::Reply) -> Option<Bytes> {
    serde_json::to_vec(&value).ok().map(Bytes::from)
}

/// Returns `None` if this node has failed to handle the request.
async fn handle_request(api: Api, request: PeerRequest) -> Option<Bytes> {
    let PeerRequest {
        question,
        clients,
        query,
        actor: _,
    } = request;
    match question {
        PeerQuery::Close { name, reason } => {
            routes::clients::close_local(&api, &name, &reason).await;
            return reply::<queries::Close>([]);
        }
        PeerQuery::Why { vhost, queue } => {
            let why = routes::diagnostics::diagnose_for_peer(api, &vhost, &queue).await?;
            return reply::<queries::Why>([why]);
        }
        PeerQuery::Forward(operation) => {
            let response = routes::messages::forward::run_for_peer(*operation, api, query).await?;
            return reply::<queries::Forward>(response);
        }
        PeerQuery::Permission(ticket, request) => {
            let is_permitted = delegation::answer(&api, ticket, request).await;
            return reply::<queries::Permission>([is_permitted]);
        }
        PeerQuery::RunAction(action) => {
            routes::nodes::run_local_action(&api, action).await;
            return reply::<queries::RunAction>([true]);
        }
        _ => {}
    }
    let handle = move || handle_blocking(&api, question, &clients, &query);
    tokio::task::spawn_blocking(handle).await.ok()?
}

/// Handles the queries that wait for nothing, but may take long.
fn handle_blocking(
    api: &Api,
    question: PeerQuery,
    clients: &ClientFilter,
    query: &ListQuery,
) -> Option<Bytes> {
    match question {
        PeerQuery::Node => reply::<queries::Node>([routes::nodes::local_node_json(api, query)]),
        PeerQuery::Connections => {
            reply::<queries::Connections>(routes::clients::local_connections(api, clients, query))
        }
        PeerQuery::Channels => {
            reply::<queries::Channels>(routes::clients::local_channels(api, clients, query))
        }
        PeerQuery::Connection(name) => {
            reply::<queries::Connection>(routes::clients::local_connection(api, &name, query))
        }
        PeerQuery::Channel(name) => {
            reply::<queries::Channel>(routes::clients::local_channel(api, clients, &name, query))
        }
        PeerQuery::Consumers(which) => {
            reply::<queries::Consumers>(routes::consumers::local_reports(api, &which))
        }
        PeerQuery::Audit => reply::<queries::Audit>([routes::audit::local_records(api)]),
        PeerQuery::Incidents(known) => {
            reply::<queries::Incidents>(crate::diagnosis::incidents::local_lists(api, &known))
        }
        PeerQuery::ClearAuthCache => {
            api.authenticator().clear_cache();
            reply::<queries::ClearAuthCache>([true])
        }
        PeerQuery::Summary => {
            reply::<queries::Summary>([routes::overview::local_summary(api, clients)])
        }
        PeerQuery::DelayedMessages => {
            reply::<queries::DelayedMessages>(delayed_counts::local_counts(api))
        }
        PeerQuery::ExpiringQueues(queues) => {
            reply::<queries::ExpiringQueues>(api.broker().expiring_queues(&queues))
        }
        PeerQuery::Problems(filter) => {
            reply::<queries::Problems>([problems::local_list(api, &filter)])
        }
        PeerQuery::QueueProblems => {
            reply::<queries::QueueProblems>(problems::local_queue_kinds(api))
        }
        PeerQuery::Links => reply::<queries::Links>(links::local_statuses(api)),
        PeerQuery::RestartLink(id) => {
            links::restart_local(api, &id);
            reply::<queries::RestartLink>([])
        }
        PeerQuery::Traffic(which) => {
            reply::<queries::Traffic>(traffic::local_rows(api, &which, query).ok()?)
        }
        PeerQuery::Queue(id) => {
            reply::<queries::Queue>(routes::queue_reports::local_report(api, id, query))
        }
        PeerQuery::QueueOwners(queues) => {
            reply::<queries::QueueOwners>(routes::queue_reports::local_owners(api, &queues))
        }
        PeerQuery::DelayedPage(store) => {
            let page = routes::messages::delayed::local_page(api, store, query).ok()?;
            reply::<queries::DelayedPage>([page])
        }
        PeerQuery::Scan(request) => reply::<queries::Scan>(scan_locally(api, &request).ok()?),
        PeerQuery::ParkedQueues => {
            reply::<queries::ParkedQueues>(api.broker().queues_with_parked_messages())
        }
        PeerQuery::Memory => reply::<queries::Memory>([breakdown(api)]),
        PeerQuery::MemoryTree => reply::<queries::MemoryTree>([memory_tree(api)]),
        PeerQuery::Disk(queues) => reply::<queries::Disk>([routes::disk::local_disk(api, queues)]),
        PeerQuery::Publishers { name } => {
            reply::<queries::Publishers>([publisher::local_matches(api, &name, clients)])
        }
        PeerQuery::Scrub { start } => {
            reply::<queries::Scrub>([routes::scrub::run_local(api, start)])
        }
        PeerQuery::Groups => reply::<queries::Groups>(routes::groups::local_logs(api)),
        PeerQuery::Close { .. }
        | PeerQuery::Why { .. }
        | PeerQuery::Forward(_)
        | PeerQuery::Permission(..)
        | PeerQuery::RunAction(_) => None,
    }
}
