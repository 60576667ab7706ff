//! [`Route`], a routing decision resolved to live queues, and the sending of a message along it.
//!
//! A message for durable or remote queues is staged once with each of their groups. A message for
//! transient queues is added to a [`TransientBatch`] and enqueued at the end of the turn. A publish
//! waits for one outcome from each group, one from each delayed exchange's store, and one for all
//! transient queues together.

use std::sync::Arc;

use broker_core::metadata::{GroupId, Metadata, QueueId};
use broker_core::router::RouteResult;
use broker_core::settings::{Overflow, QueueKind};
use broker_core::time::Millis;
use broker_core::{QueueName, VhostName};
use smallvec::SmallVec;

use super::Engine;
use super::direct_reply::ForwardedReply;
use super::transient::TransientBatch;
use crate::format::batch::{EntryMeta, NewMessage};
use crate::log::completion::Completion;
use crate::log::republish_progress::RepublishProgress;
use crate::log::{self, PublishCommand};
use crate::queue::admission::Load;
use crate::queue::{Queue, QueueDriver};
use crate::stats::exchange::ExchangeTraffic;

/// The targets of one routing decision, grouped by how they are reached.
#[derive(Default)]
pub(crate) struct Route {
    /// The transient queues.
    pub(super) transient: SmallVec<Arc<Queue>, 2>,
    /// The ids of the other queues, by group.
    groups: SmallVec<(GroupId, SmallVec<u64, 4>), 2>,
    /// The queues that `groups` refers to.
    grouped: SmallVec<Arc<Queue>, 2>,
    /// The stores of delayed exchanges, each with the delay in milliseconds.
    delays: SmallVec<(Arc<Route>, u64), 1>,
    /// Direct reply addresses. They produce no outcome, and [`Route::send`] skips them.
    replies: Vec<QueueName>,
    /// The counters of the exchange that the message was published to.
    exchange: Option<Arc<ExchangeTraffic>>,
}

impl Route {
    pub(crate) fn of(queues: impl Iterator<Item = Arc<Queue>>) -> Self {
        let mut route = Self::default();
        for queue in queues {
            match queue.driver {
                QueueDriver::Transient => route.transient.push(queue),
                QueueDriver::Logged(group)
                | QueueDriver::Replicated(group)
                | QueueDriver::Remote(group) => {
                    route.add_to_group(group, queue.id.0);
                    route.grouped.push(queue);
                }
            }
        }
        route
    }

    /// Resolves a routing decision to live queues and to the stores of delayed exchanges.
    ///
    /// The caller must still hold the lock on the `metadata` that made the decision. A queue leaves
    /// the metadata before it leaves the node, so no target can then be missing because it was
    /// deleted. One that is deleted later stays in the route, and decides the message's outcome.
    pub(crate) fn resolve(
        engine: &Engine,
        metadata: &Metadata,
        vhost: &VhostName,
        routed: &RouteResult,
    ) -> Self {
        let queues = routed
            .queues
            .iter()
            .filter_map(|id| engine.context.queue(*id));
        let mut route = Self::of(queues);
        if !routed.delays.is_empty() {
            route.delays = delay_stores(engine, metadata, vhost, routed);
        }
        if !routed.replies.is_empty() {
            route.replies.clone_from(&routed.replies);
        }
        route
    }

    /// Returns this route with the delay stores of `other`.
    pub(crate) fn with_delays_of(self, other: &Route) -> Self {
        let delays = other.delays.clone();
        Self { delays, ..self }
    }

    /// Returns this route without the delay stores that `is_excluded` selects.
    pub(crate) fn without_delay_stores(mut self, is_excluded: impl Fn(QueueId) -> bool) -> Self {
        self.delays
            .retain(|(store, _)| !store.queues().any(|store| is_excluded(store.id)));
        self
    }

    /// Returns this route with the direct reply addresses of `other`.
    pub(crate) fn with_replies_of(self, other: &Route) -> Self {
        let replies = other.replies.clone();
        Self { replies, ..self }
    }

    /// Returns whether the message is a direct reply. It may go to queues as well.
    pub(crate) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// Returns the memory used by the direct reply addresses.
    pub(crate) fn reply_bytes(&self) -> usize {
        let bytes = |name: &QueueName| 2 * size_of::<QueueName>() + name.as_str().len();
        self.replies.iter().map(bytes).sum()
    }

    /// Delivers the message to its direct reply addresses.
    #[inline]
    pub(crate) fn send_replies(&self, engine: &Engine, message: &NewMessage<'_>) {
        if self.has_replies() {
            let forwarded = self.forward_replies(engine, message);
            stage_replies(engine, &forwarded, &EntryMeta::default(), || {
                Completion::Ignored
            });
        }
    }

