//! Follows dead letters through exchanges, length limits and TTLs, to find those that no queue keeps.
//!
//! A message is kept if one of its copies stays in a queue. It stays unless that queue is at a length
//! limit, or has no consumers and a TTL or an expiry time.

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::Contents;
use super::probes::Probe;
use crate::dead_letter::{DeadLetterCause, DeadLetterRules, DeadLetterWay, DeathReason};
use crate::metadata::{Metadata, QueueId, QueueRecord};
use crate::names::{ExchangeName, VhostName};
use crate::queue::QueueCounts;
use crate::router::{RouteRequest, RouteResult};
use crate::settings::{Overflow, QueueKind};

/// The most queues that one probe is followed into. A longer route counts as dropping its messages.
const ARRIVALS_MAX: usize = 256;

/// Messages that no queue keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// Their number. It has no meaning if the queue's messages cannot be counted.
    pub messages: u64,
    /// The last queue that holds them.
    pub source: Box<str>,
    /// Why they get no further.
    pub cause: DropCause,
    /// Whether the default dead-letter queue holds them while it has room.
    pub is_in_default_queue: bool,
    /// Whether messages with some routing keys are kept.
    pub depends_on_key: bool,
}

/// Why dead letters get no further.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DropCause {
    /// Their queue has no dead-letter exchange.
    NoExchange,
    /// This exchange is missing, or routes them to no queue.
    Unroutable(ExchangeName),
    /// They would return to a queue that they have left.
    Cycle,
    /// This queue is full, and refuses them.
    Refused(Box<str>),
    /// Their queue is unused, and expires.
    QueueExpires,
    /// Their route has too many queues to follow.
    LongRoute,
}

impl Dropped {
    /// Orders outcomes, from that in which all messages are kept.
    pub(super) fn severity(dropped: Option<&Self>) -> (u64, bool) {
        dropped.map_or((0, false), |own| (own.messages, !own.is_in_default_queue))
    }

    fn new(messages: u64, source: &QueueRecord, cause: DropCause) -> Option<Self> {
        (messages > 0).then(|| Self {
            messages,
            source: source.name.as_str().into(),
            cause,
            is_in_default_queue: false,
            depends_on_key: false,
        })
    }

    /// Returns what becomes of dead letters that reach no queue.
    fn undelivered(messages: u64, source: &QueueRecord, cause: DropCause) -> Option<Self> {
        let rules = DeadLetterRules::of(&source.settings);
        let way = rules.way(DeadLetterCause::Died(DeathReason::Expired));
        let stay = way == DeadLetterWay::KeepUntilConfirmed;
        Some(Self {
            is_in_default_queue: way.is_kept(),
            ..Self::new(messages, source, cause).filter(|_| !stay)?
        })
    }

    fn count(dropped: &Option<Self>) -> u64 {
        dropped.as_ref().map_or(0, |own| own.messages)
    }

    /// Adds up messages that are dropped in two places, and names the first.
    fn sum(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let messages = Self::count(&one).saturating_add(Self::count(&other));
        one.or(other).map(|first| Self { messages, ..first })
    }
}

/// Messages of one size that travel together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Messages {
    pub(super) count: u64,
    bytes_each: u64,
    /// Whether they arrive one by one, so that consumers keep a queue within its limits.
    is_gradual: bool,
}

impl Messages {
    /// More than any queue has room for.
    pub(super) const UNKNOWN: Self = Self {
        count: u64::MAX >> 16,
        bytes_each: 1,
        is_gradual: false,
    };

    /// Returns so many of a queue's messages, with their mean size.
    pub(super) fn of(counts: &QueueCounts, count: u64) -> Self {
        Self {
            count,
            bytes_each: counts.bytes().div_ceil(counts.messages().max(1)),
            is_gradual: false,
        }
    }

    pub(super) fn gradually(self) -> Self {
        Self {
            is_gradual: true,
            ..self
        }
    }

    fn only(self, count: u64) -> Self {
        Self { count, ..self }
    }
}

type ContentsOf<'a> = &'a mut dyn FnMut(QueueId) -> Option<Contents>;

/// Follows messages in one version of the metadata, and remembers the room that they have taken.
pub(super) struct Flow<'a> {
    pub(super) metadata: &'a Metadata,
    /// The messages and bytes that each queue has received.
    received: FxHashMap<QueueId, (u64, u64)>,
}

/// The route of one probe.
struct Trip<'a, 'b> {
    flow: &'b Flow<'a>,
    contents: ContentsOf<'b>,
    /// The queues that the messages have left.
    path: Vec<QueueId>,
    arrivals: Vec<(QueueId, Messages)>,
    /// The queues whose older messages have been pushed out.
    displaced: Vec<QueueId>,
}

