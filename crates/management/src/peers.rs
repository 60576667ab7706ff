//! What the other nodes of the cluster have to add to an answer: each knows its own clients and its own
//! machine only.
//!
//! A node that takes too long, or runs the release before, is missing in the answer. Who may ask was found
//! out by the node that was asked by the caller.

mod consumer_filter;
mod queue_operation;

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::list::ListQuery;
use crate::state::Api;

pub(crate) use consumer_filter::Which;
pub(crate) use queue_operation::{Errand, Work};

/// What a node can be asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// The node itself.
    Node,
    Connections,
    Channels,
    /// One channel as its page has it, by name.
    Channel(String),
    /// What the node knows of consumers.
    Consumers(Which),
    /// Why the queue is as it is, of the node that decides in it.
    Why {
        vhost: String,
        queue: String,
    },
    /// Work on the messages of a queue, for the node that decides in it.
    Errand(Box<Errand>),
    /// How many connections and channels there are.
    ClientTotals,
    /// How many messages transient delayed exchanges hold on the node.
    DelayedMessages,
    /// Closes the connection of this name.
    Close {
        name: String,
        reason: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Asked {
    pub(crate) question: Question,
    /// Whose connections are meant, if not everybody's.
    pub(crate) user: Option<String>,
    /// How the caller wants to see things.
    pub(crate) query: ListQuery,
}

/// The answers of all other nodes together; of one user's connections, or of all.
pub(crate) async fn ask_all(
    api: &Api,
    question: Question,
    user: Option<&str>,
    query: &ListQuery,
) -> Vec<Value> {
    if api.broker().cluster_node().is_none() {
        return Vec::new();
    }
    let answers = api.broker().ask_others(asked(question, user, query)).await;
    answers.iter().flat_map(|answer| rows(answer)).collect()
}

/// The answer of the other node of this name; empty when it does not answer.
pub(crate) async fn ask(
    api: &Api,
    node: &str,
    question: Question,
    query: &ListQuery,
) -> Vec<Value> {
    match api.node_number(node) {
        Some(node) => ask_number(api, node, question, query).await,
        None => Vec::new(),
    }
}

/// The answer of one other node; empty when it does not answer.
pub(crate) async fn ask_number(
    api: &Api,
    node: u64,
    question: Question,
    query: &ListQuery,
) -> Vec<Value> {
    let asked = asked(question, None, query);
    let answer = api.broker().ask_node(node, asked).await;
    answer.map_or_else(Vec::new, |answer| rows(&answer))
}

/// The same for what takes its time.
pub(crate) async fn ask_within(
    api: &Api,
    node: u64,
    question: Question,
    query: &ListQuery,
    patience: Duration,
) -> Vec<Value> {
    let answer = api
        .broker()
        .ask_node_within(node, asked(question, None, query), patience)
        .await;
    answer.map_or_else(Vec::new, |answer| rows(&answer))
}

fn asked(question: Question, user: Option<&str>, query: &ListQuery) -> Bytes {
    let asked = Asked {
        question,
        user: user.map(str::to_owned),
        query: query.clone(),
    };
    // Texts alone can always be written.
    serde_json::to_vec(&asked).unwrap_or_default().into()
}

fn rows(answer: &[u8]) -> Vec<Value> {
    serde_json::from_slice(answer).unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to decode a response from another node");
        Vec::new()
    })
}
