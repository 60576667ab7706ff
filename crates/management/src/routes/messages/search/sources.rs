//! Chooses the *sources* of one step: the queues, streams and stores of delayed exchanges that come
//! next in the order of their ids. What one node has parked for one of them is a source too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use broker_core::metadata::QueueId;

use super::request::{Cursor, FIRST_SOURCE, Object, STEP_TIME, Search, SourceKey};
use crate::cluster::peers::ScanPosition;
use crate::error::Result;

/// The most sources of one step. Each step passes over the ids of all queues to find them.
const BATCH_MAX: usize = 10_000;

pub(super) struct Source {
    pub(super) key: SourceKey,
    pub(super) object: Object,
    /// The node that scans it, or `None` for this one.
    pub(super) node: Option<u64>,
    pub(super) is_readable: bool,
}

pub(super) struct Batch {
    pub(super) sources: Vec<Source>,
    pub(super) is_parked: bool,
    /// Where the search continues once all of them are finished.
    pub(super) next: Cursor,
}

/// Returns the sources from `first` on. A resumed source is returned alone, so that other nodes do
/// not repeat their work for each step of a deep backlog. Call it on the blocking pool.
pub(super) fn next_batch(search: &Search, first: SourceKey, is_resumed: bool) -> Result<Batch> {
    let broker = search.api.broker();
    let ids = if is_resumed {
        vec![first.0]
    } else {
        next_queue_ids(search, first)?
    };
    let mut listed = with_delay_stores(search, &ids)?;
    listed.retain(|(key, object)| {
        search.includes(object) && (*key == first || (*key > first && !is_resumed))
    });
    listed.sort_unstable_by_key(|(key, _)| *key);

    let mut rest = is_resumed.then_some((first.0, first.1.saturating_add(1)));
    let (mut sources, started) = (Vec::new(), Instant::now());
    for (key, object) in listed {
        // An authentication back end may have to be asked about each source.
        if sources.len() == BATCH_MAX || (!sources.is_empty() && started.elapsed() >= STEP_TIME) {
            rest = Some(key);
            break;
        }
        let node = match key {
            (id, 0) => broker.remote_leader_of(id),
            (_, node) => (broker.cluster_node() != Some(node)).then_some(node),
        };
        let is_readable = search.may_read(&object);
        sources.push(Source {
            key,
            object,
            node,
            is_readable,
        });
    }
    // Queues beyond a full batch of ids are not listed, so no store beyond it may be passed.
    if let Some(&unlisted) = ids.get(BATCH_MAX) {
        let end = (unlisted, 0);
        sources.retain(|source| source.key < end);
        rest = Some(rest.map_or(end, |key| key.min(end)));
    }
    let next = match rest {
        Some(key) => Cursor::Sources(key, ScanPosition::default()),
        None => Cursor::Exchanges(String::new()),
    };
    Ok(Batch {
        sources,
        is_parked: false,
        next,
    })
}

/// Like [`next_batch`], for the sources of parked messages. If none is left, returns the first batch
/// of the others.
pub(super) fn next_parked_batch(
    search: &Search,
    parked: &BTreeSet<SourceKey>,
    first: SourceKey,
    is_resumed: bool,
) -> Result<Batch> {
    let ids = Vec::from_iter(parked.range(first..).map(|key| key.0));
    let mut objects = BTreeMap::new();
    for ((id, _), object) in with_delay_stores(search, &ids)? {
        if search.includes(&object) && !search.criteria.is_empty() {
            objects.insert(id, object);
        }
    }
    let own = search.api.broker().cluster_node().unwrap_or(0);
    let mut next = Cursor::Sources(FIRST_SOURCE, ScanPosition::default());
    let (mut sources, started) = (Vec::new(), Instant::now());
    for &key in parked.range(first..) {
        let Some(object) = objects.get(&key.0) else {
            continue;
        };
        let is_late = !sources.is_empty() && started.elapsed() >= STEP_TIME;
        if sources.len() == BATCH_MAX || is_late || (is_resumed && key != first) {
            next = Cursor::Parked(key, ScanPosition::default());
            break;
        }
        sources.push(Source {
            key,
            object: object.clone(),
            node: (key.1 != own).then_some(key.1),
            is_readable: search.may_read(object),
        });
    }
    // The position of a resumed source must not be applied to another.
    if sources.is_empty() && !is_resumed {
        return next_batch(search, FIRST_SOURCE, false);
    }
    // A missing permission is reported once, with the queue itself.
    sources.retain(|source| source.is_readable);
    Ok(Batch {
        sources,
        is_parked: true,
        next,
    })
}

/// Returns the lowest queue ids from `first` on. If more than a batch is left, the first id of the
/// next batch is at the end.
fn next_queue_ids(search: &Search, first: SourceKey) -> Result<Vec<QueueId>> {
    let mut ids: Vec<QueueId> = {
        let metadata = search.api.broker().metadata();
        let vhost = metadata.vhost(&search.vhost)?;
        match &search.only {
            None => vhost.queues().map(|queue| queue.id).collect(),
            Some(Object::Queue(name)) => {
                Vec::from_iter(vhost.queue(name.as_str()).map(|queue| queue.id))
            }
            Some(Object::Exchange(_)) => Vec::new(),
        }
    };
    ids.retain(|id| (*id, 0) >= first);
    if ids.len() > BATCH_MAX {
        ids.select_nth_unstable(BATCH_MAX);
        ids.truncate(BATCH_MAX + 1);
    }
    Ok(ids)
}

/// Returns those of the queues that are in the vhost, and all stores of its delayed exchanges.
fn with_delay_stores(search: &Search, ids: &[QueueId]) -> Result<Vec<(SourceKey, Object)>> {
    let nodes = search.api.broker().cluster_nodes();
    let metadata = search.api.broker().metadata();
    let mut listed = Vec::new();
    for queue in ids.iter().filter_map(|id| metadata.queue_by_id(*id)) {
        if queue.vhost == search.vhost {
            listed.push(((queue.id, 0), Object::Queue(queue.name.clone())));
        }
    }
    for exchange in metadata.vhost(&search.vhost)?.exchanges() {
        let record = exchange.record();
        let Some(store) = record.delay_store else {
            continue;
        };
        let object = Object::Exchange(record.name.clone());
        if record.durable || nodes.is_empty() {
            listed.push(((store, 0), object));
        } else {
            listed.extend(
                nodes
                    .iter()
                    .map(|node| ((store, node.node), object.clone())),
            );
        }
    }
    Ok(listed)
}