/// What a queue does with the messages that it is sent.
#[derive(Default)]
struct Arrival {
    refused: u64,
    /// Those of them that are dropped later.
    dropped: Option<Dropped>,
    /// The older messages that they push out, and that are dropped.
    displaced: Option<Dropped>,
}

impl<'a> Flow<'a> {
    pub(super) fn new(metadata: &'a Metadata) -> Self {
        Self {
            metadata,
            received: FxHashMap::default(),
        }
    }

    /// Returns the queues to which an exchange routes a probe.
    pub(super) fn targets(
        &self,
        vhost: &VhostName,
        exchange: &ExchangeName,
        probe: &Probe,
    ) -> Vec<&'a Arc<QueueRecord>> {
        let request = RouteRequest {
            from_publisher: false,
            ..RouteRequest::publish(exchange.as_str(), &probe.key, &probe.headers)
        };
        let mut routed = RouteResult::default();
        let vhost = self.metadata.vhost(vhost);
        match vhost.and_then(|own| own.route(&request, &mut routed)) {
            Ok(()) => Vec::from_iter(
                (routed.queues.iter()).filter_map(|id| self.metadata.queue_by_id(*id)),
            ),
            // The exchange does not exist.
            Err(_) => Vec::new(),
        }
    }

    /// Returns a queue's dead letter for a probe, and the queues to which it is routed.
    pub(super) fn next_hop(
        &self,
        source: &QueueRecord,
        probe: &Probe,
    ) -> (Probe, Vec<&'a Arc<QueueRecord>>) {
        let mut letter = probe.clone();
        if let Some(key) = source.dead_letter_routing_key() {
            letter.key = key.into();
        }
        let exchange = source.settings.dead_letter_exchange.as_ref();
        let targets = exchange.map(|own| self.targets(&source.vhost, own, &letter));
        (letter, targets.unwrap_or_default())
    }

    /// Returns the queues that a probe can reach from `source` by any number of deaths.
    pub(super) fn reachable(&self, source: &QueueRecord, probe: &Probe) -> Vec<Arc<QueueRecord>> {
        let (mut found, mut seen) = (Vec::new(), FxHashSet::default());
        let mut hops = vec![self.next_hop(source, probe)];
        while let Some((letter, targets)) = hops.pop() {
            for target in targets.into_iter().take(ARRIVALS_MAX - found.len()) {
                found.push(target.clone());
                if seen.insert((target.id, letter.key.clone())) {
                    hops.push(self.next_hop(target, &letter));
                }
            }
        }
        found
    }

    /// Returns what is dropped of the dead letters of `source`, if they are all like `probe`.
    pub(super) fn try_one(
        &self,
        source: &QueueRecord,
        messages: Messages,
        probe: &Probe,
        contents: ContentsOf<'_>,
    ) -> Option<Dropped> {
        self.follow(source, messages, probe, contents).0
    }

    /// Returns the worst outcome among the probes. Its messages take up room for later calls.
    pub(super) fn worst(
        &mut self,
        source: &QueueRecord,
        messages: Messages,
        probes: &[Probe],
        contents: ContentsOf<'_>,
    ) -> Option<Dropped> {
        let follow = |probe| self.follow(source, messages, probe, contents);
        let outcomes = Vec::from_iter(probes.iter().map(follow));
        let depends_on_key = outcomes.iter().any(|(dropped, _)| dropped.is_none());
        let (dropped, arrivals) = (outcomes.into_iter().rev())
            .max_by_key(|(dropped, _)| Dropped::severity(dropped.as_ref()))?;
        for (queue, messages) in arrivals {
            let (count, bytes) = self.received.entry(queue).or_default();
            *count = count.saturating_add(messages.count);
            *bytes = bytes.saturating_add(messages.count.saturating_mul(messages.bytes_each));
        }
        Some(Dropped {
            depends_on_key,
            ..dropped?
        })
    }

    fn follow(
        &self,
        source: &QueueRecord,
        messages: Messages,
        probe: &Probe,
        contents: ContentsOf<'_>,
    ) -> (Option<Dropped>, Vec<(QueueId, Messages)>) {
        let mut trip = Trip {
            flow: self,
            contents,
            path: Vec::new(),
            arrivals: Vec::new(),
            displaced: Vec::new(),
        };
        (trip.leave(source, messages, probe), trip.arrivals)
    }
}

