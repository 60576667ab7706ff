//! Responds to the queries that other nodes send through [`crate::peers`].

use broker::observe::Informant;
use bytes::Bytes;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::delayed_counts;
use crate::peers::{Asked, Question};
use crate::routes;
use crate::state::{Api, WeakApi};

/// The handler that the broker calls for each query from another node.
pub(crate) struct Teller(pub(crate) WeakApi);

impl Informant for Teller {
    fn tell(&self, question: Bytes) -> BoxFuture<'static, Bytes> {
        let api = self.0.upgrade();
        Box::pin(async move {
            let asked = serde_json::from_slice(&question);
            let rows = match (api, asked) {
                (Some(api), Ok(asked)) => answer(api, asked).await,
                (_, Err(error)) => {
                    tracing::warn!(%error, "failed to decode a request from another node");
                    Vec::new()
                }
                (None, _) => Vec::new(),
            };
            serde_json::to_vec(&rows).unwrap_or_default().into()
        })
    }
}

async fn answer(api: Api, asked: Asked) -> Vec<Value> {
    let Asked {
        question,
        user,
        query,
    } = asked;
    match question {
        Question::Close { name, reason } => {
            routes::clients::close_own(&api, &name, &reason).await;
            return Vec::new();
        }
        Question::Why { vhost, queue } => {
            return routes::diagnostics::own_why(api, &vhost, &queue).await;
        }
        Question::Errand(errand) => {
            return routes::messages::forward::run_for_peer(*errand, api, query).await;
        }
        _ => {}
    }
    let shown = tokio::task::spawn_blocking(move || {
        let user = user.as_deref();
        match question {
            Question::Node => vec![routes::nodes::shown(&api, &query)],
            Question::Connections => routes::clients::own_connections(&api, user, &query),
            Question::Channels => routes::clients::own_channels(&api, user, &query),
            Question::Channel(name) => routes::clients::own_channel(&api, user, &name, &query),
            Question::Consumers(which) => routes::consumers::own_parts(&api, &which),
            Question::ClientTotals => vec![routes::overview::client_totals(&api, user)],
            Question::DelayedMessages => delayed_counts::own_counts(&api),
            Question::Close { .. } | Question::Why { .. } | Question::Errand(_) => Vec::new(),
        }
    });
    shown.await.unwrap_or_default()
}
