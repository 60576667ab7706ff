//! Where a dead letter is redriven to, and the address of a message that an operator moves into a
//! queue, which later routes its dead letter.

mod forecast;
mod walk;

use amqp::{Properties, Table};

use crate::metadata::Vhost;
use crate::router::{DELAY_HEADER, RouteRequest, RouteResult, carbon_copy_keys, delay_ms_of};

pub use forecast::{Arrival, Batch, Tally};
pub use walk::{Visit, Walk, redrive_priority};

/// What a dead letter is the copy of. A redrive sends it nowhere else, because the other queues that
/// its exchange routes to have had the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The queue that it died in.
    Queue,
    /// The delayed exchange that it has reached, and that has not released it.
    DelayedExchange,
}

/// Returns the origin of a dead letter that was published to `exchange` and died in `died_in`, or
/// `None` if that no longer exists.
pub fn origin(
    vhost: &Vhost,
    died_in: &str,
    exchange: &str,
    properties: &Properties<'_>,
) -> Option<Origin> {
    // A queue may have the exchange's name, but its messages have a negated delay or none.
    let is_waiting = || {
        properties
            .header(DELAY_HEADER)
            .is_some_and(|delay| delay_ms_of(&delay).is_some())
    };
    let is_delayed = vhost
        .exchange(died_in)
        .is_some_and(|found| found.is_delayed());
    if is_delayed && is_waiting() && vhost.leads_to(exchange, died_in) {
        return Some(Origin::DelayedExchange);
    }
    vhost.queue(died_in).map(|_| Origin::Queue)
}

/// Returns whether a message that is moved into `queue` should get that queue's name as its routing
/// key: its dead letter would reach a queue with that key, and none with its own.
pub fn needs_queue_address(vhost: &Vhost, queue: &str, own_key: &[u8], mut headers: Table) -> bool {
    let Some(record) = vhost.queue(queue) else {
        return false;
    };
    let (Some(exchange), None) = (
        &record.settings.dead_letter_exchange,
        record.dead_letter_routing_key(),
    ) else {
        return false;
    };
    // A delayed exchange routes by the same key after the delay.
    headers.remove(DELAY_HEADER);
    let extra_keys = carbon_copy_keys(&headers).unwrap_or_default();
    let reaches_queue = |key: &[u8]| {
        let request = RouteRequest {
            extra_keys: &extra_keys,
            from_publisher: false,
            ..RouteRequest::publish(exchange.as_str(), key, &headers)
        };
        let mut routed = RouteResult::default();
        vhost.route(&request, &mut routed).is_ok() && !routed.queues.is_empty()
    };
    !reaches_queue(own_key) && reaches_queue(queue.as_bytes())
}
