//! Routes a message to queues, through bindings, exchange-to-exchange bindings and alternate
//! exchanges.
//!
//! [`Vhost::route`] takes a [`RouteRequest`] and fills a `RouteResult`. It visits each exchange at
//! most once, so cycles end. Routing only reads the vhost. Randomness is an argument, and headers
//! are decoded only if an exchange needs them. The caller checks permissions and enqueues the
//! message.

mod explain;
mod request;

use std::num::IntErrorKind;

use rustc_hash::FxHashSet;
use smallvec::SmallVec;

pub use explain::{RouteStep, RouteVia};
pub use request::{RouteRequest, carbon_copy_keys, has_carbon_copies};

pub use crate::message_view::{LazyMessage, MessageView, NoMessage};

use crate::exchange::table::{BindingTarget, BindingTargets, ExchangeSlot, RouteInput};
use crate::ids::QueueId;
use crate::metadata::{Exchange, Vhost};
use crate::names::{ExchangeName, NAME_BYTES_MAX, QueueName};
use crate::refusal::{Refusal, Result};
use crate::settings::TIME_MS_MAX;

/// The prefix of the generated addresses of direct reply-to.
pub const REPLY_PREFIX: &str = "amq.rabbitmq.reply-to.";

/// The header that sets the delay of a message, in milliseconds.
pub(crate) const DELAY_HEADER: &str = "x-delay";

/// Longer delays count as this one, 1,000 years, so that every due time is a valid date.
const DELAY_MS_MAX: u64 = 100 * TIME_MS_MAX;

/// The header that keeps a message out of the history of a recent-history exchange.
const NO_STORE_HEADER: &str = "x-recent-history-no-store";

/// Once a result has this many queues, duplicates are found with a hash set instead of a linear
/// scan.
const QUEUES_SCANNED_MAX: usize = 16;

/// The destinations of a message. It can be reused, because `route` clears it first.
#[derive(Clone, Debug, Default)]
pub struct RouteResult {
    /// The destination queues, without duplicates.
    pub queues: SmallVec<QueueId, 4>,
    /// The direct reply-to addresses, without duplicates. The router does not check that they have
    /// a consumer.
    pub replies: Vec<QueueName>,
    /// The recent-history exchanges that must store the message.
    pub histories: SmallVec<ExchangeName, 1>,
    /// The delayed exchanges that hold the message, each with the delay in milliseconds. After the
    /// delay the message is routed again from that exchange, with its delay header negated.
    pub delays: SmallVec<(ExchangeName, u64), 1>,
    /// Whether all messages with the same exchange and keys have this result, until the metadata
    /// changes.
    pub cacheable: bool,
    /// `queues` as a set. It is filled only when there are many.
    seen: FxHashSet<QueueId>,
    /// The exchanges that have been visited or are waiting to be, in order.
    visited: SmallVec<ExchangeSlot, 4>,
}

impl RouteResult {
    fn clear(&mut self) {
        self.queues.clear();
        if !self.replies.is_empty() {
            self.replies.clear();
        }
        self.histories.clear();
        self.delays.clear();
        self.seen.clear();
        self.visited.clear();
        self.cacheable = true;
    }

    fn add_queue(&mut self, queue: QueueId) {
        if self.queues.len() < QUEUES_SCANNED_MAX {
            if !self.queues.contains(&queue) {
                self.queues.push(queue);
            }
            return;
        }
        if self.seen.is_empty() {
            self.seen.extend(&self.queues);
        }
        if self.seen.insert(queue) {
            self.queues.push(queue);
        }
    }

    #[cold]
    fn add_reply(&mut self, key: &[u8]) {
        if let Ok(name) = std::str::from_utf8(key)
            && name.starts_with(REPLY_PREFIX)
            && name.len() <= NAME_BYTES_MAX
        {
            self.replies.push(QueueName::new(name));
        }
    }

    fn visit(&mut self, exchange: ExchangeSlot) {
        if !self.visited.contains(&exchange) {
            self.visited.push(exchange);
        }
    }
}

impl Vhost {
    /// Finds the destinations of a message and writes them to `out`.
    ///
    /// # Errors
    /// `ExchangeNotFound`, or `InternalExchange` if a client publishes to an internal exchange.
    // rabbitmq docs: exchanges; amqp 3.1.3
    pub fn route(&self, request: &RouteRequest<'_>, out: &mut RouteResult) -> Result<()> {
        out.clear();
        self.walk(request, out)
    }

    /// Finds the destinations of a message that the exchange `source` forwards to the request's
    /// exchange. The message does not pass through `source` again.
    ///
    /// # Errors
    /// Those of `route`.
    pub fn route_onward(
        &self,
        source: &str,
        request: &RouteRequest<'_>,
        out: &mut RouteResult,
    ) -> Result<()> {
        out.clear();
        out.visited.extend(self.exchange_slot(source));
        self.walk(request, out)
    }

    /// Returns whether some message could get from the exchange `from` to the exchange `to`, through
    /// bindings and alternate exchanges. An exchange that exists leads to itself.
    pub fn leads_to(&self, from: &str, to: &str) -> bool {
        let (Some(from), Some(to)) = (self.exchange_slot(from), self.exchange_slot(to)) else {
            return false;
        };
        let (mut open, mut seen) = (vec![from], FxHashSet::default());
        while let Some(slot) = open.pop() {
            if slot == to {
                return true;
            }
            if seen.insert(slot) {
                let exchange = self.exchange_at(slot);
                let alternate = exchange.record().alternate.as_ref();
                open.extend(alternate.and_then(|name| self.exchange_slot(name.as_str())));
                open.extend(exchange.bound_exchanges());
            }
        }
        false
    }

