//! Explains the route of a message by listing every binding that matched, in routing order.
//!
//! This is for diagnostics and is not on the publish path. It tests each binding directly instead
//! of using the routing table. `route` remains the authority on which queues get the message.

use std::sync::Arc;

use smallvec::SmallVec;

use super::{RouteRequest, RouteResult};
use crate::exchange::ExchangeKind;
use crate::exchange::headers::HeadersMatch;
use crate::exchange::table::BindingTarget;
use crate::exchange::topic::key_matches;
use crate::ids::QueueId;
use crate::metadata::{Binding, Exchange, Vhost};
use crate::names::ExchangeName;
use crate::refusal::Result;

/// How a message left an exchange.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum RouteVia {
    /// No binding matched, so it went to the alternate exchange.
    AlternateExchange(ExchangeName),
    /// It matched this binding.
    Binding(Arc<Binding>),
    /// It matched the default exchange's implicit binding to this queue.
    QueueName(QueueId),
    /// The exchange first holds it for this many milliseconds.
    Delay { delay_ms: u64 },
}

/// One step of a message's route.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteStep {
    /// The exchange that routed the message.
    pub exchange: ExchangeName,
    /// How the message left the exchange.
    pub via: RouteVia,
}

impl Vhost {
    /// Returns the steps of a message's route, in order. The list is empty if nothing matches.
    ///
    /// # Errors
    /// Those of `route`.
    pub fn explain(&self, request: &RouteRequest<'_>) -> Result<Vec<RouteStep>> {
        let mut routed = RouteResult::default();
        self.route(request, &mut routed)?;
        let mut steps = Vec::new();
        for slot in &routed.visited {
            let exchange = self.exchange_at(*slot);
            let vias = self.steps_from(exchange, request, &routed);
            steps.extend(vias.into_iter().map(|via| RouteStep {
                exchange: exchange.record().name.clone(),
                via,
            }));
        }
        Ok(steps)
    }

    fn steps_from(
        &self,
        exchange: &Exchange,
        request: &RouteRequest<'_>,
        routed: &RouteResult,
    ) -> Vec<RouteVia> {
        let name = &exchange.record().name;
        if let Some((_, delay_ms)) = routed.delays.iter().find(|(held_by, _)| held_by == name) {
            return vec![RouteVia::Delay {
                delay_ms: *delay_ms,
            }];
        }
        let vias = if exchange.is_default() {
            request
                .keys()
                .filter_map(|key| self.queue_of_key(key))
                .map(RouteVia::QueueName)
                .collect()
        } else {
            self.matching_bindings(exchange, request)
                .into_iter()
                .map(RouteVia::Binding)
                .collect::<Vec<_>>()
        };
        match &exchange.record().alternate {
            Some(alternate) if vias.is_empty() && self.exchange(alternate.as_str()).is_some() => {
                vec![RouteVia::AlternateExchange(alternate.clone())]
            }
            _ => vias,
        }
    }

    fn matching_bindings(
        &self,
        exchange: &Exchange,
        request: &RouteRequest<'_>,
    ) -> Vec<Arc<Binding>> {
        let chosen = self.chosen_targets(exchange, request);
        exchange
            .bindings()
            .into_iter()
            .filter(|(binding, target)| match exchange.routing_kind() {
                ExchangeKind::Direct => request.keys().any(|key| key == binding.key.as_bytes()),
                ExchangeKind::Topic => request
                    .keys()
                    .any(|key| key_matches(binding.key.as_bytes(), key)),
                ExchangeKind::Headers => {
                    let none = amqp::Table::new();
                    let headers = request.message.headers().unwrap_or(&none);
                    HeadersMatch::parse(&binding.arguments).is_ok_and(|rule| rule.matches(headers))
                }
                ExchangeKind::Fanout
                | ExchangeKind::RecentHistory
                | ExchangeKind::DelayedMessage => true,
                ExchangeKind::ConsistentHash
                | ExchangeKind::ModulusHash
                | ExchangeKind::Random
                | ExchangeKind::LocalRandom
                | ExchangeKind::FederationUpstream => chosen.contains(target),
            })
            .map(|(binding, _)| binding)
            .collect()
    }

    /// Returns the targets that a hash or random exchange selects. The same seed selects the same
    /// targets as in `route`.
    fn chosen_targets(
        &self,
        exchange: &Exchange,
        request: &RouteRequest<'_>,
    ) -> SmallVec<BindingTarget, 8> {
        let mut targets = SmallVec::new();
        self.targets_of(exchange, request, &mut targets, &mut RouteResult::default());
        targets
    }
}