impl Trip<'_, '_> {
    /// Dead-letters messages. Even none are followed, so that every queue on the route is asked for.
    fn leave(
        &mut self,
        source: &QueueRecord,
        messages: Messages,
        probe: &Probe,
    ) -> Option<Dropped> {
        let count = messages.count;
        let Some(exchange) = &source.settings.dead_letter_exchange else {
            return Dropped::new(count, source, DropCause::NoExchange);
        };
        let (letter, mut targets) = self.flow.next_hop(source, probe);
        if targets.is_empty() {
            return Dropped::undelivered(count, source, DropCause::Unroutable(exchange.clone()));
        }
        targets.retain(|own| own.id != source.id && !self.path.contains(&own.id));
        if targets.is_empty() {
            return Dropped::undelivered(count, source, DropCause::Cycle);
        }
        self.path.push(source.id);
        let (mut fewest, mut displaced) = (None::<Option<Dropped>>, None);
        for target in targets {
            if self.arrivals.len() >= ARRIVALS_MAX {
                fewest.get_or_insert_with(|| Dropped::new(count, source, DropCause::LongRoute));
                break;
            }
            let arrival = self.arrive(target, messages, &letter);
            let cause = DropCause::Refused(target.name.as_str().into());
            let refused = Dropped::undelivered(arrival.refused, source, cause);
            let lost = Dropped::sum(refused, arrival.dropped);
            if (fewest.as_ref()).is_none_or(|own| Dropped::count(&lost) < Dropped::count(own)) {
                fewest = Some(lost);
            }
            displaced = Dropped::sum(displaced, arrival.displaced);
        }
        self.path.pop();
        Dropped::sum(fewest.flatten(), displaced)
    }

    fn arrive(&mut self, queue: &QueueRecord, messages: Messages, probe: &Probe) -> Arrival {
        self.arrivals.push((queue.id, messages));
        let mut arrival = Arrival::default();
        if queue.kind == QueueKind::Stream {
            return arrival;
        }
        let contents = (self.contents)(queue.id);
        let is_consumed = contents.is_some_and(|own| own.is_consumed(queue));
        let (held, room) = self.room(queue, contents, messages);
        let mut staying = messages.count;
        if let Some(room) = room.filter(|_| !(is_consumed && messages.is_gradual)) {
            let excess = messages.count.saturating_sub(room);
            if queue.settings.overflow == Overflow::RejectPublish {
                (arrival.refused, staying) = (excess, staying - excess);
            } else {
                let displaces = queue.settings.overflow == Overflow::DropHead
                    && !self.displaced.contains(&queue.id);
                let older = if displaces { excess.min(held) } else { 0 };
                staying -= excess - older;
                arrival.dropped = self.leave(queue, messages.only(excess - older), probe);
                if older > 0 {
                    self.displaced.push(queue.id);
                    // They have not been where the arrivals come from.
                    let path = std::mem::take(&mut self.path);
                    arrival.displaced = self.leave(queue, messages.only(older), probe);
                    self.path = path;
                }
            }
        }
        let (ttl_ms, expires_ms) = (queue.settings.message_ttl_ms, queue.settings.expires_ms);
        let later = match (ttl_ms, expires_ms) {
            _ if is_consumed => None,
            (Some(ttl_ms), _) if expires_ms.is_none_or(|own| ttl_ms < own) => {
                self.leave(queue, messages.only(staying).gradually(), probe)
            }
            (_, Some(_)) => Dropped::new(staying, queue, DropCause::QueueExpires),
            (_, None) => None,
        };
        arrival.dropped = Dropped::sum(arrival.dropped, later);
        arrival
    }

    /// Returns how many messages a queue holds, and how many of these it has room for, if it has a limit.
    fn room(
        &self,
        queue: &QueueRecord,
        contents: Option<Contents>,
        messages: Messages,
    ) -> (u64, Option<u64>) {
        let settings = &queue.settings;
        let (length, bytes) = match settings.overflow {
            Overflow::FlowControl | Overflow::FlowToDisk => (None, None),
            _ => (settings.max_length, settings.max_length_bytes),
        };
        let Some(Contents { counts, .. }) = contents else {
            return (0, length.or(bytes).map(|_| 0));
        };
        let received = self.flow.received.get(&queue.id);
        let (received, received_bytes) = received.copied().unwrap_or_default();
        let held = (counts.messages() - counts.dead_lettering).saturating_add(received);
        let held_bytes =
            (counts.bytes() - counts.dead_lettering_bytes).saturating_add(received_bytes);
        let by_length = length.map(|limit| limit.saturating_sub(held));
        let by_bytes = bytes.map(|own| own.saturating_sub(held_bytes) / messages.bytes_each.max(1));
        let held = held.min(length.unwrap_or(u64::MAX));
        (held, by_length.into_iter().chain(by_bytes).min())
    }
}
