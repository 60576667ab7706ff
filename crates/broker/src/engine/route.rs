//! Where a publish goes, resolved to live queues, and the way it gets in: staged with a group, or
//! put into a transient queue at the end of the turn.

use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::router::Routed;
use broker_core::settings::{Overflow, QueueKind};
use broker_core::time::Millis;
use broker_core::{QueueName, VhostName};
use smallvec::SmallVec;

use super::Engine;
use super::transient::InlineTurn;
use crate::format::batch::{EntryMeta, NewMessage};
use crate::log::completion::Origin;
use crate::log::republish_progress::Progress;
use crate::log::{self, Publication};
use crate::queue::admission::Load;
use crate::queue::{Lane, Queue};
use crate::stats::exchange::ExchangeTraffic;

/// The queues of one routing decision, by the way they are reached.
#[derive(Default)]
pub(crate) struct Route {
    /// Transient queues.
    pub(super) inline: SmallVec<[Arc<Queue>; 2]>,
    /// Queue ids by group.
    groups: SmallVec<[(u32, SmallVec<[u64; 4]>); 2]>,
    /// The queues behind those ids.
    grouped: SmallVec<[Arc<Queue>; 2]>,
    /// Stores of delayed exchanges, and for how many milliseconds the message stays there.
    delays: SmallVec<[(Arc<Route>, u64); 1]>,
    /// Addresses of direct replies. They give no verdict, and [`Route::send`] leaves them out.
    replies: Vec<QueueName>,
    /// The counters of the exchange that it begins at.
    exchange: Option<Arc<ExchangeTraffic>>,
}

impl Route {
    pub(crate) fn of(queues: impl Iterator<Item = Arc<Queue>>) -> Self {
        let mut route = Self::default();
        for queue in queues {
            match queue.lane {
                Lane::Inline => route.inline.push(queue),
                Lane::Group(group) | Lane::Replicated(group) | Lane::Away(group) => {
                    route.add_to_group(group, queue.id.0);
                    route.grouped.push(queue);
                }
            }
        }
        route
    }

    /// The live queues of a routing decision, and the stores that hold the message back.
    pub(crate) fn routed(engine: &Engine, vhost: &VhostName, routed: &Routed) -> Self {
        let queues = routed.queues.iter().filter_map(|id| engine.queue(*id));
        let mut route = Self::of(queues);
        if !routed.delays.is_empty() {
            route.delays = delays(engine, vhost, routed);
        }
        if !routed.replies.is_empty() {
            route.replies.clone_from(&routed.replies);
        }
        route
    }

    /// The route with the stores of another one: what is held back does not wait for queues.
    pub(crate) fn with_delays_of(self, other: &Route) -> Self {
        let delays = other.delays.clone();
        Self { delays, ..self }
    }

    /// The route with the direct replies of another one.
    pub(crate) fn with_replies_of(self, other: &Route) -> Self {
        let replies = other.replies.clone();
        Self { replies, ..self }
    }

    /// Whether the message is a direct reply, whatever queues get it as well.
    pub(crate) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// The memory that its direct reply addresses take.
    pub(crate) fn reply_bytes(&self) -> usize {
        let bytes = |name: &QueueName| 2 * size_of::<QueueName>() + name.as_str().len();
        self.replies.iter().map(bytes).sum()
    }

    /// Hands the message to the clients that wait for it as a direct reply.
    #[inline]
    pub(crate) fn send_replies(&self, engine: &Engine, message: &NewMessage<'_>) {
        if self.has_replies() {
            engine.replies.deliver(engine, &self.replies, message);
        }
    }

    /// As [`Route::send_replies`], unless an earlier attempt has sent them.
    pub(crate) fn send_replies_once(
        &self,
        engine: &Engine,
        message: &NewMessage<'_>,
        progress: &mut Progress,
    ) {
        if !progress.replied {
            self.send_replies(engine, message);
            progress.replied = self.has_replies();
        }
    }

    /// The route as of publishes to an exchange that counts them.
    pub(crate) fn through_exchange(self, exchange: Arc<ExchangeTraffic>) -> Self {
        Self {
            exchange: Some(exchange),
            ..self
        }
    }

    pub(crate) fn exchange(&self) -> Option<&Arc<ExchangeTraffic>> {
        self.exchange.as_ref()
    }

    /// How many queues a message goes to.
    pub(crate) fn copies(&self) -> u64 {
        (self.inline.len() + self.grouped.len()) as u64
    }