    /// Like [`Route::send_replies`], for a publisher that waits for the outcome. Returns what it must
    /// stage for other nodes.
    pub(crate) fn forward_replies(
        &self,
        engine: &Engine,
        message: &NewMessage<'_>,
    ) -> Vec<ForwardedReply<'_>> {
        engine
            .direct_replies
            .deliver(engine, &self.replies, message)
    }

    /// Like [`Route::send_replies`], unless an earlier attempt has already sent them.
    pub(crate) fn send_replies_once(
        &self,
        engine: &Engine,
        message: &NewMessage<'_>,
        progress: &mut RepublishProgress,
    ) {
        if !progress.replied {
            self.send_replies(engine, message);
            progress.replied = self.has_replies();
        }
    }

    /// Returns this route with the counters of the exchange that its publishes are counted for.
    pub(crate) fn with_exchange(self, exchange: Arc<ExchangeTraffic>) -> Self {
        Self {
            exchange: Some(exchange),
            ..self
        }
    }

    pub(crate) fn exchange(&self) -> Option<&Arc<ExchangeTraffic>> {
        self.exchange.as_ref()
    }

    /// Returns the number of target queues.
    pub(crate) fn queue_count(&self) -> u64 {
        (self.transient.len() + self.grouped.len()) as u64
    }

    /// Returns the target queues.
    pub(crate) fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.transient.iter().chain(&self.grouped)
    }

    /// Returns the target queues, and the delay stores with the message's delay in milliseconds.
    pub(crate) fn queues_and_stores(&self) -> impl Iterator<Item = (&Arc<Queue>, Option<u64>)> {
        let stores = self.delays.iter().flat_map(|(store, delay_ms)| {
            store.queues().map(move |store| (store, Some(*delay_ms)))
        });
        self.queues().map(|queue| (queue, None)).chain(stores)
    }

    /// Returns the ids of the target queues and delay stores.
    pub(crate) fn targets(&self) -> Vec<QueueId> {
        let targets = self.queues_and_stores();
        targets.map(|(target, _)| target.id).collect()
    }

    /// Splits the targets that do not have the message yet into routes with one outcome each.
    ///
    /// An outcome does not say which queue refused the message. A queue that can refuse or park a
    /// message on its own therefore gets a separate part. The other queues with the same driver
    /// succeed or fail together, and share one copy.
    pub(crate) fn parts(&self, engine: &Engine, progress: &RepublishProgress) -> Vec<Arc<Route>> {
        self.parts_by(engine, progress, |_| false)
    }

    /// Like [`Route::parts`], and keeps the queues that `is_apart` selects apart from the others.
    pub(super) fn parts_by(
        &self,
        engine: &Engine,
        progress: &RepublishProgress,
        is_apart: impl Fn(&Queue) -> bool,
    ) -> Vec<Arc<Route>> {
        let mut parts: Vec<Route> = Vec::new();
        let mut by_driver: Vec<(_, Vec<Arc<Queue>>)> = Vec::new();
        for queue in self
            .queues()
            .filter(|queue| !progress.is_accepted_by(queue.id))
        {
            if can_refuse(engine, queue) {
                parts.push(Route::of(std::iter::once(queue.clone())));
                continue;
            }
            let key = (queue.driver, is_apart(queue));
            match by_driver.iter_mut().find(|(known, _)| *known == key) {
                Some((_, queues)) => queues.push(queue.clone()),
                None => by_driver.push((key, vec![queue.clone()])),
            }
        }
        for (_, queues) in by_driver {
            parts.push(Route::of(queues.into_iter()));
        }
        for (store, delay_ms) in &self.delays {
            if !store
                .queues()
                .any(|store| progress.is_accepted_by(store.id))
            {
                parts.push(Route {
                    delays: SmallVec::from([(store.clone(), *delay_ms)]),
                    ..Route::default()
                });
            }
        }
        for part in &mut parts {
            part.exchange.clone_from(&self.exchange);
        }
        parts.into_iter().map(Arc::new).collect()
    }

    /// Returns the names of the target queues, including remote ones, and the direct reply
    /// addresses.
    pub(crate) fn queue_names(&self, engine: &Engine) -> Vec<String> {
        let grouped = self.groups.iter().flat_map(|(_, queues)| queues);
        let grouped = grouped.filter_map(|id| engine.context.queue(QueueId(*id)));
        let queues = self.transient.iter().cloned().chain(grouped);
        let names = queues.map(|queue| queue.name.as_str().to_owned());
        names
            .chain(self.replies.iter().map(QueueName::to_string))
            .collect()
    }

    /// Returns whether a publish of this size can skip the admission control of its queues and
    /// delay stores.
    pub(crate) fn skips_admission(&self, engine: &Engine, body_bytes: usize) -> bool {
        !engine.context.flow.alarms.any()
            && !engine.context.flow.memory.needs_check(body_bytes as u64)
            && self.queues().all(|queue| queue.admission.is_unrestricted())
            && (self.delays.is_empty() || self.are_delay_stores_unrestricted())
    }

    fn are_delay_stores_unrestricted(&self) -> bool {
        let mut stores = self.delays.iter().flat_map(|(store, _)| store.queues());
        stores.all(|store| store.admission.is_unrestricted())
    }

    /// Admits a message that the broker publishes itself into its queues, however full they are.
    pub(crate) fn admit_internal(&self, engine: &Engine, message: &NewMessage<'_>) {
        if self.skips_admission(engine, message.body.len()) {
            return;
        }
        for queue in self.queues() {
            let bytes = queue.logical_bytes(message.lengths());
            let load = Load::of(bytes, message.blob_len() as u64);
            engine.context.flow.memory.allow_excess(load.memory_bytes);
            queue.admission.admit_internal(&engine.context, queue, load);
        }
    }

    fn add_to_group(&mut self, group: GroupId, queue: u64) {
        match self.groups.iter_mut().find(|(known, _)| *known == group) {
            Some((_, queues)) => queues.push(queue),
            None => self.groups.push((group, SmallVec::from([queue]))),
        }
    }

    /// Returns whether no queue or store receives the message. It may still be a direct reply.
    pub(crate) fn is_empty(&self) -> bool {
        self.transient.is_empty() && self.groups.is_empty() && self.delays.is_empty()
    }

    /// Returns the group and its queue ids if that group is the route's only target.
    pub(crate) fn sole_group(&self) -> Option<(GroupId, &[u64])> {
        match &self.groups[..] {
            [(group, queues)]
                if self.transient.is_empty() && self.delays.is_empty() && !self.has_replies() =>
            {
                Some((*group, queues))
            }
            _ => None,
        }
    }

    /// Returns the number of outcomes that a publish on this route waits for.
    pub(crate) fn outcome_count(&self) -> u32 {
        let (groups, stores) = (self.groups.len() as u32, self.delays.len() as u32);
        groups + stores + u32::from(!self.transient.is_empty())
    }

    /// Sends a message to all queues and delay stores. `origin` is called once for each expected
    /// outcome.
    pub(crate) fn send(
        self: &Arc<Self>,
        engine: &Engine,
        meta: &EntryMeta,
        message: &NewMessage<'_>,
        turn: &mut TransientBatch,
        mut completion: impl FnMut() -> Completion,
    ) {
        self.send_to_queues(engine, meta, message, turn, &mut completion);
        for (store, delay_ms) in &self.delays {
            let meta = EntryMeta {
                expires_at: Some(meta.published_at + Millis(*delay_ms)),
                ..*meta
            };
            store.send_to_queues(engine, &meta, message, turn, &mut completion);
        }
    }

    fn send_to_queues(
        self: &Arc<Self>,
        engine: &Engine,
        meta: &EntryMeta,
        message: &NewMessage<'_>,
        turn: &mut TransientBatch,
        completion: &mut impl FnMut() -> Completion,
    ) {
        for (group, queues) in &self.groups {
            let publication = PublishCommand {
                queues,
                meta,
                messages: std::slice::from_ref(message),
                logged: log::is_logged(*group, meta),
            };
            engine.stage(*group, &publication, [completion()]);
        }
        if !self.transient.is_empty() {
            turn.add(self, meta, message, completion());
        }
    }
}

