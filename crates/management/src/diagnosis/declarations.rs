//! Finds the clients that still declare a queue with its earlier arguments.

use std::cmp::Reverse;

use broker_core::metadata::QueueId;
use management_api::EarlierDeclarations;

use crate::base::time::to_wall_ms;
use crate::state::Api;

/// The most clients that `why` lists.
const LISTED_MAX: usize = 20;

/// Returns those that are, or were, connected to this node.
pub(crate) fn local(api: &Api, queue: QueueId) -> Vec<EarlierDeclarations> {
    let mut found = api.broker().differing_declarations();
    let metadata = api.broker().metadata();
    // After a rollback, the earlier arguments are the current ones again.
    found.retain(|own| {
        own.queue == queue
            && !own.was_refused
            && metadata.check_current_arguments(&own.declaration).is_err()
    });
    let rendered = found.into_iter().map(|own| EarlierDeclarations {
        user: own
            .declaration
            .user
            .map(|user| user.to_string())
            .unwrap_or_default(),
        user_backend: Some(own.user_backend.to_owned()),
        client: own.client,
        declarations: own.count,
        last_at_ms: to_wall_ms(own.last_at.0),
    });
    merge(rendered.collect())
}

/// Adds up the entries of one client on several nodes, and returns the most recent clients.
pub(crate) fn merge(mut all: Vec<EarlierDeclarations>) -> Vec<EarlierDeclarations> {
    all.sort_by_key(|own| Reverse(own.last_at_ms));
    let mut merged: Vec<EarlierDeclarations> = Vec::new();
    for entry in all {
        let is_same = |own: &&mut EarlierDeclarations| {
            (&own.user, &own.user_backend, &own.client)
                == (&entry.user, &entry.user_backend, &entry.client)
        };
        match merged.iter_mut().find(is_same) {
            Some(known) => known.declarations += entry.declarations,
            None => merged.push(entry),
        }
    }
    merged.truncate(LISTED_MAX);
    merged
}
