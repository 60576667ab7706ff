//! The clients of this node that have declared a queue with other arguments than it has now.

use std::collections::BTreeMap;

use broker_core::Timestamp;
use broker_core::metadata::{QueueDeclaration, QueueId};
use broker_core::object_memory::sizes;
use parking_lot::Mutex;

/// The most clients that are kept, over all queues. A further one replaces the least recent.
const CLIENTS_MAX: usize = 512;
/// A larger declaration is not kept.
const DECLARATION_BYTES_MAX: u64 = 16 << 10;

/// The declarations of one client for one queue, which were refused or had its earlier arguments.
#[derive(Clone, Debug)]
pub struct DifferingDeclaration {
    /// The queue.
    pub queue: QueueId,
    /// The client-provided connection name, or else the client's IP address.
    pub client: String,
    /// The back end that the user's name belongs to.
    pub user_backend: &'static str,
    /// The last one. It names the user.
    pub declaration: QueueDeclaration,
    /// Whether the last one was refused.
    pub was_refused: bool,
    /// Their number.
    pub count: u64,
    /// When the first one arrived.
    pub first_at: Timestamp,
    /// When the last one arrived.
    pub last_at: Timestamp,
}

/// The queue, the user's back end and name, the client, and whether the declarations were refused.
type Key = (QueueId, &'static str, String, String, bool);

#[derive(Default)]
pub(crate) struct DifferingDeclarations(Mutex<BTreeMap<Key, DifferingDeclaration>>);

impl DifferingDeclarations {
    pub(crate) fn record(
        &self,
        now: Timestamp,
        queue: QueueId,
        (user_backend, client): (&'static str, String),
        declaration: &QueueDeclaration,
        was_refused: bool,
    ) {
        if sizes::queue(declaration.queue.as_str(), &declaration.arguments).bytes
            > DECLARATION_BYTES_MAX
        {
            return;
        }
        let user = declaration.user.as_ref().map(ToString::to_string);
        let key = (
            queue,
            user_backend,
            user.unwrap_or_default(),
            client.clone(),
            was_refused,
        );
        let mut all = self.0.lock();
        let earlier = all.remove(&key);
        if all.len() == CLIENTS_MAX
            && let Some((oldest, _)) = all.iter().min_by_key(|(_, own)| own.last_at)
        {
            let oldest = oldest.clone();
            all.remove(&oldest);
        }
        let recorded = DifferingDeclaration {
            queue,
            client,
            user_backend,
            declaration: declaration.clone(),
            was_refused,
            count: earlier.as_ref().map_or(0, |own| own.count) + 1,
            first_at: earlier.map_or(now, |own| own.first_at),
            last_at: now,
        };
        all.insert(key, recorded);
    }

    pub(crate) fn all(&self) -> Vec<DifferingDeclaration> {
        self.0.lock().values().cloned().collect()
    }
}