/// Stages the result of [`Route::forward_replies`]. Each part has one outcome.
#[inline]
pub(crate) fn stage_replies(
    engine: &Engine,
    forwarded: &[ForwardedReply<'_>],
    meta: &EntryMeta,
    completion: impl Fn() -> Completion,
) {
    let context = &engine.context;
    for reply in forwarded {
        let command = PublishCommand {
            queues: &[],
            meta,
            messages: &[reply.envelope()],
            logged: false,
        };
        context.groups.publish(
            reply.group,
            &context.write_backlog,
            &command,
            [completion()],
        );
    }
}

/// Returns whether a queue has limits under which it may refuse or park a message that other queues
/// with the same driver accept.
fn can_refuse(engine: &Engine, queue: &Queue) -> bool {
    let settings = engine.settings_of(queue);
    let is_limited = settings.max_length.is_some() || settings.max_length_bytes.is_some();
    let refuses = matches!(
        settings.overflow,
        Overflow::RejectPublish | Overflow::RejectPublishDlx
    );
    let work = settings.work.as_ref();
    let limits_groups = work.is_some_and(|work| work.group_max_length().is_some());
    (is_limited && refuses) || limits_groups || !queue.admission.is_unrestricted()
}

/// Returns the stores of the delayed exchanges that a message was routed to, each with its delay.
fn delay_stores(
    engine: &Engine,
    metadata: &Metadata,
    vhost: &VhostName,
    routed: &RouteResult,
) -> SmallVec<(Arc<Route>, u64), 1> {
    let Ok(vhost) = metadata.vhost(vhost) else {
        return SmallVec::new();
    };
    let delays = routed.delays.iter().filter_map(|(exchange, delay_ms)| {
        let store = vhost.exchange(exchange.as_str())?.record().delay_store?;
        let store = Route::of(std::iter::once(engine.context.queue(store)?));
        Some((Arc::new(store), *delay_ms))
    });
    delays.collect()
}

/// Returns whether a queue of this kind keeps a message with this persistence across a restart.
// rabbitmq: quorum queues store every message, whatever its delivery mode.
pub(crate) fn is_persisted(kind: QueueKind, persistent: bool) -> bool {
    kind != QueueKind::Classic || persistent
}
