//! Predicts what the length limits of its targets do to a move: which messages they refuse, and how
//! many they push out.
//!
//! A move has many batches, and a [`Tally`] carries the result from one to the next. The prediction
//! does not count on consumers, because a batch arrives all at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use amqp::Properties;
use serde::{Deserialize, Serialize};

use crate::consequences::{Consequence, Effect, Proposal, PushedOut, QueueContents, excess};
use crate::metadata::{Metadata, QueueId, QueueRecord};
use crate::names::{QueueName, VhostName};
use crate::queue::QueueCounts;
use crate::refusal::{ResourceKind, Result};
use crate::router::{LazyMessage, RouteRequest, RouteResult};
use crate::settings::{Overflow, QueueKind, QueueSettings};

/// One message of a move, as its targets see it.
#[derive(Clone, Debug)]
pub struct Arrival {
    /// Each target that has a length limit, and the bytes that it counts for the message.
    targets: Vec<(Arc<QueueRecord>, u64)>,
}

impl Arrival {
    /// Routes a message of the queue `source`. Returns `None` if nothing would take it.
    ///
    /// # Errors
    /// The exchange does not exist, or is internal.
    pub fn route(
        metadata: &Metadata,
        source: &QueueRecord,
        (exchange, key): (&str, &[u8]),
        properties: &[u8],
        body_bytes: usize,
    ) -> Result<Option<Self>> {
        let message = LazyMessage::new(Properties::trusted(properties));
        let mut routed = RouteResult::default();
        let request = RouteRequest::publish(exchange, key, &message);
        metadata
            .vhost(&source.vhost)?
            .route(&request, &mut routed)?;
        if routed.queues.is_empty() && routed.delays.is_empty() && routed.replies.is_empty() {
            return Ok(None);
        }
        // A message that returns to its own queue has made room for itself.
        let others = routed.queues.iter().filter(|id| **id != source.id);
        let targets = others.filter_map(|id| {
            let queue = metadata.queue_by_id(*id)?;
            let bytes = match queue.kind {
                QueueKind::Classic => body_bytes,
                QueueKind::Quorum => body_bytes + properties.len(),
                QueueKind::Stream => return None,
            };
            let settings = &queue.settings;
            let has_limit = settings.max_length.or(settings.max_length_bytes).is_some();
            has_limit.then(|| (queue.clone(), bytes as u64))
        });
        Ok(Some(Self {
            targets: targets.collect(),
        }))
    }

    /// Returns whether one of its targets has a length limit.
    pub fn meets_limit(&self) -> bool {
        !self.targets.is_empty()
    }
}

/// What the batches of a move have done to its targets so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally(BTreeMap<Box<str>, Intake>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Intake {
    /// The messages and bytes that the queue's counts do not include, because they were not sent.
    unsent: (u32, u64),
    /// The messages that sent ones have pushed out.
    removed_by_sent: u64,
    /// What all of them push out.
    pushed_out: Option<PushedOut>,
}

impl Tally {
    /// Returns whether a further batch has nothing to take into account.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that the messages have really been sent, so that the targets now count them.
    pub fn mark_sent(&mut self) {
        self.0.retain(|_, intake| intake.pushed_out.is_some());
        for intake in self.0.values_mut() {
            let removed = intake.pushed_out.as_ref().and_then(|pushed| pushed.removed);
            intake.removed_by_sent = removed.unwrap_or(intake.removed_by_sent);
            intake.unsent = (0, 0);
        }
    }

    /// Returns the consequences of all batches together.
    pub fn consequences(&self, vhost: &VhostName) -> Vec<Consequence> {
        let found = self.0.iter().filter_map(|(name, intake)| {
            Some(Consequence {
                vhost: vhost.clone(),
                kind: ResourceKind::Queue,
                name: name.clone(),
                messages: None,
                effect: Effect::PushedOut(intake.pushed_out.clone()?),
            })
        });
        found.collect()
    }
}

impl Intake {
    /// Returns what the limits count once the unsent messages have arrived.
    fn level(&self, counts: &QueueCounts) -> QueueCounts {
        let (messages, bytes) = self.unsent;
        QueueCounts {
            ready: counts.ready + counts.delayed + u64::from(messages),
            ready_bytes: (counts.ready_bytes + counts.delayed_bytes).saturating_add(bytes),
            ..QueueCounts::default()
        }
    }

    fn refuses(&self, settings: &QueueSettings, counts: &QueueCounts, bytes: u64) -> bool {
        let level = self.level(counts);
        let exceeds = |limit: Option<u64>, used: u64| limit.is_some_and(|limit| used > limit);
        matches!(
            settings.overflow,
            Overflow::RejectPublish | Overflow::RejectPublishDlx
        ) && (exceeds(settings.max_length, level.ready + 1)
            || exceeds(
                settings.max_length_bytes,
                level.ready_bytes.saturating_add(bytes),
            ))
    }

    fn push_out(&mut self, settings: &QueueSettings, counts: Option<&QueueCounts>) {
        let level = counts.map(|counts| self.level(counts));
        let Some((limit, removed)) = excess(&QueueSettings::default(), settings, level.as_ref())
        else {
            return;
        };
        self.pushed_out = Some(PushedOut {
            limit,
            removed: removed.map(|count| count.saturating_add(self.removed_by_sent)),
            is_dead_lettered: settings.dead_letter_exchange.is_some(),
            has_consumers: counts.is_some_and(|counts| counts.consumers > 0),
        });
    }
}

/// The next messages of a move.
pub struct Batch<'a> {
    /// The vhost of the move.
    pub vhost: &'a VhostName,
    /// The result of the batches before it.
    pub earlier: &'a Tally,
    /// Its messages, in the order in which they are sent.
    pub arrivals: &'a [Arrival],
}

impl Batch<'_> {
    /// Returns the tally with this batch, and for each message a queue that refuses it, if any does.
    pub fn forecast(&self, contents: &QueueContents) -> (Tally, Vec<Option<QueueName>>) {
        let counts_of = |queue: &QueueRecord| contents.get(&queue.id).map(|held| &held.counts);
        let (mut tally, mut refusals) = (self.earlier.clone(), Vec::new());
        for arrival in self.arrivals {
            let mut refusing = None;
            for (queue, bytes) in &arrival.targets {
                let intake = tally.0.entry(queue.name.as_str().into()).or_default();
                let counts = counts_of(queue);
                if counts.is_some_and(|counts| intake.refuses(&queue.settings, counts, *bytes)) {
                    refusing.get_or_insert_with(|| queue.name.clone());
                    continue;
                }
                let (messages, sum) = intake.unsent;
                intake.unsent = (messages.saturating_add(1), sum.saturating_add(*bytes));
                intake.push_out(&queue.settings, counts);
            }
            refusals.push(refusing);
        }
        (tally, refusals)
    }
}

impl Proposal for Batch<'_> {
    fn queues(&self) -> Vec<QueueId> {
        let targets = self.arrivals.iter().flat_map(|arrival| &arrival.targets);
        Vec::from_iter(BTreeSet::from_iter(targets.map(|(queue, _)| queue.id)))
    }

    fn consequences(&self, contents: &QueueContents) -> Vec<Consequence> {
        self.forecast(contents).0.consequences(self.vhost)
    }

    fn depends_on_expiry(&self) -> bool {
        false
    }
}
