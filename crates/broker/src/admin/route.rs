//! Explains which queues a message would be routed to, and through which bindings, without
//! publishing it.

use amqp::Table;
use broker_core::metadata::Destination;
use broker_core::router::{RouteRequest, RouteResult, RouteVia};
use broker_core::{QueueName, Refusal, VhostName};

use crate::broker::Broker;

/// A queue that a message would reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedQueue {
    /// The queue's name.
    pub queue: QueueName,
    /// A description of the exchanges and bindings on the route.
    pub route: String,
}

impl Broker {
    /// Returns the queues that a message with this exchange, routing key and headers would reach,
    /// each with its route.
    ///
    /// # Errors
    /// The vhost or the exchange does not exist.
    pub fn explain_route(
        &self,
        vhost: &VhostName,
        exchange: &str,
        routing_key: &[u8],
        headers: &Table,
    ) -> Result<Vec<RoutedQueue>, Refusal> {
        let request = RouteRequest::publish(exchange, routing_key, headers);
        let metadata = self.metadata();
        let vhost = metadata.vhost(vhost)?;
        let mut routed = RouteResult::default();
        vhost.route(&request, &mut routed)?;
        let steps = vhost.explain(&request)?;
        let reached = routed.queues.iter().filter_map(|id| {
            let record = metadata.queue_by_id(*id)?;
            let why = steps
                .iter()
                .filter(|step| leads_to(&step.via, *id, record.name.as_str()));
            let why: Vec<String> = why
                .map(|step| describe_step(step.exchange.as_str(), &step.via))
                .collect();
            Some(RoutedQueue {
                queue: record.name.clone(),
                route: why.join("; "),
            })
        });
        Ok(reached.collect())
    }
}

fn leads_to(via: &RouteVia, id: broker_core::metadata::QueueId, name: &str) -> bool {
    match via {
        RouteVia::QueueName(queue) => *queue == id,
        RouteVia::Binding(binding) => match &binding.destination {
            Destination::Queue(queue) => queue.as_str() == name,
            // An exchange-to-exchange binding is on the route to every queue behind its
            // destination.
            Destination::Exchange(_) => true,
        },
        RouteVia::AlternateExchange(_) | RouteVia::Delay { .. } => true,
    }
}

fn describe_step(exchange: &str, via: &RouteVia) -> String {
    match via {
        RouteVia::QueueName(_) => {
            "the default exchange routes to the queue named by the routing key".into()
        }
        RouteVia::AlternateExchange(alternate) => {
            format!(
                "no binding of '{exchange}' matched; routed to its alternate exchange '{alternate}'"
            )
        }
        RouteVia::Delay { delay_ms } => {
            format!("'{exchange}' delays the message for {delay_ms} ms")
        }
        RouteVia::Binding(binding) => {
            let destination = binding.destination.name();
            if binding.arguments.is_empty() {
                format!("'{exchange}' -> '{destination}' by key '{}'", binding.key)
            } else {
                format!(
                    "'{exchange}' -> '{destination}' by key '{}' and its arguments",
                    binding.key
                )
            }
        }
    }
}