    /// The queues that a message goes to.
    pub(crate) fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.inline.iter().chain(&self.grouped)
    }

    /// The ids of the queues and stores that a message goes to.
    pub(crate) fn targets(&self) -> Vec<QueueId> {
        let stores = self.delays.iter().flat_map(|(store, _)| store.queues());
        let targets = self.queues().chain(stores);
        targets.map(|target| target.id).collect()
    }

    /// The targets that do not have a message yet, as routes with one verdict each.
    ///
    /// A verdict does not say which queue refused. So a queue that can refuse or hold a message by itself is a part of
    /// its own; the others of a lane succeed or fail together, and share one copy.
    pub(crate) fn parts(&self, engine: &Engine, progress: &Progress) -> Vec<Arc<Route>> {
        let mut parts: Vec<Route> = Vec::new();
        let mut lanes: Vec<(Lane, Vec<Arc<Queue>>)> = Vec::new();
        for queue in self.queues().filter(|queue| !progress.has(queue.id)) {
            if can_refuse(engine, queue) {
                parts.push(Route::of(std::iter::once(queue.clone())));
                continue;
            }
            match lanes.iter_mut().find(|(lane, _)| *lane == queue.lane) {
                Some((_, queues)) => queues.push(queue.clone()),
                None => lanes.push((queue.lane, vec![queue.clone()])),
            }
        }
        for (_, queues) in lanes {
            parts.push(Route::of(queues.into_iter()));
        }
        for (store, delay_ms) in &self.delays {
            if !store.queues().any(|store| progress.has(store.id)) {
                parts.push(Route {
                    delays: SmallVec::from_buf([(store.clone(), *delay_ms)]),
                    ..Route::default()
                });
            }
        }
        for part in &mut parts {
            part.exchange.clone_from(&self.exchange);
        }
        parts.into_iter().map(Arc::new).collect()
    }

    /// The names of the queues that a message goes to, also of those that live elsewhere, and its
    /// direct reply addresses.
    pub(crate) fn queue_names(&self, engine: &Engine) -> Vec<String> {
        let grouped = self.groups.iter().flat_map(|(_, queues)| queues);
        let grouped = grouped.filter_map(|id| engine.queue(QueueId(*id)));
        let queues = self.inline.iter().cloned().chain(grouped);
        let names = queues.map(|queue| queue.name.as_str().to_owned());
        names
            .chain(self.replies.iter().map(QueueName::to_string))
            .collect()
    }

    /// Whether a publish of so many bytes may pass without asking the gates of its queues.
    pub(crate) fn is_free(&self, engine: &Engine, body_bytes: usize) -> bool {
        !engine.flow.alarms.any()
            && !engine.flow.memory.must_look(body_bytes as u64)
            && self.queues().all(|queue| queue.gate.is_free())
    }

    /// Lets a message of the broker's own into its queues, whatever they hold.
    pub(crate) fn admit_internal(&self, engine: &Engine, message: &NewMessage<'_>) {
        if self.is_free(engine, message.body.len()) {
            return;
        }
        for queue in self.queues() {
            let bytes = queue.logical_bytes(message.lengths());
            let load = Load::of(bytes, message.blob_len() as u64);
            engine.flow.memory.excuse(load.memory_bytes);
            queue.gate.admit_internal(engine, queue, load);
        }
    }

    fn add_to_group(&mut self, group: u32, queue: u64) {
        match self.groups.iter_mut().find(|(known, _)| *known == group) {
            Some((_, queues)) => queues.push(queue),
            None => self.groups.push((group, SmallVec::from_slice(&[queue]))),
        }
    }

    /// Whether nothing stores the message. It may still be a direct reply.
    pub(crate) fn is_empty(&self) -> bool {
        self.inline.is_empty() && self.groups.is_empty() && self.delays.is_empty()
    }

    /// The group and its queues, if a message goes nowhere else.
    pub(crate) fn sole_group(&self) -> Option<(u32, &[u64])> {
        match &self.groups[..] {
            [(group, queues)]
                if self.inline.is_empty() && self.delays.is_empty() && !self.has_replies() =>
            {
                Some((*group, queues))
            }
            _ => None,
        }
    }

    /// How many verdicts a publish on this route waits for.
    pub(crate) fn verdicts(&self) -> u32 {
        let (groups, stores) = (self.groups.len() as u32, self.delays.len() as u32);
        groups + stores + u32::from(!self.inline.is_empty())
    }

    /// Sends the message on its way; `origin` is asked once for each verdict to come.
    pub(crate) fn send(
        self: &Arc<Self>,
        engine: &Engine,
        meta: &EntryMeta,
        message: &NewMessage<'_>,
        turn: &mut InlineTurn,
        mut origin: impl FnMut() -> Origin,
    ) {
        self.send_to_queues(engine, meta, message, turn, &mut origin);
        for (store, delay_ms) in &self.delays {
            let meta = EntryMeta {
                expires_at: Some(meta.published_at + Millis(*delay_ms)),
                ..*meta
            };
            store.send_to_queues(engine, &meta, message, turn, &mut origin);
        }
    }

    fn send_to_queues(
        self: &Arc<Self>,
        engine: &Engine,
        meta: &EntryMeta,
        message: &NewMessage<'_>,
        turn: &mut InlineTurn,
        origin: &mut impl FnMut() -> Origin,
    ) {
        for (group, queues) in &self.groups {
            let publication = Publication {
                queues,
                meta,
                message,
                logged: log::is_logged(*group, meta),
            };
            engine
                .groups
                .publish(*group, &engine.pressure, &publication, origin());
        }
        if !self.inline.is_empty() {
            turn.add(self, meta, message, origin());
        }
    }
}

/// Whether a queue has limits by which it refuses or holds a message that other queues of its lane take.
fn can_refuse(engine: &Engine, queue: &Queue) -> bool {
    let settings = engine.settings_of(queue);
    let is_limited = settings.max_length.is_some() || settings.max_length_bytes.is_some();
    let refuses = matches!(
        settings.overflow,
        Overflow::RejectPublish | Overflow::RejectPublishDlx
    );
    (is_limited && refuses) || !queue.gate.is_free()
}

/// The stores of the delayed exchanges that hold a message back.
fn delays(engine: &Engine, vhost: &VhostName, routed: &Routed) -> SmallVec<[(Arc<Route>, u64); 1]> {
    let metadata = engine.metadata.read();
    let Ok(vhost) = metadata.vhost(vhost) else {
        return SmallVec::new();
    };
    let delays = routed.delays.iter().filter_map(|(exchange, delay_ms)| {
        let store = vhost.exchange(exchange.as_str())?.record().delay_store?;
        let store = Route::of(std::iter::once(engine.queue(store)?));
        Some((Arc::new(store), *delay_ms))
    });
    delays.collect()
}

/// The message's own persistence as this kind of queue sees it.
// rabbitmq: quorum queues store every message, whatever its delivery mode.
pub(crate) fn keeps(kind: QueueKind, persistent: bool) -> bool {
    kind == QueueKind::Quorum || persistent
}