    /// Follows the bindings from the request's exchange, skipping the exchanges that `out` has
    /// visited.
    #[inline(always)]
    fn walk(&self, request: &RouteRequest<'_>, out: &mut RouteResult) -> Result<()> {
        let first = self
            .exchange_slot(request.exchange)
            .ok_or_else(|| self.exchange_not_found(request))?;
        let exchange = self.exchange_at(first);
        if exchange.record().internal && request.from_publisher {
            return Err(Refusal::InternalExchange {
                exchange: exchange.record().name.clone(),
                vhost: self.name().clone(),
            });
        }
        let mut next = out.visited.len();
        out.visit(first);
        let mut targets = BindingTargets::new();
        while let Some(slot) = out.visited.get(next).copied() {
            next += 1;
            targets.clear();
            self.route_at(self.exchange_at(slot), request, &mut targets, out);
            for target in &targets {
                match target {
                    BindingTarget::Queue(queue) => out.add_queue(*queue),
                    BindingTarget::Exchange(exchange) => out.visit(*exchange),
                }
            }
        }
        Ok(())
    }

    fn exchange_not_found(&self, request: &RouteRequest<'_>) -> Refusal {
        Refusal::ExchangeNotFound {
            exchange: ExchangeName::new(request.exchange),
            vhost: self.name().clone(),
        }
    }

    /// Routes through one exchange: finds its targets, or visits its alternate exchange if there
    /// are none.
    #[inline(always)]
    fn route_at(
        &self,
        exchange: &Exchange,
        request: &RouteRequest<'_>,
        targets: &mut BindingTargets,
        out: &mut RouteResult,
    ) {
        if exchange.is_delayed() {
            out.cacheable = false;
            if let Some(delay_ms) = delay_ms(request) {
                out.delays.push((exchange.record().name.clone(), delay_ms));
                return;
            }
        }
        if exchange.keeps_history() {
            out.cacheable = false;
            if !is_kept_out_of_history(request) {
                out.histories.push(exchange.record().name.clone());
            }
        }
        self.targets_of(exchange, request, targets, out);
        if targets.is_empty()
            && let Some(alternate) = &exchange.record().alternate
            && let Some(slot) = self.exchange_slot(alternate.as_str())
        {
            out.visit(slot);
        }
    }

    fn targets_of(
        &self,
        exchange: &Exchange,
        request: &RouteRequest<'_>,
        targets: &mut BindingTargets,
        out: &mut RouteResult,
    ) {
        if exchange.is_default() {
            for key in request.keys() {
                match self.queue_of_key(key) {
                    Some(queue) => targets.push(BindingTarget::Queue(queue)),
                    None => out.add_reply(key),
                }
            }
            if out.replies.len() > 1 {
                out.replies.sort_unstable();
                out.replies.dedup();
            }
            return;
        }
        let table = exchange.table();
        out.cacheable &= table.depends_on_key_only();
        let keys = if table.ignores_keys() { 1 } else { usize::MAX };
        for key in request.keys().take(keys) {
            let probe = RouteInput {
                key,
                message: request.message,
                seed: request.seed,
                is_local: request.is_local,
            };
            table.route(probe, targets);
        }
    }

    /// Routes through the default exchange, to which each queue is bound by its name.
    // amqp 3.1.3.1
    fn queue_of_key(&self, key: &[u8]) -> Option<QueueId> {
        let name = std::str::from_utf8(key).ok()?;
        self.queue(name).map(|record| record.id)
    }
}

/// Returns the delay in the `x-delay` header: an integer of any width, a decimal string, or a
/// float, which is truncated. Returns `None` for any other value and for a delay below 1 ms.
// rabbitmq: delayed message exchange plugin, which does not wait at all beyond 2^32 - 1 ms
fn delay_ms(request: &RouteRequest<'_>) -> Option<u64> {
    delay_ms_of(request.message.headers()?.get(DELAY_HEADER)?)
}

pub(crate) fn delay_ms_of(header: &amqp::Value) -> Option<u64> {
    let ms = match header {
        // These casts saturate.
        amqp::Value::F32(number) => *number as i64,
        amqp::Value::F64(number) => *number as i64,
        other => match (other.as_i64(), other.as_str()) {
            (Some(ms), _) => ms,
            (None, Some(text)) => match text.parse::<i64>() {
                Ok(ms) => ms,
                Err(error) if *error.kind() == IntErrorKind::PosOverflow => i64::MAX,
                Err(_) => return None,
            },
            (None, None) => return None,
        },
    };
    let ms = u64::try_from(ms).ok()?;
    (ms > 0).then_some(ms.min(DELAY_MS_MAX))
}

fn is_kept_out_of_history(request: &RouteRequest<'_>) -> bool {
    let header = request
        .message
        .headers()
        .and_then(|headers| headers.get(NO_STORE_HEADER));
    matches!(header, Some(amqp::Value::Bool(true)))
}

#[cfg(test)]
mod tests;
